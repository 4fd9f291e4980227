"""The command `sluicegate run`, which runs services in this process. Containers and `sluicegate up` use it."""

from __future__ import annotations

from typing import Annotated, Final

import typer
from typer import Argument, Option

from sluicegate.cli.configuration import load_settings
from sluicegate.streams.contract.services import SERVICES

_NAMES: Final = ", ".join(SERVICES)


def run(
    names: Annotated[list[str], Argument(metavar="NAME...", help=f"Which services: {_NAMES}.", show_default=False)],
    instance: Annotated[
        str,
        Option(
            help="A unique name for this instance; keep it across restarts.", show_default="the enrolled name, or 0"
        ),
    ] = "",
) -> None:
    """Run one service, or several in one process, until Ctrl-C or SIGTERM.

    It logs to stderr. The port of its health endpoint is in `run/NAME.INSTANCE.json` in the run folder.
    """
    from sluicegate.processors.run import run_processor

    name, *others = names
    settings = load_settings()
    raise typer.Exit(run_processor(name, settings, instance or settings.instance("0"), others))
