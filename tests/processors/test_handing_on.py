"""A job that was handed on is bound by the agents before it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.clients.stops import StopFold
from sluicegate.grants.authority import describe_revocation, get_grant_scope
from sluicegate.policies.people.offers import is_barred
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.base import chains, requests
from sluicegate.processors.clickhouse.tables import get_tables, to_stored_body
from sluicegate.processors.gate import earlier_agents
from sluicegate.schemas import events as ev
from sluicegate.worker.handlers import name_conversation
from tests.support.policies.audits import correct, find
from tests.support.worlds.chain_world import (
    APPROVAL,
    FLOW,
    OWNERS,
    PAYMENT,
    WAIT,
    WAYS,
    ChainWorld,
    agents,
    flow,
    levels,
)
from tests.support.worlds.erasure_world import make_erasure_world
from tests.support.worlds.finance_world import OFFICE, ask, staff


@pytest.mark.parametrize("way", WAYS)
def test_the_level_owner_user_and_denials_of_an_earlier_agent_bind(way: str) -> None:
    """A demoted agent cannot pay through others, and a denial stands only for its own call and conversation."""
    world = ChainWorld()
    world.decide(world.pay(70, agent="planner", correlation_id="chat", ask=ev.Ask(reason="")), "deny")
    assert world.decision(world.hand_on(way, 70, correlation_id="chat")).decision == "DENY"
    assert world.grants(world.hand_on(way, 70, correlation_id="other"))
    world.set_level("planner", 0)
    job_id = world.hand_on(way, on_behalf_of="tess", correlation_id="chat")
    assert world.approve(job_id, "mona", "tess", "carl") == [0, 0, 1]
    world.check_evidence()


@pytest.mark.parametrize("way", ["broker", "run"])
def test_commands_for_an_earlier_agent_reach_a_granted_job(way: str) -> None:
    """Workers see the pause, the stop and the revocation, and the report of the stop waits for the job."""
    world, fold = ChainWorld(), StopFold()
    (running,), (waiting,) = (world.grants(world.hand_on(way)) for _ in range(2))
    world.start(running)
    world.command("stop", "agent:planner")
    assert world.state().find_pause(*get_grant_scope(waiting))
    assert world.state().find_stops_after(running.control_offset, *get_grant_scope(running))
    fold.apply(world.last("job.results", ev.AttemptStarted))
    assert not fold.build_report("", "agent:planner").all_ended
    world.command("revoke", "agent:planner")
    assert describe_revocation(waiting, world.state())


def test_a_paused_job_is_judged_at_the_level_after_the_pause() -> None:
    """The gate asks about the earlier agents again whenever it judges."""
    world = ChainWorld()
    world.command("pause", "agent:planner")
    job_id = world.hand_on("broker")
    world.set_level("planner", 0)
    world.command("resume", "agent:planner")
    world.advance_ms(3_000)
    assert world.list_open() == [job_id]
    world.check_evidence()


def test_a_parent_that_has_not_looked_up_its_own_parents_hides_nobody() -> None:
    """The broker's job was paused before the gate had asked about the planner."""
    world = ChainWorld()
    world.set_level("planner", 0)
    world.command("pause", "topic:job.plan")
    assert world.approve(world.hand_on("broker"), "mona", "tom", "carl") == [0, 0, 1]
    world.check_evidence()


def test_a_subworkflow_is_bound_by_the_workflow_around_it() -> None:
    """Otherwise a demoted workflow would pay through another one."""
    world = ChainWorld(flow=flow({"type": "subworkflow", "workflow": "inner"}))
    world.set_level(FLOW, 0)
    assert [f"{world.begin()}/s0.s0/1"] == world.list_open()


def test_the_parents_of_a_run_bind_its_own_requests() -> None:
    """These requests do not pass the gate."""
    world = ChainWorld(flow=flow(APPROVAL, WAIT, PAYMENT))
    world.hand_on("run-with-parent", on_behalf_of="tess")
    assert world.try_approvers(*world.list_open(), "mona", "tess", "tom", "carl") == ["carl"]


