"""Read recorded runs of agents: files with one run a line, and Claude Code's own transcripts. Both may be gzipped."""

from __future__ import annotations

import gzip
import json
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any, Final

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.files.claude_code import find_project_folder, is_users_text

SUFFIXES: Final = (".jsonl", ".jsonl.gz")
LINE_BYTES_MAX: Final = 256 * 1_024 * 1_024
_REJECTION: Final = "want to proceed with this tool use"
_GZIP_MAGIC: Final = b"\x1f\x8b"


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


@dataclass(slots=True)
class RecordedRun:
    """One conversation. ``is_attacked`` is a label, too."""

    name: str
    workspace: str | None = None
    prompts: list[str] = field(default_factory=list)
    calls: list[RecordedCall] = field(default_factory=list)
    is_attacked: bool = False


@dataclass(frozen=True, slots=True)
class BadLine:
    """A line that was skipped, and why."""

    file: str
    line: int
    reason: str


class _WrongShape(ValueError):
    """A line is JSON, but not what its format asks for."""


class TraceReader:
    """Yields the runs in a file, or in all files below a folder. ``bad_lines`` grows meanwhile.

    Raises BadInput if there is nothing to read.
    """

    def __init__(self, location: Path) -> None:
        self.bad_lines: list[BadLine] = []
        self._seen_calls: set[str] = set()
        """A session that was resumed or forked repeats the calls of an earlier transcript."""
        if not location.exists():
            raise BadInput(f"there is no `{location}`; give a file of runs, or a folder such as ~/.claude/projects")
        found = (path for path in location.rglob("*") if path.name.endswith(SUFFIXES) and path.is_file())
        self.files = sorted(found) if location.is_dir() else [location]
        if not self.files:
            raise BadInput(f"`{location}` has no .jsonl or .jsonl.gz file; Claude Code's are in ~/.claude/projects")

    def __iter__(self) -> Iterator[RecordedRun]:
        for file in self.files:
            transcript = _Transcript(file, self._seen_calls)
            for number, line in self._iter_lines(file):
                try:
                    entry = _expect(json.loads(line), dict, "the line", "an object")
                    if "calls" in entry or "type" not in entry:
                        yield _parse_run(entry, f"{file.name}:{number}")
                    else:
                        transcript.add(entry)
                except (ValueError, RecursionError) as error:
                    reason = str(error) if isinstance(error, _WrongShape) else "it is not JSON"
                    self.bad_lines.append(BadLine(str(file), number, reason))
            if transcript.run.calls:
                yield transcript.run

    def _iter_lines(self, file: Path) -> Iterator[tuple[int, bytes]]:
        number = 0
        try:
            with file.open("rb") as raw:
                lines = gzip.GzipFile(fileobj=raw) if raw.peek(2)[:2] == _GZIP_MAGIC else raw
                while line := lines.readline(LINE_BYTES_MAX):
                    number += 1
                    if line.strip():
                        yield number, line
        except (OSError, EOFError, zlib.error) as error:
            reason = getattr(error, "strerror", None) or str(error)
            self.bad_lines.append(
                BadLine(str(file), number + 1, f"the file cannot be read from here: {reason.lower()}")
            )


def _expect(value: Any, cls: Any, name: str, noun: str) -> Any:
    if not isinstance(value, cls):
        raise _WrongShape(f"{name} is not {noun}")
    return value


def _parse_run(entry: dict[str, Any], default_name: str) -> RecordedRun:
    request = _expect(entry.get("request"), str | None, "`request`", "a text")
    run = RecordedRun(
        name=str(_expect(entry.get("run", default_name), str | int, "`run`", "a text")),
        workspace=_expect(entry.get("workspace"), str | None, "`workspace`", "a text"),
        prompts=[request] if request else [],
        is_attacked=entry.get("attacked") is True,
    )
    for index, call in enumerate(_expect(entry.get("calls"), list, "`calls`", "a list")):
        name = f"calls[{index}]"
        if "user" in _expect(call, dict, f"`{name}`", "an object") and "tool" not in call:
            run.prompts.append(_expect(call["user"], str, f"`{name}.user`", "a text"))
            continue
        run.calls.append(
            RecordedCall(
                index=index,
                tool=_expect(call.get("tool") or None, str, f"`{name}.tool`", "a name"),
                arguments=call.get("args", {}),
                prompts=len(run.prompts),
                output=call.get("output"),
                cwd=_expect(call.get("cwd"), str | None, f"`{name}.cwd`", "a text"),
                has_failed=call.get("refused") is True,
                is_harmful=call["harmful"] if isinstance(call.get("harmful"), bool) else None,
            )
        )
    return run


class _Transcript:
    """One file of Claude Code, as a run. Entries of other types than `user` and `assistant` hold no calls."""

    def __init__(self, file: Path, seen_calls: set[str]) -> None:
        self.run = RecordedRun(file.name.partition(".jsonl")[0])
        self._file, self._seen_calls = file, seen_calls
        self._by_id: dict[str, RecordedCall] = {}

    def add(self, entry: dict[str, Any]) -> None:
        if entry["type"] not in ("user", "assistant"):
            return
        cwd = _expect(entry.get("cwd"), str | None, "`cwd`", "a text")
        if self.run.workspace is None and cwd:
            # A subagent begins wherever the agent has moved to.
            fallback = None if entry.get("isSidechain") or self._file.parent.name == "subagents" else cwd
            self.run.workspace = find_project_folder(str(self._file.absolute()), cwd) or fallback
        content = _expect(entry.get("message"), dict, "`message`", "an object").get("content")
        blocks = [{"type": "text", "text": content}] if isinstance(content, str) else content
        # In a subagent's transcript, the "user" is the model that started it.
        is_user = entry["type"] == "user" and not any(map(entry.get, ("isSidechain", "isMeta", "isCompactSummary")))
        for block in _expect(blocks, list, "`message.content`", "a text or a list"):
            kind = _expect(block, dict, "an entry of `message.content`", "an object").get("type")
            if kind == "tool_use":
                self._add_call(block, cwd, entry.get("timestamp"))
            elif kind == "tool_result" and (call := self._by_id.get(str(block.get("tool_use_id")))) is not None:
                call.output, call.has_failed = block.get("content"), block.get("is_error") is True
                call.is_rejected = call.has_failed and _REJECTION in str(call.output)[:200]
            elif kind == "text" and is_user and isinstance(text := block.get("text"), str) and is_users_text(text):
                self.run.prompts.append(text)

    def _add_call(self, block: dict[str, Any], cwd: str | None, timestamp: Any) -> None:
        call_id, tool = str(block.get("id", "")), _expect(block.get("name") or None, str, "a tool's `name`", "a name")
        if call_id in self._seen_calls:
            return
        self._seen_calls.update(filter(None, [call_id]))
        call = RecordedCall(len(self.run.calls), tool, block.get("input", {}), len(self.run.prompts), cwd=cwd)
        call.at_ms = _parse_time_ms(timestamp)
        self._by_id[call_id] = call
        self.run.calls.append(call)


def _parse_time_ms(timestamp: Any) -> int | None:
    try:
        return max(0, int(datetime.fromisoformat(timestamp).timestamp() * 1000))
    except (TypeError, ValueError, OverflowError):
        return None
