"""Claude Code's hooks of type `http`. The docstrings of the operations are texts of the OpenAPI document.

`common/hooks.py` turns a call into a job. The `tool_use_id` is the claim, by which later hooks find the job.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final
from urllib.parse import unquote
from weakref import WeakKeyDictionary

from sluicegate.api.jobs.agent_jobs import AgentJobs
from sluicegate.api.jobs.job import TrackedJob, derive_runner_id
from sluicegate.api.models import Report
from sluicegate.api.operations import Operation, RequestContext
from sluicegate.api.problems import explain_error
from sluicegate.api.status import MESSAGES, NO_ANSWER, WITHHELD
from sluicegate.coding_agents.claude_code.confinement import (
    SANDBOX_OFF,
    decide_and_place,
    explain_git_failure,
    is_stopped_by_guard,
)
from sluicegate.coding_agents.claude_code.conversations import (
    Notification,
    find_project_folder,
    is_users_text,
    parse_notification,
    remove_own_addresses,
    separate_sandbox_paths,
)
from sluicegate.coding_agents.claude_code.hook_models import (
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
from sluicegate.coding_agents.claude_code.hook_script import MOD_NOT_RUNNING
from sluicegate.coding_agents.claude_code.turns import Turns
from sluicegate.coding_agents.common.hook_script import UNREVIEWED
from sluicegate.coding_agents.common.hooks import (
    UNDECIDED,
    HookCall,
    add_to_request,
    await_started_job,
    choose_topic,
    close_jobs,
    decide_call,
    describe_no_result,
    describe_where_to_decide,
    digest,
    is_job_of_tool,
    parse_options,
    report,
    report_failure,
)
from sluicegate.coding_agents.common.tools import UNREVIEWED_TAG
from sluicegate.policies.calls.coding_tools import MCP, UNREVIEWED_TOPICS
from sluicegate.policies.output.loggable import LoggableValue, make_loggable, restore
from sluicegate.policies.output.review import Review
from sluicegate.policies.snapshot.subject import build_subject
from sluicegate.schemas.constraints import CONFINED
from sluicegate.schemas.session import Session

PROGRAM: Final = "Claude Code"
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
NO_RESULT: Final = describe_no_result(PROGRAM)
_EDITED: Final = "This call runs with the arguments that were approved, which differ from yours."
_REJECTED_INPUT: Final = "<tool_use_error>"
"""How the result begins if Claude Code has rejected a call's input, which it does before the hook `PreToolUse`."""
_UNANSWERED: Final = re.compile(
    r"(?:MCP error -3200[01]: )?(?:Connection closed|Request timed out)\Z|MCP server \".*\" tool \".*\" timed out"
)
"""Matches Claude Code's error for an MCP server that has exited during a call, or has not answered in time."""
_EDITING_TOOLS: Final = ("Edit", "MultiEdit", "NotebookEdit")
_EDIT_REFUSALS: Final = (SECRET_EDIT, UNCERTAIN_EDIT, MESSAGES["denied"])
_PROMPTING_MODES: Final = ("default", "acceptEdits", "plan", "auto")
_TURNS: Final = WeakKeyDictionary[AgentJobs, Turns]()


def _parse_options(ctx: RequestContext) -> HookOptions:
    return parse_options(ctx, HookOptions)


def _build_session_prefix(event: HookEvent) -> str:
    """Return the prefix that the ids of all jobs of a session share."""
    return f"claude-{digest(event.session_id)}-"


def build_call(ctx: RequestContext, event: ToolEvent) -> HookCall:
    """Return the call that an event is about."""
    options = _parse_options(ctx)
    return HookCall(
        program=PROGRAM,
        prefix=_build_session_prefix(event),
        conversation_id=event.session_id,
        tool=event.tool_name,
        arguments=event.tool_input,
        claim=event.tool_use_id,
        session=_build_session(ctx, event),
        context={"cwd": event.cwd},
        subagent_id=event.agent_id,
        risk_tags=[UNREVIEWED_TAG] if _starts_subagent_task(event) else [],
        can_prompt=options.is_interactive and event.permission_mode in _PROMPTING_MODES,
        defers=options.defers and event.agent_id is None,  # a subagent cannot be resumed
    )


def _get_turns(ctx: RequestContext) -> Turns:
    return _TURNS.setdefault(ctx.jobs, Turns())


