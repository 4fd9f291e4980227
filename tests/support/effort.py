"""How much a property test tries: all of it in `make campaign`, a sixth in `make test`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, TypeVar

T = TypeVar("T")

SHARE: Final = 6
is_campaign = False
"""Whether the long tests were asked for; set from the option --campaign before any test is collected."""


def sample_cases(cases: Iterable[T]) -> list[T]:
    """All cases, or every sixth in the short run."""
    return list(cases)[:: 1 if is_campaign else SHARE]


def scale_tries(count: int) -> int:
    """How many of ``count`` random cases are tried in this run. They are seeded: the short run tries the first ones."""
    return count if is_campaign else count // SHARE
