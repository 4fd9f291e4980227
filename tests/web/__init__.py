"""Tests of `sluicegate.web`."""
