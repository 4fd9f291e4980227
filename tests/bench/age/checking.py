"""What all checks share: the tenant under test, and the comparison of an answer with what is known."""

from __future__ import annotations

import datetime
from collections import defaultdict
from collections.abc import Callable
from typing import Any, Final

from sluicegate.streams.contract.topics import DAY_MS
from tests.bench.age.known import Known
from tests.bench.age.running import Answer, Cost, Installation

PERIOD_DAYS: Final = 7
"""Reports are asked about this many of the last days."""
SHOWN_CHARS_MAX: Final = 300


class WrongAnswer(Exception):
    """An answer differs from what is known."""


class Subject:
    """A tenant under test, with what is known about it and what its commands have cost so far."""

    def __init__(self, tenant: Installation) -> None:
        self.tenant = tenant
        self.known = Known(tenant.folder)
        self.costs: dict[str, list[Cost]] = defaultdict(list)
        self.commands_run: list[str] = []
        ((first_ms, last_ms),) = self.known.rows("SELECT min(at_ms), max(at_ms) FROM jobs")
        self.end_ms = (last_ms // DAY_MS + 1) * DAY_MS
        """The midnight at which the generated log ends."""
        self.since_ms = max(first_ms // DAY_MS * DAY_MS, self.end_ms - PERIOD_DAYS * DAY_MS)
        self.since = to_day(self.since_ms)
        """The first day of the period for reports."""

    def run(self, command: str, *words: str, code: int = 0, label: str = "") -> Answer:
        """Run a command with --json. Its cost is noted under ``label``. Raises WrongAnswer for another exit code."""
        self.commands_run.append(command)
        answer = self.tenant.run(*command.split(), *words, "--json")
        self.costs[label or command].append(answer.cost)
        if answer.code != code:
            texts = [file.read_text()[-SHOWN_CHARS_MAX:] for file in (answer.file.with_suffix(".err"), answer.file)]
            raise WrongAnswer(f"`{command}` exited with {answer.code}, not {code} ({answer.file.name}): {texts}")
        return answer

    def ask(self, command: str, *words: str, code: int = 0, label: str = "") -> Any:
        """As `run`, and return the command's JSON."""
        return self.run(command, *words, code=code, label=label).json()


Check = Callable[[Subject], None]


def expect(subject: str, actual: Any, expected: Any) -> None:
    """Raise WrongAnswer unless the two values are equal. Of two lists, the first difference is shown."""
    if actual == expected:
        return
    if isinstance(actual, list) and isinstance(expected, list):
        same_count = next(
            (index for index, pair in enumerate(zip(actual, expected, strict=False)) if pair[0] != pair[1]),
            min(len(actual), len(expected)),
        )
        subject += f" ({len(actual)} entries, {len(expected)} known; from entry {same_count})"
        actual, expected = actual[same_count:][:3], expected[same_count:][:3]
    raise WrongAnswer(f"{subject}: {repr(actual)[:SHOWN_CHARS_MAX]}, but known is {repr(expected)[:SHOWN_CHARS_MAX]}")


def to_day(at_ms: int) -> str:
    """Return the date of a time, in UTC."""
    return datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC).date().isoformat()
