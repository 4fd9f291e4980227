"""The entry point of `sluicegate mcp`: parse the options, start the proxy, and serve the client on standard I/O.

An MCP client starts this command in place of the server, for example as `sluicegate mcp -- uvx mcp-server-git`. The
server's name becomes part of each topic, `job.NAME.TOOL`. Without `--name` it is guessed from the command:

    >>> guess_server_name(["uvx", "mcp-server-git"])
    'git'
    >>> guess_server_name(["npx", "@modelcontextprotocol/server-filesystem@latest", "work"])
    'filesystem'
"""

from __future__ import annotations

import argparse
import asyncio
import ctypes
import logging
import os
import re
import signal
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from string import Template
from typing import Any, Final

from sluicegate.adapters.client import WAIT_SEC, AsyncClient
from sluicegate.adapters.lifecycle import LOGGER
from sluicegate.adapters.mcp.claims import ClaimStore
from sluicegate.adapters.mcp.jobs import ToolJobs
from sluicegate.adapters.mcp.messages import MESSAGE_BYTES_MAX, encode_line, hash_json
from sluicegate.adapters.mcp.proxy import Proxy
from sluicegate.adapters.mcp.remote import HttpServer
from sluicegate.adapters.mcp.server import RESPONSE_TIMEOUT_SEC, Server, StdioServer
from sluicegate.files.names import RESERVED_SERVERS, RESULT_TOOL, to_topic_segment
from sluicegate.outbound.endpoint import parse_url
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.text.urls import mask_url

_GENERIC_WORDS: Final = frozenset("bin build cli dist index js main mcp mjs py server src ts venv".split())
_PR_SET_DUMPABLE: Final = 4


def _parse_host(command: Sequence[str]) -> str | None:
    """Return the host if the command is a URL, else None. Raises BadInput for an invalid URL."""
    if not command[0].startswith(("http://", "https://")):
        return None
    if len(command) == 1 and (address := parse_url(command[0])):
        return address.hostname
    raise BadInput(f"`{mask_url(command[0])}` must be one whole URL; put options before `--`")


def guess_server_name(command: Sequence[str]) -> str:
    """Guess a server's name: `git` for `uvx mcp-server-git`. Raises BadInput if its command suggests none."""
    if host := _parse_host(command):
        return to_topic_segment(host)
    for argument in command:
        without_version = re.sub(r"(?<=\w)(@|==|:)[^/]*$", "", argument.lower())
        segments = without_version.split("/")[-2:]
        is_option = re.search("^-|=", "/".join(segments))
        if re.search("mcp|server", segments[-1]) and not is_option:
            for segment in reversed(segments):
                name_parts = [part for part in re.findall("[a-z0-9]+", segment) if part not in _GENERIC_WORDS]
                if name_parts:
                    return "_".join(name_parts)
    raise BadInput("the command does not say what the server is called; give --name before `--`")


def build_server(command: Sequence[str], headers: Sequence[str]) -> Server:
    """Build the server for a command or a URL, without starting it. Raises BadInput."""
    if _parse_host(command) is None:
        if headers:
            raise BadInput("--header is only for a URL; give a program its keys in variables")
        return StdioServer(command)
    try:
        expanded = [Template(header).substitute(os.environ) for header in headers]
    except (KeyError, ValueError) as error:
        raise BadInput(f"a --header has a variable that is not set ({error}); set it, or write `$$` for `$`") from None
    if not all(re.fullmatch(r"[A-Za-z0-9_-]+:[ -~]+", header) for header in expanded):
        raise BadInput("a --header is not valid; write `NAME: VALUE` in ASCII")
    return HttpServer(
        command[0], {name: value.strip() for name, value in (header.split(":", 1) for header in expanded)}
    )


def build_parser() -> argparse.ArgumentParser:
    """Build the parser of the command line. The reference of commands is generated from it."""
    parser = argparse.ArgumentParser(
        prog="sluicegate mcp",
        description="Run a proxy in front of an MCP server, so that each tool call passes the gate. Configure your MCP "
        "client to start this command instead of the server, as in `sluicegate mcp -- uvx mcp-server-git`.",
        epilog="Set SLUICEGATE_URL to the address of the agent API, and SLUICEGATE_TOKEN to the agent's token. "
        "`sluicegate policy draft -- SERVER` writes a first policy for the server.",
    )
    add = parser.add_argument
    add(
        "server",
        nargs="+",
        metavar="SERVER",
        help="The command that starts the MCP server, or the server's URL. Write it after `--`.",
    )
    add("--name", help="The server's name in job topics (job.NAME.TOOL). Default: derived from its package or host.")
    add(
        "--header",
        action="append",
        default=[],
        help="An HTTP header to send to a server's URL, such as 'Authorization: Bearer $KEY'. Environment "
        "variables in the header are expanded.",
    )
    add(
        "--wait",
        type=float,
        default=WAIT_SEC,
        metavar="SEC",
        help="Seconds to wait for a reviewer before giving the model a handle with which it can fetch the result "
        "later. Default: 30.",
    )
    add(
        "--enforces",
        action="append",
        default=[],
        metavar="CONSTRAINT",
        help="Declare that you have configured the server to enforce this constraint itself.",
    )
    add(
        "--workspace",
        type=Path,
        action="append",
        default=[],
        metavar="FOLDER",
        help="The folder that the gate treats as the agent's workspace when it judges paths and commands. Repeat the "
        "option for several folders; relative paths start at the first. Default: all folders among the server's "
        "arguments, or else the current folder.",
    )
    add(
        "--only-tools",
        action="store_true",
        help="Block the server's resources and prompts, because the gate judges and reviews only tool calls.",
    )
    return parser


