"""A policy's rules about control: who signs off an activation, uses emergency access and sets levels. Pure.

The active policy's sign-off rule applies as well as the new policy's, so an operator cannot avoid the rule by
activating a policy without it:

    >>> strict = SnapshotTerms(sign_off_people=2, sign_off_roles=("security",))
    >>> list_required_sign_offs(active=strict, new=SnapshotTerms())
    (SignOff(people=2, roles=('security',)),)

The control state needs nothing else from a policy. `processors/base/control.py` reads these rules from the snapshot.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec

from sluicegate.schemas.events import Command
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.control.scopes import find_break_glass_scope_fault
from sluicegate.streams.keys.identity import Ed25519Verifier

PROPOSAL_MS_MAX: Final = DAY_MS
"""How long an activation waits for its sign-off; after that it has no effect."""


class Person(msgspec.Struct, frozen=True):
    """A reviewer of the policy who has a key."""

    verifier: Ed25519Verifier
    roles: frozenset[str] = frozenset()


class SignOff(msgspec.Struct, frozen=True):
    """How many people of one of these roles must agree; without roles any reviewer counts."""

    people: int
    roles: tuple[str, ...] = ()

    def is_eligible(self, person: Person) -> bool:
        """Check that this person's sign-off counts towards the requirement."""
        return not self.roles or not person.roles.isdisjoint(self.roles)


class SnapshotTerms(msgspec.Struct, frozen=True):
    """The rules of a usable snapshot about control. ``persons`` are by key id; without roles any reviewer counts.

    ``snapshot_name`` is the name according to its documents; None if unknown.
    """

    snapshot_name: str | None = None
    sign_off_people: int = 0
    sign_off_roles: tuple[str, ...] = ()
    break_glass_role: str | None = None
    break_glass_sec_max: int = 0
    persons: Mapping[str, Person] = {}
    leads: frozenset[str] = frozenset()
    """The key ids of the people who may set an agent's level and report an incident."""
    find_owner: Callable[[str], str | None] | None = None
    """Returns the id of an agent's owner; None if the policy does not list the agent."""


def list_required_sign_offs(active: SnapshotTerms | None, new: SnapshotTerms) -> tuple[SignOff, ...]:
    """Return the sign-offs that an activation needs, from both the active and the new snapshot; () means none.

    Both must be met, because more people of one role do not replace a person of another role. The first activation
    needs no sign-off, because there are no reviewers yet.
    """
    if active is None:
        return ()
    requirements = [SignOff(terms.sign_off_people, terms.sign_off_roles) for terms in (active, new)]
    return tuple(dict.fromkeys(requirement for requirement in requirements if requirement.people))


def find_unmet_sign_offs(needs: tuple[SignOff, ...], signers: Iterable[Person]) -> tuple[SignOff, ...]:
    """Return the requirements that these signers, counted as different people, do not meet."""
    people = tuple(signers)
    return tuple(need for need in needs if sum(need.is_eligible(person) for person in people) < need.people)


def list_possible_signers(active: SnapshotTerms, by: str, key: bytes | None) -> list[Person]:
    """Return the people who could sign off an activation by the operator ``by``, whose public key is ``key``.

    The operator's own name and key are excluded. People who share a key count once.
    """
    by_public_key = {
        person.verifier.public: person
        for key_id, person in active.persons.items()
        if get_signer_name(key_id) != get_signer_name(by)
    }
    return [person for public, person in by_public_key.items() if public != key]


def get_signer_name(key_id: str) -> str:
    """Return the name in a key id: `operator/rosa` and `person/rosa` are one person."""
    return key_id.partition("/")[2]


def find_sign_off_fault(
    event: Command,
    person: Person,
    *,
    asked_by: str,
    asked_key: bytes | None,
    needs: tuple[SignOff, ...],
    signed: Mapping[str, Person],
) -> str | None:
    """Return the refusal code of a person's sign-off, or None if it counts.

    ``asked_by`` and ``asked_key`` are name and key bytes of the activating operator; ``signed`` are those who agreed.
    People with the same key, or with the same name, count as one person.
    """
    key = person.verifier.public
    if get_signer_name(event.by) == get_signer_name(asked_by) or key == asked_key:
        return "own_activation"
    if event.by in signed or any(key == signer.verifier.public for signer in signed.values()):
        return "signed_before"
    return None if any(need.is_eligible(person) for need in needs) else "role_missing"


def find_lead_level_fault(event: Command, terms: SnapshotTerms | None) -> str | None:
    """Return the refusal code of a `set_level` that a person has signed, or None if the person may give it.

    A level allows jobs, and nobody approves their own agent's jobs. So its owner can only give an agent level 0.
    """
    if terms is None or event.by not in terms.leads:
        return "role_missing"
    owner = terms.find_owner(event.scope.removeprefix("agent:")) if terms.find_owner else None
    if owner is None:
        return "unknown_agent"
    owner_entry = terms.persons.get(f"person/{owner}")
    is_owner = owner_entry is not None and owner_entry.verifier.public == terms.persons[event.by].verifier.public
    return "own_agent" if is_owner and event.level != 0 else None


def find_break_glass_fault(event: Command, terms: SnapshotTerms, person: Person, appended_at_ms: int) -> str | None:
    """Return the refusal code of an emergency access command, or None if it is valid."""
    if find_break_glass_scope_fault(event.scope) is not None:
        return "bad_scope"
    if terms.break_glass_role is None:
        return "no_break_glass"
    if terms.break_glass_role not in person.roles:
        return "role_missing"
    if not (event.reason or "").strip():
        return "reason_missing"
    longest_ms = appended_at_ms + terms.break_glass_sec_max * 1000
    if event.until_ms is None or not appended_at_ms < event.until_ms <= longest_ms:
        return "bad_until"
    return None
