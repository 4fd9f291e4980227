"""Turn the events of coding agents into jobs. The docstring of `answer_event` is a text of the OpenAPI document.

A call that the model tries again has a new id, so `api/calls/lifecycle.py` chooses its job. The job's id begins with a
hash of the session; `POST /v1/jobs` creates no job with such an id. The call's id is the claim, by which the hook after
the call finds the job.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import re
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar
from urllib.parse import quote, unquote

import msgspec
from pydantic import BaseModel, ValidationError

from sluicegate.api.calls.lifecycle import Series
from sluicegate.api.jobs.agent_jobs import INDEX_LAG_SEC_MAX, Call, Declined
from sluicegate.api.jobs.job import TrackedJob, derive_runner_id
from sluicegate.api.models import CallTerms, JobStatus, Report
from sluicegate.api.operations import Operation, RequestContext, choose_tool_payload, report_output
from sluicegate.api.problems import explain_error, to_invalid_request
from sluicegate.api.status import MESSAGES, REDACTED, WITHHELD
from sluicegate.coding_agents.common.agent import (
    CallAnswer,
    End,
    Event,
    Prompt,
    ResultAnswer,
    ToolCall,
    ToolResult,
)
from sluicegate.coding_agents.common.command_hooks import CommandHookAgent
from sluicegate.coding_agents.common.hook_models import AgentAnswer, AgentEvent, CommonOptions, EventOptions
from sluicegate.coding_agents.common.hook_script import PATH, UNREVIEWED
from sluicegate.coding_agents.common.tools import asks_to_leave_sandbox, to_own_arguments, to_shared_call
from sluicegate.coding_agents.registry import COMMAND_HOOK_AGENTS
from sluicegate.files.names import tool_topic
from sluicegate.policies.calls.coding_tools import MCP, SERVER, derive_topic
from sluicegate.policies.output.loggable import LoggableValue
from sluicegate.schemas.constraints import LEAVING_TAG, find_unenforced
from sluicegate.schemas.session import Session

RETRY_ADVICE: Final = " To check, make exactly the same call again."
NOT_ACCEPTED: Final = "This call has not run: the approval service did not accept it. Tell the user."
BAD_ARGUMENTS: Final = "This call has not run, because of its arguments: "
REMEMBER_ADVICE: Final = "After a yes, `sluicegate permits list` or the page Permits may offer to remember it."
UNUSABLE_EDIT: Final = "This call has not run: a reviewer has changed it in a way that this tool cannot carry out."
UNDECIDED: Final = ("checking", "waiting", "paused", "queued")
MODEL_WAIT_SEC_MAX: Final = 50.0
"""How long a hook waits for a model, a lookup or a scanner, whatever `--wait` is. Its script gives up after 59 s."""
_BAD_ARGUMENT_CODES: Final = ("unfit_payload", "not_json", "too_large")
_TOOL_ERROR: Final = "ToolError"
_ID: Final = re.compile(r"[!-~]{1,150}")
_REPORTING: Final[set[str]] = set()
"""The jobs whose output is being reported. Identical calls without ids can end at the same time, and need one each."""

Options = TypeVar("Options", bound=BaseModel)


class HookCall(NamedTuple):
    """A call of a shared tool or an MCP tool, as any coding agent makes it.

    Attributes:
        program: The coding agent's name for people.
        prefix: How the ids of all jobs of the conversation begin.
        claim: The id of this attempt to make the call.
        context: What reviewers see beside the call.
        can_prompt: Whether the program asks its user if the answer says so.
        defers: Whether a call that waits ends the run, and is made again when the run is resumed.
    """

    program: str
    prefix: str
    conversation_id: str
    tool: str
    arguments: Any
    claim: str
    session: Session
    context: Any
    subagent_id: str | None = None
    risk_tags: Sequence[str] = ()
    can_prompt: bool = False
    defers: bool = False


def parse_options(ctx: RequestContext, model: type[Options]) -> Options:
    """Return the options in a request's headers. Raises Declined."""
    try:
        return model.model_validate(dict(ctx.headers))
    except ValidationError as error:
        raise to_invalid_request(error, model) from None


