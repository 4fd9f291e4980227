"""Carry out what a run's state machine wants to do next. Pure.

The state machine only lists *effects*. `apply_effects` turns each of them into events:

    SubmitAction   an Intent for the gate
    OpenRequest    an ApprovalRequest for the desk
    Withdraw       a withdrawal of such an intent or request
    StartTimer     a TimerRequest
    StepEvent      StepChanged, in the run's journal
    EndRun         the run's output for review, and RunEnded (`returns.py`)

A run's intents pass the gate like any others. Their context shows reviewers the whole chain: who began the run, with
which payload, and the result of each earlier step.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.policies.documents.definition import WHOLE_RUN, ExpressionError, Step
from sluicegate.policies.output.redaction import REDACTED
from sluicegate.policies.parsing.json_paths import iter_strings
from sluicegate.policies.people.requests import AMOUNT, make_ask_rule
from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.policies.snapshot.workflow_approvers import LAYER, build_ask, describe_unlocked, resolve_step_terms
from sluicegate.policies.workflows.graph import find_unlocked_actions
from sluicegate.policies.workflows.run import EndRun, OpenRequest, StartTimer, StepEvent, SubmitAction, Withdraw
from sluicegate.processors.base.chains import Chain, compute_call_hash, relay_denial
from sluicegate.processors.base.context import ERASED_REASON, get_decider
from sluicegate.processors.base.requests import build_request, send_request, withdraw_request
from sluicegate.processors.workflows import unlocks
from sluicegate.processors.workflows.returns import LOST_RECORDS_WARNING, end_run
from sluicegate.processors.workflows.state import LoadedRun, StepResult, result_name, to_json
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.errors import KeyErased, SealingError
from sluicegate.schemas.events import (
    Ancestor,
    Ask,
    Closed,
    DenialChange,
    IdenticalCall,
    Intent,
    Resolution,
    Sealed,
    StepChanged,
    UnlockedAction,
    Withdrawal,
)
from sluicegate.schemas.ids import WORKFLOW, derive_id
from sluicegate.schemas.key_ids import job_key, parse_key_id
from sluicegate.schemas.payload import NONE, SALT_BYTES, job_hash
from sluicegate.schemas.session import Session
from sluicegate.streams.contract.topics import INTENTS

if TYPE_CHECKING:
    from sluicegate.policies.workflows.state_machine import RunStateMachine

CONTEXT_BYTES_MAX: Final = 100_000
"""If the context for reviewers is larger than this, its large values are left out."""
ENGINE_VERSION: Final = "1"
INPUT_ERROR_PREFIX: Final = "its input cannot be made: "
"""How the reason begins when an action fails because its input cannot be made."""


def apply_effects(loaded: LoadedRun, machine: RunStateMachine) -> None:
    """Carry out the run's pending effects in order, including any that they cause, and save the run."""
    while machine.effects:
        effects, machine.effects = machine.effects, []
        for effect in effects:
            _EFFECT_HANDLERS[type(effect)](loaded, machine, effect)
    loaded.save()


def _withdraw(loaded: LoadedRun, machine: RunStateMachine, effect: Withdraw) -> None:
    ctx, reason = loaded.ctx, loaded.run.reason
    if effect.is_request:
        withdraw_request(ctx, loaded.request_id(effect.step, effect.attempt), reason)
        return
    agent_id, job_id = _get_agent_id(loaded, effect.step), loaded.job_id(effect.step, effect.attempt)
    withdrawal = Withdrawal(job_id=job_id, agent_id=agent_id, reason=reason or "the run goes on without it")
    ctx.send(INTENTS, agent_id, withdrawal, derive_id("withdrawal", agent_id, job_id))


def _set_timer(loaded: LoadedRun, machine: RunStateMachine, effect: StartTimer) -> None:
    fire_at_ms = loaded.ctx.at_ms + int(effect.delay_sec * 1000)
    loaded.ctx.set_timer(f"{effect.kind}/{effect.attempt}/{effect.step}", fire_at_ms)


def _journal_step(loaded: LoadedRun, machine: RunStateMachine, change: StepEvent) -> None:
    step = loaded.definition.steps.get(change.step)
    if step is not None and (change.kind, step.on_timeout) == ("timed_out", "continue") and not step.topic:
        loaded.run.steps[step.name].is_approved = loaded.is_silence_enough
    is_action = step is not None and step.topic
    has_own_request = (
        change.kind == "requested" and step is not None and loaded.run.steps[change.step].requesting_action is None
    )
    loaded.ctx.journal(
        StepChanged,
        run_id=loaded.ctx.key,
        workflow=loaded.start.workflow,
        step=change.step,
        change=change.kind,
        attempt=change.attempt,
        job_id=loaded.job_id(change.step, change.attempt) if is_action else None,
        request_id=loaded.request_id(change.step, change.attempt) if has_own_request and not is_action else None,
        reason=change.reason,
        branch=change.branch,
        is_unclear=step is not None and loaded.run.steps[step.name].is_unclear,
    )


