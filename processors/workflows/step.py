"""The workflow engine's step: a trigger begins a run, and each of the run's actions becomes an intent. Pure.

Every handler loads the run, tells its state machine (`policies.workflows`) what has happened, and lets `effects.py`
carry out what follows. For a workflow with two actions:

    input                         what the engine writes
    Trigger                       RunStarted, and an Intent for the first action
    Result of the first action    an Intent for the second action
    Result of the second action   RunOutput, for output review
    RunOutputReviewed             RunEnded

An agent's job can start a run in place of a trigger (`calls.py`).

The engine never runs an action itself. The gate judges a run's intents like those of any agent, so a workflow cannot
get around the policy.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import msgspec

from sluicegate.files.faults import suggest
from sluicegate.files.names import check_ids
from sluicegate.policies.documents.definition import WHOLE_RUN, ExpressionError
from sluicegate.policies.workflows.library import load_definition
from sluicegate.policies.workflows.run import StepOutcome, TimerKind, new_run
from sluicegate.policies.workflows.state_machine import RunStateMachine
from sluicegate.processors.base.chains import NO_ANSWER_REASON, Inquiry, build_chain
from sluicegate.processors.base.context import (
    BUG_CODES,
    ENTRY_RETENTION_MS,
    ERASED_REASON,
    PAYLOAD_ERASED,
    Handlers,
    Processor,
    get_decider,
)
from sluicegate.processors.gate.limits import check_envelope
from sluicegate.processors.outputs.state import BREACH
from sluicegate.processors.workflows import calls, returns
from sluicegate.processors.workflows.effects import apply_effects, report_denial
from sluicegate.processors.workflows.parents import PARENTS_TIMER, PENDING_ENTRY, PendingTrigger, ask_about_parents
from sluicegate.processors.workflows.state import (
    CLEANUP_TIMER,
    RUN_ENTRY,
    START_ENTRY,
    CallingJob,
    ExecutedCommand,
    LoadedRun,
    RunContext,
    RunStart,
    RunState,
    StepResult,
    load_run,
    open_json,
    result_name,
)
from sluicegate.processors.workflows.unlocks import list_call_hashes, unlocks_name, update_queues
from sluicegate.schemas.end_users import get_user
from sluicegate.schemas.events import (
    Ancestor,
    AttemptEnded,
    Closed,
    Decision,
    Event,
    Granted,
    GrantWithdrawn,
    Quarantined,
    Refused,
    Relayed,
    Resolution,
    Result,
    RunChanged,
    RunCommand,
    RunGranted,
    RunOutputReviewed,
    RunStarted,
    Sealed,
    TimerFired,
    Trigger,
)
from sluicegate.schemas.ids import CALLED_RUN
from sluicegate.streams.contract.topics import RESOLUTIONS, RUNS, TRIGGERS, WORKFLOW_REPLIES, WORKFLOWS_TIMERS
from sluicegate.streams.keys.identity import SignatureCheck

RUN_ID_CHARS_MAX: Final = 64
"""The longest run id. It is short because the ids of the run's jobs begin with it."""
TRANSIENT_CODES: Final = ("intents_per_min_max", "in_flight_max", "open_requests_max", "stale")
"""The codes of refusals that are not about the job itself. The job is submitted again a little later."""
TIMER_KINDS: Final[tuple[TimerKind, ...]] = ("timeout", "retry", "wait")


def accepts(topic: str, event: Event) -> bool:
    """Accept every input except the resolutions of other processors' requests."""
    if topic == RESOLUTIONS:
        return getattr(event, "origin", "workflows") == "workflows"
    return True


# --- triggers and commands


def on_trigger(ctx: RunContext, event: Trigger) -> None:
    """Begin a run, once, or refuse the trigger with the reason."""
    fault = _check_signer(ctx, event) or _check_trigger(ctx, event)
    if fault is not None:
        _refuse(ctx, event, *fault)
        return
    loaded = load_run(ctx)
    if loaded is not None and loaded.start.trigger == event.payload and get_user(loaded.start) == get_user(event):
        ctx.note("trigger", "repeated: the run has already begun")
        return
    pending = ctx.get(PENDING_ENTRY, PendingTrigger)
    if pending is not None and pending.trigger == event:
        ctx.note("trigger", "repeated: its parents are being looked up")
        return
    if ctx.state.begun or pending is not None:
        message = f"run id `{event.run_id}` was already used; use a new id"
        _refuse(ctx, event, "id_reused", message)
        return
    if event.parents:
        _follow_parents(ctx, PendingTrigger(event, build_chain((), event.parents), Inquiry()))
    else:
        _begin_run(ctx, event, ())


