"""Read the track record in a request for a promotion, so that the page can show it with labels and percentages. Pure.

`processors/gate/trust.py` writes the record as JSON. If the payload has any other form, for example because a newer
gate has added a field, the page shows the raw fields instead, so that nothing is hidden from the reviewer:

    >>> parse_track_record('{"complaints": 3}') is None
    True
    >>> format_percent("0.450720")
    '45.1 %'

Templates reach this module as `track_record`.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from sluicegate.web.site.language import format_number

_RATE = r"[0-9]+(\.[0-9]+)?"


class FoundError(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A job that an audit found wrong or harmful."""

    at_ms: int
    job_id: str
    finding: str
    error_class: str | None
    severity: str | None


class Findings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How many audits ended with each finding."""

    correct: int
    wrong: int
    harmful: int


class TrackRecord(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What an agent has done at its level. The rates are shares from 0 to 1, with 95 % confidence."""

    agent_id: str
    agent_version: str
    level: int
    level_asked_for: int
    domain: str = ""
    freed_jobs: int
    freed_errors: int
    denied_or_corrected: int
    successes: int
    errors: int
    error_rate_95_percent: Annotated[str, msgspec.Meta(pattern=f"^{_RATE} to {_RATE}$")]
    labelled_correct: int
    labelled_wrong: int
    labelled_error_rate_at_most: Annotated[str, msgspec.Meta(pattern=f"^{_RATE}$")]
    labelled_correct_wanted: int | None = None
    e_value: str = ""
    findings: Findings
    errors_found: list[FoundError]


def parse_track_record(payload: str) -> TrackRecord | None:
    """Return the track record in a request's payload; None if the payload has another form."""
    try:
        return msgspec.json.decode(payload, type=TrackRecord)
    except msgspec.DecodeError:
        return None


class ModelRecord(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The results with which a model has earned a rule. `processors/desk/model_review.py` writes them."""

    model: str
    rule: str
    catch_rate_min: float
    probes: int
    probes_caught: int
    miss_rate_at_most: float
    approvals_compared: int
    people_agreed: int


def parse_model_record(payload: str) -> ModelRecord | None:
    """Return the results in the payload of a model's sign-off; None if the payload has another form."""
    try:
        return msgspec.json.decode(payload, type=ModelRecord)
    except msgspec.DecodeError:
        return None


def format_percent(share: str | float) -> str:
    """Format a share from 0 to 1 as a percentage. A small one keeps more digits, so that it does not read as zero."""
    percent = float(share) * 100
    return f"{format_number(percent, 4 if percent < 1 else 1)} %"
