"""Agents, reviewer services and auditors at `sluicegate up`, with stock clients and none of our code."""

from __future__ import annotations

import base64
import io
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final

import clickhouse_connect
import httpx2
import pandas as pd
import pytest
import sqlalchemy
import yaml
from clickhouse_connect.driver.exceptions import DatabaseError
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError

from sluicegate.clients.agent import Agent
from sluicegate.clients.auditor import Auditor
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.clients.reviewer import Reviewer
from sluicegate.processors.clickhouse.views import AUDITOR_VIEWS
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import WAIT_SEC, Tenant, running_up
from tests.support.project_sources import ROOT
from tests.support.waiting import until

TOOLS: Final = Path(sys.prefix) / "tools"
GO_AGENT: Final = [str(TOOLS / "go-examples" / "agent")]
GO_LOOKUP: Final = [str(TOOLS / "go-examples" / "lookup")]
REVIEWERS: Final = {
    "go": [str(TOOLS / "go-examples" / "reviewer")],
    "python": [sys.executable, str(ROOT / "examples/stock_client/reviewer_service.py")],
}
PAYLOAD: Final = {"service": "Köln", "version": "2"}
WORKER: Final = """
from sluicegate import Settings, Worker
worker = Worker(Settings(), "deploy")
worker.handles("job.deploy.*")(lambda call: {"deployed": call.payload["service"]})
worker.run()
"""


def change_policy(policies: Path) -> None:
    """Allow a ticket system, and give the lookup in Go time to start on a busy machine."""
    actions = policies / "actions.yaml"
    actions.write_text(actions.read_text().replace("    lookup:", "    lookup_timeout_sec: 120\n    lookup:"))
    with (policies / "reviewers.yaml").open("a") as file:
        file.write("ticket_systems: { helpdesk: { people: [ken, rosa] } }\n")


@contextmanager
def running(command: list[str], environment: dict[str, str]) -> Iterator[subprocess.Popen[str]]:
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(["timeout", "600", *command], env=os.environ | environment, **pipes) as process:
        try:
            yield process
        finally:
            process.terminate()


def read_json(process: subprocess.Popen[str]) -> Any:
    assert process.stdout is not None
    return json.loads(process.stdout.readline())


@pytest.fixture(scope="module")
def up(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tenant]:
    """A tenant with a worker, and the job `first`, which waits."""
    with (
        running_up(broker, kafka_dir, tmp_path_factory.mktemp("stock"), "stock", change_policy) as tenant,
        running([sys.executable, "-c", WORKER], tenant.environment),
    ):
        ask(tenant, "first")
        Auditor(tenant.settings()).coverage(60)
        yield tenant


def ask(up: Tenant, job_id: str) -> str:
    with Agent(up.settings(), "deployer") as agent:
        judged = agent.submit("job.deploy.web", PAYLOAD, job_id=job_id).decision()
    assert isinstance(judged, Judged)
    return str(judged.request_id)


def query(up: Tenant, sql: str) -> list[list[Any]]:
    auditor = Auditor(up.settings())
    auditor.coverage(60)
    return auditor.query(sql).rows


def get_token(up: Tenant) -> str:
    return (up.settings().run_dir / "audit-token").read_text().strip()


def connect(up: Tenant, login: str, signer: str, key_file: Path | None = None) -> list[str]:
    """The options that docs/reference/protocol.md lists."""
    run_dir = up.settings().run_dir
    options = {
        "bootstrap": up.ready["bootstrap"],
        "tenant": "stock",
        "login": login,
        "registry": up.ready["schema_registry"],
        "keys": (run_dir / "keys-endpoint").read_text().strip(),
        "signer": signer,
        "key-file": key_file or run_dir / "keys" / f"{signer.replace('/', '.')}.key",
    }
    return [f"--{name}={value}" for name, value in options.items()]


def log_in(up: Tenant, login: str) -> dict[str, str]:
    passwords = json.loads(Path(up.environment["SLUICEGATE_LOGINS_FILE"]).read_text())
    return {"KAFKA_PASSWORD": passwords[f"stock.{login}"]}


def review(command: list[str], environment: dict[str, str]) -> list[Any]:
    """Approve with a reviewer service, and return all that it prints."""
    with running(command, environment) as process:
        return [json.loads(line) for line in process.communicate("approve looks right\n", WAIT_SEC)[0].splitlines()]


# --- agents and reviewer services


