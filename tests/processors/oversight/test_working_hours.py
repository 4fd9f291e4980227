"""Working hours: zones, summer time, shifts over midnight."""

from __future__ import annotations

import datetime
from typing import Any

import pytest

from sluicegate.policies.parsing.hours import Hours, find_time_zone
from sluicegate.processors.oversight.staff import is_working


def at(text: str) -> int:
    return int(datetime.datetime.fromisoformat(f"{text}+00:00").timestamp() * 1000)


def hours(begin: str, end: str, **overrides: Any) -> Hours:
    return Hours.model_validate({"from": begin, "until": end, **overrides})


@pytest.mark.parametrize(
    ("moment", "expected"),
    [
        ("2026-01-05T07:59", False),  # a Monday in winter, 08:59 in Stockholm
        ("2026-01-05T08:00", True),
        ("2026-01-05T15:59", True),
        ("2026-01-05T16:00", False),
        ("2026-07-06T07:00", True),  # summer time
        ("2026-07-06T15:00", False),
        ("2026-01-04T10:00", False),  # a Sunday
    ],
)
def test_hours_are_those_of_the_persons_zone(moment: str, expected: bool) -> None:
    """Nine to five there, Monday to Friday, summer and winter; the end is not in it."""
    assert is_working(hours("09:00", "17:00", zone="Europe/Stockholm"), at(moment)) is expected


@pytest.mark.parametrize(
    ("moment", "expected"),
    [
        ("2026-01-09T21:59", False),
        ("2026-01-09T22:00", True),  # Friday night
        ("2026-01-10T05:59", True),  # Saturday morning: the shift of Friday
        ("2026-01-10T06:00", False),
        ("2026-01-10T22:30", False),
        ("2026-01-05T03:00", False),  # Monday morning: Sunday has no shift
    ],
)
def test_a_shift_may_go_over_midnight(moment: str, expected: bool) -> None:
    """It belongs to the day on which it begins."""
    assert is_working(hours("22:00", "06:00", zone="UTC"), at(moment)) is expected


def test_a_person_without_hours_or_with_an_unknown_zone_is_always_working() -> None:
    """A typo must not make a reviewer unavailable."""
    assert is_working(None, 0)
    assert find_time_zone("Europe/Stokholm") is None
    assert find_time_zone("Europe") is None
    assert is_working(hours("09:00", "17:00", zone="Europe/Stokholm"), at("2026-01-04T03:00"))