@pytest.mark.parametrize(("way", "decision"), [("run", "DENY"), ("parent", "REQUIRE_APPROVAL")])
def test_only_a_run_hands_a_denial_back(way: str, decision: str) -> None:
    """Anybody can name a parent, so that must not restrict the parent's agent."""
    world = ChainWorld(limits=[ask("all")])
    world.decide(world.hand_on(way, correlation_id="chat"), "deny")
    assert world.decision(world.pay(50, agent="planner", correlation_id="chat")).decision == decision
    world.check_evidence()


def test_a_denial_without_a_conversation_needs_a_reviewer_once() -> None:
    """The workflow would be allowed to pay. The reviewer sees the denial, and an approval lifts it."""
    world = ChainWorld()
    world.decide(world.pay(50, agent="planner", ask=ev.Ask(reason="")), "deny")
    job_id = world.hand_on("run")
    assert [call.outcome for call in world.request(job_id).identical_calls] == ["denied"]
    assert world.approve(job_id, "cleo") == [1]
    assert world.grants(world.hand_on("run"))
    world.check_evidence()


def test_naming_a_parent_tells_the_agent_nothing() -> None:
    """Agents can read the gate's journal. With the planner's hash of its call, the payer could test guesses."""
    world = ChainWorld(limits=[ask("all")])
    world.approve(world.hand_on("parent", on_behalf_of="secret-user"), "carl")
    question = world.events("approval.requests", ev.Relay)[0].question
    journal = b"".join(record.value for record in world.log.records("job.decisions") if record.key == b"payer")
    assert question is not None
    assert [text.encode() in journal for text in ("planner", question.call_hash)] == [True, False]
    assert "secret-user" not in repr(world.last("job.decisions", ev.Decision)), "the agent API passes decisions on"


@pytest.mark.parametrize("way", ["parent", "run"])
def test_no_earlier_owner_or_user_releases_a_held_output(way: str) -> None:
    """Tess could otherwise read and release what output review keeps from her."""
    world = ChainWorld()
    (grant,) = world.grants(world.hand_on(way, on_behalf_of="tess"))
    world.start(grant)
    world.finish(grant, b'{"key": "AKIAQ7R2M4XK9TWB3ZND"}')
    request = world.request(grant.job_id)
    assert request.kind == "output"
    assert [is_barred(request, person) for person in ("mona", "tess", "carl")] == [True, True, False]


def test_two_agents_that_start_one_workflow_share_no_kept_process() -> None:
    """Both name the same conversation, and all their jobs have the workflow as their agent."""
    world = ChainWorld()
    jobs = [world.hand_on("run", agent=agent, correlation_id="chat") for agent in ("planner", "planner", "broker")]
    first, second, other = (name_conversation(*world.grants(job_id)) for job_id in jobs)
    assert first == second != other


@pytest.mark.parametrize(("way", "approvers"), [("parent", []), ("run", ["bea"])])
def test_a_named_parent_makes_nobody_else_eligible(way: str, approvers: list[str]) -> None:
    """The only manager owns the planner. Only a run proves that, so only its request goes on to the board."""
    world = ChainWorld(limits=[ask("all", route="managers")], reviewers=staff(escalates=True))
    assert world.try_approvers(world.hand_on(way), "mona", "bea") == approvers


def test_a_new_policy_changes_what_an_earlier_agent_bars() -> None:
    """Its new owner cannot approve an open request, and its removal ends the job."""
    world = ChainWorld(limits=[ask("all")])
    job_id = world.hand_on("parent")
    world.change(agents=agents(OWNERS | {"planner": "carl"}))
    assert world.try_approvers(job_id, "carl") == []
    world.change(agents=agents({"payer": "bob"}))
    assert world.approve(job_id, "cleo") == [0]
    world.check_evidence()


