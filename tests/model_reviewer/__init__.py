"""Tests of `sluicegate.model_reviewer`."""
