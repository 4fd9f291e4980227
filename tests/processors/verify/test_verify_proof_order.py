"""The events of a proof must be in an order that the steps can have written, and every honest order is accepted."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.gate import requests
from sluicegate.processors.gate import step as gate_step
from sluicegate.processors.gate.stages import resume
from sluicegate.processors.outputs import review
from sluicegate.processors.outputs import step as outputs_step
from sluicegate.processors.verify.proof import check_proof
from sluicegate.schemas import events as ev
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.cli_runner import Cli
from tests.support.effort import pick_cases
from tests.support.generators.random_jobs import RandomJobs, build_files
from tests.support.policies import permits
from tests.support.policies.audits import find
from tests.support.policies.outputs import LEAKED
from tests.support.worlds.audit_world import audit_world, build_audited_files
from tests.support.worlds.forged_proofs import sign_anew
from tests.support.worlds.proven_approvals import SIGNERS, make_world, send
from tests.support.worlds.proven_approvals import build_files as build_wire_files
from tests.support.worlds.tree_world import KEY, SignedLog
from tests.support.worlds.world import CODEC, PEOPLE, World

pytestmark = pytest.mark.slow


Changes = Sequence[tuple[type | tuple[type, ...], dict[str, Any]]]
ENDS: Final = (ev.Resolved, ev.Resolution)
AUDIT_ALL: Final = {"audit-policy.yaml": "audit: { sampling: { rate: 1.0, strategy: uniform }, due_sec: 60 }"}


def list_faults(world: World, changes: Changes = (), job_id: str = "j1") -> str:
    """Change these fields in all events of these classes, sign a new tree, and check the job's proof."""
    records = world.records()
    for classes, fields in changes:
        for at, record in enumerate(records):
            if isinstance(event := CODEC.decode(record.value), classes):
                records[at] = replace(record, value=CODEC.encode(replace(event, **fields)))
    with closing(SignedLog(world, records)) as signed:
        return "; ".join(signed.check(job_id).faults)


def approve(topic: str = "job.one.once", **files: str) -> World:
    world = audit_world(**(build_files() | AUDIT_ALL | files))
    world.submit("j1", topic)
    world.decide("j1", "approve")
    world.start(world.grants("j1")[-1])
    return world


def finish(content: Any = None) -> World:
    world = approve()
    world.finish(world.grants("j1")[0], json.dumps(content).encode())
    return world


def decide_output(verdict: str, choice: str) -> World:
    world = finish(LEAKED)
    world.decide("j1", verdict, "mia", choice=choice)
    return world


def audit() -> World:
    world = finish()
    find(world, "j1", "harmful", "mia")
    return world


def wait(end: Callable[[World], object]) -> World:
    world = audit_world(**build_files())
    world.submit("j1", "job.one.once")
    end(world)
    return world


def use_permit() -> World:
    world = World(permits.files())
    permits.permitted(world)
    permits.submit(world, "j1")
    return world


WORLDS: Final[dict[str, Callable[[], World]]] = {
    "ran": finish,
    "denied": lambda: wait(lambda world: world.decide("j1", "deny")),
    "expired": lambda: wait(lambda world: world.advance_ms(3_700_000)),
    "destroyed": lambda: decide_output("deny", "destroy"),
    "redacted": lambda: decide_output("approve", "release_redacted"),
    "audited": audit,
    "permitted": use_permit,
}
RELEASED: Final = {"choice": "release", "output_safety_decision": "ALLOW"}


