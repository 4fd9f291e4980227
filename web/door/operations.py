"""What the door does for each request. The docstrings are the texts of the OpenAPI document."""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from pydantic import BaseModel

from sluicegate.clients.door.delegate import Delegate
from sluicegate.clients.door.job import Job
from sluicegate.clients.jobs.intents import new_job_id
from sluicegate.clients.jobs.strict_json import json_bytes
from sluicegate.web.door.catalogue import Catalogue
from sluicegate.web.door.models import JobStatus, Model, Reply, Report, Start, Submission, Tools, Wait
from sluicegate.web.door.status import status_of

PASSED_ON: Final = ("context", "confidence", "risk_tags", "correlation_id", "on_behalf_of")


@dataclass
class Call:
    """One request of an agent. ``confirm`` raises Declined if its token was revoked while it waited."""

    jobs: Delegate
    catalogue: Catalogue
    confirm: Callable[[], Awaitable[None]]
    job_id: str
    traceparent: str
    began: float
    headers: Mapping[str, str]

    async def status(self, job: Job) -> JobStatus:
        """The answer about a job."""
        return status_of(job, await self.jobs.outcome(job))


async def submit_job(call: Call, given: Submission) -> JobStatus:
    """Submit a job and wait for it.

    If a worker runs it, you get its reviewed output. If you run it yourself, you get the state `permitted`: run it with
    the `payload` of the answer, then report the output. After a 202, send the same request again, with the `job_id`.
    """
    jobs, agent_id = call.jobs, call.jobs.agent_id
    call.job_id = given.job_id or new_job_id()
    if (shared := await _seen_before(jobs, given)) is not None:
        call.job_id = shared.job_id
        return await start_job(call, given)
    if not jobs.job(call.job_id).job_hash:  # a job that the gate has stays reachable when the policy changes
        call.catalogue.check(agent_id, given.topic, given.payload)
    version, more = call.catalogue.policy.agents[agent_id].version, {name: getattr(given, name) for name in PASSED_ON}
    await jobs.submit(call.job_id, given.topic, given.payload, version, call.traceparent, ask=given.question, **more)
    return await start_job(call, given)


async def _seen_before(jobs: Delegate, given: Submission) -> Job | None:
    """The job that runs this very call already: a hook and a proxy that see one action give the same claim."""
    job = None if given.claim is None else jobs.claimed(given.claim)
    if job is None or job.phase != "running" or job.grant is None or job.grant.topic != given.topic:
        return None
    permitted = await jobs.payload(job)
    return job if await jobs.in_thread(lambda: json_bytes(permitted) == json_bytes(given.payload)) else None


async def start_job(call: Call, given: Start) -> JobStatus:
    """Wait for a job, and take its permission if you run it yourself.

    The same as submitting it again, by its id alone. A permission that nobody takes is withdrawn after a while, by
    default an hour. One that is taken and never reported ends as `unknown`. A late report is still reviewed;
    a habit of not reporting lowers the agent's autonomy level.
    """
    await call.jobs.find(call.job_id)
    claim, deadline = given.claim or secrets.token_hex(16), call.began + given.wait_sec
    job, permission = await call.jobs.take(call.job_id, claim, deadline, call.confirm)
    return status_of(job, await call.jobs.outcome(job), permission)


async def get_job(call: Call, given: Wait) -> JobStatus:
    """Wait for a job, without changing anything.

    It answers as soon as the job has ended, is `ready` for you to start, or a reviewer asks a new question.
    """
    asked = (await call.jobs.find(call.job_id)).fold.question

    def news(job: Job) -> bool:
        return job.phase in ("ended", "ready") or job.fold.question not in (None, asked)

    return await call.status(await call.jobs.until(call.job_id, news, call.began + given.wait_sec))


async def report_output(call: Call, given: Report) -> JobStatus:
    """Report the output of a job that you ran yourself, and wait for its review.

    Give the model the `output` of the answer, never your own. Only the first report counts, so it is safe to repeat.
    """
    content = await call.jobs.in_thread(json_bytes, given.output)
    succeeded = given.succeeded and not given.interrupted
    await call.jobs.report(call.job_id, content, succeeded=succeeded, interrupted=given.interrupted)
    return await get_job(call, given)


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
