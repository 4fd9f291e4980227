"""Relay messages between an MCP client and its server, so that every tool call passes the gate.

A tool call goes to the agent API before the server sees it, and its result reaches the client only after review. No
other message may start a tool or carry a tool's output. So the proxy treats messages like this:

    tools/call                                   becomes a job (`jobs.py`); the proxy builds the server's request itself
    tools/list                                   relayed; the proxy adds the tool that checks on a waiting call
    other methods with "tool" in their name      refused, because a lenient server could take them for a tool call
    tasks, sampling                              refused, because they could bring unreviewed text to the model
    the server's log                             dropped for the same reason
    the server's progress                        relayed, but only the numbers
    resources, prompts                           relayed without review, unless `--only-tools` is given
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeVar

from sluicegate.adapters.client import Failed, new_id
from sluicegate.adapters.lifecycle import LOGGER, RELAYED_TRACEPARENT
from sluicegate.adapters.mcp import messages
from sluicegate.adapters.mcp.jobs import RESULT_DEFINITION, CallCallbacks, ToolJobs
from sluicegate.adapters.mcp.listing import DefinitionCache
from sluicegate.adapters.mcp.messages import Message, get_object, is_id, make_error, make_notification, make_result
from sluicegate.adapters.mcp.server import END_SEC_MAX, NoAnswer, Server
from sluicegate.files.names import is_result_tool

PROGRESS_SEC: Final = 5.0
INPUT_SEC_MAX: Final = 600.0
"""How long a running tool waits for what it has asked of the user."""
CLOSE_SEC_MAX: Final = 5.0
REQUESTS_MAX: Final = 500
_RELAYED_SERVER_REQUESTS: Final = ("ping", "roots/list", "elicitation/create")
_RELAYED_SERVER_NOTIFICATIONS: Final = re.compile(
    r"notifications/(\w+/list_changed|cancelled|resources/updated|elicitation/complete|subscriptions/acknowledged)"
)
_META: Final = (messages.VERSION, messages.CAPABILITIES, f"{messages.PROTOCOL}clientInfo", "traceparent")
"""What the server gets of the `_meta` of a tool call. The rest would be arguments that nobody has judged."""
_CONFIRMATION_SCHEMA: Final = {
    "type": "object",
    # A field that must be ticked, because some clients accept a form without fields by themselves.
    "properties": {"run": {"type": "boolean", "title": "Run this call", "default": False}},
    "required": ["run"],
}

T = TypeVar("T")


class Call:
    """One tool call, which can span several requests of the client.

    If the call needs input from the user, the client receives that question as the response, and continues the call
    with another request that names ``state``. ``results`` has the responses for the client, and ``inputs`` its answers.
    """

    def __init__(self, request: Message) -> None:
        self.request = request
        self.state = new_id()
        self.progress_text = "This call has no result yet"
        self.results: asyncio.Queue[Message] = asyncio.Queue()
        self.inputs: asyncio.Queue[Message] = asyncio.Queue()
        self.task: asyncio.Task[None]
        self.progress: float = 0
        self.progress_offset: float = 0
        """The progress before the tool started. It is added to the server's progress, because progress must grow."""

    @property
    def meta(self) -> Message:
        """What the server gets of `_meta`."""
        return {key: value for key, value in get_object(self.request, "params", "_meta").items() if key in _META}

    @property
    def token(self) -> Any:
        """The client's token for progress; None if it wants none."""
        token = get_object(self.request, "params", "_meta").get("progressToken")
        return token if is_id(token) else None


