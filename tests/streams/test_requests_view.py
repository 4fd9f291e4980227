"""The view of requests matches the desk's own state and never drops an open request."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from hypothesis.stateful import invariant, run_state_machine_as_test

from sluicegate.processors.desk.resolve import RESOLVED_RETENTION_MS
from sluicegate.processors.desk.state import RequestEntry, ReviewerDuty
from sluicegate.processors.notify.notifications import NotificationBuilder
from sluicegate.schemas.events import Cause, Event, Resolved
from sluicegate.streams.contract.topics import APPLICATIONS, DAY_MS
from sluicegate.streams.views.requests import CLOSED_RETENTION_MS, RequestState, RequestsView
from sluicegate.web.index.projections import PROJECTIONS
from sluicegate.web.index.store import Index
from tests.support.worlds.clients_events import approval_request, request_opened, resolved
from tests.support.worlds.desk_machine import DeskMachine, machine_settings
from tests.support.worlds.desk_world import CONTRACT, Desk, contract_with
from tests.support.worlds.world import CODEC

TOPICS = ("approval.events", "approval.requests")


def events_since(desk: Desk, since_ms: int, topics: tuple[str, ...] = TOPICS) -> Iterator[Event]:
    for topic in topics:
        yield from (CODEC.decode(record.value) for record in desk.log.records(topic) if record.timestamp_ms >= since_ms)


def fold(events: Iterator[Event], view: RequestsView) -> RequestsView:
    for event in events:
        view.apply(event)
    return view


def stored(desk: Desk, prefix: str) -> dict[str, bytes]:
    """The entries of the desk step's own state."""
    (entries,) = desk.log.group(APPLICATIONS["desk"]).state.values()
    return {name.removeprefix(prefix): value for name, value in entries.items() if name.startswith(prefix)}


def compare(state: RequestState, entry: RequestEntry, now_ms: int) -> None:
    assert (state.queues, state.expires_at_ms, state.escalations) == (
        entry.queues[-len(state.queues) :] if entry.of_request_id else entry.queues,
        entry.expires_at_ms,
        entry.escalations,
    )
    assert (state.of_request_id, len(state.inquiries)) == (entry.of_request_id, entry.questions)
    assert state.held_by(now_ms) == list(entry.get_holders(now_ms))
    if entry.outcome is None:
        assert (state.escalates_at_ms or 0, state.in_second_review) == (entry.escalates_at_ms, entry.in_second_review)
        assert state.voters == tuple(vote.ref.approver_id for vote in entry.votes)
    ended = state.resolved
    assert (ended and (ended.outcome, ended.by)) == (entry.outcome and (entry.outcome, entry.by))


class ComparedDesk(DeskMachine):
    """Compares views of the log with the desk's state after every step."""

    @invariant()
    def views_agree(self) -> None:
        """Check a full view, and a journal-only view that starts at `open_since_ms` and keeps no closed request."""
        if not hasattr(self, "desk"):
            return
        now_ms = self.desk.log.clock_ms
        entries = {
            name: msgspec.msgpack.decode(raw, type=RequestEntry) for name, raw in stored(self.desk, "request/").items()
        }
        ends = self.desk.events("approval.events", Resolved)
        late_start = events_since(self.desk, ends[-1].open_since_ms if ends else 0, TOPICS[:1])
        whole, least = fold(events_since(self.desk, 0), RequestsView()), fold(late_start, RequestsView("journal", 0))
        for view in (whole, least):
            assert view.open_requests.keys() == {name for name, entry in entries.items() if entry.outcome is None}
            for state in (*view.open_requests.values(), *view.closed_requests.values()):
                compare(state, entries[state.request_id], now_ms)
            for person, raw in stored(self.desk, "person/").items():
                duty, record = msgspec.msgpack.decode(raw, type=ReviewerDuty), view.people.build_record(person, now_ms)
                assert (record.rests_until_ms or 0) == duty.get_rest_end_ms(now_ms)
                lasting = {acting.person for acting in duty.acts_for if acting.until_ms > now_ms}
                assert {acting.absent for acting in record.acts_for} == lasting
        assert len(whole.open_requests) + len(whole.closed_requests) == len(entries)

    def teardown(self) -> None:
        """The web index agrees, too."""
        if not hasattr(self, "desk"):
            return
        entries = {
            name: msgspec.msgpack.decode(raw, type=RequestEntry) for name, raw in stored(self.desk, "request/").items()
        }
        with tempfile.TemporaryDirectory() as folder, closing(Index(Path(folder), PROJECTIONS, int)) as index:
            index.apply(events_since(self.desk, 0, TOPICS[:1]))
            rows = {
                row[0]: (row[1], row[2]) for row in index.rows("SELECT request_id, outcome, ended_by FROM requests")
            }
        assert rows == {name: (entry.outcome or "", entry.by) for name, entry in entries.items()}


