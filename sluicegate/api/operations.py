"""What the agent API does for each request. The docstrings are the texts of the OpenAPI document."""

from __future__ import annotations

import json
import re
import secrets
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from pydantic import BaseModel

from sluicegate.api.catalogue import Catalogue
from sluicegate.api.jobs.agent_jobs import STEP_SEC_MAX, AgentJobs, Call
from sluicegate.api.jobs.job import TrackedJob
from sluicegate.api.large_review import LargeReviews
from sluicegate.api.models import JobStatus, Model, Reply, Report, Start, Submission, Tools, UserAnswer, Wait
from sluicegate.api.status import build_job_status
from sluicegate.clients.jobs.intents import new_job_id
from sluicegate.clients.jobs.loggable import (
    LoggableValue,
    has_summary,
    make_loggable,
    make_output_loggable,
    make_payload_loggable,
    restore,
)
from sluicegate.grants.decision import Start as Permission
from sluicegate.grants.outcomes import OUTPUT_BYTES_MAX
from sluicegate.policies.output.binary import summarize
from sluicegate.policies.output.review import Review
from sluicegate.schemas.events import ApiReview
from sluicegate.schemas.session import Session
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.schemas.tool_definitions import definition_hash, definition_text, describe_changes

FORWARDED_FIELDS: Final = ("confidence", "risk_tags", "correlation_id", "on_behalf_of", "user_can_confirm")
PAYLOAD_TYPES_KEY: Final = "payload_types"
PARTS_MISSING: Final = "the call has not run: the log has only the hash of a large argument; make the call again"
RESERVED_JOB_ID: Final = re.compile(r"(claude|mcp-call)-[0-9a-f]{16}-")
"""How the ids begin that the hooks and `/mcp` create. They find a call's job by its id, so no caller may choose one."""


@dataclass
class RequestContext:
    """One request of an agent. ``check_not_revoked`` raises Declined if its token was revoked while it waited.

    ``logged_bytes`` is how much of the request has gone to the log, if that may be less than all of it.
    ``agent_has_copy`` says that the caller will never ask for an output that passed review.
    """

    jobs: AgentJobs
    large_reviews: LargeReviews
    catalogue: Catalogue
    check_not_revoked: Callable[[], Awaitable[None]]
    job_id: str
    traceparent: str
    started_at: float
    headers: Mapping[str, str]
    logged_bytes: int | None = None
    agent_has_copy: bool = False

    async def build_status(self, job: TrackedJob, permission: Permission | None = None) -> JobStatus:
        """Build the response that describes a job."""
        status = build_job_status(job, await self.jobs.get_outcome(job), permission)
        status.user_question = await self.jobs.describe_question(job) if job.asks_user else None
        return status

    async def prepare_payload(self, topic: str, payload: Any) -> LoggableValue:
        """Convert a payload to its form in the log. A worker reads it from there, so a worker's is not shortened."""
        if self.catalogue.get_run_by(topic) == "worker":
            return LoggableValue(await self.jobs.run_in_thread(to_json_bytes, payload), {})
        limits = await self.jobs.get_payload_bytes_max(), self.catalogue.policy.output_policy.detectors
        is_observed = self.catalogue.is_observed(self.jobs.agent_id, topic)
        loggable = await self.jobs.run_in_thread(make_payload_loggable, payload, *limits, is_observed=is_observed)
        if loggable.parts:
            self.logged_bytes = len(loggable.content)
        return loggable

    async def submit(self, job_id: str, topic: str, payload: LoggableValue, context: Any, **options: Any) -> TrackedJob:
        """Submit as `AgentJobs.submit` does. Also raises Declined for a topic or payload that policy rejects."""
        agent_id = self.jobs.agent_id
        if not (await self.jobs.read_in_turn(job_id)).job_hash:  # only new jobs: the policy may have changed since
            self.catalogue.check(agent_id, topic, json.loads(payload.content))
        version = self.catalogue.policy.agents[agent_id].version
        session = options.get("session") or Session()
        options["session"] = self.catalogue.select_needed(topic, session, self.jobs.run_folders)
        options["context"] = None if context is None else json.loads(make_loggable(context).content)
        return await self.jobs.submit(job_id, topic, payload.content, version, self.traceparent, **options)


