"""The description of a coding agent, and the events and answers into which it translates its own. Pure."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from sluicegate.admin.recorded_runs import RecordedRun
from sluicegate.coding_agents.common.hook_script import Connection
from sluicegate.schemas.errors import BadPayload


class Prompt(NamedTuple):
    """The model is about to read a prompt. ``text`` is empty unless the user has written it."""

    session_id: str
    text: str


class OuterCall(NamedTuple):
    """A call that the agent carries out by means of another tool, for which it runs the hooks again.

    Attributes:
        call_id: The id of the outer call.
        covers: Given the arguments that the gate has permitted, returns whether they show all that the inner call does.
    """

    call_id: str
    covers: Callable[[Any], bool]


class ToolCall(NamedTuple):
    """The model has asked for a tool, which has not run yet.

    Attributes:
        session_id: The conversation. It stays the same when the conversation is resumed.
        tool: The agent's own name for the tool. A tool of an MCP server is `mcp__SERVER__TOOL`.
        arguments: The agent's own arguments.
        workspace: The folder in which the user has started the agent. The model must not be able to choose it.
        cwd: The folder against which the tool resolves a relative path; None if that is unknown.
        call_id: The id that the event after the call has too. Without one, the arguments identify the call.
        can_prompt: Whether the agent is certain to ask its user if the answer has a `question`.
        risk_tags: What the arguments do not show to the gate, such as `unreviewed_output`.
        is_only_request: Whether this asks for more rights for a call that is a job already. No result follows.
        outer: The call that this one carries out. If that call covers this one, both are one job.
        for_review: Further arguments, without which the output could miss the hook. The call gets them if output review
            is enforced, or if a reviewer has edited it. They must not be in ``arguments``, which identify the call.
    """

    session_id: str
    tool: str
    arguments: Any
    workspace: str | None
    cwd: str | None
    call_id: str | None = None
    can_prompt: bool = False
    risk_tags: Sequence[str] = ()
    is_only_request: bool = False
    outer: OuterCall | None = None
    for_review: Mapping[str, Any] = {}


class ToolResult(NamedTuple):
    """A tool has run. ``output`` is all that the model would read, as any JSON value.

    ``has_failed`` is None if the agent does not tell. The call then counts neither for nor against the agent.
    """

    call: ToolCall
    output: Any
    has_failed: bool | None = False


def parse_structured(text: str) -> Any:
    """Return the JSON object in an MCP tool's text, or else the text. Review removes fields only from an object."""
    # `sluicegate hooks` imports this module, and must work without the extras that the parser needs.
    from sluicegate.schemas.payload import parse_strict

    if text.startswith("{"):
        with suppress(BadPayload):
            return parse_strict(text.encode(errors="backslashreplace"), takes_any_value=True)
    return text


class End(NamedTuple):
    """A turn has ended, so none of its calls is running any more. At a session's end, waiting calls are withdrawn."""

    session_id: str
    is_session_end: bool


Event = Prompt | ToolCall | ToolResult | End


class CallAnswer(NamedTuple):
    """What becomes of a `ToolCall`. With no field set, it runs, provided that the agent's own permissions allow it.

    Attributes:
        refusal: If set, the call must not run, and the model reads this text.
        for_user: More about a refusal, which the model should not read.
        arguments: If set, the call must run with these arguments, for example after a reviewer's edit.
        question: If set, the call may run only after the user has said yes to this question.
    """

    refusal: str | None = None
    for_user: str | None = None
    arguments: Any = None
    question: str | None = None


class ResultAnswer(NamedTuple):
    """What the model reads of a `ToolResult`.

    Attributes:
        is_replaced: Whether the model must get ``output`` in place of the tool's own output.
        output: The redacted output, in the shape of the original, or a text that says why it is withheld.
        notice: What the model should be told in addition, such as that a reviewer has edited the call.
    """

    is_replaced: bool = False
    output: Any = None
    notice: str | None = None


class FileEdit(NamedTuple):
    """How the hooks get into one of the user's files, and out of it again.

    Both functions take the file's text, which is empty if there is no file, and keep all that is the user's own. `add`
    changes nothing if the hooks are there already. They raise ValueError if they cannot parse the text. If `remove`
    returns an empty text, the file is deleted.
    """

    path: Path
    add: Callable[[str], str]
    remove: Callable[[str], str]


class Transcript(Protocol):
    """Collects one conversation from a file with one JSON object per line."""

    @property
    def run(self) -> RecordedRun:
        """The conversation so far."""

    def add(self, entry: dict[str, Any]) -> None:
        """Read the next line. Raises WrongShape."""


@dataclass(frozen=True, kw_only=True)
class CodingAgent(ABC):
    """All that the rest of Sluicegate knows about a coding agent.

    The methods concern the hooks that gate the agent in all projects. They raise OSError, or BadInput for a damaged
    file.

    Attributes:
        name: The name of its program, such as `gemini`.
        title: Its name for people, such as `Gemini CLI`.
        find_problem: Returns what keeps installed hooks from running, with the remedy, or None.
        find_history: Returns the file or folder in which it records its conversations.
        open_transcript: Returns a reader for a file, given its first line; None unless that line identifies the agent.
        databases: For an agent that has a database instead: the function that reads it, by the name of its file. The
            function raises WrongShape.
    """

    name: str
    title: str
    find_problem: Callable[[], str | None]
    find_history: Callable[[], Path]
    open_transcript: Callable[[Path, dict[str, Any]], Transcript | None] = lambda _file, _first: None
    databases: Mapping[str, Callable[[Path], Iterable[RecordedRun]]] | None = None

    @abstractmethod
    def list_files(self) -> list[Path]:
        """Return the user's files that `install` changes. Raises BadInput if it could not change one of them."""

    @abstractmethod
    def read_connection(self) -> Connection | None:
        """Return how the installed hooks reach their gate; None if there are no hooks."""

    @abstractmethod
    def is_complete(self) -> bool:
        """Return whether the agent's settings still have all the hooks."""

    @abstractmethod
    def install(self, url: str, token: str) -> None:
        """Install or repair the hooks. They keep the options that the user has given them."""

    @abstractmethod
    def remove(self) -> list[Path]:
        """Remove the hooks, restore the user's files, and return the files that had hooks."""
