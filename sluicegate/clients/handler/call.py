"""Keeps the import path of version 0.3.0 working. The code is in `sluicegate.worker.handler.call`."""

from sluicegate.worker.handler.call import Budget, BudgetExceeded, Call

__all__ = ["Budget", "BudgetExceeded", "Call"]
