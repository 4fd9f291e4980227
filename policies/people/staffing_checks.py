"""Warn about settings that lead to nobody in `reviewers.yaml`. Pure.

For example, nobody can decide a request after it has escalated from `support`:

    queues:
      support: { members: [ken], escalates_to: managers }
      managers: { members: [] }

These are warnings, because the policy still fails closed, and people may be added later.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pydantic import BaseModel

from sluicegate.files.faults import find_nearest
from sluicegate.files.source import Source
from sluicegate.policies.documents.desk import ContractDocument, ReviewersDocument
from sluicegate.policies.documents.models import Rule
from sluicegate.policies.documents.probes import ProbesDocument
from sluicegate.policies.people.requirement_checks import iter_rules
from sluicegate.policies.people.terms import DeskTerms

Path = tuple[str | int, ...]
_Warning = tuple[Path, str, str]
"""The path of a value in its file, what is wrong with it, and how to fix that."""


def check_staffing(source: Source, model: BaseModel | None, reviewers: ReviewersDocument, terms: DeskTerms) -> None:
    """Record the warnings about one document. In ``terms``, all people of ``reviewers`` have a key."""
    warnings: list[_Warning] = []
    for _, path, rule in iter_rules({source.file: model}):
        warnings += _check_denials(path, rule, terms)
    match model:
        case ContractDocument() if model.approval_queue_policy.escalate_after_sec is not None:
            warnings += _check_escalation(reviewers)
        case ProbesDocument():
            warnings += _check_roles(("probes", "results_shown_to"), model.probes.results_shown_to, reviewers)
        case ReviewersDocument():
            warnings += _check_roles(("read_all_roles",), model.read_all_roles, reviewers)
            warnings += _check_next_queues(reviewers, terms)
    for path, message, fix in warnings:
        source.add_fault(path, message, fix, severity="warning")


def _check_escalation(reviewers: ReviewersDocument) -> Iterator[_Warning]:
    if not any(queue.escalates_to for queue in reviewers.queues.values()):
        message = "`escalate_after_sec` has no effect, because no queue has `escalates_to`"
        yield ("approval_queue_policy", "escalate_after_sec"), message, "add that in reviewers.yaml, or remove this"


def _check_next_queues(reviewers: ReviewersDocument, terms: DeskTerms) -> Iterator[_Warning]:
    for name, queue in reviewers.queues.items():
        target = queue.escalates_to
        if target is None or target not in reviewers.queues:
            continue
        if not any(terms.can_serve(person.id, target) for person in terms.people):
            message = f"nobody serves the queue `{target}`, so nobody there can decide what `{name}` escalates"
            yield ("queues", name, "escalates_to"), message, "give that queue members who have its skills"


def _check_roles(path: Path, roles: Sequence[str], reviewers: ReviewersDocument) -> Iterator[_Warning]:
    held = {role for person in reviewers.people for role in person.roles}
    for index, role in enumerate(roles):
        if role not in held:
            similar = find_nearest(role, held)
            fix = "give it to a person, or remove it" if similar is None else f"did you mean `{similar}`?"
            yield (*path, index), f"nobody in reviewers.yaml has the role `{role}`", fix


def _check_denials(path: Path, rule: Rule, terms: DeskTerms) -> Iterator[_Warning]:
    for index, threshold in enumerate(rule.thresholds or ()):
        groups = threshold.groups or ([rule.route] if rule.route else [])
        if threshold.deny == 1 or not groups:
            continue
        count = sum(any(terms.is_in_group(person.id, group) for group in groups) for person in terms.people)
        if count < threshold.deny:
            message = f"{threshold.deny} people must deny, but only {count} of these can"
            yield (*path, "thresholds", index, "deny"), message, "ask for fewer, or add people in reviewers.yaml"
