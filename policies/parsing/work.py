"""Count the work of reading untrusted content, so that a shared process can stop before others have to wait. Pure.

    >>> with Budget(100):
    ...     spend(60)
    ...     spend(60)
    Traceback (most recent call last):
    sluicegate.policies.parsing.work.OverBudget

A *unit* of work is about one microsecond on a slow machine. Parsers and detectors call `spend` wherever their work is
not proportional to the size of their input. Without a budget, `spend` does nothing. A budget never changes a result:
the reading either finishes or is abandoned.

`verify` must count the same units as the step did, so use `uncounted` to fill a cache that outlives one reading.
`make bench BENCH=cost` searches for inputs whose work is not counted.
"""

from __future__ import annotations

from contextvars import ContextVar, Token
from typing import Final, Self

SHARED_UNITS: Final = 400_000
"""The budget for reading one payload, or for reviewing one output, in a process that all agents share."""
_CURRENT: Final[ContextVar[Budget | None]] = ContextVar("budget", default=None)


class OverBudget(BaseException):
    """The budget is used up. This is no `Exception`, because readers turn each of those into a finding."""


class Budget:
    """A context manager that limits the work of the current thread. ``units_left`` is negative once it is exceeded."""

    def __init__(self, units: int = SHARED_UNITS) -> None:
        self.units_left = units
        self._token: Token[Budget | None]

    def __enter__(self) -> Self:
        self._token = _CURRENT.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _CURRENT.reset(self._token)


def uncounted() -> Budget:
    """Return a context for work that depends on the policy alone, and is done only once."""
    return Budget(2**62)


def spend(units: int) -> None:
    """Count work that is about to be done. Raises OverBudget."""
    if (budget := _CURRENT.get()) is not None:
        budget.units_left -= units
        if budget.units_left < 0:
            raise OverBudget


def spend_on_json(text: bytes) -> None:
    """Count the work of going through a JSON document a few times. Raises OverBudget."""
    values = text.count(b",") + text.count(b"[") + text.count(b"{")
    spend(len(text) // 2 + 10 * values)