def main(argv: Sequence[str] | None = None) -> int:
    """Serve one client until it exits. ``argv`` follows `mcp`. Returns 2 for unusable input, 3 if the server ends."""
    args = build_parser().parse_args(argv)
    logging.basicConfig(format="sluicegate mcp: %(message)s")
    sys.set_int_max_str_digits(0)  # otherwise a message with a huge number could not be parsed
    try:
        asyncio.run(_serve(args))
    except SluicegateError as error:
        sys.stderr.write(f"error: {error}\n")
        return 2 if isinstance(error, BadInput) else 3
    return 0


def _choose_folders(args: argparse.Namespace) -> list[str]:
    """Return each `--workspace`, or else all folders among the server's arguments, or else the current folder.

    Without the option, a remote server has no workspace. The home folder is in the workspace only if it is named.
    """
    if not args.workspace and _parse_host(args.server) is not None:
        return []
    given = (Path(word).expanduser() for word in args.server[1:] if word and os.path.isdir(os.path.expanduser(word)))  # noqa: PTH111, PTH112  # these never raise
    folders = args.workspace or list(given)
    if not folders and Path.cwd() != Path.home():
        folders = [Path()]
    return list(dict.fromkeys(os.path.normpath(folder.absolute()) for folder in folders))


async def _serve(args: argparse.Namespace) -> None:
    if not 0 <= args.wait <= RESPONSE_TIMEOUT_SEC:
        raise BadInput(f"--wait `{args.wait:g}` is not possible; give 0 to {RESPONSE_TIMEOUT_SEC:g} seconds")
    name = to_topic_segment(args.name or guess_server_name(args.server))
    server = build_server(args.server, args.header)
    if name in RESERVED_SERVERS:
        raise BadInput(f"the name `{name}` is reserved for the coding agents' own tools; give `--name mcp_{name}`")
    api = AsyncClient()
    loop = asyncio.get_running_loop()
    client_left = asyncio.Event()
    folders = _choose_folders(args)
    # Many clients put the tools of all servers into one list, so each proxy needs its own name for this tool.
    result_tool = f"{RESULT_TOOL}_{hash_json(name, args.server)[:6]}"
    jobs = ToolJobs(api, name, server.identity, result_tool, ClaimStore(), args.wait, args.enforces, folders)
    proxy = Proxy(server, jobs, _write_stdout, only_tools=args.only_tools)
    prctl = getattr(ctypes.CDLL(None), "prctl", None)
    if prctl:  # on Linux, keep the server's tools from reading the token in our /proc/PID/environ
        prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)
    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        loop.add_signal_handler(signal_number, client_left.set)
    async with api, server:
        threading.Thread(target=_read_stdin, args=(loop, proxy.on_client_line, client_left.set), daemon=True).start()
        ends = [asyncio.create_task(event.wait()) for event in (client_left, server.ended)]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        server_ended = not client_left.is_set()
        await proxy.close()
    if server_ended:
        raise Unavailable("the MCP server has ended; connect again")


def _read_stdin(loop: asyncio.AbstractEventLoop, on_line: Callable[[bytes], None], on_end: Callable[[], None]) -> None:
    """Pass each line of standard input to the event loop. This runs in a thread, which works for any kind of file.

    It does not use `sys.stdin`, because Python needs that object's lock at exit, and a blocked read would hold it.
    """
    with suppress(RuntimeError):  # the loop has ended
        with suppress(OSError), open(0, "rb", closefd=False) as lines:
            while (line := lines.readline(MESSAGE_BYTES_MAX)).endswith(b"\n"):
                if line.strip():
                    loop.call_soon_threadsafe(on_line, line)
            if line:
                LOGGER.warning("the client's last message is cut off or has more than %d bytes", MESSAGE_BYTES_MAX)
        loop.call_soon_threadsafe(on_end)


def _write_stdout(value: Any) -> None:
    with suppress(ConnectionError):  # the client has disconnected, which `_read_stdin` detects
        sys.stdout.buffer.write(encode_line(value))
        sys.stdout.buffer.flush()
