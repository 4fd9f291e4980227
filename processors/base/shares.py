"""Count a job once in the sum of a time window, however often it is judged. The gate and the desk do this. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from sluicegate.policies.rules.windows import Slices, Window, add_to_window, get_oldest_slice, remove_from_window
from sluicegate.schemas.events import Share


def count_share(
    slices: Slices, window: Window, at_ms: int, share: Share, earlier: Iterable[Share]
) -> tuple[Slices, Share]:
    """Return the slices with a job's share, and that share with its slice.

    ``earlier`` is what sums have counted of the job before. It is replaced if a reviewer has changed the amount, or if
    it has left the window.
    """
    before = next((one for one in earlier if (one.window, one.group) == (share.window, share.group)), None)
    if before is not None and before.slice in slices:
        if before.amount == share.amount and before.slice >= get_oldest_slice(window, at_ms):
            return slices, before
        slices = remove_from_window(slices, before.slice, before.amount)
    return add_to_window(slices, window, at_ms, share.amount), replace(share, slice=at_ms // window.slice_ms)
