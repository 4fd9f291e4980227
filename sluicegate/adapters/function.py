"""The decorator `@gated`, which lets a Python function run only after the gate has allowed the call.

    @gated("job.refund.pay")
    def pay(order: str, amount: int) -> str: ...

    status = pay("o-1", 900)

This submits a job with the payload `{"order": "o-1", "amount": 900}`. The call returns a `Status` instead of the
function's own result, because the job may be denied or may still wait for a person. The reviewed result is in
`status.output`.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Collection, Coroutine
from typing import Any, Generic, ParamSpec, Protocol, TypeVar, Unpack, cast, overload

from sluicegate.adapters.client import WAIT_SEC, AsyncClient, Client, Function, JobOptions, Status, choose_job_id
from sluicegate.adapters.values import encode_arguments
from sluicegate.schemas.errors import BadInput, BadPayload

P = ParamSpec("P")
Answer_co = TypeVar("Answer_co", covariant=True)


class Gated(Protocol, Generic[P, Answer_co]):
    """A function under `gated`. A call returns a `Status`, and raises as `Client.call` does.

    Example:
        ```python
        status = pay.once("o-1")("o-1", 900)
        while status.pending:
            status = pay.resume(status.job_id)
        ```
    """

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Answer_co:
        """Submit the call. In a `conversation`, it joins an identical call that is still open."""

    def once(self, key: str) -> Callable[P, Answer_co]:
        """Return the function with an idempotency key: a repeated call is the same job.

        Args:
            key: Your own key, of letters, digits and `_.:@+=-`.

        Returns:
            The function, to be called with its usual arguments.
        """

    def lookup(self, function: Function) -> Function:
        """Register a function that looks up facts about each call, if the action has `lookup_by: application`.

        Args:
            function: As for `Client.lookup`.

        Returns:
            The same function, so that you can write `@pay.lookup`.
        """

    def resume(self, job_id: str, *, wait_sec: float = WAIT_SEC) -> Answer_co:
        """Continue a call that was not ``done``, in any process.

        Args:
            job_id: The `job_id` of the call's status.
            wait_sec: How many seconds to wait.

        Returns:
            The status of the job.

        Raises:
            BadInput: The job has another topic. The function does not run.
        """


class _Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, Any]]) -> Gated[P, Coroutine[Any, Any, Status]]: ...

    @overload
    def __call__(self, function: Callable[P, Any]) -> Gated[P, Status]: ...


def gated(
    topic: str,
    *,
    wait_sec: float = WAIT_SEC,
    enforces: Collection[str] = (),
    client: Client | AsyncClient | None = None,
    work_sec: float = WAIT_SEC,
    **options: Unpack[JobOptions],
) -> _Decorator:
    """Make each call of a function, plain or `async`, a job. Its arguments by name are the payload.

    Args:
        topic: The kind of action, such as `job.refund.pay`.
        wait_sec: How many seconds a call waits for a person.
        enforces: The constraints that the function enforces. If a job has any other, the function is not called.
        client: The client of the agent API; by default the first call makes one from the environment.
        work_sec: How many seconds a call waits at least for a worker.
        **options: More about the job, such as `question` and `context`; see `JobOptions`.

    Returns:
        A decorator that turns the function into a `Gated`.

    Raises:
        BadInput: The topic is missing, the function is a generator or a method without its object, or the client is of
            the wrong kind for it.

    Example:
        ```python
        @gated("job.refund.pay")
        def pay(order: str, amount: int) -> str:
            return f"paid {amount} for {order}"

        print(pay("o-1", 900).text)
        ```
    """
    if callable(topic):
        raise BadInput('`@gated` needs a topic; write `@gated("job.refund.pay")`')
    return _make_decorator(topic, client, enforces, {"wait_sec": wait_sec, "work_sec": work_sec, **options})


def _make_decorator(
    topic: str, client: Client | AsyncClient | None, enforces: Collection[str], options: dict[str, Any]
) -> _Decorator:
    def decorate(function: Callable[..., Any]) -> Any:
        signature = inspect.signature(function)
        kind = AsyncClient if inspect.iscoroutinefunction(function) else Client
        _check_gateable(function, signature)
        if client is not None and not isinstance(client, kind):
            raise BadInput(f"the client of `{topic}` does not fit its function; use `{kind.__name__}`")
        open_client: Callable[[], Any] = functools.cache(lambda: client or kind())
        lookups: list[Any] = []

        def lookup(look_up: Function) -> Function:
            lookups[:] = [look_up]  # the client is only made by the first call, when the environment is complete
            return look_up

        def get_client() -> Any:
            for look_up in lookups:
                open_client().lookup(topic)(look_up)
            return open_client()

        def run(payload: Any) -> Any:
            bound = inspect.BoundArguments(signature, payload)
            bound.apply_defaults()
            return function(*bound.args, **bound.kwargs)

        def once(key: str | None) -> Any:
            def call(*args: Any, **kwargs: Any) -> Any:
                bound = signature.bind(*args, **kwargs)
                job_id = choose_job_id(f"{topic}:", options) if key is None else f"{topic}:{key}"
                return get_client().call(topic, _build_payload(bound), run, job_id=job_id, enforces=enforces, **options)

            async def call_async(*args: Any, **kwargs: Any) -> Any:
                return await call(*args, **kwargs)

            return functools.wraps(function)(call if kind is Client else call_async)

        def resume(job_id: str, *, wait_sec: float = WAIT_SEC) -> Any:
            if not job_id.startswith(f"{topic}:"):
                raise BadInput(f"job `{job_id}` is no call of `{topic}`; resume it with the function that began it")
            return get_client().resume(job_id, run, topic=topic, wait_sec=wait_sec, enforces=enforces)

        wrapper = once(None)
        wrapper.once, wrapper.resume, wrapper.lookup = once, resume, lookup
        return wrapper

    return cast(_Decorator, decorate)


def _build_payload(bound: inspect.BoundArguments) -> dict[str, Any]:
    """Return the arguments with their defaults, so that rules and reviewers see what the function gets.

    A default that nobody can review, such as `sys.stdout`, is left out: it is part of the function, not of the call.
    """
    given = set(bound.arguments)
    bound.apply_defaults()
    return {name: value for name, value in bound.arguments.items() if name in given or _is_reviewable(value)}


def _is_reviewable(value: Any) -> bool:
    try:
        encode_arguments(value)
    except BadPayload:
        return False
    return True


def _check_gateable(function: Callable[..., Any], signature: inspect.Signature) -> None:
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise BadInput("a generator cannot be gated, because its output is reviewed as a whole; return a list")
    if next(iter(signature.parameters), "") in ("self", "cls"):
        raise BadInput("gate a method together with its object: `pay = gated(TOPIC)(bank.pay)`")
