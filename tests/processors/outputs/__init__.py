"""Tests of `sluicegate.processors.outputs`."""
