"""Review an output without a job, for `policy explain --output`. Pure.

Output review and this module both call `CompiledPolicy.review_output`. What a real job would supply, such as its
customer, comes from the arguments here, and a note says what is left out.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from sluicegate.policies.output.customers import FOREIGN_CUSTOMER, Customer
from sluicegate.policies.output.review import Background, Review, only_observe

if TYPE_CHECKING:
    from sluicegate.policies.documents.output import AudienceKind
    from sluicegate.policies.rules.actions import Action
    from sluicegate.policies.snapshot.compile import CompiledPolicy


class ExplainedOutput(NamedTuple):
    """The review of an output, with notes on where the review of a real job may differ."""

    review: Review
    notes: tuple[str, ...]


def explain_output(
    policy: CompiledPolicy,
    content: bytes,
    topic: str,
    tenant: str,
    *,
    audience: AudienceKind | None = None,
    customer: str | None = None,
) -> ExplainedOutput:
    """Review the JSON output of a job whose agent has the class `default`.

    ``audience`` replaces that of the topic's action. ``customer`` is the id of the job's own customer, if it has one.
    """
    action = policy.get_action(topic)
    background = Background(customer_keys=action.customer_keys, customer=Customer(customer))
    review = policy.review_output(content, topic, tenant, background, audience)
    notes = tuple(_iter_notes(action, review, customer))
    if policy.is_review_observed(topic, agent_id=""):
        review = only_observe(review, content)
    return ExplainedOutput(review, notes)


def _iter_notes(action: Action, review: Review, customer: str | None) -> Iterator[str]:
    if action.result_scanners:
        names = ", ".join(f"`{scanner.name}`" for scanner in action.result_scanners)
        yield f"scanners do not run here, so output review may find more with {names}"
    if customer is None and FOREIGN_CUSTOMER in review.classes:
        yield "the job has no customer here, so every record with `customer_keys` is foreign; name one with --customer"
    if customer is not None and not action.customer_keys:
        yield "the action has no `customer_keys`, so the customer changes nothing"
