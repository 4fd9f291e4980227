"""`ToolGate`, the base of the adapters for agent frameworks: it turns tool calls into jobs, and resumes parked runs.

With the group "refund", a call of the tool `pay` becomes a job with the topic `job.refund.pay`. If the job must wait
for a person, the adapter *parks* the run: the framework suspends it, and the program continues it later with
`ToolGate.resume`. The framework then makes the same call again, perhaps in another process. Job ids are therefore
derived from the call instead of being random, so that the repeated call finds the approved job:

    >>> job_id_of("pay", "call_1", {"amount": 40}) == job_id_of("pay", "call_1", {"amount": 40})
    True
    >>> job_id_of("pay", "call_1", {"amount": 40}) == job_id_of("pay", "call_1", {"amount": 900})
    False
"""

from __future__ import annotations

import hashlib
import json
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Final, Generic, TypeVar, Unpack

from sluicegate.adapters.client import WAIT_SEC, AsyncClient, CaseOptions, Client, Function, Refused, Status, message_of
from sluicegate.adapters.conversations import get_conversation_id
from sluicegate.adapters.lifecycle import LOGGER
from sluicegate.files.names import tool_topic
from sluicegate.schemas.errors import BadInput, SluicegateError

JOB_ID_KEY: Final = "sluicegate_job_id"
"""The key under which a parked call stores its job id."""

TRIES_MAX: Final = 100
"""The most jobs for one call of a tool that is interrupted again and again."""

_RESUME_OPTIONS: Final = frozenset({"wait_sec", "enforces", "claim", "session"})

Parked = TypeVar("Parked")
Resumed = TypeVar("Resumed")


def job_id_of(*parts: Any) -> str:
    """Derive a job id from the parts; it is the same in every process."""
    return "call-" + hashlib.sha256(json.dumps(parts, sort_keys=True, default=str).encode()).hexdigest()[:32]


def iter_try_ids(job_id: str) -> Iterator[str]:
    """Yield the job ids of one call. A framework restarts a tool after each interruption, so each try is a new job."""
    yield job_id
    yield from (f"{job_id}.{number}" for number in range(2, TRIES_MAX + 1))


def was_interrupted_before(status: Status) -> bool:
    """Whether a job belongs to an earlier try of its call, so that the call needs a new job.

    A tool that was cancelled while it ran may have taken effect, so it gets no further try.
    """
    return status.done and status.interrupted and status.has_run is not None and not status.permitted_here


def name_conversation(framework_id: object) -> dict[str, Any]:
    """Return the option that puts a call into the framework's own conversation, unless the program has named one."""
    if framework_id is None or get_conversation_id({}) is not None:
        return {}
    return {"correlation_id": hash_conversation_id(framework_id)}


def hash_conversation_id(framework_id: object) -> str:
    """Return the `correlation_id` for a framework's own id of a conversation.

    That id may be personal, such as a phone number, and a `correlation_id` is never erased.
    """
    return job_id_of(str(framework_id)).replace("call-", "thread-")


@contextmanager
def _ignore_refusals(*codes: str) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        if error.code not in codes:
            raise


def _to_error_status(job_id: str, tool: str, error: SluicegateError) -> Status:
    LOGGER.warning("the call of `%s` (job `%s`) has no result: %s", tool, job_id, error)
    return Status(job_id, "unknown", done=True, message=message_of(error), error=error)


