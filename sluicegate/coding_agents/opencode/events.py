"""Translate the events that `plugin.js` sends, and the answers that it applies. Pure.

The plugin describes a call like this, and adds `result` once the tool has run:

    {"session": "ses_1", "id": "7f3a", "tool": "bash", "args": {"command": "ls"},
     "registered": ["bash", "read"], "servers": [], "isFolder": false}

`session` is the user's session, also for a call of a subagent. `registered` has the names of opencode's own tools and
of custom tools, and `servers` has those of the MCP servers. `isFolder` says whether the `path` of `grep` is a folder.

An answer can have `refusal` and `forUser`, or the `args` to run the tool with, or the fields to change in its `result`.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Sequence
from typing import Any

from sluicegate.admin.recorded_runs import expect_type
from sluicegate.coding_agents.common.agent import (
    CallAnswer,
    End,
    Event,
    Prompt,
    ResultAnswer,
    ToolCall,
    ToolResult,
    parse_structured,
)
from sluicegate.coding_agents.opencode.tools import TOOLS, find_cwd, resolve_path
from sluicegate.policies.calls.coding_tools import MCP


def name_tool(tool: str, registered: Sequence[str], servers: Sequence[str]) -> str:
    """Return the name under which a tool is judged. opencode calls a tool of an MCP server `SERVER_TOOL`.

    >>> name_tool("files_read", ["bash"], ["files"])
    'mcp__files__read'

    A custom tool or an MCP tool can replace one of opencode's own. Such a name must not match the rules of that tool:

    >>> name_tool("apply_patch", ["apply_patch"], ["apply"])
    'other_apply_patch'
    """
    prefixes = (f"{re.sub(r'[^a-zA-Z0-9_-]', '_', server)}_" for server in servers)
    matches = [prefix for prefix in prefixes if tool.startswith(prefix)]
    # With two underscores in the server's part, the topic would name another server.
    if len(matches) == 1 and "__" not in matches[0] and tool not in registered and tool not in TOOLS:
        return f"{MCP}{matches[0]}_{tool.removeprefix(matches[0])}"
    is_replaced = tool in TOOLS and (bool(matches) or registered.count(tool) > 1)
    return f"other_{tool}" if is_replaced or tool.startswith(MCP) else tool


def is_users_text(part: dict[str, Any]) -> bool:
    """Return whether a part of a user's message is their own text, and not one that opencode has added."""
    return part.get("type") == "text" and not part.get("synthetic") and not part.get("ignored")


def _get(body: dict[str, Any], name: str, cls: Any) -> Any:
    return expect_type(body[name], cls, f"`{name}`", "of the expected type")


def _parse_prompt(body: dict[str, Any]) -> Prompt:
    texts = [_get(part, "text", str) for part in _get(body, "parts", list) if is_users_text(part)]
    if "commandArguments" in body:  # the parts have the command's template, and the output of its shell commands
        texts = [_get(body, "commandArguments", str)]
    return Prompt(_get(body, "session", str), "" if _get(body, "isDelegated", bool) else "\n".join(texts))


def _parse_call(body: dict[str, Any], workspace: str | None) -> ToolCall:
    if workspace is None:
        raise ValueError("the plugin has sent no workspace")
    tool = name_tool(_get(body, "tool", str), _get(body, "registered", list), _get(body, "servers", list))
    arguments = body["args"]
    if tool == "grep" and not _get(body, "isFolder", bool) and isinstance(path := arguments.get("path"), str):
        # Given a file, or a path that does not exist, opencode searches the whole folder around it.
        arguments = arguments | {"path": posixpath.dirname(resolve_path(workspace, path))}
    cwd = find_cwd(tool, arguments, workspace)
    return ToolCall(_get(body, "session", str), tool, arguments, workspace, cwd, _get(body, "id", str))


def _parse_block(block: Any) -> Any:
    """The model reads the text of an MCP tool, so a field must be removed there and not only in `structuredContent`."""
    match block:
        case {"type": "text", "text": str(text)}:
            return block | {"text": parse_structured(text)}
    return block


def _render_block(block: Any) -> Any:
    match block:
        case {"type": "text", "text": dict(structured)}:
            return block | {"text": json.dumps(structured, ensure_ascii=False)}
    return block


def _parse_result(call: ToolCall, result: dict[str, Any], *, has_thrown: bool) -> ToolResult:
    if "content" in result:  # only the result of an MCP tool has this field
        structured = {name: result[name] for name in ("structuredContent",) if name in result}
        return ToolResult(call, {"content": [*map(_parse_block, _get(result, "content", list))], **structured})
    text, has_failed = _get(result, "output", str), has_thrown or (call.tool == "bash" and result["exit"] != 0)
    if not result.get("attachments"):
        return ToolResult(call, text, has_failed)
    # The ids of an attachment are left out, because the model does not read them.
    files = [{name: one[name] for name in ("mime", "url", "filename") if name in one} for one in result["attachments"]]
    return ToolResult(call, {"output": text, "attachments": files}, has_failed)


def parse_event(name: str, body: dict[str, Any], workspace: str | None) -> Event:
    """Translate an event of the plugin. Raises KeyError or ValueError if it has another shape than expected."""
    match name:
        case "chat.message":
            return _parse_prompt(body)
        case "tool.execute.before":
            return _parse_call(body, workspace)
        case "tool.execute.after" | "tool.error":
            result = _get(body, "result", dict)
            return _parse_result(_parse_call(body, workspace), result, has_thrown=name == "tool.error")
        case "session.idle" | "dispose":
            return End(_get(body, "session", str), is_session_end=name == "dispose")
    raise ValueError(f"unknown event `{name}`")


def _build_result(original: Any, answer: ResultAnswer) -> dict[str, Any]:
    """Return the fields of a tool's result that change. A redacted or withheld result loses its attachments."""
    output, notices = answer.output if answer.is_replaced else original, [answer.notice] if answer.notice else []
    if isinstance(original, dict) and "content" in original:
        result = {"content": [{"type": "text", "text": output}]} if isinstance(output, str) else output
        blocks = [_render_block(block) for block in result["content"] if not answer.is_replaced or _is_text(block)]
        return {**result, "content": [*blocks, *({"type": "text", "text": notice} for notice in notices)]}
    text = "\n\n".join([output if isinstance(output, str) else output["output"], *notices])
    return {"output": text, "attachments": []} if answer.is_replaced else {"output": text}


def _is_text(block: dict[str, Any]) -> bool:
    return block.get("type") == "text" or (block.get("type") == "resource" and "blob" not in block["resource"])


def build_answer(event: Event, answer: CallAnswer | ResultAnswer | None) -> dict[str, Any]:
    """Return what the plugin applies. An empty answer changes nothing, so opencode's own permissions still apply."""
    if isinstance(answer, CallAnswer):
        if (refusal := answer.question if answer.refusal is None else answer.refusal) is not None:
            return {"refusal": refusal} | ({"forUser": answer.for_user} if answer.for_user else {})
        return {} if answer.arguments is None else {"args": answer.arguments}
    if isinstance(event, ToolResult) and answer is not None and (answer.is_replaced or answer.notice):
        return {"result": _build_result(event.output, answer)}
    return {}
