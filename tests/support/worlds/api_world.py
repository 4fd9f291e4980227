"""The real agent API in front of the real steps, with the log in memory."""

from __future__ import annotations

import asyncio
import hashlib
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx2
import pytest

from sluicegate.api import app
from sluicegate.api.jobs import agent_jobs, backend, copies
from sluicegate.api.jobs.feed import TOPICS, IndexFeed
from sluicegate.coding_agents.endpoints import OPERATIONS
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import TokenChanged
from sluicegate.schemas.sealing import LeafKeyring
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.keys.identity import Ed25519Verifier
from sluicegate.streams.settings import Settings
from tests.support.worlds.user_world import API, TRUSTED
from tests.support.worlds.world import CODEC, GATE, OPERATOR, World, agent_key, policy_files

ACTIONS = """actions:
- {topics: [job.own.read, job.coding.read], run_by: agent, risk_tags: [read]}
- {topics: ['job.own.*'], run_by: agent}"""
TOKEN = {"Authorization": "Bearer token"}


class Keys(LeafKeyring):
    """One key for everything, until it is erased."""

    erased = False

    def leaf(self, key_id: str) -> bytes:
        if self.erased:
            raise KeyErased("erased")
        return bytes(32)


class WorldFollower:
    """Has the feeds of all partitions, which `ApiWorld.follow` fills from the log in memory."""

    has_caught_up = True

    def __init__(self, settings: Settings, _: str, __: object, open_feed: Callable[[int], IndexFeed]) -> None:
        self.sinks = {partition: open_feed(partition) for partition in range(settings.partitions)}

    def is_current(self, _: int) -> bool:
        return self.has_caught_up

    def close(self) -> None:
        for feed in self.sinks.values():
            feed.close()


class ApiWorld(World):
    """A `World` that is also the API's publisher and control reader.

    ``meanwhile`` holds callbacks that run "before" or "after" the next write.
    """

    api: backend.Backend
    keys: Keys
    trusted = TRUSTED
    age_ms = 0

    def __init__(self) -> None:
        self.keys = Keys()
        self.writing = threading.RLock()  # the agent API writes from several threads
        super().__init__(policy_files(**{"actions.yaml": ACTIONS}))
        self.publisher = SimpleNamespace(publish=self.write, publish_all=self.write_all)
        self.meanwhile: dict[str, Callable[[], object]] = {}
        digest, scope = hashlib.sha256(b"token").hexdigest(), "agent:deployer"
        token = TokenChanged(command_id="t", scope=scope, token_sha256=digest, by=OPERATOR.key_id)
        self.signed(OPERATOR, "control.commands", scope, token)

    @property
    def latest(self) -> Any:
        with self.writing:
            return self.state()

    def write(self, *out: Any) -> tuple[int, int]:
        with self.writing:
            self.meanwhile.pop("before", list)()
            record = self.log.produce(*out)
            self.run()
            self.meanwhile.pop("after", list)()
            self.follow()
        return record.partition, record.offset

    def write_all(self, outputs: list[OutputRecord]) -> None:
        for output in outputs:
            self.publisher.publish(output.topic, output.key, output.value, output.headers)

    def call(self, path: str, **body: Any) -> Any:
        async def post() -> Any:
            async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app.make_app(self.api, OPERATIONS))) as http:
                return (await http.post(f"http://api/v1/{path}", json=body, headers=TOKEN)).json()

        return asyncio.run(post())

    def submit_allowed(self, claim: str = "mine") -> Any:
        return self.call("jobs", job_id="r", topic="job.own.read", payload={}, claim=claim, wait_sec=0).get("state")

    def follow(self, *topics: str) -> None:
        records = [record for topic in topics or TOPICS for record in self.log.records(topic)]
        for feed in self.api.copies.feeds.values():
            feed.apply([(CODEC.decode(record.value), record) for record in records], {})

    def ask(self, method: str, path: str = "", **body: Any) -> Any:
        async def call() -> Any:
            async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app.make_app(self.api, OPERATIONS))) as http:
                headers = {"Authorization": "Bearer token"}
                return (await http.request(method, f"http://api/v1/jobs/j{path}", json=body, headers=headers)).json()

        return asyncio.run(call())

    def take(self) -> Any:
        return self.ask("POST", "/start", claim="mine", wait_sec=0).get("state")


@contextmanager
def serve_in_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ApiWorld]:
    """Yield a world whose agent API is ready for calls."""
    api_world = ApiWorld()
    monkeypatch.setattr(backend, "require_trusted_gates", lambda _: {GATE.key_id: Ed25519Verifier(GATE.public())})
    monkeypatch.setattr(backend, "load_pool_signer", lambda *_: API)
    monkeypatch.setattr(backend, "Publisher", lambda *_: api_world.publisher)
    monkeypatch.setattr(copies, "PartitionFollower", WorldFollower)
    monkeypatch.setattr(agent_jobs, "load_agent_signer", lambda _, agent, **__: agent_key(agent))
    monkeypatch.setattr(agent_jobs, "create_keyring", lambda *_, **__: api_world.keys)
    monkeypatch.setattr(agent_jobs, "wall_clock", SimpleNamespace(now_ms=lambda: api_world.log.clock_ms))
    monkeypatch.setattr(agent_jobs, "STEP_SEC_MAX", 0.0)  # the steps have answered when a write returns
    control: Any = api_world
    with closing(backend.Backend(Settings(run_dir=tmp_path), "0", control, CODEC)) as api_world.api:
        yield api_world
