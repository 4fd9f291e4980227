"""Count a job once in the sum of a time window, however often it is judged. The gate and the desk do this. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from sluicegate.policies.rules.windows import (
    COUNT,
    Slices,
    Window,
    add_to_window,
    get_oldest_slice,
    parse_window,
    remove_from_window,
)
from sluicegate.schemas.events import Share


def count_share(
    slices: Slices, window: Window, at_ms: int, share: Share, earlier: Iterable[Share]
) -> tuple[Slices, Share]:
    """Return the slices with a job's share, and that share with its slice.

    ``earlier`` is what the windows have counted of the job before. An amount replaces the earlier one and moves to the
    current slice, because the job has not run yet. A count is about when the agent tried, so it stays where it is until
    it leaves the window.
    """
    before = next((one for one in earlier if (one.window, one.group) == (share.window, share.group)), None)
    if before is not None and before.slice in slices:
        if window.fact == COUNT and before.slice >= get_oldest_slice(window, at_ms):
            return slices, before
        slices = remove_from_window(slices, before.slice, before.amount)
    return add_to_window(slices, window, at_ms, share.amount), replace(share, slice=at_ms // window.slice_ms)


def list_amounts(shares: Iterable[Share]) -> list[tuple[Share, Window]]:
    """Return the shares that add something to a sum, each with its window. Those of counts are left out."""
    pairs = ((share, parse_window(share.window)) for share in shares if share.amount)
    return [(share, window) for share, window in pairs if window is not None and window.fact != COUNT]


def has_left_window(shares: Iterable[Share], at_ms: int) -> bool:
    """Return whether a job has waited so long that other jobs may have been judged without its amount."""
    return any(share.slice < get_oldest_slice(window, at_ms) for share, window in list_amounts(shares))


def is_in_past_slice(shares: Iterable[Share], at_ms: int) -> bool:
    """Return whether an amount would leave its window too early for a job that starts now."""
    return any(share.slice < at_ms // window.slice_ms for share, window in list_amounts(shares))
