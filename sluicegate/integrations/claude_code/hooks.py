"""Claude Code's hooks of type `http`. The docstrings of the operations are texts of the OpenAPI document.

A call that the model tries again has a new `tool_use_id`, so `api/calls/lifecycle.py` chooses its job. The job's id
begins with a hash of the session; `POST /v1/jobs` creates no job with such an id. The `tool_use_id` is the claim, by
which later hooks find the job.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import re
import time
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final
from urllib.parse import unquote
from weakref import WeakKeyDictionary

from pydantic import ValidationError

from sluicegate.api.calls.lifecycle import Series
from sluicegate.api.jobs.agent_jobs import INDEX_LAG_SEC_MAX, AgentJobs, Call, Declined
from sluicegate.api.jobs.job import TrackedJob, derive_runner_id
from sluicegate.api.models import JobStatus, Report
from sluicegate.api.operations import Operation, RequestContext, choose_tool_payload, report_output
from sluicegate.api.problems import explain_error, to_invalid_request
from sluicegate.api.status import MESSAGES, NO_ANSWER, WITHHELD
from sluicegate.files.names import tool_topic
from sluicegate.integrations.claude_code.conversations import (
    Notification,
    find_project_folder,
    is_users_text,
    parse_notification,
    remove_own_addresses,
)
from sluicegate.integrations.claude_code.hook_models import (
    AttachmentAnswer,
    AttachmentEvent,
    BatchEvent,
    ContextEvent,
    HookAnswer,
    HookEvent,
    HookOptions,
    PromptEvent,
    ToolAnswer,
    ToolEvent,
    ToolUse,
    build_placeholder,
    build_replacement,
    extract_output,
    normalize_edit,
)
from sluicegate.integrations.claude_code.hook_script import MOD_NOT_RUNNING
from sluicegate.integrations.claude_code.tools import MCP, UNREVIEWED_TOPICS, derive_topic
from sluicegate.integrations.claude_code.turns import Turns
from sluicegate.policies.output.loggable import LoggableValue, make_loggable, restore
from sluicegate.policies.output.review import Review
from sluicegate.policies.snapshot.subject import build_subject
from sluicegate.schemas.constraints import find_unenforced
from sluicegate.schemas.session import Session

RETRY_ADVICE: Final = " To check, make exactly the same call again."
NOT_ACCEPTED: Final = "This call has not run: the approval service did not accept it. Tell the user."
BAD_ARGUMENTS: Final = "This call has not run, because of its arguments: "
UNREVIEWED: Final = "This call has run, but its output could not be reviewed. Do not run it again. Tell the user."
EXPOSED: Final = (
    "Sluicegate ended this turn: an output has not passed review, and Claude Code does not let a hook replace it. "
    "The model reads it if you go on from here, so use /rewind or begin a new session."
)
DROPPED: Final = (
    "Sluicegate dropped the notification of a background task, because its text did not pass output review. "
    "The model has not been told. Ask it to read the task's output, which is then reviewed as usual."
)
ATTACHMENT_WITHHELD: Final = "Sluicegate has withheld a text here, because it did not pass output review."
NOTIFICATION_WITHHELD: Final = (
    "The rest of this notification did not pass output review. Read the task's output with a tool, which is reviewed."
)
MOD_MISSING: Final = f"Sluicegate blocked this prompt: {MOD_NOT_RUNNING}"
CONTEXT_EXPOSED: Final = (
    "Sluicegate ended this turn: a text that Claude Code has added, such as the git status, CLAUDE.md or the changed "
    "lines of a file, has not passed output review, and your organisation does not let a user's mod change it. "
    "The model reads it if you go on from here, so remove the cause and begin a new session."
)
SECRET_EDIT: Final = (
    "This call has not run: this tool may not open a secret file, because its errors would reveal the file's content. "
    "Change the file with a shell command such as `sed -i`, which a person can approve."
)
UNCERTAIN_EDIT: Final = "This call has not run. Give exactly one file, by its absolute path."
NO_RESULT: Final = "Claude Code gave no result: it refused the call, the call was interrupted, or its output was lost"
_BAD_ARGUMENT_CODES: Final = ("unfit_payload", "not_json", "too_large")
REMEMBER_ADVICE: Final = "After a yes, `sluicegate permits list` or the page Permits may offer to remember it."
UNREVIEWED_TAG: Final = "unreviewed_output"
"""The risk tag of a subagent's call that starts a background task, because a subagent's notifications pass no hook.
Drafted rules allow `Bash` and `Monitor` only with the tags that they list, so such a call waits."""
_REJECTED_INPUT: Final = "<tool_use_error>"
"""How the result begins if Claude Code has rejected a call's input, which it does before the hook `PreToolUse`."""
_UNANSWERED: Final = re.compile(
    r"(?:MCP error -3200[01]: )?(?:Connection closed|Request timed out)\Z|MCP server \".*\" tool \".*\" timed out"
)
"""Matches Claude Code's error for an MCP server that has exited during a call, or has not answered in time."""
_EDITING_TOOLS: Final = ("Edit", "MultiEdit", "NotebookEdit")
_EDIT_REFUSALS: Final = (SECRET_EDIT, UNCERTAIN_EDIT, MESSAGES["denied"])
_PROMPTING_MODES: Final = ("default", "acceptEdits", "plan", "auto")
_UNDECIDED: Final = ("waiting", "paused", "queued")
_TURNS: Final = WeakKeyDictionary[AgentJobs, Turns]()


