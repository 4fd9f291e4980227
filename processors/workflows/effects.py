"""Carry out what a run wants: submit intents, ask people, set timers, and journal every step. Pure.

The intents of a run pass the gate like any other. People who decide about them see the whole chain: who began the run,
with which payload, and the reviewed result of each earlier step.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.policies.documents.definition import RUN, Step, Unclear
from sluicegate.policies.people.requests import Asked, RuleSaid, asking_rule, said_in
from sluicegate.policies.workflows.run import Act, AskPeople, Ended, Said, Wake, Withdraw
from sluicegate.processors.turn.requests import request_by, send_request, withdraw
from sluicegate.processors.turn.turn import ERASED
from sluicegate.processors.workflows.state import FORGET, Known, Returned, result_name
from sluicegate.schemas.errors import KeyErased, SealingError
from sluicegate.schemas.events import (
    Ask,
    Intent,
    RunEnded,
    Sealed,
    StepChanged,
    TimeoutWord,
    Withdrawal,
)
from sluicegate.schemas.ids import WORKFLOW, derived_id
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.payload import NONE, SALT_BYTES, job_hash

if TYPE_CHECKING:
    from sluicegate.policies.workflows.course import Course

CONTEXT_BYTES_MAX: Final = 100_000
"""How much of the earlier steps reviewers are shown."""
LAYER: Final = "workflow"
"""The layer of the rule in a run's own approval request."""
ENGINE_VERSION: Final = "1"
UNMADE: Final = "its input cannot be made: "
"""How the reason begins when an action fails because its input cannot be made."""


def do(now: Known, course: Course) -> None:
    """Carry out what the run wants done, in order, and write where it is."""
    while course.effects:
        effects, course.effects = course.effects, []
        for effect in effects:
            _EFFECTS[type(effect)](now, course, effect)
    now.save()


def _withdraw(now: Known, course: Course, effect: Withdraw) -> None:
    turn, reason = now.turn, now.run.reason
    if effect.asked:
        withdraw(turn, now.request_id(effect.step, effect.attempt), reason)
        return
    agent_id, job = _agent_of(now, effect.step), now.job_id(effect.step, effect.attempt)
    intent = Withdrawal(job_id=job, agent_id=agent_id, reason=reason or "the run goes on without it")
    turn.send("job.intents", agent_id, intent, derived_id("withdrawal", agent_id, job))


def _wake(now: Known, course: Course, effect: Wake) -> None:
    fire_at_ms = now.turn.at_ms + int(effect.sec * 1000)
    now.turn.arm(f"{effect.what}/{effect.attempt}/{effect.step}", fire_at_ms)


def _end(now: Known, course: Course, effect: Ended) -> None:
    now.turn.journal(
        RunEnded,
        run_id=now.turn.key,
        workflow=now.begun.workflow,
        outcome=effect.outcome,
        reason=effect.reason or None,
        output=_output(now),
        took_ms=now.turn.at_ms - now.begun.at_ms,
    )
    # The ids of its jobs are made of the run's id, so the run is kept for as long as the gate keeps them.
    now.turn.arm(f"{FORGET}/0/", now.turn.at_ms + now.turn.control.settings.idempotency_window_sec * 1000)


def _say(now: Known, course: Course, said: Said) -> None:
    step = now.definition.steps.get(said.step)
    acts = step is not None and step.topic
    asks = said.word == "requested" and step is not None and now.run.steps[said.step].carrier is None
    now.turn.journal(
        StepChanged,
        run_id=now.turn.key,
        workflow=now.begun.workflow,
        step=said.step,
        word=said.word,
        attempt=said.attempt,
        job_id=now.job_id(said.step, said.attempt) if acts else None,
        request_id=now.request_id(said.step, said.attempt) if asks and not acts else None,
        reason=said.reason,
        branch=said.branch,
    )


def _agent_of(now: Known, step: str) -> str:
    found = now.definition.steps.get(step)
    return WORKFLOW + (now.begun.workflow if found is None else found.workflow)


# --- intents


