"""Tests of `sluicegate.schemas`."""
