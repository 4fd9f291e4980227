"""The worker's side of a handler's budget."""

from __future__ import annotations

import math
from decimal import Decimal
from types import SimpleNamespace
from typing import Any

import pytest

from sluicegate.schemas.errors import BadInput
from sluicegate.worker.handler import budget
from sluicegate.worker.handler.budget import Ledger, to_json_number
from sluicegate.worker.handler.call import BudgetExceeded
from tests.support.races import Race


def test_a_spend_says_what_is_left() -> None:
    """Each budget is counted separately, down to zero."""
    ledger = Ledger({"max_amount_usd": 100, "max_affected_rows": 3})
    assert ledger.spend("max_amount_usd", 40) == 60
    assert ledger.spend("max_amount_usd", 60) == 0
    assert ledger.spend("max_amount_usd", 0) == 0
    assert ledger.get_remaining("max_affected_rows") == 3
    assert ledger.breaches == ()


def test_more_than_is_left_takes_nothing_and_is_a_breach() -> None:
    """A spend over the limit is refused whole and leaves the budget unchanged. The breach is recorded once."""
    ledger = Ledger({"max_amount_usd": 100})
    for _ in range(2):
        with pytest.raises(BudgetExceeded, match=r"`max_amount_usd` allows 100 more, not 100.5"):
            ledger.spend("max_amount_usd", 100.5)
    assert ledger.spend("max_amount_usd", 100) == 0
    with pytest.raises(BudgetExceeded):
        ledger.spend("max_amount_usd", 1e-300)
    assert ledger.breaches == ("max_amount_usd",)


def test_amounts_are_the_decimals_that_are_written() -> None:
    """A thousand spends of 0.1 are a hundred, not a little more or less; nothing is rounded at either end."""
    ledger = Ledger({"a": 100.0, "b": 1e308})
    for _ in range(1_000):
        left = ledger.spend("a", 0.1)
    assert left == 0
    assert ledger.breaches == ()
    assert ledger.spend("b", 5e-324) == ledger.get_remaining("b")
    assert ledger.get_remaining("b") != Decimal(10) ** 308


NO_AMOUNTS: list[Any] = [
    math.nan,
    math.inf,
    -math.inf,
    -1,
    -0.01,
    True,
    False,
    None,
    "5",
    [5],
    Decimal("NaN"),
    Decimal("sNaN"),
    Decimal(-1),
    Decimal("1E+999999"),
    Decimal("1E-999999"),
    pytest.param(10**5_000, id="huge"),
    pytest.param({"a": 10**5_000}, id="a mapping"),
]


@pytest.mark.parametrize("amount", NO_AMOUNTS)
def test_what_is_no_amount_is_refused(amount: Any) -> None:
    """An amount must be a finite, non-negative number. Any other value leaves the budget unchanged."""
    ledger = Ledger({"max_amount_usd": 100})
    with pytest.raises(BadInput):
        ledger.spend("max_amount_usd", amount)
    assert ledger.get_remaining("max_amount_usd") == 100
    with pytest.raises(BadInput):
        Ledger({"max_amount_usd": [amount] if amount is None else amount})  # type: ignore[dict-item]


def test_a_budget_that_the_grant_does_not_limit_is_unlimited() -> None:
    """A handler spends in the same way whether or not its grant sets the limit."""
    ledger = Ledger({"max_amount_usd": None})
    assert ledger.spend("max_amount_usd", 1e300) is None


@pytest.mark.parametrize("name", ["max_ammount_usd", "", "x" * 5_000, "\x1b"])
def test_an_unknown_name_is_not_an_unlimited_budget(name: str) -> None:
    """A misspelt name is an error, not a way around the limit."""
    with pytest.raises(BadInput, match="this handler has `max_amount_usd`"):
        Ledger({"max_amount_usd": 100}).spend(name, 1)


def test_threads_cannot_spend_the_same_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    """A spend that arrives between another thread's check and its deduction is checked against the new remainder."""
    ledger, race = Ledger({"max_affected_rows": 100}), Race()
    monkeypatch.setattr(ledger, "_lock", race.watch(ledger._lock))
    monkeypatch.setattr(budget, "_EXACT", SimpleNamespace(subtract=race.pause_before(budget._EXACT.subtract)))
    first, second = race.run(
        lambda: ledger.spend("max_affected_rows", 60), lambda: ledger.spend("max_affected_rows", 60)
    )
    assert first.result() == 40
    with pytest.raises(BudgetExceeded, match="allows 40 more, not 60"):
        second.result()
    assert ledger.get_remaining("max_affected_rows") == 40


@pytest.mark.parametrize(("amount", "expected"), [("60", 60), ("0.1", 0.1), ("1E+308", 10**308), ("0", 0)])
def test_the_remaining_amount_converts_to_a_json_number(amount: str, expected: float) -> None:
    """Whole amounts stay whole numbers, others become the nearest float."""
    actual = to_json_number(Decimal(amount))
    assert (actual, type(actual)) == (expected, type(expected))