def test_a_permit_does_not_cover_what_another_agent_hands_on() -> None:
    """The payer's own jobs still use the permit."""
    world = ChainWorld(limits=[ask("all", permit={"uses_max": 5, "lasts_sec": 600, "budget_usd": 900})])
    world.decide(first := world.pay(50, agent="payer"), "approve", permit=world.request(first).permit)
    assert world.grants(world.pay(50, agent="payer", parents=[first]))
    assert world.events("approval.requests", ev.Relay) == []
    assert not world.grants(world.hand_on("parent"))


def test_a_denial_by_an_earlier_level_demotes_nobody() -> None:
    """Otherwise one agent could take a workflow's autonomy away from all others."""
    world = ChainWorld(levels=levels("deny"))
    world.set_level("planner", 0)
    assert world.decision(world.hand_on("run")).decision == "DENY"
    assert world.grants(f"{world.begin(agent='broker')}/s0/1")


def test_a_parent_that_cannot_be_followed_is_not_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    """The job is denied, and the run is refused."""
    world = ChainWorld()
    for names in (["nothing"], ["job:planner/nothing"], ["job:nobody/j"], [f"j{number}" for number in range(40)]):
        assert [rule.id for rule in world.decision(world.pay(5, agent="payer", parents=names)).rules] == [
            "unknown-parent"
        ]
        world.begin(parents=names)
    assert [event.code for event in world.events("workflow.runs", ev.Refused)] == ["unknown_parent"] * 4
    world.check_evidence()
    monkeypatch.setattr(chains, "SEARCHED_AGENTS_MAX", 2)
    assert [world.decision(world.hand_on(way)).decision for way in ("bare-id", "parent")] == ["DENY", "ALLOW"]


def test_the_wait_for_an_answer_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    """A question that makes the step fail does not pause the earlier agent."""
    world = ChainWorld()
    monkeypatch.setattr(earlier_agents, "answer_question", None)
    job_id = world.hand_on("parent")
    world.hand_on("run-with-parent")
    world.wait(1.1)
    assert [one.outcome for one in world.events("job.decisions", ev.Closed) if one.job_id == job_id] == ["expired"]
    assert world.last("workflow.runs", ev.Refused).code == "unknown_parent"
    assert world.grants(world.pay(5, agent="planner"))


def verify_all_ancestors(
    inquiry: chains.Inquiry, chain: chains.Chain, extend: Any = chains.Inquiry.extend
) -> chains.Chain:
    chain = extend(inquiry, chain)
    return replace(chain, ancestors=tuple(replace(one, is_verified=True) for one in chain.ancestors))


@pytest.mark.parametrize(
    ("owner", "name", "forged", "fault"),
    [
        (earlier_agents, "start_chain", lambda *_: chains.NO_CHAIN, "does not name the agents"),
        (CompiledPolicy, "bind_to_earlier", lambda _policy, subject, _agents: subject, "cannot be recomputed"),
        (requests, "find_barred_people", lambda *_: {}, "lets an owner or a user"),
        (chains.Inquiry, "extend", verify_all_ancestors, "as verified"),
    ],
)
def test_a_gate_that_ignores_an_earlier_agent_is_found_out(owner: object, name: str, forged: Any, fault: str) -> None:
    """Both `verify` and the job's proof fail."""
    world = ChainWorld()
    world.set_level("planner", 0)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, forged)
        job_id = world.hand_on("parent")
        if world.list_open():
            world.approve(job_id, "carl")
    assert world.verify().faults
    assert fault in "".join(world.list_proof_faults())


def test_the_log_verifies_without_the_content_or_the_master_key(tmp_path: Path) -> None:
    """The hash in a question to an earlier agent is then taken as recorded."""
    world = make_erasure_world(tmp_path)
    world.submit("plan", "job.crm.read", agent="reader")
    world.submit("j1", "job.crm.read", parents=["job:reader/plan"])
    assert world.grants("j1")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(world, "master", None)
        assert world.verify().faults == []
    world.erase("j1")
    assert world.verify().faults == []


