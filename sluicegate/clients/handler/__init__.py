"""Keeps the import paths of version 0.3.0 working. The code is in `sluicegate.worker.handler`."""
