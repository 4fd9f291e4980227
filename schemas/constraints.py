"""Find the constraints that nobody would enforce when an agent runs a job itself, without a worker.

An adapter uses this to avoid running a job without its limits. Here, the adapter can enforce only `read_only`:

    >>> find_unenforced({"max_runtime_sec": 60, "read_only": True, "network_allowlist": []}, enforces=["read_only"])
    ['network_allowlist']
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

ENFORCED_BY_API: Final = ("max_runtime_sec", "max_output_bytes")
"""The constraints that the agent API takes care of, so an adapter does not have to."""
CONFINED: Final = "confined"
"""The constraint that a command must run in its agent's sandbox, and the risk tag of a command that will."""
LEAVING_TAG: Final = "leaves_sandbox"
"""The risk tag of a command that asks to leave the sandbox. No permit for a conversation covers such a tag."""
HARMLESS_FALSE: Final = frozenset({"read_only", "dry_run", CONFINED})
"""Constraints that restrict nothing if they are `false`. For any other constraint, `false` may be the tighter value."""


def find_unenforced(constraints: dict[str, Any] | None, enforces: Collection[str]) -> list[str]:
    """Return the sorted names of the constraints that nobody would enforce."""
    unenforced = []
    for name, value in (constraints or {}).items():
        is_switched_off = name in HARMLESS_FALSE and value is False
        if name not in (*ENFORCED_BY_API, *enforces) and not is_switched_off:
            unenforced.append(name)
    return sorted(unenforced)
