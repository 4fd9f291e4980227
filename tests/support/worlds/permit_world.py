"""A world with the policies that users start from: the draft for Claude Code, and the bundle `assistant`."""

from __future__ import annotations

import tempfile
from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from sluicegate.admin.draft_folder import write_draft
from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.clients.desk.permits import build_scopes, describe_scope
from sluicegate.clients.jobs.intents import build_intent
from sluicegate.coding_agents.claude_code.draft import list_claude_code_tools
from sluicegate.policies.snapshot.load import read_folder
from sluicegate.schemas.events import Confirmation, Decision, Permit, PermitCommand, PermitEnded
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.schemas.session import Session
from sluicegate.schemas.titles import KeyringTitleReader
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from tests.support.worlds.erasure_world import ErasureWorld
from tests.support.worlds.world import PEOPLE, TENANT, agent_key, policy_files

AGENT = "deployer"
WORKSPACE = "/home/dev/shop"


def _with_own_people(files: dict[str, str]) -> dict[str, str]:
    return files | {name: policy_files()[name] for name in ("agents.yaml", "reviewers.yaml")}


@cache
def draft_coding_files() -> dict[str, str]:
    """Return the enforced draft for Claude Code of somebody who is alone, with the people of `World`. Copy it."""
    with tempfile.TemporaryDirectory() as folder:
        write_draft(Path(folder), "coding", list_claude_code_tools(is_strict=False), AGENT)
        files = read_folder(folder)
    lines = files["coding.yaml"].splitlines(keepends=True)
    rules = "".join(line for line in lines if not line.startswith(("mode:", "observed_topics:")))
    return _with_own_people(files | {"coding.yaml": rules})


def read_assistant_files() -> dict[str, str]:
    """Return the bundle `assistant` with the people of `World`."""
    return _with_own_people(read_folder(get_built_in_folder().with_name("assistant")))


class PermitWorld(ErasureWorld):
    """Calls are numbered `j1`, `j2` and so on. Methods without a job mean the last call."""

    count = 0

    @property
    def job_id(self) -> str:
        return f"j{self.count}"

    def call(self, topic: str, payload: Any, request: str = "", agent: str = AGENT, **options: Any) -> Decision:
        self.count += 1
        intent = build_intent(
            agent_key(agent),
            TENANT,
            agent,
            "1",
            f"job.{topic}",
            payload,
            payload_bytes_max=100_000,
            job_id=self.job_id,
            keys=self.keys,
            now_ms=self.log.clock_ms,
            session=Session(request=request, workspace=WORKSPACE),
            **options,
        )
        self.signed(agent_key(agent), "job.intents", agent, intent)
        self.run()
        return self.get_decision()

    def get_decision(self) -> Decision:
        return [event for event in self.events("job.decisions", Decision) if event.job_id == self.job_id][-1]

    def shell(self, command: str, **options: Any) -> Decision:
        return self.call("coding.bash", {"command": command}, **options)

    def pay(self, recipient: str, amount: Any = 100, **options: Any) -> Decision:
        return self.call("assistant.send_money", {"recipient": recipient, "amount": amount}, **options)

    def is_granted(self, job_id: str = "") -> bool:
        return bool(self.grants(job_id or self.job_id, "agent-itself"))

    def complete(self, job_id: str = "") -> None:
        """Run a granted job to its end."""
        grant = self.grants(job_id or self.job_id, "agent-itself")[-1]
        self.start(grant, f"agent/{AGENT}")
        self.finish(grant, worker=f"agent/{AGENT}")

    def list_offered(self) -> list[str]:
        """Return what the request offers, in the words that a reviewer reads."""
        request = self.request(self.job_id)
        scopes = build_scopes(request.offered_scopes, "time", KeyringTitleReader(self.keys))
        return [describe_scope(scope, request.topic) for scope in scopes]

    def remember(self, person: str = "ken", **limits: Any) -> str:
        """Approve with all that is offered, or with other ``limits``. Return the id of the permit."""
        request = self.request(self.job_id)
        assert request.permit is not None, "nothing is offered"
        permit = msgspec.structs.replace(request.permit, **{"conversation_only": False, **limits})
        self.decide(self.job_id, "approve", person, permit=permit)
        return request.request_id

    def answer(self, answer: Any, signer: str = AGENT, **changes: Any) -> None:
        """Report on the question to the user, as an adapter does."""
        event = Confirmation(job_id=self.job_id, agent_id=AGENT, job_hash=self.get_decision().job_hash, answer=answer)
        self.signed(agent_key(signer), "job.intents", AGENT, msgspec.structs.replace(event, **changes))
        self.run()

    def command_permit(
        self, action: Any, permit_id: str, person: str = "ken", permit: Permit | None = None, **fields: Any
    ) -> None:
        event = PermitCommand(
            command_id=self.new_id("command"),
            desk="main",
            action=action,
            agent_id=AGENT,
            permit_id=permit_id,
            permit=permit,
            **fields,
        )
        self.signed(PEOPLE[person], "approval.verdicts", event.desk, event)
        self.run()

    def list_ends(self) -> list[str]:
        return [event.end for event in self.events("agent.permits", PermitEnded)]


def run_under_users_permit() -> PermitWorld:
    """Return a world in which the user has confirmed `j1`, and `j2` has run under the resulting permit."""
    world = PermitWorld(draft_coding_files())
    assert world.shell("shopctl orders", user_can_confirm=True, correlation_id="chat").asks == "user"
    world.answer("confirmed")
    assert world.shell("shopctl stock", user_can_confirm=True, correlation_id="chat").permit_ids
    return world


def make_permit_world(folder: Path, files: dict[str, str]) -> PermitWorld:
    """Return a world that seals, with its key store in a folder."""

    class Sealing(PermitWorld):
        store = KeyStore(folder / "keystore.db", make=True)
        keys = StoreKeyring(store, may_create=True)

    return Sealing(files, sealing=AES_256_GCM)
