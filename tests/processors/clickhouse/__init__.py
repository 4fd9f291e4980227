"""Tests of `sluicegate.processors.clickhouse`."""
