"""The step of outputs: follow every grant from its start to its result. Pure.

An output is released only if it belongs to a grant and has been reviewed. A typical job takes these inputs:

    input        from         what this step writes
    Granted      the gate     AttemptOpened
    Started      the worker   AttemptStarted, and the attempt's lease begins
    Progressed   the worker   AttemptRenewed, and the lease begins again
    Output       the worker   Result, or Quarantined (`review.py`)

If the lease expires, the attempt ends as lost, and the gate decides whether the job runs again.

The inputs come from three topics, so they can arrive in any order. A worker's event that arrives before its grant or
start is *parked* until that arrives. If it does not arrive in time, the event is refused.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec

from sluicegate.processors.base.context import BUG_CODES, Handlers, Processor
from sluicegate.processors.base.replies import forward_lost_attempt
from sluicegate.processors.outputs import runs, scans, untaken
from sluicegate.processors.outputs.review import on_output, on_resolution
from sluicegate.processors.outputs.state import (
    BREACHES_MAX,
    LEASES_MAX,
    RUN_LEASE_MS,
    WORKER_EVENTS,
    Attempt,
    AttemptIds,
    OutputsContext,
    OutputsState,
    WorkerEvent,
    add_doubt,
    end_attempt,
    entry_name,
    get_attempt_ids,
    is_in_doubt,
    list_earlier_ids,
    refuse,
    untrack_lease,
)
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import (
    AttemptEnded,
    AttemptOpened,
    AttemptOutcome,
    AttemptRenewed,
    AttemptReopened,
    AttemptStarted,
    Breached,
    Ended,
    Event,
    Granted,
    GrantRefused,
    Lapsed,
    LookupAnswer,
    Output,
    Parked,
    Progressed,
    Question,
    Resolution,
    RunOutput,
    Started,
    StopAnswered,
    TimerFired,
    TimerRequest,
)
from sluicegate.schemas.ids import AGENT_POOL, CALLED_RUN, WORKFLOW_POOL, derive_id
from sluicegate.streams.contract.topics import DECISIONS, OUTPUTS, OUTPUTS_TIMERS, RESOLUTIONS, RESULTS, STARTS
from sluicegate.streams.control.scopes import Revocation
from sluicegate.streams.keys.identity import ENGINE_KIND, KEY_ID, MEMBER_SEPARATOR, parse_principal
from sluicegate.streams.views.jobs import get_runner_at_grant

START_GRACE_MS: Final = 60_000
"""How long after a grant has expired or was revoked the start of a correct worker may still reach the log.

A worker uses its cached state for up to 8 s. If Kafka is down then, it may wait for a new producer (up to 30 s in older
versions) and up to 10 s for the transaction.
"""
GRANT_RETENTION_MS: Final = 7 * 86_400_000
"""How long Kafka keeps a grant. It is repeated here so that a change in the table of topics cannot change a replay."""
LEASES_TIMER: Final = "leases"
"""The timer that running jobs of an agent share."""
TIMER_DELAY_MS_MAX: Final = 5_000
"""If a lease's timer fires later than this, a service was probably down. An expired lease then starts again."""
REPORT_SEC: Final = 3_600
"""How long an agent may take for a job that it runs itself, if the grant has no `max_runtime_sec`."""
REPORT_SEC_MAX: Final = 30 * 86_400
JOB_ID_CHARS_MAX: Final = 200
"""The gate judges no intent with a longer job id."""
COMMAND_ID_CHARS_MAX: Final = 200
STOP_DETAIL_CHARS_MAX: Final = 1_000
"""How long a worker's answer to a stop may be, since it is copied into the journal."""
WORKER_MESSAGE_CHARS_MAX: Final = 200
"""How much of a worker's message about a revocation is passed on."""
DECLINED_CODES: Final = ("no_handler", "constraint_unenforceable")
"""The codes with which a worker declines a valid grant. Nothing ran, and the attempt is over."""
EXCEEDED: Final = "constraint_exceeded"
"""The reason to refuse a grant whose arguments break its own constraints. Nothing ran, and there is no next attempt."""
OVERDUE: Final = "overdue"
"""The code for an attempt that started after its grant had expired."""
REVOKED: Final = "revoked"
"""The reason to refuse a grant that an operator has revoked. Nothing ran, and nothing may run under it.

This is only the worker's claim. A false one just ends an attempt that the worker could have let lapse anyway.
"""


