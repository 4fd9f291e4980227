"""Tests of `sluicegate.processors.verify`."""
