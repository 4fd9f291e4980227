"""Models for `promotion_criteria` and `demotion_triggers`, which say when an agent's autonomy level changes.

Both are keys of the autonomy document. `policies.trust.autonomy` applies them.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal

from pydantic import Field, model_validator

from sluicegate.files.models import InvalidValue, StrictModel
from sluicegate.policies.parsing.fields import Count, OpenRate, Patterns, Positive, Rate


class Evidence(StrictModel):
    """What reviewed actions must show before a promotion to one of these levels. This is a sequential test."""

    levels: Annotated[list[Positive], Field(min_length=1)]
    error_rate_ruled_out: OpenRate
    error_rate_expected: OpenRate
    confidence: OpenRate


class PromotionCriteria(StrictModel):
    """What an agent must have shown before a promotion."""

    min_successful_actions: Positive
    max_error_rate: Rate
    review_period_days: Annotated[float, Field(gt=0)]
    requires_human_sign_off: bool
    evidence: Evidence | None = None
    topics: Patterns | None = None
    """The topics of the jobs that count; by default all."""


class Drift(StrictModel):
    """A drift test: the usual error rate and the higher one that it must detect. The threshold is in nats."""

    usual_error_rate: OpenRate
    feared_error_rate: OpenRate
    threshold: Annotated[float, Field(gt=0, le=100)] = 4.0


class Trigger(StrictModel):
    """What lowers a level: an event (to 0, or to ``to_level``), an error rate, or a sequential test for drift.

    Error rate and drift lower it by ``levels_down``, by default 1. An event may be written as a single word.
    """

    trigger: Literal["policy_violation", "safety_incident"] | None = None
    to_level: Count | None = None
    error_rate_above: Rate | None = None
    drift: Drift | None = None
    levels_down: Positive | None = None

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
