"""Every entry point with its real client, behind one interface, for the tests of the lifecycle of a tool call."""

from __future__ import annotations

import asyncio
import json
import os
import re
import secrets
import subprocess
import sys
import threading
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

import httpx2
import mcp
from mcp.client.streamable_http import streamable_http_client

from sluicegate.adapters import AsyncClient, conversation, gated
from tests.support.adapters import lifecycle_tool
from tests.support.adapters.claude_code import scripted
from tests.support.adapters.conformance_typescript import make_project
from tests.support.adapters.mcp_proxy import SLUICEGATE
from tests.support.adapters.shop import KINDS

WAIT_SEC: Final = 60
SERVER: Final = [sys.executable, "-S", lifecycle_tool.__file__]
_NOTICE: Final = r"A reviewer changed the arguments.*?Tell the user|This call started, and nobody.*?to check\."


class Use(NamedTuple):
    """One call of a model. ``own_id`` is for the entry points at which the caller may give an id, but need not."""

    tool: str
    arguments: dict[str, Any]
    conversation_id: str
    url: str
    request: str = ""
    own_id: str | None = None
    namespace: str = "shop"


class EntryPoint(ABC):
    """`call` goes on until the model has read a final answer, and returns that. Cancelling it is the user's stop."""

    def __init__(self, url: str, token: str, folder: Path) -> None:
        self.url, self.token, self.folder = url, token, folder

    def environment(self, url: str) -> dict[str, str]:
        return {"SLUICEGATE_URL": url, "SLUICEGATE_TOKEN": self.token}

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        yield

    @abstractmethod
    async def call(self, use: Use) -> str: ...


class PlainHttp(EntryPoint):
    """The requests that the guide to the agent API describes."""

    async def call(self, use: Use) -> str:
        claim, topic = secrets.token_hex(8), f"job.{use.namespace}.{use.tool}"
        job: dict[str, Any] = {"topic": topic, "payload": use.arguments, "correlation_id": use.conversation_id}
        job |= {"claim": claim, "job_id": use.own_id, "session": {"request": use.request}, "wait_sec": 0}
        headers = {"Authorization": f"Bearer {self.token}"}
        async with httpx2.AsyncClient(base_url=use.url, headers=headers, timeout=WAIT_SEC) as http:
            status = (await http.post("/v1/jobs", json=job)).json()
            path = f"/v1/jobs/{status['job_id']}"
            try:
                while not status["done"]:
                    if status["state"] == "permitted":
                        status = (await http.post(f"{path}/output", json=self._run(status))).json()
                    else:
                        status = (await http.post(f"{path}/start", json={"claim": claim})).json()
            except asyncio.CancelledError:
                await http.post(f"{path}/cancel", json={"claim": claim})
                raise
        message = None if status["state"] == "succeeded" and status["output"] else status["message"]
        return " ".join(str(part) for part in (message, status["output"], status["notice"]) if part)

    @staticmethod
    def _run(permission: Any) -> dict[str, Any]:
        if permission["constraints"]:
            return {"output": {"error": {"type": "NotRun", "message": "a limit"}}, "interrupted": True}
        try:
            return {"output": lifecycle_tool.pay(**permission["payload"])}
        except LookupError as error:
            return {"output": {"error": {"type": "LookupError", "message": str(error)}}, "succeeded": False}


class GatedFunction(EntryPoint):
    """An async function under `@gated`."""

    async def call(self, use: Use) -> str:
        async def pay(ledger: str, amount: int, how: str) -> str:
            return await asyncio.to_thread(lifecycle_tool.pay, ledger, amount, how)

        async with AsyncClient(use.url, self.token) as client:
            function = gated(f"job.{use.namespace}.{use.tool}", client=client, wait_sec=WAIT_SEC)(pay)
            with conversation(use.conversation_id, request=use.request):
                return (await (function.once(use.own_id) if use.own_id else function)(**use.arguments)).text


class Framework(EntryPoint):
    """A run that is parked and resumed. A user who stops it gives up the parked run."""

    kind = ""

    async def call(self, use: Use) -> str:
        module, _, name = self.kind.partition(":")
        options = {"url": use.url, "token": self.token}
        run = getattr(import_module(module), name)(
            f"job.{use.namespace}.{use.tool}", lifecycle_tool.pay, use.arguments, **options
        )
        with conversation(use.conversation_id, request=use.request):
            while True:
                step = asyncio.ensure_future(asyncio.to_thread(self._go, run))
                try:
                    read = await asyncio.shield(step)
                except asyncio.CancelledError:
                    await step
                    await asyncio.to_thread(run.close)
                    raise
                if read is not None:
                    return read

    @staticmethod
    def _go(run: Any) -> str | None:
        try:
            read: str | None = run.go(wait_sec=1)
        except LookupError as error:  # as without the gate, the framework raises a tool's error
            return str(error)
        return read


class LangChain(Framework):
    """A LangChain agent."""

    kind = KINDS[1]


class OpenAIAgents(Framework):
    """An agent of the OpenAI Agents SDK."""

    kind = KINDS[2]


class PydanticAI(Framework):
    """A Pydantic AI agent."""

    kind = KINDS[3]


class McpClient(EntryPoint):
    """The official client. The model checks on a call whenever it gets a handle."""

    prefix = ""
    client: mcp.Client

    async def call(self, use: Use) -> str:
        meta: Any = {"sluicegate/conversation": use.conversation_id}
        meta |= {"claudecode/toolUseId": use.own_id} if use.own_id else {}
        prefix = self.prefix if use.namespace == "shop" else f"{use.namespace}_"
        return _read_text(await self.call_until_done(prefix + use.tool, use.arguments, meta))

    async def call_until_done(self, tool: str, arguments: dict[str, Any], meta: Any) -> Any:
        result = await self.client.call_tool(tool, arguments, meta=meta)
        while advice := re.search(r'`(sluicegate_result\w*)` with the handle "(.+?)"', _read_text(result)):
            result = await self.client.call_tool(advice[1], {"handle": advice[2]})
        return result


