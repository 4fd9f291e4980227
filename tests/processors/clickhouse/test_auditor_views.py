"""`jobs`, `verdicts`, `approvers` and `reconciliation`, over what the real steps write."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.ddl import FREE_TEXT_LISTS, FREE_TEXTS
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.events import Decision
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.fixtures.clickhouse import project, rows
from tests.support.many_agents import build_agents, with_agents
from tests.support.worlds.erasure_world import FILES, RULES, ErasureWorld, make_erasure_world, make_quarantined_job, pay
from tests.support.worlds.login_world import LoginWorld, reviewers
from tests.support.worlds.several_grants import build_several_grants
from tests.support.worlds.world import World, agent_key, policy_files

pytestmark = pytest.mark.smoke

DAY_MS: Final = 86_400_000


@pytest.fixture
def world(tmp_path: Path) -> ErasureWorld:
    return make_erasure_world(tmp_path, references={"order": "order", "line": "lines[*].id"})


def ask(world: Any, audit_store: AuditStore, sql: str) -> list[list[Any]]:
    project(audit_store, world.records())
    return rows(audit_store, sql)


def test_a_job_that_was_judged_twice_is_one_row(world: ErasureWorld, audit_store: AuditStore) -> None:
    """Its amount is the edited one. The same id of another agent is another job."""
    pay(world, "j1", amount=800)
    sealed = world.keys.seal(b'{"amount":140}', bytes(16), world.request("j1").payload.key_id)
    world.decide("j1", "approve", edits=sealed, edited=["amount"])
    world.start(grant := world.grants("j1")[-1])
    world.finish(grant)
    world.submit("j1", "job.pay.out", b'{"amount":7,"final":true}', agent="other")
    assert [event.agent_id for event in world.events("job.decisions", Decision)].count("deployer") == 2
    columns = "agent_id, topic, decision, amount_usd, approvers, allowed_by, outcome, output_review, run_by, was_edited"
    times = "submitted_at <= granted_at AND granted_at <= started_at AND started_at <= ended_at"
    assert ask(world, audit_store, f"SELECT {columns}, {times} FROM jobs WHERE job_id = 'j1' ORDER BY agent_id") == [
        [
            "deployer",
            "job.pay.out",
            "REQUIRE_APPROVAL",
            140,
            ["ken"],
            "people",
            "succeeded",
            "ALLOW",
            "worker",
            True,
            1,
        ],
        ["other", "job.pay.out", "DENY", 7, [], "", "denied", "", "worker", False, None],
    ]
    timeline = "SELECT DISTINCT agent_id FROM job_timeline WHERE type LIKE 'Verdict%'"
    assert rows(audit_store, timeline) == [["deployer"]]


def test_an_output_that_is_still_held_shows_as_held(world: ErasureWorld, audit_store: AuditStore) -> None:
    """It has no result yet."""
    make_quarantined_job(world)
    assert ask(world, audit_store, "SELECT outcome, output_review FROM jobs") == [["open", "QUARANTINE"]]


def test_a_later_approval_does_not_hide_why_a_lost_attempt_ran(audit_store: AuditStore) -> None:
    """A grant that lapsed has let nothing run, so the next one counts. The web UI shows the same."""
    assert ask(build_several_grants(), audit_store, "SELECT job_id, asks, allowed_by, basis FROM jobs ORDER BY 1") == [
        ["both", "reviewers", "people", ["reviewers"]],
        ["freed", "reviewers", "people", ["reviewers"]],
        ["lapsed", "reviewers", "people", ["policy", "reviewers"]],
        ["lost", "reviewers", "policy", ["policy", "reviewers"]],
        ["timeout", "reviewers", "timeout", ["reviewers", "timeout"]],
    ]


def test_a_job_that_ran_only_because_of_observe_mode_says_so(audit_store: AuditStore) -> None:
    """Amounts add up exactly."""
    observed = yaml.safe_dump(RULES | {"mode": "observe"})
    allow = "rules: [{id: any, match: {topics: [job.pay.out]}, decision: allow, reason: for now}]"
    world = World(policy_files(**FILES | {"pay.yaml": observed, "open.yaml": allow}))
    for job_id, amount in (("j1", b"0.1"), ("j2", b"0.2")):
        world.submit(job_id, "job.pay.out", b'{"final":true,"amount":%s}' % amount)
    sql = "SELECT allowed_by, observed_decision, toString(sum(amount_usd)) FROM jobs GROUP BY ALL"
    assert ask(world, audit_store, sql) == [["observe", "DENY", "0.3"]]


def test_jobs_that_never_ran_are_there_too(world: ErasureWorld, audit_store: AuditStore) -> None:
    """One that a person denied, one that its agent withdrew, and one that is paused and was never judged."""
    pay(world, "denied")
    world.decide("denied", "deny")
    pay(world, "withdrawn")
    world.withdraw("withdrawn")
    world.command("pause", "agent:deployer")
    pay(world, "paused")
    sql = "SELECT job_id, topic, decision, approvers, outcome, started_at, ended_at IS NULL FROM jobs ORDER BY job_id"
    assert ask(world, audit_store, sql) == [
        ["denied", "job.pay.out", "REQUIRE_APPROVAL", [], "denied", None, 0],
        ["paused", "job.pay.out", "", [], "open", None, 1],
        ["withdrawn", "job.pay.out", "REQUIRE_APPROVAL", [], "withdrawn", None, 0],
    ]


def test_a_forged_verdict_is_no_verdict(world: ErasureWorld, audit_store: AuditStore) -> None:
    """Nor is that of the agent's owner. The forgery is an incident."""
    pay(world)
    world.signed(Ed25519Signer("person/ken", b"x" * 32), "approval.verdicts", "desk", world.verdict("j1", "approve"))
    world.decide("j1", "approve", "rosa")
    world.decide("j1", "deny", "mia")
    sql = "SELECT approver_id, verdict, agent_owner, request_outcome FROM verdicts"
    assert ask(world, audit_store, sql) == [["mia", "deny", "rosa", "denied"]]
    assert rows(audit_store, "SELECT kind FROM all_incidents") == [["bad_signature"]]