def digest(*parts: Any) -> str:
    """Return 16 hex digits that stand for JSON values."""
    return hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()[:16]


def choose_topic(ctx: RequestContext, tool_name: str) -> str:
    """Choose a call's topic. While the shared tools are observed, so are MCP tools that policy does not mention."""
    agent_id = ctx.jobs.agent_id
    topic, shared_topic = derive_topic(tool_name), tool_topic(SERVER, tool_name)
    is_observed = tool_name.startswith(MCP) and ctx.catalogue.is_observed(agent_id, shared_topic)
    return shared_topic if is_observed and ctx.catalogue.is_unmentioned(agent_id, topic) else topic


def is_job_of_tool(job: TrackedJob, tool_name: str) -> bool:
    """Return whether a job has either topic of `choose_topic`, since the policy may have changed while the call ran."""
    return job.topic in (derive_topic(tool_name), tool_topic(SERVER, tool_name))


def hash_call(ctx: RequestContext, call: HookCall, topic: str, arguments: Any) -> str:
    """Return what a call with these arguments has in common with its retries."""
    return ctx.hash_call(topic, arguments, call.session)


def _hash_terms(ctx: RequestContext, call: HookCall) -> str:
    # `can_prompt` is left out, because a hook answers a job's question as its own program can, whoever submitted it.
    return ctx.hash_terms(choose_topic(ctx, call.tool), CallTerms(risk_tags=[*call.risk_tags]))


def name_series(ctx: RequestContext, call: HookCall, call_hash: str) -> str:
    """Return how the ids of the jobs of a call and of its repetitions begin."""
    # A grant holds only for the folders that the gate has judged, and two tools may have the same topic.
    more = call.tool, call.session.workspace, call.session.cwd, _hash_terms(ctx, call)
    return ctx.calls.name_series(call.prefix, call_hash, call.conversation_id, *more)


async def decide_call(ctx: RequestContext, call: HookCall) -> tuple[CallAnswer, JobStatus | None]:
    """Submit a call, and wait for its permission. Return the answer, and the job's status if there is a job.

    The answer's arguments are those of the shared tool. An error becomes a refusal, because the user would otherwise
    see only an HTTP status code.
    """
    options, topic = parse_options(ctx, CommonOptions), choose_topic(ctx, call.tool)
    if ctx.catalogue.get_run_by(topic) != "agent":
        advice = f"`sluicegate policy draft` adds the tools of {call.program} or of an MCP server"
        return CallAnswer(NOT_ACCEPTED, f"`actions.yaml` does not say `run_by: agent` for `{topic}`; {advice}"), None
    try:
        payload = await ctx.prepare_payload(topic, call.arguments)
        status = await _request_permission(ctx, call, payload, ctx.started_at + options.wait_sec * (not call.defers))
    except Exception as error:  # noqa: BLE001  # see above
        code, detail = explain_error(error)
        if code == "unavailable":  # the usual advice is for the authors of clients
            detail = "a part of the gate does not answer; to see why, run `sluicegate status`"
        return CallAnswer(f"{BAD_ARGUMENTS}{detail}" if code in _BAD_ARGUMENT_CODES else NOT_ACCEPTED, detail), None
    if status.state in UNDECIDED:
        return CallAnswer(status.message + RETRY_ADVICE, f"job `{status.job_id}` is {status.state}"), status
    if status.state != "permitted":
        for_user = f"job `{status.job_id}` has started before" if status.state == "unknown" else None
        return CallAnswer(status.message, for_user), status
    enforced = [*options.enforces.split(), *(status.met_constraints or ())]
    if names := ", ".join(find_unenforced(status.constraints, enforced)):
        reason = f"the call has not run: {call.program} does not enforce {names}"
        await report_failure(ctx, status.job_id, reason, "ConstraintUnenforceable", interrupted=True)
        return CallAnswer(NOT_ACCEPTED, f"{reason}; see `sluicegate hooks install --help`"), status
    permitted, question = choose_tool_payload(status.payload, call.arguments, payload), None
    # Also if the job counts as confirmed already: a program that the model has started could have claimed that.
    if (job := ctx.jobs.get_job(status.job_id)).confirmation in ("prompted", "confirmed"):
        question = f"Sluicegate: {await ctx.jobs.describe_question(job) or status.reason}"
        if job.decision is not None and job.decision.conversation_permit is None and job.decision.offered_scopes:
            question += f"\n{REMEMBER_ADVICE}"
    is_edited = digest(permitted) != digest(call.arguments)
    return CallAnswer(arguments=permitted if is_edited else None, question=question), status


