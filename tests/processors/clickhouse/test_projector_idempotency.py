from __future__ import annotations

import pytest

from sluicegate.processors.clickhouse.projection import Batch
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.streams.contract.engine import Record
from tests.support.fixtures.clickhouse import CODEC, project, record, rows, sample

LOG = [
    *[record("job.intents", at, sample("Intent", job_id=f"j{at}")) for at in range(5)],
    *[record("job.decisions", at, sample("Decision", job_id=f"j{at}")) for at in (0, 2, 4)],
    *[record("job.decisions", at, sample("Granted", job_id=f"j{at}")) for at in (1, 3)],
    *[record("job.intents", at, sample("Intent", job_id=f"p{at}"), partition=1) for at in range(3)],
    record("job.intents", 5, b"junk"),
]


def counts(audit_store: AuditStore) -> list[int]:
    """Plain counts, no FINAL: events, intents, decisions, granted."""
    return [
        rows(audit_store, f"SELECT count() FROM {table}")[0][0]
        for table in ("events", "intents", "decisions", "granted")
    ]


@pytest.mark.parametrize("written", [0, 1, 2, 3, 4])
def test_a_crash_between_any_two_writes_doubles_and_loses_nothing(audit_store: AuditStore, written: int) -> None:
    """However much of a batch was written before the crash, the next run makes every count match the log."""
    project(audit_store, LOG, until=written)
    project(audit_store, LOG)
    assert counts(audit_store) == [len(LOG), 8, 3, 2]


def test_a_second_crash_in_the_same_place_is_no_different(audit_store: AuditStore) -> None:
    """Two crashes before `events` is written still leave no duplicate rows."""
    project(audit_store, LOG, until=2)
    project(audit_store, LOG, until=3)
    project(audit_store, LOG)
    assert counts(audit_store) == [len(LOG), 8, 3, 2]


@pytest.mark.smoke
def test_a_crash_in_a_later_batch_spares_the_earlier(audit_store: AuditStore) -> None:
    """Typed rows ahead of `events` are recognised by their offset. Earlier rows are not checked again."""
    half = [record for record in LOG if record.offset < 2]
    project(audit_store, half)
    project(audit_store, LOG, until=2)
    assert counts(audit_store) == [len(half), 4, 3, 2]
    project(audit_store, LOG)
    assert counts(audit_store) == [len(LOG), 8, 3, 2]


def test_the_whole_log_again_changes_nothing(audit_store: AuditStore) -> None:
    """Projecting what is projected writes no row."""
    project(audit_store, LOG)
    project(audit_store, LOG)
    assert counts(audit_store) == [len(LOG), 8, 3, 2]
    assert audit_store.find_resume_point() == {("job.intents", 0): 6, ("job.intents", 1): 3, ("job.decisions", 0): 5}


def test_a_repeated_batch_changes_nothing(audit_store: AuditStore) -> None:
    """Also if its writer has not asked where to resume, and if it overlaps another batch only in part."""
    for records in (LOG[2:7], LOG, LOG):
        batch = Batch()
        for item in records:
            batch.add(item, CODEC)
        for write in batch.build_inserts():
            audit_store.insert_missing(*write)
    assert counts(audit_store) == [len(LOG), 8, 3, 2]


def test_places_are_told_apart_by_topic_partition_and_offset(audit_store: AuditStore) -> None:
    """The same offset in another partition or topic is another record."""

    def at(partition: int, topic: str) -> Record:
        return record(topic, 0, sample("Noted"), partition=partition)

    project(audit_store, [at(0, "job.decisions")], until=1)
    project(audit_store, [at(0, "job.decisions"), at(1, "job.decisions"), at(0, "job.results")])
    assert rows(audit_store, "SELECT count() FROM noted") == [[3]]
