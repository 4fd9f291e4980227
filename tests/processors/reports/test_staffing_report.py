"""The staffing report of `doctor`: the workload in a log, and whether a bundle's reviewers can meet its targets."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.processors.oversight.service_levels import HOUR_MS
from sluicegate.processors.reports.staffing import (
    Assumptions,
    ClaimLimitCheck,
    QueueStaff,
    StaffReport,
    build_staff_report,
)
from sluicegate.processors.reports.workload import QueueFlow, Workload, measure_workload
from sluicegate.schemas.events import Cause, Decision, Event
from sluicegate.schemas.records import RuleRef
from sluicegate.streams.contract.engine import Record
from tests.support.worlds.desk_journal import BEGAN_MS, MIN, QUEUES, DeskJournal, person, terms
from tests.support.worlds.world import CODEC


def record(event: Event, number: int) -> Record:
    return Record("t", 0, number, b"", CODEC.encode(event), (), 0)


def measured(events: list[Event], since_ms: int = 0) -> Workload:
    return measure_workload([record(event, number) for number, event in enumerate(events)], CODEC, since_ms)


def decision(number: int, word: Any, rule: str = "prod", **overrides: Any) -> Decision:
    fields = {"agent_version": "", "topic": "", "job_hash": "", "reason": "", "policy_snapshot": "", "pool": ""}
    ref = RuleRef(layer="safety", id=rule, content_hash="", decision=word)
    given: dict[str, Any] = {**fields, "policy_digest": "", "tenant": "", "mode": "enforce", **overrides}
    return Decision(
        cause=Cause(topic="job.intents", partition=0, offset=number),
        at_ms=BEGAN_MS,
        seq=number + 1,
        control_offset=0,
        logic_version=1,
        job_id=f"j{number}",
        agent_id="a",
        decision=word,
        rules=[ref],
        retry_safe=False,
        **given,
    )


# --- what the log says


def test_handling_time_counts_from_the_previous_decision_not_from_an_old_claim() -> None:
    """Ten requests are claimed at once and decided two minutes apart. A lunch break is not counted."""
    journal = DeskJournal()
    for number in range(10):
        journal.open(f"r{number}", "ops" if number < 9 else "finance")
        journal.handle(f"r{number}", "claim", "person/ole")
    for number in range(10):
        journal.advance(2 * MIN if number != 5 else 60 * MIN)
        journal.accept_verdict(f"r{number}", "ole")
    work = measured(journal.events)
    assert work.handling_sec == work.queues["ops"].handling_sec == 120
    assert (work.queues["ops"].decisions, work.queues["finance"].handling_sec) == (8, None)  # one is too few to say


def test_time_on_screen_is_preferred_to_time_since_the_claim() -> None:
    """All views by the deciding reviewer count, including one that ended after the decision."""
    journal = DeskJournal()
    for number in range(5):
        journal.open(f"r{number}")
        journal.handle(f"r{number}", "claim", "person/ole")
        journal.handle(f"r{number}", "look", "person/ole", shown_ms=10_000)
        journal.handle(f"r{number}", "look", "person/oda", shown_ms=99_000)
        journal.advance(4 * MIN)
        journal.accept_verdict(f"r{number}", "ole")
        journal.handle(f"r{number}", "look", "person/ole", shown_ms=20_000)
    assert measured(journal.events).handling_sec == 30


def test_requests_per_hour_count_only_hours_with_requests() -> None:
    """Idle nights do not lower the rate. Requests before the start time are left out."""
    journal = DeskJournal()
    journal.open("old")
    journal.advance(24 * 3_600)
    for number in range(6):
        journal.open(f"r{number}")
        journal.advance(2_400 if number == 2 else 60)
    flow = measured(journal.events, BEGAN_MS + 1).queues["ops"]
    assert (flow.requests, flow.hours, flow.per_hour) == (6, 1, 6)


def test_rules_that_people_always_approve_are_known() -> None:
    """This needs at least twenty decisions. An approval by timeout does not count, and a job counts once."""
    journal = DeskJournal()
    events: list[Event] = [decision(number, "ALLOW", "reads") for number in range(50)]
    for number in range(50, 100):
        rule = "prod" if number < 70 else "money"
        events.append(decision(number, "REQUIRE_APPROVAL", rule, request_id=f"r{number}"))
        events.append(decision(number, "ALLOW"))  # judged again after the approval
        if number < 90:
            journal.end(f"r{number}", outcome="denied" if number == 80 else "approved")
        else:
            journal.end(f"r{number}", by="policy:safety/money")
    work = measured([*events, *journal.events])
    assert (work.jobs, work.held, work.held_share, work.held_rating) == (100, 50, 0.5, "above")
    assert [(rule.rule, rule.held, rule.decided, rule.approved, rule.always_approved) for rule in work.rules] == [
        ("safety/money", 30, 20, 19, False),
        ("safety/prod", 20, 20, 20, True),
    ]


# --- whether people can keep the targets


def report(
    people: Any, queues: Any, assumptions: Assumptions, work: Workload | None = None, **contract: Any
) -> StaffReport:
    return build_staff_report(terms(people, queues, **contract), assumptions, work, BEGAN_MS)


def queue_of(staff_report: StaffReport, name: str = "q") -> QueueStaff:
    return next(queue for queue in staff_report.queues if queue.queue == name)


def team(size: int, **overrides: Any) -> list[dict[str, Any]]:
    return [person(f"p{number}", **overrides) for number in range(size)]


@pytest.mark.parametrize(("size", "expected"), [(3, False), (4, True)])
def test_a_queue_holds_with_enough_people(size: int, expected: bool) -> None:
    """At forty requests an hour and four minutes each, three reviewers are too few.

    The report says what would suffice.
    """
    everybody = {"q": {"members": [f"p{number}" for number in range(size)]}}
    queue_staff = queue_of(report(team(size), everybody, Assumptions(40, 240)))
    assert (queue_staff.meets_targets, queue_staff.at_work, queue_staff.busy_elsewhere) == (expected, size, 0)
    if expected:
        assert (queue_staff.people_needed, queue_staff.handling_sec_max) == (None, None)
    else:
        assert (queue_staff.people_needed, queue_staff.handling_sec_max, queue_staff.per_hour_max) == (4, 237, 39.5)
        assert (queue_staff.median_wait_sec, queue_staff.p95_wait_sec) == (336, 1_994)


def test_people_of_two_queues_have_the_work_of_both() -> None:
    """Two queues with the same reviewers act as one. A reviewer who shares a second queue takes half of its work."""
    both = {"q": {"members": ["p0", "p1"]}, "other": {"members": ["p0", "p1"]}}
    shared = queue_of(report(team(2), both, Assumptions(10, 240)))
    alone = queue_of(report(team(2), {"q": {"members": ["p0", "p1"]}}, Assumptions(20, 240)))
    assert (shared.p95_wait_sec, shared.busy_elsewhere) == (alone.p95_wait_sec, 0.3333)
    half = queue_of(report(team(2), {**both, "q": {"members": ["p0"]}}, Assumptions(5, 240)))
    single = queue_of(report(team(1), {"q": {"members": ["p0"]}}, Assumptions(7.5, 240)))
    assert (half.p95_wait_sec, half.busy_elsewhere) == (single.p95_wait_sec, 0.1667)
    assert half.per_hour_max == pytest.approx(single.per_hour_max - 2.5)


def test_an_escalation_queue_gets_no_direct_requests() -> None:
    """The exception is a queue that the contract routes to. A queue without requests in the log has no load."""
    people = [person(name) for name in ("ole", "oda", "fin", "fay")]
    for routed, per_hour in ((frozenset[str](), 0), (frozenset({"leads"}), 5)):
        staff_report = report(people, QUEUES, Assumptions(5, 60, routed))
        assert {queue.queue: queue.per_hour for queue in staff_report.queues} == {
            "finance": 5,
            "ops": 5,
            "leads": per_hour,
        }
    quiet = report(people, QUEUES, Assumptions(), Workload(0, 0, 0, "below", 60, {"ops": QueueFlow(6, 1)}, []))
    assert (queue_of(quiet, "leads").per_hour, queue_of(quiet, "ops").busy_elsewhere) == (0, 0)


def test_the_articles_contract_asks_for_45_seconds_a_decision() -> None:
    """Forty held at once within half an hour: at four minutes each a person can hold seven."""
    alone = {"q": {"members": ["p0"]}}
    staff_report = report(team(1), alone, Assumptions())
    assert staff_report.limit == ClaimLimitCheck(40, 1_800, 45, 240, "assumed", False, 7)
    assert not staff_report.meets_targets
    assert report(team(1), alone, Assumptions(), max_open_requests_per_reviewer=7).meets_targets
    assert report(team(1), alone, Assumptions(handling_sec=45)).meets_targets


def test_without_a_request_rate_the_report_gives_the_maximum() -> None:
    """No waits are estimated, and the missing measurement is not a failure."""
    queue_staff = queue_of(report(team(4), {"q": {"members": ["p0", "p1", "p2", "p3"]}}, Assumptions()))
    assert (queue_staff.per_hour, queue_staff.meets_targets, queue_staff.p95_wait_sec) == (None, None, None)
    assert 40 < queue_staff.per_hour_max < 60


def test_hours_that_nobody_serves_are_named() -> None:
    """Two shifts leave lunch and the weekend unserved. More than one request in twenty arrives then and must wait."""
    people = [
        person("early", hours={"from": "00:00", "until": "12:00"}),
        person("late", hours={"from": "13:00", "until": "00:00"}),
    ]
    queues = {"q": {"members": ["early", "late"]}}
    noon = BEGAN_MS + 2 * HOUR_MS
    came = tuple(at_ms // (HOUR_MS // 2) for at_ms in (noon, noon + HOUR_MS))
    work = Workload(0, 0, 0, "below", 10, {"q": QueueFlow(2, 2, arrivals=came)}, [])
    whole = report(people, queues, Assumptions(), work)
    queue_staff = queue_of(whole)
    assert queue_staff.unserved[:2] == ["mon 12:00 to mon 13:00", "tue 12:00 to tue 13:00"]
    assert queue_staff.unserved[-1] == "sat 00:00 to mon 00:00"
    assert queue_staff.unserved_hours == 5 + 48
    assert (
        queue_staff.unserved_arrivals,
        queue_staff.meets_targets,
        queue_staff.is_unserved_too_often,
        whole.meets_targets,
    ) == (
        1,
        True,
        True,
        False,
    )


def test_unknown_zones_and_queues_without_a_way_up_are_named() -> None:
    """The top queue of an escalation chain needs no escalation target."""
    people = [person("ole", hours={"zone": "Europe/Oslu", "from": "09:00", "until": "17:00"}), person("fin")]
    staff_report = report(people, {**QUEUES, "alone": {"members": ["ole"]}}, Assumptions())
    assert staff_report.unknown_zones == {"ole": "Europe/Oslu"}
    assert [queue.queue for queue in staff_report.queues if queue.lacks_escalation] == ["alone", "finance"]