async def submit_job(ctx: RequestContext, params: Submission) -> JobStatus:
    """Submit a job and wait for it.

    If a worker runs it, you get its reviewed output. If you run it yourself, you get the state `permitted`: run it with
    the `payload` of the answer, then report the output. After a 202, send the same request again, with the `job_id`.
    """
    ctx.job_id, payload = params.job_id or new_job_id(), await ctx.prepare_payload(params.topic, params.payload)
    options, notes = {name: getattr(params, name) for name in FORWARDED_FIELDS}, {}
    options["claim"] = claim = params.claim or secrets.token_hex(16)
    options["session"] = _to_session(params)
    recorded_definition = ctx.catalogue.policy.get_action(params.topic).tool_definition
    if params.tool_definition is not None:
        current = definition_text(params.tool_definition)
        options["tool_hash"] = definition_hash(current)
        if recorded_definition not in (None, current):
            notes["tool_changed"] = describe_changes(recorded_definition or "", current)
    # A hook does not know the definition, so its permission does not count for a changed tool that is enforced.
    may_join = not notes or ctx.catalogue.is_observed(ctx.jobs.agent_id, params.topic)
    if may_join and (running_job := await _find_duplicate(ctx, params, payload)) is not None:
        ctx.job_id = running_job.job_id
    else:
        notes |= {} if params.payload_types is None else {PAYLOAD_TYPES_KEY: params.payload_types}
        context = notes | ({} if params.context is None else {"context": params.context}) if notes else params.context
        options["is_reserved"] = RESERVED_JOB_ID.match(ctx.job_id) is not None
        await ctx.submit(ctx.job_id, params.topic, payload, context, ask=params.question, **options)
    return await _take_permission(ctx, params, claim, payload)


def _to_session(params: Start) -> Session:
    return Session() if params.session is None else Session(**params.session.model_dump())


async def _find_duplicate(ctx: RequestContext, params: Submission, payload: LoggableValue) -> TrackedJob | None:
    """Find the job that already runs this call: a hook and a proxy that see one action send the same claim."""
    job = None if params.claim is None else ctx.jobs.find_by_claim(params.claim)
    if job is None or job.state != "running" or job.grant is None:
        return None
    has_folders = partial(ctx.catalogue.has_same_folders, params.topic, _to_session(params))
    if not await ctx.jobs.is_for(job, Call(params.topic, has_folders=has_folders)):
        return None
    # Ignore the order of keys: Claude Code may change it between the hook and the proxy.
    payloads = await ctx.jobs.decrypt_payload(job), json.loads(payload.content)
    return job if len({json.dumps(candidate, sort_keys=True) for candidate in payloads}) == 1 else None


async def start_job(ctx: RequestContext, params: Start) -> JobStatus:
    """Wait for a job, and take its permission if you run it yourself.

    The same as submitting it again, by its id alone. A permission that nobody takes is withdrawn after a while, by
    default an hour. One that is taken and never reported ends as `unknown`. A late report is still reviewed;
    repeated missing reports lower the agent's autonomy level.
    """
    ctx.logged_bytes = 0
    return await _take_permission(ctx, params, params.claim or secrets.token_hex(16), None)


async def _take_permission(ctx: RequestContext, params: Start, claim: str, payload: LoggableValue | None) -> JobStatus:
    await ctx.jobs.require_job(ctx.job_id)
    deadline = ctx.started_at + params.wait_sec

    def has_folders(judged: Session) -> bool:
        return ctx.catalogue.has_same_folders(ctx.jobs.get_job(ctx.job_id).topic or "", _to_session(params), judged)

    names_folders = params.session is not None and {"workspace", "cwd"} & params.session.model_fields_set
    call = Call(params.topic, has_folders=has_folders if names_folders else None)
    job, permission = await ctx.jobs.take_permission(ctx.job_id, claim, call, deadline, ctx.check_not_revoked)
    status = await ctx.build_status(job, permission)
    if permission is None or job.grant is None:
        return status
    if payload is None and "payload" in params.model_fields_set:
        payload = await ctx.prepare_payload(job.grant.topic, params.payload)
    status.payload = choose_tool_payload(status.payload, params.payload, payload)
    if has_summary(status.payload) and not has_summary(params.payload):
        failure = to_json_bytes({"error": {"type": "BadPayload", "message": PARTS_MISSING}})
        return await ctx.build_status(await ctx.jobs.report(job.job_id, failure, succeeded=False, interrupted=True))
    if "payload" not in params.model_fields_set:
        context = await ctx.jobs.decrypt_context(job)
        context = context.get("context") if isinstance(context, dict) and "asks" in context else context
        status.payload_types = restore(context.get(PAYLOAD_TYPES_KEY), None) if isinstance(context, dict) else None
    return status


def choose_tool_payload(logged: Any, sent: Any, loggable: LoggableValue | None) -> Any:
    """Return the payload for the tool: exactly the one that was ``sent``, unless a person has edited it."""
    if loggable is not None and to_json_bytes(logged) == loggable.content:
        return sent
    return restore(logged, loggable)


async def get_job(ctx: RequestContext, params: Wait) -> JobStatus:
    """Wait for a job, without changing anything.

    It answers as soon as the job has ended, is `ready` for you to start, has a `user_question`, or a reviewer asks
    a new question.
    """
    earlier_question = (await ctx.jobs.require_job(ctx.job_id)).fold.question

    def has_update(job: TrackedJob) -> bool:
        return (
            job.has_ended or job.state == "ready" or job.asks_user or job.fold.question not in (None, earlier_question)
        )

    return await ctx.build_status(await ctx.jobs.wait_until(ctx.job_id, has_update, ctx.started_at + params.wait_sec))


