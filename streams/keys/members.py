"""Members: hosts that were enrolled for one role, each with its own key and Kafka login. Pure.

A member signs for a principal as ``kind/name#member``. Its public key is in `control.commands`, so every process
learns of an enrolment and of a revocation as it learns of a pause.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.payload import framed
from sluicegate.streams.keys.identity import MEMBER_MARK, Ed25519Verifier, Keys, Verifier, principal_of, public_key

ANY: Final = "*"
SIGNS_FOR: Final[Mapping[str, tuple[str, ...]]] = {
    "agent": ("agent/{}",),
    "worker": ("pool/{}",),
    "reviewer": ("person/{}",),
    "operator": ("operator/{}",),
    "door": (f"agent/{ANY}", f"pool/{AGENT_POOL}"),
    "web": (f"person/{ANY}", "web/web"),
    **{name: (f"{name}/{name}",) for name in ("gate", "outputs", "desk", "workflows", "oversight", "notify")},
    **dict.fromkeys(("watch", "keys", "projector"), ()),
}
"""The principals of each role; `{}` is the member's subject. The policy limits agents and people further."""
LAST_WORDS_MS: Final = 1_000
"""A gate or desk that still runs needs a moment to learn of its revocation. What it writes until then counts, because
its state says that it is written: the job would otherwise wait for ever."""


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """One enrolment; the fields are those of `MemberEnrolled`. Times are append times, in ms since the epoch."""

    role: str
    name: str
    subject: str
    public_key: str
    consent: bytes
    enrolled_at_ms: int
    revoked_at_ms: int | None = None

    def counts(self, at_ms: int | None) -> bool:
        """Whether a record counts that Kafka appended at this time; None asks about the present."""
        if self.revoked_at_ms is None:
            return True
        return at_ms is not None and at_ms < self.revoked_at_ms + LAST_WORDS_MS * (self.role in ("gate", "desk"))


def signs_for(role: str, subject: str, kind: str, name: str) -> bool:
    """Whether a member of this role and subject may sign for a principal."""
    return any(each.format(subject) in (f"{kind}/{name}", f"{kind}/{ANY}") for each in SIGNS_FOR.get(role, ()))


def signing_member(members: Mapping[str, Member], key_id: str, at_ms: int | None) -> Member | None:
    """The member of a key id, if it may sign under that id at that time (see `Member.counts`)."""
    found = members.get(key_id.partition(MEMBER_MARK)[2])
    allowed = found is not None and found.counts(at_ms) and signs_for(found.role, found.subject, *principal_of(key_id))
    return found if allowed else None


def with_members(trusted: Mapping[str, Verifier], members: Mapping[str, Member], at_ms: int, *roles: str) -> Keys:
    """Finds the keys in ``trusted``, and those of members of these roles for a record of this time."""

    def find(key_id: str) -> Verifier | None:
        member = signing_member(members, key_id, at_ms)
        return public_key(member.public_key) if member is not None and member.role in roles else trusted.get(key_id)

    return find


def consent_message(tenant: str, member_key: str) -> bytes:
    """What a person signs to let a member's key, in base64, sign for them."""
    return framed(b"sluicegate.consent.v1", tenant.encode(), member_key.encode())


def has_consent(member: Member, tenant: str, person: Ed25519Verifier) -> bool:
    """Whether a person's own key agreed to the enrolment. So an operator alone cannot get anybody's voice."""
    return person.verify(consent_message(tenant, member.public_key), member.consent)