class ToolGate(ABC, Generic[Parked, Resumed]):
    """The base of each framework's `Sluicegate`: it gates all tools of an agent.

    An error of the agent API during a call goes to the logger `sluicegate.adapters`, and the model reads a fixed text.

    Args:
        group: The middle part of each tool's topic, `job.GROUP.TOOL`.
        topics: Maps the name of a tool to a topic to use instead of `job.GROUP.TOOL`.
        ungated: The names of tools that run without the gate.
        enforces: Maps the name of a tool to the constraints that the tool enforces itself.
        wait_sec: How many seconds a call waits for a person before its run is parked. For a worker it waits 30.
        user_confirms: Whether your program shows `questions` to its user. If not, only reviewers are asked.
        url: The address of the agent API; by default the variable `SLUICEGATE_URL`.
        token: The agent's token; by default the variable `SLUICEGATE_TOKEN`.
        ca_file: Your own CA, as PEM; by default the variable `SLUICEGATE_CA_FILE`.
        retry_sec: For how many seconds a failed request is retried.
        **options: What reviewers learn about each call, such as its `confidence`; see `CaseOptions`.

    Raises:
        BadInput: The URL or the token is missing, or `ungated` is not a list.
        TypeError: An option is unknown.

    Example:
        ```python
        gate = Sluicegate("refund", ungated=["search"], topics={"pay": "job.bank.pay"}, wait_sec=60)
        ```
    """

    def __init__(
        self,
        group: str,
        *,
        topics: Mapping[str, str] | None = None,
        ungated: Collection[str] = (),
        enforces: Mapping[str, Collection[str]] | None = None,
        wait_sec: float = 0,
        user_confirms: bool = False,
        url: str | None = None,
        token: str | None = None,
        ca_file: str | None = None,
        retry_sec: float = 10,
        **options: Unpack[CaseOptions],
    ) -> None:
        if unknown := sorted(options.keys() - CaseOptions.__optional_keys__):
            raise TypeError(f"`Sluicegate` has no option `{unknown[0]}`; check its spelling")
        if isinstance(ungated, str):
            raise BadInput(f'`ungated` is a list of names; write `["{ungated}"]`')
        self.api = Client(url, token, ca_file=ca_file, retry_sec=retry_sec)
        """The `Client` that it uses."""
        self.async_api = AsyncClient(url, token, ca_file=ca_file, retry_sec=retry_sec)
        """The `AsyncClient` that it uses."""
        self.ungated, self.wait_sec = frozenset(ungated), wait_sec
        self.user_confirms = user_confirms
        """Whether the user can be asked."""
        self.case_options = options
        """The `CaseOptions` of each call."""
        self._group, self._topics, self._enforces = group, topics or {}, enforces or {}

    @abstractmethod
    def job_ids(self, parked: Parked) -> list[str]:
        """Return the ids of the jobs that a parked run waits for.

        Args:
            parked: The parked run, as the framework returned it.

        Returns:
            Their ids.
        """

    @abstractmethod
    def _build_resume(self, parked: Parked, pending: Collection[str]) -> Resumed: ...

    def lookup(self, tool: str) -> Callable[[Function], Function]:
        """Register a function that looks up facts about a tool's calls, if its action has `lookup_by: application`.

        Register it in every process that resumes parked runs, because the gate asks again after an approval.

        Args:
            tool: The name of the tool.

        Returns:
            A decorator, as `Client.lookup` does.

        Raises:
            BadInput: The name is missing.

        Example:
            ```python
            @gate.lookup("refund")
            def refund_facts(call):
                return {"is_large": call.payload["amount"] > 100}
            ```
        """
        if callable(tool):
            raise BadInput('`lookup` needs the name of a tool; write `@gate.lookup("refund")`')
        topic = self.topic(tool)
        return lambda function: self.api.lookup(topic)(self.async_api.lookup(topic)(function))

    def questions(self, parked: Parked) -> dict[str, str]:
        """Return what the policy asks the user about a parked run. Show each with its call, and never to the model.

        Args:
            parked: The parked run, as the framework returned it.

        Returns:
            The questions by job id. Pass the answers to `resume`.

        Raises:
            Unavailable: The agent API does not answer.
        """
        questions = {}
        for job_id in self.job_ids(parked):
            with _ignore_refusals("unknown_job"):
                questions[job_id] = self.api.get(job_id, wait_sec=0).user_question
        return {job_id: question for job_id, question in questions.items() if question}

    def resume(
        self, parked: Parked, *, wait_sec: float = WAIT_SEC, confirmed: Mapping[str, bool] | None = None
    ) -> Resumed:
        """Wait up to ``wait_sec`` seconds for a parked run's jobs; return what the framework needs to continue it.

        Args:
            parked: The parked run, as the framework returned it.
            wait_sec: How many seconds to wait.
            confirmed: The user's answers to `questions`, by job id. A question without one goes to the reviewers.

        Returns:
            What the framework needs to go on with the run.

        Raises:
            Unavailable: The agent API does not answer. The run stays parked.
        """
        deadline, pending = time.monotonic() + wait_sec, []
        for job_id in self.job_ids(parked):
            with _ignore_refusals("unknown_job", "no_confirmation"):
                if self.user_confirms and self.api.get(job_id, wait_sec=0).user_question:
                    self.api.confirm(job_id, (confirmed or {}).get(job_id))
                if self.api.wait(job_id, wait_sec=deadline - time.monotonic()).pending:
                    pending.append(job_id)
        return self._build_resume(parked, pending)

    async def aresume(
        self, parked: Parked, *, wait_sec: float = WAIT_SEC, confirmed: Mapping[str, bool] | None = None
    ) -> Resumed:
        """As `resume`, for asyncio."""
        deadline, pending = time.monotonic() + wait_sec, []
        for job_id in self.job_ids(parked):
            with _ignore_refusals("unknown_job", "no_confirmation"):
                if self.user_confirms and (await self.async_api.get(job_id, wait_sec=0)).user_question:
                    await self.async_api.confirm(job_id, (confirmed or {}).get(job_id))
                if (await self.async_api.wait(job_id, wait_sec=deadline - time.monotonic())).pending:
                    pending.append(job_id)
        return self._build_resume(parked, pending)

    def withdraw(self, parked: Parked) -> None:
        """Give up a parked run: withdraw its jobs that have not started.

        Args:
            parked: The parked run, as the framework returned it.

        Raises:
            Unavailable: The agent API does not answer.
        """
        for job_id in self.job_ids(parked):
            with _ignore_refusals("unknown_job", "too_late"):
                self.api.withdraw(job_id)

    def topic(self, tool: str) -> str:
        """Return the topic of a tool.

        Args:
            tool: The name of the tool.

        Returns:
            The topic of its jobs.
        """
        return self._topics.get(tool) or tool_topic(self._group, tool)

    def note_tool(self, tool: str, describe: Callable[[], tuple[str | None, Any]]) -> None:
        """Tell the clients how to get a tool's description and its JSON schema. Only `sluicegate dev` uses them.

        Args:
            tool: The name of the tool.
            describe: Returns the description and the schema. It is called only if they are needed.
        """
        for client in (self.api, self.async_api):
            client._describe_tool(self.topic(tool), describe)  # noqa: SLF001  # no part of a client's public API

    def _get_call_options(self, tool: str) -> dict[str, Any]:
        asking = {"user_can_confirm": True} if self.user_confirms else {}
        return {"wait_sec": self.wait_sec, "enforces": self._enforces.get(tool, ()), **asking, **self.case_options}

    def call(self, tool: str, job_id: str, payload: Any, run: Callable[[Any], Any], **more: Any) -> Status:
        """Run `Client.call` for a tool. An error of the agent API is returned as a status instead of being raised.

        If an earlier try of this call was interrupted, the next try becomes a new job.
        """
        try:
            for try_id in iter_try_ids(job_id):
                status = self.api.call(
                    self.topic(tool), payload, run, job_id=try_id, **self._get_call_options(tool) | more
                )
                if not was_interrupted_before(status):
                    break
        except SluicegateError as error:
            return _to_error_status(job_id, tool, error)
        return status

    async def acall(
        self, tool: str, job_id: str, payload: Any, run: Callable[[Any], Awaitable[Any]], **more: Any
    ) -> Status:
        """`call` for asyncio. If ``payload`` is None, it resumes the existing job ``job_id``."""
        options = self._get_call_options(tool) | more
        try:
            if payload is None:
                options = {name: options[name] for name in options.keys() & _RESUME_OPTIONS}
                return await self.async_api.resume(job_id, run, topic=self.topic(tool), **options)
            for try_id in iter_try_ids(job_id):
                status = await self.async_api.call(self.topic(tool), payload, run, job_id=try_id, **options)
                if not was_interrupted_before(status):
                    break
        except SluicegateError as error:
            return _to_error_status(job_id, tool, error)
        return status

    def call_without_parking(
        self, tool: str, job_id: str, payload: Any, run: Callable[[Any], Any], **more: Any
    ) -> Status:
        """Run `call` where the run cannot be parked. Nothing resumes the job, so it is withdrawn after the wait."""
        status = self.call(
            tool, job_id, payload, run, wait_sec=self.wait_sec or WAIT_SEC, user_can_confirm=False, **more
        )
        if status.pending:
            with suppress(SluicegateError):
                return self.api.withdraw(status.job_id)
        return status

    async def acall_without_parking(
        self, tool: str, job_id: str, payload: Any, run: Callable[[Any], Awaitable[Any]], **more: Any
    ) -> Status:
        """`call_without_parking` for asyncio."""
        status = await self.acall(
            tool, job_id, payload, run, wait_sec=self.wait_sec or WAIT_SEC, user_can_confirm=False, **more
        )
        if status.pending:
            with suppress(SluicegateError):
                return await self.async_api.withdraw(status.job_id)
        return status
