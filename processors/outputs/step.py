"""Outputs: follows every grant from start to result. Nothing leaves that was not granted and reviewed. Pure.

The gate's journal, the workers' starts and their raw outputs may arrive in any order. An event whose grant is not known
yet is parked until the grant comes, or until a timer says that there is none.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec

from sluicegate.processors.outputs.review import on_output, on_resolution
from sluicegate.processors.outputs.state import (
    BREACHES_MAX,
    LEASES_MAX,
    WORKER_EVENTS,
    Attempt,
    OutputsCard,
    OutputsTurn,
    WorkerEvent,
    entry_name,
    ids_of,
    over,
    refuse,
    runs_no_more,
)
from sluicegate.processors.turn.replies import tell_run
from sluicegate.processors.turn.turn import Handlers, Processor
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import (
    AttemptEnded,
    AttemptOpened,
    AttemptRenewed,
    AttemptReopened,
    AttemptStarted,
    AttemptWord,
    Breached,
    Ended,
    Event,
    Granted,
    GrantRefused,
    Lapsed,
    Output,
    Parked,
    Progressed,
    Question,
    Resolution,
    Started,
    StopAnswered,
    TimerFired,
)
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.keys.identity import KEY_ID, MEMBER_MARK, principal_of

UNDER_WAY_MS_MAX: Final = 60_000
"""How long after the end or the revocation of its grant a correct worker's start may still reach the log.

A worker uses what it knows for up to 8 s. If Kafka is away then, it may wait for a new producer (up to 30 s in older
versions) and up to 10 s for the transaction.
"""
LEASES: Final = "leases"
"""The timer that running jobs of an agent share."""
LATE_MS_MAX: Final = 5_000
"""If a lease's timer fires later than this, outputs or `watch` was away. Then the lease starts again."""
REPORT_SEC: Final = 3_600
"""How long an agent may take for a job that it runs itself, if the grant has no `max_runtime_sec`."""
REPORT_SEC_MAX: Final = 30 * 86_400
JOB_ID_CHARS_MAX: Final = 200
"""The gate judges no intent with a longer job id."""
COMMAND_ID_CHARS_MAX: Final = 200
STOP_DETAIL_CHARS_MAX: Final = 1_000
"""How long a worker's answer to a stop may be, since it is copied into the journal."""
WORKER_SAYS_CHARS_MAX: Final = 200
"""How much of a worker's message about a revocation is passed on."""
NOT_TAKEN: Final = ("no_handler", "constraint_unenforceable")
"""Reasons to refuse a valid grant. Nothing ran, and the attempt is over."""
EXCEEDED: Final = "constraint_exceeded"
"""The reason to refuse a grant whose arguments break its own constraints. Nothing ran, and there is no next attempt."""
OVERDUE: Final = "overdue"
REVOKED: Final = "revoked"
"""The reason to refuse a grant that an operator has revoked. Nothing ran, and nothing may run under it.

Only the worker says so. But a worker that lies only ends an attempt that it could also have let lapse.
"""


class ParkedEvents(msgspec.Struct, kw_only=True):
    """Worker events of one job that came before their grant or start, encoded and in order.

    The wait has two halves. The first starts when the event was appended, so if outputs was away it may be over before
    the grants of that time are read. The second half (``again`` is False) starts when the first timer fires.
    """

    until_ms: int
    again: bool = True
    events: list[bytes] = []
    appended_ms: list[int] = []
    """When each was appended."""
    pools: dict[int, str] = {}
    """The pool of each enrolled host that signed one, by its place in ``events``."""


def addressed(topic: str, event: Event) -> bool:
    """Of the gate's journal outputs reads only grants, of resolutions only its own, and no questions."""
    if topic == "job.decisions":
        return isinstance(event, Granted)
    if topic == "approval.resolutions":
        return not isinstance(event, Question) and getattr(event, "origin", "outputs") == "outputs"
    return True


# --- grants