def _read_text(result: Any) -> str:
    return " ".join(getattr(block, "text", "") for block in result.content)


class McpProxy(McpClient):
    """`sluicegate mcp` in front of a local server."""

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        variables = self.environment(self.url) | {"XDG_STATE_HOME": str(self.folder)}
        proxy = mcp.StdioServerParameters(command=SLUICEGATE, args=["mcp", "--name=shop", "--", *SERVER], env=variables)
        async with mcp.Client(proxy) as self.client:
            yield


class McpEndpoint(McpClient):
    """`/mcp`, behind which a worker runs the server."""

    prefix = "box_"

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        headers = {"Authorization": f"Bearer {self.token}"}
        async with (
            httpx2.AsyncClient(headers=headers, timeout=WAIT_SEC, trust_env=False) as http,
            # A slow call is answered with a server-sent event, which this client limits to 1 MiB by default.
            mcp.Client(
                streamable_http_client(f"{self.url}/mcp", http_client=http, max_sse_event_size=None)
            ) as self.client,
        ):
            yield


async def _run_program(command: list[str], folder: Path, environment: dict[str, str]) -> str:
    """Return what a program prints. A cancellation sends it SIGTERM."""
    pipes: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE}
    process = await asyncio.create_subprocess_exec(*command, cwd=folder, env=environment, **pipes)
    try:
        return (await process.communicate())[0].decode().strip()
    except asyncio.CancelledError:
        process.terminate()
        await process.wait()
        raise


class TypeScript(EntryPoint):
    """The Vercel AI SDK, in a new process for each call."""

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        await asyncio.to_thread(make_project, self.folder)
        yield

    async def call(self, use: Use) -> str:
        given = {"name": use.tool, "input": use.arguments, "conversationId": use.conversation_id}
        given |= {"request": use.request, "secret": lifecycle_tool.SECRET, "namespace": use.namespace}
        environment = {**os.environ, **self.environment(use.url)}
        return await _run_program(["node", "lifecycle.js", json.dumps(given)], self.folder, environment)


class ClaudeCode(EntryPoint):
    """The real program with our hooks. Each call resumes the conversation's session in a new process."""

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        server = {"command": SERVER[0], "args": SERVER[1:]}
        (self.folder / "mcp.json").write_text(json.dumps({"mcpServers": {"shop": server}}))
        self._installed_url = ""
        yield

    async def call(self, use: Use) -> str:
        if use.url != self._installed_url:
            config = {**os.environ, **self.environment(use.url), "CLAUDE_CONFIG_DIR": str(self.folder / "home/.claude")}
            await _run_program([SLUICEGATE, "hooks", "install"], self.folder, config)
            self._installed_url = use.url
        is_known = any(self.folder.glob(f"home/.claude/projects/*/{use.conversation_id}.jsonl"))
        command = ["claude", "-p", use.request or "go", "--resume" if is_known else "--session-id", use.conversation_id]
        command += ["--allowedTools=mcp__shop", "--mcp-config=mcp.json", "--permission-mode=default"]
        with scripted(self.folder, (f"mcp__shop__{use.tool}", use.arguments)) as (model, environment):
            await _run_program(command, self.folder, environment | self.environment(use.url))
        # Claude Code adds a hook's notice beside the result.
        notices = re.findall(_NOTICE, model.read.replace('\\"', '"'))
        return " ".join([*model.results[-1:], *notices[-1:]])


ENTRY_POINTS: Final[dict[str, type[EntryPoint]]] = {
    "http": PlainHttp,
    "gated": GatedFunction,
    "proxy": McpProxy,
    "mcp": McpEndpoint,
    "hooks": ClaudeCode,
    "langchain": LangChain,
    "openai": OpenAIAgents,
    "pydantic": PydanticAI,
    "typescript": TypeScript,
}


class StartedCall:
    """A call that runs in the background."""

    def __init__(self, loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, str]) -> None:
        self._ended = threading.Event()

        async def run() -> str:
            try:
                return await work
            finally:
                self._ended.set()

        self._future: Future[str] = asyncio.run_coroutine_threadsafe(run(), loop)

    def read(self) -> str:
        """Wait for what the model reads."""
        return self._future.result(WAIT_SEC)

    def stop(self) -> None:
        """Cancel the call as a user does, and wait until the client has done what it does then."""
        self._future.cancel()
        assert self._ended.wait(WAIT_SEC)


@contextmanager
def open_entry_points(url: str, token: str, folder: Path) -> Iterator[Callable[[str, Use], StartedCall]]:
    """Yield a function that starts a call at an entry point, which is connected when it is first used."""
    loop, closing, opened = asyncio.new_event_loop(), asyncio.Event(), dict[str, EntryPoint]()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    holders: list[Future[None]] = []

    async def hold(entry: EntryPoint, is_connected: Future[None]) -> None:  # a client must close in its own task
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(entry.connected())
            is_connected.set_result(None)
            await closing.wait()

    def start(name: str, use: Use) -> StartedCall:
        if name not in opened:
            (folder / name).mkdir()
            opened[name], is_connected = ENTRY_POINTS[name](url, token, folder / name), Future[None]()
            holders.append(asyncio.run_coroutine_threadsafe(hold(opened[name], is_connected), loop))
            is_connected.result(2 * WAIT_SEC)
        return StartedCall(loop, opened[name].call(use))

    try:
        yield start
    finally:
        loop.call_soon_threadsafe(closing.set)
        for holder in holders:
            holder.result(WAIT_SEC)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
