"""What `workflow simulate FILE --script ANSWERS.yaml --json` prints, tested through the command line."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from sluicegate.cli.main import run
from tests.support.worlds.world import ARTICLE

REFUND = ARTICLE / "refund-workflow.yaml"
SMALL = "analyze: { result: { amount: 45, prior_refunds: 0 } }\n"
LARGE = "analyze: { result: { amount: 1400, prior_refunds: 0 } }\n"


class Simulator:
    """Runs `workflow simulate` with workflows and scripts given as text."""

    def __init__(self, root: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.root, self.capsys = root, capsys

    def answer(self, workflow: Path | str, script: str, *args: str, code: int = 0) -> tuple[dict[str, Any], str]:
        """Return the JSON object on stdout, and stderr. A workflow given as text needs no name or trigger."""
        if isinstance(workflow, str):
            text, workflow = f"name: small\ntrigger: begun\n{workflow}", self.root / "small.yaml"
            workflow.write_text(text)
        answers = self.root / "answers.yaml"
        answers.write_text(script)
        assert run(["workflow", "simulate", str(workflow), "--script", str(answers), "--json", *args]) == code
        out, err = self.capsys.readouterr()
        return json.loads(out), err

    def summarize(self, workflow: Path | str, script: str, *args: str) -> tuple[str, list[str]]:
        """The outcome, and each event as `second step event`."""
        found, _ = self.answer(workflow, script, *args)
        assert set(found) == {"outcome", "steps"}
        assert all(list(step) == ["step", "event", "at_sec"] for step in found["steps"])
        return found["outcome"], [f"{step['at_sec']} {step['step']} {step['event']}" for step in found["steps"]]

    def refused(self, workflow: Path | str, script: str) -> str:
        """The error message for an invalid script."""
        found, err = self.answer(workflow, script, code=2)
        assert found["ok"] is False
        assert found["error"] in err
        return str(found["error"])


@pytest.fixture
def simulator(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Simulator:
    return Simulator(tmp_path, capsys)


# --- the article's refund


def test_a_small_refund_takes_no_time_and_asks_nobody(simulator: Simulator) -> None:
    """Time begins at 0 and stays there; `human-review` is never reached and not listed."""
    assert simulator.summarize(REFUND, SMALL + "process: { result: { ok: true } }") == (
        "completed",
        [
            "0 analyze started",
            "0 analyze completed",
            "0 decide started",
            "0 decide completed",
            "0 process started",
            "0 process completed",
        ],
    )


def test_an_approved_refund_is_processed(simulator: Simulator) -> None:
    """`after_sec` advances the time for results and verdicts. Then the step that depends on the condition starts."""
    script = """
    analyze: { result: { amount: 1400, prior_refunds: 0 }, after_sec: 5 }
    human-review: { verdict: approve, after_sec: 600 }
    process: { result: { ok: true }, after_sec: 2.5 }
    """
    assert simulator.summarize(REFUND, script) == (
        "completed",
        [
            "0 analyze started",
            "5 analyze completed",
            "5 decide started",
            "5 decide completed",
            "5 human-review requested",
            "605 human-review approved",
            "605 process started",
            "607.5 process completed",
        ],
    )


def test_a_denied_refund_is_never_processed(simulator: Simulator) -> None:
    """The run ends `denied`, and needs no answer for `process`."""
    outcome, steps = simulator.summarize(REFUND, LARGE + "human-review: { verdict: deny, after_sec: 60 }")
    assert (outcome, steps[-1]) == ("denied", "60 human-review denied")
    assert not any("process" in step for step in steps)


def test_a_refund_that_nobody_answers_is_escalated_and_waits(simulator: Simulator) -> None:
    """`on_timeout: escalate`: escalated in the second of the time-out; without `then` the run waits."""
    outcome, steps = simulator.summarize(REFUND, LARGE + "human-review: { silent: true }")
    assert outcome == "waiting"
    assert steps[-3:] == [
        "0 human-review requested",
        "14400 human-review timed_out",
        "14400 human-review escalated",
    ]


@pytest.mark.parametrize(
    ("then", "outcome", "rest"),
    [
        ("{ verdict: approve, after_sec: 60 }", "completed", ["14460 human-review approved", "14460 process started"]),
        (
            "{ verdict: approve, after_sec: 20000 }",
            "completed",
            ["34400 human-review approved", "34400 process started"],
        ),
        ("{ verdict: deny }", "denied", ["14400 human-review denied"]),
        ("{ silent: true }", "waiting", []),
        (
            "{ silent: true, then: { verdict: deny, after_sec: 1 } }",
            "denied",
            ["28800 human-review timed_out", "28800 human-review escalated", "28801 human-review denied"],
        ),
    ],
)
def test_then_answers_an_escalated_request(simulator: Simulator, then: str, outcome: str, rest: list[str]) -> None:
    """Each nested `then:` answers one more level of escalation."""
    script = LARGE + f"human-review: {{ silent: true, then: {then} }}\nprocess: {{ result: {{}} }}"
    actual, steps = simulator.summarize(REFUND, script)
    assert actual == outcome
    after = steps[steps.index("14400 human-review escalated") + 1 :]
    assert after[: len(rest)] == rest
    assert bool(after) == bool(rest)


def test_a_missing_field_asks_a_person(simulator: Simulator) -> None:
    """A result without what the condition reads takes the branch to the approval."""
    outcome, steps = simulator.summarize(REFUND, "analyze: { result: { amount: 45 } }\nhuman-review: { silent: true }")
    assert outcome == "waiting"
    assert "0 human-review requested" in steps


# --- invalid scripts


def test_a_reached_step_without_an_entry_is_an_error_that_names_it(simulator: Simulator) -> None:
    """Action, approval, and an attempt for which the list is too short."""
    assert "step `process`" in simulator.refused(REFUND, SMALL)
    assert "step `human-review`" in simulator.refused(REFUND, LARGE)
    assert "step `analyze`" in simulator.refused(REFUND, "{}")
    again = "steps: { a: { type: action, topic: t, retry: { attempts: 3, backoff_sec: 1 } } }"
    assert "attempt 2 of step `a`" in simulator.refused(again, "a: [{ fails: true }]")


def test_an_entry_for_no_step_is_an_error_that_names_it(simulator: Simulator) -> None:
    """A typo is not mistaken for a step that is never reached."""
    assert "`human_review`" in simulator.refused(REFUND, SMALL + "human_review: { verdict: approve }")


@pytest.mark.parametrize(
    "entry", ["{}", "{ after_sec: 3 }", "{ result: {}, fails: true }", "{ result: {}, after_sec: -1 }", "yes"]
)
def test_an_entry_has_one_answer(simulator: Simulator, entry: str) -> None:
    """It has exactly one of `result`, `verdict`, `fails` and `silent`, and no negative `after_sec`."""
    actual, _ = simulator.answer(REFUND, f"analyze: {entry}", code=2)
    assert actual["faults"][0]["line"] == 1


def test_a_boolean_is_shown_in_yaml_spelling(simulator: Simulator) -> None:
    """The error says `false`, not `False`."""
    actual, _ = simulator.answer(REFUND, "analyze: { fails: false }", code=2)
    assert (actual["faults"][0]["message"], actual["faults"][0]["fix"]) == (
        "`false` is not a known value",
        "use one of `true`",
    )


def test_people_give_verdicts_and_workers_results(simulator: Simulator) -> None:
    """An answer of the wrong kind is an error that names the step."""
    assert "step `analyze`" in simulator.refused(REFUND, "analyze: { verdict: approve }")
    assert "step `human-review`" in simulator.refused(REFUND, LARGE + "human-review: { result: {} }")


# --- actions

ONE = "steps: {{ a: {{ type: action, topic: t{} }}, b: {{ type: action, topic: t, depends_on: [a] }} }}"


@pytest.mark.parametrize(
    ("more", "entry", "outcome", "steps"),
    [
        ("", "{ result: null }", "completed", ["0 a started", "0 a completed", "0 b started", "0 b completed"]),
        ("", "{ fails: true, after_sec: 7 }", "failed", ["0 a started", "7 a failed"]),
        ("", "{ silent: true }", "waiting", ["0 a started"]),
        (", timeout_sec: 30", "{ silent: true }", "failed", ["0 a started", "30 a timed_out"]),
        (", timeout_sec: 30", "{ result: {}, after_sec: 31 }", "failed", ["0 a started", "30 a timed_out"]),
        (", timeout_sec: 30", "{ result: {}, after_sec: 30 }", "failed", ["0 a started", "30 a timed_out"]),
        (", timeout_sec: 30, on_timeout: deny", "{ silent: true }", "denied", ["0 a started", "30 a timed_out"]),
        (
            ", timeout_sec: 30, on_timeout: continue",
            "{ silent: true }",
            "completed",
            ["0 a started", "30 a timed_out", "30 b started", "30 b completed"],
        ),
        (
            ", timeout_sec: 30, on_timeout: escalate",
            "{ silent: true }",
            "waiting",
            ["0 a started", "30 a timed_out", "30 a escalated"],
        ),
        (
            ", timeout_sec: 30, on_timeout: escalate",
            "{ silent: true, then: { verdict: approve, after_sec: 5 } }",
            "completed",
            ["0 a started", "30 a timed_out", "30 a escalated", "35 a approved", "35 b started", "35 b completed"],
        ),
    ],
)
def test_an_action_is_started_and_then_completed_failed_or_timed_out(
    simulator: Simulator, more: str, entry: str, outcome: str, steps: list[str]
) -> None:
    """`fails` and a time-out end the run `failed`; silent without `timeout_sec` it is `waiting`."""
    assert simulator.summarize(ONE.format(more), f"a: {entry}\nb: {{ result: {{}} }}") == (outcome, steps)


def test_a_list_answers_attempts_in_turn(simulator: Simulator) -> None:
    """The backoff advances the time: 10 s, then twice as long. A single entry answers all attempts."""
    again = ONE.format(", retry: { attempts: 3, backoff_sec: 10 }")
    script = "a: [{ fails: true, after_sec: 1 }, { fails: true }, { result: {} }]\nb: { result: {} }"
    assert simulator.summarize(again, script) == (
        "completed",
        [
            "0 a started",
            "1 a failed",
            "11 a started",
            "11 a failed",
            "31 a started",
            "31 a completed",
            "31 b started",
            "31 b completed",
        ],
    )
    outcome, steps = simulator.summarize(again, "a: { fails: true }")
    assert (outcome, steps[-1], len(steps)) == ("failed", "30 a failed", 6)


# --- approvals

ASKED = """steps:
  ask: {{ type: approval, reason: much money{} }}
  act: {{ type: action, topic: t, depends_on: [ask] }}
