"""Keeps the import path of version 0.3.0 working. The code is in `sluicegate.worker.runtime`."""

from sluicegate.worker.runtime import Worker

__all__ = ["Worker"]