def test_references_find_jobs_and_outlast_an_erasure(world: ErasureWorld, audit_store: AuditStore) -> None:
    """What does not look like an id, such as an address or a sentence, is not recorded."""
    pay(world, "j1", order="A-1001", lines=[{"id": 7}, {"id": "ann@example.com"}, {"id": True}, {}])
    pay(world, "j2", order="A-1001")
    pay(world, "j3", order="approved by the CFO")
    world.erase("j1")
    assert ask(world, audit_store, "SELECT job_id, references FROM jobs ORDER BY job_id") == [
        ["j1", ["line:7", "order:A-1001"]],
        ["j2", ["order:A-1001"]],
        ["j3", []],
    ]
    assert rows(audit_store, "SELECT count() FROM jobs WHERE has(references, 'order:A-1001')") == [[2]]
    assert world.verify().faults == []


def test_every_intent_is_accounted_for(world: ErasureWorld, audit_store: AuditStore) -> None:
    """A withdrawal is no intent. One that the gate has not read yet is unanswered."""
    pay(world, "j1")
    pay(world, "j1")
    pay(world, "j1", amount=5)
    world.withdraw("j1")
    world.log.produce("job.intents", b"deployer", b"no event")
    world.run()
    world.signed(agent_key("deployer"), "job.intents", "deployer", world.intent("late", "job.pay.out"))
    sql = "SELECT agent_id, intents, jobs, repeated, refused, unanswered FROM reconciliation"
    assert ask(world, audit_store, sql) == [["deployer", 5, 1, 1, 2, 1]]


def test_the_approvers_of_a_policy_in_parts_are_listed(audit_store: AuditStore) -> None:
    """With many agents, `reviewers.yaml` is in another record than the snapshot that is activated."""
    world = World(with_agents(policy_files(), build_agents(120)))
    world.acknowledge()
    assert ask(world, audit_store, "SELECT person FROM approvers ORDER BY person") == [["ken"], ["mia"], ["rosa"]]


