"""The workflow engine: a trigger begins a run, and each of its actions is an intent like any other. One key per run.

Pure. `policies.workflows` says which step follows which. Here, answers from the gate, outputs, the desk and `watch` are
passed to the run, and `effects` carries out what the run then wants. Only the gate decides whether an action may run. A
run keeps the definition it began with.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from sluicegate.policies.documents.definition import RUN, Unclear
from sluicegate.policies.workflows.course import Course
from sluicegate.policies.workflows.library import definition_of
from sluicegate.policies.workflows.run import StepOutcome, TimerWord, new_run
from sluicegate.processors.gate.limits import seal_fault
from sluicegate.processors.turn.turn import ERASED, PAYLOAD_ERASED, REMEMBERED_MS, Handlers, Processor, said_by
from sluicegate.processors.workflows.effects import do
from sluicegate.processors.workflows.state import (
    BEGUN,
    FORGET,
    RUN_STATE,
    Begun,
    Known,
    Obeyed,
    Returned,
    RunCard,
    RunTurn,
    known,
    opened,
    result_name,
)
from sluicegate.schemas.events import (
    Closed,
    Decision,
    Event,
    Granted,
    Refused,
    Resolution,
    Result,
    RunChanged,
    RunCommand,
    RunStarted,
    TimerFired,
    Trigger,
)
from sluicegate.schemas.files.faults import suggest
from sluicegate.schemas.files.names import misspelt_ids

RUN_ID_CHARS_MAX: Final = 64
"""Limited, because the ids of a run's jobs begin with it."""
PASSING: Final = ("intents_per_min_max", "in_flight_max", "open_requests_max", "stale")
"""Refusals that are not about the job itself: it is submitted again a little later."""
WORDS: Final[tuple[TimerWord, ...]] = ("timeout", "again", "wait")


def addressed(topic: str, event: Event) -> bool:
    """Of resolutions the engine reads only those of its own requests."""
    if topic == "approval.resolutions":
        return getattr(event, "origin", "workflows") == "workflows"
    return True


# --- what begins and steers a run


def on_trigger(turn: RunTurn, event: Trigger) -> None:
    """Begin a run, once, or refuse the trigger with the reason."""
    fault = _signer_fault(turn, event) or _trigger_fault(turn, event)
    if fault is not None:
        _refuse(turn, event, *fault)
        return
    now = known(turn)
    if now is not None and now.begun.trigger == event.payload:
        turn.note("trigger", "repeated: the run has already begun")
        return
    if turn.card.begun:
        message = f"run id `{event.run_id}` was already used; use a new id"
        _refuse(turn, event, "id_reused", message)
        return
    workflows, policy = turn.control.policy.workflows, turn.control.policy
    name = workflows.begun_by(event.trigger) or ""
    begun = Begun(
        workflow=name,
        documents=workflows.text(name),
        trigger=event.payload,
        agent_id=event.agent_id,
        at_ms=turn.at_ms,
        on_behalf_of=event.on_behalf_of,
        correlation_id=event.correlation_id,
    )
    definition = definition_of(begun.documents, name)
    turn.journal(
        RunStarted,
        run_id=event.run_id,
        workflow=name,
        trigger=event.trigger,
        agent_id=event.agent_id,
        definition_hash=workflows.digest(name),
        policy_snapshot=policy.snapshot_name,
        policy_digest=policy.snapshot_digest,
        steps=list(definition.steps),
        on_behalf_of=event.on_behalf_of,
        correlation_id=event.correlation_id,
    )
    turn.card.begun = True
    turn.put(BEGUN, begun)
    now = Known(turn, begun, new_run(definition))
    course = _course(now)
    course.begin()
    do(now, course)


def _course(now: Known) -> Course:
    return now.turn.control.read(Course, now.definition, now.run, now.values.names)


def _signer_fault(turn: RunTurn, event: Trigger) -> tuple[str, str] | None:
    checked = turn.checked()
    principal = checked.principal
    if checked.code is not None:
        return checked.code, checked.message
    if principal is None or principal.kind != "agent" or principal.id != event.agent_id:
        return "agent_mismatch", f"not signed by agent `{event.agent_id}`; write under your own id"
    if turn.key != event.run_id:
        return "misrouted", f"written under key `{turn.key}`; use the run id as key"
    scope = f"agent:{event.agent_id}"
    if scope in turn.control.state.pauses:  # other pauses only hold the run's actions
        return "paused", f"`{scope}` is paused; start the run again after it is resumed"
    return None


