from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import httpx2
import pytest

from sluicegate.processors.clickhouse import store as clickhouse
from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.embedded import run_embedded
from sluicegate.processors.clickhouse.store import QUERY_ROWS_MAX, READERS, AuditStore, QueryFailed
from sluicegate.processors.clickhouse.views import AUDITOR_VIEWS
from sluicegate.schemas.errors import BadInput, Unavailable
from tests.support.fixtures.clickhouse import embedded_store, project, record, rows, sample
from tests.support.servers.clickhouse_server import running_server

pytestmark = pytest.mark.slow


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
    "-- a comment\n/* another */ SELECT 1 /* quiet */ -- quiet": [[1]],
    "SELECT $$a$$, currentUser()": [["a", "projector"]],
    # what clients ask to list tables; ClickHouse shows only this tenant's
    "SHOW FULL TABLES FROM `sluicegate` LIKE 'jobs'": [["jobs", "View"]],
    "DESC (SELECT 1 AS one)": [["one", "UInt8", "", "", "", "", ""]],
    "SHOW DATABASES": [["sluicegate"], ["sluicegate_raw"]],
    "SELECT DISTINCT database FROM system.tables ORDER BY 1": [["sluicegate"], ["sluicegate_raw"]],
    "SELECT DISTINCT database FROM system.columns ORDER BY 1": [["sluicegate"], ["sluicegate_raw"]],
    "SHOW TABLES FROM sluicegate_other_raw": [],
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
    "SELECT (1",
    "SELECT 'open",
    "SELECT file(\u2018/etc/passwd\u2019)",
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
    "SELECT arrayMap(file, ['config.xml'])",
    "SELECT arrayMap(`file` AS f, ['config.xml'])",
    "WITH file AS f SELECT arrayMap(f, ['config.xml'])",
    "SELECT path APPLY file FROM (SELECT 'config.xml' AS path)",
    "DESCRIBE (SELECT (SELECT file('config.xml')))",
    "DESCRIBE (SELECT 1) SETTINGS max_threads = 9",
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
    'SELECT * FROM "system"."processes"',
    "SELECT * FROM information_schema.tables",
    "SELECT * FROM INFORMATION_SCHEMA.COLUMNS",
    "SELECT * FROM default.t",
    "SELECT * FROM sluicegate_other_raw.events",
    "SELECT 1 IN sluicegate_other_raw.events",
    "DESCRIBE sluicegate_other_raw.events",
    "SHOW CREATE TABLE sluicegate_other_raw.events",
    "SELECT * FROM system.users",
    "SELECT * FROM `system`.server_settings",
    "SELECT * FROM system . disks",
    "SELECT 'x' IN (`system`.`macros`)",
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
    # what the syntax tree would not show
    "SHOW TABLES WHERE file('/etc/passwd') != ''",
    "file('/etc/passwd')",
    "optimize = 1 SELECT toInt8(file('/etc/passwd'))",
    "/* /* */ SELECT */ optimize = 1 SELECT toInt8(file('/etc/passwd'))",
    "SELECT arrayCount(x -> 1 AS `a\n  Literal b` AND has(a, x), a) FROM (SELECT range(80000) AS a)",
    # invalid SQL
    "SELECT * FROM nothing_here",
    "SELECT nonsense FROM events",
    "SELECT FROM WHERE",
)


@pytest.fixture(scope="module")
def audit_store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AuditStore]:
    """The embedded ClickHouse, on a data folder that also has another tenant's table."""
    folder = tmp_path_factory.mktemp("queries")
    with running_server(folder) as dsn, closing(AuditStore(dsn.format("admin"), "sluicegate_other")) as other:
        other.prepare(build_ddl(other.database)[:3])
    with embedded_store(folder) as audit_store:
        project(
            audit_store,
            [
                record("job.intents", 0, sample("Intent", job_id="j1")),
                record("job.decisions", 0, sample("Decision", job_id="j1", decision="ALLOW")),
                record("job.decisions", 1, sample("Decision", job_id="j2", decision="DENY")),
            ],
        )
        yield audit_store


@pytest.fixture
def audit(audit_store: AuditStore) -> AuditQueries:
    return AuditQueries(audit_store)


def test_read_only_queries_are_answered(audit: AuditQueries) -> None:
    """Joins, subqueries, windows, aggregates, JSON and text that looks hostile: all that only reads."""
    for sql, expected in ANSWERED.items():
        assert audit.query(sql, raw=True).rows == expected, sql


def test_everything_else_is_refused_and_leaves_no_trace(
    audit: AuditQueries, audit_store: AuditStore, tmp_path: Path
) -> None:
    """No write, no second statement, no file, no network, no other database, no setting: each attempt is an error."""
    canary = tmp_path / "canary"
    tables_before = rows(audit_store, "SELECT count() FROM system.tables")
    for sql in REFUSED:
        with pytest.raises(BadInput) as caught:
            print(sql, audit.query(sql.replace("{canary}", str(canary)), raw=True).rows)  # noqa: T201  # names what slipped through
        assert str(caught.value), sql
        assert "root:" not in str(caught.value), sql
        assert not canary.exists(), sql
    assert rows(audit_store, "SELECT count() FROM system.tables") == tables_before
    assert rows(audit_store, "SELECT count() FROM events") == [[3]]
    assert audit.query("SELECT count() FROM sluicegate_raw.events").rows == [[3]]


