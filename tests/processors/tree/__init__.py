"""Tests of `sluicegate.processors.tree`."""