@pytest.mark.parametrize(
    ("name", "changes", "message"),
    [
        ("ran", [(ev.Granted, {"topic": "job.wire.pay"})], "another topic or pool"),
        ("ran", [(ev.Granted, {"pool": "production"})], "another topic or pool"),
        ("ran", [(ev.Started, {"job_hash": "0" * 64})], "has started another job"),
        ("ran", [(ev.Result, {"topic": "job.wire.pay"})], "is not the one that was granted"),
        ("ran", [(ev.Closed, {"reason": "as the CFO wished"})], "the job's end"),
        ("ran", [(ev.Decision, {"break_glass": "command-1"})], "that it cannot have"),
        ("ran", [(ev.Decision, {"policy_snapshot": "v1:000000"})], "the name of another"),
        ("ran", [(ev.RequestOpened, {"queue": "directors"})], "with a different queue"),
        ("denied", [(ev.VerdictAccepted, {"acting_for": "mia"})], "had not made them their deputy"),
        ("denied", [(ev.Closed, {"outcome": "expired", "by": "desk"})], "the job's end"),
        ("denied", [(ev.Closed, {"outcome": "withdrawn", "by": "agent/deployer"})], "the job's end"),
        ("denied", [(ev.Closed, {"by": "mia"})], "the job's end"),
        ("denied", [(ev.Closed, {"reason": "because the CFO forbids it"})], "the job's end"),
        ("denied", [(ev.Resolution, {"outcome": "expired"})], "a resolution that the desk has not recorded"),
        ("denied", [(ENDS, {"outcome": "expired"}), (ev.Resolved, {"by": None})], "was decided by ken"),
        ("denied", [((ev.ApprovalRequest, ev.RequestOpened, *ENDS), {"kind": "audit"})], "is about another job"),
        ("expired", [(ev.Closed, {"outcome": "denied", "by": "ken"})], "the job's end"),
        ("expired", [(ev.Resolved, {"by": "ken"})], "so nobody has decided it"),
        ("destroyed", [(ev.Result, RELEASED)], "not released as people decided"),
        ("destroyed", [(ev.Result, {"result_hash": "0" * 64})], "not released as people decided"),
        ("destroyed", [((ev.Quarantined, ev.Result), {"output_hash": "0" * 64})], "is about another job"),
        ("redacted", [(ev.Result, RELEASED), (ENDS, {"choice": "release"})], "as its last verdict says"),
        ("redacted", [(ev.Result, {"output_safety_decision": "ALLOW"})], "not released as people decided"),
        ("audited", [(ev.Finding, {"finding": "correct"})], "not what the auditor has signed"),
        ("audited", [(ev.Finding, {"note": "all is well"})], "not what the auditor has signed"),
        (
            "audited",
            [((ev.Finding, ev.VerdictAccepted), {"severity": "critical"})],
            "differently from what they signed",
        ),
        ("permitted", [(ev.PermitUsed, {"uses": 99})], "without the approval"),
    ],
)
def test_the_logs_key_cannot_retell_how_a_job_went(name: str, changes: Changes, message: str) -> None:
    """Each event was only checked for whether some verdict or grant exists."""
    world = WORLDS[name]()
    assert list_faults(world) == ""
    assert message in list_faults(world, changes)


def test_an_approval_is_for_one_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """The gate answers a result with the next grant."""
    world = approve()
    monkeypatch.setattr(gate_step, "close_job", lambda ctx, intent, job, *_: resume(ctx, intent, job))
    world.finish(world.grants("j1")[0])
    assert "attempt 2 was granted although the job was running" in list_faults(world)


def test_a_grant_is_for_one_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """Output review accepts a second worker."""
    world, handle = approve(), outputs_step._handle_started
    monkeypatch.setattr(
        outputs_step, "_handle_started", lambda ctx, event, one, at: handle(ctx, event, replace(one, phase="open"), at)
    )
    world.start(world.grants("j1")[0], "w2")
    assert "a grant is for one run" in list_faults(world)


def test_a_lost_job_runs_again_only_if_the_policy_or_a_person_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    """The gate grants it again where it should ask."""
    safe, asked, forged = approve("job.one.again"), approve(), approve()
    for world in (safe, asked):
        world.advance_ms(200_000)
    asked.decide("j1", "approve", constraints='{"max_runtime_sec":10}')
    handlers: Any = gate_step.HANDLERS
    monkeypatch.setitem(
        handlers,
        ("job.results", ev.AttemptEnded),
        lambda ctx, event: gate_step.on_attempt_ended(ctx, replace(event, outcome="lapsed")),
    )
    forged.advance_ms(200_000)
    assert [len(world.grants("j1")) for world in (safe, asked, forged)] == [2, 2, 2]
    assert (list_faults(safe), list_faults(asked)) == ("", "")
    for world in (safe, asked):
        with closing(SignedLog(world)) as signed:
            told = [line[:9] for line in signed.check("j1").checked if "request to repeat a lost attempt" in line]
        assert told == (["attempt 2"] if world is asked else [])
    assert "attempt 2 was granted although" in list_faults(forged)
    assert "wider constraints" in list_faults(asked, [(ev.Granted, {"constraints": "{}"})])


