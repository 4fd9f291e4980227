"""The wording that the audit report uses both in the terminal and on its HTML page."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sluicegate.text.formatting import (
    format_count,
    format_lower_bound,
    format_percent,
    format_upper_bound,
)

if TYPE_CHECKING:
    from sluicegate.processors.reports.audit import CorrectedRate, ErrorRate

_UNITS: Final = ((86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"))


def format_span(span_ms: int) -> str:
    """Format a time span in its largest whole unit.

    >>> format_span(80 * 3_600_000)
    '3 days'
    """
    for unit_ms, noun in _UNITS:
        if span_ms >= unit_ms:
            return format_count(span_ms // unit_ms, noun)
    return "less than a minute"


def describe_rate(rate: ErrorRate) -> str:
    """Describe an error rate in words. A sample without errors gives an upper bound, not a proof."""
    if rate.jobs == 0:
        return "no job finished"
    if rate.rate is None:
        reason = f"{format_count(rate.waiting, 'sample')} still open" if rate.waiting else "none was drawn"
        return f"unknown: no sample has been judged ({reason})"
    interval = f"at least {format_lower_bound(rate.low)} and at most {format_upper_bound(rate.high)} at 95 %"
    if rate.wrong == 0:
        return f"none found; at most {format_upper_bound(rate.high)} at 95 %"
    return f"an estimated {format_percent(rate.rate)} were wrong or harmful; {interval}"


def describe_correction(rate: CorrectedRate | None) -> str:
    """Describe the error rate that is corrected for what auditors miss, or say why there is none."""
    if rate is None:
        return "not corrected for what auditors miss: nobody decided an audit probe in this period"
    basis = f"corrected for what auditors miss (they caught {rate.caught} of {format_count(rate.probes, 'probe')})"
    estimate = f"an estimated {format_percent(rate.rate)}; " if rate.rate else ""
    interval = f"at least {format_lower_bound(rate.low)} and at most {format_upper_bound(rate.high)} at 95 %"
    return f"{basis}: {estimate}{interval}, for errors like those in the probes"


def describe_open_samples(rate: ErrorRate) -> str:
    """Explain how samples that nobody has judged yet affect the error rate. The text is empty if they do not."""
    if not rate.waiting or rate.rate is None:
        return ""
    return (
        f"{format_count(rate.waiting, 'sample')} still open: the lower bound counts them as correct, the upper "
        "bound as "
        "wrong, and the estimate leaves them out"
    )


REVIEW_TEXTS: Final = {
    "approved": "right to run",
    "denied": "WRONG to run",
    "expired": "review EXPIRED",
    "withdrawn": "review withdrawn",
    "open": "review OPEN",
    "nobody_asked": "no review",
}
"""The text for each outcome of the review of a job that ran during emergency access."""
