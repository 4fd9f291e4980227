"""Tests of `sluicegate.processors.workflows`."""
