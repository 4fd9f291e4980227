"""Print a command's result: as text and tables for people, or as JSON with --json.

A command calls both `say` and `print_json`, and `Output` prints only the one that applies:

    >>> for out in (Output(as_json=False), Output(as_json=True)):
    ...     out.say("paused everything")
    ...     out.print_json({"kind": "pause"})
    paused everything
    {"kind": "pause"}

Warnings and errors go to stderr. The exit codes are: 0 done; 1 a negative result, such as denied; 2 unusable input; 3 a
service is unavailable or denies access; 4 not decided yet.
"""

from __future__ import annotations

import json
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final

import msgspec
import typer

from sluicegate.admin.reporter import LINES_MAX, Reporter
from sluicegate.schemas.errors import BadInput, BadPayload, SluicegateError
from sluicegate.streams.process.threads import start_thread
from sluicegate.text.formatting import format_time
from sluicegate.text.progress import Progress
from sluicegate.text.safe_text import escape_line
from sluicegate.text.spreadsheets import escape_formulas

DONE: Final = 0
NEGATIVE: Final = 1
UNUSABLE: Final = 2
UNAVAILABLE: Final = 3
UNDECIDED: Final = 4
Columns = Mapping[str, str | Callable[[Any], Any]]
"""Maps each column's title to the name of an entry's field, or to a function that computes the cell from the entry."""
JOB_COLUMNS: Final = {"time": "at_ms", "job": "job_id", "agent": "agent_id", "topic": "topic"}
"""The first columns of a table of jobs."""
PROGRESS_SEC: Final = 10.0
PROGRESS_SEC_MAX: Final = 120.0
"""The time until the first line of progress in a log, and the longest time between two lines. The time doubles."""
GAP: Final = "  "
"""What separates two columns."""
WRAPPED_WIDTH_MIN: Final = 20
"""A table does not wrap text into a narrower column than this. A date with its time just fits."""
_LABELLED_LINE: Final = re.compile(r"[^:`]+(:\d+:\d+)?: (error|warning): ")
"""Matches a line that describes a problem in a file, such as `rules.yaml:7:5: error: ...`."""


def to_exit_code(error: SluicegateError) -> int:
    """Return the exit code for an error: 2 for unusable input, and 3 for any other error."""
    # Match the class by name, so that commands without policies do not import the policy package.
    unusable = isinstance(error, BadInput | BadPayload) or type(error).__name__ in ("PolicyUnreadable", "PolicyFaults")
    return UNUSABLE if unusable else UNAVAILABLE


def print_error(error: BaseException) -> None:
    """Print each line of the error's message to stderr, labelled with `error:`.

    An invalid policy has one line for each of its errors and warnings. Those lines have a label already.
    """
    for line in str(error).splitlines() or [type(error).__name__]:
        label = "" if _LABELLED_LINE.match(line) else "error: "
        _print_note(f"{label}{escape_line(line, 2000)}")


def _print_note(text: str) -> None:
    with suppress(OSError):  # stderr may be a file on a full disk, which must not end the command
        typer.echo(text, err=True)


class Output(Reporter):
    """Prints for one command. With ``as_json`` only `print_json` prints to stdout."""

    def __init__(self, as_json: bool) -> None:
        self.as_json = as_json
        self.on_terminal = sys.stdout.isatty()

    def say(self, text: str) -> None:
        """Print a line, unless --json is given. The caller must pass untrusted text through `escape_line`."""
        if not self.as_json:
            typer.echo(text)

    def note(self, text: str) -> None:
        """Print progress or a warning to stderr."""
        _print_note(text)

    def print_json(self, value: Any) -> None:
        """With --json, print the value as one line. Most commands call this once; their help says if they do not."""
        if self.as_json:
            typer.echo(to_json(value))

    def print_table(self, columns: Sequence[str], rows: Sequence[Sequence[Any]], empty: str = "nothing") -> None:
        """Print a table on a terminal. Elsewhere, print tab-separated lines with spreadsheet formulas escaped."""
        if self.as_json:
            return
        if not rows:
            typer.echo(empty)
        elif self.on_terminal:
            _print_table(columns, rows)
        else:
            for row in (columns, *rows):
                typer.echo("\t".join([escape_formulas(_format_cell(value)) for value in row]))

    def print_entries(self, entries: Sequence[Any], columns: Columns, empty: str = "") -> None:
        """A table of entries. A column is the name of a field of an entry, or a function of the entry."""
        rows = [[_get_column_value(entry, column) for column in columns.values()] for entry in entries]
        self.print_table(tuple(columns), rows, empty)

    def print_list(self, title: str, count: int, entries: Sequence[Any], columns: Columns) -> None:
        """Print a title with the total ``count``, and a table of the first `LINES_MAX` entries."""
        self.say(f"{title}: {count:,}")
        if entries:
            self.print_entries(entries[:LINES_MAX], columns)
        self.print_omitted(count, LINES_MAX)

    def print_omitted(self, count: int, shown_count: int) -> None:
        """Print how many entries of a list were left out, if any."""
        if count > shown_count:
            self.say(f"  and {count - shown_count} more; see --json")

    def suggest(self, text: str) -> None:
        """Suggest the next command; only on a terminal."""
        if self.on_terminal and not self.as_json:
            typer.secho(f"next: {text}", fg="cyan")

    @property
    def can_ask(self) -> bool:
        """Whether the user can be prompted."""
        return not self.as_json and self.on_terminal and sys.stdin.isatty()

    def ask(self, explanation: str, question: str) -> str | None:
        if not self.can_ask:
            return None
        self.note(explanation)
        return str(typer.prompt(question, default="stop"))

    def confirm(self, word: str, effect: str, declined_message: str, off_terminal: str) -> None:
        """Ask for a typed word. Raises BadInput (``off_terminal``) without a terminal; exits 1 for another word."""
        if not self.can_ask:
            raise BadInput(off_terminal)
        if typer.prompt(f"type {word} to {effect}", default="no", show_default=False) != word:
            self.note(declined_message)
            raise typer.Exit(NEGATIVE)

    @contextmanager
    def show_status(self, text: str) -> Iterator[None]:
        """Show a spinner with ``text`` while the block runs, if stderr is a terminal."""
        if not sys.stderr.isatty():
            yield
            return
        from rich.console import Console

        with Console(stderr=True).status(text):
            yield

    @contextmanager
    def show_progress(self, describe: Callable[[], str]) -> Iterator[None]:
        """While the block runs, print what ``describe`` says from time to time, also without a terminal."""
        done, started_at = threading.Event(), time.monotonic()

        def report() -> None:
            wait_sec = PROGRESS_SEC
            while not done.wait(wait_sec):
                self.note(_add_elapsed(describe(), started_at))
                wait_sec = min(2 * wait_sec, PROGRESS_SEC_MAX)

        thread = start_thread("progress", report)
        try:
            yield
        finally:
            done.set()
            thread.join()

    @contextmanager
    def track(self, stage: str, total: int = 0) -> Iterator[Progress]:
        """Show the progress of the block on stderr: in one changing line on a terminal, or else in a few lines."""
        progress, started_at = Progress(stage, total), time.monotonic()
        if not sys.stderr.isatty():
            with self.show_progress(progress.describe):
                yield progress
            return
        from rich.console import Console
        from rich.live import Live
        from rich.text import Text

        def render() -> Text:
            return Text(_add_elapsed(progress.describe(), started_at))

        # Without `redirect_stdout=False`, what the block prints to stdout would go to the terminal of stderr.
        with Live(console=Console(stderr=True), get_renderable=render, transient=True, redirect_stdout=False):
            yield progress


