"""End a run, and send what it returns to output review. Pure.

Steps pass their results to each other unredacted, so a run's result must not reach its starter directly. It is
encrypted with a key that no agent gets, and output review treats it as an output of the action that has produced it.

    started by    the engine writes             the starter reads
    a job         RunOutput and RunEnded        the job's Result
    a trigger     RunOutput, and then waits     RunEnded, which the engine writes when review has answered
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

import msgspec

from sluicegate.policies.documents.definition import ExpressionError
from sluicegate.policies.workflows.run import EndRun, Run
from sluicegate.processors.outputs.state import RUN_LEASE_MS
from sluicegate.processors.workflows.state import CLEANUP_TIMER, CallingJob, LoadedRun, RunContext, to_json
from sluicegate.schemas.errors import SealingError
from sluicegate.schemas.events import Ancestor, RunEnded, RunOutput, RunOutputReviewed, Sealed
from sluicegate.schemas.ids import ENGINE_AGENT, WORKFLOW, derive_id, to_result_id
from sluicegate.schemas.key_ids import to_run_output_key_id
from sluicegate.schemas.payload import NONE, hash_payload
from sluicegate.streams.contract.topics import STARTS

LOST_RECORDS_WARNING: Final = "the log has lost records, so this run may have gone further than it shows; check by hand"
NOT_RUN: Final = "NotRun"
"""The type of error by which any worker says that a job has not run."""
NO_RESULT: Final = {"note": "The workflow has completed, but it has no result to return."}
_ENDINGS: Final = {
    "denied": "A step of the workflow was denied. Do not try it again, or in another way. Tell the user.",
    "expired": "The workflow has stopped, because nobody decided about one of its steps in time.",
    "cancelled": "The workflow was cancelled.",
    "failed": "The workflow has failed.",
}
"""What the model reads about a run that has not completed. A run's reason can quote the policy, so it is left out."""


class SealedOutput(msgspec.Struct, frozen=True):
    """A run's output as review gets it. ``is_result`` is False for a message of the engine itself."""

    sealed: Sealed
    output_hash: str
    size_bytes: int
    is_result: bool = False


def end_run(loaded: LoadedRun, effect: EndRun) -> None:
    """Send a run's output to review, and record the run's end unless that must wait for the review."""
    ctx, start = loaded.ctx, loaded.start
    last_step = loaded.values.find_last_step(loaded.run, None) if effect.outcome == "completed" else None
    output = None if last_step is None else ctx.control.read_sealed(seal_result, loaded, last_step)
    if start.job is not None:
        output = output or ctx.control.read_sealed(seal_output, ctx, start.trigger, _describe_end(loaded.run, effect))
        _send_result(loaded, start.agent_id, start.job, output)
    elif output is not None:
        result_id = to_result_id(ctx.key)
        _send_result(loaded, WORKFLOW + start.workflow, CallingJob(result_id, result_id, 1), output)
        loaded.run.awaits_review = True
        ctx.note("output", "sent to output review")
        ctx.set_timer(f"{CLEANUP_TIMER}/0/", ctx.at_ms + RUN_LEASE_MS)  # the run ends even if review never answers
        return
    record_end(loaded, None)


def record_end(loaded: LoadedRun, review: RunOutputReviewed | None) -> None:
    """Journal the end of a run, with the reviewed output if there is one."""
    ctx, run = loaded.ctx, loaded.run
    is_withheld = run.awaits_review and (review is None or review.output is None)
    reasons = [
        run.reason,
        "its output is withheld" if is_withheld else "",
        LOST_RECORDS_WARNING if loaded.has_lost_records else "",
    ]
    run.awaits_review = False
    ctx.journal(
        RunEnded,
        run_id=ctx.key,
        workflow=loaded.start.workflow,
        outcome=run.outcome or "failed",
        reason="; ".join(filter(None, reasons)) or None,
        output=None if review is None else review.output,
        output_safety_decision=None if review is None else review.output_safety_decision,
        took_ms=ctx.at_ms - loaded.start.at_ms,
    )
    # The ids of its jobs are made of the run's id, so the run is kept for as long as the gate keeps them.
    ctx.set_timer(f"{CLEANUP_TIMER}/0/", ctx.at_ms + ctx.control.settings.idempotency_window_sec * 1000)


