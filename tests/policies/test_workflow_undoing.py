"""Which steps are compensated, and when. Each test is one run of a small workflow."""

from __future__ import annotations

import pytest

from sluicegate.policies.workflows.run import StartTimer, SubmitAction, Withdraw
from tests.support.worlds.workflow_runs import journal, list_submitted_actions, summarize_simulation

RACE = """
race: { type: parallel, steps: [a, b], wait_for: any }
a: { type: action, topic: t }
b: { type: action, topic: t }
undo-b: { type: compensate, undoes: b, topic: t, input: { charge: result.x }, retry: { attempts: 2, backoff_sec: 1 } }
"""


def test_the_loser_of_a_race_does_not_fail_the_run() -> None:
    """One child of the parallel step is enough. The other is withdrawn, and the run completes."""
    outcome, events = summarize_simulation(RACE, "a: { result: {}, after_sec: 1 }\nb: { result: {}, after_sec: 9 }")
    assert (outcome, events[-1]) == ("completed", "1 race completed")


def test_an_action_that_completes_despite_its_withdrawal_is_undone() -> None:
    """The loser of a race finishes before its withdrawal arrives: the run waits until that is undone."""
    run = journal(RACE)
    for word, step in (("granted", "a"), ("granted", "b"), ("completed", "a"), ("completed", "b")):
        run.apply((word, (step, 1)))
    assert (run.run.outcome, run.effects[-1]) == (None, SubmitAction("undo-b", 1))
    run.apply(("completed", ("undo-b", 1)))
    assert run.run.outcome == "completed"


def test_an_action_that_completes_after_its_timeout_is_undone() -> None:
    """The timeout fails the run, but the run ends only when it is known whether there is something to undo."""
    steps = "{ a: { type: action, topic: t, timeout_sec: 5 }, undo: { type: compensate, undoes: a, topic: t } }"
    for word, more in (("completed", ()), ("failed", ("withdrawn", ""))):
        run = journal(steps)
        run.apply(("granted", ("a", 1)))
        run.apply(("fired", ("a", 1, "timeout")))
        assert run.run.outcome is None
        run.apply((word, ("a", 1, *more)))
        assert (run.run.outcome, run.run.undone) == ((None, ["a"]) if word == "completed" else ("failed", []))


def test_a_run_fails_when_what_people_are_asked_about_cannot_be_undone() -> None:
    """A subworkflow takes too long, people are asked whether to go on without it, and undoing its action fails."""
    run = journal("{ sub: { type: subworkflow, workflow: inner, timeout_sec: 9, on_timeout: escalate } }")
    run.apply(("granted", ("sub.one", 1)))
    run.apply(("fired", ("sub", 1, "timeout")))
    run.apply(("completed", ("sub.one", 1)))
    assert Withdraw("sub", 1, is_request=True) in run.apply(("failed", ("sub.undo", 1, "failed", "no")))[1]
    assert (run.run.outcome, run.run.reason) == ("failed", "`sub.undo` failed: `sub.one` is not undone")


def test_a_compensation_has_its_own_timeout() -> None:
    """The failed run ends even if the compensation's worker never answers."""
    steps = """
    a: { type: action, topic: t }
    b: { type: action, topic: t, depends_on: [a] }
    undo: { type: compensate, undoes: a, topic: t, timeout_sec: 5 }
    """
    run = journal(steps)
    run.apply(("completed", ("a", 1)))
    run.apply(("failed", ("b", 1, "failed", "")))
    assert run.apply(("granted", ("undo", 1)))[1] == [StartTimer("undo", 1, "timeout", 5)]
    run.apply(("fired", ("undo", 1, "timeout")))
    assert (run.run.outcome, run.run.reason) == (
        "failed",
        "the effect of `undo` is unknown: check by hand whether `a` is undone",
    )