def _act(now: Known, course: Course, act: Act) -> None:
    """Submit one attempt of an action. The action fails if its input cannot be made."""
    turn, step = now.turn, now.definition.steps[act.step]
    agent_id, job = _agent_of(now, act.step), now.job_id(act.step, act.attempt)
    approval = None if act.approval is None else now.definition.steps[act.approval]
    try:
        sealed = turn.control.read(parts_of, now, step, agent_id, job, act.approval or act.step)
    except (Unclear, TypeError, ValueError) as problem:
        course.unmade(act.step, act.attempt, f"{UNMADE}{problem}")
        return
    intent = Intent(
        job_id=job,
        agent_id=agent_id,
        agent_version=ENGINE_VERSION,
        topic=step.topic,
        risk_tags=list(step.risk_tags),
        payload=sealed.payload,
        job_hash=sealed.job_hash,
        context=sealed.context,
        confidence=sealed.confidence,
        parents=_parents(now),
        run_id=turn.key,
        on_behalf_of=now.begun.on_behalf_of,
        ask=None if approval is None else _wanted(approval, step.retry.attempts),
        correlation_id=now.begun.correlation_id,
        tenant=turn.control.tenant,
        constraints=_json(dict(step.constraints)).decode() if step.constraints else "{}",
        began_by=now.begun.agent_id,
    )
    turn.send("job.intents", agent_id, intent, derived_id("intent", agent_id, job, intent.job_hash))


class Parts(msgspec.Struct, frozen=True):
    """The parts of an intent that are made from earlier results."""

    payload: Sealed
    context: Sealed | None
    job_hash: str
    confidence: float | None


def parts_of(now: Known, step: Step, agent_id: str, job: str, asked: str) -> Parts:
    """Payload and context of a job, sealed under its key. Raises Unclear if a value is missing or erased."""
    control, tags = now.turn.control, list(step.risk_tags)
    content, most = _json(now.values.payload(now.run, step)), control.settings.payload_bytes_max - SALT_BYTES
    if len(content) > most:
        raise Unclear(f"it would have {len(content)} bytes, limit {most}; use `input` to pass only what the step needs")
    names = now.values.names(now.run, step)
    confidence = None if step.confidence is None else float(step.confidence.value(names))
    key, key_id = control.agent_key(agent_id), job_key(control.tenant, agent_id, now.turn.at_ms, job).text
    salt, case = key.salt(job), f"{job}#context"
    try:
        return Parts(
            payload=control.keys.seal(content, salt, key_id, job),
            context=control.keys.seal(_chain(now, asked), key.salt(case), key_id, case),
            job_hash=job_hash(content, step.topic, agent_id, tags, salt),
            confidence=confidence,
        )
    except KeyErased:
        raise Unclear(ERASED) from None


def _wanted(approval: Step, attempts: int = 1) -> Ask:
    """The approval that the gate asks people for. It covers all attempts of the action."""
    silence: TimeoutWord = "escalate" if approval.on_timeout == "escalate" else "deny"
    timeout_sec = None if approval.timeout_sec is None else max(1, int(approval.timeout_sec))
    reason = approval.reason if attempts == 1 else f"{approval.reason} (up to {attempts} attempts if it fails)"
    return Ask(reason=reason, timeout_sec=timeout_sec, on_timeout=silence, approvals=approval.approvals)


def _parents(now: Known) -> list[str]:
    """The jobs of the finished steps."""
    found = [now.turn.get(result_name(name), Returned) for name in dict.fromkeys(now.run.finished)]
    return [each.job_id for each in found if each is not None]


def _chain(now: Known, step: str) -> bytes:
    """What reviewers see: who began the run, with which payload, and the result of each earlier step."""
    begun = now.begun
    before = []
    for name in dict.fromkeys(now.run.finished):
        try:
            result = now.values.result(now.run, name)
        except Unclear as problem:
            result = str(problem)
        before.append({"step": name, "result": result})
    try:
        began_with = now.values.trigger()
    except Unclear as problem:
        began_with = str(problem)
    chain: dict[str, Any] = {
        "workflow": begun.workflow,
        "run": now.turn.key,
        "step": step or begun.workflow,
        "began_by": begun.agent_id,
        "began_with": began_with,
        "steps_before": before,
    }
    content = _json(chain)
    if len(content) > CONTEXT_BYTES_MAX:
        for each in (*before, chain):
            name = "result" if "result" in each else "began_with"
            size = len(_json(each[name]))
            if size > CONTEXT_BYTES_MAX // (len(before) + 1):
                each[name] = f"left out, it has {size} bytes"
        content = _json(chain)
    return content


