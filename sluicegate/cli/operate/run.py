"""`sluicegate run`: one processor in this process, as containers and `sluicegate up` start it."""

from __future__ import annotations

from typing import Annotated, Literal

import typer
from typer import Argument, Option

from sluicegate.cli.configuration import settings

Processor = Literal[
    "gate", "outputs", "desk", "workflows", "watch", "oversight", "notify", "keys", "projector", "web", "door"
]


def run(
    name: Annotated[Processor, Argument(help="Which processor.", show_default=False)],
    instance: Annotated[
        str,
        Option(
            help="Its name among several of its kind; keep it over restarts.", show_default="the enrolled name, or 0"
        ),
    ] = "",
) -> None:
    """Run one processor until Ctrl-C or SIGTERM.

    It logs to stderr. The port of its health page is in `run/NAME.INSTANCE.json` in the run folder.
    """
    from sluicegate.processors.run import run_processor

    current = settings()
    raise typer.Exit(run_processor(name, current, instance or current.instance("0")))
