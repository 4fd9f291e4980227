"""Find what must not leave the company in the outbound fields of a payload, before its job is granted. Pure.

Nothing is redacted, because a letter with holes in it is not what anybody approved. Each finding names its place, so
that a reviewer sees it marked:

    >>> from sluicegate.policies.documents.output import OutputPolicyDocument
    >>> policy = OutputPolicy(OutputPolicyDocument.model_validate({"default": {}}))
    >>> letter = {"to": "ann@example.com", "body": "We charged 4111 1111 1111 1111."}
    >>> [(one.field, one.kind, one.start, one.end) for one in review_outbound(letter, ["body"], "job.mail", policy)]
    [('body', 'card', 11, 30)]
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from sluicegate.policies.documents.output import FOREIGN_TENANT, STRICTEST_AUDIENCE
from sluicegate.policies.output.known_values import is_known_value
from sluicegate.policies.output.policy import CompiledRule, OutputPolicy
from sluicegate.policies.output.redaction import REDACTED
from sluicegate.policies.output.review import DEFAULT_TENANT, UNREAD, has_removed_field
from sluicegate.policies.output.scan import scan
from sluicegate.schemas.lookup_events import FINDINGS_MAX
from sluicegate.schemas.records import TextFinding
from sluicegate.schemas.text_fields import Field, collect_texts, list_fields

ALWAYS_FOUND: Final = frozenset({"card", "cvv", "ssn", "national_id", "passport", "credential"})
"""The classes that no rule can allow in an outbound text."""
REDACTION_MARK: Final = "redaction_mark"
INTERNAL_FIELD: Final = "internal_field"
"""The class for a field that the output policy would remove."""
HELD_BY_RULE: Final = "held_by_rule"
"""The class for a text whose rule in the output policy holds everything."""


def review_outbound(
    payload: Any,
    paths: Sequence[str],
    topic: str,
    policy: OutputPolicy,
    *,
    tenant: str | None = None,
    known: Sequence[str] = (),
    scanned: Iterable[TextFinding] = (),
) -> tuple[TextFinding, ...]:
    """Return the findings in the fields of a payload at these paths, at most `FINDINGS_MAX` and every class among them.

    Args:
        payload: The parsed payload.
        paths: The action's `outbound`.
        topic: The job topic, which chooses the rule of the output policy.
        policy: The output policy.
        tenant: The job's tenant, as in `review`.
        known: The contact details that may be sent.
        scanned: What scanners have found. Only findings that are merely ``known`` values are dropped.
    """
    rule = policy.find_rule(topic, STRICTEST_AUDIENCE)
    fields = list_fields(payload, paths)
    texts = collect_texts(fields)
    findings = [*_iter_detected(fields, rule, policy, None if tenant == DEFAULT_TENANT else tenant), *scanned]
    if rule.quarantine is not None:
        findings.append(TextFinding(kind=HELD_BY_RULE))
    findings = [one for one in dict.fromkeys(findings) if not is_known(one, texts.get(one.field), known)]
    for field, text in texts.items():
        if (start := text.find(REDACTED)) >= 0:
            findings.append(TextFinding(kind=REDACTION_MARK, field=field, start=start, end=start + len(REDACTED)))
    first_of_class = {finding.kind: finding for finding in reversed(findings)}
    kept = {*[*dict.fromkeys([*first_of_class.values(), *findings])][:FINDINGS_MAX]}
    return tuple(finding for finding in findings if finding in kept)


def is_known(finding: TextFinding, text: str | None, known: Sequence[str]) -> bool:
    """Return whether a finding in this text is merely one of the contact details that may be sent."""
    return text is not None and bool(known) and is_known_value(finding.kind, text[finding.start : finding.end], known)


def _iter_detected(
    fields: Sequence[Field], rule: CompiledRule, policy: OutputPolicy, tenant: str | None
) -> Iterator[TextFinding]:
    # Each value keeps its own key, because detectors read it as a label.
    document = [{field.label: field.value} for field in fields]
    allowed = frozenset(klass for klass, action in rule.actions.items() if action == "allow") - ALWAYS_FOUND
    result = scan(document, policy.detectors, tenant=tenant, allowed=allowed - {FOREIGN_TENANT})
    if result.exceeded is not None:
        yield TextFinding(kind=UNREAD)
    if has_removed_field(document, rule):
        yield TextFinding(kind=INTERNAL_FIELD)
    for finding in result.findings:
        if finding.klass in allowed or (tenant is not None and policy.owners.get(finding.detector) == tenant):
            continue
        index, _, *rest = finding.path
        field = fields[int(index)]
        if finding.in_key:
            yield TextFinding(kind=finding.klass, field=field.name_inner(rest[:-1]))
        else:
            yield TextFinding(kind=finding.klass, field=field.name_inner(rest), start=finding.start, end=finding.end)
