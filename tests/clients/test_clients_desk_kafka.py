"""One live view of a desk for many people, on a real log; a fake desk answers."""

from __future__ import annotations

import threading
from collections.abc import Iterator

import msgspec
import pytest

from sluicegate.clients.desk.view import DeskView
from sluicegate.clients.reviewer import Reviewer
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.events import (
    ApprovalRequest,
    Duty,
    DutyChanged,
    Event,
    Handled,
    Handling,
    RiskTier,
    Sealed,
    Verdict,
    VerdictAccepted,
)
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.settings import Settings
from tests.support.fixtures.kafka import TenantFactory
from tests.support.worlds.clients_events import approval_request, journal, make_cause, request_opened
from tests.support.worlds.clients_world import WAIT_SEC, RawClient, now_ms

pytestmark = pytest.mark.kafka


def answer_to(event: Event, record: Record) -> Event:
    """What a desk that permits everything writes."""
    head = journal(make_cause("approval.verdicts", record.offset, record.partition))
    if isinstance(event, Verdict):
        return VerdictAccepted(
            **head,
            request_id=event.request_id,
            job_id="j1",
            verdict_id=event.verdict_id,
            approver_id=event.approver_id or "",
            verdict=event.verdict,
            batch_id=event.batch_id,
        )
    if isinstance(event, Handling):
        values = {
            name: getattr(event, name) for name in ("request_id", "handling_id", "action", "to", "note", "shown_ms")
        }
        until_ms = event.until_ms or now_ms() + 60_000
        return Handled(**head, **values, job_id="j1", by="person/rosa", queue="ops", until_ms=until_ms)
    assert isinstance(event, Duty)
    return DutyChanged(**head, duty_id=event.duty_id, action=event.action, person=event.person, by="person/rosa")


class Desk:
    """A fake desk that accepts and records every input from reviewers."""

    def __init__(self, settings: Settings) -> None:
        self._settings, self._hand, self._gate = settings, RawClient(settings, "desk"), RawClient(settings, "gate")
        self.received: list[Event] = []
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        tail, codec = (
            Tail(self._settings, "desk", ("approval.verdicts",), start="beginning"),
            Codec(get_registry("")),
        )
        while not self._ending.is_set():
            for record in tail.poll(0.05):
                self.received.append(codec.decode(record.value))
                self._hand.write("approval.events", "desk", answer_to(self.received[-1], record))
        tail.close()

    def asks(self, request_id: str, tier: RiskTier = "low", **overrides: object) -> ApprovalRequest:
        """Put a request on the desk."""
        asked = msgspec.structs.replace(approval_request(request_id), tier=tier, **overrides)
        self._gate.write("approval.requests", "desk", asked)
        self._hand.write(
            "approval.events", "desk", request_opened(request_id, tier=tier, expires_at_ms=now_ms() + 60_000)
        )
        return asked

    def close(self) -> None:
        self._ending.set()
        self._thread.join(WAIT_SEC)

    def verdicts(self) -> list[Verdict]:
        return [event for event in self.received if isinstance(event, Verdict)]


@pytest.fixture
def settings(tenant: TenantFactory) -> Settings:
    settings = tenant(services=("gate", "desk", "reviewer"))
    for person in ("rosa", "ken"):
        keys.create_person_key(settings, person)
    return settings


@pytest.fixture
def desk(settings: Settings) -> Iterator[Desk]:
    desk = Desk(settings)
    yield desk
    desk.close()


@pytest.fixture
def view(settings: Settings, desk: Desk) -> Iterator[DeskView]:
    with DeskView(settings) as desk_view:
        yield desk_view


@pytest.fixture
def rosa(settings: Settings, view: DeskView) -> Reviewer:
    return Reviewer(settings, "rosa", view=view)


def test_many_people_share_one_view(settings: Settings, desk: Desk, view: DeskView, rosa: Reviewer) -> None:
    """What one person does is seen by the other; a client that closes leaves the shared view open."""
    desk.asks("r1")
    assert [request.request_id for request in rosa.requests()] == ["r1"]
    assert rosa.claim("r1").status == "accepted"
    with Reviewer(settings, "ken", view=view) as ken:
        assert [claim.person for claim in ken.show("r1").claims] == ["rosa"]
    assert rosa.show("r1").held_by("rosa")


def test_whoever_waits_hears_of_a_change(desk: Desk, view: DeskView) -> None:
    """The web UI waits without polling. If nothing changes, it gets the same version back."""
    view.refresh()
    before = view.await_change(0, 0)
    assert view.await_change(before, 0.01) == before
    desk.asks("r1")
    assert view.await_change(before, WAIT_SEC) > before


def test_closed_view_keeps_nobody_waiting(settings: Settings) -> None:
    """Closing the view wakes the threads that wait for a change or for an answer."""
    view = DeskView(settings)
    waiting = threading.Thread(target=view.await_change, args=(0, WAIT_SEC))
    waiting.start()
    view.close()
    waiting.join(WAIT_SEC / 2)
    assert not waiting.is_alive()
    with pytest.raises(Unavailable, match="is closed"):
        view.refresh()


def test_rest_is_answered(rosa: Reviewer) -> None:
    """A `Duty` event gets an answer like any other input."""
    assert rosa.start_break(now_ms() + 60_000, "lunch").status == "accepted"


def test_several_denials_are_a_verdict_each(desk: Desk, rosa: Reviewer) -> None:
    """Each request gets its own evidence; verdicts that are sent together share one batch id."""
    for request_id in ("r1", "r2"):
        desk.asks(request_id)
    assert [answer.request_id for answer in rosa.deny_many(["r2", "r1", "r2"], "not on a Friday")] == ["r2", "r1"]
    verdicts = desk.verdicts()
    assert [verdict.request_id for verdict in verdicts] == ["r2", "r1"]
    assert len({verdict.batch_id for verdict in verdicts}) == 1
    assert verdicts[0].batch_id


def test_several_approvals_are_of_one_kind_and_none_of_tier_high(desk: Desk, rosa: Reviewer) -> None:
    """Requests that differ or are high-risk must be reviewed one by one, so nothing is sent."""
    desk.asks("r1")
    desk.asks("r2", topic="job.other")
    desk.asks("r3", tier="high")
    with pytest.raises(BadInput, match="different topics or rules"):
        rosa.approve_many(["r1", "r2"], "fine")
    with pytest.raises(BadInput, match="`r3` is high-risk"):
        rosa.approve_many(["r1", "r3"], "fine")
    assert desk.verdicts() == []
    assert [answer.status for answer in rosa.approve_many(["r1"], "fine")] == ["accepted"]
    desk.asks("r4")
    rosa.show("r4")
    rosa.approve_many(["r4"], "read it", summary_only=False)
    assert [verdict.shown_whole for verdict in desk.verdicts()] == [None, True]


def test_approval_says_whether_all_of_it_could_be_shown(desk: Desk, rosa: Reviewer) -> None:
    """Content that cannot be decrypted counts as not shown. A denial does not set `shown_whole`."""
    sealed = Sealed(algorithm="AES-256-GCM", key_id="nobody", nonce=b"n" * 12, content=b"c" * 40)
    desk.asks("r1")
    desk.asks("r2", context=sealed)
    rosa.requests()
    rosa.approve("r1")
    rosa.approve("r2")
    rosa.deny("r2", "unseen")
    assert [verdict.shown_whole for verdict in desk.verdicts()] == [True, False, None]
