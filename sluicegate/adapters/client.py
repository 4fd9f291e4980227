"""The clients of the agent API: `Client`, and `AsyncClient` for asyncio. They need a URL and a token, but no Kafka.

    with Client() as client:
        status = client.call("job.refund.pay", {"amount": 40}, lambda payload: pay(**payload))
        print(status.text)    # the reviewed output, or else a message for the model

`call` takes a job from submission to reviewed output. `submit`, `start`, `get` and `report` send single requests. A
*claim* in this module is a random token that identifies one try to run a job. The agent API lets only one claim run the
job, so it does not run twice even if several processes resume it.

Both clients inherit their operations from `_Operations`, and differ only in how they send a request and call the tool.
The steps of a call are in `lifecycle.py`.
"""

from __future__ import annotations

import asyncio
import json
import secrets
import sys
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from contextvars import ContextVar
from dataclasses import fields
from typing import TYPE_CHECKING, Any, Final, Generic, NoReturn, Self, TypedDict, TypeVar, Unpack

from sluicegate.adapters.background import Background, enclose, get_background
from sluicegate.adapters.conversations import add_conversation, get_conversation_id, select_start_session
from sluicegate.adapters.lifecycle import (
    CALLS_PATH,
    LOGGER,
    RELAYED_TRACEPARENT,
    CallLookup,
    JobRequest,
    Lifecycle,
    WaitBudget,
    build_job_request,
    find_and_obtain_permission,
    obtain_permission,
    poll_pending,
    run_lifecycle,
)
from sluicegate.adapters.lookups import LookupCall, LookupFunction, Lookups
from sluicegate.adapters.status import Failed, Refused, Status, Unreported, message_of
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.traceparent import TRACEPARENT, current_traceparent

if TYPE_CHECKING:
    from sluicegate.adapters.api_requests import Exchange

__all__ = [
    "AsyncClient",
    "Client",
    "Failed",
    "Refused",
    "Status",
    "Unreported",
    "constraints",
    "facts",
    "message_of",
    "new_id",
]

WAIT_SEC: Final = 30.0
_TOOLS_REQUEST: Final = JobRequest("GET", "/v1/tools", {})
_STATUS_FIELDS: Final = {field.name for field in fields(Status)} - {"error", "permitted_here", "submission"}
_PERMISSION: Final[ContextVar[Status]] = ContextVar("permission")

Answer = TypeVar("Answer")
Output = TypeVar("Output")
Function = TypeVar("Function", bound=LookupFunction)


class CaseOptions(TypedDict, total=False):
    """What reviewers learn about a call besides its arguments.

    An adapter fills in what its framework knows. An option that you give wins, and None or `[]` turns the default off.

    Attributes:
        context: Any JSON that helps a reviewer to decide, or a function of topic and payload that returns it. By
            default it has the model's `reason` and the `agents` that delegated the call. Your own keys are added.
        confidence: How sure the agent is, from 0 to 1, or a function of topic and payload that returns it. If the
            function fails or returns anything else, the job has no confidence.
        parents: The jobs that led to this one, each as `job:AGENT/ID`. Their agents restrict this job too. By default
            it is the job within which the call is made.
        on_behalf_of: The user for whom the agent acts. The user of the token, or of a signed request, takes precedence.
        session: `request`, `signed_request`, `workspace`, `more_folders` and `cwd`. `conversation` sets it for
            many calls. Without a `request`, reviewers see the user's latest message, which no rule trusts.
    """

    context: Any
    confidence: float | Callable[[str, Any], Any] | None
    parents: list[str]
    on_behalf_of: str | None
    session: Mapping[str, str | None] | None


class JobOptions(CaseOptions, TypedDict, total=False):
    """What an agent may say about a job besides topic and payload: `CaseOptions`, and these fields of `POST /v1/jobs`.

    Attributes:
        question: Requests a person's approval even if the policy does not, with this question.
        risk_tags: Tags to add to those that the policy sets.
        correlation_id: The run or conversation that the job belongs to.
        payload_types: Any JSON that says which types the payload's values have. `call` sets it by itself.
        tool_definition: The tool as its MCP server lists it now.
        user_can_confirm: Whether you can ask your user. The status may then have a `user_question`; see `confirm`.
    """

    question: str | None
    risk_tags: Sequence[str]
    correlation_id: str | None
    payload_types: Any
    tool_definition: dict[str, Any] | None
    user_can_confirm: bool


