"""Decide which enrolled web UIs may pause, resume, stop and revoke in a person's name. Pure.

A web UI may write these commands to `control.commands` only if its entry under `pages` in `reviewers.yaml` has
`may_pause: true`.
"""

from __future__ import annotations

import json
from pathlib import PurePath
from typing import Final

from sluicegate.streams.control.state import ControlState, Snapshot
from sluicegate.streams.keys.members import Member

WEB_PRINCIPAL: Final = "web/web"
"""The principal of a web UI itself."""
PAUSE_COMMANDS: Final = ("pause", "resume", "stop", "revoke")
"""The only commands that a web UI can give."""


def find_pausing_web_hosts(snapshot: Snapshot) -> tuple[str, ...]:
    """Return the web UIs that have `may_pause` in a snapshot, or none if the snapshot cannot be read.

    Workers must agree with gates about pauses, but workers cannot tell which policy is active. So `may_pause` takes
    effect as soon as an operator asks to activate the snapshot, without waiting for a sign-off. Operators need no
    sign-off to pause, either.
    """
    if '"may_pause"' not in snapshot.rules_documents:
        return ()
    try:
        documents = [
            document
            for file, document in json.loads(snapshot.rules_documents).items()
            if PurePath(file).stem == "reviewers"
        ]
        return tuple(name for name, host in documents[0]["pages"].items() if host.get("may_pause") is True)
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError):
        return ()


def find_pausing_members(state: ControlState) -> dict[str, Member]:
    """The enrolled web UIs that may give `PAUSE_COMMANDS`, by member id."""
    web_members = ((key, member) for key, member in state.members.items() if member.role == "web")
    return {
        key: member
        for key, member in web_members
        if key in state.pausing_web_hosts or member.name in state.pausing_web_hosts
    }