def _describe_end(run: Run, effect: EndRun) -> dict[str, Any]:
    if effect.outcome == "completed":
        return NO_RESULT
    message = f"{_ENDINGS[effect.outcome]} Its earlier steps may have run."
    for text in dict.fromkeys(step.message for step in run.steps.values() if step.outcome == "denied" and step.message):
        message += f' You may tell the user: "{text}"'
    return {"error": {"type": f"Run{effect.outcome.title()}", "message": message}}


def _send_result(loaded: LoadedRun, agent_id: str, job: CallingJob, output: SealedOutput) -> None:
    start, run = loaded.start, loaded.run
    event = _build_event(loaded.ctx, agent_id, job, output)
    event.succeeded, event.interrupted = run.outcome == "completed", run.outcome == "cancelled"
    if output.is_result:
        # A subworkflow's result is made from that of its last action, so this is an action in every case.
        action = next(name for name in reversed(run.finished) if run.steps[name].outcome == "done")
        event.reviewed_as, event.queue = loaded.definition.steps[action].topic, run.steps[action].queue
        done = (loaded.definition.steps[name] for name in run.finished if run.steps[name].outcome == "done")
        event.step_topics = sorted({step.topic for step in done if step.topic})
    if start.job is None:
        starter = Ancestor(
            agent_id=start.agent_id,
            is_verified=True,
            correlation_id=start.correlation_id,
            on_behalf_of=start.on_behalf_of,
            user_source=start.user_source,
        )
        event.ancestors = [starter, *start.ancestors]
    loaded.ctx.send(STARTS, agent_id, event, derive_id("output", job.grant_id))


def send_not_run(ctx: RunContext, agent_id: str, job: CallingJob, payload: Sealed, message: str) -> None:
    """End a granted job whose run cannot start, with an output that says that nothing has run."""
    output = ctx.control.read_sealed(seal_output, ctx, payload, {"error": {"type": NOT_RUN, "message": message}})
    ctx.send(STARTS, agent_id, _build_event(ctx, agent_id, job, output), derive_id("output", job.grant_id))


def _build_event(ctx: RunContext, agent_id: str, job: CallingJob, output: SealedOutput) -> RunOutput:
    return RunOutput(
        job_id=job.job_id,
        agent_id=agent_id,
        grant_id=job.grant_id,
        attempt=job.attempt,
        worker_id=ctx.key,
        succeeded=False,
        output=output.sealed,
        output_hash=output.output_hash,
        output_size_bytes=output.size_bytes,
    )


def seal_result(loaded: LoadedRun, last_step: str) -> SealedOutput | None:
    """Return the result of a run's last step, encrypted for review. None if it is unavailable or too large."""
    with suppress(ExpressionError, SealingError):
        content = to_json(loaded.values.get_result(loaded.run, last_step))
        if len(content) <= loaded.ctx.control.settings.payload_bytes_max:  # `output` may repeat values
            return msgspec.structs.replace(_seal(loaded.ctx, loaded.start.trigger, content), is_result=True)
    return None


def seal_output(ctx: RunContext, payload: Sealed, value: Any) -> SealedOutput:
    """Return a value, encrypted for review as the output of the job with this payload.

    If the job's key is erased, the envelope is empty. Review then finds the key erased too, and ends the job.
    """
    try:
        return _seal(ctx, payload, to_json(value))
    except SealingError:
        return SealedOutput(msgspec.structs.replace(payload, content=b""), "", 0)


def _seal(ctx: RunContext, payload: Sealed, content: bytes) -> SealedOutput:
    key_id = "" if payload.algorithm == NONE else to_run_output_key_id(payload.key_id, ctx.at_ms)
    salt = ctx.control.agent_key(ENGINE_AGENT).salt(ctx.key)
    sealed = ctx.control.keys.seal(content, salt, key_id, f"{ctx.key}#output")
    return SealedOutput(sealed, hash_payload(content, salt), len(content))