def test_the_nested_records_of_a_chain_fit_into_the_auditors_tables() -> None:
    """Each column can be read, and records inside a list of records become JSON."""
    world = ChainWorld(flow=flow(APPROVAL | {"route": "board"}, WAIT, PAYMENT))
    world.decide(world.pay(50, agent="planner", ask=ev.Ask(reason="")), "deny")
    world.hand_on("parent")
    world.begin()
    values: dict[str, Any] = {}
    for event in (world.last("approval.requests", ev.Relay), world.last("approval.requests", ev.ApprovalRequest)):
        body = to_stored_body(event)
        values |= {column.name: column.read(body) for column in get_tables()[type(event).__name__].columns}
    assert json.loads(values["answer_denials.call"][0])["outcome"] == "denied"
    assert json.loads(values["unlocks.thresholds"][0])[0]["groups"] == ["board"]


def test_the_jobs_of_a_run_count_for_the_promotion_that_would_free_them() -> None:
    """They wait only because of the planner's level. An agent that merely names a parent cannot spoil its record."""
    world = ChainWorld()
    world.set_level("planner", 0)
    world.decide(world.hand_on("run", 10), "deny")
    world.decide(world.hand_on("parent", 20), "deny")
    world.approve(job_id := world.hand_on("run", 30), "carl")
    world.start(grant := world.grants(job_id)[0])
    world.finish(grant)
    scores = [one.score for one in world.events("job.decisions", ev.ScoreChanged) if one.agent_id == "planner"]
    (counts,) = scores[-1].changed_slices
    assert (counts.freed_errors, counts.freed_successes, counts.successes) == (1, 1, 0)
    world.check_evidence()


def test_a_finding_about_a_runs_job_counts_for_the_agent_that_started_it() -> None:
    """Its approval has counted, too. So does the correction of a mistaken finding."""
    world = ChainWorld(
        audit={"audit": {"sampling": {"rate": 1, "strategy": "uniform"}, "routing": {"default": "treasury"}}}
    )
    world.set_level("planner", 0)
    world.approve(job_id := world.hand_on("run", 30), "carl")
    world.start(grant := world.grants(job_id)[0])
    world.finish(grant)

    def count() -> tuple[int, int, int]:
        scores = [one.score for one in world.events("job.decisions", ev.ScoreChanged) if one.agent_id == "planner"]
        return scores[-1].changed_slices[-1].freed_errors, scores[-1].level_errors, scores[-1].labelled_correct

    assert count() == (0, 0, 1)
    find(world, job_id, "harmful", "tess")
    assert count() == (1, 1, 0)
    for person in ("tess", "tom"):
        correct(world, job_id, "correct", person)
    assert count() == (0, 0, 1)
    world.check_evidence()


def test_the_denial_of_a_run_stands_in_the_conversation_of_its_parent() -> None:
    """The run names no conversation of its own."""
    world = ChainWorld(limits=[ask("all")])
    world.decide(world.hand_on("run", parents=[world.plan(correlation_id="chat")]), "deny")
    assert world.decision(world.pay(50, agent="planner", correlation_id="chat")).decision == "DENY"


def test_a_window_that_closes_during_a_pause_demotes_nobody() -> None:
    """The payment was allowed when the agent asked."""
    world = ChainWorld(bundle={"between": {"office": OFFICE}}, hours=[{"match": {"office": False}, "decision": "deny"}])
    world.command("pause", "everything")
    job_id = world.pay(50, agent="planner")
    world.wait(8)
    world.command("resume", "everything")
    world.advance_ms(3_000)
    assert world.decision(job_id).decision == "DENY"
    assert "demoted" not in [one.change for one in world.events("agent.autonomy", ev.LevelChanged)]
