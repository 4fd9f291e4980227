"""What the gate refuses, denies or withdraws because of limits, schemas, policy changes and revocations."""

from __future__ import annotations

import yaml

from sluicegate.schemas.events import Closed, Decision, Refused, Repeated, RequestWithdrawn, Withdrawal
from tests.support.worlds.gate_world import PASS, files
from tests.support.worlds.world import World, agent_key, policy_files

# --- limits and schemas


def test_distinct_topics_in_a_day_are_limited() -> None:
    """Topics already used that day still pass; the next day counts again."""
    world = World(files(free=PASS), topics_per_day_max=2)
    for number in range(3):
        world.submit(f"j{number}", f"job.made.up-{number}")
    assert world.last("job.decisions", Refused).code == "topics_per_day_max"
    world.submit("again", "job.made.up-1")
    assert world.last("job.decisions", Decision).job_id == "again"
    world.log.advance(86_400_000)
    world.submit("tomorrow", "job.made.up-7")
    assert world.last("job.decisions", Decision).job_id == "tomorrow"


def test_a_payload_that_breaks_its_schema_is_denied() -> None:
    """The denial names the place in the schema. Others can read decisions, so it does not quote the payload."""
    schema = {"type": "object", "required": ["n"], "properties": {"n": {"type": "integer", "maximum": 3}}}
    actions = yaml.safe_dump({"actions": [{"topics": ["*"], "payload_schema": schema}]})
    world = World({**files(free=PASS), "actions.yaml": actions})
    world.submit("j1", "job.x", b'{"n":4}')
    denied = world.last("job.decisions", Decision)
    assert (denied.decision, denied.rules[0].id, denied.reason) == (
        "DENY",
        "payload-schema",
        "the payload does not match its schema in actions.yaml: `properties.n.maximum` does not hold",
    )
    world.submit("j2", "job.x", b'{"n":3}')
    assert world.last("job.decisions", Decision).job_id == "j2"


def test_a_new_schema_applies_to_a_held_job() -> None:
    """A held job is judged by the policy that is active when it resumes. A decided job keeps its decision."""
    schema = {"properties": {"n": {"type": "integer", "maximum": 3}}}
    strict = {
        **files(free=PASS),
        "actions.yaml": yaml.safe_dump({"actions": [{"topics": ["*"], "payload_schema": schema}]}),
    }
    world = World(files(free=PASS))
    world.submit("early", "job.x", b'{"n":4}')
    world.command("pause", "job:deployer/held")
    world.submit("held", "job.x", b'{"n":4}')
    world.activate(strict)
    world.command("resume", "job:deployer/held")
    world.advance(10)
    assert world.last("job.decisions", Decision).decision == "DENY"
    assert world.grants("held") == []
    world.submit("early", "job.x", b'{"n":4}')
    assert world.last("job.decisions", Repeated).decision == "ALLOW"


def test_every_intent_counts_against_the_rate_limit() -> None:
    """Duplicate and malformed intents count as much as new ones."""
    world = World(files(free=PASS), intents_per_min_max=3)
    for _ in range(2):
        world.submit("j1", "job.x")
    world.submit("j2", "job.x", confidence=7.0)
    world.submit("j3", "job.x")
    assert world.last("job.decisions", Refused).code == "intents_per_min_max"


# --- policy changes, revocations and withdrawals


def test_a_full_desk_lets_no_job_past_a_tighter_policy() -> None:
    """An approved, paused job is judged again. It waits for a free request slot and an approval; no timer grants it."""
    ask = 'rules: [{ id: ask, match: { topics: ["*"] }, decision: require_approval }]\n'
    world = World(files(p='rules: [{ id: ask, match: { topics: ["job.x.*"] }, decision: require_approval }]\n', q=ask))
    world.activate(files(p=ask.replace('"*"', '"job.x.*"'), q=PASS), open_requests_max=2)
    world.submit("v", "job.x.y")
    world.command("pause", "job:deployer/v")
    world.decide("v", "approve")
    world.activate(files(p=ask), open_requests_max=2)
    for number in range(2):
        world.submit(f"f{number}", "job.z")
    world.command("resume", "job:deployer/v")
    for _ in range(6):
        world.advance(61)
    assert world.grants("v") == []
    assert world.verify().faults == []


def test_a_revocation_by_tag_holds_though_another_policy_drops_the_tag() -> None:
    """The revocation matches the tags that the job had when approval was requested."""
    world = World()
    world.submit("j1", "job.deploy.web")
    world.command("revoke", "tag:prod")
    world.activate({**policy_files(), "actions.yaml": "actions: []\n"})
    world.decide("j1", "approve")
    assert world.last("job.decisions", Closed).outcome == "withdrawn"


def test_constraints_that_changed_their_type_are_decided_anew() -> None:
    """What people agreed to has no meaning under another type, so they are asked again."""

    def bundle(kind: str, merge: str, value: str) -> dict[str, str]:
        return {
            **policy_files(),
            "bundle.yaml": f"constraint_types: {{ scope: {{ type: {kind}, merge: {merge} }} }}\n",
            "more.yaml": f"""
rules:
  - match: {{ topics: ["job.deploy.*"] }}
    decision: require_approval
    constraints: {{ scope: {value} }}
""",
        }

    world = World(bundle("number", "min", "3"))
    world.submit("j1", "job.deploy.web")
    world.activate(bundle("list", "intersection", "[a]"))
    world.decide("j1", "approve")
    decision = world.last("job.decisions", Decision)
    assert (decision.decision, decision.rules[-1].id) == ("REQUIRE_APPROVAL", "constraints-changed")
    world.decide("j1", "approve")
    assert len(world.grants("j1")) == 1


def test_a_revocation_withdraws_a_job_that_waits_for_approval() -> None:
    """A later approval grants nothing. A later job is judged normally."""
    world = World()
    world.submit("j1", "job.deploy.web")
    world.command("revoke", "agent:deployer", reason="key leaked")
    world.decide("j1", "approve")
    closed = world.last("job.decisions", Closed)
    assert (closed.outcome, closed.by, closed.reason) == ("withdrawn", "operator/olga", "revoked: key leaked")
    assert world.grants("j1") == []
    world.submit("j2", "job.crm.read")
    assert len(world.grants("j2")) == 1
    assert world.verify().faults == []


def test_a_job_is_withdrawn_once() -> None:
    """Several withdrawals before the desk has answered send only one to the desk."""
    world = World()
    world.submit("j1", "job.deploy.web")
    for _ in range(3):
        withdrawal = Withdrawal(job_id="j1", agent_id="deployer", reason=None)
        world.signed(agent_key("deployer"), "job.intents", "deployer", withdrawal)
    world.run()
    assert len(world.events("approval.requests", RequestWithdrawn)) == 1
    assert world.last("job.decisions", Closed).outcome == "withdrawn"


def test_a_retry_over_the_rate_limit_is_answered_with_the_state_of_its_job() -> None:
    """It was refused, so the agent read `denied` for a job that had run. A new job is still refused."""
    world = World(intents_per_min_max=1)
    world.submit("j1", "job.crm.read")
    world.start(world.grants("j1")[0])
    world.finish(world.grants("j1")[0])
    world.submit("j1", "job.crm.read")
    world.submit("j2", "job.crm.read")
    assert world.last("job.decisions", Repeated).state == "succeeded"
    assert [(one.job_id, one.code) for one in world.events("job.decisions", Refused)] == [("j2", "intents_per_min_max")]
