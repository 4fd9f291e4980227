"""A job's evidence: all of its events, and an explanation."""

from __future__ import annotations

import json
import re
from pathlib import Path

import msgspec
import pytest
from audit_world import HOSTILE
from test_verify_classes import build_worlds
from workflow_world import WorkflowWorld
from world import CODEC, TENANT, World, policy_files

from sluicegate.cli.audit import evidence_page
from sluicegate.cli.audit.evidence import build_files
from sluicegate.cli.main import run
from sluicegate.processors.verify.evidence import collect_evidence
from sluicegate.streams.log.copy import read_records, write_copy


@pytest.fixture(scope="module")
def copy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A log in which people approve one job and deny another, along with unrelated jobs."""
    world = World()
    world.submit("other", "job.crm.read", agent="reader")
    world.submit("deploy", "job.deploy.web", confidence=0.5)
    world.decide("deploy", "approve", constraints='{"max_runtime_sec":300}', reason=HOSTILE)
    (grant,) = world.grants("deploy")
    world.start(grant)
    world.finish(grant)
    world.submit("denied", "job.deploy.web", confidence=0.5)
    world.decide("denied", "deny")
    world.submit("shared", "job.crm.read", agent="reader")
    world.start(world.grants("shared")[0])
    world.submit("shared", "job.crm.read", agent="other")
    world.activate(policy_files())
    path = tmp_path_factory.mktemp("log") / "log.jsonl"
    write_copy(path, TENANT, 3, {}, world.records())
    return path


@pytest.fixture
def evidence(copy: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder of the approved job."""
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(tmp_path / "run"))
    assert run(["audit", "job", "deploy", "--evidence", str(tmp_path / "found"), "--log", str(copy)]) == 0
    return tmp_path / "found"


def lines_of(folder: Path) -> list[dict[str, object]]:
    return [json.loads(line) for line in (folder / "events.jsonl").read_text().splitlines()]


def read_explanation(folder: Path) -> str:
    return (folder / "explanation.html").read_text()


def test_everything_of_the_job_is_there_and_nothing_of_others(evidence: Path) -> None:
    """The evidence has each event with its position and hash, in log order, and the policy that judged the job."""
    lines = lines_of(evidence)
    kinds = [line["type"] for line in lines]
    for kind in (
        "Intent",
        "Decision",
        "ApprovalRequest",
        "Verdict",
        "Resolution",
        "Grant",
        "Started",
        "Output",
        "Result",
    ):
        assert kinds.count(kind) == 1, kind
    timers = {line["event"]["timer_id"].partition("/")[0] for line in lines if line["type"] == "TimerRequest"}  # type: ignore[index]  # an object
    assert timers == {"expire"}, "the request's deadline; the timer for leases belongs to the agent"
    assert kinds.index("Intent") < kinds.index("Decision") < kinds.index("Verdict") < kinds.index("Result")
    assert (kinds.count("SnapshotPublished"), kinds.count("Command")) == (1, 1), "what came later did not judge it"
    assert {line["event"].get("job_id") for line in lines} <= {None, "deploy"}  # type: ignore[attr-defined]  # an object
    assert len(list((evidence / "records").iterdir())) == len(lines)
    assert len(list((evidence / "policy").glob("*/safety-policy.yaml"))) == 1


def test_the_explanation_has_no_script_and_no_text_changes_it(evidence: Path) -> None:
    """What a reviewer or an agent wrote is shown as text, with invisible characters escaped."""
    page = read_explanation(evidence)
    assert "&lt;script&gt;alert(1)&lt;/script&gt;\\x1b[2J\\u202e" in page
    assert re.search(r"<script|<img|<link|\son\w+=|javascript:|https?://", page) is None
    assert "approved by ken" in page
    assert "the hash of the request" in page
    assert "NOT the hash of the request" not in page


def test_a_job_that_never_ran_says_so(copy: Path, evidence: Path, tmp_path: Path) -> None:
    """The page of a denied job states that nothing ran and nothing was delivered."""
    assert run(["audit", "job", "denied", "--evidence", str(tmp_path / "denied"), "--log", str(copy)]) == 0
    page = read_explanation(tmp_path / "denied")
    assert "Nothing ran: the log holds no start of this job." in page
    assert "Nothing was delivered: the log holds no result of this job." in page
    assert "Nothing ran" not in read_explanation(evidence)


