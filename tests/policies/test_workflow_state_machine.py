"""Regression tests for bugs found by random runs and by reviewers. Each is one run of a small workflow."""

from __future__ import annotations

from collections import Counter

import pytest

from sluicegate.policies.documents.definition import ExpressionError, Step
from sluicegate.policies.workflows.queries import RunQueries
from sluicegate.policies.workflows.run import StartTimer, StepEvent, SubmitAction, Withdraw
from tests.support.worlds.workflow_runs import journal, list_submitted_actions


def test_the_step_after_a_race_gets_the_winners_result() -> None:
    """A parallel step's result contains only its completed children. A missing child does not fail the next step."""
    steps = """
    race: { type: parallel, steps: [a, b], wait_for: any }
    a: { type: action, topic: t }
    b: { type: action, topic: t }
    last: { type: action, topic: t, depends_on: [race] }
    """
    run = journal(steps)
    for word, step in (("granted", "a"), ("granted", "b"), ("completed", "a"), ("failed", "b")):
        run.apply((word, (step, 1, "withdrawn", "")[: 2 if word != "failed" else 4]))
    assert run.values.build_payload(run.run, run.definition.steps["last"]) == {"x": 1, "a": {"x": 1}}


def test_a_skipped_step_is_not_waited_for() -> None:
    """A parallel step that waits for all its children ignores the skipped ones."""
    steps = """
    which:
      type: condition
      branches: { yes: { when: trigger.x + 0 == 1, next: a }, no: { next: b } }
    a: { type: action, topic: t }
    b: { type: action, topic: t }
    all: { type: parallel, steps: [c, d] }
    c: { type: action, topic: t }
    d: { type: action, topic: t, depends_on: [b] }
    """
    run = journal(steps)
    for step in ("a", "c"):
        run.apply(("granted", (step, 1)))
        run.apply(("completed", (step, 1)))
    assert run.run.outcome == "completed"


def test_the_request_to_extend_a_run_is_withdrawn_when_the_run_ends() -> None:
    """Nobody needs to answer it any more."""
    run = journal("{ a: { type: action, topic: t } }", timeout_sec=5, on_timeout="escalate")
    run.apply(("granted", ("a", 1)))
    run.apply(("fired", ("", 0, "timeout")))
    run.apply(("completed", ("a", 1)))
    assert run.run.outcome == "completed"
    assert Withdraw("", 1, is_request=True) in run.effects


def test_an_escalated_action_waits_for_people_after_its_intent_is_withdrawn() -> None:
    """With `on_timeout: escalate`, the withdrawal does not fail the step."""
    run = journal("{ a: { type: action, topic: t, timeout_sec: 5, on_timeout: escalate } }")
    run.apply(("granted", ("a", 1)))
    run.apply(("fired", ("a", 1, "timeout")))
    assert run.apply(("failed", ("a", 1, "withdrawn", ""))) == (False, [])
    run.apply(("resolved", ("a", 1, "done")))
    assert run.run.outcome == "completed"


def test_a_part_of_a_parallel_step_is_not_retried_alone() -> None:
    """Nothing would wait for the child. The parallel step itself can be retried."""
    run = journal("{ all: { type: parallel, steps: [a] }, a: { type: action, topic: t } }")
    run.apply(("failed", ("a", 1, "denied", "no")))
    assert run.run.outcome == "denied"
    assert run.apply(("retry", ("a",))) == (False, [])
    assert run.apply(("retry", ("all",)))[1][-1] == SubmitAction("a", 2)


def test_the_loser_of_a_race_does_not_run_again_when_a_later_step_is_retried() -> None:
    """The parallel step has completed, so its failed or withdrawn children no longer matter."""
    steps = """
    race: { type: parallel, steps: [a, b, c], wait_for: any }
    a: { type: action, topic: t }
    b: { type: action, topic: t }
    c: { type: action, topic: t }
    last: { type: action, topic: t, depends_on: [race] }
    """
    run = journal(steps)
    for word, more in (
        ("failed", ("b", 1, "failed", "")),
        ("completed", ("a", 1)),
        ("failed", ("last", 1, "failed", "")),
    ):
        run.apply((word, more))
    assert run.run.outcome == "failed"
    assert [item for item in run.apply(("retry", ("last",)))[1] if isinstance(item, SubmitAction)] == [
        SubmitAction("last", 2)
    ]


