"""A click in Slack on the real log: the verdict is the person's own, signed, and says no more than they saw."""

from __future__ import annotations

import threading
import urllib.parse
from collections.abc import Callable, Iterator

import msgspec
import pytest
from clients_events import approval_request, make_cause, request_opened, verdict_accepted
from clients_world import WAIT_SEC, RawClient
from fixtures_kafka import TenantFactory
from notify_world import SIGNING_SECRET, FakeHttpServer

from sluicegate.clients.reviewer import Reviewer
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Verdict
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.identity import parse_public_key, verify_record
from sluicegate.streams.process.slack import APPROVE, compute_signature
from sluicegate.streams.settings import Settings
from sluicegate.web.slack_actions import SlackActions

pytestmark = pytest.mark.kafka


@pytest.fixture
def settings(tenant: TenantFactory) -> Settings:
    settings = tenant(services=("gate", "desk", "reviewer", "notify"))
    keys.create_person_key(settings, "rosa")
    request = msgspec.structs.replace(approval_request(), tier="low")
    RawClient(settings, "gate").write("approval.requests", "desk", request)
    RawClient(settings, "desk").write("approval.events", "desk", request_opened())
    return settings


@pytest.fixture
def responses() -> Iterator[tuple[FakeHttpServer, Callable[[], str]]]:
    """Where answers to clicks go, and how to wait for the first."""
    texts: list[str] = []
    came = threading.Event()

    def answer(path: str, headers: dict[str, str], body: bytes) -> tuple[int, dict[str, str], dict[str, str]]:
        texts.append(body.decode())
        came.set()
        return 200, {}, {}

    def wait() -> str:
        assert came.wait(WAIT_SEC)
        return texts[0]

    outside = FakeHttpServer(answer)
    yield outside, wait
    outside.close()


def test_a_click_is_a_signed_verdict(settings: Settings, responses: tuple[FakeHttpServer, Callable[[], str]]) -> None:
    """It is signed by who clicked, and does not claim that they saw the payload, which no chat shows."""
    outside, wait = responses
    payload = {
        "type": "block_actions",
        "user": {"id": "U1"},
        "actions": [{"action_id": APPROVE, "value": "r1"}],
        "response_url": f"{outside.url}/answer",
    }
    body = urllib.parse.urlencode({"payload": msgspec.json.encode(payload).decode()}).encode()
    headers = {"X-Slack-Request-Timestamp": "100", "X-Slack-Signature": compute_signature(SIGNING_SECRET, "100", body)}
    with Reviewer(settings, "rosa") as rosa:
        people = {"U1": "rosa"}
        actions = SlackActions(SIGNING_SECRET, people.get, lambda _: rosa, answers_url=outside.url, clock=lambda: 100.0)
        assert actions.handle(headers, body).status == 200
        record = verdict_of(settings)
        accepted = verdict_accepted(make_cause("approval.verdicts", record.offset, record.partition))
        RawClient(settings, "desk").write("approval.events", "desk", accepted)
        assert "Your approval was accepted" in wait()
        actions.close()
    verdict = Codec(get_registry("")).decode(record.value)
    assert isinstance(verdict, Verdict)
    assert (verdict.approver_id, verdict.verdict, verdict.shown_whole) == ("rosa", "approve", None)
    verifier = parse_public_key(keys.create_person_key(settings, "rosa"))
    topic = f"{settings.tenant}.approval.verdicts"
    assert (
        verify_record(record.headers, topic, record.key, record.value, record.timestamp_ms, lambda _: verifier).code
        is None
    )


def verdict_of(settings: Settings) -> Record:
    """The first verdict in the log."""
    tail = Tail(settings, "desk", ("approval.verdicts",), start="beginning")
    try:
        while not (records := tail.poll(0.05)):
            pass
        return records[0]
    finally:
        tail.close()
