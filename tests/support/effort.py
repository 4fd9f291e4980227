"""How much a test with many cases tries: all of them in `make campaign`, and otherwise only some."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, TypeVar

T = TypeVar("T")

SHARE: Final = 6
is_campaign = False
"""Whether the long tests were asked for; set from the option --campaign before any test is collected."""


def sample_cases(cases: Iterable[T]) -> list[T]:
    """All cases, or every sixth outside the campaign."""
    return list(cases)[:: 1 if is_campaign else SHARE]


def pick_cases(cases: Iterable[T], *usual: T) -> list[T]:
    """All cases, or only the ``usual`` ones outside the campaign."""
    cases = list(cases)
    assert all(case in cases for case in usual), usual
    return cases if is_campaign else list(usual)


def scale_tries(count: int) -> int:
    """How many of ``count`` random cases are tried in this run. They are seeded: CI tries the first ones."""
    return count if is_campaign else count // SHARE
