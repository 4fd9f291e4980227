"""The command `sluicegate run`, which runs services in this process. Containers and `sluicegate up` use it."""

from __future__ import annotations

from typing import Annotated, Final

import typer
from typer import Argument, Option

from sluicegate.cli.configuration import load_settings
from sluicegate.streams.contract.services import SERVICES

_NAMES: Final = ", ".join(SERVICES)


def run(
    names: Annotated[
        list[str], Argument(metavar="NAME...", help=f"The services to run: {_NAMES}.", show_default=False)
    ],
    instance: Annotated[
        str,
        Option(
            help="A unique name for this instance. Keep the name the same across restarts.",
            show_default="the enrolled name, or 0",
        ),
    ] = "",
) -> None:
    """Run one service, or several services in one process, until Ctrl-C or SIGTERM.

    Use this command in a container or on an enrolled host. The process logs to standard error, and writes the port of
    its health endpoint to `run/NAME.INSTANCE.json` in the run folder.

    Example:
        sluicegate run gate --instance 1
    """
    from sluicegate.processors.run import run_processor

    name, *others = names
    settings = load_settings()
    settings.check_combinations()
    raise typer.Exit(run_processor(name, settings, instance or settings.instance("0"), others))
