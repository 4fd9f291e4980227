"""The server behind the proxy, and the kind of it that is a program on this machine."""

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
from sluicegate.adapters.mcp.messages import MESSAGE_BYTES_MAX, Message, checked, line_of, notice, parsed
from sluicegate.schemas.errors import BadInput, Unavailable

ANSWER_SEC_MAX: Final = 3_600.0
"""The door waits as long for an output."""
END_SEC_MAX: Final = 1.0
"""For each step of ending. Clients kill the proxy after a few seconds."""


class NoAnswer(Unavailable):
    """The server has not answered a request, which may have had effect."""


class NewSession(NoAnswer):
    """The server has refused a request unread, because its session had ended. A new session is ready."""


class Server(ABC):
    """Use it with `async with`. ``heard`` gets its requests and notifications; ``identity`` tells it from others."""

    def __init__(self, *identity: str) -> None:
        self.identity, self.gone = identity, asyncio.Event()
        self.heard: Callable[[Message], None] = lambda _: None
        self._asked: dict[Any, asyncio.Future[Message | NoAnswer]] = {}

    @property
    def open_count(self) -> int:
        """How many requests wait for their response."""
        return len(self._asked)

    @abstractmethod
    async def __aenter__(self) -> Self: ...

    @abstractmethod
    async def __aexit__(self, *_: object) -> None: ...

    @abstractmethod
    async def send(self, message: Message) -> None:
        """Send a message once. If a request fails, `ask` raises NoAnswer."""

    async def request(self, method: str, **params: Any) -> Message:
        """As `ask`, under an id that the client cannot guess, so it cannot get the raw response."""
        return await self.ask(notice(method, **params) | {"id": new_id()})

    async def ask(self, request: Message) -> Message:
        """The response to a request. A cancellation is passed on. Raises NoAnswer."""
        response = self._asked[request["id"]] = asyncio.Future[Message | NoAnswer]()
        try:
            # A subscription is not a wait: it is answered when it ends.
            async with asyncio.timeout(None if request["method"] == "subscriptions/listen" else ANSWER_SEC_MAX):
                await self.send(request)
                answer = await response
        except TimeoutError:
            await self._cancel(request)
            answer = NoAnswer(f"the MCP server has not answered within {ANSWER_SEC_MAX:g} s")
        except asyncio.CancelledError:
            await self._cancel(request)
            raise
        finally:
            self._asked.pop(request["id"], None)
        if isinstance(answer, NoAnswer):
            raise answer
        return answer

    async def _cancel(self, request: Message) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self.send(notice("notifications/cancelled", requestId=request["id"])), END_SEC_MAX)

    def _receive(self, value: Any) -> None:
        """A response that nobody waits for is dropped: it could be the late or second output of a tool."""
        for message in filter(None, map(checked, value if isinstance(value, list) else [value])):
            if "method" in message:
                self.heard(message)
            else:
                self._settle(message["id"], message)

    def _settle(self, request_id: Any, answer: Message | NoAnswer) -> None:
        if (response := self._asked.pop(request_id, None)) and not response.done():
            response.set_result(answer)


class Program(Server):
    """A server on standard input and output. Entering raises BadInput if it cannot be started."""

    def __init__(self, command: Sequence[str]) -> None:
        super().__init__(str(Path.cwd()), *command)
        self._command = command

    async def __aenter__(self) -> Self:
        # With the token a tool could take permissions and report outputs itself, or show it to the model.
        variables = {name: value for name, value in os.environ.items() if not name.upper().startswith("SLUICEGATE_")}
        pipe = asyncio.subprocess.PIPE
        try:
            self._process = await asyncio.create_subprocess_exec(
                *self._command, stdin=pipe, stdout=pipe, env=variables, limit=MESSAGE_BYTES_MAX, process_group=0
            )
        except OSError as error:
            raise BadInput(f"cannot start `{self._command[0]}` ({error.strerror}); check the command") from None
        self._reading = asyncio.create_task(self._read())
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        for number in (0, signal.SIGTERM, signal.SIGKILL):  # to the group, because `npx` starts the real server
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, number)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._process.wait(), END_SEC_MAX)
                break
        self._reading.cancel()

    async def send(self, message: Message) -> None:
        assert self._process.stdin is not None
        if self.gone.is_set():
            self._end()
            return
        with suppress(ConnectionError):
            self._process.stdin.write(line_of(message))
            await self._process.stdin.drain()

    async def _read(self) -> None:
        assert self._process.stdout is not None
        try:
            with suppress(ValueError):  # the rest of a line that is too long must not be read as a message
                while line := await self._process.stdout.readline():
                    self._receive(parsed(line))
        finally:
            self._end()

    def _end(self) -> None:
        for request_id in list(self._asked):
            self._settle(request_id, NoAnswer("the MCP server has ended"))
        self.gone.set()