def new_id() -> str:
    """Return a random job id or claim."""
    return secrets.token_hex(16)


def choose_job_id(prefix: str, options: Mapping[str, Any]) -> str | CallLookup:
    """Return the `job_id` for a call without an id of its own: in a conversation the agent API chooses it."""
    return prefix + new_id() if get_conversation_id(options) is None else CallLookup(prefix or "call-")


def constraints() -> dict[str, Any]:
    """Return the constraints of the job that a gated function or tool is running.

    Returns:
        The constraints of its permission, by name.

    Raises:
        LookupError: It is called outside a gated function or tool.

    Example:
        ```python
        @gated("job.refund.pay", enforces=["max_amount_usd"])
        def pay(amount: int) -> int:
            return min(amount, int(constraints().get("max_amount_usd", amount)))
        ```
    """
    return _PERMISSION.get().constraints or {}


def facts() -> dict[str, Any]:
    """Return the facts on which the job was granted that a gated function or tool is running.

    Returns:
        The facts that your application's lookup has returned, by name. A fact is None if a person has approved the job
        although the lookup failed. Facts that a worker has looked up are never included.

    Raises:
        LookupError: It is called outside a gated function or tool.

    Example:
        ```python
        refunded: dict[str, int] = {}

        @gated("job.shop.refund")
        def refund(order: str) -> str:
            is_unchanged = refunded.get(order, 0) == facts()["refunded_usd"]
            return "paid" if is_unchanged else "the order has changed since the decision"
        ```
    """
    return _PERMISSION.get().facts or {}


@contextmanager
def _set_permission(permission: Status, url: str) -> Iterator[None]:
    """While a job's tool runs, give the tool the permission, and make the job the parent of the calls inside it."""
    background = get_background() or Background()
    user = add_conversation(permission.submission or {}).get("on_behalf_of") or background.user
    token = _PERMISSION.set(permission)
    try:
        with enclose(background._replace(user=user, parent=permission.as_parent, parent_url=url)):
            yield
    finally:
        _PERMISSION.reset(token)


