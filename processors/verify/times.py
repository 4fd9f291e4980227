"""Check append times, which tell auditors when something happened. Pure.

No step writes them, so they cannot be computed again. But a broker's clock only goes forward, no event is appended
before the time it names, and one transaction is written at one time.
"""

from __future__ import annotations

from typing import Any

from sluicegate.processors.verify.control import CLOCK_SKEW_MS_MAX
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.streams.contract.engine import Record


class AppendTimeChecker:
    """Compares the append times of journals, record by record in their order. Faults go into ``report``."""

    def __init__(self, report: VerifyReport) -> None:
        self._report = report
        self._previous_ms: dict[tuple[str, int], int] = {}
        self._reported_ms: dict[tuple[str, int], int] = {}

    def check(self, record: Record, event: Any) -> None:
        """Check the next event of a partition. After an outage, the time it names may be long before its append time.

        A clock that was set back is reported once.
        """
        partition, appended_ms = (record.topic, record.partition), record.timestamp_ms
        at_ms: int = event.at_ms
        previous_ms = self._previous_ms.get(partition, appended_ms)
        self._previous_ms[partition] = appended_ms
        if appended_ms + CLOCK_SKEW_MS_MAX < previous_ms:
            self._report.add_fault("time", record, "its append time is hours before that of the record before it")
        elif appended_ms + CLOCK_SKEW_MS_MAX < at_ms and at_ms > self._reported_ms.get(partition, 0):
            self._reported_ms[partition] = at_ms
            self._report.add_fault("time", record, "its append time is hours before the time it names")


def check_append_time(record: Record, written_ms: tuple[int, int] | None, report: VerifyReport) -> None:
    """Check that a record was appended together with its journal, at ``written_ms`` (first and last)."""
    if written_ms is None:
        return
    first, last = written_ms
    if not first - CLOCK_SKEW_MS_MAX <= record.timestamp_ms <= last + CLOCK_SKEW_MS_MAX:
        report.add_fault("time", record, "its append time is hours away from that of its transaction's journal")