def _json(value: Any) -> bytes:
    """JSON with sorted keys, so that running a step again gives the same bytes."""
    return msgspec.json.encode(value, order="sorted")


# --- requests of the run's own


def _ask(now: Known, course: Course, ask: AskPeople) -> None:
    """Ask people in a request of the run's own, when no intent asks for the approval."""
    turn, policy = now.turn, now.turn.control.policy
    step, agent_id = now.definition.steps.get(ask.step), _agent_of(now, ask.step)
    topic = f"workflow.{now.begun.workflow}.{ask.step}" if ask.step != RUN else f"workflow.{now.begun.workflow}"
    request_id = now.request_id(ask.step, ask.attempt)
    try:
        payload, hashed_payload = turn.control.read(shown, now, ask.step, agent_id, topic, request_id)
    except KeyErased:
        course.resolved(ask.step, ask.attempt, "failed", ERASED)  # nobody could see what to decide about
        return
    rule = asking_rule(LAYER, ask.step or "run", ask.reason)
    action, asked = policy.action(topic), Asked(agent_id, topic, frozenset(), {})
    terms = policy.requests.terms([rule], action, asked, silence_approves=False, own={LAYER: _said_of(step)})
    beginner = turn.control.owner(now.begun.agent_id)
    request = request_by(
        turn,
        terms.timeout_sec or turn.control.settings.request_timeout_sec,
        request_id=request_id,
        kind="step",
        queue=terms.queue,
        tier=terms.tier,
        job_id=request_id,
        agent_id=agent_id,
        excluded=[] if beginner is None else [beginner],
        agent_version=ENGINE_VERSION,
        topic=topic,
        payload=payload,
        job_hash=hashed_payload,
        rules=[rule],
        reason=ask.reason,
        attempt=ask.attempt,
        parents=_parents(now),
        run_id=turn.key,
        on_behalf_of=now.begun.on_behalf_of,
        correlation_id=now.begun.correlation_id,
        choices=list(ask.choices),
        on_timeout=terms.on_timeout,
        thresholds=terms.thresholds,
    )
    send_request(turn, request)


def shown(now: Known, step: str, agent_id: str, topic: str, request_id: str) -> tuple[Sealed, str]:
    """The sealed payload of a run's own request, and its hash."""
    control = now.turn.control
    content, salt = _chain(now, step), control.agent_key(agent_id).salt(request_id)
    key_id = job_key(control.tenant, agent_id, now.turn.at_ms, request_id).text
    return control.keys.seal(content, salt, key_id, request_id), job_hash(content, topic, agent_id, [], salt)


def _said_of(step: Step | None) -> RuleSaid:
    """A step's own terms for its request. An action that took too long has none."""
    if step is None or step.topic:
        return RuleSaid(on_timeout="deny")
    return said_in(_wanted(step), by_policy=True)


def _output(now: Known) -> Sealed | None:
    last = now.values.last(now.run, None)
    return None if last is None or now.run.outcome != "completed" else now.turn.control.read(output_of, now, last)


def output_of(now: Known, last: str) -> Sealed | None:
    """What the run returns: the reviewed result of its last action, sealed under the key of its trigger."""
    trigger = now.begun.trigger
    try:
        content = _json(now.values.result(now.run, last))
        if len(content) > now.turn.control.settings.payload_bytes_max:
            return None  # `output` may repeat values; the result itself is in job.results
        key_id = "" if trigger.algorithm == NONE else trigger.key_id
        salt = now.turn.control.agent_key(_agent_of(now, last)).salt(f"{now.turn.key}#output")
        return now.turn.control.keys.seal(content, salt, key_id, f"{now.turn.key}#output")
    except (Unclear, SealingError):
        return None


_EFFECTS: Final[dict[type, Callable[[Known, Course, Any], None]]] = {
    Said: _say,
    Act: _act,
    AskPeople: _ask,
    Withdraw: _withdraw,
    Wake: _wake,
    Ended: _end,
}
