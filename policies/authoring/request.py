"""Preview the approval request that an intent would create, as part of an explanation. Pure.

The preview tells a policy's author who would be asked, how much time they would have, and what happens if nobody
answers. It uses the same functions as the gate, but it creates no request.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from sluicegate.policies.people.requests import RequestedAction, RequestSettings, merge_permits
from sluicegate.policies.people.thresholds import group_alternatives
from sluicegate.policies.snapshot.reasons import can_user_confirm, find_first_reviewer, find_permit_limits, find_reasons
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.records import Permit, RiskTier, TimeoutAction

if TYPE_CHECKING:
    from collections.abc import Iterable

    from sluicegate.policies.rules.evaluate import Judgement, Subject
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.schemas.records import RuleRef


class RequestPreview(msgspec.Struct, frozen=True):
    """A request for display. ``people`` says who can approve, for each rule.

    ``escalates_to`` is the next queue; None when there is none.
    """

    queue: str
    tier: RiskTier
    on_timeout: TimeoutAction
    timeout_sec: int
    people: tuple[str, ...]
    escalates_to: str | None
    extension_sec: int
    permit: Permit | None
    editable: tuple[str, ...]
    user_confirms: bool = False
    first_reviewer: str | None = None

    @property
    def timeout_text(self) -> str:
        """What happens if nobody decides in time."""
        if self.on_timeout == "approve":
            return "approves it; the log records which rule did"
        if self.on_timeout == "escalate" and self.escalates_to is not None:
            return f"escalates it to `{self.escalates_to}`"
        return "expires it, and nothing runs"


def preview_request(
    policy: CompiledPolicy, subject: Subject, judgement: Judgement, timeout_sec: int
) -> RequestPreview | None:
    """Describe the request that a judgement creates, or return None. ``timeout_sec`` is the default deadline."""
    if judgement.decision != "REQUIRE_APPROVAL":
        return None
    requested = RequestedAction.from_subject(subject)
    action = policy.get_action(subject.topic)
    settings = policy.requests.resolve_settings(
        judgement.rules, action, requested, timeout_may_approve=not judgement.errors
    )
    reasons = find_reasons(policy, subject, (), judgement.rules)
    limits = (find_permit_limits(policy, reasons, reason) for reason in reasons.entries)
    return RequestPreview(
        queue=settings.queue,
        tier=settings.tier,
        on_timeout=settings.on_timeout,
        timeout_sec=settings.resolve_timeout_sec(timeout_sec),
        people=tuple(_describe_approvers(judgement.rules, settings)),
        escalates_to=policy.desk.get_escalation_queue(settings.queue),
        extension_sec=settings.extension_sec,
        permit=merge_permits(filter(None, limits)),
        user_confirms=action.pool == AGENT_POOL and can_user_confirm(policy, subject, reasons),
        first_reviewer=None if judgement.missing else find_first_reviewer(policy, subject, reasons),
        editable=policy.get_editable_paths(judgement.rules, subject.topic),
    )


def _describe_approvers(rules: Iterable[RuleRef], settings: RequestSettings) -> Iterable[str]:
    for rule in rules:
        thresholds = [
            threshold for threshold in settings.thresholds if (threshold.layer, threshold.rule) == (rule.layer, rule.id)
        ]
        texts = [
            " or ".join(f"{one.approve} of {_format_groups(one.groups, settings.queue)}" for one in alternatives)
            for alternatives in group_alternatives(thresholds)
        ]
        if not texts:  # a rule without thresholds needs one person
            texts = [f"1 of {_format_groups([], settings.queue)}"]
        yield f"`{rule.layer}/{rule.id}`: {', and '.join(texts)}"


def _format_groups(groups: list[str], queue: str) -> str:
    return " or ".join(f"`{group}`" for group in groups) if groups else f"the members of `{queue}`"
