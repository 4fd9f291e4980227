"""What an approval step allows and what it does not, each shown by one run of a small workflow."""

from __future__ import annotations

import pytest
import yaml

from sluicegate.policies.snapshot.workflow_files import read_workflows
from sluicegate.policies.workflows.run import OpenRequest, StepEvent, SubmitAction
from tests.support.worlds.workflow_runs import journal, list_submitted_actions, summarize_simulation


def test_an_action_beside_an_approval_does_not_wait_for_it() -> None:
    """An approval is requested with an action's intent only if that action depends on it."""
    run = journal("{ ask: { type: approval, reason: much }, act: { type: action, topic: t } }")
    assert [effect for effect in run.effects if isinstance(effect, SubmitAction | OpenRequest)] == [
        OpenRequest("ask", 1, "much"),
        SubmitAction("act", 1),
    ]


@pytest.mark.parametrize("word", ["verdict: deny", "silent: true"])
def test_nothing_starts_after_a_refused_approval(word: str) -> None:
    """A parallel step completes without the approval. Steps that depend on the approval do not start."""
    steps = """
    either: { type: parallel, steps: [ask, a], wait_for: any }
    ask: { type: approval, reason: much, timeout_sec: 5 }
    a: { type: action, topic: t }
    pay: { type: action, topic: t, depends_on: [ask] }
    """
    outcome, events = summarize_simulation(steps, f"ask: {{ {word} }}\na: {{ result: {{}}, after_sec: 9 }}")
    assert outcome == "completed"
    assert not any("pay" in event for event in events)


def test_a_paused_run_asks_nobody_again() -> None:
    """An intent that needs approval was postponed, and then the run is paused. It is resubmitted on `resume`."""
    run = journal("{ ask: { type: approval, reason: much }, a: { type: action, topic: t, depends_on: [ask] } }")
    run.apply(("postponed", ("a", 1, "full")))
    run.apply(("pause", ()))
    assert run.apply(("fired", ("a", 1, "retry"))) == (True, [])
    assert run.apply(("resume", ()))[1][-1] == SubmitAction("a", 2, "ask")


@pytest.mark.parametrize(
    "steps",
    [
        "{ ask: { type: approval, reason: much }, sub: { type: subworkflow, workflow: inner, depends_on: [ask] } }",
        "{ ask: { type: approval, reason: much, next: sub }, sub: { type: subworkflow, workflow: inner } }",
        """
        ask: { type: approval, reason: much, next: sub }
        sub: { type: parallel, steps: [a] }
        a: { type: action, topic: t }
        """,
        "{ ask: { type: approval, reason: much, next: sub }, sub: { type: action, topic: t } }",
        """
        which: { type: condition, branches: { one: { when: trigger.x + 0 == 1, next: ask }, rest: { next: b } } }
        ask: { type: approval, reason: much }
        sub: { type: subworkflow, workflow: inner, depends_on: [which] }
        b: { type: action, topic: t }
        """,
    ],
)
def test_a_retried_action_needs_its_approval_again(steps: str) -> None:
    """An approval covers one attempt, on every path from approval to action, and also across a pause."""
    run = journal(steps)
    (first,) = (effect for effect in run.effects if isinstance(effect, SubmitAction))
    assert first.approval == "ask"
    run.apply(("granted", (first.step, 1)))
    run.apply(("failed", (first.step, 1, "failed", "no")))
    assert run.apply(("retry", ("sub",)))[1][-2:] == [
        StepEvent("ask", "requested", 2, "much"),
        SubmitAction(first.step, 2, "ask"),
    ]
    run.apply(("postponed", (first.step, 2, "no room")))
    run.apply(("pause", ()))
    run.apply(("fired", (first.step, 2, "retry")))
    assert [item for item in run.apply(("resume", ()))[1] if isinstance(item, SubmitAction)] == [
        SubmitAction(first.step, 3, "ask")
    ]
    assert run.apply(("granted", (first.step, 3)))[1] == [
        StepEvent("ask", "approved", 3),
        StepEvent(first.step, "started", 3),
    ]


