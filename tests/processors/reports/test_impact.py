"""What a new bundle would have done to the log: the facts the gate would have had, what widens, what is skipped."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml

from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.processors.reports.impact import ImpactReport
from sluicegate.processors.reports.replay import (
    ERASED,
    INTENT_DELETED_REASON,
    REQUIRED_TOPICS,
    SEALED,
    compute_history_ms,
    compute_log_impact,
)
from sluicegate.schemas.events import Ask, Command, Decision, Incident, Intent
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from tests.support.worlds.world import CODEC, OPERATOR, PEOPLE, TENANT, World, policy_files

HOUR_MS = 3_600_000
ACTIONS = {
    "actions": [
        {
            "topics": ["job.support.*"],
            "facts": {"amount_usd": "order.total_usd"},
            "retry_identity": ["order.id"],
            "target": "order.id",
        }
    ]
}
PASS = 'rules: [{ id: pass, match: { topics: ["*"] }, decision: allow }]\n'
ASK = 'rules: [{ id: ask, match: { topics: ["*"] }, decision: require_approval }]\n'
DENY = 'rules: [{ id: never, match: { topics: ["*"] }, decision: deny }]\n'
LARGE = """
rules:
  - { id: large, match: { topics: ["*"], amount_usd_above: 100 }, decision: require_approval }
  - { id: pass, match: { topics: ["*"] }, decision: allow }
"""
SPLIT = """
rules:
  - { id: split, match: { topics: ["*"], amount_usd_24h_above: 100 }, decision: require_approval }
  - { id: pass, match: { topics: ["*"] }, decision: allow }
"""
CAPPED = """
rules: [{ id: cap, match: { topics: ["*"] }, decision: allow_with_constraints, constraints: { %s } }]
"""


def files(rules: str, **extra: str) -> dict[str, str]:
    """Actions with facts, the world's agents and people, and one layer."""
    base = policy_files()
    del base["safety-policy.yaml"]
    named = {f"{name}.yaml": text for name, text in extra.items()}
    return {**base, "actions.yaml": yaml.safe_dump(ACTIONS), "layer.yaml": rules, **named}


def policy(rules: str, **extra: str) -> CompiledPolicy:
    return compile_bundle(parse_bundle(files(rules, **extra)))


def impact(world: World, rules: str, **extra: str) -> ImpactReport:
    return impact_since(world, 0, rules, **extra)


def impact_since(world: World, since_ms: int, rules: str, **extra: str) -> ImpactReport:
    read = [record for record in world.records() if record.topic in REQUIRED_TOPICS]
    return compute_log_impact(read, CODEC, policy(rules, **extra), since_ms)


def refund(world: World, job: str, amount: Any = 20, order: str = "", **fields: Any) -> Intent:
    payload = {"order": {"id": order or job, "total_usd": amount}}
    return world.submit(job, fields.pop("topic", "job.support.refund"), json.dumps(payload).encode(), **fields)


def done(world: World, job: str, **changes: Any) -> None:
    grant = world.grants(job)[-1]
    world.start(grant)
    world.finish(grant, **changes)


@pytest.mark.parametrize(("condition", "days"), [("amount_usd_30d_above: 30", 29), ("first_time_action: false", 89)])
def test_the_history_of_a_policy_covers_every_job_that_can_change_a_decision(condition: str, days: int) -> None:
    """`policy impact --since` reads only that much of the log, and must give the same report as with all of it."""
    rules = f'rules: [{{ id: again, match: {{ topics: ["*"], {condition} }}, decision: deny }}]'
    world = World(files(PASS))
    for job, pause_days in (("forgotten", 200), ("earlier", days), ("now", 0)):
        since_ms = world.log.clock_ms
        refund(world, job)
        done(world, job)
        world.advance(pause_days * 86_400)
    history_ms = compute_history_ms(policy(rules))
    assert history_ms is not None
    recent = [record for record in world.records() if record.timestamp_ms >= since_ms - history_ms]
    report = compute_log_impact(recent, CODEC, policy(rules), since_ms)
    assert len(recent) < len(world.records())
    assert (report, report.after.decisions) == (impact_since(world, since_ms, rules), {"DENY": 1})


def test_an_anomaly_score_depends_on_the_whole_history() -> None:
    """The gate never forgets what it has learned about an agent that stays active."""
    rules = 'rules: [{ id: odd, match: { topics: ["*"], anomaly_score_above: 0.9 }, decision: deny }]'
    assert compute_history_ms(policy(rules)) is None


# --- the facts