def _add_elapsed(text: str, started_at: float) -> str:
    return f"{text}, {time.monotonic() - started_at:.0f} s so far"


def to_json(value: Any) -> str:
    """Return the value as one line of ASCII JSON, so that no text in it can control a terminal."""
    return json.dumps(msgspec.to_builtins(value), ensure_ascii=True)


def format_time_left(until_ms: int, over: str = "expiring") -> str:
    """Format the time until ``until_ms`` in its largest fitting unit; return ``over`` once it has passed."""
    seconds = until_ms // 1000 - int(time.time())
    if seconds <= 0:
        return over
    if seconds < 120:
        return f"{seconds} s"
    if seconds < 7200:
        return f"{seconds // 60} min"
    return f"{seconds // 3600} h"


def _get_column_value(entry: Any, column: str | Callable[[Any], Any]) -> Any:
    if not isinstance(column, str):
        return column(entry)
    value = getattr(entry, column)
    return format_time(value) if column.endswith("_ms") else value


def _format_cell(value: Any) -> str:
    if value is None:
        return "-"
    if isinstance(value, str):
        return escape_line(value)
    if isinstance(value, list | dict):
        return escape_line(to_json(value))
    return escape_line(str(value))


def _print_table(columns: Sequence[str], rows: Sequence[Sequence[Any]]) -> None:
    """Print a table that cuts no word, because people copy ids from it. Print a list if no such table fits."""
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    console = Console()
    cells = [[_format_cell(value) for value in row] for row in rows]
    widths = _fit_columns(columns, cells, console.width)
    if widths is None:
        for row in cells:
            _print_row_as_list(columns, row, console.width)
        return
    table = Table(box=None, header_style="bold", pad_edge=False)
    for title, width in zip(columns, widths, strict=True):
        table.add_column(Text(title), width=width, overflow="fold")
    for row in cells:
        table.add_row(*map(Text, row))  # Text: markup in untrusted text has no effect
    console.print(table)


def _fit_columns(columns: Sequence[str], rows: Sequence[Sequence[str]], line_width: int) -> list[int] | None:
    """Return the width of each column, or None if the line is too short for a readable table."""
    from rich.cells import cell_len

    widths, full_widths = [], []
    for title, *cells in zip(columns, *rows, strict=True):
        longest_cell = max(map(cell_len, cells))
        words = [word for text in (title, *cells) for word in text.split()]
        widths.append(max(1, min(longest_cell, WRAPPED_WIDTH_MIN), *map(cell_len, words)))
        full_widths.append(max(1, longest_cell, cell_len(title)))
    spare = line_width - sum(widths) - len(GAP) * (len(columns) - 1)
    if spare < 0:
        return None
    while spare and (wrapped := [index for index, width in enumerate(widths) if width < full_widths[index]]):
        widths[min(wrapped, key=widths.__getitem__)] += 1
        spare -= 1
    return widths


def _print_row_as_list(columns: Sequence[str], row: Sequence[str], line_width: int) -> None:
    """Print the first cell on its own line, and below it the cells that are not empty, each after its title."""
    from rich.cells import cell_len

    lines: list[str] = []
    used = line_width
    for title, cell in zip(columns, row, strict=True):
        label = f"{title}: " if title else ""
        field, width = typer.style(label, bold=True) + cell, cell_len(GAP + label + cell)
        if not lines:
            lines.append(field)
        elif cell and used + width <= line_width:
            lines[-1] += GAP + field
            used += width
        elif cell:
            lines.append(GAP + field)
            used = width
    typer.echo("\n".join(lines))