def _evaluate_options(topic: str, payload: Any, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options with the results of those that are functions.

    They often read what a model has written, so a bad result must not fail the call. A missing confidence is safe,
    because it never makes a decision less strict.
    """
    evaluated = dict(options)
    for name in ("context", "confidence"):
        if not callable(function := options.get(name)):
            continue
        try:
            value = function(topic, payload)
            if name == "confidence" and value is not None:
                if isinstance(value, bool) or not 0 <= value <= 1:
                    raise ValueError("a confidence is a number from 0 to 1")  # noqa: TRY301
                value = float(value)
        except Exception as error:  # noqa: BLE001
            LOGGER.warning("a call of `%s` has no `%s`: %s: %s", topic, name, type(error).__name__, error)
            value = None
        evaluated[name] = value
    return evaluated


def _never_run(_: Any) -> NoReturn:
    """Stands in for the tool in lifecycles that only wait, and therefore never ask to run it."""
    raise AssertionError("this life runs nothing")


def _build_conversation_end(conversation_id: str, on_behalf_of: str | None) -> JobRequest:
    return JobRequest(
        "POST", "/v1/conversations/end", {"correlation_id": conversation_id, "on_behalf_of": on_behalf_of}
    )


def _parse_status(body: dict[str, Any]) -> Status:
    return Status(**{name: body[name] for name in _STATUS_FIELDS & body.keys()})  # a newer API may send more fields


class _Operations(ABC, Generic[Answer, Output]):
    """The operations of both clients. ``Answer`` is a `Status`, or for `AsyncClient` a coroutine that returns one."""

    def __init__(
        self, url: str | None = None, token: str | None = None, *, ca_file: str | None = None, retry_sec: float = 10
    ) -> None:
        # Imported here, so that a program which defines gated functions loads httpx2 only if it calls one.
        from sluicegate.adapters.api_requests import Transports, load_api_settings

        self._api, self._retry_sec = load_api_settings(url, token, ca_file), retry_sec
        self.url = self._api.url
        """The address of the agent API."""
        self._transports = Transports(self._api.endpoint)
        self._lookups = Lookups()
        self._tools: dict[str, Any] = {}

    def _describe_tool(self, topic: str, describe: Callable[[], tuple[str | None, Any]]) -> None:
        """In `sluicegate dev`, send a tool's description and schema with its calls, for the web UI's proposal."""
        if self._api.is_dev and topic not in self._tools:
            with suppress(Exception):  # a tool need not have a schema in JSON, and its calls work without one
                description, schema = describe()
                self._tools[topic] = json.loads(json.dumps({"description": description, "inputSchema": schema}))

    @abstractmethod
    def _request_status(self, request: JobRequest) -> Answer: ...

    @abstractmethod
    def _drive(self, lifecycle: Lifecycle, run: Callable[[Any], Output]) -> Answer:
        """Run a lifecycle to its end: send its requests, answer its lookups, and call ``run`` for a permission."""

    def _build_exchange(self, request: JobRequest) -> Exchange:
        from sluicegate.adapters.api_requests import Exchange

        api = self._api
        traceparent = RELAYED_TRACEPARENT.get() or current_traceparent()
        if TRACEPARENT.fullmatch(traceparent):
            api = api._replace(headers=api.headers | {"traceparent": traceparent})
        params = add_conversation(request.params) if request.path == "/v1/jobs" else request.params
        return Exchange(request.method, request.path, params, api, self._retry_sec * request.retry_factor)

    def _build_submission(self, topic: str, payload: Any, options: JobOptions) -> dict[str, Any]:
        offer = {"can_look_up": True} if self._lookups.can_answer(topic) else {}
        return {"topic": topic, "payload": payload, **self._describe_case(topic, payload, options), **offer}

    def _describe_case(self, topic: str, payload: Any, options: JobOptions) -> dict[str, Any]:
        """Return the fields of a submission for these options, with the background of the current call."""
        described = _evaluate_options(topic, payload, options)
        if (background := get_background()) is not None:
            described["background"] = background.to_json(self.url, options)
            if topic in self._tools:
                described["background"]["tool"] = self._tools[topic]
        return described

    def lookup(self, topics: str) -> Callable[[Function], Function]:
        """Register a function that looks up facts for the gate, for actions with `lookup_by: application`.

        `call`, `resume`, `prepare` and `wait` call it whenever the gate asks. If it raises an error, a person decides.

        Args:
            topics: The pattern of topics; `*` matches any characters. The first lookup that matches answers.

        Returns:
            A decorator for a function, plain or `async`, that takes a `LookupCall`. The function returns a dictionary
            with the facts that the action declares under `lookup`, and optionally `details` and `recipient`.

        Raises:
            BadInput: The pattern is missing.

        Example:
            ```python
            @client.lookup("job.shop.refund")
            def refund_facts(call):
                return {"is_large": call.payload["amount"] > 100}
            ```
        """
        if callable(topics):
            raise BadInput('`lookup` needs a topic; write `@client.lookup("job.shop.refund")`')

        def register(function: Function) -> Function:
            self._lookups.add(topics, function)
            return function

        return register

    def call(
        self,
        topic: str,
        payload: Any,
        run: Callable[[Any], Output],
        *,
        job_id: str | CallLookup | None = None,
        claim: str | None = None,
        wait_sec: float = WAIT_SEC,
        work_sec: float = WAIT_SEC,
        enforces: Collection[str] = (),
        **options: Unpack[JobOptions],
    ) -> Answer:
        """Submit a job, run it here if it is permitted, and report what it returns or raises.

        A call that is cancelled withdraws its job, if that has not started. Payload and output may hold bytes, Decimal,
        dates, UUID, paths, data classes and models, which arrive unchanged.

        Args:
            topic: The kind of action, such as `job.refund.pay`.
            payload: Its arguments.
            run: Does the work. It gets the payload, which a reviewer may have edited.
            job_id: With the same id and content you get the same job. Without an id, a call joins an identical call of
                its conversation that is still open, and is otherwise a new job.
            claim: Random by default. Never reuse one: the job could run twice.
            wait_sec: The total time to wait, in seconds; no upper limit.
            work_sec: How many seconds to wait at least for a worker.
            enforces: The constraints that `run` enforces. If the job has any other, `run` is not called.
            **options: More about the job, such as `question` and `context`; see `JobOptions`.

        Returns:
            The status of the job. If it is not `done`, call again with its `job_id`, or `resume`.

        Raises:
            BadPayload: JSON cannot describe an object in the payload; the message gives its path.
            Unreported: The job has run, but the agent API became unreachable before it confirmed the output.
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        submission = self._build_submission(topic, payload, options)
        budget = WaitBudget(wait_sec, work_sec)
        claim, job_id = claim or new_id(), job_id or choose_job_id("", options)
        if isinstance(job_id, CallLookup):
            permission = find_and_obtain_permission(job_id, claim, submission, budget)
        else:
            permission = obtain_permission(job_id, claim, submission, budget)
        return self._drive(run_lifecycle(permission, claim, budget, enforces), run)

    def resume(
        self,
        job_id: str,
        run: Callable[[Any], Output],
        *,
        topic: str | None = None,
        session: Mapping[str, str | None] | None = None,
        claim: str | None = None,
        wait_sec: float = WAIT_SEC,
        work_sec: float = WAIT_SEC,
        enforces: Collection[str] = (),
    ) -> Answer:
        """Continue, as `call` does, a job that any process of this agent submitted.

        Args:
            job_id: The id of the job.
            run: Does the work; it must be the function for the job's topic.
            topic: The topic that `run` is for. A job of another topic is refused, with the code `id_reused`. Always
                give it if the job's id comes from a model or from a saved run.
            session: The `workspace` and `cwd` in which `run` works; by default those of the current `conversation`.
                A job that was judged for other folders is refused, with the code `id_reused`.
            claim: Random by default. Never reuse one: the job could run twice.
            wait_sec: The total time to wait, in seconds; no upper limit.
            work_sec: How many seconds to wait at least for a worker.
            enforces: The constraints that `run` enforces. If the job has any other, `run` is not called.

        Returns:
            The status of the job.

        Raises:
            Unreported: The job has run, but the agent API became unreachable before it confirmed the output.
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        budget, claim = WaitBudget(wait_sec, work_sec), claim or new_id()
        permission = obtain_permission(job_id, claim, None, budget, topic, session)
        return self._drive(run_lifecycle(permission, claim, budget, enforces), run)

    def prepare(
        self, topic: str, payload: Any, *, job_id: str, claim: str, wait_sec: float, **options: Unpack[JobOptions]
    ) -> Answer:
        """Submit a job and wait until it may run, as `call` does, but do not run it yet.

        Args:
            topic: The kind of action, such as `job.refund.pay`.
            payload: Its arguments.
            job_id: Your id for the job.
            claim: Identifies this caller as the one who may run the job.
            wait_sec: How many seconds to wait; no upper limit.
            **options: More about the job, such as `question` and `context`; see `JobOptions`.

        Returns:
            The status of the job. If it is `permitted`, go on at once with `call` and the same `claim`.

        Raises:
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        submission = self._build_submission(topic, payload, options)
        return self._drive(obtain_permission(job_id, claim, submission, WaitBudget(wait_sec, WAIT_SEC)), _never_run)

    def wait(self, job_id: str, *, wait_sec: float = WAIT_SEC) -> Answer:
        """Wait while a job is `pending`. It changes nothing, except that it answers with a registered `lookup`.

        Args:
            job_id: The id of the job.
            wait_sec: How many seconds to wait; no upper limit.

        Returns:
            The status of the job.

        Raises:
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        return self._drive(poll_pending(job_id, WaitBudget(wait_sec, 0), self._lookups.can_answer), _never_run)

    def submit(
        self,
        topic: str,
        payload: Any,
        *,
        job_id: str | None = None,
        claim: str | None = None,
        wait_sec: float = WAIT_SEC,
        **options: Unpack[JobOptions],
    ) -> Answer:
        """Submit a job and wait. Most callers want `call`.

        Args:
            topic: The kind of action, such as `job.refund.pay`.
            payload: Its arguments.
            job_id: Random by default. With the same id and content you get the same job.
            claim: Identifies this caller as the one who may run the job; random by default.
            wait_sec: How many seconds to wait; 55 at most.
            **options: More about the job, such as `question` and `context`; see `JobOptions`.

        Returns:
            The status of the job. If it is `permitted`, you must run it and `report`.

        Raises:
            BadPayload: The payload is not JSON.
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        ids = {"job_id": job_id or new_id(), "claim": claim or new_id()}
        described = self._describe_case(topic, payload, options)
        body = {"topic": topic, "payload": payload, "wait_sec": wait_sec, **ids, **described}
        return self._request_status(JobRequest("POST", "/v1/jobs", body))

    def start(self, job_id: str, *, claim: str | None = None, wait_sec: float = WAIT_SEC) -> Answer:
        """Ask for permission and wait as `submit` does, for a job that already exists.

        Args:
            job_id: The id of the job.
            claim: Identifies this caller as the one who may run the job; random by default.
            wait_sec: How many seconds to wait; 55 at most.

        Returns:
            The status of the job. If it is `permitted`, you must run it and `report`.

        Raises:
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        signed_request = select_start_session({}).get("signed_request")
        user: dict[str, Any] = {"session": {"signed_request": signed_request}} if signed_request else {}
        return self._request_status(
            build_job_request(job_id, "POST", "/start", claim=claim or new_id(), wait_sec=wait_sec, **user)
        )

    def get(self, job_id: str, *, wait_sec: float = WAIT_SEC) -> Answer:
        """Wait until a job has ended, is `ready` or has a new question. It changes nothing.

        Args:
            job_id: The id of the job.
            wait_sec: How many seconds to wait; 55 at most.

        Returns:
            The status of the job.

        Raises:
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        return self._request_status(build_job_request(job_id, "GET", wait_sec=wait_sec))

    def report(self, job_id: str, output: Any, *, succeeded: bool = True, wait_sec: float = WAIT_SEC) -> Answer:
        """Report the output of a permitted job, and wait for its review, 55 s at most.

        Args:
            job_id: The id of the job.
            output: What it returned, as JSON.
            succeeded: False if it failed.
            wait_sec: How many seconds to wait; 55 at most.

        Returns:
            The status of the job, with the reviewed output.

        Raises:
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        return self._request_status(
            build_job_request(job_id, "POST", "/output", output=output, succeeded=succeeded, wait_sec=wait_sec)
        )

    def withdraw(self, job_id: str) -> Answer:
        """End a job that has not started.

        Args:
            job_id: The id of the job.

        Returns:
            The status of the job.

        Raises:
            Refused: With the code `too_late` if the job has started.
            Unavailable: The agent API does not answer.
        """
        return self._request_status(build_job_request(job_id, "DELETE"))

    def answer(self, job_id: str, answer: Any) -> Answer:
        """Answer the `reviewer_question` of a job.

        Args:
            job_id: The id of the job.
            answer: A text, or any JSON.

        Returns:
            The status of the job.

        Raises:
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        return self._request_status(build_job_request(job_id, "POST", "/answer", answer=answer))

    def confirm(self, job_id: str, is_confirmed: bool | None) -> Answer:
        """Report the user's answer to the `user_question` of a job. Then go on with `resume`.

        Args:
            job_id: The id of the job.
            is_confirmed: What the user said. None if they could not be asked; the job then goes to the reviewers.

        Returns:
            The status of the job.

        Raises:
            Refused: With the code `no_confirmation` if the job has no such question.
            Unavailable: The agent API does not answer.
        """
        if is_confirmed is None:
            answer = "nobody"
        elif is_confirmed is True:
            answer = "confirmed"
        else:
            answer = "declined"
        return self._request_status(build_job_request(job_id, "POST", "/confirm", answer=answer))


class Client(_Operations[Status, Any]):
    """One agent's client of the agent API. Threads may share it.

    Args:
        url: The address of the agent API; by default the variable `SLUICEGATE_URL`.
        token: The agent's token; by default the variable `SLUICEGATE_TOKEN`.
        ca_file: Your own CA, as PEM; by default the variable `SLUICEGATE_CA_FILE`.
        retry_sec: For how many seconds a request is repeated after a 429, a 5xx or a lost connection. The report of
            `call` is repeated six times as long.

    Raises:
        BadInput: The URL or the token is missing, or the URL is `http://` to another host.

    Example:
        ```python
        with Client() as client:
            status = client.call("job.refund.pay", {"amount": 40}, lambda payload: pay(**payload))
            print(status.text)
        ```
    """

    def tools(self) -> dict[str, Any]:
        """Return what the agent may ask for.

        Returns:
            `agent_id`, `tools` and `patterns`, as in `GET /v1/tools`.

        Raises:
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        return self._send(_TOOLS_REQUEST)

    def end_conversation(self, conversation_id: str, *, on_behalf_of: str | None = None) -> list[str]:
        """End a conversation that will not be resumed: withdraw its jobs that have not started, and end its permits.

        Args:
            conversation_id: The id that you gave to `conversation`, or as `correlation_id`.
            on_behalf_of: The user for whom it ends. By default it ends for all users that your token reaches.

        Returns:
            The ids of the jobs that were withdrawn.

        Raises:
            Refused: The agent API does not accept the request.
            Unavailable: The agent API does not answer.
        """
        return list(self._send(_build_conversation_end(conversation_id, on_behalf_of))["withdrawn"])

    def close(self) -> None:
        """Close the connections. Jobs stay as they are."""
        self._transports.close_for_process()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _send(self, request: JobRequest) -> dict[str, Any]:
        return self._build_exchange(request).send(self._transports.get_for_process())

    def _request_status(self, request: JobRequest) -> Status:
        return _parse_status(self._send(request))

    def _drive(self, lifecycle: Lifecycle, run: Callable[[Any], Any]) -> Status:
        step = next(lifecycle)
        result: Any
        try:
            while True:
                try:
                    if isinstance(step, JobRequest):
                        result = self._send(step) if step.path == CALLS_PATH else self._request_status(step)
                    elif isinstance(step, LookupCall):
                        result = self._lookups.answer(step)
                    else:
                        with _set_permission(step, self.url):
                            result = run(step.payload)
                except BaseException as error:  # noqa: BLE001  # the generator re-raises what it does not handle
                    step = lifecycle.throw(error)
                else:
                    step = lifecycle.send(result)
        except StopIteration as end:
            status: Status = end.value
            return status


class AsyncClient(_Operations[Coroutine[Any, Any, Status], Awaitable[Any]]):
    """`Client` for asyncio, with the same arguments and methods, in any number of event loops.

    It cancels a `run` at its `max_runtime_sec`.

    Example:
        ```python
        async with AsyncClient() as client:
            status = await client.call("job.refund.pay", {"amount": 40}, lambda payload: pay(**payload))
        ```
    """

    async def tools(self) -> dict[str, Any]:
        """As `Client.tools`."""
        return await self._send(_TOOLS_REQUEST)

    async def end_conversation(self, conversation_id: str, *, on_behalf_of: str | None = None) -> list[str]:
        """As `Client.end_conversation`."""
        return list((await self._send(_build_conversation_end(conversation_id, on_behalf_of)))["withdrawn"])

    async def aclose(self) -> None:
        """Close the connections of this event loop; those of another loop close when it ends. Jobs stay as they are."""
        await self._transports.close_for_loop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _send(self, request: JobRequest) -> dict[str, Any]:
        return await self._build_exchange(request).send_async(await self._transports.get_for_loop())

    async def _request_status(self, request: JobRequest) -> Status:
        if request.retry_factor:
            return _parse_status(await self._send(request))
        # A request without retries cleans up after a cancellation. In a thread, it survives a second cancellation.
        sending = asyncio.get_running_loop().run_in_executor(None, self._send_and_close, self._build_exchange(request))
        anyio = sys.modules.get("anyio")  # anyio, if the program uses it, repeats a cancellation at every `await`
        with anyio.CancelScope(shield=True) if anyio else nullcontext():
            body = await asyncio.shield(sending)
        return _parse_status(body)

    def _send_and_close(self, exchange: Exchange) -> dict[str, Any]:
        with self._api.endpoint.open_transport() as transport:
            return exchange.send(transport)

    async def _drive(self, lifecycle: Lifecycle, run: Callable[[Any], Awaitable[Any]]) -> Status:
        step = next(lifecycle)
        result: Any
        try:
            while True:
                try:
                    if isinstance(step, JobRequest):
                        result = await (self._send(step) if step.path == CALLS_PATH else self._request_status(step))
                    elif isinstance(step, LookupCall):
                        result = await self._lookups.answer_async(step)
                    else:
                        with _set_permission(step, self.url):
                            async with asyncio.timeout(constraints().get("max_runtime_sec")):
                                result = await run(step.payload)
                except BaseException as error:  # noqa: BLE001  # the generator re-raises what it does not handle
                    step = lifecycle.throw(error)
                else:
                    step = lifecycle.send(result)
        except StopIteration as end:
            status: Status = end.value
            return status