def describe_where_to_decide(ctx: RequestContext, job_id: str) -> str:
    """Return a sentence that links to the approval request for which a job waits. It has no final full stop."""
    if not (url := ctx.jobs.web_url):
        return "A reviewer can decide at `sluicegate approvals list`"
    decision = ctx.jobs.get_job(job_id).decision
    page = f"requests/{decision.request_id}" if decision is not None and decision.request_id else f"jobs/{job_id}"
    return f"A reviewer can decide at {url}/{quote(page)}"


async def _request_permission(ctx: RequestContext, call: HookCall, payload: LoggableValue, until: float) -> JobStatus:
    jobs, claim, topic = ctx.jobs, call.claim, choose_topic(ctx, call.tool)
    call_hash = hash_call(ctx, call, topic, json.loads(payload.content))
    if (started := jobs.find_by_claim(claim, f"{call.prefix}{call_hash[:16]}-")) is not None:  # killed, then resumed
        return JobStatus(job_id=started.job_id, state="unknown", done=True, message=MESSAGES["unknown"])
    hook_files = unquote(parse_options(ctx, CommonOptions).hook_files).splitlines()
    has_folders = partial(ctx.catalogue.has_same_folders, topic, call.session)
    expected = Call(topic, lambda granted: hash_call(ctx, call, topic, granted) == call_hash, has_folders)
    series = Series(
        name_series(ctx, call, call_hash),
        _hash_terms(ctx, call),
        "resumed" if call.defers else "new",
        fits=partial(jobs.is_for, call=expected),
    )
    submit = partial(
        ctx.submit,
        topic=topic,
        payload=payload,
        context=call.context,
        claim=claim,
        terms_hash=series.terms_hash,
        risk_tags=[*call.risk_tags, *[LEAVING_TAG] * asks_to_leave_sandbox(call.tool, call.arguments)],
        correlation_id="/".join(filter(None, (call.conversation_id, call.subagent_id))),
        conversation_id=call.conversation_id,
        session=msgspec.structs.replace(call.session, hook_files=tuple(hook_files)),
        user_can_confirm=call.can_prompt,
    )
    while True:  # retry if an identical call won the race; the request's timeout bounds the loop
        async with ctx.calls.join_or_submit(series, claim, submit) as job_id:
            try:
                job = await _wait_for_decision(ctx, job_id, until, can_prompt=call.can_prompt)
            except asyncio.CancelledError:  # an agent ends its hook when the user presses Escape
                if not call.defers:
                    ctx.calls.run_in_background(ctx.calls.cancel(job_id, claim))
                raise
            job, permission = await jobs.take_permission(job.job_id, claim, expected, 0, ctx.check_not_revoked)
        if not job.by_agent or job.runner in (None, derive_runner_id(claim)):
            return await ctx.build_status(job, permission)


async def _wait_for_decision(ctx: RequestContext, job_id: str, deadline: float, *, can_prompt: bool) -> TrackedJob:
    job = await ctx.jobs.wait_until(job_id, lambda job: job.asks_user or job.state not in UNDECIDED, deadline)
    if job.is_being_checked:
        job = await ctx.jobs.wait_for_checks(job_id, ctx.started_at + MODEL_WAIT_SEC_MAX)
    if can_prompt and job.model_until_ms is not None:
        job = await ctx.jobs.wait_for_model(job_id, job.model_until_ms, ctx.started_at + MODEL_WAIT_SEC_MAX)
    if not job.asks_user:
        return job
    # After its prompt, the program runs the call without another hook, so it needs the grant now.
    job = await ctx.jobs.confirm(job_id, "prompted" if can_prompt else "nobody")
    if job.is_being_checked:  # after a confirmation, the facts are looked up again
        job = await ctx.jobs.wait_for_checks(job_id, ctx.started_at + MODEL_WAIT_SEC_MAX)
    until = deadline if job.state != "queued" else max(deadline, time.monotonic() + INDEX_LAG_SEC_MAX)
    return await ctx.jobs.wait_until(job_id, lambda job: job.state not in UNDECIDED, until)


