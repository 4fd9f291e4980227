"""Worker pools at the gate: a pool whose topic cannot be written, and the `pools` of an agent."""

from __future__ import annotations

from contextlib import closing

import pytest
import yaml

from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.processors.base.control import Control
from sluicegate.schemas.events import Closed, Decision, Granted
from sluicegate.streams.contract.engine import OutputRecord, Record, measure_output
from sluicegate.streams.keys.identity import sign_record
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import CODEC, World, agent_key, policy_files

WIKI = "job.grants.wiki"
RULES = """
rules:
  - { id: ask, match: { topics: [job.wiki.edit] }, decision: require_approval }
  - { id: pass, match: { topics: ["*"] }, decision: allow }
"""
ACTIONS = """
actions:
  - { topics: [job.wiki.*], pool: wiki }
  - { topics: [job.own.*], run_by: agent }
"""


class PoolWorld(World):
    """A tenant with the pool `wiki`."""

    def records(self) -> list[Record]:
        return [*super().records(), *self.log.records(WIKI)]


def files(pools: list[str] | None = None, **extra: str) -> dict[str, str]:
    """The policy, in which `deployer` has these `pools`."""
    texts = policy_files(**{"safety-policy.yaml": RULES, "actions.yaml": ACTIONS, **extra})
    agents = yaml.safe_load(texts["agents.yaml"])
    agents["agents"][0] |= {} if pools is None else {"pools": pools}
    return {**texts, "agents.yaml": yaml.safe_dump(agents)}


def assert_provable(world: World, *job_ids: str) -> None:
    assert world.verify().faults == []
    with closing(SignedLog(world)) as log:
        log.update()
        assert [log.check(job_id).faults for job_id in job_ids] == [[]] * len(job_ids)


def decide(world: World, job_id: str, topic: str, agent: str = "deployer") -> str:
    world.submit(job_id, topic, agent=agent)
    return world.last("job.decisions", Decision).decision


def test_a_job_whose_topic_is_missing_ends_as_not_run() -> None:
    """Its end names the topic. Other jobs go on, and so does the pool once the topic exists."""
    world = PoolWorld(files())
    world.missing_topics = frozenset({WIKI})
    world.submit("j1", "job.wiki.find")
    closed = world.last("job.decisions", Closed)
    assert (closed.outcome, closed.attempt, world.events("job.decisions", Granted)) == ("lapsed", 0, [])
    assert f"`{WIKI}`" in (closed.reason or "")
    world.submit("j2", "job.crm.read")
    world.missing_topics = frozenset()
    world.submit("j3", "job.wiki.find")
    assert (len(world.grants("j2")), len(world.grants("j3", "wiki"))) == (1, 1)
    assert world.verify().assumed["topic_missing"] == 1
    assert_provable(world, "j1", "j3")


def test_a_topic_can_go_missing_while_a_job_waits_or_runs() -> None:
    """An approved job and a lapsed one end as not run. One whose worker was lost may have run, so it is `unknown`."""
    world = PoolWorld(files())
    world.submit("approved", "job.wiki.edit")
    for job_id in ("lapsed", "lost"):
        world.submit(job_id, "job.wiki.find")
    world.start(world.grants("lost", "wiki")[0])
    world.missing_topics = frozenset({WIKI})
    world.advance_ms(400_000)
    world.decide("approved", "approve")
    world.lapse(world.grants("lapsed", "wiki")[0])
    world.decide("lost", "approve")
    outcomes = {closed.job_id: closed.outcome for closed in world.events("job.decisions", Closed)}
    assert outcomes == {"approved": "lapsed", "lapsed": "lapsed", "lost": "unknown"}
    assert_provable(world, *outcomes)


