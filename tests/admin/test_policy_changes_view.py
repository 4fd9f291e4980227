"""The view `policy_changes` lists the policies that were ever active, from the gate's acks of commands."""

from __future__ import annotations

from typing import Final

import pytest

from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.events import Command
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.fixtures.clickhouse import project, rows
from tests.support.policies.control import files, send_command
from tests.support.worlds.world import OPERATOR, World

CHANGES: Final = "SELECT policy_snapshot, activated_by, signed_off_by FROM policy_changes"
SIGNED: Final = files(sign_off={"people": 1, "roles": ["boss"]})


def propose(world: World) -> str:
    """Propose a bundle without sign-off while the active one requires sign-off. Return the snapshot's name."""
    world.activate(files())
    world.acknowledge()
    proposed = world.state().proposed
    assert proposed is not None
    return proposed.snapshot.name


def sign_off(world: World, person: str) -> None:
    proposed = world.state().proposed
    assert proposed is not None
    send_command(world, person, "sign_off", ref=proposed.command_id, policy_digest=proposed.snapshot.digest)


def active(world: World) -> str:
    state = world.state()
    assert state.active is not None
    return state.active.name


def test_a_policy_is_not_listed_until_a_person_with_the_role_signs_off(audit_store: AuditStore) -> None:
    """The sign-off by mia, who lacks the role, does not activate it. The sign-off by ken does."""
    world = World(SIGNED)
    world.acknowledge()
    first = [active(world), "operator/olga", []]
    second = propose(world)
    sign_off(world, "mia")
    world.acknowledge()
    project(audit_store, world.records())
    assert rows(audit_store, CHANGES) == [first]
    sign_off(world, "ken")
    world.acknowledge()
    project(audit_store, world.records())
    assert rows(audit_store, CHANGES) == [first, [second, "operator/olga", ["person/ken"]]]


def test_a_forged_activation_is_not_listed(audit_store: AuditStore) -> None:
    """The command is signed with an unknown key, although it names the active policy."""
    world = World()
    world.acknowledge()
    state = world.state()
    assert state.active is not None
    forged = Command(
        command_id="forged",
        kind="activate",
        scope="everything",
        by=OPERATOR.key_id,
        policy_snapshot=state.active.name,
        policy_digest=state.active.digest,
        previous=state.active.name,
    )
    world.signed(Ed25519Signer("operator/mallory", b"q" * 32), COMMANDS, "everything", forged)
    world.acknowledge()
    project(audit_store, world.records())
    assert rows(audit_store, "SELECT command_id FROM policy_changes WHERE command_id = 'forged'") == []
    assert len(rows(audit_store, CHANGES)) == 1


@pytest.mark.parametrize("agreed", [False, True])
def test_policies_activated_before_a_gate_started_are_listed_if_they_took_effect(
    audit_store: AuditStore, agreed: bool
) -> None:
    """A starting gate acknowledges only the last command, and `up` activates a policy before it starts a gate."""
    world = World(SIGNED)
    names = [active(world)]
    world.activate(files())
    if agreed:
        sign_off(world, "ken")
        names += [active(world)]
    world.command("pause", "topic:job.x")
    world.acknowledge()
    project(audit_store, world.records())
    assert [row[0] for row in rows(audit_store, CHANGES)] == names
