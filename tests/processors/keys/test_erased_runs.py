"""Erasing a workflow run, or the agent that started it, leaves no readable copy in the run's steps."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.schemas.errors import KeyErased, SealingError
from sluicegate.schemas.events import Sealed
from sluicegate.schemas.key_ids import job_key, parse_key_id
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.request import Erasure
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from tests.support.worlds.erasure_world import ErasureWorld, incidents, report_erased_requests
from tests.support.worlds.workflow_world import SUPPORT, WorkflowWorld
from tests.support.worlds.world import CODEC, TENANT, policy_files

WORKFLOW = """
name: slow
trigger: slow
timeout_sec: 600
on_timeout: escalate
steps:
  look: { type: action, topic: job.support.look }
  ask: { type: approval, reason: look at it, depends_on: [look], timeout_sec: 7200 }
  pay: { type: action, topic: job.support.pay, depends_on: [ask] }
  mail: { type: action, topic: job.support.mail, depends_on: [ask] }
"""
"""A run of it has a job, an approval request of a step, and after ten minutes a request about the whole run."""
TOKEN = "ghp_" + "a1B2c3D4e5F6g7H8i9J0k1L2m3N4o5P6q7R8"
ERASURES = [Erasure("", "private", [], "asked to"), Erasure("deployer", "", [], "asked to")]


class RunWorld(WorkflowWorld, ErasureWorld):
    """A tenant with a real key store and the workflow `slow`."""

    def __init__(self, folder: Path) -> None:
        self.store = KeyStore(folder / "keystore.db", make=True)
        self.keys = StoreKeyring(self.store, may_create=True)
        super().__init__(sealing=AES_256_GCM)
        self.activate(policy_files(**{"support.yaml": SUPPORT, "slow.yaml": WORKFLOW}), sealing=AES_256_GCM)
        self.log.clock_ms = now_ms()  # the key store notes the real time of an erasure

    def begin_two_runs(self) -> None:
        """Start the run `private` of `deployer` and the run `other` of `reader`, and let both wait for people."""
        for run_id, agent in (("private", "deployer"), ("other", "reader")):
            self.begin(run_id, "slow", {"customer": f"{run_id} customer"}, agent)
            self.work(run_id, "look", {"address": f"{run_id} street"})
        self.advance(601)

    def read_everything(self) -> bytes:
        """Return the content of every envelope in the log that can still be decrypted."""
        contents = []
        for record in self.records():
            for envelope in iter_envelopes(CODEC.decode(record.value)):
                try:
                    contents.append(self.keys.open(envelope)[0])
                except SealingError:
                    continue
        return b"\n".join(contents)


def iter_envelopes(value: Any) -> Iterator[Sealed]:
    if isinstance(value, Sealed):
        yield value
    elif isinstance(value, msgspec.Struct):
        for field in msgspec.structs.astuple(value):
            yield from iter_envelopes(field)


def assert_only_the_private_run_is_gone(world: RunWorld) -> None:
    contents = world.read_everything()
    assert b"private customer" not in contents
    assert b"private street" not in contents
    assert b"other customer" in contents
    assert b"other street" in contents
    assert world.verify().faults == []


@pytest.mark.parametrize("erasure", ERASURES, ids=["run", "agent"])
def test_the_steps_are_erased_with_the_trigger(tmp_path: Path, erasure: Erasure) -> None:
    """One erasure is enough, and it uses up none of the workflow's own erasures. The run ends."""
    world = RunWorld(tmp_path)
    world.begin_two_runs()
    world.erase(erasure.job_id, agent=erasure.agent_id)
    assert_only_the_private_run_is_gone(world)
    report_erased_requests(world)
    ended = world.ended("private")
    assert ended is not None
    assert (ended.outcome, world.ended("other")) == ("failed", None)
    assert not incidents(world)
    assert world.verify().faults == []


def test_the_held_output_of_a_step_is_erased_with_the_trigger(tmp_path: Path) -> None:
    """A held output has a key of its own, which depends on the trigger's key, too."""
    world = RunWorld(tmp_path)
    world.begin("private", "slow")
    world.work("private", "look", {"token": TOKEN})
    assert TOKEN.encode() in world.read_everything()
    world.erase("private")
    assert TOKEN.encode() not in world.read_everything()
    assert world.verify().faults == []


def test_a_step_can_still_be_erased_alone(tmp_path: Path) -> None:
    """The trigger stays readable."""
    world = RunWorld(tmp_path)
    world.begin("private", "slow", {"customer": "private customer"})
    world.erase("private/look/1")
    with pytest.raises(KeyErased):
        world.keys.open(world.grants("private/look/1")[0].payload)
    assert b"private customer" in world.read_everything()


def test_a_run_that_continues_long_after_an_erasure_verifies(tmp_path: Path) -> None:
    """`verify` said that the next step had used the erased trigger, although it had gone on or failed without it."""
    world = RunWorld(tmp_path)
    steps = "{ a: { type: action, topic: job.crm.read }, b: { type: approval, reason: look, depends_on: [a] } }"
    world.activate(policy_files() | {"two.yaml": f"{{ name: two, trigger: two, steps: {steps} }}"}, sealing=AES_256_GCM)
    world.begin("r1", "two")
    world.send_run_command("r1", "pause")
    world.work("r1", "a", {"found": 1})
    world.erase("r1")
    world.log.advance(DAY_MS)
    world.send_run_command("r1", "resume")
    assert world.step_events("r1")[-1] == "b failed"
    assert world.verify().faults == []


def test_only_a_workflow_has_keys_that_depend_on_a_trigger() -> None:
    """Otherwise an agent could find out whether another agent's job is erased."""
    trigger = job_key(TENANT, "reader", 0, "r1")
    step_key = msgspec.structs.replace(job_key(TENANT, "workflow/slow", 0, "r1/look/1"), trigger=trigger)
    assert parse_key_id(step_key.text) == step_key
    with pytest.raises(SealingError, match="is not a key id"):
        parse_key_id(msgspec.structs.replace(step_key, agent_id="deployer").text)
