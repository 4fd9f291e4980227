"""Tests of `sluicegate.adapters`."""
