"""Claude Code's hooks of type `http`. The docstrings of the operations are texts of the OpenAPI document.

A call that the model tries again has a new `tool_use_id`, and the door keeps no state. So a job's id is made of the
session, the call's content and a number. The `tool_use_id` is the claim, by which later hooks find the job.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import time
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from pydantic import ValidationError

from sluicegate.api.contents import Loggable
from sluicegate.api.hook_models import (
    MCP,
    BatchEvent,
    HookAnswer,
    HookEvent,
    Options,
    ToolAnswer,
    ToolEvent,
    ToolUse,
    output_to_review,
    replacement,
    stand_in,
)
from sluicegate.api.jobs.delegate import BEHIND_SEC_MAX, Declined
from sluicegate.api.jobs.job import Job, runner_of
from sluicegate.api.models import JobStatus, Report
from sluicegate.api.operations import Call, Operation, permitted_payload, report_output
from sluicegate.api.problems import explained, invalid
from sluicegate.api.status import MESSAGES, WITHHELD, status_of
from sluicegate.schemas.files.constraints import unkept
from sluicegate.schemas.files.names import tool_topic

AGAIN: Final = " To check, make exactly the same call again."
NOT_ACCEPTED: Final = "This call has not run: the approval service did not accept it. Tell the user."
UNFIT: Final = "This call has not run, because of its arguments: "
UNREVIEWED: Final = "This call has run, but its output could not be reviewed. Do not run it again. Tell the user."
EXPOSED: Final = (
    "Sluicegate ended this turn: an output has not passed review, and Claude Code does not let a hook replace it. "
    "The model reads it if you go on from here, so use /rewind or begin a new session."
)
NO_RESULT: Final = "Claude Code gave no result: it refused the call, the call was interrupted, or its output was lost"
_UNFIT_CODES: Final = ("unfit_payload", "not_json", "too_large")
_UNDECIDED: Final = ("waiting", "paused", "queued")


def _options(call: Call) -> Options:
    try:
        return Options.model_validate(dict(call.headers))
    except ValidationError as error:
        raise invalid(error, Options) from None


def _digest(*parts: Any) -> str:
    return hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()[:16]


def _session(event: HookEvent) -> str:
    """How the ids of all jobs of a session begin."""
    return f"claude-{_digest(event.session_id)}-"


def _equal_calls(event: ToolEvent) -> str:
    """How the ids of equal calls begin. The same command in another directory is another action."""
    given = event.tool_input
    if event.tool_name == "Bash" and isinstance(given, dict):
        given = given | {"description": ""}  # a model words it anew each time
    return f"{_session(event)}{_digest(event.tool_name, given, event.cwd)}-"


def _topic(call: Call, use: ToolUse) -> str:
    """While Claude Code is only observed, so are the tools of an MCP server that the policy says nothing about."""
    agent_id, as_own = call.jobs.agent_id, tool_topic("claude", use.tool_name)
    is_observed = use.tool_name.startswith(MCP) and call.catalogue.is_observed(agent_id, as_own)
    return as_own if is_observed and call.catalogue.is_unmentioned(agent_id, use.topic) else use.topic


async def pre_tool_use(call: Call, given: ToolEvent) -> HookAnswer:
    """Claude Code's hook `PreToolUse`: submit a call, and wait for its permission.

    `sluicegate hooks install` sets up all hooks. Each needs `"onFailure": "block"`. An equal call in the same session
    is the same job until that has started. A call that still waits is denied, with the advice to make it again.

    Headers: `Sluicegate-Wait-Sec` is the `wait_sec`. `Sluicegate-Enforces` names the constraints that you keep, with
    spaces between. With `Sluicegate-Defer: 1 sdk-cli` a call that waits is deferred at once. Never send that from a
    terminal session, which would run the call.
    """
    options = _options(call)
    defers = options.defers and given.agent_id is None  # a subagent cannot be resumed
    if (started := call.jobs.claimed(given.tool_use_id, _equal_calls(given))) is not None:
        return _denied(MESSAGES["unknown"], f"job `{started.job_id}` has started before")  # killed, then resumed
    if call.catalogue.run_by(topic := _topic(call, given)) != "agent":
        advice = "`sluicegate policy draft` adds the tools of Claude Code or of an MCP server"
        return _denied(NOT_ACCEPTED, f"`actions.yaml` does not say `run_by: agent` for `{topic}`; {advice}")
    try:
        payload = await call.loggable(topic, given.tool_input)
        status = await _permission(call, given, payload, call.began + (0 if defers else options.wait_sec), defers)
    except Exception as error:  # noqa: BLE001  # of an HTTP error the user would see only the number
        code, detail = explained(error)
        return _denied(f"{UNFIT}{detail}" if code in _UNFIT_CODES else NOT_ACCEPTED, detail)
    if status.state in _UNDECIDED:
        if defers:
            return _before(permission_decision="defer")
        return _denied(status.message + AGAIN, f"job `{status.job_id}` is {status.state}")
    if status.state != "permitted":
        return _denied(status.message)
    if names := ", ".join(unkept(status.constraints, options.enforces.split())):
        why = f"the call has not run: Claude Code does not enforce {names}"
        await _report_failure(call, status.job_id, why, "ConstraintUnenforceable", interrupted=True)
        return _denied(NOT_ACCEPTED, f"{why}; see `sluicegate hooks install --help`")
    permitted = permitted_payload(status.payload, given.tool_input, payload)
    if _digest(permitted) == _digest(given.tool_input):
        return HookAnswer()
    said = "This call runs with the arguments that were approved, which differ from the ones you gave."
    return _before(updated_input=permitted, additional_context=said)


def _before(**answer: Any) -> HookAnswer:
    return HookAnswer(hook_specific_output=ToolAnswer(hook_event_name="PreToolUse", **answer))


def _denied(for_model: str, for_user: str | None = None) -> HookAnswer:
    answer = _before(permission_decision="deny", permission_decision_reason=for_model)
    answer.system_message = for_user and f"Sluicegate: {for_user}"
    return answer


async def _permission(call: Call, event: ToolEvent, payload: Loggable, deadline: float, defers: bool) -> JobStatus:
    jobs, prefix = call.jobs, _equal_calls(event)
    while True:  # once more for each equal call that was faster; the door limits the time of the whole request
        job = jobs.last_with(prefix)
        if job is None or await _used_up(call, job, defers):
            number = 1 if job is None else int(job.job_id.removeprefix(prefix)) + 1
            run = "/".join(filter(None, (event.session_id, event.agent_id)))
            job = await call.submit(
                f"{prefix}{number:06}", _topic(call, event), payload, {"cwd": event.cwd}, correlation_id=run
            )
        await jobs.until(job.job_id, lambda job: job.state not in _UNDECIDED, deadline)
        job, permission = await jobs.take(job.job_id, event.tool_use_id, 0, call.confirm)
        if not job.by_agent or job.runner in (None, runner_of(event.tool_use_id)):
            return status_of(job, await jobs.outcome(job), permission)


async def _used_up(call: Call, job: Job, defers: bool) -> bool:
    """Whether an equal call is a new job. A person's denial stands: the door cannot know if the model has read it."""
    if job.runner is not None or (outcome := await call.jobs.outcome(job)) is None:
        return job.runner is not None
    if outcome.outcome == "expired":
        return not defers  # a script that resumes until the call is decided would never end
    return outcome.outcome != "denied" or outcome.by == "policy"


