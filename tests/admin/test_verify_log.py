"""Which faults `verify` confirms while the log is still growing."""

from __future__ import annotations

import pytest

from sluicegate.admin import verify_log
from sluicegate.processors.verify.report import FAULTS_MAX, VerifyReport
from sluicegate.streams.log.reading import Log
from sluicegate.streams.log.scratch import StoredRecords


@pytest.fixture(autouse=True)
def no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verify_log, "RETRY_SEC", 0)


def confirm(*reads: list[int]) -> VerifyReport:
    """The report after reads that each find faults at some offsets."""
    remaining = iter(reads)

    def verify_once() -> tuple[VerifyReport, Log[StoredRecords]]:
        report = VerifyReport()
        for offset in next(remaining):
            report.add_fault("differs", ("job.decisions", 0, offset), "")
        return report, Log("default", 1, {}, {}, StoredRecords([]))

    return verify_log._confirm_faults(verify_once)[0]


@pytest.mark.parametrize(
    ("reads", "believed"),
    [
        ([[]], []),
        ([[1], []], []),
        ([[1], [2], [3]], []),
        ([[1], [1], [1, 3]], [1]),
        ([[1], [2], [2]], [2]),
        ([[1], [1, 2], [1, 2]], [1, 2]),
    ],
)
def test_a_fault_counts_once_a_second_read_finds_it(reads: list[list[int]], believed: list[int]) -> None:
    """Also if the first read did not have it yet."""
    report = confirm(*reads)
    assert ([fault.offset for fault in report.faults], report.faults_count) == (believed, len(believed))


def test_faults_beyond_the_list_are_still_counted() -> None:
    """A report lists at most `FAULTS_MAX` faults."""
    offsets = list(range(FAULTS_MAX + 7))
    assert confirm(offsets, offsets, offsets).faults_count == len(offsets)