def _get_agent_id(loaded: LoadedRun, step: str) -> str:
    """Return the agent id under which a step acts: `workflow/` and the name of the workflow that defines the step."""
    step_definition = loaded.definition.steps.get(step)
    return WORKFLOW + (loaded.start.workflow if step_definition is None else step_definition.workflow)


def _build_key_id(loaded: LoadedRun, agent_id: str, job_id: str) -> str:
    """Return the key id for a job or an approval request of the run.

    Both contain a copy of the run's trigger. Their key therefore depends on the trigger's key,
    so that erasing the trigger also erases the copies.
    """
    ctx, trigger = loaded.ctx, loaded.start.trigger
    key_id = job_key(ctx.control.tenant, agent_id, ctx.at_ms, job_id)
    if trigger.algorithm == NONE:
        return key_id.text
    return msgspec.structs.replace(key_id, trigger=parse_key_id(trigger.key_id)).text


# --- intents


def _submit_action(loaded: LoadedRun, machine: RunStateMachine, act: SubmitAction) -> None:
    """Submit one attempt of an action. The action fails if its input cannot be made."""
    ctx, step = loaded.ctx, loaded.definition.steps[act.step]
    agent_id, job_id = _get_agent_id(loaded, act.step), loaded.job_id(act.step, act.attempt)
    approval = None if act.approval is None else loaded.definition.steps[act.approval]
    try:
        constraints = _merge_constraints(loaded, step)
        parts = ctx.control.read_sealed(build_intent_parts, loaded, step, agent_id, job_id, act.approval or act.step)
    except (ConstraintError, ExpressionError, TypeError, ValueError) as problem:
        machine.input_failed(act.step, act.attempt, f"{INPUT_ERROR_PREFIX}{problem}")
        return
    intent = Intent(
        job_id=job_id,
        agent_id=agent_id,
        agent_version=ENGINE_VERSION,
        topic=step.topic,
        risk_tags=_list_tags(loaded, step),
        payload=parts.payload,
        job_hash=parts.job_hash,
        context=parts.context,
        session=parts.session,
        confidence=parts.confidence,
        parents=_get_parent_jobs(loaded),
        run_id=ctx.key,
        on_behalf_of=loaded.start.on_behalf_of,
        user_source=loaded.start.user_source,
        ask=None if approval is None else _build_ask(loaded, approval, job_id, step.retry.attempts),
        correlation_id=loaded.start.correlation_id,
        tenant=ctx.control.tenant,
        constraints=to_json(constraints).decode(),
        ancestors=[*_get_chain(loaded, step).ancestors],
    )
    earlier, active = loaded.guards.list_given(step) or loaded.guards.list_owed(step), ctx.control.state.active
    intent.has_waited = bool(earlier) or (active is not None and active.appended_at_ms > loaded.start.at_ms)
    intent.ask = unlocks.add_owed_approvals(loaded, step, intent.ask)
    intent.earlier_approval = unlocks.describe_earlier_approval(loaded, step, intent.ask)
    if loaded.has_lost_records:  # it might undo a run that has completed, or take a second branch
        asked = intent.ask or Ask(reason=f"step `{act.step}`")
        intent.ask = msgspec.structs.replace(asked, reason=f"{asked.reason}: {LOST_RECORDS_WARNING}")
    ctx.send(INTENTS, agent_id, intent, derive_id("intent", agent_id, job_id, intent.job_hash))


def _list_tags(loaded: LoadedRun, step: Step) -> list[str]:
    """Return a step's risk tags, and those tags of its run's incoming message that the policy tests on its topic."""
    inherited = loaded.ctx.control.policy.list_message_tags(step.topic).intersection(loaded.start.message_tags)
    return [*step.risk_tags, *sorted(inherited.difference(step.risk_tags))]


def _merge_constraints(loaded: LoadedRun, step: Step) -> dict[str, Any]:
    """Return a step's constraints, tightened by those of the job that has started the run. Raises ConstraintError."""
    inherited = {} if loaded.start.job is None else msgspec.json.decode(loaded.start.job.constraints)
    own = dict(step.constraints)
    return dict(loaded.ctx.control.policy.merge_constraints(own, inherited)) if inherited else own


class IntentParts(msgspec.Struct, frozen=True):
    """The parts of an intent that are made from earlier results."""

    payload: Sealed
    context: Sealed | None
    job_hash: str
    confidence: float | None
    session: Sealed | None


