"""Relays messages between a client and a server. A tool call goes to the door first, and its result after review.

Nothing else may start a tool or carry its output. So the server gets only tool calls that are built here, and what
could bring its words to the model is turned off: tasks, sampling, its log, and the texts of its progress.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final, TypeVar

from sluicegate.adapters.client import Failed, new_id
from sluicegate.adapters.life import LOGGER, RELAYED_TRACEPARENT
from sluicegate.adapters.mcp import messages
from sluicegate.adapters.mcp.jobs import RESULT_DEFINITION, Channel, Jobs
from sluicegate.adapters.mcp.listing import Definitions
from sluicegate.adapters.mcp.messages import Message, failure, is_id, notice, part, success
from sluicegate.adapters.mcp.server import END_SEC_MAX, NoAnswer, Server
from sluicegate.schemas.files.names import is_result_tool

PROGRESS_SEC: Final = 5.0
INPUT_SEC_MAX: Final = 600.0
"""How long a running tool waits for what it has asked of the user."""
CLOSE_SEC_MAX: Final = 5.0
REQUESTS_MAX: Final = 500
_SERVER_ASKS: Final = ("ping", "roots/list", "elicitation/create")
_SERVER_TELLS: Final = re.compile(
    r"notifications/(\w+/list_changed|cancelled|resources/updated|elicitation/complete|subscriptions/acknowledged)"
)
_META: Final = (messages.VERSION, messages.CAPABILITIES, f"{messages.PROTOCOL}clientInfo", "traceparent")
"""What the server gets of the `_meta` of a tool call. The rest would be arguments that nobody has judged."""

T = TypeVar("T")


class Call:
    """One tool call. If the server needs input, the client gets that as a response and sends another request."""

    def __init__(self, request: Message) -> None:
        self.request, self.state, self.said = request, new_id(), "This call has no result yet"
        self.results: asyncio.Queue[Message] = asyncio.Queue()
        self.inputs: asyncio.Queue[Message] = asyncio.Queue()
        self.task: asyncio.Task[None]
        self.progress: float = 0
        self.waited: float = 0
        """The progress before the tool started. The server's is added to it, because progress must grow."""

    @property
    def meta(self) -> Message:
        """What the server gets of `_meta`."""
        return {key: value for key, value in part(self.request, "params", "_meta").items() if key in _META}

    @property
    def token(self) -> Any:
        """The client's token for progress; None if it wants none."""
        token = part(self.request, "params", "_meta").get("progressToken")
        return token if is_id(token) else None