def on_granted(turn: OutputsTurn, event: Granted) -> None:
    """A job was granted: expect its start and its output."""
    turn.card.granted_seq = max(turn.card.granted_seq, event.seq)
    known = turn.get(entry_name(event.job_id), Attempt)
    if known is not None and known.grant_id == event.grant_id:
        turn.note("grant", "known", event.job_id, event.agent_id)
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
        began_by=event.began_by,
        start_by_ms=event.start_by_ms,
        granted_under=event.control_offset,
        judged_tags=event.judged_tags,
    )
    if event.pool == AGENT_POOL:  # no worker will say that the grant has lapsed, or that the job still runs
        runtime_sec = min(msgspec.json.decode(event.constraints).get("max_runtime_sec", REPORT_SEC), REPORT_SEC_MAX)
        attempt.report_within_ms = int((runtime_sec + turn.control.settings.attempt_lease_sec) * 1000)
        attempt.lease_until_ms = event.start_by_ms
        _watch_lease(turn, event.job_id, attempt)
    turn.journal(AttemptOpened, **ids_of(event, attempt), job_hash=event.job_hash)
    turn.put(entry_name(event.job_id), attempt)
    _unpark(turn, event.job_id, attempt)


def _unpark(turn: OutputsTurn, job_id: str, attempt: Attempt) -> None:
    """Handle the parked worker events of a job again, in order."""
    name = f"parked/{job_id}"
    parked = turn.get(name, ParkedEvents)
    if parked is None:
        return
    turn.drop(name)
    turn.card.parked -= len(parked.events)
    for at, (raw, appended_ms) in enumerate(zip(parked.events, parked.appended_ms, strict=True)):
        event = turn.codec.decode(raw)
        if not isinstance(event, WORKER_EVENTS):
            raise InvariantBroken("a parked event is not a worker's; run `sluicegate verify`")
        on_worker_event(turn, event, appended_ms, parked.pools.get(at, ""))


# --- what workers send


def on_worker(turn: OutputsTurn, event: WorkerEvent) -> None:
    """Handle a worker's event when it comes."""
    key_id = dict(turn.record.headers).get(KEY_ID, b"").decode()
    on_worker_event(turn, event, turn.record.timestamp_ms, principal_of(key_id)[1] if MEMBER_MARK in key_id else "")


def on_worker_event(turn: OutputsTurn, event: WorkerEvent, appended_ms: int, pool: str) -> None:
    """Match a worker's event with the current attempt. Park it if it is early; refuse it if it has no grant.

    ``pool`` is that of the enrolled host that signed it. It is empty for a key of the run folder, which may report for
    any pool.
    """
    if turn.key != event.agent_id:
        refuse(turn, event, "misrouted", f"written under key `{turn.key}`; use the agent's id as key")
        return
    if len(event.job_id) > JOB_ID_CHARS_MAX:
        refuse(turn, event, "malformed", f"a job id has at most {JOB_ID_CHARS_MAX} characters")
        return
    if isinstance(event, StopAnswered) and (
        len(event.command_id) > COMMAND_ID_CHARS_MAX or len(event.detail or "") > STOP_DETAIL_CHARS_MAX
    ):
        limits = f"{COMMAND_ID_CHARS_MAX} and {STOP_DETAIL_CHARS_MAX} characters"
        refuse(turn, event, "malformed", f"the command id and the detail of an answer have at most {limits}")
        return
    if isinstance(event, Breached) and len(event.constraint) + len(event.detail) > STOP_DETAIL_CHARS_MAX:
        limit = f"{STOP_DETAIL_CHARS_MAX} characters"
        refuse(turn, event, "malformed", f"the constraint and the detail of a breach have at most {limit} in total")
        return
    if isinstance(event, GrantRefused) and event.code not in (*NOT_TAKEN, EXCEEDED, REVOKED):
        refuse(turn, event, event.code, event.message)
        return
    attempt = turn.get(entry_name(event.job_id), Attempt)
    if attempt is not None and attempt.phase == "ended" and attempt.forget_at_ms <= turn.at_ms:
        attempt = None
    if attempt is None or event.attempt > attempt.attempt:
        if _must_be_known(turn, event):
            refuse(turn, event, "no_grant", f"there is no grant for attempt {event.attempt} of job `{event.job_id}`")
        else:
            _park(turn, event, appended_ms, pool)
    elif event.attempt < attempt.attempt:
        code = "taken" if attempt.report_within_ms and isinstance(event, Started) else "late"
        refuse(turn, event, code, f"attempt {attempt.attempt} is the current one; this one is over", incident=False)
    elif event.grant_id != attempt.grant_id:
        refuse(turn, event, "no_grant", f"`{event.grant_id}` is not the grant of this attempt")
    elif pool and attempt.pool != pool:
        refuse(turn, event, "wrong_signer", f"signed for pool `{pool}`, but the grant is for pool `{attempt.pool}`")
    else:
        _meet(turn, event, attempt, appended_ms)


