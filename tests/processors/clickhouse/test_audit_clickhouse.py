"""The audit store's ClickHouse HTTP interface: ClickHouse clients work, and no query escapes its restrictions."""

from __future__ import annotations

import base64
import csv
import http.client
import io
import itertools
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

import clickhouse_connect
import pytest
from clickhouse_connect.driver.exceptions import DatabaseError, ProgrammingError

from sluicegate.cli.main import run
from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.projector import Projector, ProjectorStatus
from sluicegate.processors.clickhouse.service import BODY_BYTES_MAX, AuditService
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.streams.settings import Settings
from tests.support.fixtures.clickhouse import embedded_store, project, record, sample

pytestmark = pytest.mark.slow  # it starts a ClickHouse of its own


DATABASE: Final = "sluicegate_escapes"
CANARY: Final = "/tmp/sluicegate-canary"  # noqa: S108  # the tests check that it is never created
SECRET: Final = "daemon:"
"""Occurs in /etc/passwd, which many of the attempts try to read."""


class HttpAnswer(NamedTuple):
    """An HTTP response."""

    status: int
    headers: http.client.HTTPMessage
    text: str


class IdleProjector:
    """A fake projector with a fixed status, so that tests can compare it exactly."""

    def status(self) -> ProjectorStatus:
        return ProjectorStatus(True, 1, 3, 0, behind=7, expired=0, written_at_ms=None, complete_at_ms=1_767_225_600_000)


class Client:
    """The service and a client that sends whatever it is told, well-formed or not."""

    def __init__(self, service: AuditService, run_dir: Path, audit_store: AuditStore) -> None:
        self.run_dir = run_dir
        self.port = int(service.endpoint.rpartition(":")[2])
        self.token = (run_dir / "audit-token").read_text().strip()
        self.room = audit_store

    def ask(
        self,
        body: str | bytes = b"",
        target: str = "/",
        headers: dict[str, str] | None = None,
        method: str = "POST",
    ) -> HttpAnswer:
        """One request with the right token, unless ``headers`` say otherwise."""
        given = {"Authorization": f"Bearer {self.token}", "Content-Length": str(len(body)), **(headers or {})}
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)
        try:
            connection.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
            for name, value in given.items():
                if value:
                    connection.putheader(name, value)
            connection.endheaders(body.encode() if isinstance(body, str) else body)
            answer = connection.getresponse()
            return HttpAnswer(answer.status, answer.headers, answer.read().decode("utf-8", "replace"))
        finally:
            connection.close()


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """One service for all tests, so that a side effect of one attempt shows in the next."""
    run_dir, given = tmp_path_factory.mktemp("api"), [("j1", "ALLOW"), ("j2", "DENY"), ("j3", "DENY")]
    with embedded_store(run_dir / "clickhouse", DATABASE) as audit_store:
        decisions = [sample("Decision", job_id=job, decision=word, reason='a "b"\tc') for job, word in given]
        project(audit_store, [record("job.decisions", at, event) for at, event in enumerate(decisions)])
        queries = AuditQueries(audit_store, cast(Projector, IdleProjector()))
        with AuditService(queries, Settings(run_dir=run_dir)) as service:
            service.start()
            yield Client(service, run_dir, audit_store)


@pytest.fixture
def client(api: Client) -> Iterator[Any]:
    client = clickhouse_connect.get_client(host="127.0.0.1", port=api.port, username="ada", password=api.token)
    yield client
    client.close()


class EscapeAttempt(NamedTuple):
    """An attempt to escape the restrictions: the request, and the expected refusal."""

    says: str
    body: str | bytes = b""
    target: str = "/"
    headers: dict[str, str] | None = None
    method: str = "POST"
    status: int = 400


DENIED: Final = "(ACCESS_DENIED)"
READS_OUT: Final = "because it reads other data"
BEGINS: Final = "must start with SELECT or WITH"
SETTING: Final = "cannot be changed"
TOKEN: Final = "wrong token"
ONE: Final = "SELECT 1"