@pytest.mark.parametrize(
    ("word", "on_timeout", "ends"),
    [
        ("denied", "continue", "denied"),
        ("expired", "escalate", "expired"),
        ("expired", "fail", "failed"),
        ("expired", "continue", None),
    ],
)
def test_a_retried_action_does_not_run_without_a_new_approval(word: str, on_timeout: str, ends: str | None) -> None:
    """The second request ends as the first would have.

    With `on_timeout: continue`, the action runs after the timeout.
    """
    ask = f"ask: {{ type: approval, reason: much, timeout_sec: 9, on_timeout: {on_timeout} }}"
    run = journal(f"{{ {ask}, pay: {{ type: action, topic: t, depends_on: [ask] }} }}")
    run.apply(("granted", ("pay", 1)))
    run.apply(("failed", ("pay", 1, "failed", "no")))
    run.apply(("retry", ("pay",)))
    acts = [item for item in run.apply(("failed", ("pay", 2, word, "")))[1] if isinstance(item, SubmitAction)]
    assert (run.run.outcome, acts) == (ends, [] if ends else [SubmitAction("pay", 3)])


def test_retrying_one_approval_of_an_action_requests_all_of_them_again() -> None:
    """The action needs two approvals. One is retried, and the other covered only the first attempt."""
    steps = """
    first: { type: approval, reason: one }
    slow: { type: action, topic: t }
    second: { type: approval, reason: other, depends_on: [slow] }
    pay: { type: action, topic: t, depends_on: [first, second] }
    """
    run = journal(steps)
    run.apply(("resolved", ("first", 1, "done")))
    run.apply(("completed", ("slow", 1)))
    run.apply(("granted", ("pay", 1)))
    run.apply(("failed", ("pay", 1, "failed", "no")))
    assert run.apply(("retry", ("first",)))[1][-1] == OpenRequest("first", 2, "one")
    assert run.apply(("resolved", ("first", 2, "done")))[1][-1] == SubmitAction("pay", 2, "second")


@pytest.mark.parametrize("around", ["type: subworkflow, workflow: inner", "type: parallel, steps: [a]"])
def test_an_approval_during_a_pause_is_not_lost(around: str) -> None:
    """The action was submitted before the pause and may run now. Its enclosing step starts, and nothing else does."""
    steps = f"""
    ask: {{ type: approval, reason: much }}
    around: {{ {around}, depends_on: [ask] }}
    a: {{ type: action, topic: t, depends_on: [{"around" if "inner" in around else ""}] }}
    last: {{ type: action, topic: t, depends_on: [around] }}
    """
    run = journal(steps)
    (first,) = (effect for effect in run.effects if isinstance(effect, SubmitAction))
    run.apply(("pause", ()))
    step_events = [item for item in run.apply(("granted", (first.step, 1)))[1] if isinstance(item, StepEvent)]
    assert [(step_event.step, step_event.kind) for step_event in step_events] == [
        ("ask", "approved"),
        ("around", "started"),
        (first.step, "started"),
    ]
    assert not any(isinstance(item, SubmitAction) for item in run.apply(("completed", (first.step, 1)))[1])
    assert any(isinstance(item, SubmitAction) for item in run.apply(("resume", ()))[1])


@pytest.mark.parametrize("waits", ["", ", depends_on: [slow]"])
def test_nothing_starts_after_an_approval_that_was_abandoned(waits: str) -> None:
    """A parallel step completes while the approval is open or not yet requested. Its dependents do not start."""
    steps = f"""
    either: {{ type: parallel, steps: [ask, a], wait_for: any }}
    slow: {{ type: action, topic: t }}
    ask: {{ type: approval, reason: much{waits} }}
    a: {{ type: action, topic: t }}
    pay: {{ type: action, topic: t, depends_on: [either, ask] }}
    """
    run = journal(steps)
    for step in ("a", "slow"):
        run.apply(("completed", (step, 1)))
    assert run.run.outcome == "completed"
    assert run.run.steps["pay"].attempt == 0