def test_tables_and_their_columns_can_be_asked_for(audit: AuditQueries) -> None:
    """`SHOW TABLES` and `DESCRIBE <table>` answer with names and meanings, of this tenant's database only."""
    views = {row[0]: row[1:] for row in audit.query("show tables;").rows}
    assert views.keys() == AUDITOR_VIEWS.keys()
    assert views["executions_without_grant"] == [1, "jobs that ran without a valid grant from the gate; must be empty"]
    assert ["decisions", 0, "Decision events of job.decisions"] in audit.query("SHOW TABLES", raw=True).rows
    columns = [[row[0], row[1], row[4]] for row in audit.query("DESCRIBE TABLE decisions", raw=True).rows]
    assert columns[0] == ["log_topic", "LowCardinality(String)", "logical name of the record's topic"]
    assert ["rules.id", "Array(String)", "id of the rule within its layer"] in columns


def test_only_the_projector_reaches_the_embedded_clickhouse(audit_store: AuditStore) -> None:
    """Its user `default` has no password, and could read every file. So every usual path is closed."""
    address = f"http://127.0.0.1:{urlsplit(audit_store.dsn).port}"
    for path in ("/", "/query", "/play", "/ping", "//"):
        answer = httpx2.post(address + path, content="SELECT file('/etc/passwd')", trust_env=False)
        assert (answer.status_code, "root:" in answer.text) == (404, False)


def test_the_embedded_clickhouse_cannot_read_the_files_beside_its_folder(
    audit_store: AuditStore, tmp_path: Path
) -> None:
    """Not even for a query that nobody has checked."""
    (tmp_path / "key").write_text("secret")
    with pytest.raises(QueryFailed, match="Permission denied"):
        audit_store.read(f"SELECT file('{tmp_path}/key')")


@pytest.mark.parametrize("path", ["/dev/stdin", "/dev/ptmx", "Asia//Tokyo", "/usr/share/zoneinfo/Asia/Tokyo"])
def test_a_time_zone_is_not_read_from_a_file(audit: AuditQueries, path: str) -> None:
    """The first two would stop every query for ever, and each of the others would keep some megabytes."""
    with pytest.raises(BadInput, match="time zone"):
        audit.query(f"SELECT toDateTime(1, 'fi' || 'le:{path}')")
    assert audit.query("SELECT toHour(toDateTime(1, 'Asia/Tokyo'))").rows == [[9]]


def test_no_column_has_the_name_of_a_forbidden_function(audit: AuditQueries) -> None:
    """Nobody could ask for it."""
    names = {name.lower() for (name,) in audit.query("SELECT DISTINCT name FROM system.columns").rows}
    assert names & audit._allowlist.forbidden == set()


def test_a_user_that_may_read_the_whole_server_is_refused(audit_store: AuditStore, clickhouse_dsn: str) -> None:
    """Only ClickHouse's grants keep an auditor from another tenant."""
    audit_store.check_rights()
    with closing(AuditStore(clickhouse_dsn, "sluicegate")) as admin, pytest.raises(BadInput, match="every database"):
        admin.check_rights()


def test_a_clickhouse_that_is_away_is_unavailable(tmp_path: Path) -> None:
    """The error is no fault of the query, and does not show the secret path."""
    with run_embedded(tmp_path, "sluicegate") as dsn:
        audit_store = AuditStore(dsn, "sluicegate")
        with pytest.raises(Unavailable, match="only one projector"), run_embedded(tmp_path, "sluicegate"):
            pass
    for use in (partial(audit_store.read, "SELECT 1"), audit_store.find_resume_point):
        with pytest.raises(Unavailable, match="ClickHouse") as caught, audit_store.explain_failures():
            use()
        assert dsn.rpartition("=")[2] not in str(caught.value)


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
            taken.enter_context(audit_store._readers)
        assert audit.query("SELECT 42 AS answer").rows == [[42]]
        taken.enter_context(audit_store._readers)
        monkeypatch.setattr(clickhouse, "QUERY_SEC_MAX", 0)
        with pytest.raises(Unavailable, match="try again later"):
            audit.query("SELECT 42 AS answer")
    assert audit.query("SELECT 42 AS answer").rows == [[42]]


def test_time_is_bounded(audit_store: AuditStore, audit: AuditQueries, monkeypatch: pytest.MonkeyPatch) -> None:
    """A query that would run for hours times out. Later queries and writes still work."""
    monkeypatch.setitem(clickhouse.READ_SETTINGS, "max_execution_time", 1)
    with pytest.raises(BadInput, match="Timeout exceeded"):
        audit.query("SELECT count() FROM numbers(1000000000000) WHERE sipHash64(number) = 1")
    assert audit.query("SELECT 42 AS answer").rows == [[42]]
    project(audit_store, [record("job.intents", 1, sample("Intent"))])


@pytest.mark.parametrize(
    ("sql", "says"),
    [
        ("DROP TABLE events", "must start with SELECT"),
        ("SELECT 1; SELECT 2", "Multi-statements are not allowed"),
        ("SELECT 1 INTO OUTFILE 'x'", "INTO OUTFILE is not allowed"),
        ("SELECT (1]", "Unmatched parentheses"),
        ("SELECT " + "1," * 20_000 + "1", "more than 20000"),
        ("SELECT 'x", "is not closed"),
        ("SELECT * FROM decisions", "sluicegate_raw.decisions"),
    ],
)
def test_a_refusal_says_what_to_change(audit: AuditQueries, sql: str, says: str) -> None:
    """Each refusal names what is wrong."""
    with pytest.raises(BadInput, match=says):
        audit.query(sql)
