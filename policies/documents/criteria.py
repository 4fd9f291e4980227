"""Models for `promotion_criteria` and `demotion_triggers`, which say when an agent's autonomy level changes.

Both are keys of the autonomy document. `policies.trust.autonomy` applies them.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal

from pydantic import Field, model_validator

from sluicegate.files.models import InvalidValue, StrictModel
from sluicegate.policies.parsing.fields import Count, OpenRate, Patterns, Positive, Rate


class Evidence(StrictModel):
    """A statistical test on the checked jobs that a promotion frees, so that an agent is not promoted by luck."""

    levels: Annotated[list[Positive], Field(min_length=1)]
    """The levels that an agent can reach only by passing the test."""
    error_rate_ruled_out: OpenRate
    """The error rate that the test must rule out, such as 0.02."""
    error_rate_expected: OpenRate
    """The lower error rate that you expect of a good agent, such as 0.005."""
    confidence: OpenRate
    """How sure the test must be, such as 0.95."""


class PromotionCriteria(StrictModel):
    """What an agent must achieve before a promotion. It must meet all criteria."""

    min_successful_actions: Positive
    """The number of successful jobs that the agent needs within the review period."""
    max_error_rate: Rate
    """The highest share of errors within the review period, both among all jobs and among those that a level frees."""
    review_period_days: Annotated[float, Field(gt=0)]
    """The length of the rolling review period, in days. Counting starts again after each change of level."""
    requires_human_sign_off: bool
    """Whether a person other than the agent's owner must approve the promotion."""
    evidence: Evidence | None = None
    """An additional statistical test for some levels."""
    topics: Patterns | None = None
    """Patterns of the job topics that count towards a promotion; by default all topics."""


class Drift(StrictModel):
    """A CUSUM test, which notices a rising error rate sooner than a fixed limit does."""

    usual_error_rate: OpenRate
    """The error rate of an agent that works normally."""
    feared_error_rate: OpenRate
    """The higher error rate that the test should detect."""
    threshold: Annotated[float, Field(gt=0, le=100)] = 4.0
    """How much evidence triggers a demotion, as a log-likelihood ratio.

    A higher value reacts later but gives fewer false alarms.
    """


class Trigger(StrictModel):
    """One cause of a demotion. Set exactly one of `trigger`, `error_rate_above` and `drift`."""

    trigger: Literal["policy_violation", "safety_incident"] | None = None
    """The event that demotes the agent.

    A violation is a job that a rule denies, or a broken constraint. You can write the event's name in place of the
    whole entry.
    """
    to_level: Count | None = None
    """With `trigger`: the level to which the agent falls; by default 0."""
    error_rate_above: Rate | None = None
    """Demotes the agent if its error rate exceeds this share, once it has 20 finished jobs."""
    drift: Drift | None = None
    """Demotes the agent if a statistical test detects a rising error rate."""
    levels_down: Positive | None = None
    """With `error_rate_above` or `drift`: how many levels the agent loses; by default 1."""

    @model_validator(mode="before")
    @classmethod
    def _expand_shorthand(cls, value: Any) -> Any:
        return {"trigger": value} if isinstance(value, str) else value

    @model_validator(mode="after")
    def _check_one_condition(self) -> Trigger:
        kinds = [key for key in ("trigger", "error_rate_above", "drift") if getattr(self, key) is not None]
        if len(kinds) != 1:
            message = f"a trigger must have exactly one condition, found {len(kinds)}"
            raise InvalidValue(message, "use one of `trigger`, `error_rate_above` and `drift`")
        invalid_key = "levels_down" if kinds == ["trigger"] else "to_level"
        if getattr(self, invalid_key) is not None:
            valid_key = "to_level" if invalid_key == "levels_down" else "levels_down"
            raise InvalidValue(f"`{invalid_key}` cannot be used with `{kinds[0]}`", f"use `{valid_key}`")
        return self
