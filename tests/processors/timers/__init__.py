"""Tests of `sluicegate.processors.timers`."""
