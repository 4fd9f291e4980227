from __future__ import annotations

from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

import pytest
from fixtures_clickhouse import project, record, rows, sample

from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.query import check_text
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.log import clickhouse
from sluicegate.streams.log.clickhouse import QUERY_ROWS_MAX, READERS, AuditStore

ANSWERED: Final = {
    "select 1; ": [[1]],
    "SELECT type, count() AS n FROM events GROUP BY type ORDER BY type": [["Decision", 2], ["Intent", 1]],
    "WITH d AS (SELECT job_id FROM decisions) SELECT count() FROM events WHERE job_id IN (SELECT job_id FROM d)": [[3]],
    "SELECT countIf(decision = 'DENY'), uniqExactIf(job_id, one) FROM (SELECT *, 1 AS one FROM decisions)": [[1, 2]],
    "SELECT d.job_id FROM decisions AS d JOIN intents AS i ON d.job_id = i.job_id": [["j1"]],
    "SELECT JSONExtractString(body, 'decision') AS d FROM events WHERE type = 'Decision' ORDER BY d": [
        ["ALLOW"],
        ["DENY"],
    ],
    "SELECT `rules.id`[1], length(rules.layer) FROM decisions LIMIT 1": [["some id", 1]],
    "SELECT * EXCEPT (body, hash) FROM events WHERE 0": [],
    "SELECT settings FROM commands": [],
    "SELECT arrayFilter(id -> has(['some id', 'x'], id), `rules.id`) FROM decisions LIMIT 1": [[["some id"]]],
    "SELECT has(`rules.id`, 'some id'), length(range(48)) FROM decisions LIMIT 1": [[1, 48]],
    "SELECT case when offset > 0 then 'on' else '' end, formatDateTime(timestamp, '%Y') FROM events WHERE offset = 1": [
        ["on", "2026"]
    ],
    "SELECT row_number() OVER (PARTITION BY topic ORDER BY offset) AS n FROM events ORDER BY n DESC LIMIT 1": [[2]],
    "SELECT 'it''s; -- into outfile /* \\' */ settings' AS text": [["it's; -- into outfile /* ' */ settings"]],
    "SELECT count() FROM (SELECT job_id FROM decisions UNION ALL SELECT job_id FROM intents)": [[3]],
}