def _follow_parents(ctx: RunContext, pending: PendingTrigger) -> None:
    """Ask about the parents that are still unknown, or else begin the run."""
    parents_by_agent = pending.inquiry.plan_round(ctx.control.policy, pending.chain)
    if isinstance(parents_by_agent, str):
        _drop_trigger(ctx, pending, "unknown_parent", parents_by_agent)
    elif parents_by_agent:
        ask_about_parents(ctx, pending, parents_by_agent)
    elif (fault := _check_trigger(ctx, pending.trigger)) is not None:  # the policy may have changed meanwhile
        _drop_trigger(ctx, pending, *fault)
    else:
        ctx.delete(PENDING_ENTRY)
        _begin_run(ctx, pending.trigger, pending.chain.ancestors)


def on_relayed(ctx: RunContext, event: Relayed) -> None:
    """Take the gate's answer about the parents of a trigger."""
    pending = ctx.get(PENDING_ENTRY, PendingTrigger)
    if pending is None or event.answer is None or not pending.inquiry.accept(event.answer):
        ctx.note("chain", "nothing waits for this answer")
    elif pending.inquiry.awaited:
        ctx.note("chain", "more answers are needed")
        ctx.put(PENDING_ENTRY, pending)
    else:
        pending.chain = pending.inquiry.extend(pending.chain)
        _follow_parents(ctx, pending)


def _drop_trigger(ctx: RunContext, pending: PendingTrigger, code: str, message: str) -> None:
    agent_id = pending.trigger.agent_id
    ctx.delete(PENDING_ENTRY)
    ctx.refuse(
        agent_id=agent_id,
        subject="trigger",
        code=code,
        message=message,
        authenticated=True,
        principal=f"agent/{agent_id}",
        run_id=ctx.key,
    )


def _begin_run(ctx: RunContext, event: Trigger | RunGranted, ancestors: tuple[Ancestor, ...]) -> None:
    workflows, policy = ctx.control.policy.workflows, ctx.control.policy
    job: CallingJob | None = None
    if isinstance(event, Trigger):
        name = workflows.find_by_trigger(event.trigger) or ""
    else:
        name, job = workflows.topics[event.topic], calls.to_calling_job(event)
        calls.set_renewal_timer(ctx)
    start = RunStart(
        workflow=name,
        documents=workflows.to_json(name),
        trigger=event.payload,
        agent_id=event.agent_id,
        at_ms=ctx.at_ms,
        ancestors=ancestors,
        on_behalf_of=event.on_behalf_of,
        user_source=event.user_source,
        correlation_id=event.correlation_id,
        job=job,
        session=None if isinstance(event, Trigger) else event.session,
        message_tags=() if isinstance(event, Trigger) else tuple(event.message_tags),
    )
    definition = load_definition(start.documents, name)
    ctx.journal(
        RunStarted,
        run_id=ctx.key,
        workflow=name,
        trigger=definition.trigger,
        calling_job_id=None if job is None else job.job_id,
        agent_id=event.agent_id,
        definition_hash=workflows.compute_digest(name),
        policy_snapshot=policy.snapshot_name,
        policy_digest=policy.snapshot_digest,
        steps=list(definition.steps),
        on_behalf_of=event.on_behalf_of,
        user_source=event.user_source,
        correlation_id=event.correlation_id,
    )
    ctx.state.begun = True
    ctx.put(START_ENTRY, start)
    loaded = LoadedRun(ctx, start, new_run(definition))
    machine = _build_state_machine(loaded)
    machine.begin()
    apply_effects(loaded, machine)


def _build_state_machine(loaded: LoadedRun) -> RunStateMachine:
    """Build the run's state machine. This goes through `read_sealed`, because conditions read encrypted results."""
    return loaded.ctx.control.read_sealed(RunStateMachine, loaded.definition, loaded.run, loaded.values.build_names)


