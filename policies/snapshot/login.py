"""Check `pages` and `oidc` of `reviewers.yaml`: above all, that one human cannot be two people."""

from __future__ import annotations

from sluicegate.policies.documents.desk import APPROVALS_MAX, ReviewersDocument
from sluicegate.policies.documents.login import NO_ACCOUNT
from sluicegate.policies.documents.models import AgentsDocument
from sluicegate.policies.people.accounts import Account, with_accounts
from sluicegate.schemas.files.faults import suggest
from sluicegate.schemas.files.source import Source


def with_full_groups(reviewers: ReviewersDocument) -> ReviewersDocument:
    """The document as if every group had enough people: only the provider knows how many it has."""
    if reviewers.oidc is None or not reviewers.oidc.groups:
        return reviewers
    anybody = Account(subject="", groups=list(reviewers.oidc.groups), page_key="-")
    return with_accounts(reviewers, {f"member {number}": anybody for number in range(APPROVALS_MAX)})


def check_login(source: Source, reviewers: ReviewersDocument, agents: tuple[Source, AgentsDocument] | None) -> None:
    """Record the faults in their sources."""
    _check_pages(source, reviewers)
    _check_subjects(source, reviewers)
    oidc = reviewers.oidc
    if oidc is None:
        return
    if not any(page.oidc for page in reviewers.pages.values()):
        fix = "add an enrolled page with `oidc: true` under `pages`"
        source.fault(("oidc",), "no page may use this provider", fix, at_key=True, severity="warning")
    if oidc.valid_sec < 4 * oidc.recheck_sec:
        fix = "make `valid_sec` at least four times `recheck_sec`"
        source.fault(("oidc", "valid_sec"), "a login could expire before the page renews it", fix)
    for name, group in oidc.groups.items():
        for index, queue in enumerate(group.queues):
            if queue not in reviewers.queues:
                where = ("oidc", "groups", name, "queues", index)
                source.fault(where, f"there is no queue `{queue}`", suggest(queue, reviewers.queues))
    if agents is not None:
        known = {person.id for person in reviewers.people}
        for index, agent in enumerate(agents[1].agents):
            if agent.owner not in known:
                message = f"`{agent.owner}` could log in under another id and approve their own agent"
                agents[0].fault(
                    ("agents", index, "owner"), message, "list them in reviewers.yaml, with their `subject`"
                )


def _check_pages(source: Source, reviewers: ReviewersDocument) -> None:
    people = {person.id: person for person in reviewers.people}
    for name, page in reviewers.pages.items():
        if page.oidc and reviewers.oidc is None:
            source.fault(("pages", name, "oidc"), "there is no provider", "describe it under `oidc`")
        for index, person in enumerate(page.people if isinstance(page.people, list) else ()):
            where = ("pages", name, "people", index)
            if person not in people:
                source.fault(where, f"there is no person `{person}`", suggest(person, people))
            elif people[person].has_account:
                source.fault(where, f"`{person}` logs in at the provider", "remove them here, and set `oidc: true`")


def _check_subjects(source: Source, reviewers: ReviewersDocument) -> None:
    holders: dict[str | None, str] = {}
    for index, person in enumerate(reviewers.people):
        if reviewers.oidc is not None and person.subject is None:
            fix = f"add `subject:` with their id at the provider, or `subject: {NO_ACCOUNT}` if they have no account"
            source.fault(("people", index, "id"), f"`{person.id}` could log in as a second person", fix)
        if not person.has_account:
            continue
        where = ("people", index, "subject")
        if reviewers.oidc is None:
            source.fault(where, "there is no provider", "describe it under `oidc`, or remove `subject`")
        if holders.setdefault(person.subject, person.id) != person.id:
            source.fault(where, f"`{holders[person.subject]}` has the same `subject`", "list each person once")
        if person.login_sha256 is not None:
            source.fault(("people", index, "login_sha256"), "this token would outlive their account", "remove it")