@pytest.mark.slow
def test_the_view_agrees_with_the_desk_whatever_people_do() -> None:
    """Queues, deadlines, claims, verdicts, second reviews, breaks and delegations."""
    assert CLOSED_RETENTION_MS == RESOLVED_RETENTION_MS
    run_state_machine_as_test(ComparedDesk, settings=machine_settings(15, 30))


@pytest.mark.campaign
def test_the_same_for_long() -> None:
    """Many more runs."""
    run_state_machine_as_test(ComparedDesk, settings=machine_settings(300, 60))


def test_a_request_in_the_last_escalation_queue_escalates_no_more() -> None:
    """The desk says so only in an alarm."""
    desk = Desk()
    desk.open_request("r1", queue="leads", due_sec=86_400)
    desk.advance(7_200)
    assert fold(events_since(desk, 0), RequestsView()).open_requests["r1"].escalates_at_ms is None


def open_since_after_a_request(desk: Desk) -> int:
    """Advance two days, resolve a request, and return how many days back its `open_since_ms` is."""
    desk.log.advance(2 * DAY_MS)
    request_id = desk.open_request(desk.new_id("request")).request_id
    assert desk.send_verdict(request_id, "deny", "ann") is None
    return desk.log.clock_ms // DAY_MS - desk.last("approval.events", Resolved).open_since_ms // DAY_MS


def test_the_desk_journals_where_its_oldest_open_request_is() -> None:
    """A second review needs the first request, and a delegation counts as long as it lasts."""
    desk = Desk(contract_with(CONTRACT, sampled_second_review_rate=1.0))
    desk.open_request("old", due_sec=30 * 86_400)
    assert open_since_after_a_request(desk) == 2
    assert desk.send_verdict("old", "approve", "bob") is None
    assert open_since_after_a_request(desk) == 4
    (second,) = fold(events_since(desk, 0), RequestsView()).open_requests
    assert desk.send_verdict(second, "approve", "cleo") is None
    assert open_since_after_a_request(desk) == 0
    assert desk.duty("delegate", "bob", to="dan", until_ms=desk.log.clock_ms + 3 * DAY_MS) is None
    assert [open_since_after_a_request(desk) for _ in range(2)] == [2, 0]


def test_what_is_open_stays_and_what_is_closed_expires() -> None:
    """The request of an open second review counts as open, and stays hidden from the second reviewer."""
    desk = Desk(contract_with(CONTRACT, sampled_second_review_rate=1.0))
    for request_id in ("open", "reviewed", "denied"):
        desk.open_request(request_id)
    desk.send_verdict("reviewed", "approve", "ann")
    desk.send_verdict("denied", "deny", "ann")
    view = fold(events_since(desk, 0), RequestsView())
    view.expire(desk.log.clock_ms - 60_000)
    assert view.get("denied") is not None
    view.expire(desk.log.clock_ms + 1)
    assert [view.get(name) is not None for name in ("open", "reviewed", "denied")] == [True, True, False]
    assert list(view.blind_requests) == ["reviewed"]


def test_no_number_of_newer_requests_pushes_an_open_one_out() -> None:
    """Regression test: notify used to evict an open request after 20,000 newer ones."""
    builder, newer = NotificationBuilder(), request_opened()
    builder.remember(request_opened("first"))
    for number in range(20_001):
        builder.remember(msgspec.structs.replace(newer, request_id=f"r{number}"))
    news = builder.build(resolved("first"), Cause(topic="approval.events", partition=0, offset=0))
    assert news is not None
    assert news.topic == "job.deploy.prod"


def test_the_key_service_keeps_no_texts() -> None:
    """It needs only the names of their keys."""
    view = fold(iter([approval_request(), request_opened()]), RequestsView("key_ids"))
    assert {envelope.content for envelope in view.open_requests["r1"].envelopes} == {b""}


@pytest.mark.parametrize("topics", [TOPICS, TOPICS[::-1]])
def test_an_id_that_the_desk_has_forgotten_names_a_new_request(topics: tuple[str, ...]) -> None:
    """Also for a view that has not expired the old one yet."""
    desk = Desk()
    desk.open_request("r1")
    desk.send_verdict("r1", "deny", "ann")
    view = fold(events_since(desk, 0), RequestsView())
    desk.log.advance(RESOLVED_RETENTION_MS + 1_000)
    since_ms, request = desk.log.clock_ms, desk.open_request("r1")
    state = fold(events_since(desk, since_ms, topics), view).open_requests["r1"]
    assert (state.request, state.votes, view.closed_requests) == (request, [], {})
