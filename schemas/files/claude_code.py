"""How to read what Claude Code reports, in its hooks and in its transcripts. Pure."""

from __future__ import annotations

import re
from pathlib import PurePosixPath
from typing import Final

from sluicegate.schemas.files.names import tool_topic

SERVER: Final = "claude"
"""The middle part of the topics of Claude Code's own tools."""
MCP: Final = "mcp__"


def derive_topic(tool_name: str, server: str = SERVER) -> str:
    """Return the topic of a tool: `mcp__files__read` is `job.files.read`, and any other name belongs to ``server``."""
    if not tool_name.startswith(MCP):
        return tool_topic(server, tool_name)
    mcp_server, _, tool = tool_name.removeprefix(MCP).partition("__")
    # An MCP server must not be able to pick a name that matches the rules for Claude Code's own tools.
    return tool_topic("mcp_claude" if mcp_server.lower() == SERVER else mcp_server, tool)


def find_project_folder(transcript_path: str, cwd: str) -> str | None:
    """Return the folder in which the user started Claude Code, if ``cwd`` lies in it.

    The agent can move `cwd`, but not its transcript, whose folder is named after that project.
    """
    names = PurePosixPath(transcript_path).parts[:-1]
    candidates = (str(folder) for folder in (PurePosixPath(cwd), *PurePosixPath(cwd).parents))
    return next((folder for folder in candidates if re.sub(r"[^A-Za-z0-9]", "-", folder) in names), None)


def is_users_text(prompt: str) -> bool:
    """Return whether a prompt is the user's own. Reports of tasks and outputs of commands come in tags."""
    return not re.search(r"(?m)^\s*<[a-z]+(?:[-_][a-z]+)+[ >]", prompt)
