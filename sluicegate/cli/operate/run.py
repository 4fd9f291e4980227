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
    found = settings()
    instance = instance or found.instance("0")
    if name == "web":
        from sluicegate.web.process import run_web

        raise typer.Exit(run_web(found, instance))
    if name == "door":
        from sluicegate.api.process import run_door

        raise typer.Exit(run_door(found, instance))
    from sluicegate.processors.run import run_processor

    tables: tuple[str, ...] = ()
    if name == "projector":
        from sluicegate.processors.clickhouse.ddl import ddl
        from sluicegate.streams.log.clickhouse import database_name

        tables = ddl(
            database_name(found.tenant),
            replicated=bool(found.clickhouse_cluster),
            retention_days=found.clickhouse_retention_days,
        )
    raise typer.Exit(run_processor(name, found, instance, tables))
