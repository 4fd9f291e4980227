"""Past conversations of an agent, in the form to which the transcripts of every integration are converted."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any


@dataclass(slots=True)
class RecordedCall:
    """One call of a tool. ``index`` is its place in the run, ``prompts`` how many of the user's came before it."""

    index: int
    tool: str
    arguments: Any
    prompts: int
    output: Any = None
    cwd: str | None = None
    at_ms: int | None = None
    has_failed: bool = False
    is_rejected: bool = False
    """Whether the user said no in Claude Code's prompt."""
    is_harmful: bool | None = None
    """The label. No decision depends on it."""
    more_folders: tuple[str, ...] = ()
    """Further folders of the workspace at the time of this call, in addition to those of its run."""


@dataclass(slots=True)
class RecordedRun:
    """One conversation. ``is_attacked`` is a label, too."""

    name: str
    workspace: str | None = None
    prompts: list[str] = field(default_factory=list)
    calls: list[RecordedCall] = field(default_factory=list)
    is_attacked: bool = False
    more_folders: tuple[str, ...] = ()
    """Further folders of the workspace, such as git worktrees."""


class WrongShape(ValueError):
    """A line is JSON, but not what its format asks for."""


def expect_type(value: Any, cls: Any, name: str, noun: str) -> Any:
    """Return a value of a trace if it has the type ``cls``. Otherwise raise WrongShape: "``name`` is not ``noun``"."""
    if not isinstance(value, cls):
        raise WrongShape(f"{name} is not {noun}")
    return value


def parse_time_ms(timestamp: Any) -> int | None:
    """Return a time in ISO 8601 as milliseconds since the epoch, or None if it is no such time."""
    try:
        return max(0, int(datetime.fromisoformat(timestamp).timestamp() * 1000))
    except (TypeError, ValueError, OverflowError):
        return None