class ParkedEvents(msgspec.Struct, kw_only=True):
    """The worker events of one job that arrived before their grant or start, encoded and in order.

    The wait has two halves. The first half counts from when the event was appended. If this step was down, that half
    may be over before the step has read the grants of that time. So the second half begins only when the first timer
    fires.
    """

    until_ms: int
    is_first_half: bool = True
    events: list[bytes] = []
    appended_ms: list[int] = []
    """When each event was appended."""
    pools: dict[int, str] = {}
    """For events that an enrolled host signed: the host's pool, by the event's index in ``events``."""


def accepts(topic: str, event: Event) -> bool:
    """Accept grants from the gate's journal, and this processor's resolutions; no questions."""
    if topic == DECISIONS:
        return isinstance(event, Granted)
    if topic == RESOLUTIONS:
        return not isinstance(event, Question) and getattr(event, "origin", "outputs") == "outputs"
    return True


def can_defer(ctx: OutputsContext, event: Event) -> bool:
    """Return whether a step has only recorded that an attempt is open or running, so that its commit can wait.

    A start that an agent API has written is not deferred, because the API waits for the answer.
    """
    runner_id = get_runner_at_grant(event, ctx.record.timestamp_ms)
    for _, _, output, _ in ctx.outputs:
        if isinstance(output, AttemptStarted):
            api_waits = output.worker_id != runner_id and output.worker_id.startswith(AGENT_POOL)
            if api_waits:
                return False
        elif not isinstance(output, (AttemptOpened, AttemptRenewed, TimerRequest)):
            return False
    return True


# --- grants


def on_granted(ctx: OutputsContext, event: Granted) -> None:
    """Open an attempt for a granted job, to wait for its start and its output."""
    ctx.state.granted_seq = max(ctx.state.granted_seq, event.seq)
    existing = ctx.get(entry_name(event.job_id), Attempt)
    if existing is not None and existing.grant_id == event.grant_id:
        ctx.note("grant", "known", event.job_id, event.agent_id)
        return
    attempt = Attempt(
        phase="open",
        grant_id=event.grant_id,
        attempt=event.attempt,
        job_hash=event.job_hash,
        topic=event.topic,
        submission_seq=event.submission_seq,
        pool=event.pool,
        title=event.title,
        run_id=event.run_id,
        correlation_id=event.correlation_id,
        **copy_user(event),
        queue=event.queue,
        ancestors=event.ancestors,
        start_by_ms=event.start_by_ms,
        granted_at_ms=event.at_ms,
        granted_under=event.control_offset,
        may_be_audited=event.may_be_audited,
        judged_tags=event.judged_tags,
        customer_tag=event.customer_tag,
    )
    runner_id = None
    if event.pool == WORKFLOW_POOL:  # the workflow engine takes every grant, however late it reads it
        runner_id = derive_id(CALLED_RUN, event.grant_id)
    elif event.pool == AGENT_POOL:
        runtime_sec = min(msgspec.json.decode(event.constraints).get("max_runtime_sec", REPORT_SEC), REPORT_SEC_MAX)
        attempt.report_within_ms = int((runtime_sec + ctx.control.settings.attempt_lease_sec) * 1000)
        runner_id = get_runner_at_grant(event, ctx.record.timestamp_ms)
    if runner_id is not None:
        _start_attempt(ctx, event, attempt, runner_id)
        ctx.put(entry_name(event.job_id), attempt)
        _unpark(ctx, event.job_id, attempt)
        return
    if event.pool == AGENT_POOL:  # no worker will report a lapsed grant or send heartbeats
        attempt.lease_until_ms = event.start_by_ms
        _track_lease(ctx, event.job_id, attempt)
    else:
        untaken.watch(ctx, event.job_id, event.grant_id, event.start_by_ms + GRANT_RETENTION_MS)
    ctx.journal(AttemptOpened, **get_attempt_ids(event, attempt), job_hash=event.job_hash)
    ctx.put(entry_name(event.job_id), attempt)
    _unpark(ctx, event.job_id, attempt)


