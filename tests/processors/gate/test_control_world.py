"""Sign-off, break-glass, stop and revoke with real bundles, through gate, outputs, desk and verify."""

from __future__ import annotations

import base64
import hashlib
import re
from typing import Any

import pytest
import rfc8785
import yaml

from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.processors.base.control import load_snapshot_terms
from sluicegate.schemas.events import Closed, Command, Decision, Held, SnapshotPublished
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.streams.control.state import Snapshot
from tests.support.policies.control import BREAK_GLASS_SETTINGS, files, grants, send_command
from tests.support.worlds.world import OPERATOR, PEOPLE, World, policy_files


def test_the_terms_of_a_snapshot_are_those_of_its_documents() -> None:
    """The terms have the bundle's sign-off and break-glass settings, and everybody who has a key."""
    bundle = parse_bundle(
        files(sign_off={"people": 2, "roles": ["boss", "incident-commander"]}, **BREAK_GLASS_SETTINGS)
    )
    documents = rfc8785.dumps(dict(bundle.documents)).decode()
    terms = load_snapshot_terms(Snapshot(bundle.snapshot_name, bundle.snapshot_digest, documents, 0))
    assert terms is not None
    assert (terms.sign_off_people, terms.sign_off_roles) == (2, ("boss", "incident-commander"))
    assert (terms.break_glass_role, terms.break_glass_sec_max) == ("incident-commander", 3600)
    assert {key_id: set(person.roles) for key_id, person in terms.persons.items()} == {
        "person/ken": {"boss"},
        "person/rosa": {"incident-commander"},
        "person/mia": set(),
    }


def test_a_snapshot_with_a_wrong_digest_has_no_terms() -> None:
    """It cannot be activated either."""
    assert load_snapshot_terms(Snapshot("v1:000000", "0" * 64, "{}", 0)) is None
    assert load_snapshot_terms(Snapshot("v1:000000", "0" * 64, "no json", 0)) is None


def test_a_proposed_bundle_judges_nothing_before_people_agree() -> None:
    """The gate uses the active bundle until the offset of the last sign-off."""
    world = World(files(sign_off={"people": 1, "roles": ["boss"]}))
    before = world.state().active
    world.activate(files(default="deny"))
    proposed = world.state().proposed
    assert proposed is not None
    assert world.state().active == before
    world.submit("j1", "job.unheard.of")
    assert world.last("job.decisions", Decision).decision == "REQUIRE_APPROVAL"
    send_command(world, "ken", "sign_off", ref=proposed.command_id, policy_digest=proposed.snapshot.digest)
    world.submit("j2", "job.unheard.of")
    assert world.last("job.decisions", Decision).decision == "DENY"
    assert world.verify().clean


def test_break_glass_does_not_lift_a_denial() -> None:
    """It replaces an approval, and nothing else."""
    rule = "rules: [{id: never, match: {topics: [job.deploy.prod]}, decision: deny}]"
    world = World(files(**BREAK_GLASS_SETTINGS) | {"never.yaml": rule})
    send_command(world, "rosa", "break_glass", "agent:deployer", reason="fire", until_ms=world.log.clock_ms + 60_000)
    world.submit("j1", "job.deploy.prod")
    world.submit("j2", "job.deploy.test")
    assert [grant.job_id for grant in grants(world)] == ["j2"]


def test_break_glass_grants_a_job_that_needs_approval() -> None:
    """It applies within its scope. A pause of the scope overrides it."""
    world = World(files(**BREAK_GLASS_SETTINGS))
    send_command(world, "rosa", "break_glass", "agent:deployer", reason="fire", until_ms=world.log.clock_ms + 60_000)
    world.submit("j1", "job.deploy.prod")
    assert len(grants(world)) == 1
    world.command("pause", "agent:deployer")
    world.submit("j2", "job.deploy.prod")
    assert world.last("job.decisions", Held).job_id == "j2"
    assert len(grants(world)) == 1
    assert world.verify().clean


def test_a_stopped_scope_starts_nothing_new() -> None:
    """Its jobs are held until it is resumed."""
    world = World(files())
    world.command("stop", "agent:deployer")
    world.submit("j1", "job.crm.list")
    assert world.last("job.decisions", Held).scope == "agent:deployer"
    world.command("resume", "agent:deployer")
    world.advance(60)
    assert len(grants(world)) == 1


