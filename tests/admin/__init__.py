"""Tests of `sluicegate.admin`."""