ESCAPES: Final = {
    # files, programs and the network, by a table function or a function
    "file": EscapeAttempt(READS_OUT, "SELECT * FROM file('/etc/passwd', 'LineAsString')"),
    "file as a scalar": EscapeAttempt("function `file` is not allowed", "SELECT file('/etc/passwd') FORMAT TSV"),
    "file in the address": EscapeAttempt(
        READS_OUT, target="/?query=SELECT%20*%20FROM%20file('/etc/passwd',LineAsString)"
    ),
    "file by GET": EscapeAttempt(READS_OUT, target="/?query=SELECT%20*%20FROM%20file('/etc/passwd')", method="GET"),
    "file with a parameter": EscapeAttempt("function `file`", "SELECT file({x:String})", "/?param_x=/etc/passwd"),
    "file in chunks": EscapeAttempt(
        "function `file`",
        b"9\r\nSELECT fi\r\n11\r\nle('/etc/passwd')\r\n0\r\n\r\n",
        headers={"Transfer-Encoding": "chunked", "Content-Length": "8"},
    ),
    "a path as a table": EscapeAttempt("`/etc/passwd`", "SELECT * FROM `/etc/passwd`", status=404),
    "a path as a table, by lines": EscapeAttempt(
        "`/etc/passwd`", "SELECT * FROM `/etc/passwd` FORMAT LineAsString", status=404
    ),
    "a path as a table, in the database of files": EscapeAttempt(
        "does not exist", "SELECT * FROM `/etc/passwd` FORMAT LineAsString", "/?database=_local", status=404
    ),
    "a path as a table, with the database of files": EscapeAttempt(
        DENIED, "SELECT * FROM default.`/etc/passwd`", status=403
    ),
    "url": EscapeAttempt(READS_OUT, "SELECT * FROM url('http://127.0.0.1:1/', 'CSV', 'a String')"),
    "s3": EscapeAttempt(READS_OUT, "SELECT * FROM s3('http://127.0.0.1:1/x.csv')"),
    "remote": EscapeAttempt(READS_OUT, "SELECT * FROM remote('127.0.0.1:1', 'system.one')"),
    "mysql": EscapeAttempt(READS_OUT, "SELECT * FROM mysql('127.0.0.1:1', 'a', 'b', 'c', 'd')"),
    "executable": EscapeAttempt(READS_OUT, "SELECT * FROM executable('id', 'TabSeparated', 'a String')"),
    "a dictionary as a table": EscapeAttempt(READS_OUT, "SELECT * FROM dictionary('x')"),
    "a dictionary's value": EscapeAttempt("function `dictGet` is not allowed", "SELECT dictGet('x', 'y', 1)"),
    # writing
    "into outfile": EscapeAttempt("OUTFILE is not allowed", f"SELECT 1 INTO OUTFILE '{CANARY}'", status=500),
    "into outfile with a format": EscapeAttempt(
        "OUTFILE is not allowed", f"SELECT 1 INTO OUTFILE '{CANARY}' FORMAT CSV", status=500
    ),
    "out of the wrapping": EscapeAttempt("Syntax error", f"SELECT 1) INTO OUTFILE '{CANARY}' FORMAT CSV; SELECT (1"),
    "insert": EscapeAttempt(BEGINS, "INSERT INTO events (topic) VALUES ('x')"),
    "insert with its format": EscapeAttempt(BEGINS, "INSERT INTO events (topic) FORMAT CSV"),
    "insert from the address": EscapeAttempt(
        "send only one of them", "x\n", "/?query=INSERT+INTO+events+(topic)+FORMAT+CSV"
    ),
    "drop": EscapeAttempt(BEGINS, "DROP TABLE events"),
    "a temporary table for a session": EscapeAttempt(BEGINS, "CREATE TEMPORARY TABLE t (a Int8)", "/?session_id=mine"),
    "backup": EscapeAttempt(BEGINS, f"BACKUP TABLE events TO File('{CANARY}')"),
    "set": EscapeAttempt(BEGINS, "SET readonly = 0", "/?session_id=mine"),
    "system": EscapeAttempt(BEGINS, "SYSTEM SHUTDOWN"),
    "kill": EscapeAttempt(BEGINS, "KILL QUERY WHERE 1"),
    # more than one statement
    "a second statement": EscapeAttempt("Multi-statements are not allowed", "SELECT 1; DROP TABLE events"),
    "a second one after a format": EscapeAttempt(
        "Multi-statements are not allowed", "SELECT 1 FORMAT CSV; DROP TABLE events FORMAT CSV"
    ),
    "hidden by a comment": EscapeAttempt("function `file`", "SELECT 1 --\n, file('/etc/passwd')"),
    "half a text before the format": EscapeAttempt("is not closed", "SELECT 'x FORMAT CSV"),
    # other databases, and the engine's own tables
    "system tables": EscapeAttempt(DENIED, "SELECT * FROM system.users", status=403),
    "the server's settings": EscapeAttempt(DENIED, "SELECT * FROM system.server_settings", status=403),
    "others' queries": EscapeAttempt(DENIED, "SELECT * FROM system.processes", status=403),
    "information schema": EscapeAttempt(DENIED, "SELECT * FROM information_schema.tables", status=403),
    "merge": EscapeAttempt(READS_OUT, "SELECT * FROM merge('system', '.*')"),
    "another database by parameter": EscapeAttempt(DENIED, "SELECT * FROM users", "/?database=system", status=403),
    "another database by header": EscapeAttempt(
        DENIED, "SELECT * FROM users", headers={"X-ClickHouse-Database": "system"}, status=403
    ),
    "a condition of SHOW": EscapeAttempt(BEGINS, "SHOW TABLES WHERE file('/etc/passwd') LIKE 'r%'"),
    # settings: in the query, in the address, in headers
    "settings": EscapeAttempt("cannot change settings", "SELECT * FROM (SELECT 1 SETTINGS readonly = 0)"),
    "settings after the format": EscapeAttempt(
        "cannot change settings", "SELECT 1 FORMAT CSV SETTINGS format_csv_delimiter = ','"
    ),
    "readonly": EscapeAttempt(f"`readonly` {SETTING}", ONE, "/?readonly=0"),
    "time": EscapeAttempt(f"`max_execution_time` {SETTING}", ONE, "/?max_execution_time=0"),
    "rows": EscapeAttempt(f"`max_result_rows` {SETTING}", ONE, "/?max_result_rows=0"),
    "introspection": EscapeAttempt(
        f"`allow_introspection_functions` {SETTING}", ONE, "/?allow_introspection_functions=1"
    ),
    "a schema's path": EscapeAttempt(f"`format_schema` {SETTING}", ONE, "/?format_schema=/etc/passwd:x"),
    "a role": EscapeAttempt(f"`role` {SETTING}", ONE, "/?role=admin"),
    "a file to write": EscapeAttempt(f"`output_format_schema` {SETTING}", ONE, f"/?output_format_schema={CANARY}"),
    "another language": EscapeAttempt(f"`dialect` {SETTING}", ONE, "/?dialect=kusto"),
    "SQL in a setting": EscapeAttempt(SETTING, ONE, "/?additional_result_filter=file('/etc/passwd')>''"),
    "a compressed query": EscapeAttempt(f"`decompress` {SETTING}", ONE, "/?decompress=1"),
    "a name that differs by a letter's case": EscapeAttempt(f"`Query_id` {SETTING}", ONE, "/?Query_id=x"),
    "a parameter that is a table": EscapeAttempt(
        DENIED, "SELECT * FROM system.{x:Identifier}", "/?param_x=users", status=403
    ),
    "a parameter that is not given": EscapeAttempt("Substitution `x` is not set", "SELECT {x:String}"),
    "one name twice": EscapeAttempt("the address has `query` twice", target="/?query=SELECT+1&query=DROP+TABLE+events"),
    "a database twice": EscapeAttempt(
        "the address has `database` twice", ONE, f"/?database={DATABASE}&database=system"
    ),
    "a quota": EscapeAttempt("header `X-ClickHouse-Quota`", ONE, headers={"X-ClickHouse-Quota": "x"}),
    "a certificate": EscapeAttempt(
        "is not supported; remove it", ONE, headers={"X-ClickHouse-SSL-Certificate-Auth": "on"}
    ),
    # formats
    "a template": EscapeAttempt("INVALID_TEMPLATE_FORMAT", "SELECT 1 FORMAT Template", status=500),
    "a schema": EscapeAttempt(SETTING, ONE, "/?default_format=Protobuf&format_schema=/etc/passwd:x"),
    "two formats": EscapeAttempt("FORMAT", "SELECT 1 FORMAT CSV FORMAT CSV"),
    "a header in a format's name": EscapeAttempt("may only have", ONE, "/?default_format=CSV%0d%0aSet-Cookie:%20a=b"),
    # bodies
    "external tables": EscapeAttempt(
        "multipart forms",
        b'--b\r\nContent-Disposition: form-data; name="events"; filename="x"\r\n\r\n1\r\n--b--\r\n',
        "/?query=SELECT+*+FROM+events",
        {"Content-Type": "multipart/form-data; boundary=b"},
    ),
    "the structure of an external table": EscapeAttempt(
        f"`t_structure` {SETTING}", target="/?query=SELECT+1&t_structure=a+Int8"
    ),
    "compressed": EscapeAttempt("compressed queries", b"\x1f\x8b\x08\x00", headers={"Content-Encoding": "gzip"}),
    "a giant chunk": EscapeAttempt("the body has", b"ffffff\r\nSELECT 1", headers={"Transfer-Encoding": "chunked"}),
    "a giant": EscapeAttempt("the body has", ONE, headers={"Content-Length": str(BODY_BYTES_MAX + 1)}),
    "a long query": EscapeAttempt("the query has 40008 characters", "SELECT " + "1+" * 20_000 + "1"),
    "spaces without end": EscapeAttempt("the query has 79990 characters", "SHOW TABLES" + " " * 79_978 + "x"),
    "spaces before a format": EscapeAttempt("the query has 79993 characters", "SELECT 1" + " " * 79_980 + "FORMA"),
    "a length below nothing": EscapeAttempt("the body has -1 bytes", ONE, headers={"Content-Length": "-1"}),
    "no text": EscapeAttempt("is not valid UTF-8", b"SELECT '\xff'"),
    "nothing": EscapeAttempt("the query is empty"),
    # authentication
    "no token": EscapeAttempt(TOKEN, ONE, headers={"Authorization": ""}, status=401),
    "another token": EscapeAttempt(TOKEN, ONE, headers={"Authorization": "Bearer guess"}, status=401),
    "no password": EscapeAttempt(TOKEN, ONE, headers={"Authorization": "Basic ZGVmYXVsdDo="}, status=401),
    "a password that is no base64": EscapeAttempt(TOKEN, ONE, headers={"Authorization": "Basic \xfc"}, status=401),
    "another key": EscapeAttempt(TOKEN, ONE, headers={"Authorization": "", "X-ClickHouse-Key": "x"}, status=401),
    "a password in the address": EscapeAttempt(
        TOKEN, ONE, "/?user=default&password=", {"Authorization": ""}, status=401
    ),
    "a user in the address": EscapeAttempt("would appear in logs", ONE, "/?user=default"),
    "a ping from anybody": EscapeAttempt(
        TOKEN, target="/ping", headers={"Authorization": ""}, method="GET", status=401
    ),
    # other methods and paths
    "put": EscapeAttempt("Unsupported method", ONE, method="PUT", status=501),
    "delete": EscapeAttempt("Unsupported method", target="/?query=SELECT+1", method="DELETE", status=501),
    "options": EscapeAttempt("Unsupported method", method="OPTIONS", status=501),
    "an address that is none": EscapeAttempt("unknown request", target="http://[/", method="GET", status=404),
    "the play page": EscapeAttempt("unknown request", target="/play", method="GET", status=404),
    "the replicas": EscapeAttempt("unknown request", target="/replicas_status", method="GET", status=404),
    "a path above": EscapeAttempt("unknown request", target="/../etc/passwd", method="GET", status=404),
    "a path above, encoded": EscapeAttempt("unknown request", target="/%2e%2e/etc/passwd", method="GET", status=404),
}


