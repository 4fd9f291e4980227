"""What Claude Code sends to its hooks, and what it accepts as an answer. Pure."""

from __future__ import annotations

import json
from typing import Annotated, Any, Final, Literal

from pydantic import ConfigDict, Field
from pydantic.alias_generators import to_camel

from sluicegate.api.models import Id, Model
from sluicegate.coding_agents.common.agent import parse_structured
from sluicegate.coding_agents.common.hook_models import CommonOptions
from sluicegate.policies.calls.coding_tools import MCP, derive_topic
from sluicegate.policies.output.redaction import REDACTED

Name = Annotated[str, Field(pattern=r"^[!-~]{1,99}$")]
_TOOLS_WITH_KNOWN_SHAPE: Final = frozenset("Bash Edit Glob Grep NotebookEdit Read WebFetch WebSearch Write".split())
_ENUM_FIELDS: Final = frozenset("cell_type old_cell_type status type".split())
"""Fields of those tools' outputs that allow only a fixed set of values."""


class HookOptions(CommonOptions):
    """The options of a hook. They are sent as headers, because Claude Code alone defines the body."""

    defer: str = Field(default="", alias="sluicegate-defer")
    folders: str = Field(default="", alias="sluicegate-folders")
    """The further folders of the workspace, each percent-encoded, with spaces between. The mod finds them."""
    mod: str | None = Field(default=None, alias="sluicegate-mod")
    """The values of the mod's variable and of the `CONTEXT_SWITCHES`, with commas. The script does not send it."""

    @property
    def has_unreviewed_context(self) -> bool:
        """Whether the mod should run but does not, while Claude Code adds context by itself."""
        if self.mod is None:
            return False
        is_running, *switches = (value.strip().lower() in ("1", "true") for value in self.mod.split(","))
        return not is_running and not (switches and all(switches))

    @property
    def defers(self) -> bool:
        """Whether to defer. A terminal session would run the call, so user and Claude Code must both opt in."""
        return self.defer.startswith("1 sdk-")

    @property
    def is_interactive(self) -> bool:
        """Whether a person sits in front of it. The header ends with how Claude Code was started."""
        return self.defer.rpartition(" ")[2] in ("cli", "claude-vscode", "claude-desktop")


class HookRequestModel(Model):
    """Base of hook requests. Unknown fields are ignored, because each version of Claude Code adds some."""

    model_config = ConfigDict(extra="ignore")


class HookEvent(HookRequestModel):
    """What every hook of Claude Code gets."""

    session_id: Name
    """The conversation. It stays the same when that is resumed."""
    agent_id: Name | None = None
    """The subagent, if it is one."""
    cwd: str | None = None
    """The working directory. Reviewers see it."""
    transcript_path: str | None = None
    """Without the header `Sluicegate-Workspace`, the workspace is the project that this is the transcript of."""


class PromptEvent(HookEvent):
    """The hook before the model reads a prompt."""

    prompt: str = ""
    """What the user has written. Later calls of the session pass it on. Task notifications come here too."""


class AttachmentEvent(HookEvent):
    """A text that Claude Code is about to add to the conversation, and that no other hook can replace."""

    type: Name
    """Claude Code's name for the kind of text, such as `edited_text_file`."""
    text: str
    """What the model would read."""
    tool_name: Annotated[str, Field(min_length=1, max_length=180)] = "Read"
    """The text is reviewed like an output of this tool."""
    tool_use_id: Id | None = None
    """The call whose result the text is, if any."""


class ContextEvent(HookEvent):
    """The moment before a request to the model, if the mod can read the attachments but cannot change them."""

    texts: list[str]
    """What Claude Code has added to the conversation since the model last answered."""


class ToolUse(HookRequestModel):
    """One call of a tool."""

    tool_name: Annotated[str, Field(min_length=1, max_length=180)]
    """`Bash` is the topic `job.coding.bash`, and `mcp__files__read` is `job.files.read`."""
    tool_use_id: Id
    """The claim of the job."""
    tool_input: Any
    """The payload."""
    tool_response: Any = None
    """After the call: its output."""

    @property
    def topic(self) -> str:
        """The topic of its jobs."""
        return derive_topic(self.tool_name)


class ToolEvent(HookEvent, ToolUse):
    """A hook about one call."""

    permission_mode: str = ""
    """In some modes Claude Code asks nobody."""
    error: str = ""
    """After a call that failed: its text."""
    is_interrupt: bool = False
    """After a call that failed: whether the user interrupted it."""


class BatchEvent(HookEvent):
    """The hook after all calls of one answer of the model."""

    tool_calls: list[ToolUse]
    """Each with what the model is about to read."""


class HookResponseModel(Model):
    """Base of hook responses. Claude Code expects names in camel case, and accepts no null."""

    model_config = ConfigDict(alias_generator=to_camel, validate_by_name=True, serialize_by_alias=True)


def _is_none(value: object) -> bool:
    return value is None


class ToolAnswer(HookResponseModel):
    """What happens to one call."""

    hook_event_name: Literal["PreToolUse", "PostToolUse", "PostToolUseFailure"]
    """The hook that is answered."""
    permission_decision: Literal["deny", "defer", "ask"] | None = Field(default=None, exclude_if=_is_none)
    """Absent if the call may run. Never `allow`, which would skip Claude Code's own permission prompts."""
    permission_decision_reason: str | None = Field(default=None, exclude_if=_is_none)
    """For the model: why the call does not run. With `ask`, for the user: why they are asked."""
    updated_input: Any = Field(default=None, exclude_if=_is_none)
    """The permitted payload, if it differs."""
    updated_tool_output: Any = Field(default=None, exclude_if=_is_none)
    """What the model reads instead of the output, in the shape of the tool."""
    additional_context: str | None = Field(default=None, exclude_if=_is_none)
    """For the model: what was changed."""