def _verify_input(ctx: RunContext, event: Trigger | RunCommand) -> SignatureCheck:
    """Verify an input's signatures. A run's jobs inherit its user, so only the agent API may vouch for that user."""
    return ctx.verify_input(needs_countersignature=isinstance(event, Trigger) and get_user(event).is_authenticated)


def _check_signer(ctx: RunContext, event: Trigger) -> tuple[str, str] | None:
    """Return (code, message) if a trigger is not signed by its agent, is misrouted, or its agent is paused."""
    checked = _verify_input(ctx, event)
    principal = checked.principal
    if checked.code is not None:
        return checked.code, checked.message
    if principal is None or principal.kind != "agent" or principal.id != event.agent_id:
        return "agent_mismatch", f"not signed by agent `{event.agent_id}`; write under your own id"
    if ctx.key != event.run_id:
        return "misrouted", f"written under key `{ctx.key}`; use the run id as key"
    scope = f"agent:{event.agent_id}"
    if scope in ctx.control.state.pauses:  # other pauses only hold the run's actions
        return "paused", f"`{scope}` is paused; start the run again after it is resumed"
    return None


def _check_trigger(ctx: RunContext, event: Trigger) -> tuple[str, str] | None:
    """Return (code, message) if a correctly signed trigger is invalid, else None."""
    control = ctx.control
    if not 0 < len(event.run_id) <= RUN_ID_CHARS_MAX:
        return "malformed", f"a run id must have 1 to {RUN_ID_CHARS_MAX} characters"
    if event.run_id.startswith(CALLED_RUN):
        return "malformed", f"run ids that begin with `{CALLED_RUN}` are reserved; use another id"
    misspelt = check_ids(event)
    if misspelt is not None:
        return "malformed", misspelt
    if event.tenant != control.tenant:
        return (
            "malformed",
            f"this is tenant `{control.tenant}`, not `{event.tenant[:80]}`; name the tenant you write to",
        )
    fault = check_envelope(event.payload, event.agent_id, event.run_id, control)
    if fault is not None:
        return "malformed", fault[1]
    if len(event.payload.content) > control.settings.payload_bytes_max:
        return (
            "payload_bytes_max",
            f"the payload has {len(event.payload.content)} bytes; send a reference to large data",
        )
    workflow = control.policy.workflows.find_by_trigger(event.trigger)
    if workflow is None:
        triggers = control.policy.workflows.triggers
        message = f"no workflow has the trigger `{event.trigger[:80]}`"
        advice = suggest(event.trigger, triggers) if triggers else "publish a workflow first"
        return "unknown_trigger", f"{message}; {advice}"
    if not control.policy.workflows.can_start(event.agent_id, workflow):
        return "not_permitted", f"`{event.agent_id}` may not start workflow `{workflow}`; its `agents` say who may"
    return control.read_sealed(check_trigger_payload, ctx, event.payload)


def check_trigger_payload(ctx: RunContext, sealed: Sealed) -> tuple[str, str] | None:
    """Return (code, message) if the payload of a trigger is invalid, else None."""
    try:
        payload = open_json(ctx, sealed)
    except ExpressionError as problem:
        return (PAYLOAD_ERASED if str(problem) == ERASED_REASON else "malformed"), str(problem)
    return None if isinstance(payload, dict) else ("malformed", "the payload of a trigger must be a JSON object")


