"""What a run does and says when a worker is lost, so that the effect of a step is unknown."""

from __future__ import annotations

import pytest

from sluicegate.processors.workflows.state import job_id
from tests.support.worlds.workflow_world import WorkflowWorld

BOOK, UNDO = job_id("r1", "book", 1), job_id("r1", "undo", 1)
WARNING = "`book` may have taken effect and is not undone: check it by hand"


def begin_booking(options: str = "", topic: str = "job.support.book") -> WorkflowWorld:
    workflow = f"""
    name: booking
    trigger: booking.wanted
    steps:
      book: {{ type: action, topic: {topic}, {options} }}
      travel: {{ type: wait, wait_sec: 9000, depends_on: [book] }}
      undo: {{ type: compensate, undoes: book, topic: job.support.unbook }}
    """
    flow = WorkflowWorld({"booking.yaml": workflow})
    flow.begin("r1", "booking.wanted")
    return flow


def lose_worker(flow: WorkflowWorld, job: str) -> None:
    flow.start(flow.grants(job)[-1])
    flow.advance(flow.state().settings.attempt_lease_sec)


def assert_ended(flow: WorkflowWorld, outcome: str, *reasons: str) -> None:
    ended = flow.ended("r1")
    assert ended is not None
    assert (ended.outcome, flow.verify().faults) == (outcome, [])
    for reason in reasons:
        assert reason in (ended.reason or "")


@pytest.mark.parametrize("timeout", ["", "timeout_sec: 1"])
def test_a_run_says_that_a_step_with_an_unknown_effect_is_not_undone(timeout: str) -> None:
    """Cancelled or out of time, and then its worker is lost. The run ended as if there were nothing to undo."""
    flow = begin_booking(timeout)
    if not timeout:
        flow.send_run_command("r1", "cancel")
    lose_worker(flow, BOOK)
    assert_ended(flow, "failed", WARNING)
    assert flow.grants(UNDO) == []


def test_a_failed_repeat_leaves_the_effect_unknown() -> None:
    """A person approved one repeat. When that failed, the step's `retry` ran it again, and the loss was forgotten."""
    flow = begin_booking("retry: { attempts: 3, backoff_sec: 1 }")
    lose_worker(flow, BOOK)
    flow.decide(BOOK, "approve")
    flow.work("r1", "book", {}, succeeded=False)
    assert_ended(flow, "failed", WARNING)


def test_a_step_that_is_safe_to_repeat_keeps_its_retry_and_is_undone_after_a_success() -> None:
    """The success settles what the lost attempt has left open."""
    flow = begin_booking("retry: { attempts: 2, backoff_sec: 1 }", "job.crm.read")
    lose_worker(flow, BOOK)
    flow.work("r1", "book", {}, succeeded=False)
    flow.advance(1)
    flow.work("r1", "book", {}, attempt=2)
    flow.send_run_command("r1", "cancel")
    flow.work("r1", "undo", {})
    assert_ended(flow, "cancelled")


def test_a_run_does_not_claim_that_a_lost_compensation_had_no_effect() -> None:
    """Whoever believed "is not undone" would refund a second time."""
    flow = begin_booking()
    flow.work("r1", "book", {})
    flow.send_run_command("r1", "cancel")
    lose_worker(flow, UNDO)
    flow.decide(UNDO, "deny", reason="no")
    assert_ended(flow, "failed", "cancelled by", "check by hand whether `book` is undone")


def test_a_run_with_lost_records_undoes_nothing_without_a_person() -> None:
    """The run may have completed in the lost records, and its booking must then stay."""
    flow = begin_booking()
    flow.start(grant := flow.grants(BOOK)[0])
    flow.finish(grant, b"{}")
    flow.advance(1)
    flow.command("records_lost", "everything")
    flow.command("resume", "everything")
    flow.send_run_command("r1", "cancel")
    assert (flow.grants(UNDO), "lost records" in flow.request(UNDO).reason) == ([], True)
    flow.decide(UNDO, "deny", reason="the trip has taken place")
    assert_ended(flow, "failed", "may have gone further")


def test_a_step_in_lost_records_has_an_unknown_effect() -> None:
    """The run must not say that there is nothing to undo."""
    flow = begin_booking()
    flow.command("records_lost", "everything")
    flow.command("resume", "everything")
    flow.lapse(flow.grants(BOOK)[0])
    assert_ended(flow, "failed", WARNING)