async def await_started_job(
    ctx: RequestContext, tool_name: str, find: Callable[[], Awaitable[TrackedJob | None]]
) -> TrackedJob:
    """Wait until ``find`` returns the job of a call that has run. Raises Declined."""
    while (job := await find()) is None:
        if (
            time.monotonic() > ctx.started_at + INDEX_LAG_SEC_MAX
            or ctx.catalogue.get_run_by(choose_topic(ctx, tool_name)) != "agent"
        ):
            raise Declined("not_permitted", "this call ran without a permission; run `sluicegate hooks install` again")
        await asyncio.sleep(INDEX_LAG_SEC_MAX / 20)  # another agent API may have given the permission
    return job


async def report(ctx: RequestContext, job_id: str, outcome: Report) -> JobStatus:
    """Report the outcome of a job. One hook may report several, and the program keeps an output that passes review."""
    job_ctx = replace(ctx, job_id=job_id, agent_has_copy=True, check_sec=MODEL_WAIT_SEC_MAX)
    status = await report_output(job_ctx, outcome)
    ctx.logged_bytes = (ctx.logged_bytes or 0) + (job_ctx.logged_bytes or 0)
    return status


async def report_failure(
    ctx: RequestContext, job_id: str, message: str, kind: str = _TOOL_ERROR, *, interrupted: bool = False, **more: Any
) -> TrackedJob:
    """Report that a job has failed, without waiting for the review. ``more`` are further fields of the error."""
    error = {"type": kind, "message": message, **more}
    await report(ctx, job_id, Report(output={"error": error}, succeeded=False, interrupted=interrupted, wait_sec=0))
    return ctx.jobs.get_job(job_id)


def describe_no_result(program: str) -> str:
    """Return the error of a job whose call was permitted, but has not been reported."""
    return f"{program} gave no result: it refused the call, the call was interrupted, or its output was lost"


async def close_jobs(ctx: RequestContext, program: str, jobs: list[TrackedJob], *, withdraws: bool) -> None:
    """Report the jobs that are still running as interrupted. With ``withdraws``, also withdraw those that wait."""

    async def close(job: TrackedJob) -> None:
        with suppress(Declined):  # the job's state has changed meanwhile
            await report_failure(ctx, job.job_id, describe_no_result(program), interrupted=True)

    reports = [close(job) for job in jobs if job.state == "running"]
    await asyncio.gather(*reports, ctx.calls.withdraw_all(jobs if withdraws else ()))


async def add_to_request(ctx: RequestContext, conversation_id: str, text: str) -> None:
    """Add a prompt to what the user has written in a conversation, which makes the targets that it names known."""
    earlier = await ctx.conversations.get_request(ctx.user, conversation_id) if ctx.catalogue.reads_requests else ""
    await ctx.remember_request(conversation_id, "\n".join(filter(None, (earlier, text))))


# --- the agents that have command hooks


def _name_conversation(agent: CommandHookAgent, session_id: str) -> str:
    return f"{agent.name}-{session_id if _ID.fullmatch(session_id) and '/' not in session_id else digest(session_id)}"


def _build_prefix(agent: CommandHookAgent, session_id: str) -> str:
    return f"hook-{digest(agent.name, session_id)}-"


def _to_hook_call(agent: CommandHookAgent, call: ToolCall) -> HookCall:
    tool, arguments = to_shared_call(agent.name, agent.tools, call.tool, call.arguments)
    return HookCall(
        program=agent.title,
        prefix=_build_prefix(agent, call.session_id),
        conversation_id=_name_conversation(agent, call.session_id),
        tool=tool,
        arguments=arguments,
        claim=call.call_id or secrets.token_hex(16),
        session=Session(workspace=call.workspace, cwd=call.cwd),
        context={"program": agent.title, "tool": call.tool, "cwd": call.cwd},
        can_prompt=call.can_prompt,
        risk_tags=call.risk_tags,
    )