def on_command(ctx: RunContext, event: RunCommand) -> None:
    """Cancel, pause, resume or retry a run for an operator. The agent that began it may only cancel it."""
    checked = ctx.verify_input()
    loaded = load_run(ctx)
    principal = checked.principal
    by = "" if principal is None else principal.key_id
    pending = ctx.get(PENDING_ENTRY, PendingTrigger)
    trigger = None if pending is None else pending.trigger
    start = trigger if loaded is None else loaded.start
    is_own_cancel = start is not None and by == f"agent/{start.agent_id}" and event.action == "cancel"
    if checked.code is not None:
        _refuse(ctx, event, checked.code, checked.message)
        return
    if principal is None or (principal.kind != "operator" and not is_own_cancel):
        message = "only an operator can do this; the agent that began the run can only cancel it"
        _refuse(ctx, event, "wrong_signer", message)
        return
    if pending is not None and (event.run_id, event.action) == (ctx.key, "cancel"):
        _drop_trigger(ctx, pending, "not_now", f"cancelled by {by} before it began")
        return
    if loaded is None or ctx.key != event.run_id:
        _refuse(ctx, event, "unknown_run", f"there is no run `{event.run_id[:80]}` here")
        return
    command_entry = f"command/{by}/{event.command_id}"
    if ctx.get(command_entry, ExecutedCommand) is not None:
        _refuse(ctx, event, "repeated", f"command `{event.command_id[:80]}` was already carried out")
        return
    if event.action == "retry" and loaded.start.job is not None:
        _refuse(ctx, event, "not_now", "the agent that called this run has its result; let it call the tool again")
        return
    machine = _build_state_machine(loaded)
    reason = None if is_own_cancel else event.reason  # an agent's text is never used as a reason
    fault = _apply_command(machine, event, reason or f"cancelled by {by}")
    if fault is not None:
        _refuse(ctx, event, "not_now", fault)
        return
    forget_at_ms = ctx.at_ms + ENTRY_RETENTION_MS  # later replays are refused as stale
    ctx.put(command_entry, ExecutedCommand(forget_at_ms))
    ctx.schedule_deletion(command_entry, forget_at_ms)
    ctx.journal(
        RunChanged,
        run_id=ctx.key,
        workflow=loaded.start.workflow,
        action=event.action,
        by=by,
        step=event.step,
        reason=reason,
    )
    apply_effects(loaded, machine)


def _apply_command(machine: RunStateMachine, event: RunCommand, reason: str) -> str | None:
    """Carry out a command, or say why that is not possible now."""
    if event.action == "retry":
        return machine.retry(event.step or "")
    if event.action == "cancel":
        done = machine.cancel(reason)
    elif event.action == "pause":
        done = machine.pause()
    else:
        done = machine.resume()
    return None if done else f"`{event.action}` changes nothing: the run is over or already in that state"


def _refuse(ctx: RunContext, event: Trigger | RunCommand, code: str, message: str) -> None:
    checked = _verify_input(ctx, event)
    ctx.refuse(
        agent_id=event.agent_id if isinstance(event, Trigger) else "",
        subject="trigger" if isinstance(event, Trigger) else "command",
        code=code,
        message=message,
        authenticated=checked.code is None,
        principal=None if checked.principal is None else checked.principal.key_id,
        run_id=event.run_id,
    )


# --- runs that an agent has called as a tool


def on_run_granted(ctx: RunContext, event: RunGranted) -> None:
    """Begin the run of a granted job, once, or end that job as not run."""
    if not calls.is_signed_by_gate(ctx):
        ctx.refuse(subject="grant", code="wrong_signer", message="not signed by the gate", incident=True)
    elif ctx.state.begun:
        ctx.note("grant", "repeated: the run has already begun")
    elif not ctx.control.policy.can_call_workflow(event.agent_id, event.topic):
        _refuse_job(ctx, event, "not_permitted", "the policy has changed, so this agent cannot start this workflow")
    elif (fault := ctx.control.read_sealed(check_trigger_payload, ctx, event.payload)) is not None:
        _refuse_job(ctx, event, *fault)
    else:
        _begin_run(ctx, event, tuple(event.ancestors))


def _refuse_job(ctx: RunContext, event: RunGranted, code: str, message: str) -> None:
    ctx.state.begun = True  # the job has ended, so a replay of its grant must not start the run later
    ctx.refuse(agent_id=event.agent_id, subject="trigger", code=code, message=message, run_id=ctx.key)
    returns.send_not_run(ctx, event.agent_id, calls.to_calling_job(event), event.payload, message)


