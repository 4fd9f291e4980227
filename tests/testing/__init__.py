"""Tests of `sluicegate.testing`."""
