"""Who may do what on the page, by `reviewers.yaml` of the active policy. Pure."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Final, Literal

import msgspec

from sluicegate.policies.documents.login import OidcEntry, PageEntry
from sluicegate.policies.people.terms import AUDITOR, LEAD, DeskTerms
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_documents
from sluicegate.web.site.language import N_

Right = Literal["read", "decide", "lead", "oversee", "operate"]
"""`lead` cancels the claims of others and gives them breaks; `oversee` sees everybody's figures."""
OPERATOR: Final = "operator"
SAID: Final[Mapping[Right, str]] = {
    "read": N_("you need a key or the role `auditor` in `reviewers.yaml`"),
    "decide": N_("you can read but not decide; to decide you need a key in `reviewers.yaml`"),
    "lead": N_("you need the role `lead` in `reviewers.yaml`"),
    "oversee": N_("you need the role `lead` or `auditor` in `reviewers.yaml`"),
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
        """Whether they have a right."""
        return right in self.rights


class ActivePolicy:
    """The active policy snapshot, as the page needs it."""

    def __init__(self, documents: str) -> None:
        """``documents`` is the JSON of a published snapshot. Raises PolicyFaults."""
        self.bundle: Bundle = parse_documents(msgspec.json.decode(documents))
        self.compiled: CompiledPolicy = compile_bundle(self.bundle)
        self.desk: DeskTerms = self.compiled.desk
        self.page: PageEntry | None = None
        """What this page may do if it is enrolled. One that is not signs with people's own keys."""
        self.tokens: Mapping[str, str] = {
            person.id: person.login_sha256 for person in self.bundle.reviewers.people if person.login_sha256
        }
        self._people = {person.id: person for person in self.bundle.reviewers.people}

    def at(self, desk: DeskTerms, page: PageEntry | None) -> ActivePolicy:
        """The same policy with the people who have logged in, as one page sees it."""
        found = copy.copy(self)
        found.desk, found.page = desk, page
        return found

    @property
    def oidc(self) -> OidcEntry | None:
        """The provider, if this page may use it."""
        return self.desk.oidc if self.page is not None and self.page.oidc else None

    def by_link(self, person_id: str) -> Person | None:
        """A person whom this page may log in by a link or a token; else None."""
        return self.person(person_id) if self.page is None or self.desk.takes_links(self.page, person_id) else None

    def person_in_slack(self, slack_id: str) -> str | None:
        """The person with this Slack id."""
        return next((person.id for person in self._people.values() if person.slack_id == slack_id), None)

    def person(self, person_id: str) -> Person | None:
        """A person from `reviewers.yaml` or one of its groups; None if there is none."""
        found = self.desk.person(person_id)
        if found is None:
            return None
        reads_only = AUDITOR in found.roles
        rights: set[Right] = set()
        if found.public_key is not None or reads_only:
            rights.add("read")
        if reads_only:
            rights.add("oversee")
        if found.public_key is not None and not reads_only:
            rights.add("decide")
            for role in found.roles:
                rights.update(_BY_ROLE.get(role, ()))
        queues = tuple(queue for queue in self.desk.queues if self.desk.serves(person_id, queue))
        return Person(found.id, found.name, frozenset(rights), queues)

    def name_of(self, person_id: str) -> str:
        """A person's name, or their id if it is unknown."""
        found = self.desk.person(person_id)
        return person_id if found is None else found.name

    @property
    def names(self) -> dict[str, str]:
        """Everybody who can decide, by id."""
        return {person.id: person.name for person in self.desk.people if AUDITOR not in person.roles}


_BY_ROLE: Final[Mapping[str, tuple[Right, ...]]] = {LEAD: ("lead", "oversee"), OPERATOR: ("operate",)}