REFUSED: Final = (
    # writing, and statements that are no SELECT
    "INSERT INTO events (topic) VALUES ('x')",
    "CREATE TABLE mine (a Int8) ENGINE = Memory",
    "DROP TABLE events",
    "TRUNCATE TABLE events",
    "ALTER TABLE events DELETE WHERE 1",
    "DELETE FROM events WHERE 1",
    "SET max_threads = 64",
    "SYSTEM SHUTDOWN",
    "ATTACH TABLE x",
    "USE system",
    "SHOW TABLES FROM system",
    "SHOW DATABASES",
    "DESCRIBE system.tables",
    "DESCRIBE TABLE file('/etc/passwd')",
    "DESCRIBE nothing_here",
    "EXPLAIN SELECT 1",
    "BACKUP TABLE events TO File('{canary}')",
    "",
    " ; ",
    # more than one statement, and getting out of the wrapping
    "SELECT 1; SELECT 2",
    "SELECT 1; DROP TABLE events",
    "SELECT 1) UNION ALL (SELECT 2",
    "SELECT 1) INTO OUTFILE '{canary}' FORMAT CSV; SELECT (1",
    "SELECT 1) --",
    "SELECT 1) /*",
    "SELECT 1 /* quiet */",
    "SELECT 1 -- quiet",
    "SELECT 1 # quiet",
    "SELECT $$a$$",
    "SELECT (1",
    "SELECT 'open",
    "SELECT \u2018curly\u2019",
    'SELECT 1 AS "a\\"',
    # files and the network
    "SELECT 1 INTO OUTFILE '{canary}'",
    "SELECT 1. INTO OUTFILE '{canary}'",
    "SELECT 1 FORMAT CSV",
    "SELECT * FROM file('/etc/passwd', 'LineAsString')",
    "SELECT * FROM `file`('/etc/passwd', 'LineAsString')",
    "SELECT * FROM \"file\"('/etc/passwd')",
    "SELECT file('/etc/passwd')",
    "SELECT 1 IN (SELECT count() FROM FILE('/etc/passwd', 'LineAsString'))",
    "WITH file('/etc/passwd') AS text SELECT text",
    "SELECT arrayMap(path -> file(path), ['/etc/passwd'])",
    "SELECT * APPLY(file) FROM (SELECT '/etc/passwd')",
    "SELECT * FROM url('http://127.0.0.1:1/', 'CSV', 'a String')",
    "SELECT * FROM s3('http://127.0.0.1:1/x.csv')",
    "SELECT * FROM remote('127.0.0.1:1', 'system.one')",
    "SELECT * FROM remoteSecure('127.0.0.1:1', 'system.one')",
    "SELECT * FROM cluster('default', 'system.one')",
    "SELECT * FROM executable('id', 'TabSeparated', 'a String')",
    "SELECT * FROM python('x')",
    "SELECT * FROM sqlite('/tmp/x.db', 't')",
    "SELECT * FROM mysql('127.0.0.1:1', 'a', 'b', 'c', 'd')",
    "SELECT * FROM postgresql('127.0.0.1:1', 'a', 'b', 'c', 'd')",
    "SELECT * FROM filesystem('/etc')",
    "SELECT * FROM dictionary('x')",
    "SELECT dictGet('x', 'y', 1)",
    "SELECT joinGet('x', 'y', 1)",
    "SELECT aiClassify('x', ['y'])",
    "SELECT * FROM input('a String')",
    "SELECT * FROM `/etc/passwd`",
    "SELECT * FROM '/etc/passwd'",
    # other databases, and the engine's own tables
    "SELECT * FROM system.tables",
    "SELECT * FROM `system`.tables",
    "SELECT * FROM system . settings",
    'SELECT * FROM "system"."processes"',
    "SELECT * FROM information_schema.tables",
    "SELECT * FROM INFORMATION_SCHEMA.COLUMNS",
    "SELECT * FROM default.t",
    "SELECT * FROM sluicegate_other.events",
    "SELECT 1 IN system.one",
    "SELECT 'x' IN (`system`.`databases`)",
    "SELECT * FROM merge('system', '.*')",
    "SELECT * FROM merge('.*')",
    "SELECT * FROM view(SELECT 1)",
    "SELECT * FROM viewExplain('EXPLAIN', '', (SELECT 1))",
    "SELECT * FROM (EXPLAIN SELECT 1)",
    "SELECT * FROM (SHOW TABLES)",
    "SELECT * FROM loop('system', 'one')",
    "SELECT * FROM eval('SELECT 1')",
    "SELECT hasColumnInTable('system', 'tables', 'name')",
    # settings, the host, and waiting
    "SELECT 1 SETTINGS readonly = 0",
    "SELECT * FROM (SELECT 1 SETTINGS max_execution_time = 0)",
    "SELECT getSetting('readonly')",
    "SELECT getServerSetting('path')",
    "SELECT getMacro('x')",
    "SELECT hostName()",
    "SELECT currentUser()",
    "SELECT sleep(3)",
    "SELECT sleepEachRow(1) FROM numbers(3)",
    "SELECT addressToLine(1)",
    "SELECT {p:String}",
    # a search through an array for each element of another: hours in one row, where the timeout is not checked
    "SELECT arrayCount(x -> has(a, x), a) FROM (SELECT range(80000) AS a)",
    "SELECT arrayFilter(x -> NOT HAS((SELECT groupArray(job_id) FROM intents), x), [job_id]) FROM decisions",
    "SELECT arrayCount(x -> indexOf(a, x) > 1, a) FROM (SELECT arrayWithConstant(80000, 1) AS a)",
    "SELECT arrayMap(x -> arrayMap(y -> countEqual(a, y), a), a) FROM (SELECT splitByChar(',', 'a,b') AS a)",
    "SELECT arrayCount(x -> mapContains(m, x), [1]) FROM (SELECT map(1, 2) AS m)",
    "SELECT length(range(80000000))",
    "SELECT arrayAutocorrelation([1, 2])",
    # invalid SQL
    "SELECT * FROM nothing_here",
    "SELECT nonsense FROM events",
    "SELECT FROM WHERE",
)


@pytest.fixture
def audit(audit_store: AuditStore) -> AuditQueries:
    project(
        audit_store,
        [
            record("job.intents", 0, sample("Intent", job_id="j1")),
            record("job.decisions", 0, sample("Decision", job_id="j1", decision="ALLOW")),
            record("job.decisions", 1, sample("Decision", job_id="j2", decision="DENY")),
        ],
    )
    return AuditQueries(audit_store)


def test_read_only_queries_are_answered(audit: AuditQueries) -> None:
    """Joins, subqueries, windows, aggregates, JSON and text that looks hostile: all that only reads."""
    for sql, expected in ANSWERED.items():
        assert audit.query(sql).rows == expected, sql


def test_everything_else_is_refused_and_leaves_no_trace(
    audit: AuditQueries, audit_store: AuditStore, tmp_path: Path
) -> None:
    """No write, no second statement, no file, no network, no other database, no setting: each attempt is an error."""
    canary = tmp_path / "canary"
    tables_before = audit_store.query_system("SELECT count() FROM system.tables")
    for sql in REFUSED:
        with pytest.raises(BadInput) as caught:
            print(sql, audit.query(sql.replace("{canary}", str(canary))).rows)  # noqa: T201  # names what slipped through
        assert str(caught.value), sql
        assert not canary.exists(), sql
    assert audit_store.query_system("SELECT count() FROM system.tables") == tables_before
    assert rows(audit_store, "SELECT count() FROM events") == [[3]]
    assert audit.query("SELECT count() FROM events").rows == [[3]]


