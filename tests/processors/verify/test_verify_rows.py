"""`verify` compares the audit store with the log and reports each changed, deleted or added row by its position."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from sluicegate.admin import verify_log
from sluicegate.clients.auditor import Auditor
from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.projection import to_rows
from sluicegate.processors.clickhouse.service import AuditService
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.processors.verify import job_rows
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.rows import PartitionOffsets, RowReport, RowVerifier, list_columns
from sluicegate.schemas.events import AttemptStarted
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.log.reading import Log
from sluicegate.streams.settings import Settings
from tests.support.fixtures.clickhouse import project, record, sample
from tests.support.worlds.erasure_world import FILES
from tests.support.worlds.world import CODEC, TENANT, World, policy_files

Place = tuple[str, int, int]


@pytest.fixture(scope="module")
def records() -> list[Record]:
    """A log with jobs that ran, an approved one, and rubbish that no schema fits."""
    world = World()
    for job in ("read", "look", "list", "find", "open", "count"):
        world.submit(job, "job.crm.read")
        world.start(world.grants(job)[0])
        world.finish(world.grants(job)[0])
    world.submit("deploy", "job.deploy.web", confidence=0.5)
    world.decide("deploy", "approve", constraints='{"max_runtime_sec":300}')
    world.log.produce("job.intents", b"deployer", b"rubbish")
    world.run()
    return world.records()


class Compared:
    """A projected log, its audit store, and the audit service through which `verify` reads it."""

    def __init__(self, audit_store: AuditStore, records: list[Record], run_dir: Path) -> None:
        self.audit_store = audit_store
        self.records = records
        self.service = AuditService(AuditQueries(audit_store), Settings(run_dir=run_dir))
        self.service.start()
        self.auditor = Auditor(Settings(run_dir=run_dir))
        project(audit_store, records)
        covered = [(*position, end, end, 1) for position, end in ends_of(records).items()]
        names = ["topic", "partition", "projected_to", "log_end", "measured_at"]
        audit_store.insert("log_ends", names, list(zip(*covered, strict=True)))

    def verify(
        self,
        records: list[Record] | None = None,
        starts: PartitionOffsets | None = None,
        read_to: PartitionOffsets | None = None,
    ) -> tuple[VerifyReport, RowReport]:
        """Compare the store with the log. The arguments override the log's records, start offsets and end offsets."""
        report = VerifyReport(recomputed={}, records=0, pending=0, faults=[], faults_count=0)
        read = self.records if records is None else records
        log = Log(TENANT, 3, dict(starts or {}), dict(read_to or ends_of(read)), read)
        return report, verify_log.verify_audit_store(self.auditor, CODEC, log, lambda: ends_of(self.records), report)


def ends_of(records: list[Record]) -> dict[tuple[str, int], int]:
    return {(record.topic, record.partition): record.offset + 1 for record in sorted(records, key=place_of)}


def place_of(record: Record) -> Place:
    return record.topic, record.partition, record.offset


@pytest.fixture(scope="module")
def compared(
    clickhouse_dsn: str, records: list[Record], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Compared]:
    """A shared audit store that no test changes."""
    audit_store = AuditStore(clickhouse_dsn, "sluicegate_compared")
    audit_store.prepare(build_ddl("sluicegate_compared"))
    compared = Compared(audit_store, records, tmp_path_factory.mktemp("compared"))
    yield compared
    compared.service.stop()
    audit_store.close()