async def _started(call: Call, event: ToolEvent) -> Job:
    """The job of a call that has run. Raises Declined."""
    while (job := call.jobs.claimed(event.tool_use_id, _session(event))) is None:
        if time.monotonic() > call.began + BEHIND_SEC_MAX or call.catalogue.run_by(_topic(call, event)) != "agent":
            raise Declined("not_permitted", "this call ran without a permission; run `sluicegate hooks install` again")
        await asyncio.sleep(BEHIND_SEC_MAX / 20)  # another door may have given the permission
    return job


async def _report_failure(
    call: Call, job_id: str, message: str, kind: str = "ToolError", *, interrupted: bool = False, **more: Any
) -> Job:
    error = {"type": kind, "message": message, **more}
    await _report(call, job_id, Report(output={"error": error}, succeeded=False, interrupted=interrupted, wait_sec=0))
    return call.jobs.job(job_id)


async def _report(call: Call, job_id: str, report: Report) -> JobStatus:
    about_job = replace(call, job_id=job_id)  # one hook may report several jobs
    status = await report_output(about_job, report)
    call.logged_bytes = (call.logged_bytes or 0) + (about_job.logged_bytes or 0)
    return status


async def post_tool_use(call: Call, given: ToolEvent) -> HookAnswer:
    """Claude Code's hook `PostToolUse`: report an output, and replace it with what review lets out.

    An output that the MCP proxy has reported stays as it is. Errors are answered with 200 and a replacement too,
    because Claude Code keeps the raw output when this hook fails.
    """
    output = output_to_review(given)
    try:
        job = await _started(call, given)
        if given.tool_name.startswith(MCP) and job.succeeded:
            call.logged_bytes = 0
            return HookAnswer()
        status = await _report(call, job.job_id, Report(output=output, wait_sec=_options(call).wait_sec))
    except Exception as error:  # noqa: BLE001  # see above
        answer = _instead(given, UNREVIEWED)
        answer.system_message = f"Sluicegate: {explained(error)[1]}"
        return answer
    if status.state == "succeeded" and status.review == "passed":
        return HookAnswer()
    is_redacted = status.state == "succeeded" and status.review == "redacted"
    reviewed = replacement(given, output, status.output) if is_redacted else None
    return _instead(given, WITHHELD) if reviewed is None else _after(reviewed, status.message)


def _after(output: Any, message: str) -> HookAnswer:
    answer = ToolAnswer(hook_event_name="PostToolUse", updated_tool_output=output, additional_context=message)
    return HookAnswer(hook_specific_output=answer)