class Proxy:
    """``write`` sends JSON to the client. With ``only_tools`` the server's resources and prompts are closed."""

    def __init__(self, server: Server, jobs: Jobs, write: Callable[[Any], None], *, only_tools: bool) -> None:
        self._server, self._jobs, self._write = server, jobs, write
        self._closed = ("task", "sampling", *(("resource", "prompt", "completion") if only_tools else ()))
        self._tasks: set[asyncio.Task[Any]] = set()
        self._requests: dict[Any, asyncio.Task[Message]] = {}
        self._asking: dict[str, Call] = {}
        self._running: dict[str, Call] = {}
        self._order, self._definitions = asyncio.Lock(), Definitions(server)
        server.heard = self._from_server

    def from_client(self, line: bytes) -> None:
        """Take one message or a batch."""
        value = messages.parsed(line)
        if value is None:
            self._write(failure({}, messages.NOT_JSON, "not JSON; send one message in each line"))
            return
        batch = isinstance(value, list) and bool(value)
        responses = [self._take(messages.checked(each)) for each in (value if batch else [value])]
        _ = self._start(self._respond(responses, batch=batch))

    async def close(self) -> None:
        """End all requests, which withdraws their jobs. A job whose handle the client has stays open."""
        if self._tasks and self._server.gone.is_set():
            await asyncio.wait(self._tasks, timeout=END_SEC_MAX)  # so that the client learns of the failures
        for task in self._tasks:
            _cancel(task)
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=CLOSE_SEC_MAX)

    def _start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        self._tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self._tasks.discard)
        return task

    def _from_server(self, message: Message) -> None:
        if message["method"] == "notifications/tools/list_changed":
            self._definitions.expire()
        if message["method"] == "notifications/progress":
            self._relay_progress(part(message, "params"))
        elif message["method"] in _SERVER_ASKS if "id" in message else _SERVER_TELLS.fullmatch(message["method"]):
            self._write(message)
        elif "id" in message:
            _ = self._start(self._tell(_not_relayed(message)))

    async def _tell(self, message: Message) -> None:
        async with self._order:
            await self._server.send(message)

    def _take(self, message: Message | None) -> asyncio.Task[Message] | Message | None:
        """The response to a message, or the task that makes it; None if it needs none."""
        if message is None:
            return failure({}, messages.INVALID, "not a message of JSON-RPC")
        method = message.get("method")
        if method is not None and "id" in message:
            if message["id"] in self._requests or len(self._requests) >= REQUESTS_MAX:
                return failure(message, messages.INVALID, "this id is in use, or too many requests are open")
            task = self._requests[message["id"]] = self._start(self._answer(message))
            task.add_done_callback(lambda _: self._requests.pop(message["id"]))
            return task
        if method == "notifications/cancelled":
            if is_id(which := part(message, "params").get("requestId")) and which in self._requests:
                _cancel(self._requests[which])
        elif method is None or method.startswith("notifications/"):  # a server may run a `tools/call` without an id
            _ = self._start(self._tell(message))
        return None

    async def _respond(self, taken: list[asyncio.Task[Message] | Message | None], *, batch: bool) -> None:
        ended = await asyncio.gather(
            *[each for each in taken if isinstance(each, asyncio.Task)], return_exceptions=True
        )
        if responses := [each for each in (*ended, *taken) if isinstance(each, dict)]:
            self._write(responses if batch else responses[0])

    async def _answer(self, request: Message) -> Message:
        async with self._order:  # over HTTP a request could overtake `notifications/initialized`
            self._narrow(part(request, "params", "capabilities"))
            self._narrow(part(request, "params", "_meta", messages.CAPABILITIES))
        try:
            return await (self._call(request) if request["method"] == "tools/call" else self._relay(request))
        except NoAnswer as error:
            return failure(request, messages.INTERNAL, str(error))
        except Exception:  # noqa: BLE001  # its text could hold raw output
            LOGGER.exception("a request failed")
            return _broken(request)

    def _narrow(self, capabilities: Message) -> None:
        for name in [name for name in capabilities if name.startswith(self._closed)]:
            del capabilities[name]
        part(capabilities, "extensions").pop(f"{messages.PROTOCOL}tasks", None)

    async def _relay(self, request: Message) -> Message:
        method = request["method"]
        # A lenient server may take `Tools/Call` or `call_tool` for a tool call.
        odd = "tool" in method.lower() or not re.fullmatch(r"[A-Za-z][A-Za-z0-9_./-]*", method)
        if (odd and method != "tools/list") or method.lower().startswith(self._closed):
            return _not_relayed(request)
        response = await self._server.ask(request)
        result = part(response, "result")
        self._narrow(part(result, "capabilities"))
        if method == "tools/list" and "tools" in result:
            self._definitions.expire()  # the model may read a newer definition than we have
            added = RESULT_DEFINITION | {"name": self._jobs.result_tool}
            tools = [tool for tool in messages.tools_in(response) if not is_result_tool(tool["name"])]
            with_schema = [tool["name"] for tool in tools if "outputSchema" in tool]
            observed = await self._jobs.list_observed(with_schema) if with_schema else ()
            for tool in tools:
                tool.pop("execution", None)
                if tool["name"] not in observed:
                    # A client throws away a result that breaks `outputSchema`, as a redacted one or a worker's may.
                    tool.pop("outputSchema", None)
            result["tools"] = tools + ([] if part(request, "params").get("cursor") else [added])
        return response

    async def _call(self, request: Message) -> Message:
        params = part(request, "params")
        if not isinstance(params.get("name"), str) or not isinstance(params.get("arguments"), dict | None):
            return failure(request, messages.BAD_PARAMS, "a tool call needs a `name`, and `arguments` as an object")
        if params.get("requestState") is None:
            call = Call(request)
            call.task = self._start(self._work(call))
        elif (state := str(params["requestState"])) in self._asking:
            call = self._asking.pop(state)
            call.request = request
            call.inputs.put_nowait(part(params, "inputResponses"))
        else:
            return failure(request, messages.BAD_PARAMS, "no call waits for this input")
        ticking = self._start(self._tick(call))
        try:
            return await call.results.get()
        except asyncio.CancelledError:
            _cancel(call.task)
            raise
        finally:
            ticking.cancel()

    async def _tick(self, call: Call) -> None:
        while True:
            await asyncio.sleep(PROGRESS_SEC)
            if call.state not in self._running:  # a tool that hangs runs into the client's time-out, as without us
                self._say(call, call.said)

    def _say(self, call: Call, text: str) -> None:
        call.said = text
        self._write_progress(call, progress=call.progress + 1, message=text)

    def _relay_progress(self, params: Message) -> None:
        call = self._running.get(str(params.get("progressToken")))
        numbers = {key: params[key] for key in ("progress", "total") if type(params.get(key)) in (int, float)}
        if call is not None and "progress" in numbers:
            self._write_progress(call, **{key: call.waited + number for key, number in numbers.items()})

    def _write_progress(self, call: Call, **params: Any) -> None:
        call.progress = params["progress"]
        if call.token is not None:
            self._write(notice("notifications/progress", progressToken=call.token, **params))

    async def _work(self, call: Call) -> None:
        RELAYED_TRACEPARENT.set(str(call.meta.get("traceparent", "")))
        channel = Channel(partial(self._run, call), partial(self._define, call), partial(self._say, call))
        try:
            answer = await self._jobs.answer(call.request["params"], channel)
        except Exception:  # noqa: BLE001  # as in `_answer`
            LOGGER.exception("a tool call failed")
            answer = _broken(call.request)
        envelope = {"jsonrpc": "2.0", "id": call.request["id"]}
        call.results.put_nowait(success(call.request, answer["result"]) if "result" in answer else envelope | answer)

    async def _define(self, call: Call, tool: str, must_list: bool) -> Message:
        if must_list:
            self._definitions.expire()
        return await self._definitions.get(tool, {"_meta": call.meta} if call.meta else {})

    async def _run(self, call: Call, tool: str, payload: Any) -> Message:
        """The server's last response to a call. Raises Failed or NoAnswer."""
        call.said, call.waited = "This call runs", call.progress
        meta = call.meta | ({} if call.token is None else {"progressToken": call.state})
        params = {"name": tool, "arguments": payload} | ({"_meta": meta} if meta else {})
        more: Message = {}
        self._running[call.state] = call
        try:
            while True:
                response = await self._server.request("tools/call", **params, **more)
                result = part(response, "result")
                if result.get("resultType") != "input_required":
                    return response
                more = {"requestState": result["requestState"]} if "requestState" in result else {}
                more["inputResponses"] = await self._input(call, part(result, "inputRequests"))
        finally:
            del self._running[call.state]

    async def _input(self, call: Call, requests: Message) -> Message:
        """The client's answers. The job stays the same, and the server's state stays here."""
        if any(part(each).get("method") not in _SERVER_ASKS for each in requests.values()):
            raise Failed({"error": {"message": "the tool needs sampling, which Sluicegate does not relay"}})
        self._asking[call.state] = call
        asked = {"resultType": "input_required", "inputRequests": requests, "requestState": call.state}
        call.results.put_nowait(success(call.request, asked))
        try:
            async with asyncio.timeout(INPUT_SEC_MAX):
                return await call.inputs.get()
        finally:
            self._asking.pop(call.state, None)


def _cancel(task: asyncio.Task[Any]) -> None:
    if not task.cancelling():  # a second time would interrupt the withdrawal
        task.cancel()


def _not_relayed(request: Message) -> Message:
    return failure(request, messages.NO_METHOD, "Sluicegate does not relay this method")


def _broken(request: Message) -> Message:
    return failure(
        request, messages.INTERNAL, "the proxy failed, and its log says why; the request may have had effect"
    )