"""


@pytest.mark.parametrize(
    ("more", "outcome", "rest"),
    [
        (", on_timeout: fail", "failed", []),
        (", on_timeout: deny", "expired", []),
        ("", "expired", []),
        (", on_timeout: continue", "completed", ["60 act started", "60 act completed"]),
        (", on_timeout: escalate", "waiting", ["60 ask escalated"]),
    ],
)
@pytest.mark.parametrize(
    ("late", "alone"),
    [("silent: true", False), ("verdict: approve, after_sec: 60", False), ("verdict: deny, after_sec: 61", True)],
)
def test_a_timed_out_approval_follows_on_timeout(
    simulator: Simulator, more: str, outcome: str, rest: list[str], late: str, alone: bool
) -> None:
    """This holds with or without an action after the approval, and also if the verdict comes too late."""
    workflow = ASKED.format(f", timeout_sec: 60{more}")
    if alone:
        workflow, rest = workflow[: workflow.index("  act")], [item for item in rest if "act" not in item]
    script = f"ask: {{ {late} }}\n" + "act: { result: {} }" * (not alone)
    assert simulator.summarize(workflow, script) == (outcome, ["0 ask requested", "60 ask timed_out", *rest])


def test_an_approval_without_a_time_limit_waits(simulator: Simulator) -> None:
    """Without a timeout, an unanswered request does not advance the time."""
    assert simulator.summarize(ASKED.format(""), "ask: { silent: true }") == ("waiting", ["0 ask requested"])


# --- conditions, waits and nested steps


def test_a_condition_that_cannot_be_evaluated_asks_under_its_own_name(simulator: Simulator) -> None:
    """It is started, requested, approved with the branch that the reviewer chose, and completed."""
    workflow = """steps:
      read: { type: action, topic: t }
      way:
        type: condition
        depends_on: [read]
        branches: { up: { when: "result.x > 0", next: a }, down: { next: b } }
      a: { type: action, topic: t }
      b: { type: action, topic: t }
    """
    script = "read: { result: { x: high } }\nb: { result: {} }\nway: { verdict: approve, after_sec: 9"
    outcome, steps = simulator.summarize(workflow, script + ", choice: down }")
    assert outcome == "completed"
    assert steps[2:] == [
        "0 way started",
        "0 way requested",
        "9 way approved",
        "9 way completed",
        "9 b started",
        "9 b completed",
    ]
    assert "`up`, `down`" in simulator.refused(workflow, script + " }")


def test_time_moves_by_waits(simulator: Simulator) -> None:
    """A `wait` takes its seconds, exactly."""
    workflow = """steps:
      a: { type: wait, wait_sec: 0.1 }
      b: { type: wait, wait_sec: 0.2, depends_on: [a] }
    """
    steps = ["0 a started", "0.1 a completed", "0.1 b started", "0.3 b completed"]
    assert simulator.summarize(workflow, "{}") == ("completed", steps)


def test_simultaneous_steps_start_in_document_order(simulator: Simulator) -> None:
    """They are not sorted by name."""
    workflow = (
        "steps: { z: { type: wait, wait_sec: 1 }, m: { type: wait, wait_sec: 1 }, a: { type: wait, wait_sec: 1 } }"
    )
    assert simulator.summarize(workflow, "{}")[1][:3] == ["0 z started", "0 m started", "0 a started"]


BESIDE = """steps:
  both: { type: parallel, steps: [x, ask], wait_for: any }
  x: { type: action, topic: t }
  ask: { type: approval, reason: either, timeout_sec: 20, on_timeout: escalate }
  last: { type: wait, wait_sec: 100, depends_on: [both] }