def _awaits_worker(attempt: Attempt) -> bool:
    """Return whether an attempt waits for a worker to take its grant, with no lease that would end the wait."""
    return attempt.phase == "open" and not attempt.lease_until_ms


def _may_have_started(ctx: OutputsContext, job_id: str, attempt: Attempt) -> bool:
    """Return whether a worker's start may have been given up. An agent runs nothing before its start is confirmed."""
    return attempt.phase == "open" and attempt.pool != AGENT_POOL and is_in_doubt(ctx, job_id, attempt)


def _unpark(ctx: OutputsContext, job_id: str, attempt: Attempt) -> None:
    """Handle the parked worker events of a job again, in order."""
    name = f"parked/{job_id}"
    parked = ctx.get(name, ParkedEvents)
    if parked is None:
        return
    ctx.delete(name)
    ctx.state.parked -= len(parked.events)
    for index, (raw, appended_ms) in enumerate(zip(parked.events, parked.appended_ms, strict=True)):
        event = ctx.codec.decode(raw)
        if not isinstance(event, WORKER_EVENTS):
            raise InvariantBroken("a parked event is not a worker's; run `sluicegate verify`")
        on_worker_event(ctx, event, appended_ms, parked.pools.get(index, ""))


# --- what workers send


def on_worker(ctx: OutputsContext, event: WorkerEvent) -> None:
    """Handle a worker's event that has just arrived, as opposed to one that was parked."""
    key_id = dict(ctx.record.headers).get(KEY_ID, b"").decode()
    kind, name = parse_principal(key_id)
    if kind == ENGINE_KIND and isinstance(event, RunOutput) and event.ancestors:
        runs.review_without_job(ctx, event)
    elif kind == ENGINE_KIND:  # the workflow engine is the worker of the jobs that start a workflow
        on_worker_event(ctx, event, ctx.record.timestamp_ms, WORKFLOW_POOL)
    elif isinstance(event, RunOutput):  # it chooses the rule by which it is reviewed
        refuse(ctx, event, "wrong_signer", "only the workflow engine can report the output of a run")
    else:
        on_worker_event(ctx, event, ctx.record.timestamp_ms, name if MEMBER_SEPARATOR in key_id else "")


def on_scan_answer(ctx: OutputsContext, event: LookupAnswer) -> None:
    """Store a scanner's findings, and review the output if it waits for no other scanner."""
    if (scanned := scans.accept_answer(ctx, event)) is not None:
        on_output(ctx, *scanned)


def on_worker_event(ctx: OutputsContext, event: WorkerEvent, appended_ms: int, pool: str) -> None:
    """Match a worker's event with the current attempt. Park it if it is early; refuse it if it has no grant.

    ``pool`` is the pool of the enrolled host that signed the event. It is empty if a key from the run folder signed it;
    such a key may report for any pool except that of the workflow engine.
    """
    if ctx.key != event.agent_id:
        refuse(ctx, event, "misrouted", f"written under key `{ctx.key}`; use the agent's id as key")
        return
    if len(event.job_id) > JOB_ID_CHARS_MAX:
        refuse(ctx, event, "malformed", f"a job id has at most {JOB_ID_CHARS_MAX} characters")
        return
    if isinstance(event, StopAnswered) and (
        len(event.command_id) > COMMAND_ID_CHARS_MAX or len(event.detail or "") > STOP_DETAIL_CHARS_MAX
    ):
        limits = f"{COMMAND_ID_CHARS_MAX} and {STOP_DETAIL_CHARS_MAX} characters"
        refuse(ctx, event, "malformed", f"the command id and the detail of an answer have at most {limits}")
        return
    if isinstance(event, Breached) and len(event.constraint) + len(event.detail) > STOP_DETAIL_CHARS_MAX:
        limit = f"{STOP_DETAIL_CHARS_MAX} characters"
        refuse(ctx, event, "malformed", f"the constraint and the detail of a breach have at most {limit} in total")
        return
    if isinstance(event, GrantRefused) and event.code not in (*DECLINED_CODES, EXCEEDED, REVOKED):
        refuse(ctx, event, event.code, event.message)
        _end_if_revoked(ctx, event, pool)
        return
    attempt = ctx.get(entry_name(event.job_id), Attempt)
    if attempt is not None and attempt.phase == "ended" and attempt.forget_at_ms <= ctx.at_ms:
        attempt = None
    if attempt is None or event.attempt > attempt.attempt:
        if _is_grant_overdue(ctx, event):
            refuse(ctx, event, "no_grant", f"there is no grant for attempt {event.attempt} of job `{event.job_id}`")
        else:
            _park(ctx, event, appended_ms, pool)
    elif event.attempt < attempt.attempt:
        code = "taken" if attempt.report_within_ms and isinstance(event, Started) else "late"
        refuse(ctx, event, code, f"attempt {attempt.attempt} is the current one; this one is over", incident=False)
    elif event.grant_id != attempt.grant_id:
        refuse(ctx, event, "no_grant", f"`{event.grant_id}` is not the grant of this attempt")
    elif (pool or attempt.pool == WORKFLOW_POOL) and attempt.pool != pool:
        refuse(ctx, event, "wrong_signer", f"signed for pool `{pool}`, but the grant is for pool `{attempt.pool}`")
    else:
        _apply_worker_event(ctx, event, attempt, appended_ms)


