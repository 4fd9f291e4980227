"""What a run returns is reviewed, and an agent can call a workflow as a tool. All content here is encrypted."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.processors.base.lookups import may_answer_for
from sluicegate.processors.workflows import step as engine
from sluicegate.schemas import events as ev
from sluicegate.schemas.key_ids import parse_key_id
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from sluicegate.testing import Gate
from sluicegate.testing.tenant import ENGINE
from tests.support.worlds.erasure_world import ErasureWorld, incidents
from tests.support.worlds.tree_world import SignedLog, verify_as_stranger
from tests.support.worlds.workflow_world import WorkflowWorld
from tests.support.worlds.world import CODEC, PEOPLE, agent_key

TOOL = "job.workflow.pay"
IBAN = "DE89370400440532013000"
FILES = {
    "pay.yaml": """
name: pay
trigger: pay.wanted
agents: [deployer, "workflow/*"]
steps:
  find: { type: action, topic: job.support.find }
  sign: { type: approval, reason: it pays, depends_on: [find], timeout_sec: 6000000 }
  send: { type: action, topic: job.support.send, depends_on: [sign] }
""",
    "safety-policy.yaml": "rules: [{ id: call, match: { topics: ['job.workflow.*'] }, decision: allow }]",
}


class Shop(WorkflowWorld, ErasureWorld):
    """A tenant in which the workflow `pay` is started by a `trigger` or by a `job`."""

    way = "job"

    def call(self, way: str = "job") -> str:
        self.way = way
        if way == "job":
            self.submit("call", TOOL)
        else:
            self.begin("call", "pay.wanted")
        return self.run_id

    @property
    def run_id(self) -> str:
        return self.last("workflow.runs", ev.RunStarted).run_id

    def complete(self, result: Any) -> None:
        self.work(self.run_id, "find", {"iban": IBAN})
        self.decide(f"{self.run_id}/send/1", "approve")
        self.work(self.run_id, "send", result)

    def decide_output(self, word: str, choice: str, person: str = "ken") -> None:
        request = self.last("approval.requests", ev.ApprovalRequest)
        viewed = ev.Viewed(view_id=self.new_id("view"), request_id=request.request_id, desk="desk", approver_id=person)
        self.signed(PEOPLE[person], "approval.verdicts", "desk", viewed)
        self.decide(request.job_id, word, person, choice=choice)

    def list_readable(self) -> list[Any]:
        """Return the content of every envelope, in the whole log, whose key the key service gives to the starter."""
        found: list[Any] = []
        for record in self.records():
            for event in self.events(record.topic, ev.Event) if record.offset == 0 else ():
                for sealed in msgspec.structs.astuple(event):
                    key = parse_key_id(sealed.key_id) if isinstance(sealed, ev.Sealed) and sealed.key_id else None
                    if key is not None and key.agent_id == "deployer" and not key.request:
                        found.append(json.loads(self.keys.open(sealed)[0]))
        return found

    def read_result(self) -> Any:
        """Return what the starter gets: the output, None if it is withheld, or `pending`."""
        results = [one for one in self.events("job.results", ev.Result) if one.job_id == "call"]
        ends = results if self.way == "job" else self.events("workflow.runs", ev.RunEnded)
        if not ends:
            return "pending"
        (end,) = ends
        return None if end.output is None else json.loads(self.keys.open(end.output)[0])

    def check_evidence(self) -> None:
        assert (self.log.records("dead.letters"), incidents(self), self.verify().faults) == ([], [], [])
        with closing(SignedLog(self)) as log:
            assert verify_as_stranger(log.records).faults == []
            for job_id in {decision.job_id for decision in self.events("job.decisions", ev.Decision)}:
                assert log.check(job_id).faults == []


MakeShop = Callable[..., Shop]
both_ways = pytest.mark.parametrize("way", ["job", "trigger"])


@pytest.fixture
def make_shop(tmp_path: Path) -> MakeShop:
    class Sealing(Shop):
        store = KeyStore(tmp_path / "keystore.db", make=True)
        keys = StoreKeyring(store, may_create=True)

    return lambda **files: Sealing(FILES | files, sealing=AES_256_GCM)


@both_ways
def test_the_starter_reads_only_the_reviewed_result(make_shop: MakeShop, way: str) -> None:
    """The account reaches the second step, but is in nothing that the starter can read or decrypt."""
    shop = make_shop()
    run_id = shop.call(way)
    shop.complete({"paid_to": IBAN, "internal_notes": "fraud?"})
    assert IBAN.encode() in shop.keys.open(shop.grants(f"{run_id}/send/1")[0].payload)[0]
    assert shop.read_result() == {"paid_to": "[REDACTED]"}
    assert shop.read_result() in shop.list_readable()
    assert IBAN not in str(shop.list_readable())
    assert not any(IBAN.encode() in record.value for record in shop.records())
    shop.check_evidence()


@both_ways
@pytest.mark.parametrize(
    ("word", "choice", "expected"),
    [
        ("approve", "release", {"tier": "VIP"}),
        ("approve", "release_redacted", {"tier": "[REDACTED]"}),
        ("deny", "destroy", None),
    ],
)
def test_a_person_decides_about_a_held_result(
    make_shop: MakeShop, way: str, word: str, choice: str, expected: Any
) -> None:
    """Until then the starter can read nothing of it, and the starter's owner cannot release it."""
    shop = make_shop()
    shop.call(way)
    shop.complete({"tier": "VIP"})
    shop.decide_output("approve", "release", "rosa")
    assert (shop.read_result(), "VIP" in str(shop.list_readable())) == ("pending", False)
    shop.decide_output(word, choice)
    assert shop.read_result() == expected
    shop.check_evidence()