def _parse_options(ctx: RequestContext) -> HookOptions:
    try:
        return HookOptions.model_validate(dict(ctx.headers))
    except ValidationError as error:
        raise to_invalid_request(error, HookOptions) from None


def _digest(*parts: Any) -> str:
    return hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()[:16]


def _build_session_prefix(event: HookEvent) -> str:
    """Return the prefix that the ids of all jobs of a session share."""
    return f"claude-{_digest(event.session_id)}-"


def _hash_call(ctx: RequestContext, event: ToolEvent, topic: str, tool_input: Any) -> str:
    if event.tool_name == "Bash" and isinstance(tool_input, dict):
        tool_input = tool_input | {"description": ""}  # the model rewords it on each retry
    return ctx.hash_call(topic, tool_input, _build_session(ctx, event))


def _name_series(ctx: RequestContext, event: ToolEvent, call_hash: str) -> str:
    # A grant holds only for the folders that the gate has judged, and two tools may have the same topic.
    session = _build_session(ctx, event)
    more = event.tool_name, session.workspace, session.cwd
    return ctx.calls.name_series(_build_session_prefix(event), call_hash, event.session_id, *more)


def _get_turns(ctx: RequestContext) -> Turns:
    return _TURNS.setdefault(ctx.jobs, Turns())


def _choose_topic(ctx: RequestContext, tool_name: str) -> str:
    """Choose a call's topic. While Claude Code is in observe mode, so are MCP tools that policy does not mention."""
    agent_id = ctx.jobs.agent_id
    topic, claude_topic = derive_topic(tool_name), tool_topic("claude", tool_name)
    is_observed = tool_name.startswith(MCP) and ctx.catalogue.is_observed(agent_id, claude_topic)
    return claude_topic if is_observed and ctx.catalogue.is_unmentioned(agent_id, topic) else topic


async def _find_objection(ctx: RequestContext, topic: str, value: LoggableValue) -> Review | None:
    """Review a value as an output of a topic, without a job. Return None if the model may read it unchanged."""
    jobs, policy = ctx.jobs, ctx.catalogue.policy
    if policy.is_review_observed(topic, jobs.agent_id):
        return None
    review = await jobs.run_in_thread(policy.review_output, value.content, topic, jobs.tenant)
    return None if review.decision == "ALLOW" else review