def _trigger_fault(turn: RunTurn, event: Trigger) -> tuple[str, str] | None:
    """What is wrong with a correctly signed trigger, or None."""
    control = turn.control
    if not 0 < len(event.run_id) <= RUN_ID_CHARS_MAX:
        return "malformed", f"a run id must have 1 to {RUN_ID_CHARS_MAX} characters"
    misspelt = misspelt_ids(event)
    if misspelt is not None:
        return "malformed", misspelt
    if event.tenant != control.tenant:
        return (
            "malformed",
            f"this is tenant `{control.tenant}`, not `{event.tenant[:80]}`; name the tenant you write to",
        )
    fault = seal_fault(event.payload, event.agent_id, event.run_id, control)
    if fault is not None:
        return "malformed", fault[1]
    if len(event.payload.content) > control.settings.payload_bytes_max:
        return (
            "payload_bytes_max",
            f"the payload has {len(event.payload.content)} bytes; send a reference to large data",
        )
    workflow = control.policy.workflows.begun_by(event.trigger)
    if workflow is None:
        triggers = control.policy.workflows.triggers
        said = f"no workflow has the trigger `{event.trigger[:80]}`"
        return (
            "unknown_trigger",
            f"{said}; {suggest(event.trigger, triggers) if triggers else 'publish a workflow first'}",
        )
    if not control.policy.workflows.may_begin(event.agent_id, workflow):
        return "not_permitted", f"`{event.agent_id}` may not start workflow `{workflow}`; its `agents` say who may"
    return control.read(payload_fault, turn, event)


def payload_fault(turn: RunTurn, event: Trigger) -> tuple[str, str] | None:
    """What is wrong with the payload of a trigger, or None."""
    try:
        payload = opened(turn, event.payload)
    except Unclear as problem:
        return (PAYLOAD_ERASED if str(problem) == ERASED else "malformed"), str(problem)
    return None if isinstance(payload, dict) else ("malformed", "the payload of a trigger must be a JSON object")


def on_command(turn: RunTurn, event: RunCommand) -> None:
    """Cancel, pause, resume or retry a run for an operator. The agent that began it may only cancel it."""
    checked, now = turn.checked(), known(turn)
    principal = checked.principal
    by = "" if principal is None else principal.key_id
    own = now is not None and by == f"agent/{now.begun.agent_id}" and event.word == "cancel"
    if checked.code is not None:
        _refuse(turn, event, checked.code, checked.message)
        return
    if principal is None or (principal.kind != "operator" and not own):
        message = "only an operator can do this; the agent that began the run can only cancel it"
        _refuse(turn, event, "wrong_signer", message)
        return
    if now is None or turn.key != event.run_id:
        _refuse(turn, event, "unknown_run", f"there is no run `{event.run_id[:80]}` here")
        return
    met = f"command/{by}/{event.command_id}"
    if turn.get(met, Obeyed) is not None:
        _refuse(turn, event, "repeated", f"command `{event.command_id[:80]}` was already carried out")
        return
    course = _course(now)
    reason = None if own else event.reason  # what an agent says is never our word
    fault = _steered(course, event, reason or f"cancelled by {by}")
    if fault is not None:
        _refuse(turn, event, "not_now", fault)
        return
    forget_at_ms = turn.at_ms + REMEMBERED_MS  # later copies are refused as stale
    turn.put(met, Obeyed(forget_at_ms))
    turn.retire(met, forget_at_ms)
    turn.journal(
        RunChanged,
        run_id=turn.key,
        workflow=now.begun.workflow,
        word=event.word,
        by=by,
        step=event.step,
        reason=reason,
    )
    do(now, course)


def _steered(course: Course, event: RunCommand, reason: str) -> str | None:
    """Carry out a command, or say why that is not possible now."""
    if event.word == "retry":
        return course.retry(event.step or "")
    if event.word == "cancel":
        done = course.cancel(reason)
    else:
        done = course.pause() if event.word == "pause" else course.resume()
    return None if done else f"`{event.word}` changes nothing: the run is over or already in that state"


def _refuse(turn: RunTurn, event: Trigger | RunCommand, code: str, message: str) -> None:
    checked = turn.checked()
    turn.refuse(
        agent_id=event.agent_id if isinstance(event, Trigger) else "",
        subject="trigger" if isinstance(event, Trigger) else "command",
        code=code,
        message=message,
        authenticated=checked.code is None,
        principal=None if checked.principal is None else checked.principal.key_id,
        run_id=event.run_id,
    )


# --- what comes back


def on_reply(turn: RunTurn, event: Decision | Granted | Closed | Refused | Result) -> None:
    """Pass on what gate or outputs say about one of the run's jobs."""
    now = known(turn)
    place = None if now is None else now.step_of(event.job_id)
    if now is None or place is None:
        turn.note("reply", "not about a current attempt", event.job_id)
        return
    course = _course(now)
    if not _REPLIES[type(event)](course, now, *place, event):
        turn.note("reply", f"`{type(event).__name__}` changes nothing", event.job_id)
    do(now, course)
    if not turn.journaled:
        turn.note("reply", f"`{type(event).__name__}`", event.job_id)