class HookAnswer(HookResponseModel):
    """What Claude Code does next."""

    hook_specific_output: ToolAnswer | None = Field(default=None, exclude_if=_is_none)
    """Absent if nothing changes."""
    system_message: str | None = Field(default=None, exclude_if=_is_none)
    """For the user only."""
    should_continue: bool = Field(default=True, alias="continue")
    """False ends the turn before the model reads anything more."""
    stop_reason: str | None = Field(default=None, exclude_if=_is_none)
    """For the user: why the turn ends."""
    decision: Literal["block"] | None = Field(default=None, exclude_if=_is_none)
    """Drops a prompt, so that the model never reads it."""
    reason: str | None = Field(default=None, exclude_if=_is_none)
    """For the user: why the prompt is dropped."""


class AttachmentAnswer(HookResponseModel):
    """What the model reads of an attachment."""

    text: str | None = Field(default=None, exclude_if=_is_none)
    """The text that replaces the attachment, or after `Context` the model's answer. Absent if all has passed."""
    system_message: str | None = Field(default=None, exclude_if=_is_none)
    """For the user only."""
    should_continue: Literal[True] = Field(default=True, alias="continue")
    """Always present, so that a client can tell this answer from that of another server."""


def normalize_edit(tool_input: Any, cwd: str | None = None) -> dict[str, str]:
    """Return the path of an edit as Claude Code has understood it, or no path at all if that is not certain.

    Hooks get a call's arguments after Claude Code has corrected them, except for a call that it has rejected or has
    not checked yet. For example, it opens `/shop/.env` for `{"path": "/shop/.env "}`. A relative path is certain only
    with ``cwd``, the working folder at the moment of the edit. The hook after a batch does not know that folder,
    because other calls may have changed it before and after the edit.
    """
    arguments = tool_input if isinstance(tool_input, dict) else {}
    paths = [value for name, value in arguments.items() if "path" in name.lower() or "file" in name.lower()]
    if len(paths) != 1 or not isinstance(paths[0], str) or not paths[0].isprintable():
        return {}
    path = paths[0].strip()
    if cwd is not None and not path.startswith(("/", "~")):
        path = f"{cwd}/{path}"
    return dict.fromkeys(("file_path", "notebook_path"), path) if path.startswith(("/", "~/")) else {}


def extract_output(use: ToolUse) -> Any:
    """Return what the model would read of a call's output, parsed as JSON if the tool returned structured content."""
    output = use.tool_response
    if use.tool_name in ("Edit", "Write") and isinstance(output, dict):
        return output | {"originalFile": None}  # the whole file, which the model does not get
    if use.tool_name.startswith(MCP) and isinstance(output, str):
        return parse_structured(output)  # Claude Code has serialised `structuredContent` as text
    return output


def build_replacement(use: ToolUse, output: Any, redacted: Any) -> Any:
    """Convert a redacted `extract_output` to a form that Claude Code and its model accept; None if impossible."""
    if isinstance(use.tool_response, str) and not isinstance(output, str):
        return json.dumps(redacted, ensure_ascii=False, separators=(",", ":"))
    if _extract_shape(redacted) != _extract_shape(output) or _is_removed_file(redacted):
        return None
    if use.tool_name.startswith(MCP) and isinstance(redacted, list):
        return [{"type": "text", "text": REDACTED} if _is_removed_file(block) else block for block in redacted]
    return redacted


def _is_removed_file(value: Any) -> bool:
    """Check for a redacted image or file. Content that is not base64 fails every later request of the conversation."""
    match value:
        case {"source": {"data": content}} | {"file": {"base64": content}} | {"isImage": True, "stdout": content}:
            return bool(content == REDACTED)
    return False


def _extract_shape(value: Any) -> Any:
    """Return a value's structure and types. Claude Code shows the raw output if a replacement's shape differs."""
    if isinstance(value, dict):
        return {name: _extract_shape(child) for name, child in value.items()}
    return [_extract_shape(child) for child in value] if isinstance(value, list) else type(value)


def build_placeholder(use: ToolUse, message: str) -> tuple[Any, bool]:
    """Build an output that has only a message. Also return whether Claude Code is known to accept it for this tool."""
    if use.tool_name.startswith(MCP):
        return message, True
    lines = {"numLines": 1, "startLine": 1, "totalLines": 1}
    placeholders = {
        "Bash": {"stdout": message, "stderr": "", "interrupted": False},
        "Glob": {"filenames": [message], "numFiles": 1, "durationMs": 0, "truncated": False},
        "Grep": {"mode": "content", "content": message, "filenames": [], "numFiles": 0},
        "Read": {"type": "text", "file": {"filePath": "", "content": message, **lines}},
    }
    return placeholders.get(use.tool_name) or _blank_values(use.tool_response), use.tool_name in _TOOLS_WITH_KNOWN_SHAPE


def _blank_values(value: Any) -> Any:
    if isinstance(value, dict):
        return {
            name: child if name in _ENUM_FIELDS and isinstance(child, str) else _blank_values(child)
            for name, child in value.items()
        }
    return "[withheld]" if isinstance(value, str) else type(value)()