async def pre_tool_use(ctx: RequestContext, event: ToolEvent) -> HookAnswer:
    """Claude Code's hook `PreToolUse`: submit a call, and wait for its permission.

    `sluicegate hooks install` sets up all hooks. Each needs `"onFailure": "block"`. A call that still waits is denied,
    with the advice to make it again. An identical call in the same session, workspace and folder then continues its
    job.

    Headers: `Sluicegate-Wait-Sec` is the `wait_sec`. `Sluicegate-Enforces` names the constraints that you obey, with
    spaces between. With `Sluicegate-Defer: 1 sdk-cli` a call that waits is deferred at once. Never send that from a
    terminal session, which would run the call. `Sluicegate-Workspace` is the project's folder, percent-encoded.
    `Sluicegate-Folders` has the further folders of the workspace in the same form, with spaces between.

    Where the policy lets the user confirm and Claude Code shows prompts, the answer is `ask`.
    """
    options = _parse_options(ctx)
    defers = options.defers and event.agent_id is None  # a subagent cannot be resumed
    if ctx.catalogue.get_run_by(topic := _choose_topic(ctx, event.tool_name)) != "agent":
        advice = "`sluicegate policy draft` adds the tools of Claude Code or of an MCP server"
        return _build_denial(NOT_ACCEPTED, f"`actions.yaml` does not say `run_by: agent` for `{topic}`; {advice}")
    try:
        payload = await ctx.prepare_payload(topic, event.tool_input)
        status = await _request_permission(
            ctx, event, payload, ctx.started_at + (0 if defers else options.wait_sec), defers
        )
    except Exception as error:  # noqa: BLE001  # for an HTTP error the user would see only the status code
        code, detail = explain_error(error)
        return _build_denial(f"{BAD_ARGUMENTS}{detail}" if code in _BAD_ARGUMENT_CODES else NOT_ACCEPTED, detail)
    if status.state in _UNDECIDED:
        if defers:
            return _build_pre_tool_answer(permission_decision="defer")
        return _build_denial(status.message + RETRY_ADVICE, f"job `{status.job_id}` is {status.state}")
    if status.state != "permitted":
        return _build_denial(
            status.message, f"job `{status.job_id}` has started before" if status.state == "unknown" else None
        )
    if names := ", ".join(find_unenforced(status.constraints, options.enforces.split())):
        reason = f"the call has not run: Claude Code does not enforce {names}"
        await _report_failure(ctx, status.job_id, reason, "ConstraintUnenforceable", interrupted=True)
        return _build_denial(NOT_ACCEPTED, f"{reason}; see `sluicegate hooks install --help`")
    permitted, fields = choose_tool_payload(status.payload, event.tool_input, payload), dict[str, Any]()
    if _digest(permitted) != _digest(event.tool_input):
        notice = status.notice or "This call runs with the arguments that were approved, which differ from yours."
        fields |= {"updated_input": permitted, "additional_context": notice}
    # Also if the job counts as confirmed already: a program that the model has started could have claimed that.
    if (job := ctx.jobs.get_job(status.job_id)).confirmation in ("prompted", "confirmed"):
        question = f"Sluicegate: {await ctx.jobs.describe_question(job) or status.reason}"
        if job.decision is not None and job.decision.conversation_offer is None and job.decision.scopes:
            question += f"\n{REMEMBER_ADVICE}"
        fields |= {"permission_decision": "ask", "permission_decision_reason": question}
    return _build_pre_tool_answer(**fields) if fields else HookAnswer()


def _build_pre_tool_answer(**fields: Any) -> HookAnswer:
    return HookAnswer(hook_specific_output=ToolAnswer(hook_event_name="PreToolUse", **fields))


def _build_denial(for_model: str, for_user: str | None = None) -> HookAnswer:
    answer = _build_pre_tool_answer(permission_decision="deny", permission_decision_reason=for_model)
    answer.system_message = for_user and f"Sluicegate: {for_user}"
    return answer


async def _request_permission(
    ctx: RequestContext, event: ToolEvent, payload: LoggableValue, deadline: float, defers: bool
) -> JobStatus:
    jobs, claim, session = ctx.jobs, event.tool_use_id, _build_session(ctx, event)
    can_prompt = _parse_options(ctx).is_interactive and event.permission_mode in _PROMPTING_MODES
    topic, prefix = _choose_topic(ctx, event.tool_name), _build_session_prefix(event)
    call_hash = _hash_call(ctx, event, topic, json.loads(payload.content))
    if (started := jobs.find_by_claim(claim, f"{prefix}{call_hash[:16]}-")) is not None:  # killed, then resumed
        return JobStatus(job_id=started.job_id, state="unknown", done=True, message=MESSAGES["unknown"])
    has_folders = partial(ctx.catalogue.has_same_folders, topic, session)
    call = Call(topic, lambda granted: _hash_call(ctx, event, topic, granted) == call_hash, has_folders)
    series = Series(
        _name_series(ctx, event, call_hash), "resumed" if defers else "new", fits=partial(jobs.is_for, call=call)
    )
    submit = partial(
        ctx.submit,
        topic=topic,
        payload=payload,
        context={"cwd": event.cwd},
        claim=claim,
        call_hash=call_hash,
        risk_tags=[UNREVIEWED_TAG] if _starts_subagent_task(event) else [],
        correlation_id="/".join(filter(None, (event.session_id, event.agent_id))),
        conversation_id=event.session_id,
        session=session,
        user_can_confirm=can_prompt,
    )
    while True:  # retry if an identical call won the race; the request's timeout bounds the loop
        async with ctx.calls.join_or_submit(series, claim, submit) as job_id:
            job = await _wait_for_decision(ctx, job_id, deadline, can_prompt=can_prompt)
            job, permission = await jobs.take_permission(job.job_id, claim, call, 0, ctx.check_not_revoked)
        if not job.by_agent or job.runner in (None, derive_runner_id(claim)):
            return await ctx.build_status(job, permission)


