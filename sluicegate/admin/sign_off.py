"""Check a policy before it is proposed or signed off, so that a tenant cannot lock itself out.

A policy can require that people *sign off* each new policy before it becomes active. Until then, the new policy is a
*proposal*. If a policy required two sign-offs but only one person had a key, no later policy could ever be activated.
`check_can_sign` refuses such a policy.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from sluicegate.schemas.errors import BadInput
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.control.state import ControlState, Proposal, Snapshot
    from sluicegate.streams.control.terms import SignOff, SnapshotTerms
    from sluicegate.streams.settings import Settings


def require_proposal(state: ControlState, name_or_digest: str) -> Proposal:
    """The proposal of this snapshot. Raises BadInput when there is none."""
    proposed = state.proposed
    if proposed is None:
        raise BadInput(
            f"`{name_or_digest}` is not proposed, and nothing else is; `sluicegate policy publish` proposes a policy"
        )
    if name_or_digest not in (proposed.snapshot.name, proposed.snapshot.digest):
        raise BadInput(f"`{name_or_digest}` is not proposed; `{proposed.snapshot.name}` is")
    return proposed


def describe_sign_offs(needs: Sequence[SignOff]) -> str:
    """Describe how many people, with which roles, must sign off."""
    parts = []
    for need in needs:
        roles = f" with a role of {', '.join(map(escape_line, need.roles))}" if need.roles else ""
        parts.append(f"{need.people}{roles}")
    return " and ".join(parts)


def check_signers(settings: Settings, state: ControlState, new: Snapshot, operator: str) -> None:
    """`check_can_sign` for the policy that this operator is about to activate. Raises BadInput."""
    from sluicegate.processors.base.control import load_snapshot_terms
    from sluicegate.streams.keys.folder import load_trusted_operators

    key_id = f"operator/{operator}"
    verifier = load_trusted_operators(settings).get(key_id)
    active = None if state.active is None else load_snapshot_terms(state.active)
    check_can_sign(active, load_snapshot_terms(new), key_id, None if verifier is None else verifier.public)


def check_can_sign(active: SnapshotTerms | None, new: SnapshotTerms | None, by: str, key: bytes | None) -> None:
    """Raise BadInput for a policy that would lock everybody out.

    The ``active`` policy must have enough people to sign off this activation. The ``new`` policy must have enough
    people to sign off the next one, and somebody who can grant emergency access if it allows that. ``by`` and ``key``
    identify the operator who activates the policy, and who therefore cannot sign it off.
    """
    from sluicegate.streams.control.terms import find_unmet_sign_offs, list_possible_signers, list_required_sign_offs

    if new is None:
        return  # every gate refuses it with an error code
    if active is not None:
        for need in find_unmet_sign_offs(list_required_sign_offs(active, new), list_possible_signers(active, by, key)):
            raise BadInput(
                f"{describe_sign_offs([need])} must sign this off, but the active policy has fewer people with a "
                "key and that role"
                f"; publish the missing people first, or let another operator than `{by}` publish this"
            )
    for need in find_unmet_sign_offs(list_required_sign_offs(new, new), list_possible_signers(new, "", None)):
        raise BadInput(
            f"`sign_off` asks for {describe_sign_offs([need])}, but fewer people in reviewers.yaml have a key, "
            "so no later "
            "policy could be activated; add their `public_key`, or ask for fewer"
        )
    role = new.break_glass_role
    if role is not None and all(role not in person.roles for person in new.persons.values()):
        raise BadInput(
            f"nobody with the role `{role}` has a key, so nobody could grant emergency access; add their `public_key`"
        )
