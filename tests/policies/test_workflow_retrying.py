"""Which steps a retried run repeats. Each test is one run of a small workflow."""

from __future__ import annotations

from typing import Any, Final

import pytest

from tests.support.worlds.workflow_runs import journal, list_submitted_actions

RunInput = tuple[str, tuple[Any, ...]]

TWO_STAGES: Final = """
x: { type: action, topic: t }
which: { type: condition, branches: { small: { when: trigger.x + 0 == 0, next: director }, large: { next: manager } } }
manager: { type: approval, reason: much, next: director }
director: { type: approval, reason: goes out }
pay: { type: action, topic: t, depends_on: [which] }
"""


def done(name: str, attempt: int = 1) -> RunInput:
    return "completed", (name, attempt)


def lost(name: str, attempt: int = 1, outcome: str = "failed") -> RunInput:
    return "failed", (name, attempt, outcome, "")


def agreed(name: str, attempt: int = 1) -> RunInput:
    return "resolved", (name, attempt, "done")


def retried(name: str) -> RunInput:
    return "retry", (name,)


@pytest.mark.parametrize(
    "met",
    [
        (agreed("manager"), lost("x"), lost("pay", 1, "withdrawn"), retried("x"), done("x", 2)),
        (agreed("manager"), lost("pay", 1, "denied"), lost("x", 1, "withdrawn"), retried("director"), done("x", 2)),
    ],
)
def test_an_approval_that_was_given_stands_when_another_step_is_retried(met: tuple[RunInput, ...]) -> None:
    """The payment is not skipped, and does not start before every repeated approval request is answered."""
    run = journal(TWO_STAGES)
    list_submitted_actions(run, *met)
    states = run.run.steps
    assert (states["which"].phase, states["director"].phase) == ("held", "asked")
    for name in ("manager", "director"):
        assert run.run.steps["pay"].phase != "running"
        state = run.run.steps[name]
        if state.phase == "asked":
            run.apply(
                agreed(name, state.attempt)
                if state.requesting_action is None
                else ("granted", ("pay", states["pay"].attempt))
            )
    assert run.run.steps["pay"].phase == "running"


def test_a_retry_asks_for_approval_again_even_if_the_next_attempt_was_paused() -> None:
    """The approval covered the attempts of the run before the operator retried it."""
    run = journal("""
    x: { type: action, topic: t }
    ask: { type: approval, reason: much }
    pay: { type: action, topic: t, depends_on: [ask], retry: { attempts: 3, backoff_sec: 9 } }
    """)
    list_submitted_actions(
        run, ("granted", ("pay", 1)), lost("pay"), ("pause", ()), ("fired", ("pay", 1, "retry")), lost("x")
    )
    run.apply(retried("x"))
    assert run.run.steps["pay"].phase == "asked"


def test_a_step_after_a_parallel_step_waits_for_its_retried_children() -> None:
    """A dependency of one child is retried. The approval is requested again before the payment is made."""
    run = journal("""
    look: { type: action, topic: t }
    both: { type: parallel, steps: [ask, q] }
    ask: { type: approval, reason: much, depends_on: [look] }
    q: { type: action, topic: t }
    pay: { type: action, topic: t, depends_on: [both] }
    """)
    list_submitted_actions(run, done("look"), done("q"), agreed("ask"), lost("pay"))
    assert list_submitted_actions(run, retried("look"), done("look", 2)) == ["look", "pay"]
    assert (run.run.steps["pay"].phase, run.run.steps["pay"].approval) == ("asked", "ask")


RACES: Final[dict[str, tuple[str, tuple[RunInput, ...], list[str]]]] = {
    "what people were to approve in it": (
        """
        race: { type: parallel, steps: [sub, fast], wait_for: any }
        sub: { type: subworkflow, workflow: plain }
        fast: { type: action, topic: t }
        x: { type: action, topic: t, depends_on: [race] }
        pay: { type: action, topic: t, depends_on: [x, sub] }
        """,
        (done("sub.one"), done("fast"), lost("sub.three", 1, "withdrawn"), lost("x")),
        [],
    ),
    "a parallel step in it": (
        """
        race: { type: parallel, steps: [both, fast], wait_for: any }
        both: { type: parallel, steps: [a, b] }
        a: { type: action, topic: t }
        b: { type: approval, reason: t }
        fast: { type: action, topic: t }
        x: { type: action, topic: t, depends_on: [race] }
        """,
        (done("fast"), lost("a", 1, "withdrawn"), lost("x")),
        [],
    ),
    "what waited for a step that failed": (
        """
        x: { type: action, topic: t }
        slow: { type: action, topic: t }
        race: { type: parallel, steps: [p, fast], wait_for: any }
        p: { type: action, topic: t, depends_on: [slow] }
        fast: { type: action, topic: t }
        """,
        (done("fast"), lost("slow"), lost("x", 1, "withdrawn")),
        ["slow"],
    ),
}


@pytest.mark.parametrize(("steps", "met", "more"), RACES.values(), ids=RACES)
def test_what_lost_a_race_stays_lost(steps: str, met: tuple[RunInput, ...], more: list[str]) -> None:
    """The parallel step completed without the loser, so a retry of another step neither runs nor bypasses the loser."""
    run = journal(steps)
    list_submitted_actions(run, *met)
    begun = list_submitted_actions(run, retried("x"), done("x", 2))
    begun += list_submitted_actions(run, *(done(name, 2) for name in more))
    assert begun == sorted(["x", *more], reverse=True)


def test_an_action_that_lost_its_race_is_not_submitted_again() -> None:
    """Its approval became unnecessary, and then it lost the race."""
    run = journal("""
    both: { type: parallel, steps: [a, ask], timeout_sec: 5, on_timeout: continue }
    a: { type: action, topic: t }
    ask: { type: approval, reason: much, depends_on: [a] }
    race: { type: parallel, steps: [pay, fast], wait_for: any }
    fast: { type: action, topic: t }
    pay: { type: action, topic: t, depends_on: [both] }
    undo: { type: compensate, undoes: pay, topic: t }
    """)
    assert list_submitted_actions(
        run, done("a"), ("fired", ("both", 1, "timeout")), done("fast"), lost("pay", 1, "withdrawn")
    ) == ["pay"]


def test_an_approval_that_a_race_left_unasked_allows_nothing() -> None:
    """The condition that would have led to the approval, through a wait, was withdrawn before it started."""
    run = journal("""
    race: { type: parallel, steps: [which, fast], wait_for: any }
    slow: { type: action, topic: t }
    fast: { type: action, topic: t }
    which:
      type: condition
      depends_on: [slow]
      branches: { risky: { when: trigger.x + 0 == 1, next: cool }, rest: { next: ok } }
    cool: { type: wait, wait_sec: 1, next: ask }
    ok: { type: wait, wait_sec: 1 }
    ask: { type: approval, reason: much }
    other: { type: action, topic: t }
    pay: { type: action, topic: t, depends_on: [ask, other] }
    """)
    assert list_submitted_actions(run, done("fast"), done("other")) == []