@both_ways
def test_the_result_is_reviewed_by_the_rule_of_the_last_action(make_shop: MakeShop, way: str) -> None:
    """A field that the policy removes from an action's output does not get out through a workflow."""
    policy = "{ rules: [{ match: { topics: [job.support.send] }, remove: [cost] }], default: {} }"
    shop = make_shop(**{"output-policy.yaml": policy})
    shop.call(way)
    shop.complete({"cost": 3, "ok": True})
    assert shop.read_result() == {"ok": True}


@both_ways
def test_verify_recomputes_the_review_of_a_result(make_shop: MakeShop, way: str) -> None:
    """A log that says `ALLOW` for a result with an account does not verify."""
    shop = make_shop()
    shop.call(way)
    shop.complete({"paid_to": IBAN})
    records = shop.records()
    for index, record in enumerate(records):
        event: Any = CODEC.decode(record.value)
        if record.topic == "job.results" and getattr(event, "output_safety_decision", "") == "REDACT":
            event.output_safety_decision = "ALLOW"
            records[index] = msgspec.structs.replace(record, value=CODEC.encode(event))
    assert any(fault.topic == "job.results" for fault in shop.verify(records).faults)


@both_ways
@pytest.mark.parametrize("when", ["running", "held", "released", "redacted"])
@pytest.mark.parametrize("what", ["job", "workflow"])
def test_a_run_ends_and_verifies_after_an_erasure(make_shop: MakeShop, way: str, when: str, what: str) -> None:
    """Erasing the starter's job or the workflow's keys, at any time, leaves no call without an end."""
    shop = make_shop()
    run_id = shop.call(way)
    if when == "running":
        shop.work(run_id, "find", {"iban": IBAN})
    else:
        shop.complete({"to": IBAN} if when == "redacted" else {"tier": "VIP"})
    if when == "released":
        shop.decide_output("approve", "release")
    shop.erase("call") if what == "job" else shop.erase(agent="workflow/pay")
    if when == "running":
        shop.decide(f"{run_id}/send/1", "approve")
    shop.advance(86_400)
    assert shop.ended(run_id) is not None
    assert way == "trigger" or shop.last("job.decisions", ev.Closed).job_id == "call"
    shop.check_evidence()