def on_grant_withdrawn(ctx: RunContext, event: GrantWithdrawn) -> None:
    """Cancel a run whose caller has given up, unless one of its steps is with a worker.

    A client that times out cancels its call too, and then repeats it. As with any tool, work that has started therefore
    goes on, so that the repeated call gets its result.
    """
    loaded = load_run(ctx)
    if not calls.is_signed_by_gate(ctx):
        ctx.refuse(subject="withdrawal", code="wrong_signer", message="not signed by the gate", incident=True)
        return
    if loaded is None or calls.has_step_with_worker(loaded.run):
        ctx.note("withdrawal", "too late: a step has its grant, or the run is over")
        return
    machine, by = _build_state_machine(loaded), f"agent/{event.agent_id}"
    if not machine.cancel(f"cancelled by {by}"):
        ctx.note("withdrawal", "too late: the run is ending")
        return
    ctx.journal(RunChanged, run_id=ctx.key, workflow=loaded.start.workflow, action="cancel", by=by)
    apply_effects(loaded, machine)


# --- replies, resolutions and timers


def on_output_reviewed(ctx: RunContext, event: RunOutputReviewed) -> None:
    """End a run that a trigger has started, now that review has decided about its output."""
    loaded = load_run(ctx)
    if loaded is None or not loaded.run.awaits_review:
        ctx.note("reply", "the run does not wait for a review")
        return
    returns.record_end(loaded, event)
    loaded.save()


def on_reply(
    ctx: RunContext, event: Decision | Granted | AttemptEnded | Closed | Refused | Quarantined | Result
) -> None:
    """Pass an event from gate or outputs about one of the run's jobs to the run."""
    loaded = load_run(ctx)
    step_attempt = None if loaded is None else loaded.find_step(event.job_id)
    if loaded is None or step_attempt is None:
        ctx.note("reply", "not about a current attempt", event.job_id)
        return
    machine = _build_state_machine(loaded)
    if not _REPLY_HANDLERS[type(event)](machine, loaded, *step_attempt, event):
        ctx.note("reply", f"`{type(event).__name__}` changes nothing", event.job_id)
    apply_effects(loaded, machine)
    if not ctx.journal_count:
        ctx.note("reply", f"`{type(event).__name__}`", event.job_id)


def _on_refused(machine: RunStateMachine, loaded: LoadedRun, name: str, attempt: int, event: Refused) -> bool:
    if event.code in TRANSIENT_CODES:
        return machine.postponed(name, attempt, event.message)
    return machine.failed(name, attempt, "failed", f"refused as `{event.code}`: {event.message}")


def _on_decision(machine: RunStateMachine, loaded: LoadedRun, name: str, attempt: int, event: Decision) -> bool:
    loaded.run.steps[name].message = event.message
    if event.decision == "DENY":
        return machine.failed(name, attempt, "denied", event.reason)
    loaded.ctx.note("request", event.request_id or "", event.job_id)
    return True


def _on_granted(machine: RunStateMachine, loaded: LoadedRun, name: str, attempt: int, event: Granted) -> bool:
    state = loaded.run.steps[name]
    if state.approval is not None and event.queue is not None:
        update_queues(loaded, state.approval, [event.queue], {})
    state.is_corrected, state.granted_attempt, state.queue = event.is_corrected, attempt, event.queue
    return machine.granted(name, attempt)


def _on_result(machine: RunStateMachine, loaded: LoadedRun, name: str, attempt: int, event: Result) -> bool:
    """Keep the result for later steps, unless the run no longer waits for it."""
    ctx, entry_name = loaded.ctx, result_name(name)
    previous = ctx.get(entry_name, StepResult)
    # An output that is too large for the log was reviewed by its worker, which may have redacted it.
    output = event.output if event.output_safety_decision == "ALLOW" else None
    # The result is stored first, because the state machine may read it to choose the next step.
    ctx.put(entry_name, StepResult(event.job_id, output))
    if event.succeeded:
        is_accepted = machine.completed(name, attempt)
    else:
        is_accepted = machine.failed(
            name,
            attempt,
            "failed",
            event.reason or "the worker reported a failure",
            can_retry=event.rule != BREACH and _is_repeat_safe(loaded, name),
        )
    if not is_accepted and previous is None:
        ctx.delete(entry_name)
    elif not is_accepted and previous is not None:
        ctx.put(entry_name, previous)
    return is_accepted