TRAFFIC = """
rules:
  - { id: storm, match: { topics: ["job.support.*"], retry_count_above: 1 }, decision: deny }
  - { id: many, match: { topics: ["job.support.*"], count_1h_above: 7 }, decision: deny }
  - { id: split, match: { topics: ["job.support.*"], amount_usd_24h_above: 100 }, decision: require_approval }
  - { id: first, match: { topics: ["job.support.*"], first_time_action: true }, decision: require_approval }
  - { id: pass, match: { topics: ["*"] }, decision: allow }
"""


def test_each_intent_is_judged_as_the_gate_itself_judges_under_that_bundle() -> None:
    """Windows, retries and first-time facts match those of a gate that observes the same traffic with the new rules."""
    plain, observing = World(files(PASS)), World(files(TRAFFIC, bundle="mode: observe\n"))
    for world in (plain, observing):
        for number in range(48):
            job = f"j{number}"
            agent = ("deployer", "reader")[number % 2]
            topic = ("job.support.refund", "job.support.credit", "job.other")[number % 3]
            refund(world, job, number, f"o{number // 14}", agent=agent, topic=topic)
            if number % 4 == 3:
                done(world, job, succeeded=number % 5 > 0)
            world.log.advance(HOUR_MS // (6 if number < 24 else 40))
    report = impact(plain, TRAFFIC)
    wanted: dict[str, int] = {}
    rules: dict[str, int] = {}
    for decision in observing.events("job.decisions", Decision):
        assert decision.observed is not None
        wanted[decision.observed.decision] = wanted.get(decision.observed.decision, 0) + 1
        if decision.observed.decision != "ALLOW":
            name = f"layer/{decision.observed.rules[0].id}"
            rules[name] = rules.get(name, 0) + 1
    assert report.after.decisions == wanted
    assert report.tightened == rules
    assert len(rules) == 4


def test_a_window_catches_a_large_amount_that_was_split() -> None:
    """Five refunds of 25 were allowed. With a 24-hour window, the fifth would have needed approval."""
    world = World(files(PASS))
    for number in range(5):
        refund(world, f"j{number}", 25)
    report = impact(world, SPLIT)
    assert report.after.decisions == {"ALLOW": 4, "REQUIRE_APPROVAL": 1}
    assert [(rule.rule, rule.before, rule.after, rule.place) for rule in report.held_rules] == [
        ("layer/split", 0, 1, "above")
    ]


def test_intents_before_the_start_time_fill_windows_but_are_not_counted() -> None:
    """A window includes the morning's intents, although the report covers only the afternoon."""
    world = World(files(PASS))
    for number in range(4):
        refund(world, f"j{number}", 25)
    world.log.advance(HOUR_MS)
    noon_ms = world.log.clock_ms
    refund(world, "late", 25)
    report = impact_since(world, noon_ms, SPLIT)
    assert (report.intents, report.after.decisions) == (1, {"REQUIRE_APPROVAL": 1})


def test_a_job_counts_once_however_often_it_was_judged() -> None:
    """The report ignores a second decision, made after an approval or a lapse under another snapshot."""
    world = World(files(ASK))
    for job in ("j1", "j2"):
        refund(world, job, 60)
    world.decide("j2", "deny")
    world.activate(files(PASS))
    world.decide("j1", "approve")
    refund(world, "j3", 60)
    world.activate(files(PASS + "# again\n", bundle="version: v2\n"))
    (grant,) = world.grants("j3")
    world.lapse(grant)
    assert [event.job_id for event in world.events("job.decisions", Decision)] == ["j1", "j2", "j1", "j3", "j3"]
    report = impact(world, PASS)
    assert (report.intents, report.skipped, report.widened_count) == (3, {}, 2)


def test_a_job_id_reused_after_the_idempotency_window_is_another_job() -> None:
    """A denial ends the first job, although no event closes it."""
    world = World(files(DENY))
    refund(world, "j1")
    world.log.advance(world.state().settings.idempotency_window_sec * 1000 + 1)
    refund(world, "j1")
    assert len(world.events("job.decisions", Decision)) == 2
    assert impact(world, PASS).widened_count == 2


def test_a_job_that_a_pause_held_is_found() -> None:
    """Its decision is caused by a timer, so the report must look up the held intent."""
    world = World(files(PASS))
    world.command("pause", "agent:deployer")
    refund(world, "j1", 60)
    world.command("resume", "agent:deployer")
    world.advance(5)
    report = impact(world, ASK)
    assert (report.intents, report.skipped, report.tightened) == (1, {}, {"layer/ask": 1})


def test_a_job_that_waited_for_room_counts_from_when_it_was_first_judged() -> None:
    """As at the gate, intents between the hold and the decision find the job in their window."""
    world = World(files(ASK), open_requests_max=1)
    world.command("pause", "agent:deployer")
    refund(world, "j1", 10)
    refund(world, "j2", 60)
    world.command("resume", "agent:deployer")
    world.advance(5)
    world.decide("j1", "deny")
    refund(world, "j3", 60)
    world.decide("j3", "approve")  # a denied amount would leave the total
    world.advance(20)
    assert [event.job_id for event in world.events("job.decisions", Decision)] == ["j1", "j3", "j2"]
    assert impact(world, SPLIT).after.decisions == {"REQUIRE_APPROVAL": 2, "ALLOW": 1}


def test_what_the_submitter_asks_for_is_asked_under_any_bundle() -> None:
    """An approval that the agent itself wants stays, and is no change."""
    world = World(files(PASS))
    refund(world, "j1", ask=Ask(reason="unsure"))
    report = impact(world, PASS)
    assert (report.after.decisions, report.widened_count, report.tightened_count) == ({"REQUIRE_APPROVAL": 1}, 0, 0)
    observed = World(files(PASS, bundle="mode: observe\n"))
    refund(observed, "j1", ask=Ask(reason="unsure"))
    assert impact(observed, PASS).tightened_count == 0


# --- what changes


def test_each_decision_that_widens_is_listed() -> None:
    """With job, agent, topic, before, after and the rules of both."""
    world = World(files(DENY))
    refund(world, "j1")
    world.activate(files(ASK))
    refund(world, "j2")
    report = impact(world, PASS)
    assert [
        (
            widened_decision.job_id,
            widened_decision.agent_id,
            widened_decision.topic,
            widened_decision.before,
            widened_decision.after,
            widened_decision.rules_before,
            widened_decision.rules_after,
        )
        for widened_decision in report.widened
    ] == [
        ("j1", "deployer", "job.support.refund", "DENY", "ALLOW", ("layer/never",), ("layer/pass",)),
        ("j2", "deployer", "job.support.refund", "REQUIRE_APPROVAL", "ALLOW", ("layer/ask",), ("layer/pass",)),
    ]
    assert report.tightened_count == 0


@pytest.mark.parametrize(
    ("before", "after", "loosened", "tightened"),
    [
        ("max_runtime_sec: 5", "max_runtime_sec: 9", ("max_runtime_sec",), 0),
        ("max_runtime_sec: 5, read_only: true", "max_runtime_sec: 4", ("read_only",), 0),
        ("max_runtime_sec: 9", "max_runtime_sec: 5", (), 1),
        ("max_runtime_sec: 5", "max_runtime_sec: 5, read_only: true", (), 1),
        ("max_runtime_sec: 5", "max_runtime_sec: 5", (), 0),
    ],
)
def test_a_constraint_that_is_gone_or_looser_widens(
    before: str, after: str, loosened: tuple[str, ...], tightened: int
) -> None:
    """The constraints are compared even when the decision is the same."""
    world = World(files(CAPPED % before))
    refund(world, "j1")
    report = impact(world, CAPPED % after)
    assert [change.loosened for change in report.widened] == ([loosened] if loosened else [])
    assert report.tightened_count == tightened


def test_what_tightens_is_counted_by_rule_with_what_became_of_it() -> None:
    """Of those newly asked it says how many failed or were an incident."""
    world = World(files(PASS))
    for job in ("j1", "j2", "j3"):
        refund(world, job)
        done(world, job, succeeded=job == "j2")
    incident = Incident(incident_id="i1", agent_id="deployer", job_id="j2", kind="wrong", note="refunded twice")
    world.signed(OPERATOR, "agent.incidents", "deployer", incident)
    world.run()
    report = impact(world, ASK)
    assert (report.tightened_count, report.tightened) == (3, {"layer/ask": 3})
    assert report.newly_asked == {"intents": 3, "failed": 2, "incidents": 1}
    assert report.widened == []


def test_newly_spared_intents_are_counted_by_their_past_outcome() -> None:
    """A rule that people always denied is worth keeping."""
    world = World(files(ASK))
    for job in ("j1", "j2", "j3", "j4"):
        refund(world, job)
    world.decide("j1", "deny")
    world.decide("j2", "approve")
    world.decide("j3", "deny")
    report = impact(world, PASS)
    assert report.newly_spared == {"intents": 4, "denied": 2, "approved": 1, "open": 1}
    assert [change.asked for change in report.widened] == ["denied", "approved", "denied", "open"]


def test_agents_that_the_bundle_does_not_enrol_are_refused_and_payloads_that_do_not_fit_are_denied() -> None:
    """A refusal neither widens nor tightens, since the gate would not have judged it. A schema mismatch is a denial."""
    world = World(files(PASS))
    refund(world, "j1")
    refund(world, "j2", agent="reader")
    without = yaml.safe_load(policy_files()["agents.yaml"])
    without["agents"] = [agent for agent in without["agents"] if agent["id"] != "reader"]
    schema = {"actions": [{"topics": ["*"], "payload_schema": {"type": "object", "required": ["why"]}}]}
    report = impact(world, PASS, agents=yaml.safe_dump(without), actions=yaml.safe_dump(schema))
    assert [(refusals.agent_id, refusals.why.partition(":")[0], refusals.intents) for refusals in report.refused] == [
        ("reader", "the policy does not list the agent", 1),
    ]
    assert (report.widened_count, report.tightened) == (0, {"actions/payload-schema": 1})
    assert report.after.decisions == {"REFUSED": 1, "DENY": 1}


# --- modes


def test_an_observed_decision_is_the_baseline_for_an_enforcing_bundle() -> None:
    """Switching the same rules from observe to enforce shows no change."""
    world = World(files(ASK, bundle="mode: observe\n"))
    refund(world, "j1")
    report = impact(world, ASK)
    assert report.before is not None
    assert (report.before.held, report.after.held) == (1, 1)
    assert (report.widened_count, report.tightened_count) == (0, 0)


def test_a_bundle_that_stops_enforcing_widens_all_that_was_held() -> None:
    """The report counts what the bundle would hold and lists what it now allows."""
    world = World(files(ASK))
    refund(world, "j1")
    report = impact(world, ASK, bundle="mode: observe\n")
    assert [(change.before, change.after) for change in report.widened] == [("REQUIRE_APPROVAL", "ALLOW")]
    assert report.only_observed == 1


def test_two_observed_bundles_are_compared_by_what_they_would_do() -> None:
    """Neither enforces anything, so their observed decisions are compared."""
    world = World(files(ASK, bundle="mode: observe\n"))
    refund(world, "j1")
    assert impact(world, ASK, bundle="mode: observe\n").widened_count == 0
    assert impact(world, PASS, bundle="mode: observe\n").widened_count == 1


# --- break-glass


def test_runs_under_break_glass_come_first() -> None:
    """The report gives signer, reason, the new policy's decision, and the state of the review."""
    people = yaml.safe_load(policy_files()["reviewers.yaml"])
    people["people"][0]["roles"] = ["commander"]
    extra = {"reviewers": yaml.safe_dump(people), "bundle": "break_glass: { role: commander, max_sec: 3600 }\n"}
    world = World(files(ASK, **extra))
    until_ms = world.log.clock_ms + 60_000
    command = Command(
        command_id="g1", kind="break_glass", scope="everything", by="person/ken", reason="fire", until_ms=until_ms
    )
    world.signed(PEOPLE["ken"], COMMANDS, "everything", command)
    refund(world, "j1")
    report = impact(world, ASK, **extra)
    (run,) = report.break_glass
    assert (run.job_id, run.by, run.reason, run.review, run.after) == (
        "j1",
        "person/ken",
        "fire",
        "open",
        "REQUIRE_APPROVAL",
    )
    assert next(iter(msgspec.to_builtins(report))) == "break_glass_count"
    world.decide("j1", "approve", "mia")
    assert impact(world, ASK, **extra).break_glass[0].review == "approved"
    assert impact(world, ASK, **extra).widened_count == 0


# --- what is not known, and figures


def test_intents_that_cannot_be_read_are_skipped_and_counted() -> None:
    """A deleted intent, or one that cannot be decrypted, is counted under its reason and never guessed."""
    world = World(files(PASS))
    for job in ("j1", "j2", "j3"):
        refund(world, job)

    def sealed(record: Record) -> Record:
        intent = CODEC.decode(record.value)
        assert isinstance(intent, Intent)
        closed = msgspec.structs.replace(intent.payload, algorithm="other")
        return msgspec.structs.replace(record, value=CODEC.encode(msgspec.structs.replace(intent, payload=closed)))

    records = world.records()
    first, second = [record for record in records if record.topic == "job.intents"][:2]
    kept = [sealed(record) if record is second else record for record in records if record is not first]
    report = compute_log_impact(kept, CODEC, policy(ASK))
    assert (report.intents, report.skipped) == (1, {INTENT_DELETED_REASON: 1, SEALED: 1})


def test_requests_an_hour_are_given_by_mean_and_busiest_hour() -> None:
    """The mean covers the time span of the intents. The busiest hour is a clock hour."""
    world = World(files(PASS))
    world.log.advance(HOUR_MS - world.log.clock_ms % HOUR_MS)
    start_ms = world.log.clock_ms
    for number, minutes in enumerate([0, 130, 5, 5, 100]):
        world.log.advance(minutes * 60_000)
        refund(world, f"j{number}", 200 if number else 1)
    report = impact(world, LARGE)
    assert report.before is not None
    assert (report.before.requests_per_hour_mean, report.before.requests_busiest_hour) == (0.0, 0)
    assert (report.after.held, report.after.requests_per_hour_mean) == (4, 1.0)
    assert (report.after.requests_busiest_hour, report.after.busiest_hour_ms) == (3, start_ms + 2 * HOUR_MS)


@pytest.mark.parametrize(("large", "place"), [(0, "below"), (1, "within"), (2, "within"), (3, "above")])
def test_the_held_share_is_set_against_5_to_10_percent(large: int, place: str) -> None:
    """Both 5 % and 10 % count as within."""
    world = World(files(PASS))
    for number in range(20):
        refund(world, f"j{number}", 200 if number < large else 1)
    report = impact(world, LARGE)
    assert (report.after.held_share, report.after.held_rating) == (large / 20, place)


def test_a_sealed_payload_is_judged_again_and_an_erased_one_counted_apart(tmp_path: Path) -> None:
    """Encrypted jobs are judged only with the key store. An erased key is counted separately from a missing one."""

    class Sealing(World):
        keys = StoreKeyring(KeyStore(tmp_path / "keystore.db", make=True), may_create=True)

    world = Sealing(files(PASS), sealing=AES_256_GCM)
    for job in ("j1", "j2", "j3"):
        refund(world, job)
    KeyStore(tmp_path / "keystore.db").erase_job(TENANT, "deployer", "j2", "asked to", "operator/olga")
    report = compute_log_impact(world.records(), CODEC, policy(ASK), 0, world.keys)
    assert (report.intents, report.skipped) == (2, {ERASED: 1})
    without = compute_log_impact(world.records(), CODEC, policy(ASK))
    assert (without.intents, without.skipped) == (0, {SEALED: 3})


def test_a_redaction_mark_is_known_under_any_bundle() -> None:
    """Else each such denial would show as a decision that becomes less strict."""
    world = World(files(PASS))
    refund(world, "read")
    done(world, "read", content=b'"card 4111 1111 1111 1111"')
    refund(world, "write", order="card [REDACTED]")
    report = impact(world, PASS)
    assert report.before is not None
    assert report.before.decisions == report.after.decisions
    assert report.after.decisions["DENY"] == 1


@pytest.mark.parametrize("test", ["amount_usd_24h_above: 30", "first_time_action: true", "retry_count_above: 0"])
def test_a_fact_has_no_history_from_before_a_published_rule_used_it(test: str) -> None:
    """The report used to show changes for a policy that had not changed since the start of the period."""
    rules = LARGE.replace("amount_usd_above: 100", test)
    world = World(files(PASS))
    refund(world, "j1", order="o1")
    done(world, "j1", succeeded=False)
    world.activate(files(rules))
    since_ms = world.log.clock_ms
    refund(world, "j2", order="o1")
    report = impact_since(world, since_ms, rules)
    assert (report.intents, report.before) == (1, report.after)


@pytest.mark.parametrize("window", ["amount_usd_24h", "amount_usd_24h_over_tenant"])
def test_an_amount_that_a_reviewer_raises_counts_in_the_sum(window: str) -> None:
    """The gate used to keep the submitted amount, and then allowed a payment beyond the limit."""
    rules = f"""
rules:
  - {{ id: large, match: {{ topics: ["*"], amount_usd_above: 100 }}, decision: require_approval, editable: [order] }}
  - {{ id: total, match: {{ topics: ["*"], {window}_above: 500 }}, decision: require_approval }}
  - {{ id: pass, match: {{ topics: ["*"] }}, decision: allow }}
"""
    world = World(files(rules))
    refund(world, "j1", 150)
    edits = world.keys.seal(b'{"order": {"id": "j1", "total_usd": 490}}', bytes(16), "", "edit")
    world.decide("j1", "approve", edited=["order"], edits=edits)
    for job in ("j2", "j3"):
        refund(world, job, 10)
    assert [len(world.grants(job)) for job in ("j1", "j2", "j3")] == [1, 1, 0]
    assert (impact(world, rules).after.held, world.verify().faults) == (2, [])
