"""Apply enrolments and revocations of hosts to the control state, and limit which commands they may give. Pure.

A *member* is a host that was enrolled for one role; see `keys/members.py`. The functions here do not check signatures,
because `fold.py` does that.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

import msgspec

from sluicegate.files.names import PERSON
from sluicegate.schemas.errors import BadInput, LoginRefused
from sluicegate.schemas.events import Command, MemberEnrolled, MemberRevoked, TokenChanged
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.control import epochs
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.control.web_commands import PAUSE_COMMANDS
from sluicegate.streams.keys.enrolment import Enrolment
from sluicegate.streams.keys.identity import KEY_ID, MEMBER_SEPARATOR, parse_public_key
from sluicegate.streams.keys.members import PRINCIPALS_BY_ROLE, Member

Fold = Callable[[ControlState, Record], ControlState]
ROOT_OPERATOR: Final = "operator/operator"
"""Only the first operator may enrol hosts. Otherwise any operator could enrol their own gate and read every payload."""
LOSS_REPORTERS: Final = ("gate", "projector", "oversight")
"""The services that may report that the log has lost records."""


def apply_member_event(
    state: ControlState, event: MemberEnrolled | MemberRevoked, at_ms: int
) -> dict[str, Member] | str:
    """Apply an enrolment or revocation. Returns the new members, or a refusal code. Duplicates are always refused."""
    existing = state.members.get(event.member_id)
    if isinstance(event, MemberRevoked):
        if not event.by.startswith("operator/"):
            return "wrong_signer"
        if existing is None or existing.revoked_at_ms is not None:
            return "unknown_member"
        return {**state.members, event.member_id: msgspec.structs.replace(existing, revoked_at_ms=at_ms)}
    if event.by != ROOT_OPERATOR:
        return "wrong_signer"
    if existing is not None or state.find_member_id(event.role, event.name) is not None:
        return "name_used"
    if not _is_valid_enrolment(event):
        return "bad_member"
    fields = {name: getattr(event, name) for name in ("role", "name", "subject", "public_key", "consent")}
    return {**state.members, event.member_id: Member(**fields, enrolled_at_ms=at_ms)}


def can_issue_command(record: Record, event: Command | TokenChanged) -> bool:
    """Check that a signer with limited rights may issue this command.

    Oversight may only begin and end audit epochs, and revoke single jobs. An enrolled operator may only pause, resume
    and take rights away. Otherwise a thief of an enrolment file could set a token, level or policy that stays in force
    after the enrolment is revoked.

    Any operator and the `LOSS_REPORTERS` may report lost records, which only restricts.

    The check does not depend on the policy, so that workers reach the same result as other processes.
    """
    is_operator = event.by.startswith("operator/")
    enrolled = is_operator and MEMBER_SEPARATOR.encode() in dict(record.headers).get(KEY_ID, b"")
    if isinstance(event, TokenChanged):
        removes_token = event.token_sha256 is None
        return removes_token if enrolled else is_operator
    if event.kind == "records_lost":
        return is_operator or event.by.partition("/")[0] in LOSS_REPORTERS
    if event.by.startswith("oversight/"):
        return event.kind in epochs.EPOCH_COMMANDS or (event.kind == "revoke" and event.scope.startswith("job:"))
    return not enrolled or event.kind in PAUSE_COMMANDS


def is_revoked(state: ControlState, own: Enrolment | None) -> bool:
    """Whether this host is enrolled, and was revoked."""
    return own is not None and own.member_id in state.members and not state.members[own.member_id].is_valid_at(None)


def with_revocation_check(fold: Fold, enrolment: Enrolment | None) -> Fold:
    """Wrap a fold so that it raises LoginRefused once this host is revoked, which ends the process."""

    def fold_and_check(state: ControlState, record: Record) -> ControlState:
        state = fold(state, record)
        if is_revoked(state, enrolment):
            raise LoginRefused(f"{enrolment}, which was revoked; ask an operator for a new file")
        return state

    return fold_and_check


def _is_valid_enrolment(event: MemberEnrolled) -> bool:
    try:
        parse_public_key(event.public_key)
    except BadInput:
        return False
    has_valid_names = all(
        re.fullmatch(PERSON, name) for name in (event.member_id, event.name, event.subject or event.name)
    )
    return has_valid_names and event.role in PRINCIPALS_BY_ROLE and f"{event.role}/{event.subject}" != ROOT_OPERATOR
