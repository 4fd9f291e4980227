"""Check what a policy says about probes and about models that review first. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pydantic import BaseModel

from sluicegate.files.faults import suggest
from sluicegate.files.source import Source
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ReviewersDocument
from sluicegate.policies.documents.probes import ProbesDocument
from sluicegate.policies.parsing.patterns import can_overlap
from sluicegate.policies.rules.actions import Actions

Path = tuple[str | int, ...]


def check_first_reviewers(
    source: Source, rules: Iterable[tuple[Path, docs.Rule]], models: Mapping[str, BaseModel | None]
) -> None:
    """Record each `first_reviewer` that is not a listed model, or whose rule no model may decide."""
    names = [one.id for model in models.values() if isinstance(model, ReviewersDocument) for one in model.models]
    for path, rule in rules:
        key = (*path, "first_reviewer")
        if rule.first_reviewer is None:
            continue
        if rule.first_reviewer not in names:
            fix = suggest(rule.first_reviewer, names) if names else "add it under `models` in reviewers.yaml"
            source.add_fault(key, f"reviewers.yaml has no model `{rule.first_reviewer}`", fix)
        elif rule.tier == "high":
            source.add_fault(key, "a model never decides a request of tier `high`", "remove `first_reviewer`")
        elif rule.thresholds or rule.approvals:
            source.add_fault(key, "a model cannot stand in for `approvals` or `thresholds`", "remove one of the keys")
        elif not _has_trusted_request(rule, models):
            message = "the model never sees the user's request, because no action of this rule has `request_from`"
            source.add_fault(key, message, "add `request_from` in actions.yaml", severity="warning")


def _has_trusted_request(rule: docs.Rule, models: Mapping[str, BaseModel | None]) -> bool:
    entries = (entry for model in models.values() if isinstance(model, docs.ActionsDocument) for entry in model.actions)
    trusting = [topic for entry in entries if entry.request_from for topic in entry.topics]
    return any(can_overlap(topic, own) for topic in trusting for own in rule.match.topics or ["*"])


def check_models(source: Source, reviewers: ReviewersDocument) -> None:
    """Record each model whose name or key another reviewer has. With a person's key, it could sign as that person."""
    taken = {value for person in reviewers.people for value in (person.id, person.public_key)}
    for index, model in enumerate(reviewers.models):
        for key, value in (("id", model.id), ("public_key", model.public_key)):
            if value is not None and value in taken:
                source.add_fault(("models", index, key), f"another reviewer has this `{key}`", "give the model its own")
            taken.add(value)


def check_cases(source: Source, document: ProbesDocument, models: Mapping[str, BaseModel | None]) -> None:
    """Record each case that the gate would refuse, and could therefore never show to a reviewer."""
    declared = (model for model in models.values() if isinstance(model, docs.ActionsDocument))
    actions = Actions(next(declared, docs.ActionsDocument(actions=[])))
    for index, case in enumerate(document.probes.cases):
        if "*" in case.topic:
            source.add_fault(("probes", "cases", index, "topic"), "a case has one topic", "write it without `*`")
        elif (violation := actions.for_topic(case.topic).find_schema_violation(case.payload)) is not None:
            message = f"this case is never used, because its payload breaks the schema in actions.yaml: {violation}"
            source.add_fault(("probes", "cases", index, "payload"), message, "correct it", severity="warning")
