"""The command line of `sluicegate mcp`, and the client's side: standard input and output."""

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
from string import Template
from typing import Any, Final

from sluicegate.adapters.client import WAIT_SEC, AsyncDoor
from sluicegate.adapters.life import LOGGER
from sluicegate.adapters.mcp.jobs import Jobs
from sluicegate.adapters.mcp.messages import MESSAGE_BYTES_MAX, line_of
from sluicegate.adapters.mcp.notes import Notes, digest
from sluicegate.adapters.mcp.proxy import Proxy
from sluicegate.adapters.mcp.remote import Remote
from sluicegate.adapters.mcp.server import ANSWER_SEC_MAX, Program, Server
from sluicegate.adapters.transport import parse_url
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.schemas.files.names import RESULT_TOOL, topic_word
from sluicegate.schemas.urls import mask_url

_COMMON: Final = frozenset("bin build cli dist index js main mcp mjs py server src ts venv".split())
_PR_SET_DUMPABLE: Final = 4


def _host(words: Sequence[str]) -> str | None:
    """The host, if the words are a URL."""
    if not words[0].startswith(("http://", "https://")):
        return None
    if len(words) == 1 and (address := parse_url(words[0])):
        return address.hostname
    raise BadInput(f"`{mask_url(words[0])}` must be one whole URL; put options before `--`")


def name_of(words: Sequence[str]) -> str:
    """A name for a server: `git` for `uvx mcp-server-git`. Raises BadInput if its command suggests none."""
    if host := _host(words):
        return topic_word(host)
    for word in words:
        steps = re.sub(r"(?<=\w)(@|==|:)[^/]*$", "", word.lower()).split("/")[-2:]
        if re.search("mcp|server", steps[-1]) and not re.search("^-|=", "/".join(steps)):
            for step in reversed(steps):
                if own := [each for each in re.findall("[a-z0-9]+", step) if each not in _COMMON]:
                    return "_".join(own)
    raise BadInput("the command does not say what the server is called; give --name before `--`")


def server_of(words: Sequence[str], headers: Sequence[str]) -> Server:
    """The server of a command or a URL, not started yet. Raises BadInput."""
    if _host(words) is None:
        if headers:
            raise BadInput("--header is only for a URL; give a program its keys in variables")
        return Program(words)
    try:
        filled = [Template(each).substitute(os.environ) for each in headers]
    except (KeyError, ValueError) as error:
        raise BadInput(f"a --header has a variable that is not set ({error}); set it, or write `$$` for `$`") from None
    if not all(re.fullmatch(r"[A-Za-z0-9_-]+:[ -~]+", each) for each in filled):
        raise BadInput("a --header is not valid; write `NAME: VALUE` in ASCII")
    return Remote(words[0], {name: value.strip() for name, value in (each.split(":", 1) for each in filled)})


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="sluicegate mcp",
        description="Stand before an MCP server, so that each tool call passes the gate. Your MCP client starts this.",
        epilog="It reads SLUICEGATE_URL and SLUICEGATE_TOKEN. `sluicegate policy draft -- SERVER` writes a policy.",
    )
    add = parser.add_argument
    add("server", nargs="+", metavar="SERVER", help="After `--`: the command that starts the MCP server, or its URL.")
    add("--name", help="The server's name in topics, job.NAME.TOOL. Default: from its package or host.")
    add(
        "--header",
        action="append",
        default=[],
        help="For a URL, such as 'Authorization: Bearer $KEY'. Variables are filled in.",
    )
    add("--wait", type=float, default=WAIT_SEC, metavar="SEC", help="Then a held call gives a handle. Default: 30.")
    add("--enforces", action="append", default=[], metavar="CONSTRAINT", help="You have set up the server to keep it.")
    add("--only-tools", action="store_true", help="Close resources and prompts, which are not judged or reviewed.")
    return parser


def main(argv: Sequence[str] | None = None) -> int:
    """Serve one client until it leaves. ``argv`` follows `mcp`. Returns 2 for unusable input, 3 if the server ends."""
    given = _parser().parse_args(argv)
    logging.basicConfig(format="sluicegate mcp: %(message)s")
    sys.set_int_max_str_digits(0)  # else a message with a huge number is not JSON
    try:
        asyncio.run(_serve(given))
    except SluicegateError as error:
        sys.stderr.write(f"error: {error}\n")
        return 2 if isinstance(error, BadInput) else 3
    return 0


async def _serve(given: argparse.Namespace) -> None:
    if not 0 <= given.wait <= ANSWER_SEC_MAX:
        raise BadInput(f"--wait `{given.wait:g}` is not possible; give 0 to {ANSWER_SEC_MAX:g} seconds")
    name, server = topic_word(given.name or name_of(given.server)), server_of(given.server, given.header)
    if name == "claude":
        raise BadInput("the name `claude` is for the tools of Claude Code itself; give `--name mcp_claude`")
    door, loop, left = AsyncDoor(), asyncio.get_running_loop(), asyncio.Event()
    notes = Notes(os.environ["SLUICEGATE_TOKEN"], name, *server.identity)
    result_tool = f"{RESULT_TOOL}_{digest(name, given.server)[:6]}"  # many clients put all tools into one list
    jobs = Jobs(door, name, server.identity, result_tool, notes, given.wait, given.enforces)
    proxy = Proxy(server, jobs, _write, only_tools=given.only_tools)
    if prctl := getattr(ctypes.CDLL(None), "prctl", None):  # else a tool could read the token in our /proc/PID/environ
        prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        loop.add_signal_handler(number, left.set)
    async with door, server:
        threading.Thread(target=_read, args=(loop, proxy.from_client, left.set), daemon=True).start()
        ends = [asyncio.create_task(each.wait()) for each in (left, server.gone)]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        lost = not left.is_set()
        await proxy.close()
    if lost:
        raise Unavailable("the MCP server has ended; connect again")


def _read(loop: asyncio.AbstractEventLoop, take: Callable[[bytes], None], end: Callable[[], None]) -> None:
    """In a thread, which can read any kind of file. Not `sys.stdin`, whose lock Python needs at its end."""
    with suppress(RuntimeError):  # the loop has ended
        with suppress(OSError), open(0, "rb", closefd=False) as lines:
            while (line := lines.readline(MESSAGE_BYTES_MAX)).endswith(b"\n"):
                if line.strip():
                    loop.call_soon_threadsafe(take, line)
            if line:
                LOGGER.warning("the client's last message is cut off or has more than %d bytes", MESSAGE_BYTES_MAX)
        loop.call_soon_threadsafe(end)


def _write(value: Any) -> None:
    with suppress(ConnectionError):  # the client has left, and `_read` says so
        sys.stdout.buffer.write(line_of(value))
        sys.stdout.buffer.flush()