async def _wait_for_decision(ctx: RequestContext, job_id: str, deadline: float, *, can_prompt: bool) -> TrackedJob:
    job = await ctx.jobs.wait_until(job_id, lambda job: job.asks_user or job.state not in _UNDECIDED, deadline)
    if not job.asks_user:
        return job
    # After its prompt Claude Code runs the call without another hook, so it needs the grant now.
    job = await ctx.jobs.confirm(job_id, "prompted" if can_prompt else "nobody")
    until = deadline if job.state != "queued" else max(deadline, time.monotonic() + INDEX_LAG_SEC_MAX)
    return await ctx.jobs.wait_until(job_id, lambda job: job.state not in _UNDECIDED, until)


def _starts_subagent_task(event: ToolEvent) -> bool:
    """Whether a subagent asks for a task whose output Claude Code can quote in a notification."""
    is_in_background = isinstance(event.tool_input, dict) and event.tool_input.get("run_in_background")
    is_background_command = event.tool_name in ("Bash", "PowerShell") and bool(is_in_background)
    return event.agent_id is not None and (is_background_command or event.topic in UNREVIEWED_TOPICS)


def _build_session(ctx: RequestContext, event: HookEvent) -> Session:
    options = _parse_options(ctx)
    workspace = unquote(options.workspace) or find_project_folder(event.transcript_path or "", event.cwd or "")
    more_folders = tuple(folder for folder in map(unquote, options.folders.split()) if folder.startswith("/"))
    return Session(workspace=workspace, cwd=event.cwd, more_folders=more_folders)


def _get_started_job(ctx: RequestContext, event: HookEvent, use: ToolUse) -> TrackedJob | None:
    """Return the job that a call has started. The job of another tool could have a more lenient output review."""
    job = ctx.jobs.find_by_claim(use.tool_use_id, _build_session_prefix(event))
    # Either topic of `_choose_topic`, because the policy may have changed while the call ran.
    return job if job is not None and job.topic in (use.topic, tool_topic("claude", use.tool_name)) else None


async def _find_started_job(ctx: RequestContext, event: ToolEvent) -> TrackedJob:
    """Find the job of a tool call that has run. Raises Declined."""
    while (job := _get_started_job(ctx, event, event)) is None:
        if (
            time.monotonic() > ctx.started_at + INDEX_LAG_SEC_MAX
            or ctx.catalogue.get_run_by(_choose_topic(ctx, event.tool_name)) != "agent"
        ):
            raise Declined("not_permitted", "this call ran without a permission; run `sluicegate hooks install` again")
        await asyncio.sleep(INDEX_LAG_SEC_MAX / 20)  # another agent API may have given the permission
    return job


async def _report_failure(
    ctx: RequestContext,
    job_id: str,
    message: str,
    kind: str = "ToolError",
    *,
    interrupted: bool = False,
    **details: Any,
) -> TrackedJob:
    error = {"type": kind, "message": message, **details}
    await _report(ctx, job_id, Report(output={"error": error}, succeeded=False, interrupted=interrupted, wait_sec=0))
    return ctx.jobs.get_job(job_id)


async def _report(ctx: RequestContext, job_id: str, report: Report) -> JobStatus:
    # One hook may report several jobs. Claude Code keeps an output that is not replaced.
    job_ctx = replace(ctx, job_id=job_id, agent_has_copy=True)
    status = await report_output(job_ctx, report)
    ctx.logged_bytes = (ctx.logged_bytes or 0) + (job_ctx.logged_bytes or 0)
    return status


