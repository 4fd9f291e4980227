"""Numbers, shares and times as text. Pure."""

from __future__ import annotations

import datetime
import time
from decimal import ROUND_CEILING, ROUND_FLOOR, Decimal


def counted(number: int, noun: str) -> str:
    """A number and its noun: `1 job`, `2,000 jobs`."""
    return f"{number:,} {noun}" if number == 1 else f"{number:,} {noun}s"


def percent(share: float | None, digits: int = 2) -> str:
    """`1.25 %`; `-` for none."""
    return "-" if share is None else f"{100 * share:.{digits}f} %"


def at_least(share: float, digits: int = 2) -> str:
    """A lower bound, rounded down: a printed range must not be narrower than the known one."""
    return _bound(share, digits, ROUND_FLOOR)


def at_most(share: float, digits: int = 2) -> str:
    """An upper bound, rounded up."""
    return _bound(share, digits, ROUND_CEILING)


def _bound(share: float, digits: int, rounding: str) -> str:
    return f"{(100 * Decimal(repr(share))).quantize(Decimal(1).scaleb(-digits), rounding)} %"


def when(at_ms: int | None) -> str:
    """A time in UTC: `2026-11-01 08:00:12Z`."""
    if at_ms is None:
        return "at an unknown time"
    try:
        return datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC).strftime("%Y-%m-%d %H:%M:%SZ")
    except (OverflowError, ValueError, OSError):
        return f"at {at_ms} ms"  # a file or a command may name any number


def duration(sec: float) -> str:
    """`45 s`, `4 min`, `2.5 h`."""
    if sec < 120:
        return f"{sec:.3g} s"
    return f"{sec / 60:.3g} min" if sec < 7_200 else f"{round(sec / 3_600, 1):g} h"


def left(until_ms: int, over: str = "expiring") -> str:
    """How long it is until a time, in its largest fitting unit; ``over`` once it has passed."""
    seconds = until_ms // 1000 - int(time.time())
    if seconds <= 0:
        return over
    return f"{seconds} s" if seconds < 120 else f"{seconds // 60} min" if seconds < 7200 else f"{seconds // 3600} h"
