"""Keeps the import path of version 0.3.0 working. The code is in `sluicegate.worker.handler.sandbox`."""

from sluicegate.worker.handler.sandbox import Isolation

__all__ = ["Isolation"]
