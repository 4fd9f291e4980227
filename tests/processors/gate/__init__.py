"""Tests of `sluicegate.processors.gate`."""