def test_a_repeated_intent_or_grant_starts_no_second_run(make_shop: MakeShop) -> None:
    """One job is one run."""
    shop = make_shop()
    shop.call()
    shop.submit("call", TOOL)
    grant = shop.log.records("workflow.replies")[0]
    shop.log.produce(grant.topic, grant.key, grant.value, grant.headers)
    shop.run()
    assert len(shop.events("workflow.runs", ev.RunStarted)) == 1


def test_only_the_gate_can_start_a_called_run(make_shop: MakeShop) -> None:
    """Neither a Kafka password nor an agent's key is enough, and a trigger cannot take such a run's id in advance."""
    shop = make_shop()
    shop.call()
    grant = shop.last("workflow.replies", ev.RunGranted)
    shop.write_unsigned("workflow.replies", "run-call-1", grant)
    shop.signed(agent_key("deployer"), "workflow.replies", "run-call-2", grant)
    shop.begin("run-call-3", "pay.wanted")
    codes = sorted(refused.code for refused in shop.events("workflow.runs", ev.Refused))
    assert (codes, len(shop.events("workflow.runs", ev.RunStarted))) == (["malformed", *["wrong_signer"] * 2], 1)


def test_a_worker_cannot_report_the_result_of_a_run(make_shop: MakeShop) -> None:
    """The run's id is public, so naming it as the worker must not be enough."""
    shop = make_shop()
    run_id = shop.call()
    grant: Any = msgspec.structs.replace(
        shop.grants(f"{run_id}/find/1")[0],
        **{name: getattr(shop.last("workflow.replies", ev.RunGranted), name) for name in ("job_id", "agent_id")},
        grant_id=shop.last("workflow.replies", ev.RunGranted).grant_id,
    )
    shop.finish(grant, worker=run_id)
    assert (shop.read_result(), shop.last("job.results", ev.Refused).code) == ("pending", "wrong_signer")


def test_a_worker_cannot_choose_the_rule_for_its_output(make_shop: MakeShop) -> None:
    """Only the workflow engine can send a `RunOutput`, with or without a job."""
    shop = make_shop()
    shop.call("trigger")
    shop.complete({})
    forged = msgspec.structs.replace(shop.last("job.starts", ev.RunOutput), job_id="other/result")
    shop.write_unsigned("job.starts", forged.agent_id, forged)  # it gets the signature of a pool
    shop.run()
    assert shop.last("job.results", ev.Refused).code == "wrong_signer"
    assert len(shop.events("job.results", ev.RunOutputReviewed)) == 1


def test_the_gate_denies_an_agent_or_a_workflow_that_may_not_call_it(make_shop: MakeShop) -> None:
    """`agents` applies to a call as it does to a trigger, and workflows cannot call each other without end."""
    loop = "{ name: loop, trigger: loop, steps: { again: { type: action, topic: job.workflow.loop } } }"
    shop = make_shop(**{"loop.yaml": loop})
    shop.submit("other", TOOL, agent="other")
    shop.submit("loop", "job.workflow.loop")
    denied = [one.agent_id for one in shop.events("job.decisions", ev.Decision) if one.decision == "DENY"]
    assert (denied, len(shop.events("workflow.runs", ev.RunStarted))) == (["other", "workflow/loop"], 1)
    shop.check_evidence()


def test_the_steps_are_bound_by_the_calling_job(make_shop: MakeShop) -> None:
    """They have its constraints, and its agent and the agents before it as their ancestors."""
    rule = "{ id: few, match: { topics: [%s] }, decision: allow_with_constraints, constraints: { max_amount_usd: 5 } }"
    shop = make_shop(**{"safety-policy.yaml": f"rules: [{rule % TOOL}]"})
    shop.submit("plan", "job.support.plan", agent="other")
    shop.submit("call", TOOL, parents=["job:other/plan"])
    granted = shop.last("job.decisions", ev.Granted)
    assert (granted.agent_id, json.loads(granted.constraints)["max_amount_usd"]) == ("workflow/pay", 5)
    assert [ancestor.agent_id for ancestor in granted.ancestors] == ["deployer", "other"]
    shop.check_evidence()


