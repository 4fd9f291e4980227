"""Patch LangChain where a middleware cannot reach: tools that start inside a tool, and events that expose output.

Without these patches, a gated tool could call `other_tool.invoke(...)` past the gate, and a callback such as
`on_tool_end` would receive the output before review. LangChain has no extension point for either, so `install` wraps
seven of its functions. The wrappers look up the current tool call in `SCOPE`. Outside a tool call of a gated agent they
behave as before.
"""

from __future__ import annotations

import copy
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextvars import ContextVar, copy_context
from functools import cache, wraps
from typing import Any, Final, NamedTuple

from langchain_core.callbacks import manager
from langchain_core.runnables import ensure_config
from langchain_core.tools import BaseTool, StructuredTool, Tool, base
from langgraph.errors import GraphBubbleUp
from langgraph.prebuilt import ToolRuntime

from sluicegate.adapters.threads import make_inherited_variable

_SCOPE_KEY: Final = "__pregel_sluicegate_scope"  # LangGraph keeps keys with this prefix out of streams and checkpoints
_RUNTIME_KEY: Final = "__pregel_runtime"
_END_EVENTS: Final = ("on_tool_end", "on_chain_end", "on_retriever_end")
_HELD_EVENTS: Final = (
    *_END_EVENTS,
    "on_tool_error",
    "on_chain_error",
    "on_retriever_error",
    "on_custom_event",
    "on_text",
)
_handle_event, _ahandle_event = manager.handle_event, manager.ahandle_event


class HeldEvent(NamedTuple):
    """A callback or a stream write that is held back until review has finished.

    For a callback, ``target`` has the handlers, and ``value`` is the last argument. For a stream write, ``name`` is
    empty, ``target`` is the writer, and ``value`` is the chunk.
    """

    name: str
    value: Any
    target: Any
    args: tuple[Any, ...] = ()
    kwargs: Any = None

    @property
    def needs_review(self) -> bool:
        """Whether the event must be reviewed separately, because it shows something other than the tool's result."""
        return self.name not in _END_EVENTS and not isinstance(self.value, GraphBubbleUp)

    def replace_result(self, outcome: Any) -> HeldEvent:
        """Return the end or error event of the same run, with the reviewed ``outcome``."""
        run = self.name.rpartition("_")[0]
        if isinstance(outcome, BaseException):
            return self._replace(name=f"{run}_error", value=outcome)
        inner_values = {"on_retriever": [], "on_chain": getattr(outcome, "content", outcome)}
        return self._replace(name=f"{run}_end", value=inner_values.get(run, outcome))

    def send(self, handle: Any = _handle_event) -> Any:
        """Deliver the event to its handlers or writer."""
        if not self.name:
            return self.target(self.value)
        return handle(self.target, self.name, *self.args, self.value, **self.kwargs)

    async def asend(self) -> None:
        """`send` for asyncio."""
        sending = self.send(_ahandle_event)
        if self.name:
            await sending


