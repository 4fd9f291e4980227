"""A policy with many agents is published in parts: what is written, when it takes effect, and what a proof holds."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import msgspec
import pytest
import rfc8785

from sluicegate.admin.active_policy import compare_with_active, to_bundle, to_snapshot
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.agent_parts import split_agents
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, parse_documents
from sluicegate.processors.base.control import load_snapshot_terms
from sluicegate.processors.verify.proof import check_proof
from sluicegate.schemas.events import Command, Decision, SnapshotPublished
from sluicegate.schemas.snapshot_parts import Manifest, compute_digest
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.streams.control.state import Snapshot
from tests.support.many_agents import build_agents, with_agents
from tests.support.policies.control import files, send_command
from tests.support.worlds.forged_proofs import sign_anew
from tests.support.worlds.tree_world import KEY, SignedLog
from tests.support.worlds.world import OPERATOR, World, policy_files

MANY = build_agents(400)
NEWCOMER = {"id": "newcomer", "owner": "mia", "version": "1", "key": {"kind": "hmac"}}


def build_bundle(agents: list[dict[str, Any]], texts: dict[str, str] | None = None) -> Bundle:
    return parse_bundle(with_agents(texts or policy_files(), agents))


def write(world: World, record: Snapshot) -> None:
    event = SnapshotPublished(
        name=record.name, digest=record.digest, documents=record.documents, publisher=OPERATOR.key_id, git_dirty=False
    )
    world.signed(OPERATOR, SNAPSHOTS, record.digest, event)


def activate(world: World, bundle: Bundle) -> str | None:
    """Activate without publishing, and return the code of the refusal."""
    comparison = compare_with_active(world.state(), bundle, StepSettings())
    world.command("activate", policy_snapshot=bundle.snapshot_name, policy_digest=bundle.snapshot_digest, **comparison)
    result = world.state().last_result
    assert result is not None
    return result.code


def test_a_new_agent_writes_neither_the_rules_nor_most_agents() -> None:
    """The log gets one part and the list of parts. The diff names the agent, and its first job runs and verifies."""
    world = World(with_agents(policy_files(), MANY))
    count, before = len(world.log.records(SNAPSHOTS)), world.policy
    world.activate(with_agents(policy_files(), [*MANY, NEWCOMER]))
    part, manifest = world.events(SNAPSHOTS, SnapshotPublished)[count:]
    assert json.loads(part.documents)["agents"][-1] == NEWCOMER
    assert MANY[0]["id"] not in part.documents
    (line,) = world.last(COMMANDS, Command).difference
    assert line.startswith("wider: agent `newcomer` is new")
    assert world.policy.agents["deployer"] is before.agents["deployer"]
    assert "newcomer" not in before.agents
    world.submit("j1", "job.logs.read", agent="newcomer")
    assert world.last("job.decisions", Decision).policy_digest == manifest.digest
    assert world.verify().clean


def test_the_published_form_has_the_folders_content_and_digest() -> None:
    """The order of the agents survives, and the fast check and the full check agree about the digest."""
    bundle = build_bundle([*reversed(MANY), {**NEWCOMER, "initial_level": None, "pools": []}])
    for again in (to_bundle(to_snapshot(bundle)), parse_documents(bundle.documents)):
        assert (again.documents, again.agents, again.snapshot_name) == (
            bundle.documents,
            bundle.agents,
            bundle.snapshot_name,
        )
    assert all(rfc8785.dumps(json.loads(part or "")).decode() == part for part in (bundle.published, *bundle.parts))


def test_a_new_agent_needs_the_sign_off() -> None:
    """Its part is in the log at once, but the gate refuses its jobs until people have agreed."""
    texts = files(sign_off={"people": 1, "roles": ["boss"]})
    world = World(with_agents(texts, MANY))
    world.activate(with_agents(texts, [*MANY, NEWCOMER]))
    proposed = world.state().proposed
    assert proposed is not None
    world.submit("j1", "job.logs.read", agent="newcomer")
    assert world.events("job.decisions", Decision) == []
    send_command(world, "ken", "sign_off", ref=proposed.command_id, policy_digest=proposed.snapshot.digest)
    world.submit("j2", "job.logs.read", agent="newcomer")
    assert world.last("job.decisions", Decision).job_id == "j2"
    assert world.verify().clean


def test_a_policy_that_lacks_a_part_is_never_active() -> None:
    """A part that arrives after the activation does not count, even for a process that reads it first."""
    world, bundle = World(), build_bundle(MANY)
    before = world.state().active
    rules, missing, *others = to_snapshot(bundle).list_records(None)
    for record in (rules, *others):
        write(world, record)
    assert activate(world, bundle) == "unknown_snapshot"
    world.log.advance(1)
    write(world, missing)
    assert world.state().active == before
    assert activate(world, bundle) is None
    assert len(world.policy.agents) == len(MANY) + 3


_LEVEL = {"level": 7, "reason": "trusted", "signer": "ken"}
_RULE = {"match": {"topics": ["*"]}, "decision": "deny"}
_OIDC = {"issuer": "https://login.example.com", "client_id": "sluicegate"}
MISTAKES: dict[str, Callable[[dict[str, Any], list[dict[str, Any]]], object]] = {
    "is used twice": lambda _, agents: agents.append(agents[0]),
    "differ only in capitals": lambda _, agents: agents.append({**agents[0], "id": agents[0]["id"].upper()}),
    "unknown key": lambda _, agents: agents[-1].update(admin=True),
    "needs a `public_key`": lambda _, agents: agents[-1].update(key={"kind": "ed25519"}),
    "no login provider": lambda _, agents: agents[-1].update(subjects=["s"]),
    "the subject `s` is listed twice": lambda documents, agents: [
        documents["agents.yaml"].update(oidc={"issuer": _OIDC["issuer"]}),
        *(agent.update(subjects=["s"]) for agent in (agents[0], agents[-1])),
    ],
    "defines no `level_7`": lambda documents, agents: [
        documents.update({"levels.yaml": {"autonomy_levels": {"level_0": {"name": "new", "rules": [_RULE]}}}}),
        agents[-1].update(initial_level=_LEVEL),
    ],
    "could log in under another id": lambda documents, _: documents.update(
        {"reviewers.yaml": {"people": [], "oidc": _OIDC, "pages": {"main": {"oidc": True}}}}
    ),
}


@pytest.mark.parametrize("message", MISTAKES)
def test_parts_cannot_hide_a_mistake(message: str) -> None:
    """An operator writes the parts by hand. The gate refuses whatever `policy check` would refuse."""
    agents, documents = json.loads(json.dumps(MANY)), dict[str, Any]({"agents.yaml": {"agents": []}})
    MISTAKES[message](documents, agents)
    with pytest.raises(PolicyFaults, match=message):
        parse_documents({**documents, "agents.yaml": {**documents["agents.yaml"], "agents": agents}})
    rules, parts = parse_documents(documents), split_agents(agents)
    manifest = Manifest(tuple(map(compute_digest, parts)), rules.snapshot_digest, ()).encode()
    assert (
        load_snapshot_terms(Snapshot("v1:0", compute_digest(manifest), manifest, 0, (rules.published, *parts))) is None
    )


def test_a_proof_has_the_agents_part_and_no_other() -> None:
    """Without that part the proof fails, because the part says who owns the agent and so may not approve."""
    world = World(with_agents(policy_files(), [*MANY, NEWCOMER]))
    world.submit("j1", "job.deploy.web", agent="newcomer")
    world.decide("j1", "approve")
    log = SignedLog(world)
    assert log.check("j1").faults == []
    proof = log.prove("j1")
    assert sum(record.topic == SNAPSHOTS for record in proof.records) == 3 < len(world.log.records(SNAPSHOTS))
    others = [record for record in proof.records if record.topic != SNAPSHOTS or b'"newcomer"' not in record.value]
    report = check_proof(sign_anew(msgspec.structs.replace(proof, records=others)), [KEY])
    assert "names a policy that no operator has published" in report.faults[0]
    log.close()


def test_a_proof_shows_that_a_workflow_has_no_entry_without_any_agents() -> None:
    """The list of parts names the workflows that have an entry."""
    world = World(with_agents(policy_files(), [*MANY, {**NEWCOMER, "id": "workflow/listed"}]))
    for agent in ("workflow/listed", "workflow/unlisted"):
        world.submit("j1", "job.logs.read", agent=agent)
    log = SignedLog(world)
    for agent, records in (("workflow/listed", 3), ("workflow/unlisted", 2)):
        assert log.check("j1", agent).faults == []
        assert sum(record.topic == SNAPSHOTS for record in log.prove("j1", agent).records) == records
    log.close()
