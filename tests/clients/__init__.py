"""Tests of `sluicegate.clients`."""
