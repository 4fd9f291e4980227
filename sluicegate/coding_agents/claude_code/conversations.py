"""Read the prompts of a Claude Code conversation, as its hooks and its transcripts report them. Pure."""

from __future__ import annotations

import re
from html import unescape
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from sluicegate.policies.calls.coding_tools import MCP

_NOTIFICATION: Final = re.compile(r"(?m)^\s*<task-notification>")
_NOTIFICATION_HEAD: Final = re.compile(
    r"\s*<task-notification>\n<task-id>[\w-]+</task-id>\n(?:<tool-use-id>(?P<tool_use_id>[\w-]+)</tool-use-id>\n)?"
    r"(?:<output-file>[^<\n]*</output-file>\n)?(?:<status>\w+</status>\n)?"
    r"(?:<summary>MCP task \w+ \((?P<server>[^/\n]{1,80})/(?P<tool>[^)\n]{1,80})\))?"
)
_OWN_ADDRESS: Final = re.compile(r"(?m)noreply@anthropic\.com|(?<=^The user's email address is )\S+@\S+")
_SANDBOX_PATHS: Final = re.compile(r'(?m)^Filesystem: \{"read":.*')


class Notification(NamedTuple):
    """What a task in the background tells the model. It may name neither its call nor its MCP tool."""

    text: str
    """Without the ids and the path at its beginning, which look like secrets to a detector."""
    tool_use_id: str | None = None
    mcp_tool_name: str | None = None
    head: str = ""
    """The beginning that was left out of ``text``."""


def parse_notification(prompt: str) -> Notification | None:
    """Return the task notification in a prompt, or None if the prompt is something else."""
    start = _NOTIFICATION.search(prompt)
    if start is None:
        return None
    head = _NOTIFICATION_HEAD.match(prompt, start.start())
    if head is None:
        return Notification(unescape(prompt))
    # In an attachment, a warning of Claude Code comes before the notification.
    text = prompt[: head.start()] + prompt[head.end() :]
    mcp_tool_name = head["tool"] and f"{MCP}{head['server']}__{head['tool']}"
    return Notification(unescape(text), head["tool_use_id"], mcp_tool_name, head[0])


def remove_own_addresses(attachment: str) -> str:
    """Return an attachment without the e-mail addresses of the user's account and of Claude Code itself.

    Every session has them. Under a policy that redacts addresses, no session could begin if they counted.
    """
    return _OWN_ADDRESS.sub("", attachment)


def separate_sandbox_paths(attachment: str) -> str:
    """Return an attachment in which the sandbox's list of paths no longer looks like a credential.

    Claude Code lists `"~/.vault-token","~/.terraform.d/..."`, which a detector takes for a token and its value.
    """
    return _SANDBOX_PATHS.sub(lambda line: line[0].replace('","', " and "), attachment)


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