def test_a_condition_does_not_wait_for_an_approval_that_is_skipped() -> None:
    """The chosen approval depends on a step that is not taken, so the steps that needed it are skipped too."""
    steps = """
    which: { type: condition, branches: { one: { when: trigger.x + 0 == 1, next: ask }, rest: { next: b } } }
    other: { type: condition, branches: { one: { when: trigger.x + 0 == 2, next: c }, rest: { next: d } } }
    b: { type: action, topic: t, depends_on: [which] }
    c: { type: action, topic: t }
    d: { type: action, topic: t }
    ask: { type: approval, reason: much, depends_on: [c] }
    """
    run = journal(steps)
    run.apply(("completed", ("d", 1)))
    assert (run.run.outcome, run.run.steps["b"].attempt) == ("completed", 0)


LATE = """
both: { type: parallel, steps: [a, ask], timeout_sec: 5, on_timeout: continue }
a: { type: action, topic: t }
ask: { type: approval, reason: much, depends_on: [a] }
pay: { type: action, topic: t, depends_on: [both] }
"""


def test_an_action_does_not_run_twice_when_an_approval_races_its_timeout() -> None:
    """The withdrawn intent may already have been granted. It is resubmitted only once its outcome is known."""
    for word, more in (("completed", ()), ("failed", ("withdrawn", ""))):
        run = journal(LATE)
        assert run.apply(("completed", ("a", 1)))[1][-1] == SubmitAction("pay", 1, "ask")
        assert not any(isinstance(item, SubmitAction) for item in run.apply(("fired", ("both", 1, "timeout")))[1])
        acts = [item for item in run.apply((word, ("pay", 1, *more)))[1] if isinstance(item, SubmitAction)]
        assert acts == ([] if word == "completed" else [SubmitAction("pay", 2)])
        assert run.run.outcome == ("completed" if word == "completed" else None)


def test_an_approval_that_was_skipped_allows_nothing() -> None:
    """The approval depends on a step that is not taken, and is skipped before its condition chooses it."""
    steps = """
    other: { type: condition, branches: { one: { when: trigger.x + 0 == 2, next: c }, rest: { next: d } } }
    c: { type: wait, wait_sec: 1 }
    d: { type: wait, wait_sec: 1 }
    look: { type: action, topic: t }
    which:
      type: condition
      depends_on: [look]
      branches: { no: { when: trigger.x + 0 == 1, next: ask }, rest: { next: ok } }
    ok: { type: wait, wait_sec: 1 }
    ask: { type: approval, reason: much, depends_on: [c] }
    pay: { type: action, topic: t, depends_on: [which] }
    """
    run = journal(steps)
    assert list_submitted_actions(run, ("completed", ("look", 1)), ("fired", ("d", 1, "wait"))) == []
    assert run.run.outcome == "completed"


def test_an_indirect_dependent_of_a_refused_approval_does_not_start() -> None:
    """A parallel step completed without the approval. The action is two steps after the refusal."""
    steps = """
    either: { type: parallel, steps: [sign, a], wait_for: any }
    sign: { type: parallel, steps: [ask, other] }
    ask: { type: approval, reason: much }
    other: { type: approval, reason: more }
    a: { type: action, topic: t }
    cool: { type: wait, wait_sec: 5, depends_on: [sign] }
    pay: { type: action, topic: t, depends_on: [either, cool] }
    """
    run = journal(steps)
    assert list_submitted_actions(run, ("resolved", ("ask", 1, "denied")), ("completed", ("a", 1))) == []
    assert run.run.outcome == "completed"


def test_an_unclear_condition_does_not_choose_who_approves() -> None:
    """Two branches lead to different approvals, so a reviewer chooses the branch. Its approval is then requested."""
    steps = """
    which:
      type: condition
      branches:
        small: { when: trigger.y < 100, next: pay }
        large: { when: trigger.y >= 1000, next: board }
        middle: { next: lead }
    lead: { type: approval, reason: middle }
    board: { type: approval, reason: large, approvals: 2 }
    pay: { type: action, topic: t, depends_on: [which] }
    """
    run = journal(steps)
    assert run.effects[-1] == OpenRequest("which", 1, "no branch clearly matches", ("large", "middle"))
    assert run.apply(("resolved", ("which", 1, "done", "", "large")))[1][-1] == SubmitAction("pay", 1, "board")
    run = journal(steps.replace("next: lead", "next: board"))
    assert run.effects[-1] == SubmitAction("pay", 1, "board")