def test_a_run_that_was_paused_when_it_was_cancelled_goes_on_when_it_is_retried() -> None:
    """A retry clears the pause. Otherwise the run would stay paused with nothing to show it."""
    run = journal("{ a: { type: action, topic: t } }")
    run.apply(("pause", ()))
    run.apply(("cancel", ("a mistake",)))
    run.apply(("failed", ("a", 1, "withdrawn", "")))
    assert run.apply(("retry", ("a",)))[1][-1] == SubmitAction("a", 2)


def test_nothing_is_retried_while_it_may_still_run() -> None:
    """The run was cancelled after the grant. Until that attempt ends, a second one could do the action twice."""
    run = journal("{ a: { type: action, topic: t } }")
    run.apply(("granted", ("a", 1)))
    run.apply(("cancel", ("a mistake",)))
    assert run.apply(("retry", ("a",))) == (False, [])
    run.apply(("completed", ("a", 1)))
    assert run.apply(("retry", ("a",)))[1][-1] == SubmitAction("a", 2)


def test_a_retry_restarts_the_runs_timeout() -> None:
    """The timer from before the retry does not end the retried run."""
    run = journal("{ a: { type: action, topic: t } }", timeout_sec=60)
    (first,) = (effect for effect in run.effects if isinstance(effect, StartTimer))
    run.apply(("cancel", ("a mistake",)))
    run.apply(("failed", ("a", 1, "withdrawn", "")))
    (second,) = (item for item in run.apply(("retry", ("a",)))[1] if isinstance(item, StartTimer))
    run.apply(("fired", (first.step, first.attempt, "timeout")))
    assert run.run.outcome is None
    run.apply(("fired", (second.step, second.attempt, "timeout")))
    assert run.run.outcome == "failed"


def test_the_backoff_of_a_postponed_action_is_capped() -> None:
    """Even after thousands of postponements, the action is resubmitted within a minute."""
    run = journal("{ a: { type: action, topic: t } }")
    run.run.steps["a"].postponements = 5_000
    assert run.apply(("postponed", ("a", 1, "full")))[1][-1] == StartTimer("a", 1, "retry", 60)


def test_step_outputs_are_computed_once() -> None:
    """Each output refers to the previous one several times. Recomputing them would take days for forty steps."""
    sums = "{ a: steps.s0.result.a + steps.s0.result.b, b: steps.s0.result.b + 1 }"
    lines = ["s0: { type: action, topic: t, output: { a: result.x, b: result.x } }"]
    for number in range(1, 41):
        output = sums.replace("s0", f"s{number - 1}")
        lines.append(f"s{number}: {{ type: action, topic: t, depends_on: [s{number - 1}], output: {output} }}")
    run = journal("\n".join(lines))
    for number in range(41):
        run.apply(("completed", (f"s{number}", 1)))
    assert run.run.outcome == "completed"
    assert run.values.get_result(run.run, "s40") == {"a": 821, "b": 41}


def test_a_parallel_step_whose_steps_were_done_before_it_is_over_at_once() -> None:
    """Another step's `next` had already started them."""
    steps = """
    look: { type: action, topic: t, next: scan }
    window: { type: wait, wait_sec: 9 }
    checks: { type: parallel, steps: [scan], depends_on: [window] }
    scan: { type: action, topic: t }
    """
    run = journal(steps)
    list_submitted_actions(
        run, ("completed", ("look", 1)), ("completed", ("scan", 1)), ("fired", ("window", 1, "wait"))
    )
    assert run.run.outcome == "completed"


def test_an_approval_in_a_parallel_step_adds_nothing_to_its_result() -> None:
    """Approvals and waits have no result. The children get the results from before the parallel step."""
    steps = """
    look: { type: action, topic: t }
    both: { type: parallel, steps: [sign, scan], depends_on: [look] }
    sign: { type: approval, reason: goes live }
    scan: { type: action, topic: t, output: { found: result.x } }
    last: { type: action, topic: t, depends_on: [both] }
    """
    run = journal(steps)
    run.payload["order"] = 7
    assert list_submitted_actions(run, ("completed", ("look", 1)), ("completed", ("scan", 1))) == ["scan"]
    assert run.values.build_payload(run.run, run.definition.steps["scan"]) == {"x": 1, "order": 7}
    assert list_submitted_actions(run, ("granted", ("last", 1)), ("resolved", ("sign", 1, "done"))) == ["last"]
    assert run.values.build_payload(run.run, run.definition.steps["last"]) == {"x": 1, "order": 7, "scan": {"found": 1}}


