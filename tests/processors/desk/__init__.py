"""Tests of `sluicegate.processors.desk`."""