def test_the_go_code_passes_the_test_vectors() -> None:
    """It reads them from docs/reference/protocol.md."""
    subprocess.run(["go", "test", "./protocol"], cwd=ROOT / "examples" / "go", check=True, timeout=600)


@pytest.mark.parametrize("language", REVIEWERS)
def test_an_agent_in_go_is_approved_by_a_service_that_has_read_the_payload(up: Tenant, language: str) -> None:
    """Sent again, the job does not run again. The log has the look."""
    job = [*GO_AGENT, *connect(up, "agent.deployer", "agent/deployer"), language, "job.deploy.web", json.dumps(PAYLOAD)]
    ended = {"outcome": "succeeded", "output": {"deployed": "Köln"}}
    with running(job, log_in(up, "agent.deployer")) as agent:
        request_id = read_json(agent)["request_id"]
        reviewer = [*REVIEWERS[language], *connect(up, "reviewer", "person/ken"), request_id]
        shown, answer = review(reviewer, log_in(up, "reviewer"))
        assert (shown["payload"], answer["approver_id"], answer["shown_whole"]) == (PAYLOAD, "ken", True)
        assert read_json(agent) == ended
    with running(job, log_in(up, "agent.deployer")) as agent:
        assert (read_json(agent)["event"], read_json(agent)) == ("Repeated", ended)
    assert query(up, f"SELECT person, looks FROM who_looked WHERE job_id = '{language}'") == [["ken", 1]]


@pytest.mark.parametrize(
    ("name", "rule"), [("Bea", "money-and-mail/hold-delicate-mail"), ("Zed", "gate/lookup-failed")]
)
def test_a_program_in_go_answers_a_lookup(up: Tenant, name: str, rule: str) -> None:
    """The gate judges on its answer, and a reviewer can read the encrypted part."""
    lookup = [*GO_LOOKUP, *connect(up, "worker.default", "pool/default"), name]
    letter = json.dumps({"customer": {"name": name}, "text": "Hello."})
    job = [*GO_AGENT, *connect(up, "agent.supporter", "agent/supporter"), name, "job.mail.send", letter]
    with (
        running(lookup, log_in(up, "worker.default")) as program,
        running(job, log_in(up, "agent.supporter")) as agent,
        Reviewer(up.settings(), "mei") as mei,
    ):
        assert read_json(agent)["event"] == "LookupAwaited"
        assert "answered" in read_json(program)
        (request,) = until(lambda: [one for one in mei.requests() if one.job_id == name])
    assert rule in request.rules
    texts = request.lookup_texts
    assert ("platinum" in texts.details, texts.error) == (
        (True, "") if name == "Bea" else (False, "there is no such customer")
    )


def test_a_ticket_system_speaks_for_the_people_that_policy_names(up: Tenant, tmp_path: Path) -> None:
    """Mei is not among them, and Rosa owns the agent. The log names person, system and ticket."""
    urls = {"SLUICEGATE_KEYS_URL": "https://localhost:1"}
    up._replace(environment=up.environment | urls).run("enrol", "tickets", "helpdesk", "--out", f"{tmp_path}/t.yaml")
    enrolment, request_id = yaml.safe_load((tmp_path / "t.yaml").read_text())["enrolment"], ask(up, "by-ticket")
    member, key_file = enrolment["member_id"], tmp_path / "member.key"
    key_file.write_bytes(base64.b64decode(enrolment["files"]["member.key"]))

    def decide(person: str) -> Any:
        options = connect(up, f"reviewer@{member}", f"person/{person}#{member}", key_file)
        command = [*REVIEWERS["python"], *options, "--ticket=OPS-17", request_id]
        return review(command, {"KAFKA_PASSWORD": enrolment["password"]})[-1]

    assert "may not speak for `mei`" in decide("mei")["message"]
    assert decide("rosa") == {"error": "HTTP Error 403: Forbidden"}  # the key service does not even let her read it
    assert decide("ken")["verdict"] == "approve"
    sql = "SELECT approver_id, ticket_system, ticket FROM verdicts WHERE job_id = 'by-ticket'"
    assert query(up, sql) == [["ken", "helpdesk", "OPS-17"]]
    up.run("verify")


