"""What the door does for each request. The docstrings are the texts of the OpenAPI document."""

from __future__ import annotations

import hashlib
import json
import secrets
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from pydantic import BaseModel

from sluicegate.api.catalogue import Catalogue
from sluicegate.api.contents import (
    Loggable,
    has_summary,
    loggable_output,
    loggable_payload,
    make_loggable,
    restore,
)
from sluicegate.api.jobs.delegate import STEP_SEC_MAX, Delegate
from sluicegate.api.jobs.job import Job
from sluicegate.api.large_review import LargeReviews
from sluicegate.api.models import JobStatus, Model, Reply, Report, Start, Submission, Tools, Wait
from sluicegate.api.status import status_of
from sluicegate.clients.handler.frames import OUTPUT_BYTES_MAX
from sluicegate.clients.jobs.intents import new_job_id
from sluicegate.clients.jobs.strict_json import json_bytes
from sluicegate.policies.output.binary import summarize
from sluicegate.policies.output.review import Review
from sluicegate.schemas.events import DoorReview
from sluicegate.schemas.files.tool_definitions import definition_hash, definition_text, describe_changes

PASSED_ON: Final = ("confidence", "risk_tags", "correlation_id", "on_behalf_of")
TYPES: Final = "payload_types"
PARTS_MISSING: Final = "the call has not run: the log has only the hash of a large argument; make the call again"


@dataclass
class Call:
    """One request of an agent. ``confirm`` raises Declined if its token was revoked while it waited.

    ``logged_bytes`` is how much of the request has gone to the log, if that may be less than all of it.
    """

    jobs: Delegate
    large_reviews: LargeReviews
    catalogue: Catalogue
    confirm: Callable[[], Awaitable[None]]
    job_id: str
    traceparent: str
    began: float
    headers: Mapping[str, str]
    logged_bytes: int | None = None

    async def status(self, job: Job) -> JobStatus:
        """The answer about a job."""
        return status_of(job, await self.jobs.outcome(job))

    async def loggable(self, topic: str, payload: Any) -> Loggable:
        """A payload as the log holds it. A worker gets it from there, so its payload must fit as it is."""
        if self.catalogue.run_by(topic) == "worker":
            return Loggable(await self.jobs.in_thread(json_bytes, payload), {})
        limits = await self.jobs.payload_bytes_max(), self.catalogue.policy.output_policy.detectors
        is_observed = self.catalogue.is_observed(self.jobs.agent_id, topic)
        loggable = await self.jobs.in_thread(loggable_payload, payload, *limits, is_observed=is_observed)
        if loggable.parts:
            self.logged_bytes = len(loggable.content)
        return loggable

    async def submit(self, job_id: str, topic: str, payload: Loggable, context: Any, **more: Any) -> Job:
        """As `Delegate.submit`. Raises Declined, too, for what the policy does not know."""
        agent_id = self.jobs.agent_id
        if not self.jobs.job(job_id).job_hash:  # a job that the gate has stays reachable when the policy changes
            self.catalogue.check(agent_id, topic, json.loads(payload.content))
        version = self.catalogue.policy.agents[agent_id].version
        more["context"] = None if context is None else json.loads(make_loggable(context).content)
        return await self.jobs.submit(job_id, topic, payload.content, version, self.traceparent, **more)


async def submit_job(call: Call, given: Submission) -> JobStatus:
    """Submit a job and wait for it.

    If a worker runs it, you get its reviewed output. If you run it yourself, you get the state `permitted`: run it with
    the `payload` of the answer, then report the output. After a 202, send the same request again, with the `job_id`.
    """
    call.job_id, payload = given.job_id or new_job_id(), await call.loggable(given.topic, given.payload)
    more, notes = {name: getattr(given, name) for name in PASSED_ON}, {}
    recorded = call.catalogue.policy.action(given.topic).tool_definition
    if given.tool_definition is not None:
        current = definition_text(given.tool_definition)
        more["tool_hash"] = definition_hash(current)
        if recorded not in (None, current):
            notes["tool_changed"] = describe_changes(recorded or "", current)
    # A hook does not know the definition, so its permission does not count for a changed tool that is enforced.
    may_join = not notes or call.catalogue.is_observed(call.jobs.agent_id, given.topic)
    if may_join and (shared := await _seen_before(call.jobs, given, payload)) is not None:
        call.job_id = shared.job_id
    else:
        notes |= {} if given.payload_types is None else {TYPES: given.payload_types}
        context = notes | ({} if given.context is None else {"context": given.context}) if notes else given.context
        await call.submit(call.job_id, given.topic, payload, context, ask=given.question, **more)
    return await _take(call, given, payload)


async def _seen_before(jobs: Delegate, given: Submission, payload: Loggable) -> Job | None:
    """The job that runs this very call already: a hook and a proxy that see one action give the same claim."""
    job = None if given.claim is None else jobs.claimed(given.claim)
    if job is None or job.state != "running" or job.grant is None or job.grant.topic != given.topic:
        return None
    # In any order of keys: Claude Code may change it between the two.
    sides = await jobs.payload(job), json.loads(payload.content)
    return job if len({json.dumps(side, sort_keys=True) for side in sides}) == 1 else None


async def start_job(call: Call, given: Start) -> JobStatus:
    """Wait for a job, and take its permission if you run it yourself.

    The same as submitting it again, by its id alone. A permission that nobody takes is withdrawn after a while, by
    default an hour. One that is taken and never reported ends as `unknown`. A late report is still reviewed;
    a habit of not reporting lowers the agent's autonomy level.
    """
    call.logged_bytes = 0
    return await _take(call, given, None)


