"""Sum and count an agent's jobs over time, so that the agent cannot avoid a limit with many small jobs.

The name of a fact describes its time window. `amount_usd_24h` is the sum of the positive values of `amount_usd` in the
last 24 hours, and `count_1h` is the number of intents in the last hour:

    >>> window, hour_ms = parse_window("amount_usd_24h"), 3_600_000
    >>> slices = add_to_window({}, window, at_ms=0, amount=to_millionths(300))
    >>> slices = add_to_window(slices, window, at_ms=10 * hour_ms, amount=to_millionths(250))
    >>> [from_millionths(sum_window(slices, window, hours * hour_ms)) for hours in (10, 30)]
    [550.0, 250.0]

Each agent has its own windows. `amount_usd_24h_over_owner` is the sum over all agents with the same owner, and
`amount_usd_24h_over_tenant` is the sum over all agents.

A window is stored as `BUCKETS` slices of time plus the current slice. It therefore covers at least its length, and at
most one slice more. Sums are kept in whole millionths, so they are the same on every machine and in every order.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from typing import Final, Literal, cast

import msgspec

from sluicegate.text.fact_sources import OVERFLOWED_SUM

BUCKETS: Final = 24
"""How many slices a window has."""
MS_PER_UNIT: Final = {"m": 60_000, "h": 3_600_000, "d": 86_400_000}
COUNT: Final = "count"
WINDOW_MS_MAX: Final = 366 * 86_400_000
"""The longest window: a year."""
MILLIONTHS: Final = 1_000_000
"""A sum is kept in whole millionths."""
SUM_MAX: Final = 2**63 - 1
"""The largest sum, in millionths. A sum that reaches it counts as `OVERFLOW_VALUE`."""
_SLICE_MAX: Final = 2**64 - 1
"""A slice can hold more than that, so that one absurd amount can be taken out again."""
OVERFLOW_VALUE: Final = OVERFLOWED_SUM
"""The value of a sum that has overflowed. It is larger than any threshold in a policy file."""

_WINDOW: Final = re.compile(
    r"(?P<fact>[a-z][a-z0-9_]*)_(?P<number>[1-9][0-9]{0,3})(?P<unit>[mhd])(_over_(?P<over>owner|tenant))?"
)
_LIKE_A_WINDOW: Final = re.compile(r"(?P<fact>[a-z][a-z0-9_]*?)_(?P<number>[0-9]+)(?P<unit>[a-z]*)")


WindowScope = Literal["agent", "owner", "tenant"]


class Window(msgspec.Struct, frozen=True):
    """A time window. ``fact`` is what is summed, or `count`."""

    name: str
    fact: str
    length_ms: int
    over: WindowScope = "agent"
    """Whose intents it counts: those of the agent, of all agents with the same owner, or of all agents."""

    @property
    def slice_ms(self) -> int:
        """The length of one slice, rounded up so that the slices cover the window."""
        return -(-self.length_ms // BUCKETS)


def parse_window(fact: str) -> Window | None:
    """Return the window that the name of a fact describes, or None."""
    match = _WINDOW.fullmatch(fact)
    if match is None:
        return None
    length_ms = int(match["number"]) * MS_PER_UNIT[match["unit"]]
    over = cast(WindowScope, match["over"] or "agent")
    return Window(fact, match["fact"], length_ms, over) if length_ms <= WINDOW_MS_MAX else None


def suggest_window_fix(fact: str, bases: Iterable[str]) -> str | None:
    """Return the fix for a name that looks like a window over one of ``bases`` but is not valid; None otherwise."""
    if fact == COUNT:
        return "add a time window, like `count_1h_above`"
    match = _LIKE_A_WINDOW.fullmatch(fact)
    if match is None or match["fact"] not in bases or parse_window(fact) is not None:
        return None
    if match["unit"] in MS_PER_UNIT and not match["number"].startswith("0"):
        return "use a shorter window: at most a year, `366d`"
    return f"write minutes, hours or days, like `{match['fact']}_24h`"


def parse_windows(facts: Iterable[str]) -> tuple[Window, ...]:
    """Return the windows among these names of facts, sorted by name."""
    return tuple(window for fact in sorted(set(facts)) if (window := parse_window(fact)) is not None)


def to_millionths(value: float) -> int:
    """Return the positive part of a number in whole millionths, rounded up, so that small amounts add up too."""
    if not value > 0:
        return 0
    if value >= SUM_MAX // MILLIONTHS:  # also infinity, and whole numbers too large for a float
        return SUM_MAX
    # Floats are not exact, so differences below a thousandth of a millionth are ignored before rounding up.
    return math.ceil(round(value * MILLIONTHS, 3))


def from_millionths(amount: int) -> float:
    """Convert a sum in millionths to the value that rules compare; `OVERFLOW_VALUE` if the sum has overflowed."""
    return OVERFLOW_VALUE if amount >= SUM_MAX else amount / MILLIONTHS


Slices = dict[int, int]
"""Maps the number of a slice, counted from the Unix epoch, to its sum in millionths."""


def get_oldest_slice(window: Window, at_ms: int) -> int:
    """Return the number of the oldest slice that is still in the window."""
    return (at_ms - window.length_ms) // window.slice_ms


def sum_window(slices: Slices, window: Window, at_ms: int) -> int:
    """Return the sum of the window at a time, in millionths."""
    oldest = get_oldest_slice(window, at_ms)
    return min(SUM_MAX, sum(amount for number, amount in slices.items() if number >= oldest))


def add_to_window(slices: Slices, window: Window, at_ms: int, amount: int) -> Slices:
    """Return the slices with an amount added, without those that have left the window."""
    current = at_ms // window.slice_ms
    oldest = get_oldest_slice(window, at_ms)
    live_slices = {number: slice_sum for number, slice_sum in slices.items() if number >= oldest}
    live_slices[current] = min(_SLICE_MAX, live_slices.get(current, 0) + amount)
    return live_slices


def remove_from_window(slices: Slices, number: int, amount: int) -> Slices:
    """Return the slices without an amount that was added to one of them. A slice that has overflowed stays full."""
    if slices.get(number, _SLICE_MAX) == _SLICE_MAX:
        return slices
    return slices | {number: max(0, slices[number] - amount)}
