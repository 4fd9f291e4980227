"""Tests of `sluicegate.cli`."""