async def post_tool_use(ctx: RequestContext, event: ToolEvent) -> HookAnswer:
    """Claude Code's hook `PostToolUse`: report an output, and replace it with the reviewed result.

    An output that the MCP proxy has reported stays as it is. Errors are answered with 200 and a replacement too,
    because Claude Code keeps the raw output when this hook fails.

    A subagent is stopped if its command goes on in the background and the output so far has not passed review,
    because Claude Code would repeat the last lines in a notification that passes no hook.
    """
    answer = await _review_result(ctx, event)
    is_in_background = isinstance(event.tool_response, dict) and "backgroundTaskId" in event.tool_response
    if event.agent_id is not None and is_in_background and answer.hook_specific_output is not None:
        return _mark_turn_ended(answer)
    return answer if answer.should_continue else _end_turn(ctx, event, answer)


async def _review_result(ctx: RequestContext, event: ToolEvent) -> HookAnswer:
    """Report a call's output. Return an answer that replaces the output, or an empty one if it has passed review."""
    output = extract_output(event)
    try:
        job = await _find_started_job(ctx, event)
        if event.tool_name.startswith(MCP) and job.succeeded:
            ctx.logged_bytes = 0
            return HookAnswer()
        status = await _report(ctx, job.job_id, Report(output=output, wait_sec=_parse_options(ctx).wait_sec))
    except Exception as error:  # noqa: BLE001  # see above
        answer = _withhold_output(event, UNREVIEWED)
        answer.system_message = f"Sluicegate: {explain_error(error)[1]}"
        return answer
    if status.state == "succeeded" and status.review == "passed":
        return HookAnswer()
    is_redacted = status.state == "succeeded" and status.review == "redacted"
    reviewed = build_replacement(event, output, status.output) if is_redacted else None
    return _withhold_output(event, WITHHELD) if reviewed is None else _build_post_tool_answer(reviewed, status.message)


def _build_post_tool_answer(output: Any, message: str) -> HookAnswer:
    answer = ToolAnswer(hook_event_name="PostToolUse", updated_tool_output=output, additional_context=message)
    return HookAnswer(hook_specific_output=answer)


def _withhold_output(use: ToolUse, message: str) -> HookAnswer:
    output, accepted = build_placeholder(use, message)
    return (
        _build_post_tool_answer(output, message)
        if accepted
        else _mark_turn_ended(_build_post_tool_answer(output, message))
    )


def _end_turn(ctx: RequestContext, event: HookEvent, answer: HookAnswer) -> HookAnswer:
    """End the turn, and keep the notification of a background task from starting a new one before the user has."""
    if event.agent_id is None:  # a subagent's conversation is its own, so its parent may go on
        _get_turns(ctx).end_turn(event.session_id)
    return _mark_turn_ended(answer)


def _mark_turn_ended(answer: HookAnswer) -> HookAnswer:
    answer.should_continue, answer.stop_reason = False, EXPOSED
    return answer


async def post_tool_use_failure(ctx: RequestContext, event: ToolEvent) -> HookAnswer:
    """Claude Code's hook `PostToolUseFailure`: report the error of a call.

    This hook can neither replace the error's text nor end the turn. If review objects to the text, the mod replaces
    it. Without the mod, `PostToolBatch` ends the turn. If an MCP server has not answered, the model is told that the
    outcome is unknown.
    """
    is_unanswered = event.tool_name.startswith(MCP) and _UNANSWERED.match(event.error) is not None
    job, kind = await _find_started_job(ctx, event), NO_ANSWER if is_unanswered else "ToolError"
    job = await _report_failure(ctx, job.job_id, event.error, kind, interrupted=event.is_interrupt)
    await ctx.jobs.wait_until(job.job_id, lambda job: job.has_ended, ctx.started_at + _parse_options(ctx).wait_sec)
    notice = ToolAnswer(hook_event_name="PostToolUseFailure", additional_context=MESSAGES["unknown"])
    return HookAnswer(hook_specific_output=notice if is_unanswered else None)


