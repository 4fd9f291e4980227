from __future__ import annotations

import hashlib
import json
import sys
from pathlib import Path
from typing import Final
from unittest.mock import Mock

import pytest

from sluicegate.processors.clickhouse import server_plan as clickhouse_plan
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.processors.clickhouse.tables import get_table_name, get_tables
from sluicegate.processors.clickhouse.views import AUDITOR_VIEWS, DETAIL_VIEWS
from sluicegate.schemas.events import EVENT_TYPES
from sluicegate.streams.contract.topics import TOPICS
from tests.support.fixtures.clickhouse import SECRET, embedded_store, project, record, rows, sample
from tests.support.waiting import until

pytestmark = pytest.mark.slow


TABLE_NAMES: Final = """
    acknowledged approval_requests attempt_ended attempt_opened closed commands dead_letters decisions ended
    grant_refused granted grants held incidents intents lapsed noted outputs progressed refused repeated
    request_opened request_withdrawn resolutions resolved results snapshot_published started timer_fired
    timer_requests verdict_accepted verdicts withdrawals
""".split()
PAYLOAD: Final = "DE02-TOP-SECRET"


def topic_of(event: str) -> str:
    return next(f"{spec.name}.default" if spec.one_per else spec.name for spec in TOPICS if event in spec.types)


def test_every_event_class_has_a_table() -> None:
    """Each event class has one typed table, named after it."""
    assert set(TABLE_NAMES) <= {table.name for table in get_tables().values()}
    assert len({table.name for table in get_tables().values()}) == len(EVENT_TYPES)


def test_an_event_becomes_a_typed_row_and_a_row_of_events(audit_store: AuditStore) -> None:
    """ClickHouse accepts every event class with all its fields, and `events` has the hash of the record's bytes."""
    records = {event: record(topic_of(event), at, sample(event)) for at, event in enumerate(sorted(EVENT_TYPES))}
    project(audit_store, records.values())
    for event, one in records.items():
        actual = rows(audit_store, f"SELECT log_topic, log_partition, log_offset FROM `{get_table_name(event)}`")
        assert actual == [[one.topic, 0, one.offset]], event
    actual = rows(audit_store, "SELECT topic, offset, key, type, hash, size_bytes FROM events ORDER BY offset")
    assert actual == [
        [record.topic, record.offset, "agent-1", event, hashlib.sha256(record.value).hexdigest(), len(record.value)]
        for event, record in records.items()
    ]


def test_the_time_of_a_row_is_the_brokers(audit_store: AuditStore) -> None:
    """A row's timestamp is the record's append time, to the millisecond, in UTC."""
    project(audit_store, [record("job.intents", 3, sample("Intent"))])
    assert rows(audit_store, "SELECT timestamp FROM events") == [["2026-01-01T00:00:03.000Z"]]
    assert rows(audit_store, "SELECT log_timestamp FROM intents") == [["2026-01-01T00:00:03.000Z"]]


def test_sealed_bytes_are_stored_nowhere(audit_store: AuditStore) -> None:
    """The columns and the body keep an envelope's algorithm, key id and size, but never its bytes."""
    fields = {
        "Intent": "payload",
        "Grant": "payload",
        "ApprovalRequest": "payload",
        "Output": "output",
        "Result": "output",
    }
    project(audit_store, [record(topic_of(event), 0, sample(event)) for event in fields])
    for event, field in fields.items():
        stored = json.dumps(
            [rows(audit_store, f"SELECT * FROM {table}") for table in ("events", get_table_name(event))]
        )
        assert PAYLOAD not in stored, event
        assert SECRET.hex() not in stored.lower(), event
        kept = rows(
            audit_store, f"SELECT {field}_algorithm, {field}_key_id, {field}_sealed_bytes FROM {get_table_name(event)}"
        )
        assert kept == [["some algorithm", "some key_id", len(SECRET)]], event
        body = json.loads(rows(audit_store, f"SELECT body FROM events WHERE type = '{event}'")[0][0])
        assert body[field] == {"algorithm": "some algorithm", "key_id": "some key_id", "size_bytes": len(SECRET)}, event


def test_a_dead_letter_keeps_no_value(audit_store: AuditStore) -> None:
    """A dead letter's row has its application and reason. Its value stays only in the log."""
    project(audit_store, [record("dead.letters", 0, sample("DeadLetter", key=b"agent-1"))])
    assert rows(audit_store, "SELECT application, reason, value_sealed_bytes FROM dead_letters") == [
        ["some application", "some reason", len(SECRET)]
    ]
    assert PAYLOAD not in rows(audit_store, "SELECT body FROM events")[0][0]


def test_headers_are_never_taken_for_an_envelope(audit_store: AuditStore) -> None:
    """A writer chooses the names of its headers. Those of an envelope's fields do not stop the projector."""
    names = ("algorithm", "key_id", "nonce", "content")
    project(audit_store, [record("dead.letters", 0, sample("DeadLetter", headers=dict.fromkeys(names, b"x")))])
    assert rows(audit_store, "SELECT headers FROM dead_letters") == [[dict.fromkeys(names, "x")]]


def test_written_rows_are_not_kept_in_memory(audit_store: AuditStore) -> None:
    """After an insert nothing refers to its columns any more, without waiting for the garbage collector."""
    column = ["job.intents"]
    before = sys.getrefcount(column)
    audit_store.insert("events", ["topic"], [column])
    assert sys.getrefcount(column) == before


def test_a_missing_envelope_is_null(audit_store: AuditStore) -> None:
    """A result without an output has null where the envelope would be described."""
    project(audit_store, [record("job.results", 0, sample("Result", output=None))])
    assert rows(audit_store, "SELECT output_algorithm, output_sealed_bytes FROM results") == [[None, None]]


