"""The follower and the stored view of requests, on a real log."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any

import msgspec
import pytest

from sluicegate.clients.desk.view import DeskView
from sluicegate.clients.reviewer import Reviewer
from sluicegate.processors.keys.permit_index import PermitIndex
from sluicegate.processors.keys.process import RequestIndex
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Event, PermitGiven, PermitOffered, Sealed, ViewAccepted
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.kafka.client import Offsets, Publisher
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.settings import Settings
from sluicegate.streams.views import request_sink, store
from sluicegate.streams.views.follower import Follower
from sluicegate.streams.views.request_sink import RequestsSink
from sluicegate.streams.views.requests import CLOSED_RETENTION_MS, RequestsView
from tests.support.crashes.damage import FILE_DAMAGES, Damage, damage_sqlite
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until
from tests.support.worlds.clients_events import approval_request, journal, request_opened, resolved
from tests.support.worlds.clients_world import WAIT_SEC, now_ms
from tests.support.worlds.permit_world import run_under_users_permit
from tests.support.worlds.world import CODEC

pytestmark = pytest.mark.kafka


class Log:
    """Writes what gate and desk would."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.gate, self.desk = Publisher(settings, "gate"), Publisher(settings, "desk")

    def open(self, request_id: str, key_id: str = "") -> int:
        """Returns when the request was appended."""
        request = approval_request(request_id)
        if key_id:
            request.payload = Sealed(algorithm="AES-256-GCM", key_id=key_id, nonce=b"n", content=b"c")
        place = self.gate.publish("approval.requests", b"desk", CODEC.encode(request), ())
        self.journal(request_opened(request_id))
        return place.timestamp_ms

    def journal(self, event: Event, **fields: int) -> None:
        """Returns after Kafka's clock has moved on, so that no later record has the same time."""
        encoded = CODEC.encode(msgspec.structs.replace(event, **fields))
        place = self.desk.publish("approval.events", b"desk", encoded, ())
        until(lambda: now_ms() > place.timestamp_ms)


class CountingSink(RequestsSink):
    """Counts its events, and fails as often as it is told to."""

    count = failures = 0

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        if self.failures:
            self.failures -= 1
            raise Unavailable("not now")
        self.count += len(events)
        super().apply(events, offsets)


@pytest.fixture
def log(tenant: TenantFactory) -> Log:
    return Log(tenant(services=("gate", "desk", "reviewer", "keys")))


@contextmanager
def following(log: Log, *, history: bool = True) -> Iterator[tuple[RequestsView, CountingSink, Follower]]:
    """A current view that keeps no closed request in memory."""
    view = RequestsView(closed_cached_max=0)
    sink = CountingSink(log.settings, "reviewer", view, "desk", history=history)
    with Follower(log.settings, "reviewer", sink).start() as follower:
        assert follower.wait_until_current(WAIT_SEC)
        assert follower.lag_ms is not None
        yield view, sink, follower
    until(lambda: view.load is None)  # the store is closed


def test_a_restart_reads_only_what_is_new(log: Log) -> None:
    """Open requests come back in their order, and closed ones are read from the store."""
    for request_id in ("r1", "r2", "r3"):
        log.open(request_id)
    log.journal(resolved("r2"))
    with following(log) as (_, sink, _):
        assert sink.count == 7
    log.open("r4")
    with following(log) as (view, sink, follower), follower.changed:
        closed = view.get("r2")
        assert (sink.count, list(view.open_requests)) == (2, ["r1", "r3", "r4"])
        assert closed is not None
        assert (closed.request, closed.resolved) == (approval_request("r2"), resolved("r2"))


def test_a_stored_request_expires_by_age_unless_it_is_open(log: Log) -> None:
    """Age is measured by the desk's timestamps."""
    for request_id in ("open", "old", "recent"):
        log.open(request_id)
    log.journal(resolved("old"), at_ms=now_ms() - CLOSED_RETENTION_MS - 60_000)
    log.journal(resolved("recent"), at_ms=now_ms())
    with following(log) as (view, _, follower):

        def known() -> list[str]:
            with follower.changed:
                return [name for name in ("open", "old", "recent") if view.get(name)]

        until(lambda: known() == ["open", "recent"])