def test_a_failed_run_does_not_wait_for_a_postponed_intent() -> None:
    """The run fails while the refusal is on its way: the intent never ran, so there is nothing to undo."""
    steps = """
    a: { type: action, topic: t }
    b: { type: action, topic: t }
    undo: { type: compensate, undoes: a, topic: t }
    """
    run = journal(steps)
    run.apply(("failed", ("b", 1, "failed", "")))
    assert run.run.outcome is None
    run.apply(("postponed", ("a", 1, "full")))
    ended = run.run
    assert (ended.outcome, ended.undone) == ("failed", [])


def test_what_lost_a_race_is_undone_though_the_run_has_failed_since() -> None:
    """The loser is withdrawn, the run fails for another reason, and then the loser reports that it completed."""
    steps = """
    race: { type: parallel, steps: [a, b], wait_for: any }
    a: { type: action, topic: t }
    b: { type: action, topic: t }
    undo-b: { type: compensate, undoes: b, topic: t }
    last: { type: action, topic: t, depends_on: [race] }
    """
    run = journal(steps)
    run.apply(("completed", ("a", 1)))
    run.apply(("failed", ("last", 1, "failed", "")))
    assert run.apply(("completed", ("b", 1)))[1][-1] == SubmitAction("undo-b", 1)


def test_a_compensation_gets_the_steps_result_and_is_retried_during_a_pause() -> None:
    """The step lost the race, but its charge still has to be refunded."""
    run = journal(RACE)
    assert list_submitted_actions(run, ("completed", ("a", 1)), ("completed", ("b", 1))) == ["undo-b"]
    assert run.values.build_payload(run.run, run.definition.steps["undo-b"]) == {"charge": 1}
    run.apply(("failed", ("undo-b", 1, "failed", "no")))
    run.apply(("pause", ()))
    assert list_submitted_actions(run, ("fired", ("undo-b", 1, "retry"))) == ["undo-b"]


@pytest.mark.parametrize("word", ["continue", "escalate", "fail"])
def test_what_was_done_after_its_time_is_undone_when_the_run_fails(word: str) -> None:
    """The charge was made, whatever `on_timeout` says."""
    steps = f"""
    charge: {{ type: action, topic: t, timeout_sec: 5, on_timeout: {word} }}
    ship: {{ type: action, topic: t, depends_on: [charge] }}
    undo: {{ type: compensate, undoes: charge, topic: t }}
    """
    run = journal(steps)
    run.apply(("granted", ("charge", 1)))
    run.apply(("fired", ("charge", 1, "timeout")))
    actual = list_submitted_actions(run, ("completed", ("charge", 1)))
    actual += list_submitted_actions(
        run, ("resolved", ("charge", 1, "denied")), ("failed", ("ship", 1, "failed", "no"))
    )
    assert actual == ["undo"]


def test_a_completed_run_names_the_loser_of_a_race_whose_effect_is_unknown() -> None:
    """The winner is not undone for that."""
    run = journal(RACE)
    for word, step in (("granted", "a"), ("granted", "b"), ("completed", "a")):
        run.apply((word, (step, 1)))
    run.apply(("lost", ("b", 1)))
    run.apply(("failed", ("b", 1, "failed", "")))
    assert (run.run.outcome, run.run.undone) == ("completed", [])
    assert run.run.reason.startswith("`b` may have taken effect and is not undone")


def test_an_action_with_an_unknown_effect_does_not_start_again_without_its_approval() -> None:
    """Its intent was withdrawn, since the approval lost a race. But it had been granted, and may have run."""
    steps = """
    race: { type: parallel, steps: [ask, time], wait_for: any }
    ask: { type: approval, reason: early }
    time: { type: wait, wait_sec: 5 }
    a: { type: action, topic: t, depends_on: [race] }
    """
    run = journal(steps)
    run.apply(("fired", ("time", 1, "wait")))
    assert run.run.steps["a"].approval_waived
    run.apply(("lost", ("a", 1)))
    run.apply(("failed", ("a", 1, "failed", "")))
    assert (run.run.outcome, run.run.steps["a"].attempt) == ("failed", 1)
