"""Checks before a policy is proposed or signed off."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.control.state import ControlState, Proposal, Snapshot
    from sluicegate.streams.control.terms import SignOff, SnapshotTerms
    from sluicegate.streams.settings import Settings


def open_proposal(state: ControlState, named: str) -> Proposal:
    """The proposal of this snapshot. Raises BadInput when there is none."""
    proposed = state.proposed
    if proposed is None:
        raise BadInput(f"`{named}` is not proposed, and nothing else is; `sluicegate policy publish` proposes a policy")
    if named not in (proposed.snapshot.name, proposed.snapshot.digest):
        raise BadInput(f"`{named}` is not proposed; `{proposed.snapshot.name}` is")
    return proposed


def needs_text(needs: Sequence[SignOff]) -> str:
    """Who must agree, in words."""
    words = []
    for need in needs:
        roles = f" with a role of {', '.join(map(escape_line, need.roles))}" if need.roles else ""
        words.append(f"{need.people}{roles}")
    return " and ".join(words)


def check_signers(settings: Settings, state: ControlState, new: Snapshot, operator: str) -> None:
    """`check_can_sign` for the policy that this operator is about to activate. Raises BadInput."""
    from sluicegate.processors.turn.control import snapshot_terms
    from sluicegate.streams.keys.folder import trusted_operators

    by = f"operator/{operator}"
    known = trusted_operators(settings).get(by)
    active = None if state.active is None else snapshot_terms(state.active)
    check_can_sign(active, snapshot_terms(new), by, None if known is None else known.public)


def check_can_sign(active: SnapshotTerms | None, new: SnapshotTerms | None, by: str, key: bytes | None) -> None:
    """Refuse a policy that would lock everybody out. Raises BadInput.

    Enough people of ``active`` must be able to sign this activation; under ``new`` the next activation must be
    possible, and somebody must be able to grant emergency access. ``by`` and ``key`` identify the operator.
    """
    from sluicegate.streams.control.terms import could_agree, required_sign_off, still_open

    if new is None:
        return  # every gate refuses it by name
    for need in () if active is None else still_open(required_sign_off(active, new), could_agree(active, by, key)):
        raise BadInput(
            f"{needs_text([need])} must sign this off, but the active policy has fewer people with a key and that role"
            f"; publish the missing people first, or let another operator than `{by}` publish this"
        )
    for need in still_open(required_sign_off(new, new), could_agree(new, "", None)):
        raise BadInput(
            f"`sign_off` asks for {needs_text([need])}, but fewer people in reviewers.yaml have a key, so no later "
            "policy could be activated; add their `public_key`, or ask for fewer"
        )
    role = new.break_glass_role
    if role is not None and all(role not in person.roles for person in new.persons.values()):
        raise BadInput(
            f"nobody with the role `{role}` has a key, so nobody could grant emergency access; add their `public_key`"
        )