def build_intent_parts(loaded: LoadedRun, step: Step, agent_id: str, job_id: str, context_step: str) -> IntentParts:
    """Build a job's payload and context, sealed under its key.

    Raises ExpressionError if a value is missing, redacted or erased.
    """
    control, tags = loaded.ctx.control, _list_tags(loaded, step)
    payload = loaded.values.build_payload(loaded.run, step)
    if any(REDACTED in text for _, text in iter_strings(payload)):  # the starter may pass on what was hidden from it
        raise ExpressionError(f"it has `{REDACTED}` in place of a value; start the run with the real value")
    content = to_json(payload)
    cap = control.settings.payload_bytes_max - SALT_BYTES
    if len(content) > cap:
        raise ExpressionError(
            f"it would have {len(content)} bytes, limit {cap}; use `input` to pass only what the step needs"
        )
    names = loaded.values.build_names(loaded.run, step)
    confidence = None if step.confidence is None else float(step.confidence.value(names))
    key = control.agent_key(agent_id)
    key_id = _build_key_id(loaded, agent_id, job_id)
    salt = key.salt(job_id)
    context_id, session_id = f"{job_id}#context", f"{job_id}#session"
    try:
        message = _open_message(loaded) if control.policy.list_message_tags(step.topic) else None
        return IntentParts(
            payload=control.keys.seal(content, salt, key_id, job_id),
            context=control.keys.seal(_build_context(loaded, context_step), key.salt(context_id), key_id, context_id),
            job_hash=job_hash(content, step.topic, agent_id, tags, salt),
            confidence=confidence,
            session=None if message is None else control.keys.seal(message, key.salt(session_id), key_id, session_id),
        )
    except KeyErased:
        raise ExpressionError(ERASED_REASON) from None