def test_a_missing_record_is_null_and_its_lists_are_empty(audit_store: AuditStore) -> None:
    """A decision without `observed` has null and empty lists in those columns."""
    project(audit_store, [record("job.decisions", 0, sample("Decision", observed=None))])
    assert rows(audit_store, "SELECT observed_decision, `observed_rules.id` FROM decisions") == [[None, []]]


def test_what_cannot_be_decoded_is_an_event_too(audit_store: AuditStore) -> None:
    """Undecodable bytes keep their place, key and hash in `events`, and get no typed row."""
    project(audit_store, [record("job.intents", 0, b"\x00not avro", key="agent-1"), record("job.intents", 1, b"")])
    actual = rows(audit_store, "SELECT offset, type, key, hash FROM events ORDER BY offset")
    assert [row[:3] for row in actual] == [[0, "undecodable", "agent-1"], [1, "undecodable", "agent-1"]]
    assert actual[0][3] == hashlib.sha256(b"\x00not avro").hexdigest()
    assert rows(audit_store, "SELECT count() FROM intents") == [[0]]


def test_hostile_text_survives(audit_store: AuditStore) -> None:
    """Quotes, backslashes, tabs, line ends, zero bytes and emoji come back as they were."""
    text = "'; DROP TABLE events; -- \\ \t \n \x00 \u202e \U0001f512"
    project(audit_store, [record("job.decisions", 0, sample("Decision", reason=text), key="k\xff")])
    assert rows(audit_store, "SELECT reason FROM decisions") == [[text]]


def test_the_ddl_may_run_again(audit_store: AuditStore) -> None:
    """Preparing a store that is in use keeps what it holds."""
    project(audit_store, [record("job.decisions", 0, sample("Decision"))])
    audit_store.prepare(build_ddl(audit_store.database))
    assert rows(audit_store, "SELECT count() FROM decisions") == [[1]]


def test_a_field_that_is_new_gets_its_column(audit_store: AuditStore) -> None:
    """A store made before a schema had a field takes it: old rows have the default, new ones the value."""
    project(audit_store, [record("job.decisions", 0, sample("Decision"))])
    for column in ("reason", "on_behalf_of", "facts.source"):
        audit_store._writer.command(f"ALTER TABLE `{audit_store.raw_database}`.decisions DROP COLUMN `{column}`")
    audit_store.prepare(build_ddl(audit_store.database))
    project(audit_store, [record("job.decisions", 1, sample("Decision"))])
    actual = rows(audit_store, "SELECT reason, on_behalf_of, `facts.source` FROM decisions ORDER BY log_offset")
    assert actual == [["", None, [""]], ["some reason", "some on_behalf_of", ["some source"]]]


def test_look_ups_by_job_have_a_skip_index(audit_store: AuditStore) -> None:
    """Every table that names a job has a bloom filter of one in a thousand, granularity 1, on it."""
    actual = rows(
        audit_store,
        "SELECT table, type_full, granularity FROM system.data_skipping_indices "
        f"WHERE database = '{audit_store.raw_database}' AND expr = 'job_id'",
    )
    named = {table.name for table in get_tables().values() if any(column.name == "job_id" for column in table.columns)}
    assert {(kind, granularity) for _, kind, granularity in actual} == {("bloom_filter(0.001)", 1)}
    assert {table for table, _, _ in actual} == named | {"events"}


def test_an_upgrade_adds_new_indices_also_for_old_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Version 0.3.0 had no index on escaped ids. The projector has only its own rights, and one to drop the index."""
    monkeypatch.setattr(clickhouse_plan, "PROJECTOR_RIGHTS", f"{clickhouse_plan.PROJECTOR_RIGHTS}, ALTER DROP INDEX")
    with embedded_store(tmp_path) as store:
        raw, command = store.raw_database, store._writer.command
        for table in ("events", "decisions"):
            command(f"ALTER TABLE `{raw}`.{table} DROP INDEX job_id_shown_skip")
        project(store, [record("job.decisions", 0, sample("Decision", job_id="old"))])

        def count_rows_read() -> int:
            sql = f"EXPLAIN ESTIMATE SELECT * FROM `{store.database}`.job_timeline WHERE job_id = 'other'"
            return sum(row[3] for row in store._writer.query(sql).result_rows)

        assert count_rows_read()
        store.prepare(build_ddl(store.database))
        assert "INDEX job_id_shown_skip " in str(command(f"SHOW CREATE TABLE `{raw}`.decisions"))
        until(lambda: not count_rows_read())
        alter = Mock(wraps=command)
        monkeypatch.setattr(store._writer, "command", alter)
        store.prepare([])
        assert not alter.called  # the next start does not index the rows again


def test_a_projector_without_the_right_to_add_indices_still_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A server has the rights of 0.3.0 until its administrator applies the new plan. Queries are only slower."""
    rights = [right for right in clickhouse_plan.PROJECTOR_RIGHTS.split(", ") if "INDEX" not in right]
    monkeypatch.setattr(clickhouse_plan, "PROJECTOR_RIGHTS", ", ".join([*rights, "ALTER DROP INDEX"]))
    with embedded_store(tmp_path) as store:
        store._writer.command(f"ALTER TABLE `{store.raw_database}`.events DROP INDEX job_id_shown_skip")
        store.prepare(build_ddl(store.database))
    assert "`sluicegate clickhouse plan`" in caplog.text


def test_views_answer_on_an_empty_store(audit_store: AuditStore) -> None:
    """Each view returns its columns and no rows."""
    for view in AUDITOR_VIEWS | DETAIL_VIEWS:
        query_result = audit_store.read(f"SELECT * FROM {view}", raw=view in DETAIL_VIEWS)
        assert query_result.rows == [], view
        assert query_result.columns, view