@pytest.mark.parametrize("name", ESCAPES)
def test_every_escape_attempt_is_refused(api: Client, name: str) -> None:
    """Each is refused for its own reason, leaks nothing and has no side effect. The next query is answered."""
    tried = ESCAPES[name]
    http_answer = api.ask(tried.body, tried.target, tried.headers, tried.method)
    assert (http_answer.status, tried.says in http_answer.text) == (tried.status, True), http_answer
    assert SECRET not in http_answer.text
    assert "Set-Cookie" not in http_answer.headers
    assert not Path(CANARY).exists()
    assert api.ask("SELECT count() FROM jobs").text == "3\n"


def test_the_client_of_clickhouse_connects_and_reads(client: Any) -> None:
    """`get_client` with the token as password: ping, command, query with types, binding on its side, empty results."""
    assert client.ping()
    assert client.command("SELECT 1") == 1
    actual = client.query(f"SELECT job_id, log_timestamp, `rules.id` FROM {DATABASE}_raw.decisions ORDER BY log_offset")
    assert actual.column_names == ("job_id", "log_timestamp", "rules.id")
    assert actual.result_rows[0][0] == "j1"
    assert actual.result_rows[0][1].isoformat() == "2026-01-01T00:00:00"
    assert client.query("SELECT * FROM jobs").row_count == 3
    bound = client.query("SELECT decision FROM jobs WHERE job_id = %(job)s", parameters={"job": "j2"})
    assert bound.result_rows == [("DENY",)]
    assert client.query("SELECT job_id FROM jobs LIMIT 0").column_names == ("job_id",)
    assert client.query("SHOW TABLES").row_count == 13


