"""Check the login settings in `reviewers.yaml`: web UIs (`pages`), ticket systems, and the OIDC provider (`oidc`).

Above all, nobody may have two reviewer ids. Suppose that `ann` owns an agent, but `reviewers.yaml` does not give her
`subject`, which is her id at the provider. If she logged in there, she would get a second reviewer id and could approve
the jobs of her own agent. `check_login` reports such a policy as invalid.
"""

from __future__ import annotations

from collections.abc import Iterable

from sluicegate.files.faults import suggest
from sluicegate.files.source import Source
from sluicegate.policies.documents.desk import APPROVALS_MAX, ReviewersDocument
from sluicegate.policies.documents.login import NO_ACCOUNT
from sluicegate.policies.documents.models import AgentEntry, AgentsDocument
from sluicegate.policies.people.accounts import Account, merge_accounts


def assume_full_groups(reviewers: ReviewersDocument) -> ReviewersDocument:
    """Return a copy in which every OIDC group has placeholder members.

    Only the provider knows the real members, so the checks of queues and approvers assume that there are enough.
    """
    if reviewers.oidc is None or not reviewers.oidc.groups:
        return reviewers
    placeholder = Account(subject="", groups=list(reviewers.oidc.groups), web_public_key="-")
    return merge_accounts(reviewers, {f"member {number}": placeholder for number in range(APPROVALS_MAX)})


def check_login(source: Source, reviewers: ReviewersDocument, agents: tuple[Source, AgentsDocument] | None) -> None:
    """Validate the login settings, and record each fault in the source of its file."""
    _check_web_entries(source, reviewers)
    _check_ticket_systems(source, reviewers)
    _check_subjects(source, reviewers)
    oidc = reviewers.oidc
    if oidc is None:
        return
    if not any(web_entry.oidc for web_entry in reviewers.pages.values()):
        fix = "add an enrolled web UI with `oidc: true` under `pages`"
        source.add_fault(("oidc",), "no web UI may use this provider", fix, at_key=True, severity="warning")
    if oidc.valid_sec < 4 * oidc.recheck_sec:
        fix = "make `valid_sec` at least four times `recheck_sec`"
        source.add_fault(("oidc", "valid_sec"), "a login could expire before the web UI renews it", fix)
    for name, group in oidc.groups.items():
        for index, queue in enumerate(group.queues):
            if queue not in reviewers.queues:
                path = ("oidc", "groups", name, "queues", index)
                source.add_fault(path, f"there is no queue `{queue}`", suggest(queue, reviewers.queues))
    if agents is not None:
        check_owners(agents[0], agents[1].agents, reviewers)


def check_owners(source: Source, agents: Iterable[AgentEntry], reviewers: ReviewersDocument) -> None:
    """Record each owner who is not a listed person, if people can log in at a provider."""
    if reviewers.oidc is None:
        return
    person_ids = {person.id for person in reviewers.people}
    for index, agent in enumerate(agents):
        if agent.owner not in person_ids:
            message = f"`{agent.owner}` could log in under another id and approve their own agent"
            source.add_fault(("agents", index, "owner"), message, "list them in reviewers.yaml, with their `subject`")


def _check_web_entries(source: Source, reviewers: ReviewersDocument) -> None:
    people = {person.id: person for person in reviewers.people}
    for name, web_entry in reviewers.pages.items():
        if web_entry.oidc and reviewers.oidc is None:
            source.add_fault(("pages", name, "oidc"), "there is no provider", "describe it under `oidc`")
        for index, person in enumerate(web_entry.people if isinstance(web_entry.people, list) else ()):
            path = ("pages", name, "people", index)
            if person not in people:
                source.add_fault(path, f"there is no person `{person}`", suggest(person, people))
            elif people[person].has_account:
                source.add_fault(path, f"`{person}` logs in at the provider", "remove them here, and set `oidc: true`")


def _check_ticket_systems(source: Source, reviewers: ReviewersDocument) -> None:
    people = [person.id for person in reviewers.people]
    for name, entry in reviewers.ticket_systems.items():
        for index, person in enumerate(entry.people if isinstance(entry.people, list) else ()):
            if person not in people:
                path = ("ticket_systems", name, "people", index)
                source.add_fault(path, f"there is no person `{person}`", suggest(person, people))


def _check_subjects(source: Source, reviewers: ReviewersDocument) -> None:
    person_by_subject: dict[str | None, str] = {}
    for index, person in enumerate(reviewers.people):
        if reviewers.oidc is not None and person.subject is None:
            fix = f"add `subject:` with their id at the provider, or `subject: {NO_ACCOUNT}` if they have no account"
            source.add_fault(("people", index, "id"), f"`{person.id}` could log in as a second person", fix)
        if not person.has_account:
            continue
        path = ("people", index, "subject")
        if reviewers.oidc is None:
            source.add_fault(path, "there is no provider", "describe it under `oidc`, or remove `subject`")
        if person_by_subject.setdefault(person.subject, person.id) != person.id:
            source.add_fault(
                path, f"`{person_by_subject[person.subject]}` has the same `subject`", "list each person once"
            )
        if person.login_sha256 is not None:
            source.add_fault(("people", index, "login_sha256"), "this token would outlive their account", "remove it")
