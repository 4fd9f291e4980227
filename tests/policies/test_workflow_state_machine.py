"""What random runs and reviewers have shown to go wrong, each as one plain run of a small workflow."""

from __future__ import annotations

from collections import Counter

import pytest
from workflow_runs import journal, list_submitted_actions

from sluicegate.policies.documents.definition import ExpressionError, Step
from sluicegate.policies.workflows.queries import RunQueries
from sluicegate.policies.workflows.run import StartTimer, StepEvent, SubmitAction, Withdraw


def test_what_follows_a_race_is_given_what_there_is() -> None:
    """The result of a parallel step has those of its steps that came through, and no gap that fails who reads it."""
    steps = """
    race: { type: parallel, steps: [a, b], wait_for: any }
    a: { type: action, topic: t }
    b: { type: action, topic: t }
    last: { type: action, topic: t, depends_on: [race] }
    """
    run = journal(steps)
    for word, step in (("granted", "a"), ("granted", "b"), ("completed", "a"), ("failed", "b")):
        run.meet((word, (step, 1, "withdrawn", "")[: 2 if word != "failed" else 4]))
    assert run.values.build_payload(run.run, run.definition.steps["last"]) == {"x": 1, "a": {"x": 1}}


def test_a_skipped_step_is_not_waited_for() -> None:
    """Of a parallel step that waits for all, those count that are to be done."""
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
        run.meet(("granted", (step, 1)))
        run.meet(("completed", (step, 1)))
    assert run.run.outcome == "completed"


def test_nobody_is_asked_about_the_time_of_a_run_that_is_over() -> None:
    """The request whether a run may take longer is withdrawn when it ends."""
    run = journal("{ a: { type: action, topic: t } }", timeout_sec=5, on_timeout="escalate")
    run.meet(("granted", ("a", 1)))
    run.meet(("fired", ("", 0, "timeout")))
    run.meet(("completed", ("a", 1)))
    assert run.run.outcome == "completed"
    assert Withdraw("", 1, is_request=True) in run.effects


def test_an_action_that_took_too_long_waits_for_people_whatever_comes_of_its_withdrawal() -> None:
    """`on_timeout: escalate`: the withdrawal of its intent is no failure of the step."""
    run = journal("{ a: { type: action, topic: t, timeout_sec: 5, on_timeout: escalate } }")
    run.meet(("granted", ("a", 1)))
    run.meet(("fired", ("a", 1, "timeout")))
    assert run.meet(("failed", ("a", 1, "withdrawn", ""))) == (False, [])
    run.meet(("resolved", ("a", 1, "done")))
    assert run.run.outcome == "completed"


def test_a_part_of_a_parallel_step_is_not_retried_alone() -> None:
    """Nobody would wait for it; the step around it can be."""
    run = journal("{ all: { type: parallel, steps: [a] }, a: { type: action, topic: t } }")
    run.meet(("failed", ("a", 1, "denied", "no")))
    assert run.run.outcome == "denied"
    assert run.meet(("retry", ("a",))) == (False, [])
    assert run.meet(("retry", ("all",)))[1][-1] == SubmitAction("a", 2)


def test_whoever_lost_a_race_does_not_run_again_when_a_later_step_is_retried() -> None:
    """The parallel step has come through; that one of its steps failed or was taken back is nobody's concern now."""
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
        run.meet((word, more))
    assert run.run.outcome == "failed"
    assert [item for item in run.meet(("retry", ("last",)))[1] if isinstance(item, SubmitAction)] == [
        SubmitAction("last", 2)
    ]


def test_a_run_that_was_paused_when_it_was_cancelled_goes_on_when_it_is_retried() -> None:
    """Whoever retries wants it to go on; nothing would say that it still pauses."""
    run = journal("{ a: { type: action, topic: t } }")
    run.meet(("pause", ()))
    run.meet(("cancel", ("a mistake",)))
    run.meet(("failed", ("a", 1, "withdrawn", "")))
    assert run.meet(("retry", ("a",)))[1][-1] == SubmitAction("a", 2)


