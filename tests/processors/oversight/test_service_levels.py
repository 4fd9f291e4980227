"""What oversight folds from the desk's journal: waits, open requests, claims, rest; all of it bounded."""

from __future__ import annotations

import pytest

from sluicegate.processors.oversight import service_levels
from sluicegate.processors.oversight.service_levels import (
    ALL,
    RECENT_WAITS_MAX,
    ServiceLevels,
    WaitStats,
    compute_wait_stats,
)
from sluicegate.testing.tenant import CODEC
from tests.support.worlds.desk_journal import MIN, DeskJournal, person, terms
from tests.support.worlds.probe_world import ProbeWorld, probe_files


def test_percentiles_are_observed_waits() -> None:
    """By nearest rank: of 20 the 10th and the 19th."""
    assert compute_wait_stats(range(1, 21)) == WaitStats(20, 10, 19)
    assert compute_wait_stats([7]) == WaitStats(1, 7, 7)
    assert compute_wait_stats([]) is None


def test_waits_count_by_queue_and_in_all_over_the_last_fifty_and_the_last_hour() -> None:
    """The 51st wait evicts the first. After an hour, the hourly window is empty and the last fifty remain."""
    journal = DeskJournal()
    for number in range(RECENT_WAITS_MAX + 1):
        journal.end(f"r{number}", 10_000 if number == 0 else 60, queue="ops" if number % 2 else "leads")
    ops, whole = journal.levels.waits["ops"], journal.levels.waits[ALL]
    assert ops.summarize_latest() == WaitStats(25, 60_000, 60_000)
    assert whole.summarize_latest() == WaitStats(RECENT_WAITS_MAX, 60_000, 60_000)
    assert whole.summarize_last_hour(journal.now_ms) == WaitStats(RECENT_WAITS_MAX + 1, 60_000, 60_000)
    journal.advance(3_600)
    assert (whole.summarize_last_hour(journal.now_ms), ops.summarize_last_hour(journal.now_ms)) == (None, None)
    assert ops.summarize_latest() is not None


@pytest.mark.parametrize(
    "ending",
    [
        {"by": None, "outcome": "expired"},
        {"by": "policy:safety/reads"},
        {"by": "deployer", "outcome": "withdrawn"},
        {"kind": "audit"},
        {"kind": "level"},
        {"kind": "second_review"},
        {"kind": "break_glass"},
    ],
)
def test_only_blocking_requests_decided_by_a_person_count(ending: dict[str, str]) -> None:
    """An expiry is not a decision, and no job waits for an audit."""
    journal = DeskJournal()
    journal.open("r")
    journal.end("r", 60, **ending)
    assert journal.levels.waits[ALL].summarize_latest() is None
    assert not journal.levels.open


def test_an_open_request_follows_the_journal() -> None:
    """Covers claims, lease expiry, hand-overs, releases, extensions and escalation.

    The original queue is remembered.
    """
    journal = DeskJournal()
    journal.open("r", lasts_sec=600)
    request = journal.levels.open["r"]
    journal.handle("r", "claim", "person/ole")
    assert request.held_by(journal.now_ms) == ["ole"]
    assert request.held_by(journal.now_ms + 300_000) == []
    journal.handle("r", "hand_over", "person/ole", to="oda")
    assert request.held_by(journal.now_ms) == ["oda"]
    journal.handle("r", "release", "person/fin", to="oda")
    assert request.held_by(journal.now_ms) == []
    journal.handle("r", "claim", "person/ole")
    journal.accept_verdict("r", "ole")
    assert (request.held_by(journal.now_ms), request.voters) == ([], ("ole",))
    journal.handle("r", "extend", "person/oda", for_sec=900)
    assert request.expires_at_ms == journal.now_ms + 900_000
    journal.escalate("r", "leads")
    assert (request.queue, request.opened_event.queue, request.expires_at_ms) == (
        "leads",
        "ops",
        journal.now_ms + 3_600_000,
    )