class Proxy:
    """The relay. ``write`` sends JSON to the client. ``only_tools`` blocks the server's resources and prompts."""

    def __init__(self, server: Server, jobs: ToolJobs, write: Callable[[Any], None], *, only_tools: bool) -> None:
        self._server, self._jobs, self._write = server, jobs, write
        self._blocked_prefixes = ("task", "sampling", *(("resource", "prompt", "completion") if only_tools else ()))
        self._tasks: set[asyncio.Task[Any]] = set()
        self._requests: dict[Any, asyncio.Task[Message]] = {}
        self._awaiting_input: dict[str, Call] = {}
        self._questions: dict[Any, asyncio.Future[Message]] = {}
        """The proxy's own requests to the client, by an id that the server cannot guess."""
        self._client_capabilities: Message = {}
        self._running: dict[str, Call] = {}
        self._order_lock, self._definitions = asyncio.Lock(), DefinitionCache(server)
        server.on_message = self._on_server_message

    def on_client_line(self, line: bytes) -> None:
        """Handle one message or a batch from the client."""
        value = messages.parse_json(line)
        if value is None:
            self._write(make_error({}, messages.NOT_JSON, "not JSON; send one message in each line"))
            return
        batch = isinstance(value, list) and bool(value)
        responses = [self._dispatch(messages.sanitize_message(item)) for item in (value if batch else [value])]
        _ = self._start_task(self._respond(responses, batch=batch))

    async def close(self) -> None:
        """End all requests, which withdraws their jobs. A job whose handle the client has stays open."""
        if self._tasks and self._server.ended.is_set():
            await asyncio.wait(self._tasks, timeout=END_SEC_MAX)  # so that the client learns of the failures
        for task in self._tasks:
            _cancel(task)
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=CLOSE_SEC_MAX)

    def _start_task(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        self._tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self._tasks.discard)
        return task

    def _on_server_message(self, message: Message) -> None:
        if message["method"] == "notifications/tools/list_changed":
            self._definitions.expire()
        if message["method"] == "notifications/progress":
            self._relay_progress(get_object(message, "params"))
        elif _may_reach_client(message):
            self._write(message)
        elif "id" in message:
            _ = self._start_task(self._send_to_server(_make_not_relayed_error(message)))

    async def _send_to_server(self, message: Message) -> None:
        async with self._order_lock:
            await self._server.send(message)

    def _dispatch(self, message: Message | None) -> asyncio.Task[Message] | Message | None:
        """Return the response to a message, or the task that produces it; None if it needs none."""
        if message is None:
            return make_error({}, messages.INVALID, "not a message of JSON-RPC")
        method = message.get("method")
        if method is not None and "id" in message:
            if message["id"] in self._requests or len(self._requests) >= REQUESTS_MAX:
                return make_error(message, messages.INVALID, "this id is in use, or too many requests are open")
            task = self._requests[message["id"]] = self._start_task(self._handle_request(message))
            task.add_done_callback(lambda _: self._requests.pop(message["id"]))
            return task
        if method == "notifications/cancelled":
            request_id = get_object(message, "params").get("requestId")
            if is_id(request_id) and request_id in self._requests:
                _cancel(self._requests[request_id])
        elif method is None and message["id"] in self._questions:
            question = self._questions[message["id"]]
            if not question.done():
                question.set_result(message)
        elif method is None or method.startswith("notifications/"):
            # Any other message without an id is dropped, because a server might run a `tools/call` that has no id.
            _ = self._start_task(self._send_to_server(message))
        return None

    async def _respond(self, dispatched: list[asyncio.Task[Message] | Message | None], *, batch: bool) -> None:
        task_results = await asyncio.gather(
            *[item for item in dispatched if isinstance(item, asyncio.Task)], return_exceptions=True
        )
        if responses := [item for item in (*task_results, *dispatched) if isinstance(item, dict)]:
            self._write(responses if batch else responses[0])

    async def _handle_request(self, request: Message) -> Message:
        async with self._order_lock:  # over HTTP a request could overtake `notifications/initialized`
            self._strip_capabilities(get_object(request, "params", "capabilities"))
            self._strip_capabilities(get_object(request, "params", "_meta", messages.CAPABILITIES))
            if request["method"] == "initialize":
                self._client_capabilities = get_object(request, "params", "capabilities")
        try:
            if request["method"] == "tools/call":
                return await self._handle_tool_call(request)
            return await self._relay(request)
        except NoAnswer as error:
            return make_error(request, messages.INTERNAL, str(error))
        except Exception:  # noqa: BLE001  # the error's text could contain unreviewed output
            LOGGER.exception("a request failed")
            return _make_internal_error(request)

    def _strip_capabilities(self, capabilities: Message) -> None:
        """Remove the capabilities that the proxy blocks, so that neither side tries to use them."""
        for name in [name for name in capabilities if name.startswith(self._blocked_prefixes)]:
            del capabilities[name]
        get_object(capabilities, "extensions").pop(f"{messages.PROTOCOL}tasks", None)

    async def _relay(self, request: Message) -> Message:
        method = request["method"]
        # A lenient server may take `Tools/Call` or `call_tool` for a tool call.
        is_suspicious = "tool" in method.lower() or not re.fullmatch(r"[A-Za-z][A-Za-z0-9_./-]*", method)
        if (is_suspicious and method != "tools/list") or method.lower().startswith(self._blocked_prefixes):
            return _make_not_relayed_error(request)
        response = await self._server.ask(request)
        result = get_object(response, "result")
        self._strip_capabilities(get_object(result, "capabilities"))
        if method == "tools/list" and "tools" in result:
            self._definitions.expire()  # the model may read a newer definition than we have
            result_tool = RESULT_DEFINITION | {"name": self._jobs.result_tool}
            tools = [tool for tool in messages.extract_tools(response) if not is_result_tool(tool["name"])]
            await self._jobs.note_output_schemas(tools)
            for tool in tools:
                tool.pop("execution", None)
            is_first_page = not get_object(request, "params").get("cursor")
            result["tools"] = [*tools, result_tool] if is_first_page else tools
        return response

    async def _handle_tool_call(self, request: Message) -> Message:
        params = get_object(request, "params")
        if not isinstance(params.get("name"), str) or not isinstance(params.get("arguments"), dict | None):
            return make_error(request, messages.BAD_PARAMS, "a tool call needs a `name`, and `arguments` as an object")
        if params.get("requestState") is None:
            call = Call(request)
            call.task = self._start_task(self._run_job(call))
        elif (state := str(params["requestState"])) in self._awaiting_input:
            call = self._awaiting_input.pop(state)
            call.request = request
            call.inputs.put_nowait(get_object(params, "inputResponses"))
        else:
            return make_error(request, messages.BAD_PARAMS, "no call waits for this input")
        keepalive = self._start_task(self._send_keepalives(call))
        try:
            return await call.results.get()
        except asyncio.CancelledError:
            _cancel(call.task)
            raise
        finally:
            keepalive.cancel()

    async def _send_keepalives(self, call: Call) -> None:
        """Report progress regularly while the call waits for the gate, so that the client does not time out."""
        while True:
            await asyncio.sleep(PROGRESS_SEC)
            if call.state not in self._running:  # a tool that hangs hits the client's timeout, as without a proxy
                self._report_progress(call, call.progress_text)

    def _report_progress(self, call: Call, text: str) -> None:
        call.progress_text = text
        self._write_progress(call, progress=call.progress + 1, message=text)

    def _relay_progress(self, params: Message) -> None:
        call = self._running.get(str(params.get("progressToken")))
        numbers = {key: params[key] for key in ("progress", "total") if type(params.get(key)) in (int, float)}
        if call is not None and "progress" in numbers:
            self._write_progress(call, **{key: call.progress_offset + number for key, number in numbers.items()})

    def _write_progress(self, call: Call, **params: Any) -> None:
        call.progress = params["progress"]
        if call.token is not None:
            self._write(make_notification("notifications/progress", progressToken=call.token, **params))

    async def _run_job(self, call: Call) -> None:
        RELAYED_TRACEPARENT.set(str(call.meta.get("traceparent", "")))
        callbacks = CallCallbacks(
            partial(self._run_tool, call),
            partial(self._get_definition, call),
            partial(self._report_progress, call),
            partial(self._ask_user, call) if self._can_ask_user(call) else None,
        )
        try:
            answer = await self._jobs.answer(call.request["params"], callbacks)
        except Exception:  # noqa: BLE001  # as in `_handle_request`
            LOGGER.exception("a tool call failed")
            answer = _make_internal_error(call.request)
        envelope = {"jsonrpc": "2.0", "id": call.request["id"]}
        call.results.put_nowait(
            make_result(call.request, answer["result"]) if "result" in answer else envelope | answer
        )

    def _can_ask_user(self, call: Call) -> bool:
        """Return whether the client can show a form. An empty `elicitation` capability also means that it can."""
        capabilities = get_object(call.meta, messages.CAPABILITIES) or self._client_capabilities
        elicitation = capabilities.get("elicitation")
        return isinstance(elicitation, dict) and (not elicitation or "form" in elicitation)

    async def _ask_user(self, call: Call, question: str) -> bool | None:
        """Ask by elicitation. Return None if the user has dismissed the form, or nobody has answered in time."""
        params = {"message": question, "requestedSchema": _CONFIRMATION_SCHEMA}
        request_id = f"sluicegate-{new_id()}"
        answer: Message = {}
        with suppress(TimeoutError):
            if messages.VERSION in call.meta:
                answers = await self._request_input(
                    call, {request_id: {"method": "elicitation/create", "params": params}}
                )
                answer = get_object(answers, request_id)
            else:
                future = self._questions[request_id] = asyncio.get_running_loop().create_future()
                self._write(make_notification("elicitation/create", **params) | {"id": request_id})
                try:
                    answer = get_object(await asyncio.wait_for(future, INPUT_SEC_MAX), "result")
                finally:
                    del self._questions[request_id]
        if answer.get("action") == "accept":
            return get_object(answer, "content").get("run") is True
        return False if answer.get("action") == "decline" else None

    async def _get_definition(self, call: Call, tool: str, must_list: bool) -> Message:
        if must_list:
            self._definitions.expire()
        return await self._definitions.get(tool, {"_meta": call.meta} if call.meta else {})

    async def _run_tool(self, call: Call, tool: str, payload: Any) -> Message:
        """Call the tool and return the server's last response. Raises Failed or NoAnswer."""
        call.progress_text, call.progress_offset = "This call runs", call.progress
        meta = call.meta | ({} if call.token is None else {"progressToken": call.state})
        params = {"name": tool, "arguments": payload} | ({"_meta": meta} if meta else {})
        continuation: Message = {}
        self._running[call.state] = call
        try:
            while True:
                response = await self._server.request("tools/call", **params, **continuation)
                result = get_object(response, "result")
                if result.get("resultType") != "input_required":
                    return response
                continuation = {"requestState": result["requestState"]} if "requestState" in result else {}
                continuation["inputResponses"] = await self._request_input(call, get_object(result, "inputRequests"))
        finally:
            del self._running[call.state]

    async def _request_input(self, call: Call, requests: Message) -> Message:
        """Ask the client for input, and return its answers.

        The call remains the same job. The client gets our own `requestState`, and never sees that of the server.
        """
        if any(get_object(request).get("method") not in _RELAYED_SERVER_REQUESTS for request in requests.values()):
            raise Failed({"error": {"message": "the tool needs sampling, which Sluicegate does not relay"}})
        self._awaiting_input[call.state] = call
        result = {"resultType": "input_required", "inputRequests": requests, "requestState": call.state}
        call.results.put_nowait(make_result(call.request, result))
        try:
            async with asyncio.timeout(INPUT_SEC_MAX):
                return await call.inputs.get()
        finally:
            self._awaiting_input.pop(call.state, None)


def _may_reach_client(message: Message) -> bool:
    """Whether a request or notification of the server is one that the proxy relays."""
    if "id" in message:
        return message["method"] in _RELAYED_SERVER_REQUESTS
    return _RELAYED_SERVER_NOTIFICATIONS.fullmatch(message["method"]) is not None


def _cancel(task: asyncio.Task[Any]) -> None:
    if not task.cancelling():  # a second cancel would interrupt the withdrawal
        task.cancel()


def _make_not_relayed_error(request: Message) -> Message:
    return make_error(request, messages.NO_METHOD, "Sluicegate does not relay this method")


def _make_internal_error(request: Message) -> Message:
    return make_error(
        request, messages.INTERNAL, "the proxy failed, and its log says why; the request may have had effect"
    )
