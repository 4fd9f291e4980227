"""Tests of `sluicegate.streams`."""
