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
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.files.names import to_pool_name, to_topic_segment
from sluicegate.schemas.errors import BadInput

_METHODS: Final = {
    "worker": "by the worker",
    "argument": "by the worker, which checks an argument",
    "handler": "by the server, as you say",
}


def worker(
    server: Annotated[list[str], Argument(help="After `--`: the MCP server's command, or its URL.")],
    *,
    name: Annotated[str, Option(help="Its name in topics, job.NAME.TOOL. Default: from its package or host.")] = "",
    pool: Annotated[str, Option(help="The pool whose jobs it takes. Default: its name.")] = "",
    env: Annotated[list[str] | None, Option(metavar="NAME", help="A secret variable that the server gets.")] = None,
    header: Annotated[list[str] | None, Option(help="For a URL, such as 'Authorization: Bearer $KEY'.")] = None,
    limit: Annotated[
        list[str] | None, Option(metavar="CONSTRAINT=PATH", help="Check an argument: `max_amount_usd=amount`.")
    ] = None,
    enforces: Annotated[
        list[str] | None, Option(metavar="CONSTRAINT", help="You have set up the server to keep it.")
    ] = None,
    log: Annotated[Path | None, Option(metavar="FILE", help="Keep what the server prints.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Run an MCP server as a worker, until Ctrl-C or SIGTERM. Agents reach its tools at /mcp of the agent API.

    It says which constraints it can enforce, and refuses jobs with others. With --json it prints them for `policy
    check --workers`. `sluicegate policy draft --worker -- SERVER` writes the policy.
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
    with out.show_status("asking the server for its tools"):
        tools = asyncio.run(fetch_tools(build_server(server, headers)))
    pool = pool or to_pool_name(name)
    if settings.enrolment is None and not has_secret(settings, f"pool.{pool}.key"):
        raise BadInput(f"there is no pool `{pool}` here yet; draft with --worker, then run `sluicegate policy publish`")
    running = Worker(settings, pool, environment=variables, handler_log=log)
    limits = dict(text.split("=", 1) for text in limit or ())
    running.handles(f"job.{name}.*", limits=limits, enforces=enforces or ())(
        McpHandler(name, server, headers, list(variables))
    )
    manifest = running.manifest()
    out.print_json(manifest)
    out.say(
        f"worker of pool {running.pool} for {len(tools)} tools, as job.{name}.*; it refuses other constraints than:"
    )
    for constraint, method in manifest["handles"][0]["constraints"].items():
        out.say(f"  {constraint}: {_METHODS[method]}")
    running.run()


def _read_variables(names: list[str]) -> dict[str, str]:
    if missing := [name for name in names if name not in os.environ]:
        raise BadInput(f"the variable `{missing[0]}` is not set; export it before you start the worker")
    return {name: os.environ[name] for name in names}