def test_a_denial_in_one_branch_of_a_race_does_not_end_the_run() -> None:
    """The other branch may still complete."""
    steps = """
    race: { type: parallel, steps: [which, a], wait_for: any }
    which: { type: condition, branches: { no: { when: trigger.x + 0 == 1, next: ask }, rest: { next: ok } } }
    ok: { type: wait, wait_sec: 1 }
    ask: { type: approval, reason: much }
    a: { type: action, topic: t }
    """
    run = journal(steps)
    run.apply(("resolved", ("ask", 1, "denied")))
    assert run.run.outcome is None
    run.apply(("completed", ("a", 1)))
    assert run.run.outcome == "completed"


def test_people_are_not_asked_about_what_has_lost_its_race() -> None:
    """The approval was requested with the losing action's intent. Nothing depends on it now, so it is not reopened."""
    steps = """
    ask: { type: approval, reason: much }
    race: { type: parallel, steps: [fast, slow], wait_for: any }
    fast: { type: action, topic: t }
    slow: { type: action, topic: t, depends_on: [ask] }
    """
    run = journal(steps)
    assert SubmitAction("slow", 1, "ask") in run.effects
    effects = run.apply(("completed", ("fast", 1)))[1]
    assert not any(isinstance(item, OpenRequest) for item in effects)
    run.apply(("failed", ("slow", 1, "withdrawn", "")))
    assert run.run.outcome == "completed"


def test_an_approval_answers_for_one_condition() -> None:
    """If two conditions led to one approval, a verdict about one would also count for the other."""
    steps = """
    one: { type: condition, branches: { bad: { when: trigger.x == 1, next: ask }, rest: { next: a } } }
    two: { type: condition, branches: { bad: { when: trigger.x == 2, next: ask }, rest: { next: b } } }
    ask: { type: approval, reason: bad }
    a: { type: action, topic: t, depends_on: [one] }
    b: { type: action, topic: t, depends_on: [two] }
    """
    text = yaml.safe_dump({"name": "outer", "trigger": "begun", "steps": yaml.safe_load(steps)})
    (fault,) = {fault.message for fault in read_workflows({"outer.yaml": text}, {}).faults}
    assert fault.endswith("both lead to `ask`, so one answer would count for both")


def test_an_approval_covers_automatic_retries() -> None:
    """`retry` needs no new approval, even after a pause. A manual retry does."""
    ask, more = "ask: { type: approval, reason: much }", "retry: { attempts: 3, backoff_sec: 9 }"
    run = journal(f"{{ {ask}, pay: {{ type: action, topic: t, depends_on: [ask], {more} }} }}")
    run.apply(("granted", ("pay", 1)))
    run.apply(("failed", ("pay", 1, "failed", "no")))
    assert run.apply(("fired", ("pay", 1, "retry")))[1] == [StepEvent("pay", "started", 2), SubmitAction("pay", 2)]
    run.apply(("failed", ("pay", 2, "failed", "no")))
    run.apply(("pause", ()))
    run.apply(("fired", ("pay", 2, "retry")))
    assert run.apply(("resume", ()))[1] == [StepEvent("pay", "started", 3), SubmitAction("pay", 3)]
    run.apply(("failed", ("pay", 3, "failed", "no")))
    assert run.run.outcome == "failed"
    assert run.apply(("retry", ("pay",)))[1][-1] == SubmitAction("pay", 4, "ask")


CHAIN = """
which: { type: condition, branches: { small: { when: trigger.x + 0 == %d, next: director }, large: { next: manager } } }
manager: { type: approval, reason: much, next: director }
director: { type: approval, reason: goes out }
pay: { type: action, topic: t, depends_on: [which] }
"""


@pytest.mark.parametrize(("small", "asked"), [(0, ["manager", "director"]), (1, ["director"])])
def test_a_chain_of_approvals_continues_after_the_last(small: int, asked: list[str]) -> None:
    """Dependents of the condition start after the last approval, and never if any approval is denied."""
    run = journal(CHAIN % small)
    for name in asked[:-1]:
        assert run.run.steps["pay"].attempt == 0
        run.apply(("resolved", (name, 1, "done")))
    assert [effect for effect in run.effects if isinstance(effect, SubmitAction)] == [
        SubmitAction("pay", 1, "director")
    ]
    run.apply(("granted", ("pay", 1)))
    run.apply(("completed", ("pay", 1)))
    assert run.run.outcome == "completed"
    run = journal(CHAIN % small)
    run.apply(("resolved", (asked[0], 1, "denied")) if len(asked) > 1 else ("failed", ("pay", 1, "denied", "no")))
    assert run.run.outcome == "denied"