"""


def test_events_are_ordered_by_time_and_then_by_cause(simulator: Simulator) -> None:
    """Simultaneous events are listed in causal order. A withdrawn step has no further events."""
    assert simulator.summarize(BESIDE, "x: { result: {}, after_sec: 10 }\nask: { silent: true }") == (
        "completed",
        [
            "0 both started",
            "0 x started",
            "0 ask requested",
            "10 x completed",
            "10 both completed",
            "10 last started",
            "110 last completed",
        ],
    )


def test_a_compensation_is_listed(simulator: Simulator) -> None:
    """A compensation is reached like any step: it needs its entry, and has its events."""
    workflow = ONE.format("")[:-2] + ", undo: { type: compensate, undoes: a, topic: t } }"
    script = "a: { result: {} }\nb: { fails: true, after_sec: 4 }\n"
    assert simulator.summarize(workflow, script + "undo: { result: {}, after_sec: 1 }") == (
        "failed",
        ["0 a started", "0 a completed", "0 b started", "4 b failed", "4 undo started", "5 undo completed"],
    )
    assert "step `undo`" in simulator.refused(workflow, script)


def test_a_timeout_of_the_run_is_listed_under_the_workflows_name(simulator: Simulator) -> None:
    """The run times out while a step has no answer."""
    workflow = "timeout_sec: 50\non_timeout: deny\n" + ONE.format("")
    outcome, steps = simulator.summarize(workflow, "a: { silent: true }")
    assert (outcome, steps) == ("denied", ["0 a started", "50 small timed_out"])


def test_the_trigger_payload_is_optional(simulator: Simulator) -> None:
    """An input that reads `trigger` fails only if `--payload` is given and lacks the field."""
    workflow = "steps: { a: { type: action, topic: t, input: { order: trigger.order } } }"
    assert simulator.summarize(workflow, "a: { result: {} }")[0] == "completed"
    assert simulator.summarize(workflow, "a: { result: {} }", "--payload", '{"order": 1}')[0] == "completed"
    assert simulator.summarize(workflow, "a: { result: {} }", "--payload", "{}")[0] == "failed"


def test_people_read_a_table(simulator: Simulator, capsys: pytest.CaptureFixture[str]) -> None:
    """Without `--json` the same as rows, and the outcome last."""
    simulator.summarize(REFUND, SMALL + "process: { result: {} }")
    assert run(["workflow", "simulate", str(REFUND), "--script", str(simulator.root / "answers.yaml")]) == 0
    shown = capsys.readouterr().out
    assert "analyze" in shown
    assert "customer-refund: completed" in shown


@pytest.mark.parametrize("given", ["{ order: trigger.order, n: result.n }", "{ n: result.n, order: trigger.order }"])
def test_a_missing_result_field_fails_even_without_a_trigger_payload(simulator: Simulator, given: str) -> None:
    """Only fields of `trigger` are assumed to exist, whatever the order of the inputs."""
    steps = f"""
