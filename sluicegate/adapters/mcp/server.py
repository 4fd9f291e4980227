"""The proxy's connection to the MCP server behind it.

`Server` matches responses to requests, and handles timeouts and cancellations. `StdioServer` starts a local process and
exchanges lines of JSON with it. `remote.py` has the equivalent for HTTP.

    async with StdioServer(["uvx", "mcp-server-git"]) as server:
        response = await server.request("ping")
"""

from __future__ import annotations

import asyncio
import os
import signal
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Self

from sluicegate.adapters.client import new_id
from sluicegate.adapters.mcp.messages import (
    MESSAGE_BYTES_MAX,
    Message,
    encode_line,
    make_notification,
    parse_json,
    sanitize_message,
)
from sluicegate.schemas.errors import BadInput, Unavailable

RESPONSE_TIMEOUT_SEC: Final = 3_600.0
"""The response timeout; it equals the agent API's timeout for an output."""
END_SEC_MAX: Final = 1.0
"""The time for each step of shutting down. Clients kill the proxy after a few seconds."""


class NoAnswer(Unavailable):
    """The server has not answered a request. The request may still have had an effect."""


class NewSession(NoAnswer):
    """The server refused a request without running it, because its session had ended. A new session is ready."""


class Server(ABC):
    """A connection to an MCP server. Use it with `async with`.

    ``on_message`` receives the server's own requests and notifications. ``identity`` has the strings that distinguish
    this server from others, such as its command line.
    """

    def __init__(self, *identity: str) -> None:
        self.identity, self.ended = identity, asyncio.Event()
        self.on_message: Callable[[Message], None] = lambda _: None
        self._pending: dict[Any, asyncio.Future[Message | NoAnswer]] = {}

    @property
    def open_count(self) -> int:
        """How many requests wait for their response."""
        return len(self._pending)

    @abstractmethod
    async def __aenter__(self) -> Self: ...

    @abstractmethod
    async def __aexit__(self, *_: object) -> None: ...

    @abstractmethod
    async def send(self, message: Message) -> None:
        """Send a message once. If a request fails, `ask` raises NoAnswer."""

    async def request(self, method: str, **params: Any) -> Message:
        """Build a request and `ask` the server. Its id is random, so that the client cannot obtain the raw response."""
        return await self.ask(make_notification(method, **params) | {"id": new_id()})

    async def ask(self, request: Message) -> Message:
        """Send a request and return the response. A cancellation is forwarded. Raises NoAnswer."""
        future = self._pending[request["id"]] = asyncio.Future[Message | NoAnswer]()
        try:
            # No timeout for a subscription: it is answered only when it ends.
            async with asyncio.timeout(None if request["method"] == "subscriptions/listen" else RESPONSE_TIMEOUT_SEC):
                await self.send(request)
                answer = await future
        except TimeoutError:
            await self._cancel(request)
            answer = NoAnswer(f"the MCP server has not answered within {RESPONSE_TIMEOUT_SEC:g} s")
        except asyncio.CancelledError:
            await self._cancel(request)
            raise
        finally:
            self._pending.pop(request["id"], None)
        if isinstance(answer, NoAnswer):
            raise answer
        return answer

    async def _cancel(self, request: Message) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(
                self.send(make_notification("notifications/cancelled", requestId=request["id"])), END_SEC_MAX
            )

    def _receive(self, value: Any) -> None:
        """Dispatch received messages. An unexpected response is dropped: it could be a tool's late or second output."""
        for message in filter(None, map(sanitize_message, value if isinstance(value, list) else [value])):
            if "method" in message:
                self.on_message(message)
            else:
                self._resolve(message["id"], message)

    def _resolve(self, request_id: Any, answer: Message | NoAnswer) -> None:
        if (future := self._pending.pop(request_id, None)) and not future.done():
            future.set_result(answer)


class StdioServer(Server):
    """A server on standard input and output. Entering raises BadInput if it cannot be started."""

    def __init__(self, command: Sequence[str]) -> None:
        super().__init__(str(Path.cwd()), *command)
        self._command = command

    async def __aenter__(self) -> Self:
        # The server must not get the agent's token. With it, a tool could start jobs and report outputs itself, or
        # reveal the token to the model.
        variables = {name: value for name, value in os.environ.items() if not name.upper().startswith("SLUICEGATE_")}
        pipe = asyncio.subprocess.PIPE
        try:
            self._process = await asyncio.create_subprocess_exec(
                *self._command, stdin=pipe, stdout=pipe, env=variables, limit=MESSAGE_BYTES_MAX, process_group=0
            )
        except OSError as error:
            raise BadInput(f"cannot start `{self._command[0]}` ({error.strerror}); check the command") from None
        self._reader = asyncio.create_task(self._read())
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        # Signal 0 does nothing, so the server first gets time to exit by itself. The signals go to the process group,
        # because a launcher such as `npx` starts the real server as its child.
        for signal_number in (0, signal.SIGTERM, signal.SIGKILL):
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal_number)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._process.wait(), END_SEC_MAX)
                break
        self._reader.cancel()

    async def send(self, message: Message) -> None:
        assert self._process.stdin is not None
        if self.ended.is_set():
            self._on_ended()
            return
        with suppress(ConnectionError):
            self._process.stdin.write(encode_line(message))
            await self._process.stdin.drain()

    async def _read(self) -> None:
        assert self._process.stdout is not None
        try:
            with suppress(ValueError):  # the rest of a line that is too long must not be read as a message
                while line := await self._process.stdout.readline():
                    self._receive(parse_json(line))
        finally:
            self._on_ended()

    def _on_ended(self) -> None:
        for request_id in list(self._pending):
            self._resolve(request_id, NoAnswer("the MCP server has ended"))
        self.ended.set()