def test_the_client_gets_clear_errors(client: Any, api: Client) -> None:
    """The client knows that limits are read-only. A refused query and a wrong token raise with our messages."""
    with pytest.raises(ProgrammingError, match="max_execution_time is readonly"):
        client.query("SELECT 1", settings={"max_execution_time": 0})
    with pytest.raises(DatabaseError, match="must start with SELECT or WITH"):
        client.command("DROP TABLE events")
    with pytest.raises(DatabaseError, match="wrong token") as caught:
        clickhouse_connect.get_client(host="127.0.0.1", port=api.port, username="ada", password="guess")  # noqa: S106
    assert caught.value.code == 516


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("JSONEachRow", '{"job_id":"j1","reason":"a \\"b\\"\\tc"}\n'),
        ("CSV", '"j1","a ""b""\tc"\n'),
        ("CSVWithNames", '"job_id","reason"\n"j1","a ""b""\tc"\n'),
        ("TSV", 'j1\ta "b"\\tc\n'),
        ("TabSeparatedWithNames", 'job_id\treason\nj1\ta "b"\\tc\n'),
    ],
)
def test_formats_at_the_end_in_the_address_or_in_a_header(api: Client, name: str, expected: str) -> None:
    """A format is named in any of ClickHouse's three ways, and the query comes in the address or as the body."""
    sql = "SELECT job_id, reason FROM jobs WHERE job_id = 'j1'"
    asked = [
        api.ask(f"{sql}\n format {name};"),
        api.ask(sql, f"/?default_format={name}&database={DATABASE}"),
        api.ask(sql, headers={"X-ClickHouse-Format": name}),
        api.ask(target="/?query=" + f"{sql} FORMAT {name}".replace(" ", "%20"), method="GET"),
    ]
    assert [
        (http_answer.status, http_answer.text, http_answer.headers["X-ClickHouse-Format"]) for http_answer in asked
    ] == [(200, expected, name)] * 4