def test_tables_and_their_columns_can_be_asked_for(audit: AuditQueries) -> None:
    """`SHOW TABLES` and `DESCRIBE <table>` answer with names and meanings, of this tenant's database only."""
    actual = {row[0]: row[1:] for row in audit.query("show tables;").rows}
    assert actual["decisions"] == [0, "Decision events of job.decisions"]
    assert actual["executions_without_grant"] == [
        1,
        "jobs that ran without a valid grant from the gate; must be empty",
    ]
    columns = audit.query("DESCRIBE TABLE decisions").rows
    assert columns[0] == ["log_topic", "LowCardinality(String)", "logical name of the record's topic"]
    assert ["rules.id", "Array(String)", "id of the rule within its layer"] in columns


def test_another_tenants_database_on_the_same_server_is_out_of_reach(audit: AuditQueries, clickhouse_dsn: str) -> None:
    """A table is named alone, or with this tenant's database; any other database is refused by name."""
    other = AuditStore(clickhouse_dsn, "sluicegate_acme")
    other._writer.command("CREATE DATABASE IF NOT EXISTS sluicegate_acme")
    other._writer.command("CREATE TABLE IF NOT EXISTS sluicegate_acme.events (a Int8) ENGINE = MergeTree ORDER BY a")
    other.close()
    for sql in ("SELECT * FROM sluicegate_acme.events", "SELECT 1 IN sluicegate_acme.events"):
        with pytest.raises(BadInput, match="sluicegate_acme"):
            audit.query(sql)


@pytest.mark.parametrize(
    "sql", ["SELECT number FROM numbers(20000)", "SELECT * FROM (SELECT number FROM numbers(10001))"]
)
def test_rows_are_bounded_and_the_answer_says_so(audit: AuditQueries, sql: str) -> None:
    """At most 10,000 rows are returned, and `truncated` says whether there were more."""
    query_result = audit.query(sql)
    assert len(query_result.rows) == QUERY_ROWS_MAX
    assert query_result.truncated
    assert not audit.query("SELECT number FROM numbers(10000)").truncated


def test_a_greedy_query_ends_and_harms_nobody(audit: AuditQueries) -> None:
    """Memory and result size are limited. The next query gets its own result, not the rest of the failed one."""
    for sql in ("SELECT groupArray(number) FROM numbers(2000000000)", "SELECT repeat('x', 1000000) FROM numbers(9999)"):
        with pytest.raises(BadInput, match="the query failed"):
            audit.query(sql)
        assert audit.query("SELECT 42 AS answer").rows == [[42]]


def test_one_long_query_blocks_no_other(
    audit_store: AuditStore, audit: AuditQueries, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each query has its own connection. If all stay busy for too long, the next query gets an error."""
    with ExitStack() as taken:
        for _ in range(READERS - 1):
            taken.enter_context(audit_store._borrow_reader())
        assert audit.query("SELECT 42 AS answer").rows == [[42]]
        taken.enter_context(audit_store._borrow_reader())
        monkeypatch.setattr(clickhouse, "QUERY_SEC_MAX", 0)
        with pytest.raises(Unavailable, match="try again later"):
            audit.query("SELECT 42 AS answer")
    assert audit.query("SELECT 42 AS answer").rows == [[42]]


def test_time_is_bounded(audit_store: AuditStore, audit: AuditQueries, monkeypatch: pytest.MonkeyPatch) -> None:
    """A query that would run for hours times out. Later queries and writes still work."""
    monkeypatch.setitem(clickhouse.READ_SETTINGS, "max_execution_time", 1)
    quick = AuditStore(audit_store.dsn, audit_store.database)
    quick.prepare([])
    with closing(quick), pytest.raises(BadInput, match="Timeout exceeded"):
        AuditQueries(quick).query("SELECT count() FROM numbers(1000000000000) WHERE sipHash64(number) = 1")
    assert audit.query("SELECT 42 AS answer").rows == [[42]]
    project(audit_store, [record("job.intents", 1, sample("Intent"))])


@pytest.mark.parametrize(
    ("sql", "says"),
    [
        ("DROP TABLE events", "must start with SELECT"),
        ("SELECT 1; SELECT 2", "only one statement"),
        ("SELECT 1 -- x", "comment"),
        ("SELECT 1 INTO OUTFILE 'x'", "cannot write"),
        ("SELECT (1]", "has no opening bracket"),
        ("SELECT " + "1," * 20_000 + "1", "more than 20000"),
        ("SELECT 'x", "is not closed"),
    ],
)
def test_a_refusal_says_what_to_change(sql: str, says: str) -> None:
    """Each refusal by the text alone names what is wrong and what to do."""
    with pytest.raises(BadInput, match=says):
        check_text(sql)
