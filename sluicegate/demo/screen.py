"""The demo's layout: a title, one sentence under it, and labelled lines that fit a terminal of 100 columns."""

from __future__ import annotations

import os
import sys
import textwrap
from collections.abc import Sequence
from typing import Any, Final

from sluicegate.text.safe_text import escape_line

WIDTH: Final = 100
LABEL_WIDTH: Final = 9
MARGIN: Final = " " * (2 + LABEL_WIDTH)
"""What comes before the text of a line that has no label."""

# The terminal's codes for styles and colours.
BOLD, DIM, RED, GREEN, YELLOW, MAGENTA, CYAN = "1", "2", "31", "32", "33", "35", "36"
COLOURS: Final = {"Agent": CYAN, "Attacker": RED, "Person": MAGENTA, "Auditor": MAGENTA, "Result": GREEN, "FAILED": RED}
"""The colour of each label. Other labels name a part of Sluicegate, such as the gate, and are yellow."""


class Screen:
    """Prints the demo. With ``verbose``, it also prints details such as offsets and ids."""

    def __init__(self, *, verbose: bool = False) -> None:
        self.verbose = verbose
        self._has_colour = sys.stdout.isatty() and not os.environ.get("NO_COLOR")

    def title(self, title: str, purpose: str) -> None:
        """Print a heading, and the sentence that says what the scenes below it show."""
        print(f"\n{self._paint(title, BOLD)}\n{purpose}", flush=True)

    def gap(self) -> None:
        """Print the empty line that comes before each scene."""
        print(flush=True)

    def say(self, label: str, text: str) -> None:
        """Print who acted and what they did. A long text continues on the next line, under its own beginning."""
        # Agents and people wrote parts of the text, so it is escaped: it must not send control codes to the terminal.
        lines = textwrap.wrap(escape_line(text), WIDTH - len(MARGIN), break_on_hyphens=False)
        painted = self._paint(label.ljust(LABEL_WIDTH), COLOURS.get(label, YELLOW))
        print(f"  {painted}" + f"\n{MARGIN}".join(lines), flush=True)

    def table(self, label: str, columns: Sequence[str], rows: Sequence[Sequence[Any]]) -> None:
        """Print rows in aligned columns, under the names of the columns."""
        cells = [list(columns), *[[_format_cell(value) for value in row] for row in rows]]
        widths = [max(len(text) for text in column) for column in zip(*cells, strict=True)]
        for number, row in enumerate(cells):
            line = "  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True))
            self.say(label if number == 0 else "", line)

    def detail(self, text: str) -> None:
        """Print text only with --verbose. Its lines begin with `|`, and are as long as they need to be."""
        if self.verbose:
            for line in text.splitlines():
                print(self._paint(f"  | {line}", DIM), flush=True)

    def _paint(self, text: str, code: str) -> str:
        return f"\x1b[{code}m{text}\x1b[0m" if self._has_colour else text


def _format_cell(value: Any) -> str:
    text = ", ".join(map(str, value)) if isinstance(value, list) else str(value)
    return text or "-"
