"""Tests of `sluicegate.processors.reports`."""
