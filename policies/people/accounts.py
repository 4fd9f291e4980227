"""Map OIDC accounts to reviewer ids, and their groups to roles, skills and queues. Pure.

A person who is listed in `reviewers.yaml` keeps the id given there. Anybody else becomes a reviewer only as a member of
a group under `oidc.groups`, and gets an id that is derived from their subject at the provider:

    >>> derive_person_id("ann")
    'ann'
    >>> derive_person_id("auth0|5f7c8ec7")
    'oidc-...'
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from sluicegate.files.names import PERSON
from sluicegate.policies.documents.desk import ReviewerEntry, ReviewersDocument


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """A person's latest OIDC claims, as of ``at_ms``. ``web_public_key`` is the public key of the reporting web UI."""

    subject: str
    groups: Sequence[str]
    web_public_key: str
    name: str = ""
    aliases: Sequence[str] = ()
    at_ms: int = 0


def derive_person_id(subject: str) -> str:
    """Return the id of somebody not listed in `people`: their subject, or its hash if that is not a usable id."""
    is_usable = re.fullmatch(PERSON, subject) and not subject.startswith("oidc-")
    return subject if is_usable else f"oidc-{hashlib.sha256(subject.encode()).hexdigest()[:32]}"


def map_accounts_to_people(reviewers: ReviewersDocument, accounts: Iterable[Account]) -> dict[str, Account]:
    """Return the accounts that belong to reviewers, by person id. Other accounts are left out."""
    mapped_groups = {} if reviewers.oidc is None else reviewers.oidc.groups
    person_by_subject = {person.subject: person.id for person in reviewers.people if person.has_account}
    listed_ids = {person.id for person in reviewers.people}
    account_by_person = {}
    for account in accounts:
        if account.subject in person_by_subject:
            account_by_person[person_by_subject[account.subject]] = account
        elif any(group in mapped_groups for group in account.groups):
            person_id = derive_person_id(account.subject)
            if person_id not in listed_ids:  # otherwise the account would act as that listed person
                account_by_person[person_id] = account
    return account_by_person


def merge_accounts(reviewers: ReviewersDocument, accounts: Mapping[str, Account]) -> ReviewersDocument:
    """Return a copy of the document that lists these people, with the roles, skills and queues of their groups."""
    if reviewers.oidc is None:
        return reviewers
    people = {person.id: person for person in reviewers.people}
    members = {name: list(queue.members) for name, queue in reviewers.queues.items()}
    for person_id, account in accounts.items():
        groups = [reviewers.oidc.groups[name] for name in account.groups if name in reviewers.oidc.groups]
        # People choose their names, so a name alone must not let them impersonate somebody else.
        name = f"{account.name} ({person_id[-6:]})" if account.name else person_id
        person = people.get(person_id) or ReviewerEntry.model_construct(id=person_id, name=name)
        changes = {
            "public_key": person.public_key or account.web_public_key,
            "roles": sorted({*person.roles, *(role for group in groups for role in group.roles)}),
            "skills": sorted({*person.skills, *(skill for group in groups for skill in group.skills)}),
        }
        people[person_id] = person.model_copy(update=changes)
        for queue in members.keys() & {queue for group in groups for queue in group.queues}:
            members[queue].append(person_id)
    queues = {name: queue.model_copy(update={"members": members[name]}) for name, queue in reviewers.queues.items()}
    return reviewers.model_copy(update={"people": list(people.values()), "queues": queues})