def test_an_action_for_all_topics_does_not_hand_a_workflow_to_its_agent(make_shop: MakeShop) -> None:
    """The engine runs the job, whatever `run_by` says."""
    shop = make_shop(**{"actions.yaml": "actions: [{ topics: ['job.*'], run_by: agent, retry: safe }]"})
    shop.call()
    decision = shop.events("job.decisions", ev.Decision)[0]
    assert (decision.pool, decision.retry_safe) == ("workflow-engine", False)


def test_a_cancellation_stops_a_run_unless_a_worker_has_its_step(make_shop: MakeShop) -> None:
    """The first cancellation comes while `find` is granted, and the second while people are asked."""
    shop = make_shop()
    run_id = shop.call()
    shop.withdraw("call")
    shop.work(run_id, "find", {})
    assert shop.ended(run_id) is None
    shop.withdraw("call")
    assert shop.read_result()["error"]["type"] == "RunCancelled"
    shop.decide(f"{run_id}/send/1", "approve")
    assert not shop.grants(f"{run_id}/send/1")
    shop.check_evidence()


def test_a_denied_run_fails_its_job_once_and_without_the_reason(make_shop: MakeShop) -> None:
    """The model is told not to try again, and an operator's retry cannot give the job a second result."""
    shop = make_shop()
    run_id = shop.call()
    shop.work(run_id, "find", {})
    shop.decide(f"{run_id}/send/1", "deny", reason="the limit is 100")
    error = shop.read_result()["error"]
    assert (error["type"], "Do not try it again" in error["message"], "100" in str(error)) == ("RunDenied", True, False)
    assert shop.last("job.decisions", ev.Closed).outcome == "failed"
    shop.send_run_command(run_id, "retry", step="sign")
    assert shop.last("workflow.runs", ev.Refused).code == "not_now"
    shop.check_evidence()


def test_a_payload_that_is_no_object_ends_the_job_as_not_run(make_shop: MakeShop) -> None:
    """The job does not wait for a run that never starts."""
    shop = make_shop()
    shop.submit("call", TOOL, b"[1]")
    assert shop.read_result()["error"]["type"] == "NotRun"
    shop.check_evidence()


def test_a_bug_at_the_start_of_a_run_ends_the_job(make_shop: MakeShop, monkeypatch: pytest.MonkeyPatch) -> None:
    """The grant becomes a dead letter, and the caller is told that nothing has run."""
    shop = make_shop()
    monkeypatch.setattr(engine, "new_run", None)
    shop.submit("call", TOOL)
    assert shop.read_result()["error"]["type"] == "NotRun"


def test_the_job_of_a_run_that_waits_for_months_is_not_lost(make_shop: MakeShop) -> None:
    """The engine renews the job's lease, so nobody is asked to start the workflow a second time."""
    shop = make_shop()
    run_id = shop.call()
    shop.send_run_command(run_id, "pause")
    shop.work(run_id, "find", {})
    for _ in range(7):
        shop.advance(10 * 86_400)
    assert not shop.events("job.results", ev.AttemptEnded)
    shop.send_run_command(run_id, "resume")
    shop.decide(f"{run_id}/send/1", "approve")
    shop.work(run_id, "send", {"ok": True})
    assert shop.read_result() == {"ok": True}
    shop.check_evidence()


def test_the_test_kit_calls_a_workflow_with_submit() -> None:
    """The job has the request of the run's approval, and then the run's result."""
    rules = "rules: [{ id: all, match: { topics: ['job.*'] }, decision: allow }]"
    gate = Gate({"pay.yaml": FILES["pay.yaml"], "rules.yaml": rules}, agents=["deployer"], reviewers=["ken"])
    gate.handles("job.support.*")(lambda _: {"ok": True})
    job = gate.submit(TOOL, {})
    assert job.state == "running"
    gate.approve(job, by="ken")
    assert (job.outcome, job.result) == ("succeeded", {"ok": True})


def test_the_engines_key_cannot_answer_for_a_scanner() -> None:
    """It may write to the workers' Kafka topic, but is no worker's key."""
    assert (may_answer_for("pool/default", "default"), may_answer_for(ENGINE.key_id, "default")) == (True, False)
