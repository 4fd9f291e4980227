"""Checks that work grows linearly and not quadratically. It measures CPU time, so other load does not count."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

TIMES: Final = 4
RATIO_MAX: Final = 10.0
"""Between the ratio of linear work (4) and that of quadratic work (16)."""
TRIES: Final = 5


def scales_linearly(work: Callable[[int], object], size: int) -> bool:
    """Return whether ``work(size)`` scales linearly. Noise only adds time, so one good try is enough."""
    return any(_cost(work, TIMES * size) < RATIO_MAX * _cost(work, size) for _ in range(TRIES))


def _cost(work: Callable[[int], object], size: int) -> float:
    begun = time.process_time()
    work(size)
    return time.process_time() - begun
