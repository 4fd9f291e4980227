"""The command line beside a running `sluicegate up`, each command as a user calls it."""

from __future__ import annotations

import json
import os
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx2
import psutil
import pytest

from sluicegate.cli.jobs.runs import format_run_id
from sluicegate.clients.agent import Agent
from sluicegate.infra.supervisor import PROCESSORS, WEB
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import Handling, Intent, NotWithdrawn
from sluicegate.schemas.key_ids import parse_key_id
from sluicegate.schemas.versions import DETECTOR_VERSION, LOGIC_VERSION
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.folder import load_person_signer
from sluicegate.streams.keys.seeds import create_auditor_keyring
from sluicegate.streams.log.reading import list_log_topics, read_log
from sluicegate.worker.handler.call import Call
from sluicegate.worker.runtime import Worker
from tests.support.cli_runner import Cli
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import Tenant, running_up
from tests.support.waiting import until
from tests.support.worlds.world import CODEC

pytestmark = [pytest.mark.kafka, pytest.mark.system]


@pytest.fixture(scope="module")
def up(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tenant]:
    """A tenant of its own: these tests count what is in the log, change the policy, and end it."""
    with running_up(broker, kafka_dir, tmp_path_factory.mktemp("cli"), "cli") as tenant:
        yield tenant


