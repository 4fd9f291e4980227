"""The command `sluicegate worker`, which runs an MCP server as a worker.

    sluicegate worker --name github --env GITHUB_TOKEN -- SERVER_COMMAND

The worker holds the server's credentials and runs only the calls that the gate has granted. The agent never gets the
credentials, so it cannot use them to bypass the gate.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Annotated, Final

from typer import Argument, Option

from sluicegate.cli.configuration import load_settings
from sluicegate.cli.operate.control import parse_duration_sec
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.files.names import to_pool_name, to_topic_segment
from sluicegate.schemas.errors import BadInput

_METHODS: Final = {
    "worker": "by the worker",
    "argument": "by the worker, which checks an argument",
    "handler": "by the server, as you declared",
}
LimitOption = Annotated[
    list[str] | None,
    Option(
        metavar="CONSTRAINT=PATH",
        help="Enforce a constraint as the upper limit of a tool argument, as in `max_amount_usd=amount`.",
    ),
]
KeepStateOption = Annotated[
    str,
    Option(
        metavar="TIME",
        help="For a server that has state, such as a browser: keep one process for each conversation until it has been "
        "idle for this long, such as `30m`. Default: start the server anew for each call.",
    ),
]
InstanceOption = Annotated[
    str,
    Option(
        help="A name that no other worker of the pool has. Keep it the same across restarts.",
        show_default="the enrolled name, or 1",
    ),
]
EnvOption = Annotated[
    list[str] | None,
    Option(metavar="NAME", help="Pass this secret environment variable to the server. Repeat the option for several."),
]


def worker(
    server: Annotated[
        list[str], Argument(help="The command that starts the MCP server, or the server's URL. Write it after `--`.")
    ],
    *,
    name: Annotated[
        str, Option(help="The server's name in job topics (job.NAME.TOOL). Default: derived from its package or host.")
    ] = "",
    pool: Annotated[str, Option(help="The worker pool to take jobs from. Default: the server's name.")] = "",
    env: EnvOption = None,
    header: Annotated[
        list[str] | None, Option(help="An HTTP header to send to a server's URL, such as 'Authorization: Bearer $KEY'.")
    ] = None,
    limit: LimitOption = None,
    enforces: Annotated[
        list[str] | None,
        Option(
            metavar="CONSTRAINT", help="Declare that you have configured the server to enforce this constraint itself."
        ),
    ] = None,
    keep_state: KeepStateOption = "",
    instance: InstanceOption = "",
    log: Annotated[Path | None, Option(metavar="FILE", help="Write what the server prints to this file.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Run an MCP server as a worker, until Ctrl-C or SIGTERM.

    Agents call the server's tools at /mcp of the agent API, so they never need the server's credentials. Write the
    policy first, with `sluicegate policy draft --worker -- SERVER`.

    The worker prints the constraints that it can enforce, and refuses a job that has any other constraint.

    Example:
        sluicegate worker --name git -- uvx mcp-server-git
    """
    import asyncio

    from sluicegate.adapters.mcp.command import build_server, guess_server_name
    from sluicegate.adapters.mcp.listing import fetch_tools
    from sluicegate.streams.keys.folder import has_secret
    from sluicegate.worker.mcp_handler import McpHandler
    from sluicegate.worker.runtime import Worker

    out, settings = Output(as_json), load_settings()
    name, headers = to_topic_segment(name or guess_server_name(server)), header or []
    # The server needs the variables named with --env, and those that a header refers to as `$NAME` or `${NAME}`.
    variables = _read_variables([*(env or ()), *re.findall(r"(?<!\$)\$\{?(\w+)", " ".join(headers))])
    if malformed := [text for text in limit or () if "=" not in text]:
        raise BadInput(f"--limit `{malformed[0]}` is not CONSTRAINT=PATH; write it like `max_amount_usd=amount`")
    keep_state_sec = parse_duration_sec(keep_state) if keep_state else None
    with out.show_status("asking the server for its tools"):
        tools = asyncio.run(fetch_tools(build_server(server, headers)))
    pool = pool or to_pool_name(name)
    if settings.enrolment is None and not has_secret(settings, f"pool.{pool}.key"):
        raise BadInput(f"there is no pool `{pool}` here yet; draft with --worker, then run `sluicegate policy publish`")
    running = Worker(settings, pool, instance=instance, environment=variables, handler_log=log)
    limits = dict(text.split("=", 1) for text in limit or ())
    running.handles(
        f"job.{name}.*", limits=limits, enforces=enforces or (), keep_state_sec=keep_state_sec, large_outputs=True
    )(McpHandler(name, server, headers, list(variables)))
    manifest = running.manifest()
    out.print_json(manifest)
    out.say(
        f"worker of pool {running.pool} for {len(tools)} tools, as job.{name}.*; it enforces these constraints and "
        "refuses jobs with any other:"
    )
    for constraint, method in manifest["handles"][0]["constraints"].items():
        out.say(f"  {constraint}: {_METHODS[method]}")
    running.run()


def _read_variables(names: list[str]) -> dict[str, str]:
    if missing := [name for name in names if name not in os.environ]:
        raise BadInput(f"the variable `{missing[0]}` is not set; export it before you start the worker")
    return {name: os.environ[name] for name in names}
