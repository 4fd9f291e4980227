"""Tests of `sluicegate.processors.notify`."""
