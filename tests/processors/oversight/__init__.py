"""Tests of `sluicegate.processors.oversight`."""