def _end_if_revoked(ctx: OutputsContext, event: GrantRefused, pool: str) -> None:
    """End an attempt whose grant a worker finds invalid, but only if an operator has also revoked the job.

    This happens, for example, if the grant was signed with a key that has since been overruled. Without a revocation
    the attempt stays open, because the worker may have seen a forged copy and may still receive the real grant.
    """
    attempt = ctx.get(entry_name(event.job_id), Attempt)
    if attempt is None or attempt.phase != "open" or pool not in ("", attempt.pool):
        return
    revocation = _find_revocation(ctx, event, attempt)
    if revocation is not None and (event.grant_id, event.attempt) == (attempt.grant_id, attempt.attempt):
        _end_without_output(ctx, event, attempt, "revoked", f"`{revocation.by}` revoked `{revocation.scope}`")


def _find_revocation(ctx: OutputsContext, event: WorkerEvent, attempt: Attempt) -> Revocation | None:
    job_fields = (event.agent_id, attempt.topic, attempt.judged_tags, event.job_id, list_earlier_ids(attempt))
    return ctx.control.state.find_revocation(attempt.granted_under, *job_fields)


def _is_grant_overdue(ctx: OutputsContext, event: WorkerEvent) -> bool:
    """Return whether the gate's journal was read past the grant that the event names. If so, there is no such grant."""
    claimed = getattr(event, "granted_seq", None)
    return claimed is not None and claimed <= ctx.state.granted_seq