@pytest.mark.parametrize(("payload_bytes", "header_count"), [(1, 0), (50_000, 0), (1, 200)])
def test_the_gate_never_underestimates_a_grant(
    monkeypatch: pytest.MonkeyPatch, payload_bytes: int, header_count: int
) -> None:
    """Kafka would refuse the same grant again and again. A grant also carries the trace headers of its intent."""
    world, asked = PoolWorld(files()), list[int]()

    def can_write(_control: Control, _topic: str, size_bytes: int) -> bool:
        asked.append(size_bytes)
        return True

    monkeypatch.setattr(Control, "can_write", can_write)
    value = CODEC.encode(world.intent("j" * 100, "job.wiki.find", b'"%b"' % (b"x" * payload_bytes)))
    signature = sign_record(agent_key("deployer"), "job.intents", "id", world.log.clock_ms, b"deployer", value)
    world.log.produce("job.intents", b"deployer", value, (*signature, *[("tracestate", b"x" * 500)] * header_count))
    world.run()
    (grant,) = world.log.records(WIKI)
    spare_bytes = asked[0] - measure_output(OutputRecord(WIKI, grant.key, grant.value, grant.headers))
    assert 300 < spare_bytes < 1_000  # for Kafka's batch, and longer names of the tenant and of the gate's key


def test_the_open_jobs_of_a_removed_pool_go_on() -> None:
    """A running job finishes, and the next grant of a waiting job goes to the pool that the new policy names."""
    world = PoolWorld(files())
    world.submit("running", "job.wiki.find")
    world.submit("waiting", "job.wiki.edit")
    world.start(grant := world.grants("running", "wiki")[0])
    world.activate(files(None, **{"actions.yaml": "actions: []"}))
    world.finish(grant)
    world.decide("waiting", "approve")
    assert (world.last("job.decisions", Closed).outcome, len(world.grants("waiting"))) == ("succeeded", 1)
    assert world.verify().faults == []


def test_an_agent_can_use_only_its_pools() -> None:
    """Nobody is asked about another pool. Jobs that it runs itself, and agents without `pools`, are not limited."""
    world = PoolWorld(files(["default"]))
    assert decide(world, "j1", "job.wiki.edit") == "DENY"
    assert [rule.id for rule in world.last("job.decisions", Decision).rules] == ["pool-not-listed"]
    assert decide(world, "j2", "job.crm.read") == decide(world, "j3", "job.own.read") == "ALLOW"
    assert decide(world, "j4", "job.wiki.find", "reader") == "ALLOW"
    world.activate(files([]))
    assert (decide(world, "j5", "job.crm.read"), decide(world, "j6", "job.own.read")) == ("DENY", "ALLOW")
    assert_provable(world, "j1", "j2")


def test_an_approval_does_not_outlast_the_loss_of_a_pool() -> None:
    """A job is judged again under the new policy before it gets its grant."""
    world = PoolWorld(files(["wiki"]))
    world.submit("j1", "job.wiki.edit")
    world.activate(files(["default"]))
    world.decide("j1", "approve")
    assert (world.last("job.decisions", Decision).decision, world.grants("j1", "wiki")) == ("DENY", [])


def test_in_observe_mode_another_pool_is_only_recorded() -> None:
    """Observe mode changes nothing."""
    world = PoolWorld(files(["default"], **{"bundle.yaml": "mode: observe"}))
    assert decide(world, "j1", "job.wiki.find") == "ALLOW"
    assert getattr(world.last("job.decisions", Decision).observed, "decision", None) == "DENY"


@pytest.mark.parametrize(
    ("before", "after", "is_wider"),
    [(["wiki"], None, True), ([], None, True), ([], ["wiki"], True), (None, ["wiki"], False), (["wiki"], [], False)],
)
def test_removing_the_key_pools_is_marked_as_wider(
    before: list[str] | None, after: list[str] | None, is_wider: bool
) -> None:
    """Whoever signs off a policy must see that an agent can use more pools."""
    (line,) = diff_bundles(parse_bundle(files(before)), parse_bundle(files(after)))
    assert line.startswith("wider") is is_wider
