"""A worker on a real broker is told to stop what runs, and refuses what was revoked."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Command, Ended, Event, GrantRefused, Output, StopAnswered
from sluicegate.schemas.payload import unwrap_unencrypted
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.client import Publisher, build_signed_headers
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.settings import Settings
from sluicegate.worker.handler.call import Call
from sluicegate.worker.runtime import Worker
from tests.support.fixtures.kafka import TenantFactory
from tests.support.worlds.clients_events import intent
from tests.support.worlds.clients_world import RawClient, RecordingHandler, list_grant_event_names, now_ms

pytestmark = pytest.mark.kafka


class WaitingHandler(RecordingHandler):
    """A handler that waits on `job.long` until it is asked to stop."""

    def __call__(self, call: Call) -> Any:
        found = super().__call__(call)
        call.stopping.check()
        return found


@pytest.fixture
def settings(tenant: TenantFactory) -> Settings:
    settings = tenant(agents=("a",), services=("gate", "outputs", "operator"))
    keys.create_operator_key(settings, "o")
    return settings


@pytest.fixture
def handler(tmp_path: Path) -> WaitingHandler:
    return WaitingHandler(tmp_path)


@pytest.fixture
def worker(settings: Settings, handler: WaitingHandler) -> Iterator[Worker]:
    """A worker that reads control commands itself. It has one slot, so one running job fills it."""
    worker = Worker(settings, "default", {"job.*": handler}, jobs_max=1)
    worker.start()
    yield worker
    worker.stop()


def command(settings: Settings, kind: Any, scope: str) -> str:
    """Write an operator's signed command, as the command line does, and return its id."""
    event = Command(command_id=f"{kind} {scope}", kind=kind, scope=scope, by="operator/o", reason="drill")
    key, value = scope.encode(), Codec(get_registry("")).encode(event)
    topic = to_kafka_name(settings.tenant, "control.commands")
    headers = build_signed_headers(
        keys.load_operator_signer(settings, "o"), topic, event, event.command_id, now_ms(), key, value
    )
    Publisher(settings, "operator").publish("control.commands", key, value, headers)
    return event.command_id


def long_grant(gate: RawClient, grant_id: str) -> None:
    made = intent({"n": 1}, topic="job.long")
    gate.grant(grant_id, topic="job.long", payload=made.payload, job_hash=made.job_hash, control_offset=-1)


def test_a_stop_reaches_a_full_worker_and_a_revoked_grant_never_starts(
    worker: Worker, settings: Settings, handler: WaitingHandler
) -> None:
    """The running handler is told and answers `stopped`; what waited is refused once revoked, and nothing of it ran."""
    gate, outputs = RawClient(settings, "gate"), RawClient(settings, "outputs")
    long_grant(gate, "runs")
    outputs.read_until(("job.starts",), lambda events: "Started" in list_grant_event_names(events, "runs"))
    gate.grant("waits", control_offset=-1)
    stopped = command(settings, "stop", "agent:a")

    def ended(events: list[Event]) -> bool:
        return {"StopAnswered", "Ended", "Output"} <= set(list_grant_event_names(events, "runs"))

    events = outputs.read_until(("job.starts", "job.outputs"), ended)
    answer = next(event for event in events if isinstance(event, StopAnswered))
    assert (answer.command_id, answer.answer, answer.grant_id) == (stopped, "stopped", "runs")
    assert next(event.outcome for event in events if isinstance(event, Ended)) == "stopped"
    output = next(event for event in events if isinstance(event, Output))
    assert (output.succeeded, json.loads(unwrap_unencrypted(output.output)[0])["error"]["type"]) == (False, "Stopped")

    command(settings, "revoke", "topic:job.read")
    events = outputs.read_until(
        ("job.starts",), lambda events: "GrantRefused" in list_grant_event_names(events, "waits")
    )
    refused = next(event for event in events if isinstance(event, GrantRefused))
    assert (refused.code, list_grant_event_names(events, "waits")) == ("revoked", ["GrantRefused"])

    command(settings, "resume", "agent:a")
    gate.grant("later", control_offset=9, job_id="j2", **_other("j2"))
    events = outputs.read_until(
        ("job.starts", "job.outputs"), lambda events: "Output" in list_grant_event_names(events, "later")
    )
    assert handler.jobs == ["j1", "j2"]
    assert [event.grant_id for event in events if isinstance(event, StopAnswered)] == ["runs"]


def _other(job_id: str) -> dict[str, Any]:
    made = intent({"n": 1}, job_id=job_id)
    return {"payload": made.payload, "job_hash": made.job_hash}
