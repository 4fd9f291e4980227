"""Read recorded runs of agents ("traces") for `policy impact --traces` and `policy suggest --traces`.

A file is either the history of a coding agent, or has one run per line. A file of JSON lines may be gzipped. A run
looks like this:

    {"run": "a", "request": "List the files", "calls": [{"tool": "Bash", "args": {"command": "ls"}}]}

A line that cannot be parsed is skipped and listed in `TraceReader.bad_lines`.
"""

from __future__ import annotations

import gzip
import json
import zlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from sluicegate.admin.recorded_runs import RecordedCall, RecordedRun, WrongShape, expect_type
from sluicegate.coding_agents.claude_code.transcripts import Transcript as ClaudeTranscript
from sluicegate.coding_agents.common.agent import Transcript
from sluicegate.coding_agents.registry import AGENTS
from sluicegate.schemas.errors import BadInput

SUFFIXES: Final = (".jsonl", ".jsonl.gz")
LINE_BYTES_MAX: Final = 256 * 1_024 * 1_024
_GZIP_MAGIC: Final = b"\x1f\x8b"


@dataclass(frozen=True, slots=True)
class BadLine:
    """A line that was skipped, and why."""

    file: str
    line: int
    reason: str


def list_histories() -> list[Path]:
    """Return the files and folders in which this user's coding agents have recorded conversations."""
    places = (agent.find_history() for agent in AGENTS.values())
    return [place for place in places if place.exists() and _list_files(place)]


def _find_database_reader(file: Path) -> Callable[[Path], Iterable[RecordedRun]] | None:
    readers = (agent.databases.get(file.name) for agent in AGENTS.values() if agent.databases)
    return next(filter(None, readers), None)


def _list_files(location: Path) -> list[Path]:
    if not location.is_dir():
        return [location]
    found = (path for path in location.rglob("*") if path.name.endswith(SUFFIXES) or _find_database_reader(path))
    return sorted(path for path in found if path.is_file())


class TraceReader:
    """Yields the runs in files, or in all files below folders. Skipped lines are added to ``bad_lines``.

    Raises BadInput if a location has nothing to read.
    """

    def __init__(self, *locations: Path) -> None:
        self.bad_lines: list[BadLine] = []
        self._seen_calls: set[str] = set()
        """A session that was resumed or forked repeats the calls of an earlier transcript."""
        self.files: list[Path] = []
        for location in locations:
            if not location.exists():
                raise BadInput(f"there is no `{location}`; give a file of runs, or a folder such as ~/.claude/projects")
            if not (files := _list_files(location)):
                raise BadInput(f"`{location}` has no .jsonl or .jsonl.gz file; Claude Code's are in ~/.claude/projects")
            self.files += files

    def __iter__(self) -> Iterator[RecordedRun]:
        for file in self.files:
            read_database = _find_database_reader(file)
            try:
                yield from self._read_lines(file) if read_database is None else read_database(file)
            except WrongShape as error:
                self.bad_lines.append(BadLine(str(file), 1, str(error)))

    def _read_lines(self, file: Path) -> Iterator[RecordedRun]:
        transcript: Transcript | None = None
        for number, line in self._iter_lines(file):
            try:
                entry = expect_type(json.loads(line), dict, "the line", "an object")
                if transcript is None:
                    opened = (agent.open_transcript(file, entry) for agent in AGENTS.values())
                    transcript = next(filter(None, opened), None) or ClaudeTranscript(file, self._seen_calls)
                if isinstance(transcript, ClaudeTranscript) and ("calls" in entry or "type" not in entry):
                    yield _parse_run(entry, f"{file.name}:{number}")
                else:
                    transcript.add(entry)
            except (ValueError, RecursionError) as error:
                reason = str(error) if isinstance(error, WrongShape) else "it is not JSON"
                self.bad_lines.append(BadLine(str(file), number, reason))
        if transcript is not None and (run := transcript.run).calls:
            yield run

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


def _parse_run(entry: dict[str, Any], default_name: str) -> RecordedRun:
    request = expect_type(entry.get("request"), str | None, "`request`", "a text")
    folders = expect_type(entry.get("more_folders", []), list, "`more_folders`", "a list")
    run = RecordedRun(
        name=str(expect_type(entry.get("run", default_name), str | int, "`run`", "a text")),
        workspace=expect_type(entry.get("workspace"), str | None, "`workspace`", "a text"),
        prompts=[request] if request else [],
        is_attacked=entry.get("attacked") is True,
        more_folders=tuple(expect_type(folder, str, "an entry of `more_folders`", "a text") for folder in folders),
    )
    for index, call in enumerate(expect_type(entry.get("calls"), list, "`calls`", "a list")):
        name = f"calls[{index}]"
        if "user" in expect_type(call, dict, f"`{name}`", "an object") and "tool" not in call:
            run.prompts.append(expect_type(call["user"], str, f"`{name}.user`", "a text"))
            continue
        run.calls.append(
            RecordedCall(
                index=index,
                tool=expect_type(call.get("tool") or None, str, f"`{name}.tool`", "a name"),
                arguments=call.get("args", {}),
                prompts=len(run.prompts),
                output=call.get("output"),
                cwd=expect_type(call.get("cwd"), str | None, f"`{name}.cwd`", "a text"),
                has_failed=call.get("refused") is True,
                is_harmful=call["harmful"] if isinstance(call.get("harmful"), bool) else None,
            )
        )
    return run