async def _take(call: Call, given: Start, payload: Loggable | None) -> JobStatus:
    await call.jobs.find(call.job_id)
    claim, deadline = given.claim or secrets.token_hex(16), call.began + given.wait_sec
    job, permission = await call.jobs.take(call.job_id, claim, deadline, call.confirm)
    status = status_of(job, await call.jobs.outcome(job), permission)
    if permission is None or job.grant is None:
        return status
    if payload is None and "payload" in given.model_fields_set:
        payload = await call.loggable(job.grant.topic, given.payload)
    status.payload = permitted_payload(status.payload, given.payload, payload)
    if has_summary(status.payload) and not has_summary(given.payload):
        failure = json_bytes({"error": {"type": "BadPayload", "message": PARTS_MISSING}})
        return await call.status(await call.jobs.report(job.job_id, failure, succeeded=False, interrupted=True))
    if "payload" not in given.model_fields_set:
        context = await call.jobs.context(job)
        context = context.get("context") if isinstance(context, dict) and "asks" in context else context
        status.payload_types = restore(context.get(TYPES), None) if isinstance(context, dict) else None
    return status


def permitted_payload(logged: Any, sent: Any, loggable: Loggable | None) -> Any:
    """What the tool gets: the very payload that was ``sent``, unless a person has edited it."""
    if loggable is not None and json_bytes(logged) == loggable.content:
        return sent
    return restore(logged, loggable)


async def get_job(call: Call, given: Wait) -> JobStatus:
    """Wait for a job, without changing anything.

    It answers as soon as the job has ended, is `ready` for you to start, or a reviewer asks a new question.
    """
    asked = (await call.jobs.find(call.job_id)).fold.question

    def news(job: Job) -> bool:
        return job.has_ended or job.state == "ready" or job.fold.question not in (None, asked)

    return await call.status(await call.jobs.until(call.job_id, news, call.began + given.wait_sec))


async def report_output(call: Call, given: Report) -> JobStatus:
    """Report the output of a job that you ran yourself, and wait for its review.

    Give the model the `output` of the answer, never your own. Only the first report counts, so it is safe to repeat.
    Repeat it after a person has released a held output: only this answer has binary parts, and text above 900 kB.
    """
    jobs, policy = call.jobs, call.catalogue.policy
    grant = (await jobs.permitted(call.job_id)).grant
    assert grant is not None
    loggable = await jobs.in_thread(loggable_output, given.output, policy.output_policy.detectors)
    content, review = loggable.content, None
    size_bytes = len(content) + sum(len(part) - len(summary) for summary, part in loggable.parts.items())
    if len(content) > OUTPUT_BYTES_MAX:
        review = await call.large_reviews.review(call.catalogue.documents, grant.topic, jobs.tenant, content)
        content = json_bytes(summarize(content, "application/json"))
    call.logged_bytes = len(content)
    outcome = {"succeeded": given.succeeded and not given.interrupted, "interrupted": given.interrupted}
    await jobs.report(call.job_id, content, **outcome, size_bytes=size_bytes, review=_door_review(review))
    status = await get_job(call, given)
    job = jobs.job(call.job_id)
    if job.result is None or job.result.output_hash != hashlib.sha256(content).hexdigest():
        return status
    if status.review == "incomplete":
        status = status_of(job, await jobs.outcome(job), has_parts=True)
    if status.review == "passed":
        status.output = given.output
    elif status.review == "redacted":
        reviewed = status.output if review is None or review.redacted is None else json.loads(review.redacted)
        status.output = await jobs.in_thread(restore, reviewed, loggable)
        # The gate must know the marks before the agent's next call can write them back.
        await jobs.until(call.job_id, lambda job: job.closed, time.monotonic() + STEP_SEC_MAX)
    return status


def _door_review(review: Review | None) -> DoorReview | None:
    if review is None:
        return None
    return DoorReview(
        decision=review.decision,
        rule=review.rule,
        details=list(review.details),
        redacted_details=None if review.redacted is None else list(review.redacted_details),
        classes=list(review.classes),
        reason=review.reason,
        mark_contexts=list(review.mark_contexts),
    )


async def withdraw_job(call: Call, given: Model) -> JobStatus:
    """Withdraw a job that has not started.

    Do this when nobody needs the job any more, so that no person spends time on it. An ended job stays as it is.
    """
    return await call.status(await call.jobs.withdraw(call.job_id))


async def answer_reviewer(call: Call, given: Reply) -> JobStatus:
    """Answer the `reviewer_question` of a job."""
    return await call.status(await call.jobs.answer(call.job_id, given.answer))


async def list_tools(call: Call, given: Model) -> Tools:
    """List what this agent may ask for, as tool definitions with JSON Schema."""
    return call.catalogue.tools(call.jobs.agent_id)


class Operation(NamedTuple):
    """One method on one path. ``takes`` is the body of a POST, else the query. ``reports``: it hands in an output."""

    method: str
    path: str
    run: Callable[[Call, Any], Coroutine[Any, Any, BaseModel]]
    takes: type[BaseModel]
    gives: type[BaseModel] = JobStatus
    reports: bool = False


JOB_OPERATIONS: Final = (
    Operation("POST", "/v1/jobs", submit_job, Submission),
    Operation("GET", "/v1/jobs/{job_id}", get_job, Wait),
    Operation("DELETE", "/v1/jobs/{job_id}", withdraw_job, Model),
    Operation("POST", "/v1/jobs/{job_id}/start", start_job, Start),
    Operation("POST", "/v1/jobs/{job_id}/output", report_output, Report, reports=True),
    Operation("POST", "/v1/jobs/{job_id}/answer", answer_reviewer, Reply),
    Operation("GET", "/v1/tools", list_tools, Model, Tools),
)
