"""How every command prints: text and tables, or exactly one JSON document; errors in one line.

Exit codes: 0 done; 1 a negative result, such as denied; 2 unusable input; 3 something does not answer or does not
permit it; 4 not decided yet.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

import msgspec
import typer

from sluicegate.admin.reporter import LINES_MAX, Reporter
from sluicegate.schemas.errors import BadInput, BadPayload, SluicegateError
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import when

DONE: Final = 0
NEGATIVE: Final = 1
UNUSABLE: Final = 2
UNAVAILABLE: Final = 3
UNDECIDED: Final = 4
Columns = Mapping[str, str | Callable[[Any], Any]]
"""Titles of columns, each with the name of a field, or a function."""
JOB: Final = {"time": "at_ms", "job": "job_id", "agent": "agent_id", "topic": "topic"}
"""The first columns of a table of jobs."""
PROGRESS_SEC: Final = 10.0


def exit_code_of(error: SluicegateError) -> int:
    """2 for unusable input, 3 for everything else that stops a command."""
    # By name, so that commands without policies do not load their package.
    unusable = isinstance(error, BadInput | BadPayload) or type(error).__name__ in ("PolicyUnreadable", "PolicyFaults")
    return UNUSABLE if unusable else UNAVAILABLE


def print_error(error: BaseException) -> None:
    """One line to stderr, or one for each fault of a policy."""
    for line in str(error).splitlines() or [type(error).__name__]:
        typer.echo(f"error: {escape_line(line, 2000)}", err=True)


class Output(Reporter):
    """Prints for one command. With ``as_json`` only `result` prints to stdout."""

    def __init__(self, as_json: bool) -> None:
        self.as_json = as_json
        self.on_terminal = sys.stdout.isatty()

    def say(self, text: str) -> None:
        """Print a line. The caller has made foreign text `escape_line`."""
        if not self.as_json:
            typer.echo(text)

    def note(self, text: str) -> None:
        """Print progress or a warning to stderr."""
        typer.echo(text, err=True)

    def result(self, value: Any) -> None:
        """The whole answer as a line of JSON, or one of many, where the help of the command says so."""
        if self.as_json:
            typer.echo(json_text(value))

    def table(self, columns: Sequence[str], rows: Sequence[Sequence[Any]], empty: str = "nothing") -> None:
        """A table on a terminal, tab-separated lines elsewhere."""
        if self.as_json:
            return
        if not rows:
            typer.echo(empty)
        elif self.on_terminal:
            _print_table(columns, rows)
        else:
            for row in (columns, *rows):
                typer.echo("\t".join([_cell(value) for value in row]))

    def entries(self, entries: Sequence[Any], columns: Columns, empty: str = "") -> None:
        """A table of entries. A column is the name of a field of an entry, or a function of the entry."""
        rows = [[_value(each, column) for column in columns.values()] for each in entries]
        self.table(tuple(columns), rows, empty)

    def listed(self, title: str, count: int, entries: Sequence[Any], columns: Columns) -> None:
        """A title with a count, and a table of the first entries."""
        self.say(f"{title}: {count:,}")
        if entries:
            self.entries(entries[:LINES_MAX], columns)
        self.more(count, LINES_MAX)

    def more(self, count: int, shown: int) -> None:
        """Print how many entries of a list were left out, if any."""
        if count > shown:
            self.say(f"  and {count - shown} more; see --json")

    def next(self, text: str) -> None:
        """Suggest the next command; only on a terminal."""
        if self.on_terminal and not self.as_json:
            typer.secho(f"next: {text}", fg="cyan")

    @property
    def can_ask(self) -> bool:
        """Whether a person is there to answer a question."""
        return not self.as_json and self.on_terminal and sys.stdin.isatty()

    def ask(self, explanation: str, question: str) -> str | None:
        if not self.can_ask:
            return None
        self.note(explanation)
        return str(typer.prompt(question, default="stop"))

    def confirm(self, word: str, effect: str, otherwise: str, off_terminal: str) -> None:
        """Ask for a typed word. Raises BadInput (``off_terminal``) without a terminal; exits 1 for another word."""
        if not self.can_ask:
            raise BadInput(off_terminal)
        if typer.prompt(f"type {word} to {effect}", default="no", show_default=False) != word:
            self.note(otherwise)
            raise typer.Exit(NEGATIVE)

    @contextmanager
    def working(self, text: str) -> Iterator[None]:
        """Show on a terminal that work is going on."""
        if not sys.stderr.isatty():
            yield
            return
        from rich.console import Console

        with Console(stderr=True).status(text):
            yield

    @contextmanager
    def reporting(self, describe: Callable[[], str]) -> Iterator[None]:
        """While the block runs, print what ``describe`` says every `PROGRESS_SEC`, also without a terminal."""
        done, started_at = threading.Event(), time.monotonic()

        def report() -> None:
            while not done.wait(PROGRESS_SEC):
                self.note(f"{describe()}, {time.monotonic() - started_at:.0f} s so far")

        thread = threading.Thread(target=report, name="progress", daemon=True)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()


def json_text(value: Any) -> str:
    """JSON in one line, in ASCII, so that no text in it can control a terminal."""
    return json.dumps(msgspec.to_builtins(value), ensure_ascii=True)


def _value(entry: Any, column: str | Callable[[Any], Any]) -> Any:
    if not isinstance(column, str):
        return column(entry)
    value = getattr(entry, column)
    return when(value) if column.endswith("_ms") else value


def _cell(value: Any) -> str:
    if value is None:
        return "-"
    return escape_line(
        value if isinstance(value, str) else json_text(value) if isinstance(value, list | dict) else str(value)
    )


def _print_table(columns: Sequence[str], rows: Sequence[Sequence[Any]]) -> None:
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    table = Table(*columns, box=None, header_style="bold", pad_edge=False)
    for row in rows:
        table.add_row(*[Text(_cell(value)) for value in row])  # Text: foreign markup has no effect
    Console().print(table)
