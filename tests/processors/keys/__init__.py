"""Tests of `sluicegate.processors.keys`."""