class Scope(ABC):
    """One tool call, as the patches see it. `langchain_call.Call` is the implementation.

    While ``is_holding`` is true, the tool's events are collected in ``events`` instead of being delivered. The events
    of a sub-agent's steps are not held.
    """

    def __init__(self, config: Any) -> None:
        self.config, self.is_holding = config, False
        self.events: list[HeldEvent] = []
        self.returned: tuple[Any, Any] | None = None  # the tool's own value, and the content that was made of it
        self._run_ids: set[Any] = set()

    @abstractmethod
    def run_tool(self, tool: BaseTool, tool_input: Any, options: dict[str, Any], run: Any, *, is_async: bool) -> Any:
        """Handle a tool that starts in this scope. ``run(scope, tool_input)`` runs it."""

    @abstractmethod
    def is_in_tool(self) -> bool:
        """Whether the permitted tool has started, so that any tool that starts now is a call of its own."""

    def _is_own_run(self, metadata: Any) -> bool:
        """Whether a run belongs to this call's node, and not to a step of a sub-agent."""
        key = "langgraph_checkpoint_ns"
        return (metadata or {}).get(key) in (None, self.config.get("metadata", {}).get(key))

    def hold(self, handlers: Any, name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        """Hold a callback back if it must wait for review; return whether it was held."""
        if name.endswith("_start") and self._is_own_run(kwargs.get("metadata")):
            self._run_ids.add(kwargs["run_id"])
        is_held = self.is_holding and name in _HELD_EVENTS and kwargs["run_id"] in self._run_ids
        if is_held:
            self.events.append(HeldEvent(name, args[-1], handlers, args[:-1], kwargs))
        return is_held

    def _wrap_writer(self, write: Callable[[Any], None]) -> Callable[[Any], None]:
        def hold_or_write(chunk: Any) -> None:
            if self.is_holding and self._is_own_run(ensure_config().get("metadata")):
                chunk = copy.copy(chunk)  # a tool may write one dict again and again
                context = copy_context()  # the writer reads its namespace from the context
                self.events.append(HeldEvent("", chunk, lambda reviewed: context.run(write, reviewed)))
            else:
                write(chunk)

        return hold_or_write

    def bind_config(self, config: Any) -> Any:
        """Return a config that holds back stream writes and carries this scope into the tool's own threads."""
        values = config.get("configurable", {}) | {_SCOPE_KEY: self}
        if runtime := values.get(_RUNTIME_KEY):
            values[_RUNTIME_KEY] = runtime.override(stream_writer=self._wrap_writer(runtime.stream_writer))
        return config | {"configurable": values}

    def bind_argument(self, argument: Any) -> Any:
        """Bind a `ToolRuntime` argument to this scope as `bind_config` does; return others unchanged."""
        if not isinstance(argument, ToolRuntime):
            return argument
        bound: Any = copy.copy(argument)
        bound.config = self.bind_config(argument.config)
        bound.stream_writer = self._wrap_writer(argument.stream_writer)
        bound.emit_output_delta = self._wrap_writer(argument.emit_output_delta)
        return bound


SCOPE: Final[ContextVar[Scope | None]] = make_inherited_variable("sluicegate_scope")


def _wrap_run(original: Any, *, is_async: bool) -> Any:
    """Wrap `BaseTool.run` or `BaseTool.arun`, so that the current scope handles every tool that starts inside it."""

    def run(tool: BaseTool, tool_input: Any, *args: Any, **options: Any) -> Any:
        outer = SCOPE.get() or (options.get("config") or {}).get("configurable", {}).get(_SCOPE_KEY)
        if outer is None:
            return original(tool, tool_input, *args, **options)
        options["config"] = options.get("config") or ensure_config()

        def run_in(scope: Scope, scoped_input: Any) -> Any:
            if isinstance(scoped_input, dict):
                scoped_input = {name: scope.bind_argument(argument) for name, argument in scoped_input.items()}
            return original(tool, scoped_input, *args, **options | {"config": scope.bind_config(options["config"])})

        return outer.run_tool(tool, tool_input, options, run_in, is_async=is_async)

    async def arun(*args: Any, **options: Any) -> Any:
        return await run(*args, **options)

    return wraps(original)(arun if is_async else run)


def _wrap_ainvoke(original: Any) -> Any:
    """Wrap `ainvoke`, so that a nested synchronous tool waits for the gate in the event loop.

    LangChain would move the whole call to a thread, where the wait could not be cancelled.
    """

    @wraps(original)
    async def ainvoke(tool: BaseTool, *args: Any, **options: Any) -> Any:
        scope = SCOPE.get()
        if scope is not None and scope.is_in_tool():
            return await BaseTool.ainvoke(tool, *args, **options)
        return await original(tool, *args, **options)

    return ainvoke


@cache
def install() -> None:
    """Wrap LangChain's functions, once."""
    format_output = base._format_output  # noqa: SLF001

    def keep_returned(content: Any, *args: Any, **kwargs: Any) -> Any:
        output = format_output(content, *args, **kwargs)
        if (scope := SCOPE.get()) and output is not content:
            scope.returned = content, getattr(output, "content", None)
        return output

    def handle_event(handlers: Any, name: str, /, *args: Any, **kwargs: Any) -> None:
        scope = SCOPE.get()
        is_held = scope and scope.hold(handlers, name, args, kwargs)
        if not is_held:
            _handle_event(handlers, name, *args, **kwargs)

    async def ahandle_event(handlers: Any, name: str, /, *args: Any, **kwargs: Any) -> None:
        scope = SCOPE.get()
        is_held = scope and scope.hold(handlers, name, args, kwargs)
        if not is_held:
            await _ahandle_event(handlers, name, *args, **kwargs)

    vars(base).update(_format_output=keep_returned)
    vars(manager).update(handle_event=handle_event, ahandle_event=ahandle_event)
    for name in ("run", "arun"):
        setattr(BaseTool, name, _wrap_run(getattr(BaseTool, name), is_async=name == "arun"))
    for tool_class in (StructuredTool, Tool):
        setattr(tool_class, "ainvoke", _wrap_ainvoke(tool_class.ainvoke))  # noqa: B010