async def _is_error_exposed(ctx: RequestContext, job: TrackedJob) -> bool:
    """Whether Claude Code may be about to show the model an error that has not passed review."""
    if job.succeeded is not False:
        return False
    status = await ctx.build_status(job, has_parts=True)  # Claude Code has the whole error
    match status.output:
        case {"isError": True}:  # from the MCP proxy, which gave Claude Code only the reviewed text
            return False
        case {"error": {"type": "OutputTooLarge"}}:  # review saw only this note
            return True
    return status.review != "passed"


async def _was_replaced(ctx: RequestContext, use: ToolUse) -> bool:
    """Whether the text that the model is about to read passes review, because the mod has replaced the error."""
    if not isinstance(use.tool_response, str):
        return False
    return await _find_objection(ctx, _choose_topic(ctx, use.tool_name), make_loggable(use.tool_response)) is None


def _answers_guess_about_secret(ctx: RequestContext, event: HookEvent, use: ToolUse) -> bool:
    """Whether Claude Code has rejected an edit of a secret file, and so reveals something about the file's content.

    For example, it says that the old text is missing, or occurs twice. The gate has never seen such a call.
    """
    response = use.tool_response if isinstance(use.tool_response, str) else ""
    if use.tool_name not in _EDITING_TOOLS or not response.startswith(_REJECTED_INPUT):
        return False
    if response.startswith(f"{_REJECTED_INPUT}InputValidationError"):
        return False  # the arguments do not fit the tool's schema, so no file was read
    if response.startswith(tuple(_REJECTED_INPUT + refusal for refusal in _EDIT_REFUSALS)):
        return False  # `pre_edit` has refused the call, so Claude Code has not opened the file
    if _get_turns(ctx).is_checked_edit(use.tool_use_id):
        return False
    return _judge_secret_edit(ctx, event, use, normalize_edit(use.tool_input)) is not None


def _judge_secret_edit(ctx: RequestContext, event: HookEvent, use: ToolUse, payload: dict[str, str]) -> str | None:
    """Return the policy's decision if an edit names a secret file and may not run at once, and otherwise None."""
    policy, agent_id = ctx.catalogue.policy, ctx.jobs.agent_id
    session = ctx.catalogue.select_needed(use.topic, _build_session(ctx, event), ctx.jobs.run_folders)
    tags = () if payload else ("secrets",)  # an uncertain path may be that of a secret
    subject = build_subject(
        policy, topic=use.topic, agent_id=agent_id, risk_tags=tags, payload=payload, confidence=None, session=session
    )
    if "secrets" not in subject.risk_tags:
        return None
    decision = policy.judge(subject).decision
    return decision if decision in ("REQUIRE_APPROVAL", "DENY") else None


async def pre_edit(ctx: RequestContext, event: ToolEvent) -> HookAnswer:
    """Refuse an edit of a secret file before Claude Code compares it with the file. The mod sends this event.

    Claude Code rejects an edit whose old text is not in the file, and it does so before `PreToolUse`. A model could
    test guesses about `.env` in that way. So it gets the same answer for a right guess and for a wrong one.
    """
    # The mod knows the working folder of the main conversation, but not that of a subagent.
    payload = normalize_edit(event.tool_input, event.cwd if event.agent_id is None else None)
    decision = await ctx.jobs.run_in_thread(_judge_secret_edit, ctx, event, event, payload)
    if decision is None:
        _get_turns(ctx).note_checked_edit(event.tool_use_id)
        return HookAnswer()
    if not payload:
        return _build_denial(UNCERTAIN_EDIT)
    if decision == "REQUIRE_APPROVAL":
        return _build_denial(SECRET_EDIT)  # no job is made, because nobody should approve a call that cannot run
    await pre_tool_use(ctx, event)  # a forbidden attempt belongs in the log
    return _build_denial(MESSAGES["denied"])


async def post_tool_batch(ctx: RequestContext, event: BatchEvent) -> HookAnswer:
    """Claude Code's hook `PostToolBatch`: the last check before the model reads the results.

    It reports the permitted calls that have no report, such as those that Claude Code refused itself. It ends the turn
    if their text, or that of a failed call, has not passed review. It also ends the turn if Claude Code has compared
    an edit with the content of a secret file. If the agent API is down, `onFailure` ends the turn.
    """
    answer, ctx.logged_bytes = HookAnswer(), 0
    for use in event.tool_calls:
        if (job := _get_started_job(ctx, event, use)) is None:
            if await ctx.jobs.run_in_thread(_answers_guess_about_secret, ctx, event, use):
                _get_turns(ctx).end_turn(event.session_id)
            continue
        if job.succeeded is None:
            job = await _report_failure(ctx, job.job_id, NO_RESULT, interrupted=True, shown=use.tool_response)
        is_unreviewed = job.succeeded is None  # the report came too late
        if is_unreviewed or (await _is_error_exposed(ctx, job) and not await _was_replaced(ctx, use)):
            _end_turn(ctx, event, answer)
    # An answer stops only the subagent that it is for. Its parent would learn from that whether the guess was wrong.
    return _mark_turn_ended(answer) if _get_turns(ctx).has_turn_ended(event.session_id) else answer