steps:
  a: {{ type: action, topic: t }}
  b: {{ type: action, topic: t, depends_on: [a], input: {given} }}
"""
    assert simulator.summarize(steps, "a: { result: {} }\nb: { result: {} }")[0] == "failed"
    assert simulator.summarize(steps, "a: { result: { n: 1 } }\nb: { result: {} }")[0] == "completed"


@pytest.mark.parametrize(
    ("other", "script"),
    [
        ("b: { type: approval, reason: much }", "b: { verdict: deny, after_sec: 20 }"),
        ("b: { type: approval, reason: much, timeout_sec: 20 }", "b: { silent: true }"),
        ("b: { type: action, topic: t }", "b: { result: {}, after_sec: 20 }"),
    ],
)
def test_what_comes_in_the_same_second_comes_in_the_order_of_its_causes(
    simulator: Simulator, other: str, script: str
) -> None:
    """The first action's timer started first, so it fires first and ends the run."""
    steps = f"steps: {{ a: {{ type: action, topic: t, timeout_sec: 20 }}, {other} }}"
    outcome, events = simulator.summarize(steps, f"a: {{ silent: true }}\n{script}")
    assert (outcome, events[2:]) == ("failed", ["20 a timed_out"])


def test_a_workflow_may_be_called_like_one_of_its_steps(simulator: Simulator) -> None:
    """The events of the whole run are then listed as `workflow.<name>`."""
    steps = "timeout_sec: 9\non_timeout: escalate\nsteps: { small: { type: action, topic: t } }"
    script = "small: { result: {}, after_sec: 10 }\nworkflow.small: { verdict: approve }"
    assert simulator.summarize(steps, script) == (
        "completed",
        [
            "0 small started",
            "9 workflow.small timed_out",
            "9 workflow.small escalated",
            "9 workflow.small approved",
            "10 small completed",
        ],
    )


def test_a_run_whose_timeout_is_always_extended_ends_as_waiting(simulator: Simulator) -> None:
    """No other event will come, so the simulation ends although every extension would be approved."""
    steps = "timeout_sec: 9\non_timeout: escalate\nsteps: { a: { type: action, topic: t } }"
    assert simulator.summarize(steps, "a: { silent: true }\nsmall: { verdict: approve }")[0] == "waiting"