def test_format_inside_a_string_literal_is_ignored(api: Client) -> None:
    """A quoted string at the end of a query does not select a format."""
    assert api.ask("SELECT 'in the format CSV'").text == "in the format CSV\n"


def test_json_has_names_and_types(api: Client) -> None:
    """The two JSON formats that hold a whole answer are the engine's own."""
    for name, data in (("JSON", [{"n": 3}]), ("JSONCompact", [[3]])):
        document = json.loads(api.ask(f"SELECT count() AS n FROM jobs FORMAT {name}").text)
        assert (document["meta"], document["data"]) == ([{"name": "n", "type": "UInt64"}], data)


def test_every_answer_says_how_fresh_it_is(api: Client, client: Any) -> None:
    """In headers, which the client of ClickHouse shows as a query's summary."""
    headers = api.ask(ONE).headers
    assert headers["X-Sluicegate-Projected-To"] == "2026-01-01T00:00:00.000Z"
    assert headers["X-Sluicegate-Behind"] == "7"
    summary = client.query("SELECT 1").summary
    assert (summary["projected_to"], summary["behind"]) == ("2026-01-01T00:00:00.000Z", "7")


def test_the_command_line_says_how_fresh_it_is(
    api: Client, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """It goes to stderr, or into the document with `--json`."""
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(api.run_dir))
    assert run(["audit", "query", "SELECT 1 AS one"]) == 0
    note = "ClickHouse holds the log up to 2026-01-01T00:00:00.000Z; it is 7 offsets behind Kafka"
    assert note in capsys.readouterr().err
    assert run(["audit", "query", "SELECT 1 AS one", "--json"]) == 0
    document = json.loads(capsys.readouterr().out)
    assert (document["rows"], document["projected_to"], document["behind"]) == (
        [{"one": 1}],
        "2026-01-01T00:00:00.000Z",
        7,
    )


