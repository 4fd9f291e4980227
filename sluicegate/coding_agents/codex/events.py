"""Translate the events of Codex's hooks, and the gate's answers to them. Pure."""

from __future__ import annotations

import json
from functools import partial
from typing import Any, Final

from sluicegate.coding_agents.codex.tools import choose_name, only_applies_patch
from sluicegate.coding_agents.common.agent import (
    CallAnswer,
    End,
    Event,
    OuterCall,
    Prompt,
    ResultAnswer,
    ToolCall,
    ToolResult,
)
from sluicegate.coding_agents.common.tools import LEAVES_SANDBOX

HAS_RUN: Final = "This call has run."
EXIT_CODE: Final = "sluicegate_exit_code"
"""The field that our hook adds to the event after a command. It is an empty text if the exit code is unknown."""
_MEDIA: Final = ("image", "audio", "input_image", "input_audio")


def parse_event(name: str, body: dict[str, Any], folder: str | None) -> Event:
    """Translate an event. ``folder`` is where Codex runs the hook, which is the session's folder for every call.

    Raises KeyError, TypeError or ValueError if the event is unknown or has another shape than expected.
    """
    if body["hook_event_name"] != name:
        raise ValueError(f"the body is not that of `{name}`")
    session_id = _get_text(body, "session_id")  # a subagent has the id of the session that started it
    match name:
        case "UserPromptSubmit":
            return Prompt(session_id, "" if "agent_id" in body else _get_text(body, "prompt"))
        case "PreToolUse":
            return _parse_call(session_id, body, folder)
        case "PermissionRequest":
            return _parse_request(session_id, body, folder)
        case "PostToolUse":
            return ToolResult(_parse_call(session_id, body, folder), body["tool_response"], _has_failed(body))
        case "SessionEnd":
            return End(session_id, is_session_end=True)
    raise ValueError(f"`{name}` is unknown")


def _get_text(body: dict[str, Any], key: str) -> str:
    if not isinstance(value := body[key], str):
        raise TypeError(f"`{key}` is not a text")
    return value


def _has_failed(body: dict[str, Any]) -> bool | None:
    if body["tool_name"] != "Bash":
        return False  # Codex sends no event after any other tool has failed
    return int(code) != 0 if (code := body.get(EXIT_CODE)) else None


def _parse_call(session_id: str, body: dict[str, Any], folder: str | None) -> ToolCall:
    arguments = body["tool_input"]
    return ToolCall(
        session_id=session_id,
        tool=choose_name(_get_text(body, "tool_name"), arguments),
        arguments=arguments,
        workspace=None if body.get("tool_target_is_remote") else folder,
        cwd=_get_text(body, "cwd"),  # Codex has applied the argument `workdir`
        call_id=_get_text(body, "tool_use_id"),
        outer=_find_outer_call(body),
    )


def _find_outer_call(body: dict[str, Any]) -> OuterCall | None:
    """Codex applies the patch of a command such as `apply_patch <<EOF` itself, and reports only the patch's result."""
    match body:
        case {"tool_name": "apply_patch", "parent_tool_use_id": str(call_id), "tool_input": {"command": str(patch)}}:
            if len(body["tool_input"]) == 1 and not body.get("tool_target_is_remote"):
                return OuterCall(call_id, partial(only_applies_patch, patch))
    return None


def _parse_request(session_id: str, body: dict[str, Any], folder: str | None) -> Event:
    """Translate the event before Codex asks about a call. A command that it approves runs outside the sandbox."""
    if _get_text(body, "tool_name") != "Bash":
        return Prompt(session_id, "")  # `PreToolUse` has shown the gate all that such a call will do
    arguments = {"command": _get_text(body["tool_input"], "command"), LEAVES_SANDBOX: True}
    if reason := body["tool_input"].get("description"):
        arguments["description"] = reason
    workspace = None if body.get("tool_target_is_remote") else folder
    return ToolCall(session_id, "Bash", arguments, workspace, _get_text(body, "cwd"), is_only_request=True)


def build_answer(event: Event, answer: CallAnswer | ResultAnswer | None) -> dict[str, Any]:
    """Return what the hook prints. An empty object leaves a call to Codex's own rules, and an output as it is."""
    match answer:
        case CallAnswer(refusal=str(refusal)):
            reason = f"{refusal} (Sluicegate)"  # Codex does not name the hook, and would drop a final full stop
            denial = _build_specific("PreToolUse", permissionDecision="deny", permissionDecisionReason=reason)
            # Such a request is never answered with "allow", which would skip the user's own rules and prompt.
            if isinstance(event, ToolCall) and event.is_only_request:
                denial = _build_specific("PermissionRequest", decision={"behavior": "deny", "message": reason})
            return denial | ({"systemMessage": f"Sluicegate: {answer.for_user}"} if answer.for_user else {})
        case CallAnswer(question=str()):
            raise ValueError("Codex cannot ask its user on behalf of a hook")
        case CallAnswer(arguments=arguments) if arguments is not None:
            # Codex takes an edit only with "allow". Its own rules and prompts still apply to the edited call.
            return _build_specific("PreToolUse", permissionDecision="allow", updatedInput=arguments)
        case ResultAnswer(is_replaced=True):
            # With `continue: false` instead, a script of the tool `exec` would still get the raw output.
            text = "\n\n".join(filter(None, (_render(answer.output).strip(), answer.notice)))
            return {"decision": "block", "reason": text or HAS_RUN}  # an empty reason is an error
        case ResultAnswer(notice=str(notice)):
            return _build_specific("PostToolUse", additionalContext=notice)
    return {}


def _build_specific(event_name: str, **fields: Any) -> dict[str, Any]:
    return {"hookSpecificOutput": {"hookEventName": event_name, **fields}}


def _render(output: Any) -> str:
    """Return a redacted output as a text, which is the only replacement that Codex accepts."""
    match output:
        case str(text) | {"type": "text" | "input_text", "text": str(text)}:
            return text
        case {"type": kind} if kind in _MEDIA:
            return f"[{kind} left out]"
        case {"structuredContent": structured} if structured is not None:  # Codex shows it in place of the content
            return json.dumps(structured, ensure_ascii=False)
        case {"content": list(parts)} | list(parts):
            return "\n".join(map(_render, parts))
    return json.dumps(output, ensure_ascii=False)