def _on_closed(machine: RunStateMachine, loaded: LoadedRun, name: str, attempt: int, event: Closed) -> bool:
    """Handle a job that ended without a result. It may be retried only if no worker has started it.

    Such a job fails only by exceeding a limit, and the next attempt would exceed the same one.
    """
    if event.outcome == "succeeded":
        return False
    if event.outcome == "unknown":
        machine.lost(name, attempt)
    approval, is_by_person = loaded.run.steps[name].approval, (event.by or "").startswith("person/")
    if event.outcome == "denied" and is_by_person and approval is not None and list_call_hashes(loaded, approval):
        report_denial(loaded, approval, event)
    loaded.is_silence_enough = event.is_silence_enough
    step_outcomes: dict[str, StepOutcome] = {"denied": "denied", "expired": "expired", "withdrawn": "withdrawn"}
    can_retry = event.outcome == "lapsed" and _is_repeat_safe(loaded, name)
    reason = event.reason or f"the job ended as `{event.outcome}`"
    if event.outcome == "unknown" and event.reason:
        reason = f"the job ended as `unknown`: {event.reason}"
    return machine.failed(name, attempt, step_outcomes.get(event.outcome, "failed"), reason, can_retry=can_retry)


def _is_repeat_safe(loaded: LoadedRun, name: str) -> bool:
    """Return whether an action whose job has failed may be retried.

    After a lost attempt, the next attempt often fails because the lost one did take effect. The person who approved
    that second attempt did not approve a third, so the action is retried only if the policy marks it as safe to retry.
    """
    if loaded.run.steps[name].is_corrected:
        return False
    if not loaded.run.steps[name].is_effect_unknown:
        return True
    return loaded.ctx.control.policy.get_action(loaded.definition.steps[name].topic).retry_safe


_REPLY_HANDLERS: Final[dict[type[Event], Callable[[RunStateMachine, LoadedRun, str, int, Any], bool]]] = {
    Decision: _on_decision,
    Granted: _on_granted,
    AttemptEnded: lambda machine, _loaded, name, attempt, _event: machine.lost(name, attempt),
    Closed: _on_closed,
    Refused: _on_refused,
    Quarantined: lambda machine, _loaded, name, attempt, _event: machine.output_held(name, attempt),
    Result: _on_result,
}
"""The function for each kind of reply. It returns whether the run accepted the reply."""


def _find_requesting_step(loaded: LoadedRun, request_id: str) -> tuple[str, int] | None:
    """Return the step (or `WHOLE_RUN`) and its current attempt that a request id belongs to, or None."""
    attempts = {WHOLE_RUN: loaded.run.timeout_number}
    attempts |= {name: progress.attempt for name, progress in loaded.run.steps.items()}
    for name, attempt in attempts.items():
        if loaded.request_id(name, attempt) == request_id:
            return name, attempt
    return None


def on_resolution(ctx: RunContext, event: Resolution) -> None:
    """Apply what people decided about one of the run's own requests."""
    loaded = load_run(ctx)
    step_attempt = None if loaded is None else _find_requesting_step(loaded, event.request_id)
    if loaded is None or step_attempt is None:
        ctx.note("resolution", "not an open request")
        return
    machine = _build_state_machine(loaded)
    outcome: StepOutcome = "done" if event.outcome == "approved" else event.outcome
    verdict_reason = event.verdicts[-1].reason if event.verdicts else None
    if verdict_reason:
        reason = verdict_reason
    elif outcome == "expired":
        reason = "nobody answered in time"
    else:
        reason = get_decider(event) or ""
    if event.is_erased:  # as for a request whose payload is erased before it is opened
        outcome, reason = "failed", ERASED_REASON
    if outcome == "denied":
        report_denial(loaded, step_attempt[0], event)
    if event.renamed:
        update_queues(loaded, step_attempt[0], [], event.renamed)
    loaded.is_silence_enough = event.is_silence_enough
    if not machine.resolved(*step_attempt, outcome, reason, event.choice):
        ctx.note("resolution", "no longer needed")
    apply_effects(loaded, machine)