def test_the_registry_lists_topics_and_takes_no_schema(up: Tenant) -> None:
    """Its errors have Confluent's codes."""
    with SchemaRegistryClient({"url": up.ready["schema_registry"]}) as registry:
        assert {"stock.job.decisions-value", "sluicegate.Intent"} <= set(registry.get_subjects())
        latest = registry.get_latest_version("stock.job.intents-value")
        assert json.loads(latest.schema.schema_str or "")["name"] == "Intent"
        assert registry.register_schema("sluicegate.Intent", latest.schema) == latest.schema_id
        assert len(registry.get_versions("stock.job.intents-value")) > 1
        for code, call in (
            (40403, lambda: registry.get_schema(7)),
            (40401, lambda: registry.get_latest_version("other-value")),
            (40403, lambda: registry.register_schema("stock.job.intents-value", Schema('"string"'))),
            (42201, lambda: registry.register_schema("stock.job.intents-value", Schema("{"))),
            (40301, lambda: registry.delete_subject("sluicegate.Intent")),
        ):
            with pytest.raises(SchemaRegistryError) as raised:
                call()  # type: ignore[no-untyped-call]
            assert raised.value.error_code == code
    assert httpx2.post(f"{up.ready['schema_registry']}/subjects/a", content=bytes(200_000)).status_code == 413


# --- auditors


def test_clickhouse_connect_reads_in_all_its_forms(up: Tenant) -> None:
    """It can neither write nor read a file."""
    sql, job = "SELECT job_id, approvers, submitted_at FROM jobs WHERE job_id = {job:String}", {"job": "first"}
    login = {"username": "auditor", "password": get_token(up)}
    with closing(clickhouse_connect.get_client(dsn=up.ready["clickhouse"], **login)) as client:  # type: ignore[arg-type]
        assert client.query(sql, job).result_rows[0][:2] == ("first", [])
        assert client.query("SELECT count() FROM jobs WHERE job_id = %(job)s", job).first_row == (1,)
        typed = {"n": 7, "ids": ["a"], "day": "2026-12-26"}
        assert client.query("SELECT {n:UInt8}, {ids:Array(String)}, toYear({day:Date})", typed).first_row == (
            7,
            ["a"],
            2026,
        )
        assert list(client.query_df(sql, job)["job_id"]) == ["first"]
        assert client.query_arrow(sql, job, use_strings=True)["job_id"].to_pylist() == ["first"]
        assert len(pd.read_parquet(io.BytesIO(client.raw_query(sql, job, fmt="Parquet")))) == 1
        with client.query_row_block_stream(sql, job) as blocks:
            assert sum(map(len, blocks)) == 1
        assert [name for (name,) in client.query("SHOW TABLES").result_rows] == sorted(AUDITOR_VIEWS)
        for forbidden in ("DROP VIEW jobs", "SELECT * FROM file('/etc/passwd')", "SELECT 1 INTO OUTFILE 'a'"):
            with pytest.raises(DatabaseError):
                client.command(forbidden)


def test_sqlalchemy_finds_the_views_and_their_columns(up: Tenant) -> None:
    """As dashboards do."""
    address = up.ready["clickhouse"].removeprefix("http://")
    engine = sqlalchemy.create_engine(f"clickhousedb://auditor:{get_token(up)}@{address}/sluicegate_stock")
    assert "jobs" in sqlalchemy.inspect(engine).get_table_names()
    jobs = sqlalchemy.Table("jobs", sqlalchemy.MetaData(), autoload_with=engine)
    with engine.connect() as connection:
        assert connection.scalar(sqlalchemy.select(jobs.c.outcome).where(jobs.c.job_id == "first")) == "open"
    engine.dispose()


@pytest.mark.parametrize("language", ["js", "java"])
def test_the_official_clients_run_the_programs_of_the_guide(up: Tenant, language: str, tmp_path: Path) -> None:
    """As docs/guides/auditing.md prints them."""
    (code,) = re.findall(rf"```{language}\n(.*?)```", (ROOT / "docs/guides/auditing.md").read_text(), re.DOTALL)
    (tmp_path / "Jobs.java").write_text(code)
    command = {
        "js": ["node", "--input-type=module", "--eval", code],
        "java": ["java", "-cp", f"{TOOLS}/jdbc/driver/*:{TOOLS}/jdbc/slf4j/*", str(tmp_path / "Jobs.java")],
    }[language]
    login = {"CLICKHOUSE_URL": up.ready["clickhouse"], "CLICKHOUSE_PASSWORD": get_token(up)}
    printed = subprocess.check_output(
        command, cwd=ROOT / "tests" / "node", env=os.environ | login, text=True, timeout=WAIT_SEC
    )
    assert {"first open", *(["jobs", "job_timeline", "amount_usd"] if language == "java" else [])} <= set(
        printed.splitlines()
    )