def _refused(course: Course, now: Known, name: str, attempt: int, event: Refused) -> bool:
    if event.code in PASSING:
        return course.postponed(name, attempt, event.message)
    return course.failed(name, attempt, "failed", f"refused as `{event.code}`: {event.message}")


def _decided(course: Course, now: Known, name: str, attempt: int, event: Decision) -> bool:
    if event.decision == "DENY":
        return course.failed(name, attempt, "denied", event.reason)
    now.turn.note("request", event.request_id or "", event.job_id)
    return True


def _returned(course: Course, now: Known, name: str, attempt: int, event: Result) -> bool:
    """Keep the result for later steps, unless the run no longer waits for it."""
    turn, entry = now.turn, result_name(name)
    before = turn.get(entry, Returned)
    turn.put(entry, Returned(event.job_id, event.output))
    if event.succeeded:
        taken = course.completed(name, attempt)
    else:
        taken = course.failed(name, attempt, "failed", event.reason or "the worker reported a failure", again=True)
    if not taken and before is None:
        turn.drop(entry)
    elif not taken and before is not None:
        turn.put(entry, before)
    return taken


def _closed(course: Course, now: Known, name: str, attempt: int, event: Closed) -> bool:
    """A job ended without a result. It may be tried again if it never ran or certainly failed."""
    if event.outcome == "succeeded":
        return False
    ends: dict[str, StepOutcome] = {"denied": "denied", "expired": "expired", "withdrawn": "withdrawn"}
    again = event.outcome in ("failed", "lapsed")
    reason = event.reason or f"the job ended as `{event.outcome}`"
    return course.failed(name, attempt, ends.get(event.outcome, "failed"), reason, again=again)


_REPLIES: Final[dict[type[Event], Callable[[Course, Known, str, int, Any], bool]]] = {
    Decision: _decided,
    Granted: lambda course, _now, name, attempt, _event: course.granted(name, attempt),
    Closed: _closed,
    Refused: _refused,
    Result: _returned,
}


def on_resolution(turn: RunTurn, event: Resolution) -> None:
    """People have decided one of the run's own requests."""
    now = known(turn)
    steps = {} if now is None else {RUN: now.run.clock} | {name: each.attempt for name, each in now.run.steps.items()}
    place = next((each for each in steps.items() if now and now.request_id(*each) == event.request_id), None)
    if now is None or place is None:
        turn.note("resolution", "not an open request")
        return
    course = _course(now)
    outcome: StepOutcome = "done" if event.outcome == "approved" else event.outcome
    last = event.verdicts[-1].reason if event.verdicts else None
    reason = last or ("nobody answered in time" if outcome == "expired" else said_by(event) or "")
    if not course.resolved(*place, outcome, reason, event.choice):
        turn.note("resolution", "no longer needed")
    do(now, course)


def on_timer(turn: RunTurn, event: TimerFired) -> None:
    """A timer has fired: of a step, of the run, or to delete the run's state."""
    now = known(turn)
    word, _, rest = event.timer_id.partition("/")
    number, _, name = rest.partition("/")
    if now is None:
        turn.note("timer", "not armed")
        return
    if word == FORGET:
        _forget(turn, now)
        return
    course = _course(now)
    what = next((each for each in WORDS if each == word), None)
    if what is None or not number.isdigit() or not course.fired(name, int(number), what):
        turn.note("timer", "not armed")
    do(now, course)
    if not turn.journaled:
        turn.note("timer", event.timer_id)


def _forget(turn: RunTurn, now: Known) -> None:
    """Delete the state of a finished run, once its id may be used again."""
    if now.run.outcome is None:
        turn.note("timer", "the run is still going on")
        return
    for name in now.definition.steps:
        turn.drop(result_name(name))
    turn.drop(BEGUN)
    turn.drop(RUN_STATE)
    turn.note("forgotten", "the idempotency window of the run is over")


HANDLERS: Final[Handlers[RunCard]] = {
    ("workflow.triggers", Trigger): on_trigger,
    ("workflow.triggers", RunCommand): on_command,
    **{("workflow.replies", kind): on_reply for kind in _REPLIES},
    ("approval.resolutions", Resolution): on_resolution,
    ("timer.fired.workflows", TimerFired): on_timer,
}
PROCESSOR: Final = Processor("workflows", "workflow.runs", RunCard, HANDLERS, addressed=addressed)
