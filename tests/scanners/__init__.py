"""Tests of `sluicegate.scanners`."""