def _must_be_known(turn: OutputsTurn, event: WorkerEvent) -> bool:
    """Whether the grant that the event names should be known by now. Then there is none."""
    claimed = getattr(event, "granted_seq", None)
    return claimed is not None and claimed <= turn.card.granted_seq


def _park(turn: OutputsTurn, event: WorkerEvent, appended_ms: int, pool: str = "") -> None:
    settings = turn.control.settings
    if turn.card.parked >= settings.parked_max:
        refuse(
            turn,
            event,
            "parked_max",
            f"{turn.card.parked} events are waiting for their grants, limit {settings.parked_max}",
        )
        return
    name = f"parked/{event.job_id}"
    parked = turn.get(name, ParkedEvents)
    if parked is None:
        parked = ParkedEvents(until_ms=turn.at_ms + settings.unmatched_wait_sec * 1000 // 2)
        turn.arm(name, parked.until_ms)
    if pool:
        parked.pools[len(parked.events)] = pool
    parked.events.append(turn.codec.encode(event))
    parked.appended_ms.append(appended_ms)
    turn.card.parked += 1
    turn.put(name, parked)
    turn.journal(Parked, job_id=event.job_id, agent_id=event.agent_id, event_type=type(event).__name__)


def _meet(turn: OutputsTurn, event: WorkerEvent, attempt: Attempt, appended_ms: int) -> None:
    if attempt.report_within_ms and attempt.phase != "open" and isinstance(event, (Started, GrantRefused)):
        # Doors share no lock. Each asks here, and hands the permission out only if it was the first.
        refuse(turn, event, "taken", "this permission was taken or has ended, so it is not handed out", incident=False)
    elif isinstance(event, Started):
        _started(turn, event, attempt, appended_ms)
    elif isinstance(event, (GrantRefused, Lapsed)):
        _not_started(turn, event, attempt)
    elif attempt.phase == "open":
        _park(turn, event, appended_ms)
    elif isinstance(event, Output):
        if attempt.overdue and event.worker_id == attempt.worker_id:
            _reopen(turn, event, attempt)
        on_output(turn, event, attempt)
    elif isinstance(event, Breached) and event.worker_id == attempt.worker_id:
        _breached(turn, event, attempt)
    elif isinstance(event, StopAnswered) and event.worker_id == attempt.worker_id:
        # Topics have no order between them, so the output of the attempt may have come first.
        turn.note("stop", f"{event.answer} for {event.command_id}", event.job_id, event.agent_id)
    elif attempt.phase in ("held", "ended") or event.worker_id != attempt.worker_id:
        turn.note("late", type(event).__name__, event.job_id, event.agent_id)
    elif isinstance(event, Progressed):
        attempt.lease_until_ms = turn.at_ms + turn.control.settings.attempt_lease_sec * 1000
        turn.put(entry_name(event.job_id), attempt)
        turn.journal(AttemptRenewed, **ids_of(event, attempt), worker_id=event.worker_id)
    elif isinstance(event, Ended):
        if event.outcome in ("lapsed", "overran"):
            _end(turn, event, attempt, "lapsed" if event.outcome == "lapsed" else "overran", event.detail)
        else:
            turn.note("ended", event.outcome, event.job_id, event.agent_id)


def _reopen(turn: OutputsTurn, event: Output, attempt: Attempt) -> None:
    """Accept an agent's late report. That is safe because its job, unlike a lost worker's, is never granted again."""
    attempt.phase, attempt.overdue, attempt.forget_at_ms = "started", False, 0
    attempt.lease_until_ms = turn.at_ms + turn.control.settings.attempt_lease_sec * 1000
    _watch_lease(turn, event.job_id, attempt)  # ends it again if the output is malformed
    turn.put(entry_name(event.job_id), attempt)
    turn.journal(AttemptReopened, **ids_of(event, attempt), worker_id=event.worker_id)


def _breached(turn: OutputsTurn, event: Breached, attempt: Attempt) -> None:
    """Record an incident and hold the attempt's output. An output that came first names the breach itself."""
    if attempt.phase == "started" and event.constraint not in attempt.breached[:BREACHES_MAX]:
        attempt.breached = [*attempt.breached, event.constraint][: BREACHES_MAX + 1]
        turn.put(entry_name(event.job_id), attempt)
    done = "prevented" if event.prevented else "not prevented"
    refuse(turn, event, "constraint_broken", f"`{event.constraint}`, {done}: {event.detail}")


def _not_started(turn: OutputsTurn, event: GrantRefused | Lapsed, attempt: Attempt) -> None:
    """The worker did not start the job: end the attempt, unless it has started elsewhere."""
    if isinstance(event, GrantRefused) and event.code in NOT_TAKEN:
        refuse(turn, event, event.code, event.message, incident=False)
        if attempt.phase == "open":
            _end(turn, event, attempt, "lapsed", event.message)
    elif isinstance(event, GrantRefused) and event.code == EXCEEDED and attempt.phase == "open":
        refuse(turn, event, event.code, event.message)
        _end(turn, event, attempt, "exceeded", f"worker says: {event.message[:WORKER_SAYS_CHARS_MAX]}")
    elif attempt.phase != "open":
        refuse(turn, event, "already_started", "this attempt has started, so it can neither lapse nor be revoked")
    elif isinstance(event, GrantRefused):
        who = "the door" if attempt.report_within_ms else "worker"
        _end(turn, event, attempt, "revoked", f"{who} says: {event.message[:WORKER_SAYS_CHARS_MAX]}")
    else:
        _end(turn, event, attempt, "lapsed", "the worker got the grant after its start-by time")


def _started(turn: OutputsTurn, event: Started, attempt: Attempt, appended_ms: int) -> None:
    if attempt.phase != "open":
        refuse(turn, event, "already_started", f"attempt {event.attempt} was started by `{attempt.worker_id}`")
        return
    if event.job_hash != attempt.job_hash:
        refuse(turn, event, "grant_altered", "the started job is not the granted one: the hashes differ")
        return
    attempt.phase = "started"
    attempt.worker_id = event.worker_id
    attempt.lease_until_ms = turn.at_ms + (attempt.report_within_ms or turn.control.settings.attempt_lease_sec * 1000)
    _watch_lease(turn, event.job_id, attempt)
    turn.journal(AttemptStarted, **ids_of(event, attempt), worker_id=event.worker_id)
    for word, message in _unpermitted(turn, event, attempt, appended_ms):
        attempt.breached = [*attempt.breached, word]  # the job runs, but its output is held
        refuse(turn, event, word, message)
    turn.put(entry_name(event.job_id), attempt)
    _unpark(turn, event.job_id, attempt)


def _unpermitted(turn: OutputsTurn, event: Started, attempt: Attempt, appended_ms: int) -> Iterator[tuple[str, str]]:
    """Why a grant was no longer valid when the attempt started, as code and message.

    The append time of the start counts, because outputs may read it much later.
    """
    job = (event.agent_id, attempt.topic, attempt.judged_tags, event.job_id)
    found = turn.control.state.revoked(attempt.granted_under, *job)
    if found is not None and appended_ms > found.appended_at_ms + UNDER_WAY_MS_MAX:
        yield REVOKED, f"started after `{found.by}` revoked `{found.scope}`"
    if appended_ms > attempt.start_by_ms + UNDER_WAY_MS_MAX:
        yield OVERDUE, f"started {(appended_ms - attempt.start_by_ms) / 1000:.0f} s after the grant had ended"


def _end(turn: OutputsTurn, event: WorkerEvent, attempt: Attempt, outcome: AttemptWord, detail: str | None) -> None:
    over(turn, event.job_id, attempt)
    turn.journal(
        AttemptEnded,
        **ids_of(event, attempt),
        outcome=outcome,
        has_started=attempt.worker_id is not None,
        worker_id=event.worker_id,
        detail=detail,
    )


# --- time


def on_timer(turn: OutputsTurn, event: TimerFired) -> None:
    """A lease has ended, or a parked event has waited too long."""
    kind, _, rest = event.timer_id.partition("/")
    late_ms = turn.record.timestamp_ms - event.fire_at_ms
    if kind == LEASES and event.fire_at_ms == turn.card.leases_end_ms:
        _leases_over(turn, late_ms)
    elif kind == "lease":
        job_id, _, number = rest.rpartition("/")
        attempt = turn.get(entry_name(job_id), Attempt)
        until_ms = 0 if attempt is None or str(attempt.attempt) != number else _lease_over(turn, job_id, late_ms)
        if until_ms:
            turn.arm(event.timer_id, until_ms)
        _note_leases(turn, job_id, until_ms)
    elif kind == "parked":
        _parked_over(turn, rest)
    else:
        turn.note("timer", "not armed", None, turn.key)


def _watch_lease(turn: OutputsTurn, job_id: str, attempt: Attempt) -> None:
    """Have a timer look at the lease when it ends. A timer for each job would cost more than most jobs."""
    card = turn.card
    runs_no_more(turn, job_id)  # it is watched already if its agent runs it
    if len(card.leases) >= LEASES_MAX:
        turn.arm(f"lease/{job_id}/{attempt.attempt}", attempt.lease_until_ms)
        return
    card.leases = (*card.leases, job_id)
    if not card.leases_end_ms or attempt.lease_until_ms < card.leases_end_ms:
        card.leases_end_ms = attempt.lease_until_ms
        turn.arm(LEASES, card.leases_end_ms)


def _leases_over(turn: OutputsTurn, late_ms: int) -> None:
    """Look at all leases that share the timer, and arm it again for the one that ends first."""
    card = turn.card
    ends = {job_id: until_ms for job_id in card.leases if (until_ms := _lease_over(turn, job_id, late_ms))}
    card.leases = tuple(ends)
    card.leases_end_ms = min(ends.values(), default=0)
    if ends:
        turn.arm(LEASES, card.leases_end_ms)
    _note_leases(turn, None, card.leases_end_ms)


def _note_leases(turn: OutputsTurn, job_id: str | None, until_ms: int) -> None:
    if not turn.journaled:
        turn.note("timer", "lease renewed" if until_ms else "not armed", job_id, turn.key)


def _lease_over(turn: OutputsTurn, job_id: str, late_ms: int) -> int:
    """Until when the lease of a running job goes on; 0 if the job does not run, or is lost now."""
    attempt = turn.get(entry_name(job_id), Attempt)
    if attempt is None or attempt.phase not in (("open", "started") if attempt.report_within_ms else ("started",)):
        return 0
    if turn.at_ms >= attempt.lease_until_ms and late_ms > LATE_MS_MAX:
        # Progress and the output itself may be in the log, not read yet. They are read before the timer fires again.
        attempt.lease_until_ms = turn.at_ms + turn.control.settings.attempt_lease_sec * 1000
        turn.put(entry_name(job_id), attempt)
    if turn.at_ms < attempt.lease_until_ms:
        return attempt.lease_until_ms
    untaken, detail = attempt.phase == "open", "the worker sent nothing within the lease time"
    if attempt.report_within_ms:
        detail = f"the agent {'did not take its permission' if untaken else 'reported no output'} in time"
        attempt.overdue = not untaken
    over(turn, job_id, attempt)
    turn.journal(
        AttemptEnded,
        job_id=job_id,
        agent_id=turn.key,
        submission_seq=attempt.submission_seq,
        grant_id=attempt.grant_id,
        attempt=attempt.attempt,
        outcome="lapsed" if untaken else "lost",
        has_started=not untaken,
        worker_id=attempt.worker_id,
        detail=detail,
    )
    return 0


def _parked_over(turn: OutputsTurn, job_id: str) -> None:
    name = f"parked/{job_id}"
    parked = turn.get(name, ParkedEvents)
    if parked is None:
        turn.note("timer", "not armed", job_id, turn.key)
        return
    if turn.at_ms < parked.until_ms:
        turn.arm(name, parked.until_ms)
        turn.note("timer", "early", job_id, turn.key)
        return
    if parked.again:
        parked.again = False
        parked.until_ms = turn.at_ms + turn.control.settings.unmatched_wait_sec * 1000 // 2
        turn.put(name, parked)
        turn.arm(name, parked.until_ms)
        turn.note("timer", "waits once more", job_id, turn.key)
        return
    turn.drop(name)
    turn.card.parked -= len(parked.events)
    for raw in parked.events:
        event = turn.codec.decode(raw)
        if isinstance(event, WORKER_EVENTS):
            refuse(turn, event, "no_grant", f"there is no grant or start for attempt {event.attempt} of job `{job_id}`")


HANDLERS: Final[Handlers[OutputsCard]] = {
    ("job.decisions", Granted): on_granted,
    **{("job.outputs" if kind is Output else "job.starts", kind): on_worker for kind in WORKER_EVENTS},
    ("approval.resolutions", Resolution): on_resolution,
    ("timer.fired.outputs", TimerFired): on_timer,
}
PROCESSOR: Final = Processor("outputs", "job.results", OutputsCard, HANDLERS, addressed=addressed, finish=tell_run)
