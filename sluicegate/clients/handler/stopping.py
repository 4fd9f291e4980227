"""Keeps the import path of version 0.3.0 working. The code is in `sluicegate.worker.handler.stopping`."""

from sluicegate.worker.handler.stopping import Stopped, Stopping

__all__ = ["Stopped", "Stopping"]
