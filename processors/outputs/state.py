"""The state of a job between its grant and its result, and the functions that all modules of outputs share.

Each job has one `Attempt` entry, for its latest grant. The attempt is in one of these phases:

    open      it is granted, but has not started
    started   a worker or the agent is running it
    held      its output waits for scanners or reviewers
    ended     it has a result, or has ended without one

A started attempt has a *lease*: a deadline that the worker's progress reports renew. If the lease expires, the worker
counts as lost.
"""

from __future__ import annotations

from typing import Final, Literal, TypedDict

import msgspec

from sluicegate.policies.rules.actions import Action
from sluicegate.processors.base.context import ENTRY_RETENTION_MS, ProcessorState, StepContext
from sluicegate.schemas.events import (
    LATE_REPORT_MS_MAX,
    Breached,
    Ended,
    Granted,
    GrantRefused,
    Lapsed,
    Output,
    Progressed,
    RunOutput,
    Sealed,
    Started,
    StopAnswered,
    TextFinding,
)
from sluicegate.schemas.ids import WORKFLOW, WORKFLOW_POOL
from sluicegate.schemas.records import Ancestor, UserSource

WorkerEvent = Started | Lapsed | GrantRefused | Progressed | Ended | StopAnswered | Breached | Output | RunOutput
WORKER_EVENTS: Final = (Started, Lapsed, GrantRefused, Progressed, Ended, StopAnswered, Breached, Output, RunOutput)
SUBJECTS: Final = {"Output": "output", "RunOutput": "output", "GrantRefused": "grant", "Breached": "constraint"}
"""The subject of a refusal, by the class of the refused event. All other events have the subject `start`."""
BREACH: Final = "breach"
"""The rule that holds the output of an attempt that broke a constraint."""
DESTROY: Final = "destroy"
"""The choice to never release a held output."""
LEASES_MAX: Final = 32
"""How many running jobs of an agent share one timer for their leases. Each further job has its own timer."""
RUN_LEASE_MS: Final = 30 * 86_400_000
"""The lease of a job that starts a workflow. A run's state survives every crash, so this is only a last resort."""
DOUBTS_MAX: Final = 16
BREACHES_MAX: Final = 20
"""How many different broken constraints of one attempt are kept."""


class OutputsState(ProcessorState, kw_only=True):
    """Per-agent state of bounded size. ``granted_seq`` is the last event read from the gate's journal of this agent."""

    granted_seq: int = 0
    parked: int = 0
    """How many worker events wait for their grant or start."""
    leases: tuple[str, ...] = ()
    """The ids of the jobs whose leases share one timer, at most `LEASES_MAX`."""
    leases_end_ms: int = 0
    """When that timer fires; 0 if there is none."""
    untaken_check_ms: int = 0
    """When the timer fires that looks for grants that no worker has taken (`untaken.py`); 0 if there is none."""
    doubts: dict[str, int] = msgspec.field(default_factory=dict)
    """When an input could not be processed, by its job's id. An empty id stands for all jobs."""


OutputsContext = StepContext[OutputsState]


class Attempt(msgspec.Struct, kw_only=True):
    """The current attempt of a job."""

    phase: Literal["open", "started", "held", "ended"]
    grant_id: str
    attempt: int
    job_hash: str
    topic: str
    submission_seq: int = 0
    pool: str
    title: Sealed | None = None
    """For the request about a held output, until the attempt has ended."""
    worker_id: str | None = None
    lease_until_ms: int = 0
    report_within_ms: int = 0
    """If the agent runs the job itself, the time it has from the start to its report. For a worker's job, 0."""
    run_id: str | None = None
    correlation_id: str | None = None
    on_behalf_of: str | None = None
    user_source: UserSource = "agent"
    queue: str | None = None
    ancestors: list[Ancestor] = []
    start_by_ms: int
    granted_at_ms: int = 0
    granted_under: int = 0
    """The control offset of the grant. Only revocations after this offset apply to the attempt."""
    judged_tags: list[str] = []
    breached: list[str] = []
    """The constraints that the attempt broke or tried to break. If there are any, its output is held."""
    may_be_audited: bool = False
    reviewed_as: str | None = None
    """For the output of a workflow run: the job topic whose rule and reviewers apply in place of those of ``topic``."""
    step_topics: list[str] = []
    """For the output of a workflow run: the job topics of its actions. The output may have data from any of them."""
    reader_id: str | None = None
    """For the output of a run without a job: the agent that has started the run."""
    customer_tag: str = ""
    scanned: list[TextFinding] | None = None
    """What the scanners have found in its output. It is set only for the step that reviews the output."""
    overdue: bool = False
    """Whether the attempt has ended only because the agent's report is missing. A late report reopens it."""
    forget_at_ms: int = 0
    """Set when the attempt ends. Until then the entry is kept, however long that takes."""