async def _passes_review(ctx: RequestContext, event: HookEvent, notification: Notification) -> bool:
    """Whether a task notification may reach the model. It can quote a command's output or an MCP tool's result.

    The job has ended by now, with the note that it goes on in the background. So the agent API reviews the text itself.
    """
    claim = notification.tool_use_id
    job = None if claim is None else ctx.jobs.find_by_claim(claim, _build_session_prefix(event))
    # The events of `Monitor` name no call.
    topic = (job and job.topic) or _choose_topic(ctx, notification.mcp_tool_name or "Monitor")
    return await _find_objection(ctx, topic, make_loggable(notification.text)) is None


async def user_prompt_submit(ctx: RequestContext, event: PromptEvent) -> HookAnswer:
    """Claude Code's hook `UserPromptSubmit`: keep the user's words, which make the targets that they name known.

    Task notifications pass this hook too. It cannot change them, so it drops those that review would redact or hold.
    It is also the last check of a deferred call, which gets no `PostToolBatch`.

    The header `Sluicegate-Mod` is `1` while the mod runs. With another value the prompt is blocked, unless three
    further values of `1` follow with commas, which say that Claude Code adds no context.
    """
    if _parse_options(ctx).has_unreviewed_context:
        return HookAnswer(decision="block", reason=MOD_MISSING)
    if (notification := parse_notification(event.prompt)) is None:
        _get_turns(ctx).begin_turn(event.session_id)
    elif _get_turns(ctx).has_turn_ended(event.session_id):
        return HookAnswer(decision="block", reason=EXPOSED)
    elif not await _passes_review(ctx, event, notification):
        return HookAnswer(decision="block", reason=DROPPED)
    if event.prompt and event.agent_id is None and is_users_text(event.prompt):
        earlier = await ctx.conversations.get_request(event.session_id) if ctx.catalogue.reads_requests else ""
        await ctx.remember_request(event.session_id, "\n".join(filter(None, (earlier, event.prompt))))
    job = ctx.jobs.find_last_started(_build_session_prefix(event)) if _parse_options(ctx).defers else None
    if job is None or _get_turns(ctx).has_replaced_result(job.runner) or not await _is_error_exposed(ctx, job):
        return HookAnswer()
    return _mark_turn_ended(HookAnswer())


async def pre_compact(ctx: RequestContext, event: HookEvent) -> HookAnswer:
    """Claude Code's hook `PreCompact`: block `/compact` if the mod does not run, as the header `Sluicegate-Mod` says.

    That command sends the git status and CLAUDE.md to the model, and does not pass `UserPromptSubmit`.
    """
    if _parse_options(ctx).has_unreviewed_context:
        return HookAnswer(decision="block", reason=MOD_MISSING)
    return HookAnswer()


async def review_attachment(ctx: RequestContext, event: AttachmentEvent) -> AttachmentAnswer:
    """Review a text that Claude Code adds to the conversation by itself, such as the git status.

    No hook of Claude Code can replace such a text, so the mod that `sluicegate hooks install` sets up sends it here.
    It also sends the text of a skill and of a failed call. Nothing is logged, and a text that review would hold is
    withheld at once.
    """
    if event.type == "queued_command":
        notification = parse_notification(event.text)
        # Without a notification, this is a message that the user wrote while the model was working.
        if notification is None or await _passes_review(ctx, event, notification):
            return AttachmentAnswer()
        return AttachmentAnswer(text=f"{notification.head}\n{NOTIFICATION_WITHHELD}")

    attachment = make_loggable(event.text)
    review = await _find_objection(ctx, _choose_topic(ctx, event.tool_name), attachment)
    if review is None:
        return AttachmentAnswer()
    if event.tool_use_id is not None:
        _get_turns(ctx).note_replaced_result(derive_runner_id(event.tool_use_id))
    redacted = None if review.document is None else restore(json.loads(review.document), attachment)
    if isinstance(redacted, str):
        return AttachmentAnswer(text=redacted)
    for_user = f"a text of the type `{event.type}` was withheld from the model: {review.reason}"
    return AttachmentAnswer(text=ATTACHMENT_WITHHELD, system_message=for_user)


