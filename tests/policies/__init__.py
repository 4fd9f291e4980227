"""Tests of `sluicegate.policies`."""
