"""Tests of `sluicegate.processors`."""