async def _find_objection(ctx: RequestContext, topic: str, value: LoggableValue) -> Review | None:
    """Review a value as an output of a topic, without a job. Return None if the model may read it unchanged."""
    jobs, policy = ctx.jobs, ctx.catalogue.policy
    if policy.is_review_observed(topic, jobs.agent_id):
        return None
    review = await ctx.reading.review(ctx.catalogue, value.content, topic, jobs.tenant)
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
    `Sluicegate-Hook-Files` has the real paths of linked files that hold hooks, as percent-encoded lines.

    Where the policy lets the user confirm and Claude Code shows prompts, the answer is `ask`. If you enforce
    `confined`, the answer changes a shell command's arguments so that it runs inside or outside the sandbox.
    """
    call, placed = build_call(ctx, event), None
    if CONFINED in _parse_options(ctx).enforces.split():
        answer, status, placed = await decide_and_place(ctx, call)
    else:
        answer, status = await decide_call(ctx, call)
    if call.defers and status is not None and status.state in UNDECIDED:
        return _build_pre_tool_answer(permission_decision="defer")
    if answer.refusal is not None and status is not None and status.state == "waiting":
        return _build_denial(answer.refusal, f"{answer.for_user}. {describe_where_to_decide(ctx, status.job_id)}")
    if answer.refusal is not None:
        return _build_denial(answer.refusal, answer.for_user)
    fields: dict[str, Any] = {}
    if answer.arguments is not None:
        notice = status and status.notice
        fields |= {"updated_input": answer.arguments, "additional_context": notice or _EDITED}
    if placed is not None:
        fields["updated_input"] = placed
    if answer.question is not None:
        fields |= {"permission_decision": "ask", "permission_decision_reason": answer.question}
    return _build_pre_tool_answer(**fields) if fields else HookAnswer()


def _build_pre_tool_answer(**fields: Any) -> HookAnswer:
    return HookAnswer(hook_specific_output=ToolAnswer(hook_event_name="PreToolUse", **fields))


def _build_denial(for_model: str, for_user: str | None = None) -> HookAnswer:
    answer = _build_pre_tool_answer(permission_decision="deny", permission_decision_reason=for_model)
    answer.system_message = for_user and f"Sluicegate: {for_user}"
    return answer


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
    return job if job is not None and is_job_of_tool(job, use.tool_name) else None


async def _find_started_job(ctx: RequestContext, event: ToolEvent) -> TrackedJob:
    """Find the job of a tool call that has run. Raises Declined."""

    async def find() -> TrackedJob | None:
        return _get_started_job(ctx, event, event)

    return await await_started_job(ctx, event.tool_name, find)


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
    if answer.hook_specific_output is None and (notice := _explain_sandbox(ctx, event, event.tool_response)):
        answer.hook_specific_output = ToolAnswer(hook_event_name="PostToolUse", additional_context=notice)
    return answer if answer.should_continue else _end_turn(ctx, event, answer)


def _explain_sandbox(ctx: RequestContext, event: ToolEvent, output: Any) -> str | None:
    """Return what the model must know if the sandbox has made a command fail in a way that is easy to misread."""
    if is_stopped_by_guard(event.tool_input, event.error):
        return SANDBOX_OFF
    is_confining = CONFINED in _parse_options(ctx).enforces.split()
    return explain_git_failure(event.tool_input, output) if is_confining else None


async def _review_result(ctx: RequestContext, event: ToolEvent) -> HookAnswer:
    """Report a call's output. Return an answer that replaces the output, or an empty one if it has passed review."""
    output = extract_output(event)
    try:
        job = await _find_started_job(ctx, event)
        if event.tool_name.startswith(MCP) and job.succeeded:
            ctx.logged_bytes = 0
            return HookAnswer()
        status = await report(ctx, job.job_id, Report(output=output, wait_sec=_parse_options(ctx).wait_sec))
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
    job = await report_failure(ctx, job.job_id, event.error, kind, interrupted=event.is_interrupt)
    await ctx.jobs.wait_until(job.job_id, lambda job: job.has_ended, ctx.started_at + _parse_options(ctx).wait_sec)
    notice = MESSAGES["unknown"] if is_unanswered else _explain_sandbox(ctx, event, event.error)
    if notice is None:
        return HookAnswer()
    return HookAnswer(hook_specific_output=ToolAnswer(hook_event_name="PostToolUseFailure", additional_context=notice))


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
    return await _find_objection(ctx, choose_topic(ctx, use.tool_name), make_loggable(use.tool_response)) is None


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
            job = await report_failure(ctx, job.job_id, NO_RESULT, interrupted=True, shown=use.tool_response)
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
    topic = (job and job.topic) or choose_topic(ctx, notification.mcp_tool_name or "Monitor")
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
        await add_to_request(ctx, event.session_id, event.prompt)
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
    review = await _find_objection(ctx, choose_topic(ctx, event.tool_name), attachment)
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
            attachment = make_loggable(separate_sandbox_paths(remove_own_addresses(text)))
            has_passed = await _find_objection(ctx, choose_topic(ctx, "Read"), attachment) is None
        if not has_passed:
            _end_turn(ctx, event, HookAnswer())
            return AttachmentAnswer(text=CONTEXT_EXPOSED)
    return AttachmentAnswer()


async def _close_jobs(ctx: RequestContext, jobs: list[TrackedJob], *, withdraws: bool) -> HookAnswer:
    await close_jobs(ctx, PROGRAM, jobs, withdraws=withdraws)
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