def test_an_approval_is_requested_even_if_its_next_step_has_run() -> None:
    """Another step led there first, but the reviewer must still see every payment."""
    run = journal("""
    pay: { type: action, topic: t, next: note }
    check: { type: action, topic: t, depends_on: [pay] }
    audit: { type: approval, reason: look at every payment, depends_on: [check], next: note }
    note: { type: action, topic: t }
    """)
    for step in ("pay", "note", "check"):
        run.apply(("completed", (step, 1)))
    assert run.effects[-1] == OpenRequest("audit", 1, "look at every payment")


@pytest.mark.parametrize("around", ["type: subworkflow, workflow: plain", "type: parallel, steps: [one, two, three]"])
def test_a_denied_action_does_not_run_when_another_step_is_retried(around: str) -> None:
    """The approval is requested again, and its dependents wait for it. No inner step is skipped."""
    inner = """
    one: { type: action, topic: t }
    two: { type: approval, reason: much, depends_on: [one] }
    three: { type: action, topic: t, depends_on: [two] }
    """
    prefix = "sub." if "plain" in around else ""
    run = journal(f"""
    x: {{ type: action, topic: t }}
    sub: {{ {around} }}
    pay: {{ type: action, topic: t, depends_on: [sub] }}
    {"" if prefix else inner.strip()}
    """)
    run.apply(("completed", ("x", 1)))
    run.apply(("completed", (f"{prefix}one", 1)))
    run.apply(("failed", (f"{prefix}three", 1, "denied", "no")))
    assert run.run.outcome == "denied"
    assert list_submitted_actions(run, ("retry", ("x",)), ("completed", ("x", 2))) == ["x", f"{prefix}three"]
    assert run.run.steps["pay"].attempt == 0
    assert list_submitted_actions(run, ("granted", (f"{prefix}three", 2)), ("completed", (f"{prefix}three", 2))) == [
        "pay"
    ]


def test_people_are_asked_once_for_all_tries_and_in_a_simulation_too() -> None:
    """One answer in the script is enough."""
    steps = """
    ask: { type: approval, reason: much }
    a: { type: action, topic: t, depends_on: [ask], retry: { attempts: 2, backoff_sec: 10 } }
    """
    assert summarize_simulation(
        steps, "ask: [{ verdict: approve, after_sec: 1 }]\na: [{ fails: true }, { result: {} }]"
    ) == (
        "completed",
        ["0 ask requested", "1 ask approved", "1 a started", "1 a failed", "11 a started", "11 a completed"],
    )


def test_an_approval_is_requested_even_if_its_action_has_no_input() -> None:
    """A field is missing, so the branch to the approval is taken. The action fails after it is approved."""
    steps = """
    a: { type: action, topic: t }
    c:
      type: condition
      depends_on: [a]
      branches: { low: { when: result.n < 5, next: pay }, high: { when: result.n >= 5, next: ask } }
    ask: { type: approval, reason: much }
    pay: { type: action, topic: t, depends_on: [c], input: { n: steps.a.result.n } }
    """
    outcome, events = summarize_simulation(steps, "a: { result: {} }\nask: { verdict: approve, after_sec: 7 }")
    assert outcome == "failed"
    assert events[-4:] == ["0 ask requested", "7 ask approved", "7 pay started", "7 pay failed"]


def test_a_condition_with_one_way_needs_no_choice() -> None:
    """The reviewer decides only whether to continue, since there is one branch."""
    steps = """
    a: { type: action, topic: t }
    c: { type: condition, depends_on: [a], branches: { go: { when: result.n < result.most, next: b } } }
    b: { type: action, topic: t }
    """
    script = "a: { result: { n: 5, most: 1 } }\nc: { verdict: approve }\nb: { result: {} }"
    assert summarize_simulation(steps, script)[0] == "completed"