async def _find_outer_job(ctx: RequestContext, event: ToolCall, call: HookCall) -> TrackedJob | None:
    """Return the running job whose permission covers this call too, if there is one."""
    if event.outer is None:
        return None
    job = ctx.jobs.find_by_claim(event.outer.call_id, call.prefix)
    if job is None or job.state != "running":
        return None
    return job if event.outer.covers(await ctx.jobs.decrypt_payload(job)) else None


def _prepare_for_review(ctx: RequestContext, event: ToolCall, call: HookCall, answer: CallAnswer) -> CallAnswer:
    """Add the arguments that output review needs. In observe mode, the call stays as it is."""
    if not event.for_review or answer.refusal is not None:
        return answer
    if answer.arguments is not None:
        return answer._replace(arguments={**answer.arguments, **event.for_review})
    if ctx.catalogue.policy.is_review_observed(choose_topic(ctx, call.tool), ctx.jobs.agent_id):
        return answer
    return answer._replace(arguments={**event.arguments, **event.for_review})


async def _answer_call(ctx: RequestContext, agent: CommandHookAgent, event: ToolCall) -> CallAnswer:
    call = _to_hook_call(agent, event)
    if await _find_outer_job(ctx, event, call) is not None:
        return CallAnswer()
    answer, status = await decide_call(ctx, call)
    if status is None:
        return answer
    if status.state == "waiting":
        # Some agents show their user only what the model reads, so the link is in both texts.
        link = describe_where_to_decide(ctx, status.job_id)
        return CallAnswer(f"{answer.refusal} {link}", f"{answer.for_user}. {link}")
    problem = None
    if answer.question is not None and not event.can_prompt:
        problem = NOT_ACCEPTED  # somebody else has claimed that the user was asked
    elif event.is_only_request and answer.refusal is None:
        if answer.arguments is None:
            await report(ctx, status.job_id, Report(output=f"{agent.title} has been told the answer", wait_sec=0))
        else:
            problem = UNUSABLE_EDIT
    elif answer.arguments is not None:
        answer = answer._replace(
            arguments=to_own_arguments(agent.name, agent.tools, event.tool, (call.tool, answer.arguments))
        )
        problem = UNUSABLE_EDIT if answer.arguments is None else None
    if problem is None:
        return _prepare_for_review(ctx, event, call, answer)
    await report_failure(ctx, status.job_id, problem, "BadPayload", interrupted=True)
    return CallAnswer(problem)


async def _find_running_job(ctx: RequestContext, event: ToolCall, call: HookCall) -> TrackedJob | None:
    """Return the job of a call that has run. The job of another tool could have a more lenient output review."""
    if event.call_id is not None:
        job = ctx.jobs.find_by_claim(call.claim, call.prefix) or await _find_outer_job(ctx, event, call)
        return job if job is not None and job.state == "running" else None
    running = [job for job in ctx.jobs.list_open(call.prefix) if job.state == "running" and job.succeeded is None]
    # An older job with the same arguments may be one that the program has refused itself.
    for job in sorted(running, key=lambda job: job.submitted_at_ms, reverse=True):
        if job.topic is not None and job.job_id not in _REPORTING and is_job_of_tool(job, call.tool):
            sent = json.loads((await replace(ctx).prepare_payload(job.topic, call.arguments)).content)
            granted = await ctx.jobs.decrypt_payload(job)
            is_same = hash_call(ctx, call, job.topic, granted) == hash_call(ctx, call, job.topic, sent)
            if is_same and job.job_id not in _REPORTING:
                return job
    return None


def _build_report(event: ToolResult, wait_sec: float) -> Report:
    if event.has_failed is False:
        return Report(output=event.output, wait_sec=wait_sec)
    is_unknown = event.has_failed is None
    error = {"type": "NoExitCode" if is_unknown else _TOOL_ERROR, "message": event.output}
    return Report(output={"error": error}, succeeded=False, interrupted=is_unknown, wait_sec=wait_sec)


