"""Tests of `sluicegate.worker`, and of `sluicegate.grants`, with which a worker checks and reports a grant."""