def test_availability_follows_from_hours_absence_and_rest() -> None:
    """Covers office hours, deputies and rests. Nobody can end a rest that the contract requires."""
    away = {"from": "2026-01-05T00:00Z", "until": "2026-01-06T00:00Z", "deputy": "fin"}
    people = [person("ole", away=[away]), person("oda", hours={"from": "09:00", "until": "17:00"}), person("fin")]
    journal = DeskJournal(terms(people, {"ops": {"members": ["ole", "oda"]}}))
    assert journal.staff.get_available("ops") == {"oda", "fin"}
    journal.duty("rest", "oda")
    journal.duty("rest", "oda", by=None)
    journal.duty("back", "oda")
    assert journal.staff.get_available("ops") == {"fin"}
    journal.advance(900)
    assert journal.staff.get_available("ops") == {"oda", "fin"}
    journal.advance(8 * 3_600)
    assert journal.staff.get_available("ops") == {"fin"}
    journal.advance(12 * 3_600)  # the next morning, before nine; the deputy's day is over
    assert journal.staff.get_available("ops") == {"ole"}


def test_a_delegate_serves_the_delegators_queues() -> None:
    """This applies only to the named queues, until the delegation is withdrawn."""
    journal = DeskJournal()
    journal.duty("delegate", "fay", to="ole", queues=["finance"])
    assert journal.staff.get_available("finance") == {"fay", "ole"}
    assert "fay" not in journal.staff.get_available("leads")
    journal.duty("undelegate", "fay", to="ole")
    assert journal.staff.get_available("finance") == {"fay"}


def test_a_reviewer_at_the_claim_limit_has_no_capacity() -> None:
    """Claims in all queues count together."""
    journal = DeskJournal(terms(max_open_requests_per_reviewer=2))
    for name, queue in (("a", "ops"), ("b", "leads")):
        journal.open(name, queue)
        journal.handle(name, "claim", "person/fin")
    assert journal.staff.get_free("leads") == set()
    assert journal.staff.get_free("ops") == {"ole", "oda"}
    assert journal.staff.count_free_slots(("fin", "ole")) == 2
    journal.advance(5 * MIN)
    assert journal.staff.get_free("leads") == {"fin"}
    assert journal.staff.count_free_slots(("fin", "ole")) == 4


def test_memory_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """No open request is forgotten. Queues beyond the limit count only in the total."""
    monkeypatch.setattr(service_levels, "QUEUES_MAX", 2)
    monkeypatch.setattr(service_levels, "REMEMBERED_MAX", 2)
    journal = DeskJournal()
    for number in range(5):
        journal.open(f"r{number}")
        journal.end(f"other{number}", 1, queue=f"q{number}")
        journal.end(f"second{number}", kind="second_review", outcome="denied")
    assert list(journal.levels.open) == ["r0", "r1", "r2", "r3", "r4"]
    assert list(journal.levels.waits) == [ALL, "q0", "q1"]
    assert journal.levels.waits[ALL].summarize_latest() == WaitStats(5, 1_000, 1_000)
    assert list(journal.levels.disagreements) == ["second3", "second4"]


def test_probes_and_a_models_work_are_not_counted() -> None:
    """Alarms, moves and metrics use only the real requests that people have."""
    world, levels = ProbeWorld(probe_files({"rate": 1}, {"catch_rate_min": 0.5, "audit_rate": 0.001})), ServiceLevels()
    sign_off = world.earn()
    assert world.next_probe().is_open
    world.review(sign_off)
    world.answer(world.refund())
    world.answer(passed := world.refund(), "pass")
    assert world.refund().is_with_model
    for record in world.log.records("approval.events"):
        levels.apply(CODEC.decode(record.value))
    assert list(levels.open) == [passed.request_id]
    waits = levels.waits[ALL].summarize_latest()
    assert waits is not None
    assert waits.count == world.score("screener").compared