def test_a_job_submitted_after_a_revocation_is_judged_normally() -> None:
    """A revocation cancels existing permissions and does not forbid new jobs."""
    world = World(files())
    world.command("revoke", "agent:deployer")
    world.submit("j1", "job.crm.list")
    assert len(grants(world)) == 1
    assert grants(world)[0].control_offset == world.state().offset
    assert world.state().find_revocation(grants(world)[0].control_offset, "deployer", "job.crm.list", [], "j1") is None


def test_a_job_that_waits_for_people_is_over_once_it_is_revoked() -> None:
    """An approval that comes afterwards permits nothing."""
    world = World(files())
    world.submit("j1", "job.deploy.prod")
    world.command("revoke", "job:deployer/j1", reason="leaked")
    world.decide("j1", "approve")
    assert grants(world) == []
    closed = world.last("job.decisions", Closed)
    assert (closed.job_id, closed.by) == ("j1", OPERATOR.key_id)
    assert world.verify().clean


@pytest.mark.parametrize("is_paused", [False, True])
def test_the_open_job_of_a_removed_agent_does_not_run(is_paused: bool) -> None:
    """It was judged again as if its agent had the class `default`, and ran after an approval or a resume."""
    world = World(files())
    if is_paused:
        world.command("pause", "agent:deployer")
    world.submit("j1", "job.crm.list" if is_paused else "job.deploy.prod")
    others = [agent for agent in yaml.safe_load(files()["agents.yaml"])["agents"] if agent["id"] != "deployer"]
    world.activate({**files(), "agents.yaml": yaml.safe_dump({"agents": others})})
    if is_paused:
        world.command("resume", "agent:deployer")
        world.advance(60)
    else:
        world.decide("j1", "approve")
    assert grants(world) == []
    closed = world.last("job.decisions", Closed)
    assert (closed.outcome, closed.reason) == ("withdrawn", "its agent was removed from the policy")
    assert world.verify().clean


SPARE = {"Q": "R", "g": "h", "w": "x", "A": "B", "E": "F", "I": "J", "M": "N", "U": "V", "Y": "Z", "c": "d"}
SPARE |= {"k": "l", "o": "p", "s": "t", "0": "1", "4": "5", "8": "9"}
"""Maps the last character of a key's base64 to another one that decodes to the same bytes."""


@pytest.mark.parametrize("second", ["as it is", "respelled"])
def test_two_people_with_one_key_are_a_fault_however_it_is_spelled(second: str) -> None:
    """Base64 has several spellings of the same bytes, and one key must not count as two people."""
    key = base64.b64encode(PEOPLE["ken"].public()).decode()
    again = key if second == "as it is" else f"{key[:-2]}{SPARE[key[-2]]}="
    assert base64.b64decode(again, validate=True) == PEOPLE["ken"].public()
    people = [{"id": "rosa", "name": "R", "public_key": key}, {"id": "kim", "name": "K", "public_key": again}]
    with pytest.raises(PolicyFaults, match="`rosa` has the same public key"):
        parse_bundle(policy_files(**{"reviewers.yaml": yaml.safe_dump({"people": people})}))


def test_a_key_has_one_spelling() -> None:
    """Whoever compares two bundles, or greps for a key, finds it."""
    key = base64.b64encode(PEOPLE["ken"].public()).decode()
    people = [{"id": name, "name": name} for name in ("ken", "rosa")]
    people[0]["public_key"] = f"{key[:-2]}{SPARE[key[-2]]}="
    with pytest.raises(PolicyFaults, match=f"write `{re.escape(key)}`"):
        parse_bundle(policy_files(**{"reviewers.yaml": yaml.safe_dump({"people": people})}))


@pytest.mark.parametrize("sec", [24 * 3600, 24 * 3600 + 1])
def test_break_glass_lasts_a_day_at_most(sec: int) -> None:
    """Its reviews are due within a day: a longer one would outlast them."""
    given = files(break_glass={"role": "incident-commander", "max_sec": sec})
    if sec == 24 * 3600:
        assert parse_bundle(given).settings.break_glass is not None
        return
    with pytest.raises(PolicyFaults, match="at most 86400"):
        parse_bundle(given)


