"""Work out a person's rights in the web UI from `reviewers.yaml` of the active policy. Pure.

    a key                            read, decide
    a key and the role `lead`        read, decide, lead, oversee
    a key and the role `operator`    read, decide, operate
    the role `auditor`               read, oversee, audit (and nothing else, even with a key or other roles)

Each route in `app.py` names the right that it needs.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Final, Literal

import msgspec

from sluicegate.policies.documents.login import OidcEntry, WebHostEntry
from sluicegate.policies.people.terms import AUDITOR, LEAD, DeskTerms
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_published
from sluicegate.schemas.ids import BY_DEVELOPER, BY_MODEL
from sluicegate.schemas.snapshot_parts import Parts
from sluicegate.web.site.language import N_, _

Right = Literal["read", "decide", "lead", "oversee", "operate", "audit"]
"""`lead` cancels the claims of others and gives them breaks; `oversee` sees everybody's statistics."""
OPERATOR: Final = "operator"
MISSING_RIGHT_MESSAGES: Final[Mapping[Right, str]] = {
    "read": N_("you need a signing key or the role `auditor` in `reviewers.yaml`"),
    "decide": N_("you can read but not decide; to decide you need a key in `reviewers.yaml`"),
    "lead": N_("you need the role `lead` in `reviewers.yaml`"),
    "oversee": N_("you need the role `lead` or `auditor` in `reviewers.yaml`"),
    "audit": N_("you need the role `auditor` in `reviewers.yaml`"),
    "operate": N_("you need the role `operator` in `reviewers.yaml`"),
}
"""The message for somebody without that right."""


class Person(msgspec.Struct, frozen=True):
    """A person who is logged in."""

    id: str
    name: str
    rights: frozenset[Right]
    queues: tuple[str, ...]
    """The queues they serve themselves, not as a deputy."""

    def may(self, right: Right) -> bool:
        """Check whether the person has a right."""
        return right in self.rights


class ActivePolicy:
    """The active policy snapshot, as the web UI needs it."""

    def __init__(self, documents: str, parts: Parts = ()) -> None:
        """``documents`` and ``parts`` are those of a published snapshot. Raises PolicyFaults."""
        self.bundle: Bundle = parse_published(documents, parts)
        self.compiled: CompiledPolicy = compile_bundle(self.bundle)
        self.desk: DeskTerms = self.compiled.desk
        self.web_entry: WebHostEntry | None = None
        """What this web UI may do if it is enrolled. If it is not, it signs with people's own keys."""
        self.tokens: Mapping[str, str] = {
            person.id: person.login_sha256 for person in self.bundle.reviewers.people if person.login_sha256
        }
        self._people = {person.id: person for person in self.bundle.reviewers.people}

    def with_logins(self, desk: DeskTerms, page: WebHostEntry | None) -> ActivePolicy:
        """Return a copy whose desk terms include OIDC users, with this web UI's entry in the policy."""
        policy = copy.copy(self)
        policy.desk, policy.web_entry = desk, page
        return policy

    @property
    def oidc(self) -> OidcEntry | None:
        """The OIDC provider, if this web UI may use it."""
        return self.desk.oidc if self.web_entry is not None and self.web_entry.oidc else None

    def find_link_user(self, person_id: str) -> Person | None:
        """Return the person if this web UI may log them in by a link or a token; else None."""
        if self.web_entry is None or self.desk.can_log_in_by_link(self.web_entry, person_id):
            return self.find_person(person_id)
        return None

    def find_by_slack_id(self, slack_id: str) -> str | None:
        """Return the id of the person with this Slack id, or None."""
        return next((person.id for person in self._people.values() if person.slack_id == slack_id), None)

    def find_person(self, person_id: str) -> Person | None:
        """Return a person from `reviewers.yaml` or one of its groups, with their rights; None if unknown."""
        entry = self.desk.get_person(person_id)
        if entry is None:
            return None
        is_auditor = AUDITOR in entry.roles
        rights: set[Right] = set()
        if entry.public_key is not None or is_auditor:
            rights.add("read")
        if is_auditor:
            rights.update(("oversee", "audit"))
        if entry.public_key is not None and not is_auditor:
            rights.add("decide")
            for role in entry.roles:
                rights.update(_RIGHTS_BY_ROLE.get(role, ()))
        queues = tuple(queue for queue in self.desk.queues if self.desk.can_serve(person_id, queue))
        return Person(entry.id, entry.name, frozenset(rights), queues)

    def get_display_name(self, person_id: str) -> str:
        """Return a person's name, or their id if they are unknown. A model is named as a model."""
        if person_id.startswith(BY_MODEL):
            return _("Model {name}", name=person_id.removeprefix(BY_MODEL))
        if person_id.startswith(BY_DEVELOPER):
            return _(
                "{name}, confirming their own agent's work", name=self.get_display_name(person_id.partition(":")[2])
            )
        entry = self.desk.get_person(person_id)
        return person_id if entry is None else entry.name

    @property
    def names(self) -> dict[str, str]:
        """The names of everybody who can decide, by id."""
        return {person.id: person.name for person in self.desk.people if AUDITOR not in person.roles}


_RIGHTS_BY_ROLE: Final[Mapping[str, tuple[Right, ...]]] = {LEAD: ("lead", "oversee"), OPERATOR: ("operate",)}
