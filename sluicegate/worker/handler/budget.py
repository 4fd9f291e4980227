"""Track how much a handler may still spend under each limit of its grant.

The `Ledger` lives in the worker's process, so a handler cannot raise its own budget. Amounts are exact decimals. With
floats, spending 0.1 three times would exceed a limit of 0.3.

    >>> ledger = Ledger({"max_amount_usd": 0.3})
    >>> [str(ledger.spend("max_amount_usd", 0.1)) for _ in range(3)]
    ['0.2', '0.1', '0.0']
    >>> ledger.spend("max_amount_usd", 0.1)
    Traceback (most recent call last):
    sluicegate.worker.handler.call.BudgetExceeded: `max_amount_usd` allows 0.0 more, not 0.1
"""

from __future__ import annotations

import decimal
import math
import threading
from collections.abc import Mapping
from decimal import Decimal
from typing import Final

from sluicegate.schemas.errors import BadInput
from sluicegate.worker.handler.call import BudgetExceeded
from sluicegate.worker.proxy.allowlist import to_printable

AMOUNT_BITS_MAX: Final = 1_024
"""The bit length of the largest integer amount. The largest float has the same length."""
EXPONENT_MAX: Final = 400
DIGITS_MAX: Final = 2_000
"""The precision of sums: more than any amount needs, so nothing is rounded."""

_EXACT: Final = decimal.Context(
    prec=DIGITS_MAX, Emax=10 * EXPONENT_MAX, Emin=-10 * EXPONENT_MAX, traps=[decimal.Inexact, decimal.InvalidOperation]
)


def to_exact_decimal(amount: object) -> Decimal:
    """Convert an amount to a decimal, so that the float 0.1 becomes exactly one tenth.

    Raises BadInput unless the amount is a finite number, 0 or more, with a limited exponent and number of digits.
    """
    if isinstance(amount, bool) or not isinstance(amount, int | float | Decimal):
        raise BadInput(f"an amount must be a number, not `{type(amount).__name__}`")
    if isinstance(amount, int):
        value = Decimal(amount if amount.bit_length() <= AMOUNT_BITS_MAX else math.inf)
    elif isinstance(amount, Decimal):
        value = amount
    else:
        value = Decimal(repr(amount))
    if (
        not value.is_finite()
        or value < 0
        or abs(value.adjusted()) > EXPONENT_MAX
        or _count_digits(value) > EXPONENT_MAX
    ):
        raise BadInput(f"`{to_printable(str(value), 40)}` is not a valid amount; use a finite number, 0 or more")
    return value


def to_json_number(amount: Decimal) -> int | float:
    """Convert an amount to the nearest JSON number, for display only."""
    return int(amount) if amount == amount.to_integral_value() else float(amount)


def _count_digits(value: Decimal) -> int:
    return len(value.as_tuple().digits)


class Ledger:
    """The budgets of one attempt, by constraint; None means no limit. Thread-safe.

    Raises BadInput for a limit that is not a valid amount.
    """

    def __init__(self, limits: Mapping[str, float | Decimal | None]) -> None:
        self._remaining = {name: None if limit is None else to_exact_decimal(limit) for name, limit in limits.items()}
        self._lock = threading.Lock()
        self._breaches: list[str] = []

    @property
    def breaches(self) -> tuple[str, ...]:
        """The constraints that the handler tried to exceed, in order."""
        with self._lock:
            return tuple(self._breaches)

    def get_remaining(self, name: str) -> Decimal | None:
        """Return what is left of a budget; None without a limit. Raises BadInput for an unknown budget."""
        with self._lock:
            return self._remaining[self._require_budget(name)]

    def spend(self, name: str, amount: float | Decimal) -> Decimal | None:
        """Deduct an amount and return what is left; None without a limit.

        Raises BudgetExceeded, and then deducts nothing, or BadInput for an unknown budget or an invalid amount.
        """
        value = to_exact_decimal(amount)
        with self._lock:
            remaining = self._remaining[self._require_budget(name)]
            if remaining is None:
                return None
            if value > remaining:
                if name not in self._breaches:
                    self._breaches.append(name)
                wanted_text = to_printable(f"{value:f}", 40)
                remaining_text = to_printable(f"{remaining:f}", 40)
                raise BudgetExceeded(f"`{name}` allows {remaining_text} more, not {wanted_text}")
            remainder = self._remaining[name] = _EXACT.subtract(remaining, value)
            return remainder

    def _require_budget(self, name: str) -> str:
        if name not in self._remaining:
            budget_names = ", ".join(f"`{budget}`" for budget in sorted(self._remaining)) or "none"
            message = f"unknown budget `{to_printable(str(name), 64)}`, this handler has {budget_names}"
            raise BadInput(f"{message}; register the handler with it in `spends` or `limits`")
        return name
