"""What enrolments and revocations do to the control state. Pure; `fold.py` has checked the signature."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

import msgspec

from sluicegate.schemas.errors import BadInput, LoginRefused
from sluicegate.schemas.events import Command, MemberEnrolled, MemberRevoked, TokenChanged
from sluicegate.schemas.files.names import PERSON
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.control import epochs
from sluicegate.streams.control.pages import SWITCHES
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.enrolment import Enrolment
from sluicegate.streams.keys.identity import KEY_ID, MEMBER_MARK, public_key
from sluicegate.streams.keys.members import SIGNS_FOR, Member

Fold = Callable[[ControlState, Record], ControlState]
ROOT: Final = "operator/operator"
"""Only the first operator enrols. Any other one could otherwise make a gate of their own, and read every payload."""


def members_after(state: ControlState, event: MemberEnrolled | MemberRevoked, at_ms: int) -> dict[str, Member] | str:
    """The members after the event, or the code of its refusal. A copy of an event is always refused."""
    known = state.members.get(event.member_id)
    if isinstance(event, MemberRevoked):
        if not event.by.startswith("operator/"):
            return "wrong_signer"
        if known is None or known.revoked_at_ms is not None:
            return "unknown_member"
        return {**state.members, event.member_id: msgspec.structs.replace(known, revoked_at_ms=at_ms)}
    if event.by != ROOT:
        return "wrong_signer"
    if known is not None or state.member_id(event.role, event.name) is not None:
        return "name_used"
    if not _is_usable(event):
        return "bad_member"
    fields = {name: getattr(event, name) for name in ("role", "name", "subject", "public_key", "consent")}
    return {**state.members, event.member_id: Member(**fields, enrolled_at_ms=at_ms)}


def may_give(record: Record, event: Command | TokenChanged) -> bool:
    """Whether a signer with limited rights may give a command. No policy counts, so that workers agree.

    Oversight begins and ends epochs of audits, and revokes single jobs. An enrolled operator pauses, resumes and takes
    rights away: a token, level or policy from a stolen file would outlast its revocation.
    """
    enrolled = event.by.startswith("operator/") and MEMBER_MARK.encode() in dict(record.headers).get(KEY_ID, b"")
    if isinstance(event, TokenChanged):
        return event.by.startswith("operator/") and not (enrolled and event.token_sha256 is not None)
    if event.by.startswith("oversight/"):
        return event.kind in epochs.KINDS or (event.kind == "revoke" and event.scope.startswith("job:"))
    return not enrolled or event.kind in SWITCHES


def is_revoked(state: ControlState, own: Enrolment | None) -> bool:
    """Whether this host is enrolled, and was revoked."""
    return own is not None and own.member_id in state.members and not state.members[own.member_id].counts(None)


def until_revoked(fold: Fold, own: Enrolment | None) -> Fold:
    """The fold of a process on this host. It raises LoginRefused at the host's revocation, which ends the process."""

    def folded(state: ControlState, record: Record) -> ControlState:
        state = fold(state, record)
        if is_revoked(state, own):
            raise LoginRefused(f"{own}, which was revoked; ask an operator for a new file")
        return state

    return folded


def _is_usable(event: MemberEnrolled) -> bool:
    try:
        public_key(event.public_key)
    except BadInput:
        return False
    named = all(re.fullmatch(PERSON, each) for each in (event.member_id, event.name, event.subject or event.name))
    return named and event.role in SIGNS_FOR and f"{event.role}/{event.subject}" != ROOT