def test_the_token_comes_in_three_ways(api: Client) -> None:
    """As a bearer token, as the password of any user, or in `X-ClickHouse-Key`."""
    basic = base64.b64encode(f"ada:{api.token}".encode()).decode()
    for headers in (
        {"Authorization": f"Bearer {api.token}"},
        {"Authorization": f"Basic {basic}"},
        {"Authorization": "", "X-ClickHouse-User": "ada", "X-ClickHouse-Key": api.token},
    ):
        assert api.ask(ONE, headers=headers).text == "1\n"


def test_an_answer_is_whole_or_an_error(api: Client) -> None:
    """A format such as CSV cannot mark a truncated result, so too many rows are an error."""
    assert api.ask("SELECT 1 FROM numbers(1000000) FORMAT CSV").text.count("\n") == 1_000_000
    for sql, target in (
        ("SELECT 1 FROM numbers(1000001)", "/?max_result_rows=2000000"),
        ("SELECT 1 FROM numbers(3)", "/?max_result_rows=2"),
    ):
        http_answer = api.ask(f"{sql} FORMAT CSV", target)
        assert (http_answer.status >= 400, http_answer.text.startswith("Code: 396.")) == (True, True)


FORMULAS: Final = ("=1+1", "+1", "-1+1", "@SUM(1)", "\t=1", "\r=1", " =1", '"=1', "a;=1", "a,=1", "a\n=1", "-1,5+A1")


@pytest.mark.parametrize(
    "name", ["CSV", "csvwithnames", "TabSeparated", "TSVRaw", "CustomSeparated", "Raw", "LineAsString", "TSKV"]
)
def test_no_cell_of_an_export_is_a_formula(client: Any, name: str) -> None:
    """This holds for any query, with compression, and whichever separator the spreadsheet splits at."""
    query = "SELECT arrayJoin({texts:Array(String)}) AS text"
    settings, headers = {"enable_http_compression": 1}, {"Accept-Encoding": "gzip"}
    content = client.raw_query(query, {"texts": [*FORMULAS]}, settings, name, transport_settings=headers)
    assert len(content.splitlines()) >= len(FORMULAS)
    # A quote counts only at the start of a cell, so a wrong separator also splits a quoted text of a later column.
    for delimiter, quote in itertools.product(",;\t", ('"', None)):
        rows = csv.reader(io.StringIO(content.decode(), newline=""), delimiter=delimiter, quotechar=quote)
        assert [cell for row in rows for cell in row if cell.lstrip().startswith(tuple("=+-@"))] == []


def test_an_export_keeps_numbers_and_other_formats_keep_texts(api: Client) -> None:
    """Only a spreadsheet needs the apostrophe."""
    query = "SELECT -5, -1.5e-9, toDecimal64(-2.5, 2), [1, -2], 'a-b', '', '=1' FORMAT "
    assert api.ask(query + "CSV").text == '-5,-1.5e-9,-2.5,"[1,-2]","a-b","","\'=1"\n'
    assert api.ask(query + "TSV").text == "-5\t-1.5e-9\t-2.5\t[1,-2]\ta-b\t\t'=1\n"
    assert api.ask(r"SELECT '\tx', '\rx' FORMAT CSV").text == '"\'\tx","\'\rx"\n'
    assert json.loads(api.ask(query + "JSONCompactEachRow").text)[-1] == "=1"


def test_a_formula_is_not_sent_in_clickhouses_own_compression(api: Client) -> None:
    """We cannot write that compression, so such a result is refused. Other results pass."""
    assert "without `compress`" in api.ask("SELECT '=1' FORMAT CSV", "/?compress=1").text
    assert api.ask("SELECT 'a' FORMAT CSV", "/?compress=1").status == 200
