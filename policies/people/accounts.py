"""People with an account at the OIDC provider: who they are here, and what their groups give them. Pure."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from sluicegate.policies.documents.desk import ReviewerEntry, ReviewersDocument
from sluicegate.schemas.files.names import PERSON


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """What the provider last said about somebody, at ``at_ms``. ``page_key`` is the public key of who reported it."""

    subject: str
    groups: Sequence[str]
    page_key: str
    name: str = ""
    aliases: Sequence[str] = ()
    at_ms: int = 0


def unlisted_id(subject: str) -> str:
    """The id of somebody whom `people` does not list: their subject, or its hash if an id cannot be spelled so."""
    plain = re.fullmatch(PERSON, subject) and not subject.startswith("oidc-")
    return subject if plain else f"oidc-{hashlib.sha256(subject.encode()).hexdigest()[:32]}"


def by_person(reviewers: ReviewersDocument, accounts: Iterable[Account]) -> dict[str, Account]:
    """The accounts of those who are listed or in a group that the document maps, by person id."""
    mapped = {} if reviewers.oidc is None else reviewers.oidc.groups
    listed = {person.subject: person.id for person in reviewers.people if person.has_account}
    taken = {person.id for person in reviewers.people}
    found = {}
    for account in accounts:
        if account.subject in listed:
            found[listed[account.subject]] = account
        elif any(group in mapped for group in account.groups) and unlisted_id(account.subject) not in taken:
            found[unlisted_id(account.subject)] = account
    return found


def with_accounts(reviewers: ReviewersDocument, accounts: Mapping[str, Account]) -> ReviewersDocument:
    """The document as if it listed these people, with the roles, skills and queues of their groups."""
    if reviewers.oidc is None:
        return reviewers
    people = {person.id: person for person in reviewers.people}
    members = {name: list(queue.members) for name, queue in reviewers.queues.items()}
    for person_id, account in accounts.items():
        groups = [reviewers.oidc.groups[name] for name in account.groups if name in reviewers.oidc.groups]
        # People choose their names, so a name alone must not pass for that of somebody else.
        name = f"{account.name} ({person_id[-6:]})" if account.name else person_id
        person = people.get(person_id) or ReviewerEntry.model_construct(id=person_id, name=name)
        given = {
            "public_key": person.public_key or account.page_key,
            "roles": sorted({*person.roles, *(role for group in groups for role in group.roles)}),
            "skills": sorted({*person.skills, *(skill for group in groups for skill in group.skills)}),
        }
        people[person_id] = person.model_copy(update=given)
        for queue in members.keys() & {queue for group in groups for queue in group.queues}:
            members[queue].append(person_id)
    queues = {name: queue.model_copy(update={"members": members[name]}) for name, queue in reviewers.queues.items()}
    return reviewers.model_copy(update={"people": list(people.values()), "queues": queues})