def _open_message(loaded: LoadedRun) -> bytes | None:
    """Return the user's message as the session of a step, without the caller's folders. Raises KeyErased."""
    if loaded.start.session is None:
        return None
    try:
        session = from_json(loaded.ctx.control.keys.open(loaded.start.session)[0], Session)
    except KeyErased:
        raise
    except (SealingError, msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None  # the gate reads no message from such a session either
    return msgspec.json.encode(Session(request=session.request, signed_request=session.signed_request))


def _get_chain(loaded: LoadedRun, step: Step | None) -> Chain:
    """Return who has handed a step on: the run's starter, the workflows around the step, and the trigger's parents."""
    start = loaded.start
    verified = [
        Ancestor(agent_id=start.agent_id, is_verified=True, correlation_id=start.correlation_id, **copy_user(start))
    ]
    while step is not None and step.parent is not None:
        step = loaded.definition.steps[step.parent]
        verified.append(Ancestor(agent_id=WORKFLOW + step.workflow, is_verified=True))
    return Chain((*verified, *start.ancestors))


def _build_ask(loaded: LoadedRun, step: Step | None, carrier_id: str, attempts: int = 1) -> Ask:
    """Return the terms on which people are asked about a step, in the job or request with the id ``carrier_id``."""
    ask = Ask(reason="", on_timeout="deny")
    if step is None:  # whether the whole run may take longer
        return ask
    if not step.topic:
        ask = build_ask(loaded.definition, step, attempts)
    ask.unlocks = loaded.ctx.control.read_sealed(list_unlocked, loaded, step, ask, carrier_id)
    unlocks.remember_unlocks(loaded, step, ask.unlocks)
    return ask


def list_unlocked(loaded: LoadedRun, step: Step, ask: Ask, carrier_id: str) -> list[UnlockedAction]:
    """Return the people of each action that an answer about a step unlocks. `verify` needs ``carrier_id``."""
    steps, run, policy = loaded.definition.steps, loaded.run, loaded.ctx.control.policy
    waiting = (steps[name] for name in find_unlocked_actions(steps, step.name) if run.steps[name].phase == "waiting")
    unlocked = []
    for action in waiting:
        payload = loaded.values.predict_payload(run, action)
        unlocked.append(describe_unlocked(policy, ask, action, payload))
        unlocked[-1].has_amount = AMOUNT in policy.get_action(action.topic).fact_names
        if payload is not None:
            unlocked[-1].call_hash = compute_call_hash(
                loaded.ctx, loaded.start.agent_id, action.topic, msgspec.json.decode(to_json(payload))
            )
    return unlocked


def _get_parent_jobs(loaded: LoadedRun) -> list[str]:
    """Return the job ids of the finished steps."""
    results = [loaded.ctx.get(result_name(name), StepResult) for name in dict.fromkeys(loaded.run.finished)]
    return [result.job_id for result in results if result is not None]


def _build_context(loaded: LoadedRun, step: str) -> bytes:
    """Build what reviewers see: who began the run, with which payload, and the result of each earlier step."""
    start = loaded.start
    earlier_steps = []
    for name in dict.fromkeys(loaded.run.finished):
        try:
            result = loaded.values.get_result(loaded.run, name)
        except ExpressionError as problem:
            result = str(problem)
        earlier_steps.append({"step": name, "result": result})
    try:
        began_with = loaded.values.get_trigger()
    except ExpressionError as problem:
        began_with = str(problem)
    chain: dict[str, Any] = {
        "workflow": start.workflow,
        "run": loaded.ctx.key,
        "step": step or start.workflow,
        "began_by": start.agent_id,
        "began_with": began_with,
        "steps_before": earlier_steps,
    }
    content = to_json(chain)
    if len(content) > CONTEXT_BYTES_MAX:
        # The trigger and each result get an equal share of the space. A larger value is replaced by a note.
        for section in (*earlier_steps, chain):
            name = "result" if "result" in section else "began_with"
            size = len(to_json(section[name]))
            if size > CONTEXT_BYTES_MAX // (len(earlier_steps) + 1):
                section[name] = f"left out, it has {size} bytes"
        content = to_json(chain)
    return content


# --- the run's own approval requests


def _request_approval(loaded: LoadedRun, machine: RunStateMachine, ask: OpenRequest) -> None:
    """Open the run's own approval request, for an approval that no intent asks for."""
    ctx, policy = loaded.ctx, loaded.ctx.control.policy
    step = loaded.definition.steps.get(ask.step)
    agent_id = _get_agent_id(loaded, ask.step)
    topic = f"workflow.{loaded.start.workflow}"
    if ask.step != WHOLE_RUN:
        topic += f".{ask.step}"
    request_id = loaded.request_id(ask.step, ask.attempt)
    try:
        payload, hashed_payload = ctx.control.read_sealed(
            seal_request_payload, loaded, ask.step, agent_id, topic, request_id
        )
    except KeyErased:
        machine.resolved(ask.step, ask.attempt, "failed", ERASED_REASON)  # reviewers could not read the request
        return
    rule = make_ask_rule(LAYER, ask.step or "run", ask.reason, topic)
    step_ask = _build_ask(loaded, step, request_id)
    terms = resolve_step_terms(policy, agent_id, topic, rule, step_ask)
    request = build_request(
        ctx,
        terms.timeout_sec or ctx.control.settings.request_timeout_sec,
        request_id=request_id,
        kind="step",
        queue=terms.queue,
        tier=terms.tier,
        job_id=request_id,
        agent_id=agent_id,
        chain=_get_chain(loaded, step),
        unlocks=step_ask.unlocks,
        separate_step=step_ask.separate_step,
        agent_version=ENGINE_VERSION,
        topic=topic,
        payload=payload,
        job_hash=hashed_payload,
        rules=[rule],
        reason=ask.reason,
        attempt=ask.attempt,
        parents=_get_parent_jobs(loaded),
        run_id=ctx.key,
        on_behalf_of=loaded.start.on_behalf_of,
        user_source=loaded.start.user_source,
        correlation_id=loaded.start.correlation_id,
        choices=list(ask.choices),
        on_timeout=terms.on_timeout,
        thresholds=terms.thresholds,
        counts_working_hours=terms.counts_working_hours,
    )
    send_request(ctx, request)


def report_denial(loaded: LoadedRun, step: str, event: Resolution | Closed) -> None:
    """Let a step's denial stand against the calls that it unlocks, and end the permits of the run's conversation."""
    ancestors = _get_chain(loaded, None).ancestors
    denied = IdenticalCall(
        request_id=event.request_id or "",
        job_id=event.job_id,
        at_ms=loaded.ctx.at_ms,
        outcome="denied",
        by=event.by if isinstance(event, Closed) else get_decider(event),
        queues=unlocks.list_queues(loaded, step),
    )
    for call_hash in unlocks.list_call_hashes(loaded, step) or [""]:
        change = DenialChange(starter=ancestors[0], call_hash=call_hash, denied=denied)
        relay_denial(loaded.ctx, _get_agent_id(loaded, step), "", ancestors, change)


def seal_request_payload(
    loaded: LoadedRun, step: str, agent_id: str, topic: str, request_id: str
) -> tuple[Sealed, str]:
    """Return the sealed payload of a run's own approval request, and its hash."""
    control = loaded.ctx.control
    content = _build_context(loaded, step)
    salt = control.agent_key(agent_id).salt(request_id)
    key_id = _build_key_id(loaded, agent_id, request_id)
    return control.keys.seal(content, salt, key_id, request_id), job_hash(content, topic, agent_id, [], salt)


_EFFECT_HANDLERS: Final[dict[type, Callable[[LoadedRun, RunStateMachine, Any], None]]] = {
    StepEvent: _journal_step,
    SubmitAction: _submit_action,
    OpenRequest: _request_approval,
    Withdraw: _withdraw,
    StartTimer: _set_timer,
    EndRun: lambda loaded, _machine, effect: end_run(loaded, effect),
}
