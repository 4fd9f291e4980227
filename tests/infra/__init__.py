"""Tests of `sluicegate.infra`."""
