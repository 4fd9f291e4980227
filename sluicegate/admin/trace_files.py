"""Read recorded runs of agents ("traces") for `policy impact --traces` and `policy suggest --traces`.

A file is either a transcript of Claude Code, or has one run per line. Both kinds may be gzipped. A run looks like this:

    {"run": "a", "request": "List the files", "calls": [{"tool": "Bash", "args": {"command": "ls"}}]}

A line that cannot be parsed is skipped and listed in `TraceReader.bad_lines`.
"""

from __future__ import annotations

import gzip
import json
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from sluicegate.integrations.claude_code.transcripts import Transcript
from sluicegate.integrations.recorded_runs import RecordedCall, RecordedRun, WrongShape, expect_type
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


class TraceReader:
    """Yields the runs in a file, or in all files below a folder. Skipped lines are added to ``bad_lines``.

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
            transcript = Transcript(file, self._seen_calls)
            for number, line in self._iter_lines(file):
                try:
                    entry = expect_type(json.loads(line), dict, "the line", "an object")
                    if "calls" in entry or "type" not in entry:
                        yield _parse_run(entry, f"{file.name}:{number}")
                    else:
                        transcript.add(entry)
                except (ValueError, RecursionError) as error:
                    reason = str(error) if isinstance(error, WrongShape) else "it is not JSON"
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