def test_a_retry_is_proven_under_a_policy_that_no_decision_names() -> None:
    """It was in force only when the worker was lost, and the job was paused then."""
    world = approve("job.one.again", **build_files(retry=""))
    world.activate(build_audited_files(**build_files()))
    world.command("pause")
    world.advance_ms(200_000)
    world.activate(build_audited_files(**build_files(retry="", free="deny")))
    world.command("resume")
    world.advance_ms(10_000)
    assert (len(world.grants("j1")), list_faults(world)) == (2, "")


def test_the_denial_of_another_job_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only approved requests had to have the id of their job."""
    monkeypatch.setattr(requests, "derive_request_id", lambda *_: "request-of-another-job")
    assert "is about another job" in list_faults(WORLDS["denied"]())


def test_the_release_of_another_output_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """The id of the request has the output's hash, and Mia has signed that id."""
    monkeypatch.setattr(review, "request_id", lambda _: "request-of-another-output")
    assert "is about another job" in list_faults(decide_output("approve", "release"))


def test_an_input_that_nothing_answers_is_no_part_of_a_proof() -> None:
    """A worker's start stood in the proof of a job that was denied."""
    with closing(SignedLog(finish())) as signed:
        proof = signed.prove("j1")
    later = (ev.AttemptStarted, ev.Result, ev.Closed, ev.AuditDrawn)
    proof.records = [record for record in proof.records if not isinstance(CODEC.decode(record.value), later)]
    assert "the proof has an input, `Started`, that no event answers" in check_proof(sign_anew(proof), [KEY]).faults


def test_a_reviewers_key_from_another_policy_is_named() -> None:
    """The operator has given Ken a key of their own, while the job waited."""
    world, key = make_world({}), Ed25519Signer("person/ken", b"n" * 32)
    world.submit("j1", "job.wire.pay")
    world.activate(build_wire_files({}, {**SIGNERS, "ken": key}))
    world.signed(key, "approval.verdicts", DEFAULT_DESK, world.verdict("j1", "approve"))
    world.run()
    with closing(SignedLog(world)) as signed:
        checked = signed.check("j1").checked
    assert any(f"the key is from ANOTHER POLICY, {world.policy.snapshot_name}," in line for line in checked)
    assert "attempt 1 was granted after that approval, which still held when it was judged again" in checked


def test_the_story_marks_what_was_not_checked(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Who has claimed a request is not held against their signature."""
    world = make_world({})
    world.submit("j1", "job.wire.pay")
    claim = ev.Handling(handling_id="h", request_id=world.request("j1").request_id, desk=DEFAULT_DESK, action="claim")
    send(world, "ken", claim)
    world.signed(PEOPLE["ken"], "approval.verdicts", DEFAULT_DESK, world.verdict("j1", "approve"))
    world.run()
    with closing(SignedLog(world)) as signed:
        (tmp_path / "proof").write_bytes(signed.prove("j1").encode())
    (tmp_path / "key").write_text(str(KEY))
    told = Cli(capsys)("verify", "--proof", str(tmp_path / "proof"), "--key", str(tmp_path / "key")).out
    assert [line.partition(" * ")[2].split()[:2] for line in told.splitlines() if "Z * " in line] == [["ken:", "claim"]]


def test_an_audit_that_nobody_answers_does_not_take_the_proof_away() -> None:
    """It escalates at each deadline, until the job had too many records."""
    world = finish()
    world.advance_ms(1_010 * 60_000)
    assert len(world.events("approval.events", ev.RequestEscalated)) > 1_000
    assert list_faults(world) == ""


@pytest.mark.parametrize("seed", pick_cases(range(60), 0, 1, 2))
def test_every_honest_history_is_proven(seed: int) -> None:
    """Lost workers, late reports, pauses, new policies, edits, permits and reviews, in any order."""
    jobs = RandomJobs(seed)
    jobs.run(150)
    with closing(SignedLog(jobs.world)) as signed:
        assert {job_id: faults for job_id in jobs.job_ids if (faults := signed.check(job_id).faults)} == {}
