"""A tenant with workflows in memory, whose workers and people answer what a test says."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from sluicegate.processors.workflows.state import job_id
from sluicegate.schemas.events import RunCommand, RunEnded, StepChanged, Trigger
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from tests.support.worlds.erasure_world import ErasureWorld
from tests.support.worlds.world import ARTICLE, OPERATOR, TENANT, World, agent_key, policy_files

REFUND = "support.refund.requested"
SUPPORT = """
rules:
  - {id: support, match: {topics: ["job.support.*"]}, decision: allow}
"""


class WorkflowWorld(World):
    """A tenant with workflows, whose workers answer what the test says."""

    def __init__(self, files: Mapping[str, str] | None = None, **settings: Any) -> None:
        given = {"refund-workflow.yaml": (ARTICLE / "refund-workflow.yaml").read_text(), "support.yaml": SUPPORT}
        super().__init__(policy_files(**given, **(files or {})), **settings)

    def begin(self, run_id: str, trigger: str = REFUND, payload: Any = None, agent: str = "deployer") -> None:
        key = agent_key(agent)
        key_id = job_key(TENANT, agent, self.log.clock_ms, run_id).text
        content = json.dumps({"order": "A-17"} if payload is None else payload).encode()
        sealed = self.keys.seal(content, key.salt(run_id), key_id, run_id)
        event = Trigger(run_id=run_id, trigger=trigger, agent_id=agent, payload=sealed, tenant=TENANT)
        self.signed(key, "workflow.triggers", run_id, event)
        self.run()

    def send_run_command(self, run_id: str, word: Any, **overrides: Any) -> None:
        event = RunCommand(run_id=run_id, command_id=self.new_id("steer"), action=word, **overrides)
        self.signed(OPERATOR, "workflow.triggers", run_id, event)
        self.run()

    def work(self, run_id: str, step: str, result: Any, attempt: int = 1, *, succeeded: bool = True) -> None:
        """A worker takes the grant of a step and returns a result."""
        grant = self.grants(job_id(run_id, step, attempt))[-1]
        self.start(grant)
        self.finish(grant, json.dumps(result).encode(), succeeded=succeeded)

    def step_events(self, run_id: str) -> list[str]:
        """What happened to the steps of a run."""
        step_changed_events = [event for event in self.events("workflow.runs", StepChanged) if event.run_id == run_id]
        return [f"{step_changed.step} {step_changed.change}" for step_changed in step_changed_events]

    def ended(self, run_id: str) -> RunEnded | None:
        run_ended_events = [event for event in self.events("workflow.runs", RunEnded) if event.run_id == run_id]
        assert len(run_ended_events) < 2
        return run_ended_events[0] if run_ended_events else None


def erasing_flow(folder: Path) -> Any:
    """Return a `WorkflowWorld` with sealed payloads and erasure."""

    class Sealing(WorkflowWorld, ErasureWorld):
        store = KeyStore(folder / "keystore.db", make=True)
        keys = StoreKeyring(store, may_create=True)

    return Sealing(sealing=AES_256_GCM)
