"""Tests of `sluicegate/outbound`."""