def test_who_could_approve_at_a_time(audit_store: AuditStore) -> None:
    """By the policy of that time, by a login while it is valid, and for somebody else."""
    world = LoginWorld()
    world.acknowledge()
    began_ms = world.log.clock_ms
    world.log_in("u-zoe", "treasury")
    world.log_in("u-ann")
    world.log_in("u-reader", "audit")
    world.log_in("u-stranger")
    world.own_keys = True
    assert world.duty("delegate", "dan", to="fay", until_ms=began_ms + 3_600_000) is None
    world.log.advance(DAY_MS)
    changed = json.loads(json.dumps(reviewers()).replace('["cleo", "dan"]', '["cleo"]'))
    world.change(changed)
    world.acknowledge()
    project(audit_store, world.records())

    def list_rights(at_ms: int) -> dict[str, list[Any]]:
        is_valid = f"fromUnixTimestamp64Milli({at_ms}) BETWEEN valid_from AND valid_until"
        sql = f"SELECT person, source, queues, stands_in_for FROM approvers WHERE {is_valid}"
        return {f"{person} {source}": rest for person, source, *rest in rows(audit_store, sql)}

    first, second = list_rights(began_ms + 60_000), list_rights(began_ms + DAY_MS + 60_000)
    always = {f"{name} policy" for name in ("bob", "cleo", "dan", "eva", "fay")}
    assert first.keys() == always | {"ann login", "u-zoe login", "fay delegation"}
    assert second.keys() == always
    assert (first["u-zoe login"], first["fay delegation"]) == ([["finance-approvers"], ""], [[], "dan"])
    assert "security-approvers" in set(first["dan policy"][0]) - set(second["dan policy"][0])
    for name in always:
        person = name.partition(" ")[0]
        assert second[name][0] == sorted(q for q in changed["queues"] if world.terms().can_serve(person, q))


def test_the_views_escape_formulas_and_the_tables_keep_the_exact_text(audit_store: AuditStore) -> None:
    """A company's own server has no endpoint of ours in front of it. `verify` compares the tables with the log."""
    world, names = World(), ["=A1", "+A1", "-A1", "@A1", "a;=A1", "-5", "a-b"]
    for name in names:
        world.submit(name, "job.crm.read", on_behalf_of=name)
    world.submit("\t=refused", "job.crm.read")
    escaped = ["'=A1", "'+A1", "'-A1", "'@A1", "a;'=A1", "-5", "a-b"]
    found = ask(world, audit_store, "SELECT job_id, on_behalf_of FROM jobs")
    assert sorted(found) == sorted([name, name] for name in escaped)
    timeline = audit_store.read("SELECT job_id, body FROM job_timeline").rows
    assert {job_id for job_id, body in timeline if json.loads(body)} >= {*escaped, "'\t'=refused"}
    exact = audit_store.read("SELECT on_behalf_of FROM decisions", raw=True).rows
    assert sorted(exact) == sorted([name] for name in names)
    assert {row[0] for row in AuditQueries(audit_store).get_timeline("-A1").rows} == {"-A1"}


def test_every_text_column_of_the_views_is_escaped_or_ours(audit_store: AuditStore) -> None:
    """A new column must be added to `FREE_TEXTS`, unless only our code or the names in a policy fill it."""
    ours = """allowed_by found_by stands_in_for finding change probability observed_decision hash output_review decision
    asks basis amount_from looked_up looked_up_from
    request_outcome run_by agent_owner log_topic type verdict severity queues codes approvers rules signed_off_by
    roles queue flaw source_id"""
    sql = "SELECT name FROM system.columns WHERE database = currentDatabase() AND type LIKE '%String%'"
    assert {name for (name,) in audit_store.read(sql).rows} - {*FREE_TEXTS, *FREE_TEXT_LISTS} == set(ours.split())
