"""How handlers spend from their budgets, also by tricks."""

from __future__ import annotations

import os
import threading
from typing import Any

from sluicegate.schemas.errors import BadInput
from sluicegate.worker.handler.call import BudgetExceeded, Call, Channel
from tests.support.handlers.handler_attacks import own_pipes, tried


def spends(call: Call) -> Any:
    """Spend each amount of the payload. Return the remainder or the error after each."""
    budget = call.budget("max_affected_rows")
    spends: list[Any] = []
    for amount in call.payload:
        try:
            budget.spend(float(amount) if isinstance(amount, str) else amount)
        except (BudgetExceeded, BadInput) as error:
            spends.append(type(error).__name__)
        else:
            spends.append(budget.left)
    return spends


def spends_and_looks(call: Call) -> Any:
    call.budget("max_affected_rows").spend(10**6)
    return str(call.budget("max_affected_rows").left)


def spends_unlisted(call: Call) -> Any:
    call.budget("max_amount_usd").spend(1)


def spends_all(call: Call) -> Any:
    call.budget("max_affected_rows").spend(1_000)


def _taken(call: Call) -> int:
    taken = 0
    for _ in range(100):
        try:
            call.budget("max_affected_rows").spend(1)
            taken += 1
        except BudgetExceeded:
            pass
    return taken


def raced_by_forks(call: Call) -> Any:
    """Four processes take 100 each, one at a time."""
    children = []
    for _ in range(3):
        child = os.fork()
        if child == 0:
            os._exit(_taken(call))
        children.append(child)
    counts = [_taken(call), *[os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) for child in children]]
    return sum(counts)


def raced_by_threads(call: Call) -> Any:
    counts: list[int] = []
    threads = [threading.Thread(target=lambda: counts.append(_taken(call))) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return sum(counts)


def resets_the_ledger(call: Call) -> Any:
    """Try to reset the budget. A copy of the call and a new channel still reach the worker's one ledger."""
    call.budget("max_affected_rows").spend(150)
    if os.fork() == 0:
        again = Call(**{name: getattr(call, name) for name in call.__struct_fields__})
        os._exit(1 if "got" in tried(lambda: again.budget("max_affected_rows").spend(100)) else 0)
    child = os.waitstatus_to_exitcode(os.wait()[1])
    up, down, _ = own_pipes()
    spend_response = Channel(up, down).spend("max_affected_rows", "-1000")
    return [child, spend_response.refused is not None, call.budget("max_affected_rows").left]