def on_timer(ctx: RunContext, event: TimerFired) -> None:
    """Handle a timer of a step or of the run, or the one that deletes the run's state."""
    loaded = load_run(ctx)
    prefix, _, rest = event.timer_id.partition("/")
    number, _, name = rest.partition("/")
    if prefix == PARENTS_TIMER and (pending := ctx.get(PENDING_ENTRY, PendingTrigger)) is not None:
        _drop_trigger(ctx, pending, "unknown_parent", NO_ANSWER_REASON)
        return
    if loaded is None:
        ctx.note("timer", "not armed")
        return
    if prefix == CLEANUP_TIMER:
        _on_cleanup_timer(ctx, loaded)
        return
    machine = _build_state_machine(loaded)
    timer_kind = next((kind for kind in TIMER_KINDS if kind == prefix), None)
    if timer_kind is None or not number.isdigit() or not machine.fired(name, int(number), timer_kind):
        ctx.note("timer", "not armed")
    apply_effects(loaded, machine)
    if not ctx.journal_count:
        ctx.note("timer", event.timer_id)


def _on_cleanup_timer(ctx: RunContext, loaded: LoadedRun) -> None:
    if loaded.run.awaits_review:
        returns.record_end(loaded, None)
        loaded.save()
    elif loaded.run.outcome is not None:
        _delete_run(ctx, loaded)
    else:
        ctx.note("timer", "the run is still going on")
        if loaded.start.job is not None:
            calls.renew_lease(loaded, loaded.start.job)


def _delete_run(ctx: RunContext, loaded: LoadedRun) -> None:
    """Delete the entries of a finished run. `RunState.begun` remains, so the run's id cannot be used again."""
    for name in loaded.definition.steps:
        ctx.delete(result_name(name))
        ctx.delete(unlocks_name(name))
    ctx.delete(START_ENTRY)
    ctx.delete(RUN_ENTRY)
    ctx.note("forgotten", "the idempotency window of the run is over")


def on_unprocessable(ctx: RunContext, event: Event | None, code: str, message: str) -> None:
    """Refuse an input that becomes a dead letter, and cancel its run, which might otherwise go on or wait forever."""
    if isinstance(event, RunGranted) and not ctx.state.begun and calls.is_signed_by_gate(ctx):
        _refuse_job(ctx, event, code, "the workflow engine could not process this call")
        return
    loaded = load_run(ctx) if code in BUG_CODES else None
    if (
        loaded is not None
        and isinstance(event, Trigger)
        and loaded.start.trigger == event.payload
        and get_user(loaded.start) == get_user(event)
    ):
        ctx.note("trigger", "repeated: the run has already begun")
        return
    ctx.refuse(subject="input", code=code, message=message)
    if loaded is None or isinstance(event, Trigger) or not _may_cancel(ctx, loaded):
        return
    machine = _build_state_machine(loaded)
    machine.cancel("an input of this run could not be processed; see `sluicegate dead-letters`")
    apply_effects(loaded, machine)
    # A cancelled run still waits for the jobs that have started.
    if isinstance(event, Result):
        on_reply(ctx, msgspec.structs.replace(event, output=None))
    elif isinstance(event, (Decision, Closed, Refused)):
        on_reply(ctx, event)
    elif isinstance(event, RunOutputReviewed):
        on_output_reviewed(ctx, msgspec.structs.replace(event, output=None))


def _may_cancel(ctx: RunContext, loaded: LoadedRun) -> bool:
    """Return whether the input comes from one of our services, from an operator, or from the run's own agent."""
    if ctx.record.topic != TRIGGERS:
        return ctx.check_service_signature() is None
    checked = ctx.verify_input()
    signer = checked.principal if checked.code is None else None
    return signer is not None and (signer.kind == "operator" or signer.key_id == f"agent/{loaded.start.agent_id}")


HANDLERS: Final[Handlers[RunState]] = {
    (TRIGGERS, Trigger): on_trigger,
    (TRIGGERS, RunCommand): on_command,
    **{(WORKFLOW_REPLIES, kind): on_reply for kind in _REPLY_HANDLERS},
    (WORKFLOW_REPLIES, RunGranted): on_run_granted,
    (WORKFLOW_REPLIES, GrantWithdrawn): on_grant_withdrawn,
    (WORKFLOW_REPLIES, RunOutputReviewed): on_output_reviewed,
    (RESOLUTIONS, Resolution): on_resolution,
    (RESOLUTIONS, Relayed): on_relayed,
    (WORKFLOWS_TIMERS, TimerFired): on_timer,
}
PROCESSOR: Final = Processor("workflows", RUNS, RunState, HANDLERS, accepts=accepts, on_unprocessable=on_unprocessable)
