"""Pass reviewers' questions on to the agent, and the agent's answers back to the desk. Pure.

    desk  --Question-->  gate  --Questioned------->  agent
    agent --Answer---->  gate  --RequestAnswered-->  desk

A question changes neither the request nor its deadline. The gate checks that the job's own agent answers an open
question. It does not decrypt the answer.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.gate.limits import Fault, check_envelope, refuse_if_bad_sender
from sluicegate.processors.gate.state import GateContext, JobEntry, get_submission_ids, load_job, save_job
from sluicegate.schemas.events import Answer, Answered, Question, Questioned, RequestAnswered
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.payload import ANSWER_BYTES_MAX
from sluicegate.streams.contract.topics import REQUESTS

QUESTIONS_MAX: Final = 20
"""How many questions about one job may be open. A further one drops the oldest."""


def on_question(ctx: GateContext, event: Question) -> None:
    """Pass a question on to the agent, while its job waits for people."""
    job = load_job(ctx, event.job_id)
    if job is None or job.phase != "asked" or job.approval.request_id != event.request_id:
        detail = "the job is not waiting for this request"
        ctx.note("question", detail, event.job_id, event.agent_id)
        return
    job.approval.questions = [*job.approval.questions, event.question_id][-QUESTIONS_MAX:]
    save_job(ctx, event.job_id, job)
    ctx.journal(
        Questioned,
        **get_submission_ids(event, job),
        request_id=event.request_id,
        question_id=event.question_id,
        text=event.text,
    )


def on_answer(ctx: GateContext, event: Answer) -> None:
    """Pass the agent's answer on to the desk, once for each question."""
    if refuse_if_bad_sender(ctx, event.job_id, event.agent_id, "answer"):
        return
    job = load_job(ctx, event.job_id)
    fault = _check_answer(ctx, event, job)
    if job is None or fault is not None:
        code, message = fault or ("unknown_request", "unknown job")
        ctx.refuse(
            job_id=event.job_id,
            agent_id=event.agent_id,
            subject="answer",
            code=code,
            message=message,
            authenticated=True,
            principal=f"agent/{event.agent_id}",
            ref=event.question_id,
        )
        return
    job.approval.questions = [question_id for question_id in job.approval.questions if question_id != event.question_id]
    save_job(ctx, event.job_id, job)
    answered = RequestAnswered(
        request_id=event.request_id,
        desk=DEFAULT_DESK,
        origin="gate",
        question_id=event.question_id,
        job_id=event.job_id,
        agent_id=event.agent_id,
        answer=event.answer,
    )
    ctx.send(REQUESTS, DEFAULT_DESK, answered, derive_id("answer", event.request_id, event.question_id))
    ctx.journal(Answered, **get_submission_ids(event, job), question_id=event.question_id)


def _check_answer(ctx: GateContext, event: Answer, job: JobEntry | None) -> Fault | None:
    """Return what is wrong with an answer, or None."""
    if job is None or job.phase != "asked" or job.approval.request_id != event.request_id:
        return "unknown_request", f"job `{event.job_id}` is not waiting for request `{event.request_id}`"
    if event.question_id not in job.approval.questions:
        return "unknown_question", f"question `{event.question_id}` is not open; it was answered before, or never asked"
    size = len(event.answer.content)
    if size > ANSWER_BYTES_MAX:
        return "answer_bytes_max", f"the answer has {size} bytes, limit {ANSWER_BYTES_MAX}; shorten it"
    return check_envelope(event.answer, event.agent_id, event.job_id, ctx.control)
