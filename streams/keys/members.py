"""Decide in whose name an enrolled host may sign. Pure.

A *member* is a host that was enrolled for one role. It has its own key and Kafka login, because a copy of the role's
key could not be revoked separately. A member signs with the key id ``kind/name#member``. Its role and *subject* (the
agent, pool or person that it was enrolled for) limit the names that it may use:

    >>> can_sign_for("worker", "billing", "pool", "billing"), can_sign_for("worker", "billing", "pool", "deploy")
    (True, False)
    >>> can_sign_for("api", "", "agent", "helper")  # the agent API acts for any agent
    True

A member's public key is published in `control.commands`. So every process learns of an enrolment or a revocation in the
same way as it learns of a pause.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.payload import join_framed
from sluicegate.streams.keys.identity import (
    MEMBER_SEPARATOR,
    Ed25519Verifier,
    Verifier,
    VerifierLookup,
    parse_principal,
    parse_public_key,
)
from sluicegate.streams.keys.renewals import count_renewals, find_key, get_grace_ms

ANY: Final = "*"
TICKETS: Final = "tickets"
"""The role of a ticket system, which reports the verdicts of people."""
PRINCIPALS_BY_ROLE: Final[Mapping[str, tuple[str, ...]]] = {
    "agent": ("agent/{}",),
    "worker": ("pool/{}",),
    "reviewer": ("person/{}",),
    "model": ("model/{}",),
    "operator": ("operator/{}",),
    "api": (f"agent/{ANY}", f"pool/{AGENT_POOL}"),
    "web": (f"person/{ANY}", "web/web"),
    TICKETS: (f"person/{ANY}",),
    **{name: (f"{name}/{name}",) for name in ("gate", "outputs", "desk", "workflows", "oversight", "notify")},
    "timers": (),
    "keys": (),
    "projector": ("projector/projector",),
    "auditor": (),
}
"""The principals of each role; `{}` is the member's subject. The policy limits agents and people further."""


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """One enrolment; the fields are those of `MemberEnrolled`. Times are append times, in ms since the epoch."""

    role: str
    name: str
    subject: str
    public_key: str
    consent: bytes
    enrolled_at_ms: int
    revoked_at_ms: int | None = None

    def is_valid_at(self, at_ms: int | None) -> bool:
        """Check whether a record that Kafka appended at this time is accepted from this member; None means now."""
        if self.revoked_at_ms is None:
            return True
        return at_ms is not None and at_ms < self.revoked_at_ms + get_grace_ms(self.role)


def can_sign_for(role: str, subject: str, kind: str, name: str) -> bool:
    """Whether a member of this role and subject may sign for a principal."""
    return any(
        pattern.format(subject) in (f"{kind}/{name}", f"{kind}/{ANY}") for pattern in PRINCIPALS_BY_ROLE.get(role, ())
    )


def find_signing_member(members: Mapping[str, Member], key_id: str, at_ms: int | None) -> Member | None:
    """The member of a key id, if it may sign under that id at that time (see `Member.is_valid_at`)."""
    member = members.get(key_id.partition(MEMBER_SEPARATOR)[2])
    if member is None or not member.is_valid_at(at_ms):
        return None
    kind, name = parse_principal(key_id)
    return member if can_sign_for(member.role, member.subject, kind, name) else None


def build_key_lookup(
    trusted: Mapping[str, Verifier],
    members: Mapping[str, Member],
    at_ms: int,
    *roles: str,
    renewals_ms: Sequence[int] = (),
) -> VerifierLookup:
    """Return a lookup of the keys in ``trusted``, and of members with these roles, that are valid at ``at_ms``.

    ``at_ms`` and ``renewals_ms``, the times at which the tenant's keys were renewed, are in milliseconds.
    """

    def find(key_id: str) -> Verifier | None:
        member = find_signing_member(members, key_id, at_ms)
        if member is not None and member.role in roles:
            return parse_public_key(member.public_key)
        return find_key(trusted, key_id, count_renewals(renewals_ms, key_id, at_ms))

    return find


def build_consent_message(tenant: str, member_key: str) -> bytes:
    """Return the message that a person signs to let a member sign in their name. ``member_key`` is in base64."""
    return join_framed(b"sluicegate.consent.v1", tenant.encode(), member_key.encode())


def has_consent(member: Member, tenant: str, person: Ed25519Verifier) -> bool:
    """Check that the person signed the enrolment with their own key, so an operator alone cannot impersonate them."""
    return person.verify(build_consent_message(tenant, member.public_key), member.consent)