async def review_context(ctx: RequestContext, event: ContextEvent) -> AttachmentAnswer:
    """Review the texts that Claude Code has added to a conversation, if the mod cannot change them.

    That is the case in an organisation. If a text does not pass, the mod sends no request to the model, and shows the
    answer's `text` instead. Nothing is logged.
    """
    for text in event.texts:
        if (notification := parse_notification(text)) is not None:
            has_passed = await _passes_review(ctx, event, notification)
        else:
            attachment = make_loggable(remove_own_addresses(text))
            has_passed = await _find_objection(ctx, _choose_topic(ctx, "Read"), attachment) is None
        if not has_passed:
            _end_turn(ctx, event, HookAnswer())
            return AttachmentAnswer(text=CONTEXT_EXPOSED)
    return AttachmentAnswer()


async def _close_jobs(ctx: RequestContext, jobs: list[TrackedJob], *, withdraws: bool) -> HookAnswer:
    async def report(job: TrackedJob) -> None:
        with suppress(Declined):  # the job's state has changed meanwhile
            await _report_failure(ctx, job.job_id, NO_RESULT, interrupted=True)

    reports = [report(job) for job in jobs if job.state == "running"]
    await asyncio.gather(*reports, ctx.calls.withdraw_all(jobs if withdraws else ()))
    return HookAnswer()


async def end_turn(ctx: RequestContext, event: HookEvent) -> HookAnswer:
    """Claude Code's hook `Stop`: report the calls that the user refused or interrupted.

    Those of subagents stay, because they may run in the background. With `Sluicegate-Defer` the run is over now, so
    what still waits is withdrawn.
    """
    open_jobs = [
        job
        for job in ctx.jobs.list_open(_build_session_prefix(event))
        if job.state != "running" or (job.decision is not None and job.decision.correlation_id == event.session_id)
    ]
    return await _close_jobs(ctx, open_jobs, withdraws=_parse_options(ctx).defers)


async def end_session(ctx: RequestContext, event: HookEvent) -> HookAnswer:
    """Claude Code's hook `SessionEnd`: report the calls that were interrupted, and withdraw those that wait.

    With `Sluicegate-Defer` they go on waiting, because the session will be resumed.
    """
    return await _close_jobs(
        ctx, ctx.jobs.list_open(_build_session_prefix(event)), withdraws=not _parse_options(ctx).defers
    )


_PATH: Final = "/v1/hooks/claude-code"
HOOK_OPERATIONS: Final = (
    Operation("POST", f"{_PATH}/PreToolUse", pre_tool_use, ToolEvent, HookAnswer),
    Operation("POST", f"{_PATH}/PostToolUse", post_tool_use, ToolEvent, HookAnswer, submits_output=True),
    Operation("POST", f"{_PATH}/PostToolUseFailure", post_tool_use_failure, ToolEvent, HookAnswer, submits_output=True),
    Operation("POST", f"{_PATH}/PostToolBatch", post_tool_batch, BatchEvent, HookAnswer, submits_output=True),
    Operation("POST", f"{_PATH}/UserPromptSubmit", user_prompt_submit, PromptEvent, HookAnswer),
    Operation("POST", f"{_PATH}/PreCompact", pre_compact, HookEvent, HookAnswer),
    Operation("POST", f"{_PATH}/Stop", end_turn, HookEvent, HookAnswer, submits_output=True),
    Operation("POST", f"{_PATH}/SessionEnd", end_session, HookEvent, HookAnswer, submits_output=True),
    Operation("POST", f"{_PATH}/Attachment", review_attachment, AttachmentEvent, AttachmentAnswer),
    Operation("POST", f"{_PATH}/Context", review_context, ContextEvent, AttachmentAnswer),
    Operation("POST", f"{_PATH}/PreEdit", pre_edit, ToolEvent, HookAnswer),
)