def test_what_a_worker_finished_without_a_start_did_run() -> None:
    """The page shows a rogue worker's output, and does not say that nothing ran."""
    world = World()
    world.submit("real", "job.crm.read")
    (grant,) = world.grants("real")
    world.finish(msgspec.structs.replace(grant, job_id="ghost", grant_id="made-up"), worker="rogue")
    job_evidence = collect_evidence(world.records(), CODEC, TENANT, "ghost")
    assert job_evidence is not None
    page = evidence_page.render_explanation(job_evidence, TENANT)
    ran = page[page.index("<h2>4.") : page.index("<h2>5.")]
    assert "worker rogue returned 11 encrypted bytes for job ghost" in ran
    assert "The log holds no start of this job, but a worker says that it ran." in ran
    assert "Nothing ran" not in page


def test_a_log_without_its_beginning_proves_no_absence(
    copy: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Retention was shortened and no archive was given, so a missing start does not prove that nothing ran."""
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(tmp_path / "run"))
    left = [record for record in read_records(copy) if record.topic not in ("job.starts", "job.intents")]
    write_copy(tmp_path / "left.jsonl", TENANT, 3, {("job.starts", 1): 9, ("job.intents", 0): 4}, left)
    assert (
        run(["audit", "job", "deploy", "--evidence", str(tmp_path / "left"), "--log", str(tmp_path / "left.jsonl")])
        == 0
    )
    page = read_explanation(tmp_path / "left")
    assert "job.intents, partition 0, before offset 4; job.starts, partition 1, before offset 9" in page
    assert "The rest of the log holds no start of this job." in page
    assert "Nothing ran" not in page
    assert "not sealed" not in page


def test_a_workflows_job_is_described_once(tmp_path: Path) -> None:
    """The gate's messages to the run repeat its journal and are left out. The page names who started the run."""
    flow = WorkflowWorld()
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 45, "prior_refunds": 0})
    job_evidence = collect_evidence(flow.records(), CODEC, TENANT, "r1/analyze/1")
    assert job_evidence is not None
    page = evidence_page.render_explanation(job_evidence, TENANT)
    output = page[: page.index("<h2>7.")]
    assert (output.count("the gate grants"), output.count("in a workflow run that deployer started")) == (1, 1)


def test_evidence_that_cannot_be_collected_is_an_error(
    copy: Path, evidence: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """An unknown job exits with 1. An existing folder, or a job id that two agents use, exits with 2."""
    to = str(tmp_path / "new")
    assert run(["audit", "job", "nobody's", "--evidence", to, "--log", str(copy)]) == 1
    assert run(["audit", "job", "deploy", "--evidence", str(evidence), "--log", str(copy)]) == 2
    assert run(["audit", "job", "shared", "--evidence", to, "--log", str(copy)]) == 2
    assert "name one with --agent: other, reader" in capsys.readouterr().err
    assert run(["audit", "job", "shared", "--agent", "other", "--evidence", to, "--log", str(copy)]) == 0
    events = [line["event"] for line in lines_of(tmp_path / "new")]
    assert {event.get(name) for event in events for name in ("agent_id", "key")} <= {None, "other"}  # type: ignore[attr-defined]  # an object


def test_whatever_became_of_a_job_can_be_explained() -> None:
    """Jobs that were held, withdrawn, questioned, quarantined, audited, rerun or ownerless all get evidence."""
    explained = 0
    for world in build_worlds():
        records = world.records()
        jobs = {str(getattr(CODEC.decode_or_none(record.value), "job_id", None) or "") for record in records} - {""}
        for job in sorted(jobs):
            job_evidence = collect_evidence(records, CODEC, TENANT, job)
            assert job_evidence is not None
            assert evidence_page.render_explanation(job_evidence, TENANT).count("<tr id=") == len(job_evidence.records)
            assert len(build_files(job_evidence)) > len(job_evidence.records)
            explained += 1
    assert explained > 20
