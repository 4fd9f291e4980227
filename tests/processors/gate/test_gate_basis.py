"""A decision says who is asked, and a grant says why the job may run. Neither can be misstated in a log or a proof."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from sluicegate.clients.jobs.outcomes import Handle, JobFold
from sluicegate.processors.gate import grant
from sluicegate.schemas import events as ev
from tests.support.worlds.permit_world import PermitWorld
from tests.support.worlds.several_grants import build_several_grants
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import CODEC, PEOPLE, policy_files

ASKED = {
    "policy": "nobody",
    "observe": "nobody",
    "emergency": "nobody",
    "reviewers": "reviewers",
    "timeout": "reviewers",
    "permit": "nobody",
    "user": "user",
    "user_permit": "nobody",
}


def grant_on(basis: str) -> PermitWorld:
    """Return a world whose last job was granted on this basis."""
    rule: dict[str, Any] = {"match": {"topics": ["job.shop.*"]}, "decision": "require_approval", "user_confirms": True}
    if basis == "policy":
        rule = {"match": rule["match"], "decision": "allow"}
    if basis == "timeout":
        rule |= {"tier": "low", "on_timeout": "approve", "timeout_sec": 60}
    people = yaml.safe_load(policy_files()["reviewers.yaml"])
    people["people"][0]["roles"] = ["commander"]
    settings = {"permits": {"ask_once": True}, "break_glass": {"role": "commander", "max_sec": 60}}
    documents = {
        "shop": {"rules": [rule]},
        "actions": {"actions": [{"topics": ["job.shop.*"], "run_by": "agent"}]},
        "bundle": {**settings, "mode": "observe" if basis == "observe" else "enforce"},
        "reviewers": people,
    }
    world = PermitWorld(policy_files() | {f"{name}.yaml": yaml.safe_dump(one) for name, one in documents.items()})
    if basis == "emergency":
        fields: dict[str, Any] = {"by": "person/ken", "reason": "fire", "until_ms": world.log.clock_ms + 60_000}
        command = ev.Command(command_id="g1", kind="break_glass", scope="everything", **fields)
        world.signed(PEOPLE["ken"], "control.commands", "everything", command)
    world.call("shop.label", {}, correlation_id="chat", user_can_confirm=basis.startswith("user"))
    if basis.startswith("user"):
        world.answer("confirmed")
    elif basis in ("reviewers", "permit"):
        world.decide("j1", "approve", permit=world.request("j1").conversation_permit)
    elif basis == "timeout":
        world.advance(61)
    if basis.endswith("permit"):
        world.call("shop.label", {}, correlation_id="chat")
    return world


def list_proof_faults(world: PermitWorld, records: Any = None) -> list[str]:
    with closing(SignedLog(world, records)) as log:
        return log.check(world.job_id).faults


@pytest.mark.parametrize("basis", ASKED)
def test_the_log_says_who_was_asked_and_why_the_job_may_run(basis: str) -> None:
    """The worker's copy of the grant says the same, and the proof checker derives the same."""
    world = grant_on(basis)
    granted = world.last("job.decisions", ev.Granted)
    assert (world.get_decision().asks, [entry.kind for entry in granted.basis]) == (ASKED[basis], [basis])
    assert world.grants(world.job_id, "agent-itself")[-1].basis == granted.basis
    assert (world.verify().faults, list_proof_faults(world)) == ([], [])


@pytest.mark.parametrize("basis", ASKED)
def test_a_false_basis_is_found(basis: str) -> None:
    """A dishonest gate presents a grant as a person's approval, or a person's approval as routine."""
    honest, kind = grant.list_basis, "policy" if basis == "reviewers" else "reviewers"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(grant, "list_basis", lambda job: [replace(entry, kind=kind) for entry in honest(job)])
        world = grant_on(basis)
    assert not world.verify().clean
    assert "false statement about its basis" in " ".join(list_proof_faults(world))


@pytest.mark.parametrize(("basis", "asks"), [("permit", "reviewers"), ("reviewers", "nobody"), ("reviewers", "model")])
def test_a_false_statement_about_who_was_asked_is_found(basis: str, asks: str) -> None:
    """The operator changes the decision, and signs a new tree over it."""
    world = grant_on(basis)
    true, false = CODEC.encode(world.get_decision()), CODEC.encode(replace(world.get_decision(), asks=asks))
    records = [replace(record, value=false) if record.value == true else record for record in world.records()]
    assert not world.verify(records).clean
    assert list_proof_faults(world, records)


def test_a_proof_names_an_approval_that_the_policy_no_longer_needs() -> None:
    """It used to say that the policy alone had allowed the job, while the grant named reviewers."""
    with closing(SignedLog(build_several_grants())) as log:
        assert [log.check(job_id).faults for job_id in ("lost", "lapsed", "both", "timeout", "freed")] == [[]] * 5
        assert "attempt 1 was granted after the approval, and then also by the policy" in log.check("freed").checked


def test_the_answer_to_a_retry_says_who_was_asked() -> None:
    """Otherwise a job under a permit would look like one that waits for reviewers."""
    world = PermitWorld()
    for _ in range(2):
        world.submit("j1", "job.deploy.prod")
    assert world.last("job.decisions", ev.Repeated).asks == "reviewers"


@pytest.mark.parametrize("is_retry", [False, True])
def test_an_agent_is_told_the_same_as_an_auditor(is_retry: bool) -> None:
    """The last decision about `freed` has asked nobody. An agent that retries reads only the answer to its retry."""
    world, found = build_several_grants(), []
    for job_id in ("freed", "lost", "timeout"):
        handle = Handle.of_job("deployer", job_id)
        if is_retry:
            world.submit(job_id, "job.pay.out")
            retry = world.log.records("job.intents")[-1]
            handle = handle.at(retry.partition, retry.offset)
        job = JobFold(handle)
        for event in reversed(world.events("job.decisions", ev.Repeated if is_retry else ev.Event)):
            job.apply(event)
        assert job.judged is not None
        found.append((job.judged.asks, job.submission.view.basis))
    bases = [("reviewers",), ("policy", "reviewers"), ("reviewers", "timeout")]
    assert found == [("reviewers", basis) for basis in bases]