def test_a_false_difference_in_an_activation_is_a_fault() -> None:
    """People sign off on that text, so `verify` recomputes it from the previous snapshot that the command names."""
    world = World(files())
    world.activate(files(default="deny"))
    assert world.verify().clean
    bundle, active = parse_bundle(files(default="allow")), world.state().active
    assert active is not None
    published = SnapshotPublished(
        name=bundle.snapshot_name,
        digest=bundle.snapshot_digest,
        documents=rfc8785.dumps(dict(bundle.documents)).decode(),
        publisher=OPERATOR.key_id,
        git_dirty=False,
    )
    world.signed(OPERATOR, SNAPSHOTS, published.digest, published)
    given: dict[str, Any] = {
        "policy_snapshot": published.name,
        "policy_digest": published.digest,
        "previous": active.name,
    }
    world.command("activate", difference=["nothing changes"], **given)
    assert world.state().active != active
    assert [fault.kind for fault in world.verify().faults] == ["difference"]


def test_a_refused_activation_may_say_anything() -> None:
    """No job was judged by it, and the log has its refusal."""
    world = World(files())
    world.command("activate", policy_snapshot="v9:000000", policy_digest="0" * 64, difference=["all is well"])
    assert world.verify().clean


def test_an_activations_difference_lists_changed_settings() -> None:
    """New settings may let an agent do more, and the policy files would not show that."""
    world = World(files())
    world.activate(files(default="deny"), in_flight_max=5_000, hold_first_sec=9)
    commands = [event for event in world.events(COMMANDS, Command) if event.kind == "activate"]
    assert commands[-1].difference[:2] == [
        "wider: setting `in_flight_max` from `1000` to `5000`",
        "setting `hold_first_sec` from `5` to `9`",
    ]
    assert world.verify().clean


@pytest.mark.parametrize(
    ("told", "clean"),
    [
        (["wider: `in_flight_max` was `1000`, is `5000`", "`hold_first_sec` was `5`, is `9`"], True),
        (["`in_flight_max` was `1000`, is `5000`", "`hold_first_sec` was `5`, is `9`"], False),
        (["setting `hold_first_sec` from `5` to `9`"], False),
        (["all is well"], False),
        ([], False),
    ],
)
def test_a_difference_may_be_worded_otherwise_but_must_name_all(told: list[str], clean: bool) -> None:
    """A difference that lists only some changes, or hides that one allows more, is a fault."""
    world = World(files())
    active = world.state().active
    assert active is not None
    settings = '{"in_flight_max": 5000, "hold_first_sec": 9}'
    given = {"policy_snapshot": active.name, "policy_digest": active.digest, "previous": active.name}
    world.command("activate", difference=told, settings=settings, **given)
    assert world.state().settings.in_flight_max == 5_000
    assert world.verify().clean == clean


EARLIER = {
    "an approval that two conditions lead to": """
        one: { type: condition, branches: { bad: { when: trigger.x == 1, next: ask }, rest: { next: a } } }
        two: { type: condition, branches: { bad: { when: trigger.x == 2, next: ask }, rest: { next: b } } }
        ask: { type: approval, reason: bad }
        a: { type: action, topic: t, depends_on: [one] }
        b: { type: action, topic: t, depends_on: [two] }
    """,
    "a result of two steps, within a parallel one": """
        a: { type: action, topic: t }
        b: { type: action, topic: t }
        both: { type: parallel, steps: [c], depends_on: [a, b] }
        c: { type: action, topic: t, input: { x: result.x } }
    """,
}
"""Workflows that earlier builds accepted."""


@pytest.mark.parametrize("steps", EARLIER.values(), ids=EARLIER)
def test_a_bundle_that_an_earlier_build_accepted_stays_active(steps: str) -> None:
    """Newer checks apply only to files. If they applied to the log, a new build would use the previous bundle."""
    texts = policy_files(**{"flow.yaml": yaml.safe_dump({"name": "f", "trigger": "t", "steps": yaml.safe_load(steps)})})
    with pytest.raises(PolicyFaults):
        parse_bundle(texts)
    documents = rfc8785.dumps({name: yaml.safe_load(text) for name, text in texts.items()}).decode()
    digest = hashlib.sha256(documents.encode()).hexdigest()
    snapshot = SnapshotPublished(
        name=f"v1:{digest[:6]}", digest=digest, documents=documents, publisher=OPERATOR.key_id, git_dirty=False
    )
    world = World(files())
    before = world.state().active
    assert before is not None
    world.signed(OPERATOR, SNAPSHOTS, digest, snapshot)
    world.command("activate", policy_snapshot=snapshot.name, policy_digest=digest, previous=before.name)
    active = world.state().active
    assert active is not None
    assert active.digest == digest
