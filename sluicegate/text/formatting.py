"""Format numbers, percentages and times for display.

For example:

    >>> format_count(2000, "job"), format_percent(0.0125), format_duration(9000)
    ('2,000 jobs', '1.25 %', '2.5 h')
"""

from __future__ import annotations

import datetime
from decimal import ROUND_CEILING, ROUND_FLOOR, Decimal


def format_count(number: int, noun: str) -> str:
    """Format a number with its noun: `1 job`, `2,000 jobs`."""
    return f"{number:,} {noun}" if number == 1 else f"{number:,} {noun}s"


def format_percent(share: float | None, digits: int = 2) -> str:
    """Format a fraction as `1.25 %`, or None as `-`."""
    return "-" if share is None else f"{100 * share:.{digits}f} %"


def format_lower_bound(share: float, digits: int = 2) -> str:
    """Format a lower bound as a percentage, rounded down so that a printed range is never too narrow."""
    return _format_bound(share, digits, ROUND_FLOOR)


def format_upper_bound(share: float, digits: int = 2) -> str:
    """Format an upper bound as a percentage, rounded up."""
    return _format_bound(share, digits, ROUND_CEILING)


def _format_bound(share: float, digits: int, rounding: str) -> str:
    percent = 100 * Decimal(repr(share))
    precision = Decimal(1).scaleb(-digits)
    return f"{percent.quantize(precision, rounding)} %"


def format_time(at_ms: int | None) -> str:
    """Format a time in UTC: `2026-11-01 08:00:12Z`."""
    if at_ms is None:
        return "at an unknown time"
    try:
        return datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC).strftime("%Y-%m-%d %H:%M:%SZ")
    except (OverflowError, ValueError, OSError):
        return f"at {at_ms} ms"  # a file or a command may name any number


def format_duration(sec: float) -> str:
    """Format seconds as `45 s`, `4 min` or `2.5 h`."""
    if sec < 120:
        return f"{sec:.3g} s"
    return f"{sec / 60:.3g} min" if sec < 7_200 else f"{round(sec / 3_600, 1):g} h"