@pytest.mark.slow
def test_an_untouched_audit_store_matches_the_log(compared: Compared, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every record has a row in `events` and, if it is readable, one in its class's table.

    The page size does not matter.
    """
    report, row_report = compared.verify()
    assert report.clean, report.faults
    assert row_report == RowReport(rows=2 * len(compared.records) - 1)
    monkeypatch.setattr(verify_log, "PAGE_ROWS", 7)
    assert compared.verify() == (report, row_report)


def test_an_odd_number_is_no_changed_row(audit_store: AuditStore, tmp_path: Path) -> None:
    """Else any agent could make `verify` fail for ever."""
    world = World(policy_files(**FILES))
    world.submit("j1", "job.pay.out", b'{"amount":1e19}')
    for confidence in ("nan", "inf", "-inf"):
        world.submit(confidence, "job.crm.read", confidence=float(confidence))
    compared = Compared(audit_store, world.records(), tmp_path)
    with compared.service:
        assert compared.verify()[0].faults == []


def test_what_is_not_projected_yet_is_no_fault(compared: Compared) -> None:
    """A record beyond the projected offset is only counted, and so is a row that arrived after the log was read."""
    last = max(compared.records, key=place_of)
    later = Record(last.topic, last.partition, last.offset + 1, last.key, last.value, (), last.timestamp_ms)
    report, row_report = compared.verify([*compared.records, later])
    assert (report.clean, row_report.unprojected) == (True, 1)
    before = [record for record in compared.records if record is not last]
    report, row_report = compared.verify(before, read_to={**ends_of(compared.records), place_of(last)[:2]: last.offset})
    assert (report.clean, row_report.newer) == (True, 2)


def test_rows_of_records_deleted_by_retention_are_counted(compared: Compared) -> None:
    """Below a partition's first offset nothing can be compared any more."""
    topic, partition, offset = next(place_of(record) for record in compared.records if record.topic == "job.decisions")
    kept = [
        record for record in compared.records if place_of(record)[:2] != (topic, partition) or record.offset > offset
    ]
    report, row_report = compared.verify(kept, starts={(topic, partition): offset + 1})
    assert (report.clean, row_report.aged) == (True, 2 * (len(compared.records) - len(kept)))


CHANGES = {
    "a body that tells another story": (
        "row_altered",
        "ALTER TABLE {db}.events UPDATE body = concat(body, ' ') WHERE {place} SETTINGS mutations_sync = 2",
    ),
    "a hash that is not the record's": (
        "row_altered",
        "ALTER TABLE {db}.events UPDATE hash = lower(hex(SHA256('x'))) WHERE {place} SETTINGS mutations_sync = 2",
    ),
    "another cause in a typed table": (
        "row_altered",
        "ALTER TABLE {db}.attempt_started UPDATE cause_offset = 999 WHERE {typed} SETTINGS mutations_sync = 2",
    ),
    "a row taken out of `events`": (
        "row_missing",
        "ALTER TABLE {db}.events DELETE WHERE {place} SETTINGS mutations_sync = 2",
    ),
    "a row taken out of a typed table": (
        "row_missing",
        "ALTER TABLE {db}.attempt_started DELETE WHERE {typed} SETTINGS mutations_sync = 2",
    ),
    "a row that stands twice": ("row_twice", "INSERT INTO {db}.events SELECT * FROM {db}.events WHERE {place}"),
}
"""Changes that somebody with the server's password could make to a record's rows, with the expected fault kind."""


def test_each_changed_row_is_named(audit_store: AuditStore, records: list[Record], tmp_path: Path) -> None:
    """Each changed, deleted or added row gives one fault of the right kind, at the position of its record."""
    changed = Compared(audit_store, records, tmp_path / "run")
    starts = [place_of(record) for record in records if isinstance(CODEC.decode_or_none(record.value), AttemptStarted)]
    positions = []
    for (kind, change), position in zip(CHANGES.values(), starts, strict=False):
        typed, at = "(log_topic, log_partition, log_offset)", f"= {position}"
        audit_store._writer.command(
            change.format(db=audit_store.raw_database, place=f"(topic, partition, offset) {at}", typed=typed + at)
        )
        positions.append((kind, position))
    assert len(positions) == len(CHANGES)
    made_up = [("job.decisions", 0, 1_000_000), ("it's nothing", 0, 5)]
    audit_store.insert("events", ["topic", "partition", "offset"], list(zip(*made_up, strict=True)))
    report, _ = changed.verify()
    changed.service.stop()
    actual = [(fault.kind, (fault.topic, fault.partition, fault.offset)) for fault in report.faults]
    assert sorted(actual) == sorted([*positions, *[("row_foreign", position) for position in made_up]])


def test_each_changed_job_is_named(
    audit_store: AuditStore, records: list[Record], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The right to insert is enough to add an approver to a job, to change its outcome, or to make up a job."""
    monkeypatch.setattr(job_rows, "PAGE_ROWS", 3)
    changed = Compared(audit_store, records, tmp_path / "run")
    table, key = f"{audit_store.raw_database}.job_states", "escaped_job_id, agent_id, submission_seq"
    for change in (
        f"INSERT INTO {table} ({key}, approved_by) SELECT {key}, ['ken'] FROM {table} WHERE job_id = 'read'",
        f"INSERT INTO {table} ({key}, last_end) SELECT {key}, '9\\tdenied' FROM {table} WHERE job_id = 'look'",
        f"INSERT INTO {table} ({key}, submitted_ms) VALUES ('made-up', 'deployer', 99, 1)",
        f"ALTER TABLE {table} DELETE WHERE job_id = 'list' SETTINGS mutations_sync = 2",
    ):
        audit_store._writer.command(change)
    with changed.service:
        report, _ = changed.verify()
    assert sorted((fault.kind, *fault.message.split("`")[1::2]) for fault in report.faults) == [
        ("row_altered", "look", "deployer", "job_states", "last_end"),
        ("row_altered", "read", "deployer", "job_states", "approved_by"),
        ("row_foreign", "job_states", "made-up", "deployer"),
        ("row_missing", "job_states", "list", "deployer"),
    ]


def test_a_job_that_is_being_written_is_no_fault(audit_store: AuditStore, records: list[Record]) -> None:
    """Its newest events are in their own tables, but not yet in the table of jobs."""
    early = [each for each in records if each.topic != "job.results"]
    project(audit_store, early)
    project(audit_store, records, until=-1)

    def find_faults(covered: PartitionOffsets, kept_from_ms: int = 0) -> int:
        report = VerifyReport(recomputed={}, records=0, pending=0, faults=[], faults_count=0)
        job_rows.verify_job_table(lambda sql: audit_store.read(sql, raw=True).rows, covered, kept_from_ms, report)
        return report.faults_count

    assert find_faults(ends_of(early)) == 0
    assert find_faults(ends_of(records)) == find_faults(ends_of(records), kept_from_ms=1) == 6
    assert find_faults(ends_of(records), kept_from_ms=max(each.timestamp_ms for each in records) + 1) == 0


CELLS_BLANKED: Final = (
    ("approval_requests", "agent_id", ""),
    ("approval_requests", "reason", ""),
    ("approval_requests", "agent_owner", None),
    ("approval_requests", "thresholds.rule", [""]),
    ("approval_requests", "constraints", '{"max_runtime_sec":300}'),
    ("approval_requests", "log_timestamp", 0),
    ("events", "job_id", ""),
    ("events", "hash", ""),
    ("events", "body", "{}"),
    ("events", "body", ""),
)


def test_a_blanked_cell_is_named() -> None:
    """A blank cell is compared with the record like any other value."""
    one = record("approval.requests", 0, CODEC.encode(sample("ApprovalRequest")))
    record_rows = to_rows(one, CODEC)
    honest = {
        "events": dict(zip(list_columns("events"), record_rows.event, strict=True)),
        "approval_requests": dict(zip(list_columns("approval_requests"), record_rows.typed, strict=True)),
    }

    def faults(table: str, changed: dict[str, Any]) -> list[str]:
        ends = {("approval.requests", 0): 1}
        report = VerifyReport(recomputed={}, records=0, pending=0, faults=[], faults_count=0)
        RowVerifier(CODEC, [one], ({}, ends), ends, report).compare_rows(
            table, [list((honest[table] | changed).values())]
        )
        return [fault.message for fault in report.faults]

    assert faults("events", {}) + faults("approval_requests", {}) == []
    for table, name, blank in CELLS_BLANKED:
        assert faults(table, {name: blank}) == [f"the row in `{table}` differs from its record in `{name}`"], name


@pytest.mark.parametrize("topic", ["job.intents", "job.starts", "approval.verdicts"])
def test_an_event_on_a_wrong_topic_is_no_evidence(topic: str) -> None:
    """Agents, workers and reviewers can write anything to their topics. It must not be stored as the desk's event."""
    forged, ends = record(topic, 0, CODEC.encode(sample("Resolution"))), {(topic, 0): 1}
    record_rows = to_rows(forged, CODEC)
    row = dict(zip(list_columns("events"), record_rows.event, strict=True))
    assert (record_rows.table, row["type"], row["job_id"], row["request_id"]) == (None, "misplaced", "", "")
    report = VerifyReport(recomputed={}, records=0, pending=0, faults=[], faults_count=0)
    verifier = RowVerifier(CODEC, [forged], ({}, ends), ends, report)
    verifier.compare_rows("events", [record_rows.event])
    verifier.finish(ends)
    assert report.faults == []
    verifier.compare_rows("resolutions", [(topic, 0, 0)])  # as an older projector wrote it
    assert report.faults_count == 1