def test_nothing_is_retried_while_it_may_still_run() -> None:
    """The run was cancelled after a worker had begun: until that has an end, a second attempt could do it twice."""
    run = journal("{ a: { type: action, topic: t } }")
    run.meet(("granted", ("a", 1)))
    run.meet(("cancel", ("a mistake",)))
    assert run.meet(("retry", ("a",))) == (False, [])
    run.meet(("completed", ("a", 1)))
    assert run.meet(("retry", ("a",)))[1][-1] == SubmitAction("a", 2)


def test_the_time_of_a_run_begins_anew_when_it_is_retried() -> None:
    """What was left of the first time, and had come already, does not end the second try at once."""
    run = journal("{ a: { type: action, topic: t } }", timeout_sec=60)
    (first,) = (effect for effect in run.effects if isinstance(effect, StartTimer))
    run.meet(("cancel", ("a mistake",)))
    run.meet(("failed", ("a", 1, "withdrawn", "")))
    (second,) = (item for item in run.meet(("retry", ("a",)))[1] if isinstance(item, StartTimer))
    run.meet(("fired", (first.step, first.attempt, "timeout")))
    assert run.run.outcome is None
    run.meet(("fired", (second.step, second.attempt, "timeout")))
    assert run.run.outcome == "failed"


def test_a_run_waits_for_room_for_weeks() -> None:
    """However often there was none, it looks again within a minute."""
    run = journal("{ a: { type: action, topic: t } }")
    run.run.steps["a"].postponements = 5_000
    assert run.meet(("postponed", ("a", 1, "full")))[1][-1] == StartTimer("a", 1, "again", 60)


def test_sums_that_go_from_step_to_step_are_made_once() -> None:
    """Each output speaks twice of the one before: made again each time, forty of them would take days."""
    sums = "{ a: steps.s0.result.a + steps.s0.result.b, b: steps.s0.result.b + 1 }"
    lines = ["s0: { type: action, topic: t, output: { a: result.x, b: result.x } }"]
    for number in range(1, 41):
        output = sums.replace("s0", f"s{number - 1}")
        lines.append(f"s{number}: {{ type: action, topic: t, depends_on: [s{number - 1}], output: {output} }}")
    run = journal("\n".join(lines))
    for number in range(41):
        run.meet(("completed", (f"s{number}", 1)))
    assert run.run.outcome == "completed"
    assert run.values.get_result(run.run, "s40") == {"a": 821, "b": 41}


def test_a_parallel_step_whose_steps_were_done_before_it_is_over_at_once() -> None:
    """Something else had led to them."""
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


def test_what_follows_a_parallel_step_with_an_approval_is_given_what_there_is() -> None:
    """People and waits bring nothing; what is within is given what came before the parallel step."""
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


def test_a_field_that_an_output_misses_is_not_the_one_that_began_the_run() -> None:
    """The step should have brought the amount down: without it nobody is paid what was asked for."""
    steps = """
    cap: { type: action, topic: t, output: { x: result.capped } }
    pay: { type: action, topic: t, depends_on: [cap] }
    """
    run = journal(steps)
    run.meet(("completed", ("cap", 1)))
    with pytest.raises(ExpressionError, match="capped"):
        run.values.build_payload(run.run, run.definition.steps["pay"])


def test_a_parallel_step_that_is_retried_does_not_do_again_what_was_done() -> None:
    """One of two charges failed: the other stands."""
    run = journal(
        "{ all: { type: parallel, steps: [a, b] }, a: { type: action, topic: t }, b: { type: action, topic: t } }"
    )
    list_submitted_actions(run, ("completed", ("a", 1)), ("failed", ("b", 1, "failed", "no")))
    assert list_submitted_actions(run, ("retry", ("all",)), ("completed", ("b", 2))) == ["b"]
    assert run.run.outcome == "completed"


def test_what_waits_for_more_than_a_condition_that_nobody_needed_begins() -> None:
    """A race was won before the condition began. It would have asked nobody, so nobody refused anything."""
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


def test_a_long_way_that_is_not_taken_is_looked_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each of 180 steps depends on twenty before it: what they wait for is not gone through again for each."""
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
    """The approval of a condition in it was skipped. Nothing went wrong: the run goes on without what needs both."""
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
    run.meet(("fired", ("d", 1, "wait")))
    assert (run.run.outcome, run.run.steps["last"].attempt) == ("completed", 0)
