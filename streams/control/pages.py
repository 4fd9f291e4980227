"""What enrolled pages may write to `control.commands`: logins, and pauses. Pure."""

from __future__ import annotations

import json
from pathlib import PurePath
from typing import Final

from sluicegate.schemas.events import LoginChecked
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.control.state import ControlState, Login, Snapshot
from sluicegate.streams.control.terms import SnapshotTerms
from sluicegate.streams.keys.identity import AHEAD_MAX_MS, KEY_ID, MEMBER_MARK
from sluicegate.streams.keys.members import Member

PAGE: Final = "web/web"
"""The principal that reports logins."""
SWITCHES: Final = ("pause", "resume", "stop", "revoke")
"""The only commands that a page can give."""
LOGINS_MAX: Final = 10_000
"""Those of revoked pages do not count: a thief may have made them up."""
LOGIN_BYTES_MAX: Final = 8_192
LOGIN_KEPT_MS: Final = 30 * DAY_MS
"""An expired login is kept this long, so that an approval can wait for the second one."""


def logins_after(
    state: ControlState, record: Record, event: LoginChecked, terms: SnapshotTerms | None
) -> dict[str, Login] | str:
    """The logins after a record that a page has signed, or the code of its refusal."""
    member_id = dict(record.headers)[KEY_ID].decode().partition(MEMBER_MARK)[2]
    if terms is None or not terms.reports_logins(member_id, state.members[member_id].name, event.issuer):
        return "wrong_signer"
    if len(record.value) > LOGIN_BYTES_MAX or not event.subject:
        return "malformed"
    if event.checked_at_ms > record.timestamp_ms + AHEAD_MAX_MS:
        return "ahead"
    kept = {subject: each for subject, each in state.logins.items() if each.at_ms + LOGIN_KEPT_MS > state.at_ms}
    known = kept.get(event.subject)
    if known is not None and event.checked_at_ms <= known.said.checked_at_ms:
        return "repeated"  # a copy of an older record must not bring a group back
    if known is None and sum(state.members[each.member_id].counts(None) for each in kept.values()) >= LOGINS_MAX:
        return "too_many_logins"
    return {**kept, event.subject: Login(event, member_id, min(event.checked_at_ms, record.timestamp_ms))}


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