def entry_name(job_id: str) -> str:
    """Return the name of a job's entry."""
    return f"job/{job_id}"


class AttemptIds(TypedDict):
    """The fields that name an attempt in the journal."""

    job_id: str
    agent_id: str
    submission_seq: int
    grant_id: str
    attempt: int


def list_earlier_ids(attempt: Attempt) -> list[str]:
    """Return the ids of the agents that have handed an attempt's job on."""
    return [ancestor.agent_id for ancestor in attempt.ancestors]


def get_attempt_ids(event: WorkerEvent | Granted, attempt: Attempt) -> AttemptIds:
    """Return the ids of the attempt that an input is about."""
    return {
        "job_id": event.job_id,
        "agent_id": event.agent_id,
        "submission_seq": attempt.submission_seq,
        "grant_id": event.grant_id,
        "attempt": event.attempt,
    }


def refuse(ctx: OutputsContext, event: WorkerEvent, code: str, message: str, *, incident: bool = True) -> None:
    """Refuse a worker's event, or record the incident that it reports."""
    ctx.refuse(
        job_id=event.job_id,
        agent_id=event.agent_id,
        subject=SUBJECTS.get(type(event).__name__, "start"),
        code=code,
        message=message,
        incident=incident,
        principal=f"worker/{event.worker_id}",
        ref=event.grant_id,
    )


def add_doubt(ctx: OutputsContext, job_id: str) -> None:
    """Remember that an input about a job could not be processed. If ``job_id`` is empty, it may be about any job."""
    ctx.state.doubts[job_id] = ctx.at_ms
    if len(ctx.state.doubts) > DOUBTS_MAX:
        ctx.state.doubts = {"": ctx.at_ms}


def is_in_doubt(ctx: OutputsContext, job_id: str, attempt: Attempt) -> bool:
    """Return whether an attempt may have started, or broken a constraint, without this step knowing."""
    doubts = ctx.state.doubts
    return bool(doubts) and attempt.granted_at_ms <= max(doubts.get(job_id, -1), doubts.get("", -1))


def is_step(event: Output, attempt: Attempt) -> bool:
    """Return whether an output is that of a workflow's step. Only the run reads it, and no agent has its key."""
    return attempt.run_id is not None and event.agent_id.startswith(WORKFLOW) and attempt.pool != WORKFLOW_POOL


def get_own_action(ctx: OutputsContext, attempt: Attempt) -> Action:
    """Return the action of an attempt's job. A run that a trigger has started has none."""
    return ctx.control.policy.get_action(attempt.topic) if attempt.reader_id is None else Action()


def untrack_lease(ctx: OutputsContext, job_id: str) -> None:
    """Remove a job from those that share the lease timer."""
    ctx.state.leases = tuple(leased_id for leased_id in ctx.state.leases if leased_id != job_id)


def end_attempt(ctx: OutputsContext, job_id: str, attempt: Attempt) -> None:
    """End the attempt. Later events about it are late."""
    untrack_lease(ctx, job_id)
    attempt.phase, attempt.scanned = "ended", None
    if not attempt.overdue:  # after a late report, the title may still be needed for a held output
        attempt.title = None
    attempt.forget_at_ms = ctx.at_ms + (LATE_REPORT_MS_MAX if attempt.overdue else ENTRY_RETENTION_MS)
    ctx.put(entry_name(job_id), attempt)
    ctx.schedule_deletion(entry_name(job_id), attempt.forget_at_ms)