async def report_output(ctx: RequestContext, params: Report) -> JobStatus:
    """Report the output of a job that you ran yourself, and wait for its review.

    Give the model the `output` of the answer, never your own. Only the first report counts, so it is safe to repeat.
    Repeat it after a person has released a held output: only this answer has binary parts, and text above 900 kB.
    """
    jobs, policy = ctx.jobs, ctx.catalogue.policy
    grant = (await jobs.permitted(ctx.job_id)).grant
    assert grant is not None
    loggable = await jobs.run_in_thread(make_output_loggable, params.output, policy.output_policy.detectors)
    content, review = loggable.content, None
    size_bytes = len(content) + sum(len(part) - len(summary) for summary, part in loggable.parts.items())
    if len(content) > OUTPUT_BYTES_MAX:
        review = await ctx.large_reviews.review(ctx.catalogue.documents, grant.topic, jobs.tenant, content)
        content = to_json_bytes(summarize(content, "application/json"))
    ctx.logged_bytes = len(content)
    outcome = {"succeeded": params.succeeded and not params.interrupted, "interrupted": params.interrupted}
    await jobs.report(
        ctx.job_id,
        content,
        **outcome,
        size_bytes=size_bytes,
        review=_to_api_review(review),
        agent_has_copy=ctx.agent_has_copy,
    )
    status = await get_job(ctx, params)
    job = jobs.get_job(ctx.job_id)
    if not jobs.is_reviewed_report(job, content):
        return status
    if status.review == "incomplete":
        status = build_job_status(job, await jobs.get_outcome(job), has_parts=True)
    if status.review == "passed":
        status.output = params.output
    elif status.review == "redacted":
        reviewed = status.output if review is None or review.redacted is None else json.loads(review.redacted)
        status.output = await jobs.run_in_thread(restore, reviewed, loggable)
        # The gate must know the redaction marks before the agent's next call can write them back.
        await jobs.wait_until(ctx.job_id, lambda job: job.closed, time.monotonic() + STEP_SEC_MAX)
    return status


def _to_api_review(review: Review | None) -> ApiReview | None:
    if review is None:
        return None
    return ApiReview(
        decision=review.decision,
        rule=review.rule,
        details=list(review.details),
        redacted_details=None if review.redacted is None else list(review.redacted_details),
        classes=list(review.classes),
        reason=review.reason,
        mark_contexts=list(review.mark_contexts),
    )


async def withdraw_job(ctx: RequestContext, params: Model) -> JobStatus:
    """Withdraw a job that has not started.

    Do this when nobody needs the job any more, so that no person spends time on it. An ended job stays as it is.
    """
    return await ctx.build_status(await ctx.jobs.withdraw(ctx.job_id))


async def answer_reviewer(ctx: RequestContext, params: Reply) -> JobStatus:
    """Answer the `reviewer_question` of a job."""
    return await ctx.build_status(await ctx.jobs.answer(ctx.job_id, params.answer))


async def confirm_job(ctx: RequestContext, params: UserAnswer) -> JobStatus:
    """Report your user's answer to the `user_question` of a job. Then go on with `start`.

    The model must not be able to call this. It is recorded as a confirmation, never as an approval.
    """
    return await ctx.build_status(await ctx.jobs.confirm(ctx.job_id, params.answer))


async def list_tools(ctx: RequestContext, params: Model) -> Tools:
    """List what this agent may ask for, as tool definitions with JSON Schema."""
    return ctx.catalogue.list_tools(ctx.jobs.agent_id)


class Operation(NamedTuple):
    """An HTTP method on a path. ``request_model`` is the model of the POST body, or else of the query."""

    method: str
    path: str
    run: Callable[[RequestContext, Any], Coroutine[Any, Any, BaseModel]]
    request_model: type[BaseModel]
    response_model: type[BaseModel] = JobStatus
    submits_output: bool = False


JOB_OPERATIONS: Final = (
    Operation("POST", "/v1/jobs", submit_job, Submission),
    Operation("GET", "/v1/jobs/{job_id}", get_job, Wait),
    Operation("DELETE", "/v1/jobs/{job_id}", withdraw_job, Model),
    # Only a POST takes a permission, because clients and proxies repeat a GET freely.
    Operation("POST", "/v1/jobs/{job_id}/start", start_job, Start),
    Operation("POST", "/v1/jobs/{job_id}/output", report_output, Report, submits_output=True),
    Operation("POST", "/v1/jobs/{job_id}/answer", answer_reviewer, Reply),
    Operation("POST", "/v1/jobs/{job_id}/confirm", confirm_job, UserAnswer),
    Operation("GET", "/v1/tools", list_tools, Model, Tools),
)