def test_a_new_reviewer_starts_at_the_oldest_open_request(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    """An older one is still found when somebody asks for it."""
    monkeypatch.setattr(request_sink, "CLOCK_SKEW_MS_MAX", 0)
    log.open("old")
    log.journal(resolved("old"), at_ms=now_ms())
    since_ms = log.open("open")
    log.open("recent")
    log.journal(resolved("recent"), at_ms=now_ms(), open_since_ms=since_ms)
    with following(log, history=False) as (view, sink, _):
        assert (sink.count, list(view.open_requests)) == (5, ["open"])
    keys.create_person_key(log.settings, "rosa")
    with Reviewer(log.settings, "rosa") as rosa:
        assert rosa.show("old", texts=False).outcome == "approved"


def test_after_an_error_it_reconnects_and_misses_nothing(log: Log) -> None:
    """While it is behind, it reports the error."""
    with following(log) as (view, sink, follower):
        sink.failures = 1 << 30
        log.open("r1")
        with pytest.raises(Unavailable, match="not now"):
            follower.wait_until_current(WAIT_SEC)
        with follower.changed:
            sink.failures = 0
        until(lambda: follower.failure is None)
        assert (sink.count, list(view.open_requests)) == (2, ["r1"])


def test_a_full_disk_stops_no_reviewer(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    """The view goes on in memory, and the store keeps rows and offsets that agree."""
    log.open("r1")
    with following(log):
        pass
    log.open("r2")
    with monkeypatch.context() as patch:
        patch.setattr(store, "FREE_BYTES_MIN", 2**70)
        patch.setattr(request_sink, "SAVE_SEC", 0)
        patch.setattr(request_sink, "UNWRITABLE_MAX", 1)
        with following(log) as (view, _, follower):
            until(lambda: view.load is None)
            log.open("r3")
            assert follower.wait_until_current(WAIT_SEC)
            assert list(view.open_requests) == ["r1", "r2", "r3"]
    with following(log) as (view, sink, _):
        assert (sink.count, list(view.open_requests)) == (4, ["r1", "r2", "r3"])


def test_a_store_is_not_used_after_kafka_was_restored_and_has_grown(log: Log) -> None:
    """The stored offsets look valid, but the record at that offset is a different one."""
    log.open("r1")
    with following(log) as (_, sink, _):
        sink._last_record = sink._last_record and (*sink._last_record[:3], 1)
        sink._saved_offsets = {}
    with following(log) as (view, sink, _):
        assert (sink.count, list(view.open_requests)) == (2, ["r1"])


def test_the_key_service_knows_requests_and_views_after_a_restart(log: Log) -> None:
    """Only the desk can say that somebody has viewed a request."""
    log.open("r1", key_id="k1")
    views = [ViewAccepted(**journal(), request_id="r1", job_id="j1", view_id="v", approver_id=name) for name in "ab"]
    log.journal(views[0])
    log.gate.publish("approval.requests", b"desk", CODEC.encode(views[1]), ())
    for _ in range(2):
        with closing(RequestIndex(log.settings)) as requests:
            assert (set(requests.get_key_ids("r1")), set(requests.get_key_ids("r2"))) == ({"k1"}, set())
            assert (requests.has_viewed("r1", "a"), requests.has_viewed("r1", "b")) == (True, False)


def test_the_key_service_finds_offers_and_permits(log: Log) -> None:
    """It sees one that was written just before it is asked, and a permit replaces its offer."""
    world = run_under_users_permit()
    offer = world.last("agent.permits", PermitOffered)
    given = msgspec.structs.replace(
        world.last("agent.permits", PermitGiven), permit_id=offer.permit_id, given_by=["ken"]
    )
    with closing(PermitIndex(log.settings, "keys")) as permits:
        for event in (offer, given):
            log.gate.publish("agent.permits", b"deployer", CODEC.encode(event), ())
            assert permits.find([offer.permit_id, "unknown"]) == [event]


def test_the_store_is_written_again_when_the_disk_has_room(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    """Meanwhile closed requests stay known."""
    monkeypatch.setattr(request_sink, "SAVE_SEC", 0)
    with following(log) as (view, _, follower):
        with monkeypatch.context() as patch:
            patch.setattr(store, "FREE_BYTES_MIN", 2**70)
            log.open("r1")
            log.journal(resolved("r1"), at_ms=now_ms())
            assert follower.wait_until_current(WAIT_SEC)
            assert follower.wait_until_current(WAIT_SEC)  # it has tried to save by now
            with follower.changed:
                assert view.get("r1") is not None
        until(lambda: not view.unsaved)
    with following(log) as (view, sink, follower), follower.changed:
        assert (sink.count, view.get("r1") is not None) == (0, True)


def test_a_damaged_store_is_rebuilt_and_no_request_seems_unknown(log: Log) -> None:
    """Whether the damage is there at the start, or shows when an old request is looked up."""
    for request_id in ("closed", "open"):
        log.open(request_id)
    log.journal(resolved("closed"), at_ms=now_ms())
    path = log.settings.run_dir / "state" / "requests" / f"{log.settings.tenant}.reviewer.history" / "0.sqlite"
    damages: list[Damage | str] = [*FILE_DAMAGES, "UPDATE requests SET state = x'c1'"]
    with following(log):
        pass
    for damage in damages:
        damage_sqlite(path, damage)
        with following(log) as (view, _, follower), follower.changed:
            assert (list(view.open_requests), view.get("closed") is not None) == (["open"], True)
    for damage in (*damages[:3], damages[-1]):
        with DeskView(log.settings) as desk:
            desk.refresh()
            sink: Any = desk._follower._sink
            with desk._changed:
                sink._save()
                desk._fold.expire(now_ms() + 1)  # so that it is only in the store
                damage_sqlite(path, damage)
                sink._store._db.execute("PRAGMA shrink_memory")
            assert desk.find("closed") is not None
            assert [request.request_id for request in desk.requests()] == ["open"]
    assert [copy.name for copy in path.parent.glob("*.damaged")] == ["0.sqlite.damaged"]
