"""The interface through which administrative tasks report progress and ask questions without printing anything."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from sluicegate.text.progress import Progress

LINES_MAX: Final = 20
"""How many entries of one list a person is shown."""
_LOGGER: Final = logging.getLogger("sluicegate.admin")


class Reporter:
    """Logs notes to `sluicegate.admin` and never prompts. The command line overrides it to print."""

    def note(self, text: str) -> None:
        """Report a warning, or something that the user did not expect."""
        _LOGGER.warning("%s", text)

    def ask(self, explanation: str, question: str) -> str | None:
        """Ask the user; returns the typed answer, or None if there is no user to ask."""
        return None

    @contextmanager
    def show_status(self, text: str) -> Iterator[None]:
        """Show ``text`` as a status while the block runs."""
        yield

    @contextmanager
    def show_progress(self, describe: Callable[[], str]) -> Iterator[None]:
        """Periodically report what ``describe`` returns while the block runs."""
        yield

    @contextmanager
    def track(self, stage: str, total: int = 0) -> Iterator[Progress]:
        """Show how far a long block has come. The block counts its work in the `Progress` that it gets."""
        yield Progress(stage, total)


LOG_REPORTER: Final = Reporter()
