"""Tests of `sluicegate.api`."""