@pytest.fixture
def cli(up: Tenant, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Cli:
    """The command line of the tenant."""
    for name, value in up.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    return Cli(capsys)


def test_up_runs_every_service_in_five_processes(up: Tenant) -> None:
    """Each service has its own health endpoint, also in a process that it shares; one JSON document says so."""
    processes = up.ready["processes"]
    assert set(processes) == {f"{name}.0" for name in (*PROCESSORS, WEB, "api")}
    assert up.ready["page"].startswith("http://127.0.0.1:")
    assert len({processes[f"{name}.0"]["pid"] for name in ("gate", "outputs", "api", "keys", "desk")}) == 5
    assert len({process["pid"] for process in processes.values()}) == 5
    assert len({process["health_port"] for process in processes.values()}) == len(processes)
    for process in processes.values():
        assert psutil.pid_exists(process["pid"])
        assert process["health_port"] > 0
    assert up.ready["policy_snapshot"].startswith("v1:")


def test_status_reports_the_running_gate(cli: Cli, up: Tenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It shows the addresses, the policy, the pauses and the requests, also from a host on which `up` does not run."""
    monkeypatch.setenv("HOME", str(tmp_path))  # without hooks for coding agents
    _, request = cli.submit_held_job()
    until(lambda: request in cli("approvals", "list", "--as", "rosa").out)
    assert cli("control", "pause", "tag:nothing").code == 0
    here = cli("status", "--json")
    elsewhere = tmp_path / "elsewhere"
    shutil.copytree(Path(up.ready["run_dir"]) / "keys", elsewhere / "keys")
    with monkeypatch.context() as patch:
        patch.setenv("SLUICEGATE_RUN_DIR", str(elsewhere))
        there = cli("status")
    assert cli("control", "resume", "tag:nothing").code == 0
    assert cli("approvals", "deny", request, "--as", "ken", "--reason", "only a test").code == 0
    expected = {name: up.ready[name] for name in ("pid", "run_dir", "page", "api")}
    expected |= {"state": "running", "problem": None, "kafka": up.ready["bootstrap"], "paused": ["tag:nothing"]}
    expected |= {"policy": up.ready["policy_snapshot"], "waiting_requests": 1}
    assert (here.code, here.json()["gate"]) == (0, expected)
    assert (there.code, there.out.splitlines()[0]) == (0, "gate: running"), there
    assert there.out.endswith("  paused: tag:nothing\n  waiting requests: 1\n")


def test_a_denial_reaches_the_agent_with_its_reason(cli: Cli) -> None:
    """A held job is listed, shown whole, denied; the agent's status says denied, by whom and why; exit 1."""
    job, request = cli.submit_held_job()
    assert request in [item["request_id"] for item in cli("approvals", "list", "--as", "rosa", "--json").json()]
    shown = cli("approvals", "show", request, "--as", "ken")
    assert shown.code == 0
    for word in ("job.deploy.staging", "deployer", "rosa", "max_runtime_sec", "change-control/hold-production-changes"):
        assert word in shown.out
    assert cli("approvals", "deny", request, "--reason", "not on a Tuesday", "--as", "ken").code == 0
    status = cli("job", "status", job, "--as", "deployer", "--wait", "20")
    assert status.code == 1
    assert "denied by person/ken: not on a Tuesday" in status.out
    late = cli("approvals", "approve", request, "--as", "mei")
    assert late.code == 1
    assert "ken was first" in late.out


def test_an_owner_does_not_approve_their_own_agents_job(cli: Cli) -> None:
    """The desk's refusal is exit 1 with its code."""
    _, request = cli.submit_held_job()
    result = cli("approvals", "approve", request, "--as", "rosa")
    assert result.code == 1
    assert result.out.startswith("refused [")


def test_an_approval_may_tighten_and_never_loosen(cli: Cli) -> None:
    """A constraint above the ceiling is refused; one below it is accepted and appears in the grant."""
    job, request = cli.submit_held_job()
    assert cli("approvals", "approve", request, "--constraint", "max_runtime_sec=9000", "--as", "ken").code == 1
    assert cli("approvals", "approve", request, "--constraint", "max_runtime_sec=60", "--as", "ken").code == 0
    cli("audit", "report", "--coverage", "--wait", "20")
    rows = cli("audit", "query", "--raw", f"SELECT constraints FROM granted WHERE job_id = '{job}'", "--json").json()[
        "rows"
    ]
    assert rows == [{"constraints": '{"max_runtime_sec":60}'}]


def test_a_job_is_withdrawn_before_it_starts(cli: Cli) -> None:
    """`job cancel` ends an open request; the outcome is withdrawn, not denied."""
    job, _ = cli.submit_held_job()
    result = cli("job", "cancel", job, "--as", "deployer", "--reason", "changed my mind", "--wait", "20", "--json")
    assert result.code == 0, result
    assert result.json()["answer"]["outcome"] == "withdrawn"


def test_a_question_is_shown_and_answered(cli: Cli, up: Tenant) -> None:
    """`job status` shows what a reviewer asks, and `--answer` answers it once; the request stays open."""
    job, request = cli.submit_held_job()
    assert cli("job", "status", job, "--answer", "x", "--as", "deployer", "--wait", "1").code == 1
    asking = Handling(handling_id="h1", request_id=request, desk="desk", action="ask", note="which branch?")
    signer, codec = load_person_signer(up.settings(), "ken"), Codec(get_registry(""))
    publisher = Publisher(up.settings(), "reviewer")
    publisher.publish_signed(signer, codec, "approval.verdicts", b"desk", asking, "h1", time.time_ns() // 1_000_000)
    publisher.close()
    status = cli("job", "status", job, "--as", "deployer", "--wait", "2")
    assert (status.code, "a reviewer asks: which branch?" in status.out) == (4, True)
    result = cli("job", "status", job, "--answer", "main", "--as", "deployer", "--wait", "20", "--json")
    assert (result.code, result.json()["taken"], result.json()["question"]["text"]) == (0, True, "which branch?")
    assert cli("job", "status", job, "--answer", "main", "--as", "deployer", "--wait", "1").code == 1
    assert cli("approvals", "approve", request, "--as", "ken").code == 0


def test_an_unknown_job_is_reported_as_unknown(cli: Cli) -> None:
    """No answer about a job is exit 4, in words that name both possible causes."""
    result = cli("job", "status", "job-nobody", "--as", "deployer")
    assert result.code == 4
    assert "no such job" in result.out


def test_a_pause_holds_and_a_resume_lets_go(cli: Cli) -> None:
    """A paused scope is acknowledged by every gate, holds its jobs, and is judged again after the resume."""
    paused = cli("control", "pause", "agent:cleaner", "--reason", "drill", "--json").json()
    assert (paused["acknowledged"], paused["missing"]) == (["0"], [])
    held = cli.submit_job("cleaner", "job.report.read")
    assert held["state"] == "paused"
    assert "agent:cleaner" in (state := cli("control", "show").out)
    assert f"logic {LOGIC_VERSION}, detectors {DETECTOR_VERSION}\n" in state
    assert cli("control", "resume", "agent:cleaner").code == 0
    assert cli.await_job("cleaner", held["job_id"], "queued")["decision"]["decision"] == "ALLOW"
    assert cli("control", "resume", "agent:cleaner").code == 2
    assert cli("control", "pause", "nonsense").code == 2


@pytest.mark.parametrize(
    ("scope", "options", "is_known"),
    [("agent:deplyer", (), False), ("job:deplyer/j", ("--json",), False), ("job:deployer/j", (), True)],
)
def test_a_pause_warns_of_an_unknown_agent(cli: Cli, scope: str, options: tuple[str, ...], is_known: bool) -> None:
    """The scope is paused anyway, because an emergency stop is never refused."""
    paused = cli("control", "pause", scope, *options)
    assert (paused.code, cli("control", "resume", scope).code) == (0, 0)
    assert ("the active policy has no agent `deplyer`; did you mean `deployer`?" in paused.err) != is_known
    assert ("warning" in paused.err) != is_known


def test_a_stop_pauses_its_scope_and_says_what_the_workers_answered(cli: Cli) -> None:
    """Where nothing runs it is done as soon as nothing more can start; it is one JSON document."""
    stopped = cli("control", "pause", "agent:cleaner", "--stop-running", "--reason", "drill", "--json")
    assert stopped.code == 0
    actual = stopped.json()
    assert (actual["acknowledged"], actual["answers"], actual["silent"]) == (["0"], [], [])
    shown = cli("control", "show", "--json").json()
    assert (shown["paused"], shown["stops"][0]["command_id"]) == (["agent:cleaner"], actual["command_id"])
    assert cli("control", "resume", "agent:cleaner").code == 0


def test_a_job_that_waits_for_a_person_is_over_once_it_is_revoked(cli: Cli) -> None:
    """An approval afterwards permits nothing, and `control show` lists the revocation."""
    job, request = cli.submit_held_job()
    revoked = cli("control", "revoke", f"job:deployer/{job}", "--reason", "leaked", "--json")
    assert revoked.json()["acknowledged"] == ["0"]
    assert cli("control", "show", "--json").json()["revocations"][0]["reason"] == "leaked"
    assert cli("approvals", "approve", request, "--as", "ken").code == 0
    ended = cli("job", "status", job, "--as", "deployer", "--wait", "10", "--json").json()
    assert ended["outcome"]["outcome"] == "withdrawn"


def test_a_rollback_restores_the_previous_policy(cli: Cli, up: Tenant) -> None:
    """The current settings stay. An unknown snapshot is refused, and so is break-glass if the policy lacks it."""
    first = cli("control", "show", "--json").json()
    bundle = up.policies / "bundle.yaml"
    before = bundle.read_text()
    bundle.write_text(before.replace("default: require_approval", "default: deny"))
    second = cli("policy", "publish", "--json").json()["snapshot"]
    bundle.write_text(before)
    back = cli("policy", "publish", "--rollback", "--reason", "oops", "--json").json()
    assert (back["snapshot"], back["previous"], back["awaiting_sign_off"]) == (first["policy_snapshot"], second, False)
    after = cli("control", "show", "--json").json()
    assert (after["policy_snapshot"], after["settings"]) == (first["policy_snapshot"], first["settings"])
    assert cli("policy", "publish", "--rollback", "v1:none").code == 2
    assert cli("policy", "sign-off", second, "--as", "ken").code == 2
    assert cli("control", "break-glass", "everything", "--reason", "fire", "--as", "ken").code == 2


def test_tail_prints_the_log_as_sentences(cli: Cli) -> None:
    """Sentences by default, JSON lines on request, filtered by agent and by queue; no sealed byte in either."""
    job, request = cli.submit_held_job()
    output = cli("tail", "--from-beginning", "--no-follow").out
    assert f"deployer wants to run job.deploy.staging as job {job}" in output
    lines = [
        json.loads(line) for line in cli("tail", "--from-beginning", "--no-follow", "--all", "--json").out.splitlines()
    ]
    assert {"Intent", "Decision", "ApprovalRequest", "Command", "SnapshotPublished"} <= {line["type"] for line in lines}
    intent = next(line["event"] for line in lines if line["type"] == "Intent")
    assert set(intent["payload"]) == {"algorithm", "key_id", "size_bytes"}
    assert [line["timestamp_ms"] for line in lines] == sorted([line["timestamp_ms"] for line in lines])
    one = cli("tail", "--from-beginning", "--no-follow", "--agent", "researcher", "--json").out.splitlines()
    assert {json.loads(line)["event"]["agent_id"] for line in one} <= {"researcher"}
    requests = [line["event"] for line in lines if line["type"] == "ApprovalRequest"]
    asked_in = next(item["queue"] for item in requests if item["request_id"] == request)
    queue = cli("tail", "--from-beginning", "--no-follow", "--queue", asked_in).out
    assert request in queue
    assert "wants to run" not in queue
    assert cli("tail", "--from-beginning", "--no-follow", "--queue", "nobody").out == ""


def test_a_level_is_given_with_a_reason_and_every_gate_knows(cli: Cli, up: Tenant) -> None:
    """An operator gives an agent a level; without a reason, or with an invalid agent name, nothing is sent."""
    result = cli("agents", "level", "deployer", "1", "--reason", "ran for a year elsewhere", "--json")
    assert result.code == 0, result
    actual = result.json()
    assert (actual["kind"], actual["scope"], actual["level"]) == ("set_level", "agent:deployer", 1)
    assert cli("agents", "level", "deployer", "1").code == 2
    assert cli("agents", "level", "no'body").code == 2
    cli.submit_held_job()
    rows = cli("agents", "level", "deployer", "--wait", "20", "--json").json()["rows"]
    assert [(row["change"], row["level"], row["reason"]) for row in rows] == [("set", 1, "ran for a year elsewhere")]


def test_an_incident_costs_the_level(cli: Cli) -> None:
    """The local monitor's report demotes the agent. An unknown monitor, or an empty note, is refused."""
    result = cli("agents", "incident", "deployer", "--kind", "safety", "--note", "it deployed on a Sunday", "--json")
    assert result.code == 0, result
    assert cli("agents", "incident", "deployer", "--kind", "safety", "--note", " ").code == 2
    assert cli("agents", "incident", "deployer", "--kind", "x", "--note", "y", "--as", "nobody").code == 2
    rows = cli("agents", "level", "deployer", "--wait", "20", "--json").json()["rows"]
    last = rows[-1]
    assert (last["change"], last["level"], last["by"]) == ("demoted", 0, "monitor/monitor")
    preview = cli("agents", "level", "deployer", "1", "--preview", "--json")
    assert preview.code == 0, preview
    assert preview.json()["intents"] > 0
    assert cli("agents", "level", "deployer", "7", "--preview").code == 2


def test_a_sampled_job_is_found_wrong_and_counted_in_the_report(cli: Cli, up: Tenant, tmp_path: Path) -> None:
    """The refund is always sampled. Its approver may not review it, and another person's verdict is a finding."""
    assert cli("audit", "report", "--since", "1d").code == 1  # nothing has finished yet
    order = '{"order":{"id":"o-1","total_usd":6000,"age_days":3},"customer":{"prior_refunds_this_quarter":0}}'
    submitted = cli.submit_job("supporter", "job.support.refund", order)
    worker = Worker(up.settings(), "default")

    @worker.handles("job.support.*", spends=("max_amount_usd",))
    def refund(call: Call) -> dict[str, Any]:
        call.budget("max_amount_usd").spend(1500)
        return {"refunded": 1500}

    worker.start()
    try:
        assert cli("approvals", "approve", submitted["decision"]["request_id"], "--as", "mei").code == 0
        done = cli("job", "status", submitted["job_id"], "--as", "supporter", "--wait", "30")
        assert done.code == 0, done
    finally:
        worker.stop()
    queue = cli("approvals", "list", "--as", "mei", "--json").json()
    (request,) = [item["request_id"] for item in queue if item["kind"] == "audit"]
    shown = cli("approvals", "show", request, "--as", "mei").out
    assert "approved by mei" in shown
    assert '"refunded": 1500' in shown
    assert (
        cli("approvals", "approve", request, "--choice", "wrong", "--as", "rosa").code == 2
    )  # `wrong` needs a class, a severity and a reason
    error_details = ("--class", "wrong-customer", "--severity", "high", "--reason", "paid to somebody else")
    refused = cli("approvals", "approve", request, "--choice", "wrong", *error_details, "--as", "mei")
    assert (refused.code, refused.out.startswith("refused [own_approval]")) == (1, True)
    assert cli("approvals", "approve", request, "--choice", "wrong", *error_details, "--as", "rosa").code == 0
    assert cli("approvals", "correct", request, "harmful", *error_details, "--as", "rosa").code == 0
    assert "still needed" in cli("approvals", "correct", request, "correct", "--reason", "a slip", "--as", "rosa").out
    page = tmp_path / "report.html"
    report = cli("audit", "report", "--since", "1d", "--html", str(page), "--json")
    assert report.code == 0, report
    actual = report.json()
    assert (actual["whole"]["jobs"], actual["whole"]["wrong"], actual["whole"]["rate"]) == (1, 1, 1.0)
    assert "wrong-customer" in page.read_text()
    assert cli("audit", "report", "--confidence").code in (0, 1)


def test_a_run_with_an_id_of_ones_own_is_found_as_the_hints_say(cli: Cli) -> None:
    """The suggested `job status nightly` said that there is no such job, and nothing named the prefix."""
    payload, agent = '{"order": {"total_usd": 4500}, "customer": {"prior_refunds": 9}}', ("--as", "supporter")
    started = cli("workflow", "start", "support.refund.wanted", payload, "--id", "nightly", "--wait", "0", *agent)
    assert (started.code, format_run_id("nightly"), format_run_id("run-4f1c")) == (4, "run:nightly", "run-4f1c")
    until(lambda: "run_id" in cli("job", "status", "run:nightly", "--json", *agent).json())
    for verb in ("status", "cancel"):
        mistaken = cli("job", verb, "nightly", *agent)
        assert f"job {verb} run:nightly" in mistaken.out
    assert cli("job", "cancel", "run:nightly", *agent).code == 0


def test_the_gate_learns_of_a_late_withdrawal_at_the_agent_api(cli: Cli, up: Tenant) -> None:
    """The API only said "too late", so the job got a new grant whenever one lapsed. No worker runs here."""
    headers = {"Authorization": f"Bearer {cli('agents', 'token', 'researcher', '--json').json()['token']}"}
    call = {"job_id": "unwanted", "topic": "job.orders.read", "payload": {}, "wait_sec": 0}
    with httpx2.Client(base_url=up.ready["api"], headers=headers, timeout=60, trust_env=False) as http:
        until(lambda: http.post("/v1/jobs", json=call).json().get("state") == "queued")
        assert http.delete("/v1/jobs/unwanted").json()["code"] == "too_late"

    def list_late_withdrawals() -> list[str]:
        events = (CODEC.decode(record.value) for record in read_log(up.settings(), only=["job.decisions"]).records)
        return [event.job_id for event in events if isinstance(event, NotWithdrawn)]

    until(lambda: "unwanted" in list_late_withdrawals())


def test_verify_is_clean_and_can_fail(cli: Cli, tmp_path: Path) -> None:
    """The live log and a copy of it are clean; a copy with one record less is not, exit 1."""
    cli.submit_held_job()
    copy = tmp_path / "log.jsonl"
    live = cli("verify", "--copy", str(copy), "--json")
    assert live.code == 0, live
    assert live.json()["recomputed"]["Decision"] > 0
    offline = cli("verify", "--log", str(copy), "--json")
    assert (offline.code, offline.json()["recomputed"]) == (0, live.json()["recomputed"])
    lines = copy.read_text().splitlines(keepends=True)
    gone = next(number for number, line in enumerate(lines) if '"topic": "approval.requests"' in line)
    (tmp_path / "cut.jsonl").write_text("".join([*lines[:gone], *lines[gone + 1 :]]))
    cut = cli("verify", "--log", str(tmp_path / "cut.jsonl"))
    assert cut.code == 1
    assert "mismatch [" in cut.out
    assert "cut a copy off" in cut.out
    assert "cut a copy off" not in cli("verify", "--no-clickhouse").out


def test_an_erased_job_ends_and_the_log_is_still_verified(cli: Cli) -> None:
    """After its key is erased, the job ends as withdrawn. `verify` still recomputes its decision."""
    job, _ = cli.submit_held_job()
    asked = cli("erase", "--job", job, "--reason", "asked to")
    assert (asked.code, "give --yes" in asked.err) == (2, True)
    result = cli("erase", "--job", job, "--reason", "asked to", "--yes", "--json")
    assert result.code == 0, result
    assert ([unit["agent_id"] for unit in result.json()["units"]], result.json()["notes"]) == (["deployer"], [])
    mistyped = cli("erase", "--job", f"{job}x", "--reason", "asked to", "--yes")
    assert (mistyped.code != 0, "the log has no job" in mistyped.err) == (True, True)
    ended = cli("job", "status", job, "--as", "deployer", "--wait", "60", "--json").json()
    assert ended["outcome"]["outcome"] == "withdrawn"
    cli_result = cli("verify", "--json")
    assert cli_result.code == 0, cli_result
    assert cli_result.json()["erased"]["Decision"] == 1


@pytest.mark.parametrize(
    ("job", "options"), [("run-tests", ()), ("run:tests", ()), ("run:lint", ("--agent", "deployer", "--month"))]
)
def test_a_job_whose_id_looks_like_a_run_is_erased(cli: Cli, up: Tenant, job: str, options: tuple[str, ...]) -> None:
    """Only runs were searched for such an id, so the job stayed readable, in one case after a report of success."""
    with Agent(up.settings(), "deployer") as agent:
        assert agent.submit("job.deploy.staging", {}, job_id=job).decision(60).done
    events = (CODEC.decode_or_none(one.value) for one in read_log(up.settings(), only=["job.intents"]).records)
    (intent,) = [event for event in events if isinstance(event, Intent) and event.job_id == job]
    month = [parse_key_id(intent.payload.key_id).month] if options else []
    erased = cli("erase", "--job", job, *options, *month, "--reason", "asked to", "--yes")
    assert (erased.code, f"{job} of deployer" in erased.out) == (0, True), erased
    with pytest.raises(KeyErased):
        create_auditor_keyring(up.settings()).open(intent.payload)


def test_an_id_that_is_not_unicode_gets_an_error(cli: Cli) -> None:
    """Python passes such a byte of the command line on as a lone surrogate, which ended in a traceback."""
    result = cli("job", "status", "\udcff", "--as", "deployer")
    assert (result.code, "argument 3 is not valid UTF-8" in result.err) == (2, True)


def test_erasing_a_run_erases_the_copies_in_its_steps(cli: Cli, up: Tenant) -> None:
    """Only the trigger was erased, and every step's job still had a readable copy of it."""
    payload = '{"order": {"total_usd": 4500}, "customer": {"prior_refunds": 9}}'
    cli("workflow", "start", "support.refund.wanted", payload, "--id", "private", "--wait", "0", "--as", "supporter")

    def list_step_intents() -> list[Intent]:
        events = (CODEC.decode_or_none(one.value) for one in read_log(up.settings(), only=["job.intents"]).records)
        return [event for event in events if isinstance(event, Intent) and event.run_id == "private"]

    (intent,) = until(list_step_intents)
    assert b"prior_refunds" in create_auditor_keyring(up.settings()).open(intent.context or intent.payload)[0]
    erased = cli("erase", "--job", "run:private", "--reason", "asked to", "--yes")
    assert erased.code == 0
    assert "erased for workflow run private of supporter and all its steps: " in erased.out
    with pytest.raises(KeyErased):
        create_auditor_keyring(up.settings()).open(intent.context or intent.payload)
    assert "`--job run:ID`" in cli("erase", "--job", intent.job_id, "--reason", "asked to", "--yes").out
    assert cli("verify").code == 0


def test_a_dead_letter_is_listed_shown_and_replayed(cli: Cli, up: Tenant) -> None:
    """An unreadable record is kept unchanged. A replay writes the same bytes to the original topic."""
    publisher = Publisher(up.settings(), "agent.researcher")
    publisher.publish("job.intents", b"researcher", b"rubbish\x1b[2J", (("x", b"y"),))
    publisher.close()
    cli("audit", "report", "--coverage", "--wait", "20")
    letters = cli("dead-letters", "--json").json()
    assert [(letter["application"], letter["reason"]) for letter in letters] == [("gate", "malformed")]
    shown = cli("dead-letters", letters[0]["letter"], "--json").json()
    assert bytes.fromhex(shown["hex"]) == b"rubbish\x1b[2J"
    assert shown["headers"] == {"x": "y"}
    replayed = cli("dead-letters", letters[0]["letter"], "--replay", "--json")
    assert replayed.json()["topic"] == "job.intents"
    cli("audit", "report", "--coverage", "--wait", "20")
    assert cli("dead-letters", "0/4711").code == 2


@pytest.mark.smoke
def test_audit_commands_query_clickhouse(cli: Cli) -> None:
    """A job's timeline begins with its intent; a query that writes is unusable input."""
    job, _ = cli.submit_held_job()
    rows = cli("audit", "job", job, "--wait", "20", "--json").json()["rows"]
    assert rows[0]["type"] == "Intent"
    assert "Decision" in {row["type"] for row in rows}
    assert f"REQUIRE_APPROVAL: job {job} of deployer" in cli("audit", "job", job).out
    assert cli("audit", "job", "job-nobody").code == 1
    assert cli("audit", "query", "DROP TABLE events").code == 2


def test_a_bundle_with_faults_is_not_published(cli: Cli, up: Tenant, tmp_path: Path) -> None:
    """Publishing refuses what does not compile, exit 2, and the active policy stays."""
    before = cli("control", "show", "--json").json()
    shutil.copytree(up.policies, tmp_path / "broken")
    (tmp_path / "broken" / "more.yaml").write_text("rules:\n  - id: x\n    decision: perhaps\n")
    result = cli("policy", "publish", str(tmp_path / "broken"))
    assert result.code == 2
    assert "more.yaml:3" in result.err
    assert cli("control", "show", "--json").json() == before


def test_an_added_agent_counts_at_once(cli: Cli, up: Tenant) -> None:
    """Token, login, key and entry all work without another command, and the folder is the active policy."""
    result = cli("agents", "add", "crawler", "--owner", "ken", "--json").json()
    assert result["login"] == "agent.crawler"
    assert Path(result["key_file"]).stat().st_mode & 0o077 == 0
    headers = {"Authorization": f"Bearer {result['token']}"}
    assert httpx2.get(f"{result['url']}/v1/tools", headers=headers, trust_env=False).status_code == 200
    judged = cli.submit_job("crawler", "job.report.read")
    published = cli("policy", "publish", "--json")
    assert published.code == 0, published
    assert published.json()["acknowledged"] == ["0"]
    assert judged["decision"]["decision"] == "ALLOW"
    assert judged["decision"]["policy_snapshot"] == published.json()["snapshot"] != up.ready["policy_snapshot"]
    rows = {row["agent"]: row for row in cli("agents", "list", "--json").json()}
    assert rows["crawler"]["login"] is True
    assert "its owner stays ken" in cli("agents", "add", "crawler", "--owner", "rosa").err


def test_publishing_creates_the_topic_of_a_new_pool(cli: Cli, up: Tenant, tmp_path: Path) -> None:
    """So there is nothing to warn of. `test_new_pools.py` runs jobs in such a pool."""
    folder = tmp_path / "pools"
    shutil.copytree(up.policies, folder)
    text = (folder / "actions.yaml").read_text().replace("pool: deploy ", "pool: moonbase ")
    (folder / "actions.yaml").write_text(text)
    result = cli("policy", "publish", str(folder), "--json")
    assert result.json()["pools_without_topic"] == []
    assert "job.grants.moonbase" in list_log_topics(up.settings())
    assert cli("policy", "publish", str(up.policies)).code == 0


@pytest.mark.smoke
def test_an_auditor_verifies_archives_and_exports_a_proof(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The log and ClickHouse agree, a second `verify` reads only new records, and archive and proof work."""
    job, request = cli.submit_held_job()
    assert cli("approvals", "deny", request, "--reason", "not today", "--as", "ken").code == 0
    whole = cli("verify", "--checkpoint", "verified", "--clickhouse", "--json").json()
    assert (whole["clean"], whole["reading_room"]["rows"] > whole["records"] > 0) == (True, True)
    again = cli("verify", "--checkpoint", "verified", "--json").json()
    assert (again["clean"], again["reading_room"], again["records"] < whole["records"]) == (True, None, True)
    monkeypatch.setenv("SLUICEGATE_ARCHIVE_DIR", str(tmp_path / "archive"))
    archived_count = cli("archive", "--json").json()["records"]
    assert archived_count >= whole["records"]
    checked = cli("archive", "--check")
    assert checked.code == 0
    assert f"compared {archived_count} records of earlier runs with Kafka: all match\n" in checked.out
    assert cli("audit", "job", job, "--proof", "proof.json").code == 0
    (tmp_path / "key").write_text(cli("keys", "public").out)
    assert "ended: denied by ken, not today" in cli("verify", "--proof", "proof.json", "--key", "key").out


def test_a_killed_processor_comes_back(cli: Cli, up: Tenant) -> None:
    """After `kill -9` of the gate the next job is judged all the same, once."""
    os.kill(up.ready["processes"]["gate.0"]["pid"], signal.SIGKILL)
    job = cli("job", "submit", "job.deploy.staging", "--as", "deployer", "--wait", "0.1", "--json").json()["job_id"]
    result = cli("job", "cancel", job, "--as", "deployer", "--wait", "40", "--json")
    assert result.json()["answer"]["outcome"] == "withdrawn"
    assert cli("verify").code == 0


def test_sigterm_ends_everything(up: Tenant) -> None:
    """`up` ends with exit 0 and leaves no process behind."""
    children = psutil.Process(up.process.pid).children(recursive=True)
    assert len(children) >= 5
    up.process.send_signal(signal.SIGTERM)
    assert up.process.wait(60) == 0
    assert psutil.wait_procs(children, timeout=5)[1] == []
