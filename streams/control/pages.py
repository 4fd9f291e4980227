"""What enrolled pages may write to `control.commands`: pauses. Pure."""

from __future__ import annotations

import json
from pathlib import PurePath
from typing import Final

from sluicegate.streams.control.state import ControlState, Snapshot
from sluicegate.streams.keys.members import Member

PAGE: Final = "web/web"
"""The principal of a page itself."""
SWITCHES: Final = ("pause", "resume", "stop", "revoke")
"""The only commands that a page can give."""


def pausing_pages(snapshot: Snapshot) -> tuple[str, ...]:
    """The pages with `may_pause` in a snapshot; none if it cannot be read.

    Workers must agree with gates about pauses, but cannot tell which policy is active. So this counts as soon as an
    operator asks to activate the snapshot. Operators need no sign-off to pause, either.
    """
    if '"may_pause"' not in snapshot.documents:
        return ()
    try:
        found = [each for file, each in json.loads(snapshot.documents).items() if PurePath(file).stem == "reviewers"]
        return tuple(name for name, page in found[0]["pages"].items() if page.get("may_pause") is True)
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError):
        return ()


def pausing_members(state: ControlState) -> dict[str, Member]:
    """The enrolled pages that may give `SWITCHES`, by member id."""
    pages = ((key, each) for key, each in state.members.items() if each.role == "web")
    return {key: each for key, each in pages if key in state.pausing_pages or each.name in state.pausing_pages}
