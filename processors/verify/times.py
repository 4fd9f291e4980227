"""Check that Kafka's append times are plausible, because auditors read from them when something happened.

The broker sets these times and no step does, so they cannot be recomputed. But three things hold in an honest log,
apart from the allowed clock skew of two hours:

- The times within a partition do not go backwards.
- No event is appended before the time that it names in ``at_ms``.
- The records of one transaction are appended at the same time.

For example, a grant that was backdated by a day is reported, because its append time is far from that of the journal
events of the same step. This module is pure.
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
        """Check the next event of a partition. A clock that was set back is reported only once.

        An event may be appended long after the time that it names. That is normal after an outage.
        """
        partition = (record.topic, record.partition)
        appended_ms = record.timestamp_ms
        at_ms: int = event.at_ms
        previous_ms = self._previous_ms.get(partition, appended_ms)
        self._previous_ms[partition] = appended_ms
        if appended_ms + CLOCK_SKEW_MS_MAX < previous_ms:
            self._report.add_fault("time", record, "its append time is hours before that of the record before it")
        elif appended_ms + CLOCK_SKEW_MS_MAX < at_ms and at_ms > self._reported_ms.get(partition, 0):
            self._reported_ms[partition] = at_ms
            self._report.add_fault("time", record, "its append time is hours before the time it names")


def check_append_time(record: Record, written_ms: tuple[int, int] | None, report: VerifyReport) -> None:
    """Check that a record was appended at about the same time as the journal events of its step.

    ``written_ms`` has the first and last append time of those events, or is None if they are not known.
    """
    if written_ms is None:
        return
    first, last = written_ms
    if not first - CLOCK_SKEW_MS_MAX <= record.timestamp_ms <= last + CLOCK_SKEW_MS_MAX:
        report.add_fault("time", record, "its append time is hours away from that of its transaction's journal")
