"""Which constraints of a policy an agent must keep when it runs a job itself."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

KEPT_BY_THE_DOOR: Final = ("max_runtime_sec", "max_output_bytes")


def unkept(constraints: dict[str, Any] | None, enforces: Collection[str]) -> list[str]:
    """The names of the constraints that nobody would keep."""
    return sorted(
        name
        for name, value in (constraints or {}).items()
        if name not in (*KEPT_BY_THE_DOOR, *enforces) and not (name in ("read_only", "dry_run") and value is False)
    )