def _park(ctx: OutputsContext, event: WorkerEvent, appended_ms: int, pool: str = "") -> None:
    """Store an event until its grant or start arrives. The first parked event of a job sets a timer."""
    settings = ctx.control.settings
    if ctx.state.parked >= settings.parked_max:
        refuse(
            ctx,
            event,
            "parked_max",
            f"{ctx.state.parked} events are waiting for their grants, limit {settings.parked_max}",
        )
        return
    name = f"parked/{event.job_id}"
    parked = ctx.get(name, ParkedEvents)
    if parked is None:
        parked = ParkedEvents(until_ms=ctx.at_ms + settings.unmatched_wait_sec * 1000 // 2)
        ctx.set_timer(name, parked.until_ms)
    if pool:
        parked.pools[len(parked.events)] = pool
    parked.events.append(ctx.codec.encode(event))
    parked.appended_ms.append(appended_ms)
    ctx.state.parked += 1
    ctx.put(name, parked)
    ctx.journal(Parked, job_id=event.job_id, agent_id=event.agent_id, event_type=type(event).__name__)


def _apply_worker_event(ctx: OutputsContext, event: WorkerEvent, attempt: Attempt, appended_ms: int) -> None:
    """Apply a worker's event that names the current attempt and its grant."""
    is_running = not isinstance(event, (Started, GrantRefused, Lapsed))
    if is_running and _may_have_started(ctx, event.job_id, attempt):
        _start_attempt(ctx, event, attempt, event.worker_id)
        ctx.put(entry_name(event.job_id), attempt)
    if attempt.report_within_ms and attempt.phase != "open" and isinstance(event, (Started, GrantRefused)):
        # Instances of the agent API share no lock. Each writes a start, and only the first lets the agent run the job.
        refuse(ctx, event, "taken", "this permission was taken or has ended, so it is not handed out", incident=False)
    elif isinstance(event, Started):
        _handle_started(ctx, event, attempt, appended_ms)
    elif isinstance(event, (GrantRefused, Lapsed)):
        _handle_not_started(ctx, event, attempt)
    elif attempt.phase == "open":
        _park(ctx, event, appended_ms)
    elif isinstance(event, RunOutput):
        runs.review_run_output(ctx, event, attempt)
    elif isinstance(event, Output):
        if attempt.overdue and event.worker_id == attempt.worker_id:
            _reopen(ctx, event, attempt)
        on_output(ctx, event, attempt)
    elif isinstance(event, Breached) and event.worker_id == attempt.worker_id:
        _record_breach(ctx, event, attempt)
    elif isinstance(event, StopAnswered) and event.worker_id == attempt.worker_id:
        # Topics have no order between them, so the output of the attempt may have come first.
        ctx.note("stop", f"{event.answer} for {event.command_id}", event.job_id, event.agent_id)
    elif attempt.phase in ("held", "ended") or event.worker_id != attempt.worker_id:
        ctx.note("late", type(event).__name__, event.job_id, event.agent_id)
    elif isinstance(event, Progressed):
        attempt.lease_until_ms = ctx.at_ms + _get_lease_ms(ctx, attempt)
        ctx.put(entry_name(event.job_id), attempt)
        ctx.journal(
            AttemptRenewed,
            **get_attempt_ids(event, attempt),
            worker_id=event.worker_id,
            earlier_agent_ids=list_earlier_ids(attempt),
        )
    elif isinstance(event, Ended):
        if event.outcome in ("lapsed", "overran"):
            _end_without_output(ctx, event, attempt, "lapsed" if event.outcome == "lapsed" else "overran", event.detail)
        else:
            ctx.note("ended", event.outcome, event.job_id, event.agent_id)


def _get_lease_ms(ctx: OutputsContext, attempt: Attempt) -> int:
    return RUN_LEASE_MS if attempt.pool == WORKFLOW_POOL else ctx.control.settings.attempt_lease_sec * 1000


def _reopen(ctx: OutputsContext, event: Output, attempt: Attempt) -> None:
    """Reopen an attempt because the agent's report has arrived late.

    This is safe because the gate never grants such a job again, whereas it may grant the job of a lost worker again.
    """
    attempt.phase = "started"
    attempt.overdue = False
    attempt.forget_at_ms = 0
    attempt.lease_until_ms = ctx.at_ms + ctx.control.settings.attempt_lease_sec * 1000
    _track_lease(ctx, event.job_id, attempt)  # ends it again if the output is malformed
    ctx.put(entry_name(event.job_id), attempt)
    ctx.journal(AttemptReopened, **get_attempt_ids(event, attempt), worker_id=event.worker_id)


def _record_breach(ctx: OutputsContext, event: Breached, attempt: Attempt) -> None:
    """Record a broken constraint as an incident, and make sure that the attempt's output will be held.

    If the output arrived first, nothing is missed, because an `Output` lists the breaches too.
    """
    if attempt.phase == "started" and event.constraint not in attempt.breached[:BREACHES_MAX]:
        attempt.breached = [*attempt.breached, event.constraint][: BREACHES_MAX + 1]
        ctx.put(entry_name(event.job_id), attempt)
    status = "prevented" if event.prevented else "not prevented"
    refuse(ctx, event, "constraint_broken", f"`{event.constraint}`, {status}: {event.detail}")


def _handle_not_started(ctx: OutputsContext, event: GrantRefused | Lapsed, attempt: Attempt) -> None:
    """End an attempt that the worker did not start, unless it has started elsewhere."""
    if isinstance(event, GrantRefused) and event.code in DECLINED_CODES:
        refuse(ctx, event, event.code, event.message, incident=False)
        if attempt.phase == "open":
            _end_without_output(ctx, event, attempt, "lapsed", event.message)
    elif isinstance(event, GrantRefused) and event.code == EXCEEDED and attempt.phase == "open":
        refuse(ctx, event, event.code, event.message)
        _end_without_output(ctx, event, attempt, "exceeded", f"worker says: {event.message[:WORKER_MESSAGE_CHARS_MAX]}")
    elif attempt.phase != "open":
        refuse(ctx, event, "already_started", "this attempt has started, so it can neither lapse nor be revoked")
    elif isinstance(event, GrantRefused):
        reporter = "the agent API" if attempt.report_within_ms else "worker"
        _end_without_output(
            ctx, event, attempt, "revoked", f"{reporter} says: {event.message[:WORKER_MESSAGE_CHARS_MAX]}"
        )
    else:
        _end_without_output(ctx, event, attempt, "lapsed", "the worker got the grant after its start-by time")


def _handle_started(ctx: OutputsContext, event: Started, attempt: Attempt, appended_ms: int) -> None:
    if attempt.phase != "open":
        refuse(ctx, event, "already_started", f"attempt {event.attempt} was started by `{attempt.worker_id}`")
        return
    if event.job_hash != attempt.job_hash:
        refuse(ctx, event, "grant_altered", "the started job is not the granted one: the hashes differ")
        return
    _start_attempt(ctx, event, attempt, event.worker_id)
    for code, message in _check_grant_at_start(ctx, event, attempt, appended_ms):
        attempt.breached = [*attempt.breached, code]  # the job runs, but its output is held
        refuse(ctx, event, code, message)
    ctx.put(entry_name(event.job_id), attempt)
    _unpark(ctx, event.job_id, attempt)


def _start_attempt(ctx: OutputsContext, event: WorkerEvent | Granted, attempt: Attempt, worker_id: str) -> None:
    if _awaits_worker(attempt):
        untaken.forget(ctx, event.job_id)
    attempt.phase, attempt.worker_id = "started", worker_id
    attempt.lease_until_ms = ctx.at_ms + (attempt.report_within_ms or _get_lease_ms(ctx, attempt))
    _track_lease(ctx, event.job_id, attempt)
    is_assumed = not isinstance(event, (Started, Granted))
    ctx.journal(
        AttemptStarted,
        **get_attempt_ids(event, attempt),
        worker_id=worker_id,
        is_assumed=is_assumed,
        earlier_agent_ids=list_earlier_ids(attempt),
    )


def _check_grant_at_start(
    ctx: OutputsContext, event: Started, attempt: Attempt, appended_ms: int
) -> Iterator[tuple[str, str]]:
    """Yield (code, message) for each reason why the grant was no longer valid when the attempt started.

    The append time of the start counts, because outputs may read it much later.
    """
    revocation = _find_revocation(ctx, event, attempt)
    if revocation is not None and appended_ms > revocation.appended_at_ms + START_GRACE_MS:
        yield REVOKED, f"started after `{revocation.by}` revoked `{revocation.scope}`"
    if appended_ms > attempt.start_by_ms + START_GRACE_MS:
        yield OVERDUE, f"started {(appended_ms - attempt.start_by_ms) / 1000:.0f} s after the grant had ended"


def _end_without_output(
    ctx: OutputsContext, event: WorkerEvent, attempt: Attempt, outcome: AttemptOutcome, detail: str | None
) -> None:
    if _awaits_worker(attempt):
        untaken.forget(ctx, event.job_id)
    end_attempt(ctx, event.job_id, attempt)
    ctx.journal(
        AttemptEnded,
        **get_attempt_ids(event, attempt),
        outcome=outcome,
        has_started=attempt.worker_id is not None,
        worker_id=event.worker_id,
        detail=detail,
    )


# --- time


def on_timer(ctx: OutputsContext, event: TimerFired) -> None:
    """Handle the end of a lease or of a grant's retention, or a parked event that has waited too long."""
    kind, _, rest = event.timer_id.partition("/")
    late_ms = ctx.record.timestamp_ms - event.fire_at_ms
    if kind == LEASES_TIMER and event.fire_at_ms == ctx.state.leases_end_ms:
        _check_shared_leases(ctx, late_ms)
    elif kind == "lease":
        job_id, _, number = rest.rpartition("/")
        attempt = ctx.get(entry_name(job_id), Attempt)
        is_current_attempt = attempt is not None and str(attempt.attempt) == number
        until_ms = _check_lease(ctx, job_id, late_ms) if is_current_attempt else 0
        if until_ms:
            ctx.set_timer(event.timer_id, until_ms)
        _note_leases(ctx, job_id, until_ms)
    elif kind == untaken.TIMER and event.fire_at_ms == ctx.state.untaken_check_ms:
        for job_id, grant_id in untaken.pop_due(ctx):
            _handle_deleted_grant(ctx, job_id, grant_id)
        _note_leases(ctx, None, 0)
    elif kind == scans.TIMER:
        if (scanned := scans.on_timer(ctx, rest, event)) is not None:
            on_output(ctx, *scanned)
    elif kind == "parked":
        _handle_parked_timeout(ctx, rest)
    else:
        ctx.note("timer", "not armed", None, ctx.key)


def _handle_deleted_grant(ctx: OutputsContext, job_id: str, grant_id: str) -> None:
    """Let a grant lapse that Kafka may have deleted by now.

    It lapses only after one more lease time, so that a start which is in the log already is read first.
    """
    attempt = ctx.get(entry_name(job_id), Attempt)
    if attempt is None or attempt.grant_id != grant_id or not _awaits_worker(attempt):
        ctx.note("timer", "not armed", job_id, ctx.key)
        return
    attempt.lease_until_ms = ctx.at_ms + ctx.control.settings.attempt_lease_sec * 1000
    _track_lease(ctx, job_id, attempt)
    ctx.put(entry_name(job_id), attempt)
    ctx.note("timer", "its grant will lapse", job_id, ctx.key)


def _track_lease(ctx: OutputsContext, job_id: str, attempt: Attempt) -> None:
    """Make sure that a timer fires when the lease ends. Jobs share a timer, because one per job is too costly."""
    state = ctx.state
    untrack_lease(ctx, job_id)  # already tracked if its agent runs it
    if len(state.leases) >= LEASES_MAX:
        ctx.set_timer(f"lease/{job_id}/{attempt.attempt}", attempt.lease_until_ms)
        return
    state.leases = (*state.leases, job_id)
    if not state.leases_end_ms or attempt.lease_until_ms < state.leases_end_ms:
        state.leases_end_ms = attempt.lease_until_ms
        ctx.set_timer(LEASES_TIMER, state.leases_end_ms)


def _check_shared_leases(ctx: OutputsContext, late_ms: int) -> None:
    """Check all leases that share the timer, and set it again for the one that ends first."""
    state = ctx.state
    ends = {job_id: until_ms for job_id in state.leases if (until_ms := _check_lease(ctx, job_id, late_ms))}
    state.leases = tuple(ends)
    state.leases_end_ms = min(ends.values(), default=0)
    if ends:
        ctx.set_timer(LEASES_TIMER, state.leases_end_ms)
    _note_leases(ctx, None, state.leases_end_ms)


def _note_leases(ctx: OutputsContext, job_id: str | None, until_ms: int) -> None:
    """Journal a timer that has led to no other event, because every input must leave one."""
    if not ctx.journal_count:
        ctx.note("timer", "lease renewed" if until_ms else "not armed", job_id, ctx.key)


def _check_lease(ctx: OutputsContext, job_id: str, late_ms: int) -> int:
    """End the attempt if its lease has expired. Return when the lease ends, or 0 if the attempt has none any more."""
    attempt = ctx.get(entry_name(job_id), Attempt)
    if attempt is None or attempt.phase not in ("open", "started"):
        return 0
    # A worker's grant normally lapses only when a worker says so, because its start may not have been read yet. An
    # agent's grant can lapse by this timer, because this step confirms its start before anything runs.
    if _awaits_worker(attempt):
        return 0
    if ctx.at_ms >= attempt.lease_until_ms and late_ms > TIMER_DELAY_MS_MAX:
        # Progress and the output itself may be in the log, not read yet. They are read before the timer fires again.
        attempt.lease_until_ms = ctx.at_ms + ctx.control.settings.attempt_lease_sec * 1000
        ctx.put(entry_name(job_id), attempt)
    if ctx.at_ms < attempt.lease_until_ms:
        return attempt.lease_until_ms
    ids = AttemptIds(
        job_id=job_id,
        agent_id=ctx.key,
        submission_seq=attempt.submission_seq,
        grant_id=attempt.grant_id,
        attempt=attempt.attempt,
    )
    if _may_have_started(ctx, job_id, attempt):
        attempt.phase = "started"
        ctx.journal(AttemptStarted, **ids, worker_id="", is_assumed=True)
    never_started = attempt.phase == "open"
    if attempt.report_within_ms:
        detail = f"the agent {'did not take its permission' if never_started else 'reported no output'} in time"
        attempt.overdue = not never_started
    elif never_started:
        detail = f"no worker of pool `{attempt.pool}` took the job within {GRANT_RETENTION_MS // 86_400_000} days"
    else:
        detail = "the worker sent nothing within the lease time"
    end_attempt(ctx, job_id, attempt)
    ctx.journal(
        AttemptEnded,
        **ids,
        outcome="lapsed" if never_started else "lost",
        has_started=not never_started,
        worker_id=attempt.worker_id,
        detail=detail,
    )
    if not never_started:
        forward_lost_attempt(ctx, attempt.run_id)
    return 0


def _handle_parked_timeout(ctx: OutputsContext, job_id: str) -> None:
    """Start the second half of the wait for a job's parked events, or refuse them if that half is over too."""
    name = f"parked/{job_id}"
    parked = ctx.get(name, ParkedEvents)
    if parked is None:
        ctx.note("timer", "not armed", job_id, ctx.key)
        return
    if ctx.at_ms < parked.until_ms:
        ctx.set_timer(name, parked.until_ms)
        ctx.note("timer", "early", job_id, ctx.key)
        return
    if parked.is_first_half:
        parked.is_first_half = False
        parked.until_ms = ctx.at_ms + ctx.control.settings.unmatched_wait_sec * 1000 // 2
        ctx.put(name, parked)
        ctx.set_timer(name, parked.until_ms)
        ctx.note("timer", "waits once more", job_id, ctx.key)
        return
    attempt = ctx.get(entry_name(job_id), Attempt)
    if attempt is not None and _may_have_started(ctx, job_id, attempt):
        _unpark(ctx, job_id, attempt)
        return
    ctx.delete(name)
    ctx.state.parked -= len(parked.events)
    for raw in parked.events:
        event = ctx.codec.decode(raw)
        if isinstance(event, WORKER_EVENTS):
            refuse(ctx, event, "no_grant", f"there is no grant or start for attempt {event.attempt} of job `{job_id}`")


def on_unprocessable(ctx: OutputsContext, event: Event | None, code: str, message: str) -> None:
    """Answer an input that becomes a dead letter. Its job may have run, so the output is held without being read."""
    if code in BUG_CODES and ctx.check_service_signature() is None:
        add_doubt(ctx, getattr(event, "job_id", "")[:JOB_ID_CHARS_MAX])
        if isinstance(event, Resolution):
            event = msgspec.structs.replace(event, outcome="withdrawn")  # nothing is released
        if event is not None:
            ctx.processor.handle(ctx, event)
            return
    ctx.refuse(subject="input", code=code, message=message)


HANDLERS: Final[Handlers[OutputsState]] = {
    (DECISIONS, Granted): on_granted,
    **{(OUTPUTS if kind is Output else STARTS, kind): on_worker for kind in WORKER_EVENTS},
    (STARTS, LookupAnswer): on_scan_answer,
    (RESOLUTIONS, Resolution): on_resolution,
    (OUTPUTS_TIMERS, TimerFired): on_timer,
}
PROCESSOR: Final = Processor(
    "outputs",
    RESULTS,
    OutputsState,
    HANDLERS,
    accepts=accepts,
    after_handler=runs.finish,
    can_defer=can_defer,
    on_unprocessable=on_unprocessable,
    reads_outside=True,
)