def test_a_missing_output_field_does_not_fall_back_to_the_trigger() -> None:
    """The step was meant to cap the amount. Without its result, the requested amount must not be paid."""
    steps = """
    cap: { type: action, topic: t, output: { x: result.capped } }
    pay: { type: action, topic: t, depends_on: [cap] }
    """
    run = journal(steps)
    run.apply(("completed", ("cap", 1)))
    with pytest.raises(ExpressionError, match="capped"):
        run.values.build_payload(run.run, run.definition.steps["pay"])


def test_a_parallel_step_that_is_retried_does_not_do_again_what_was_done() -> None:
    """One of two charges failed. The other is not repeated."""
    run = journal(
        "{ all: { type: parallel, steps: [a, b] }, a: { type: action, topic: t }, b: { type: action, topic: t } }"
    )
    list_submitted_actions(run, ("completed", ("a", 1)), ("failed", ("b", 1, "failed", "no")))
    assert list_submitted_actions(run, ("retry", ("all",)), ("completed", ("b", 2))) == ["b"]
    assert run.run.outcome == "completed"


def test_a_join_starts_although_a_condition_before_it_lost_a_race() -> None:
    """The race ended before the condition started. The condition leads to no approval, so nothing counts as refused."""
    steps = """
    race: { type: parallel, steps: [which, fast], wait_for: any }
    slow: { type: action, topic: t }
    which:
      type: condition
      depends_on: [slow]
      branches: { one: { when: trigger.x + 0 == 1, next: first }, rest: { next: second } }
    fast: { type: action, topic: t }
    first: { type: action, topic: t }
    second: { type: action, topic: t }
    other: { type: action, topic: t }
    join: { type: action, topic: t, depends_on: [first, other] }
    """
    run = journal(steps)
    assert list_submitted_actions(run, *[("completed", (name, 1)) for name in ("fast", "other", "slow")]) == ["join"]


def test_a_long_skipped_branch_is_traversed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each of 180 steps depends on the twenty before it. Their dependencies are not checked again for each step."""
    looks = Counter[str]()
    is_refused = RunQueries._is_refused

    def counted(self: RunQueries, step: Step, **overrides: bool) -> bool:
        looks[step.name] += 1
        return is_refused(self, step, **overrides)

    monkeypatch.setattr(RunQueries, "_is_refused", counted)
    way = ["s0: { type: action, topic: t }"]
    for number in range(1, 180):
        before = ", ".join(f"s{number}" for number in range(max(0, number - 20), number))
        way.append(f"s{number}: {{ type: action, topic: t, depends_on: [{before}] }}")
    run = journal(
        "which: { type: condition, branches: { one: { when: trigger.x + 0 == 1, next: z }, rest: { next: s0 } } }\n"
        "z: { type: wait, wait_sec: 1 }\n" + "\n".join(way)
    )
    assert run.run.steps["s179"].outcome == "skipped"
    assert max(looks.values()) <= 2


def test_a_parallel_step_that_needs_what_nobody_can_approve_is_left_out() -> None:
    """The approval of a condition in it was skipped. That is no failure: the run continues without its dependents."""
    run = journal("""
    other: { type: condition, branches: { one: { when: trigger.x + 0 == 2, next: c }, rest: { next: d } } }
    c: { type: wait, wait_sec: 1 }
    d: { type: wait, wait_sec: 1 }
    both: { type: parallel, steps: [which, a] }
    which: { type: condition, branches: { one: { when: trigger.x + 0 == 1, next: ask }, rest: { next: ok } } }
    ok: { type: wait, wait_sec: 1 }
    ask: { type: approval, reason: much, depends_on: [c] }
    a: { type: action, topic: t }
    last: { type: action, topic: t, depends_on: [both] }
    """)
    assert StepEvent("both", "withdrawn", 1, "it was not approved: `ask` was skipped") in run.effects
    run.apply(("fired", ("d", 1, "wait")))
    assert (run.run.outcome, run.run.steps["last"].attempt) == ("completed", 0)