def _instead(use: ToolUse, message: str) -> HookAnswer:
    output, accepted = stand_in(use, message)
    return _after(output, message) if accepted else _stopping(_after(output, message))


def _stopping(answer: HookAnswer) -> HookAnswer:
    answer.go_on, answer.stop_reason = False, EXPOSED
    return answer


async def post_tool_use_failure(call: Call, given: ToolEvent) -> HookAnswer:
    """Claude Code's hook `PostToolUseFailure`: report the error of a call.

    This hook can neither replace the error's text nor end the turn. `PostToolBatch` ends it if review objects.
    """
    job = await _report_failure(call, (await _started(call, given)).job_id, given.error, interrupted=given.is_interrupt)
    await call.jobs.until(job.job_id, lambda job: job.has_ended, call.began + _options(call).wait_sec)
    return HookAnswer()


async def _exposed(call: Call, job: Job) -> bool:
    """Whether Claude Code may be about to show the model an error that has not passed review."""
    if job.succeeded is not False:
        return False
    status = status_of(job, await call.jobs.outcome(job), has_parts=True)  # Claude Code has the whole error
    match status.output:
        case {"isError": True}:  # from the MCP proxy, which gave Claude Code only the reviewed text
            return False
        case {"error": {"type": "OutputTooLarge"}}:  # review saw only this note
            return True
    return status.review != "passed"


async def post_tool_batch(call: Call, given: BatchEvent) -> HookAnswer:
    """Claude Code's hook `PostToolBatch`: the last check before the model reads the results.

    It reports the permitted calls that have no report, such as those that Claude Code refused itself. It ends the turn
    if their text, or that of a failed call, has not passed review. If the door is away, `onFailure` ends the turn.
    """
    answer, call.logged_bytes = HookAnswer(), 0
    for use in given.tool_calls:
        if (job := call.jobs.claimed(use.tool_use_id, _session(given))) is None:
            continue
        if job.succeeded is None:
            job = await _report_failure(call, job.job_id, NO_RESULT, interrupted=True, shown=use.tool_response)
        if job.succeeded is None or await _exposed(call, job):  # None: it ran so long that no report counted
            _stopping(answer)
    return answer


async def user_prompt_submit(call: Call, given: HookEvent) -> HookAnswer:
    """Claude Code's hook `UserPromptSubmit`: the last check of a deferred call, which gets no `PostToolBatch`."""
    job = call.jobs.last_started(_session(given)) if _options(call).defers else None
    return _stopping(HookAnswer()) if job is not None and await _exposed(call, job) else HookAnswer()


async def _close(call: Call, jobs: list[Job], *, withdraws: bool) -> HookAnswer:
    async def close(job: Job) -> None:
        with suppress(Declined):  # it has moved on
            if job.state == "running":
                await _report_failure(call, job.job_id, NO_RESULT, interrupted=True)
            elif withdraws:
                await call.jobs.withdraw(job.job_id)

    await asyncio.gather(*map(close, jobs))
    return HookAnswer()


async def end_turn(call: Call, given: HookEvent) -> HookAnswer:
    """Claude Code's hook `Stop`: report the calls that the user refused or interrupted.

    Those of subagents stay, because they may run in the background. With `Sluicegate-Defer` the run is over now, so
    what still waits is withdrawn.
    """
    own = [
        job
        for job in call.jobs.open_with(_session(given))
        if job.state != "running" or (job.decision is not None and job.decision.correlation_id == given.session_id)
    ]
    return await _close(call, own, withdraws=_options(call).defers)


async def end_session(call: Call, given: HookEvent) -> HookAnswer:
    """Claude Code's hook `SessionEnd`: report the calls that were interrupted, and withdraw those that wait.

    With `Sluicegate-Defer` they go on waiting, because the session will be resumed.
    """
    return await _close(call, call.jobs.open_with(_session(given)), withdraws=not _options(call).defers)


_PATH: Final = "/v1/hooks/claude-code"
HOOK_OPERATIONS: Final = (
    Operation("POST", f"{_PATH}/PreToolUse", pre_tool_use, ToolEvent, HookAnswer),
    Operation("POST", f"{_PATH}/PostToolUse", post_tool_use, ToolEvent, HookAnswer, reports=True),
    Operation("POST", f"{_PATH}/PostToolUseFailure", post_tool_use_failure, ToolEvent, HookAnswer, reports=True),
    Operation("POST", f"{_PATH}/PostToolBatch", post_tool_batch, BatchEvent, HookAnswer, reports=True),
    Operation("POST", f"{_PATH}/UserPromptSubmit", user_prompt_submit, HookEvent, HookAnswer),
    Operation("POST", f"{_PATH}/Stop", end_turn, HookEvent, HookAnswer, reports=True),
    Operation("POST", f"{_PATH}/SessionEnd", end_session, HookEvent, HookAnswer, reports=True),
)