async def _answer_result(ctx: RequestContext, agent: CommandHookAgent, event: ToolResult) -> ResultAnswer:
    call, wait_sec = _to_hook_call(agent, event.call), parse_options(ctx, CommonOptions).wait_sec
    outcome = _build_report(event, wait_sec)
    try:
        job = await await_started_job(ctx, call.tool, partial(_find_running_job, ctx, event.call, call))
        _REPORTING.add(job.job_id)
        try:
            status = await report(ctx, job.job_id, outcome)
        finally:
            _REPORTING.discard(job.job_id)
    except Exception as error:  # noqa: BLE001  # the program would show the raw output
        explain_error(error)  # which logs an error of our own
        return ResultAnswer(True, UNREVIEWED)
    match status.review, event.has_failed, status.output:
        case "passed", _, reviewed if reviewed is outcome.output:  # otherwise review has seen another report
            return ResultAnswer(notice=status.notice)
        case ("redacted", False, reviewed) | ("redacted", True, {"error": {"message": reviewed}}):
            return ResultAnswer(True, reviewed, " ".join(filter(None, (status.message, status.notice))))
        case "redacted", None, {"error": {"message": reviewed}}:  # the status would say that the call has failed
            return ResultAnswer(True, reviewed, " ".join(filter(None, (REDACTED.strip(), status.notice))))
    return ResultAnswer(True, WITHHELD)


async def _answer(ctx: RequestContext, agent: CommandHookAgent, event: Event) -> CallAnswer | ResultAnswer | None:
    match event:
        case ToolCall():
            return await _answer_call(ctx, agent, event)
        case ToolResult():
            return await _answer_result(ctx, agent, event)
        case Prompt(session_id, text) if text:
            await add_to_request(ctx, _name_conversation(agent, session_id), text)
        case End(session_id, is_session_end):
            jobs = ctx.jobs.list_open(_build_prefix(agent, session_id))
            await close_jobs(ctx, agent.title, jobs, withdraws=is_session_end)
    return None


async def answer_event(ctx: RequestContext, body: AgentEvent) -> AgentAnswer:
    """Answer an event of a coding agent that has command hooks, such as Codex.

    `sluicegate hooks install AGENT` sets up the hooks, whose script sends each event here. The event before a tool call
    submits a job and waits for its permission. The event after the call reports the output, and the answer replaces it
    with the reviewed one.

    Headers: `Sluicegate-Agent` is the name that `hooks install` takes, and `Sluicegate-Event` is the coding agent's own
    name for the event. `Sluicegate-Wait-Sec`, `Sluicegate-Enforces` and `Sluicegate-Workspace` are as for Claude Code.
    """
    options, agents = parse_options(ctx, EventOptions), COMMAND_HOOK_AGENTS
    if (agent := agents.get(options.agent)) is None:
        raise Declined("invalid_request", f"`Sluicegate-Agent` must be one of: {', '.join(agents)}")
    try:
        event = agent.parse_event(options.event, body.model_extra or {}, unquote(options.workspace) or None)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        problem = f"this is no event of {agent.title} that Sluicegate knows ({type(error).__name__}: {error})"
        raise Declined("invalid_request", f"{problem}; run `sluicegate hooks install {agent.name}` again") from None
    return AgentAnswer(sluicegate=agent.build_answer(event, await _answer(ctx, agent, event)))


async def answer_report(ctx: RequestContext, body: AgentEvent) -> AgentAnswer:
    """Answer an event after a tool call, or at the end of a turn or a session.

    This is the same as `POST /v1/hooks/event`, but it is completed even if the caller disconnects.
    """
    return await answer_event(ctx, body)


EVENT_OPERATIONS: Final = (
    Operation("POST", f"{PATH}event", answer_event, AgentEvent, AgentAnswer),
    Operation("POST", f"{PATH}report", answer_report, AgentEvent, AgentAnswer, submits_output=True),
)
