"""Find the policy constraints that an agent must enforce when it runs a job itself."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

ENFORCED_BY_API: Final = ("max_runtime_sec", "max_output_bytes")


def find_unenforced(constraints: dict[str, Any] | None, enforces: Collection[str]) -> list[str]:
    """Return the sorted names of the constraints that nobody would enforce."""
    return sorted(
        name
        for name, value in (constraints or {}).items()
        if name not in (*ENFORCED_BY_API, *enforces) and not (name in ("read_only", "dry_run") and value is False)
    )
