"""The adapter for LangChain and LangGraph: a middleware that makes each tool call a job.

    agent = create_agent(model, [pay], middleware=[Sluicegate("refund")], checkpointer=InMemorySaver())

If a call of `pay` must wait for a person, the middleware *parks* the run with a LangGraph interrupt, and
`Sluicegate.resume` continues it later. Tools that start inside a gated tool are gated too.

`langchain_call.py` handles one call, `langchain_background.py` finds what reviewers should know about it, and
`langchain_results.py` converts its result for review. Importing this module patches `ToolNode` and, through
`langchain_hooks.py`, a few other functions of LangChain.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import wraps
from inspect import isroutine
from typing import Any, Final

from langchain.agents.middleware import AgentMiddleware, ModelRequest
from langchain_core.messages import ToolMessage
from langchain_core.utils.function_calling import convert_to_openai_function
from langgraph.prebuilt.tool_node import ToolCallRequest, ToolNode
from langgraph.types import Command, Interrupt

from sluicegate.adapters.langchain_call import ANSWERS, Call, is_parked
from sluicegate.adapters.langchain_hooks import install
from sluicegate.adapters.tools import JOB_ID_KEY, ToolGate
from sluicegate.schemas.errors import BadInput

Result = ToolMessage | Command[Any]
_SCHEMA_KEYS: Final = {"function", "parameters", "input_schema", "properties", "function_declarations"}
_LOCAL_TYPES: Final = ("function", "custom", "bash_", "text_editor_", "memory_", "computer", "tool_search")
"""Tools that a provider defines, but whose calls come back to the agent, or which only look up other tools."""


class Sluicegate(ToolGate[Sequence[Interrupt], Command[Any]], AgentMiddleware[Any, Any]):
    """The middleware for LangChain and LangGraph; see `ToolGate` for its arguments and methods.

    Put it last, so that no other middleware sees an unreviewed output. A parked run is its list of interrupts, and
    needs a checkpointer. A tool that the model's provider runs raises `BadInput`, unless it is in `ungated`.

    Example:
        ```python
        gate, config = Sluicegate("refund"), RunnableConfig(configurable={"thread_id": "1"})
        agent = create_agent(model, [pay], middleware=[gate], checkpointer=InMemorySaver())
        result = agent.invoke({"messages": [{"role": "user", "content": "Refund order o-1"}]}, config)
        while parked := result.get("__interrupt__"):
            result = agent.invoke(gate.resume(parked), config)
        ```
    """

    def wrap_tool_call(self, request: ToolCallRequest, handler: Callable[[ToolCallRequest], Result]) -> Result:
        result: Result = self.make_call(request).execute(lambda args: handler(_with_args(request, args)))
        return result

    async def awrap_tool_call(
        self, request: ToolCallRequest, handler: Callable[[ToolCallRequest], Awaitable[Result]]
    ) -> Result:
        result: Result = await self.make_call(request).aexecute(lambda args: handler(_with_args(request, args)))
        return result

    def wrap_model_call(self, request: ModelRequest[Any], handler: Callable[[ModelRequest[Any]], Any]) -> Any:
        self._refuse_provider_tools(request)
        return handler(request)

    async def awrap_model_call(self, request: ModelRequest[Any], handler: Callable[[ModelRequest[Any]], Any]) -> Any:
        self._refuse_provider_tools(request)
        return await handler(request)

    def _refuse_provider_tools(self, request: ModelRequest[Any]) -> None:
        for tool in request.tools:
            if not isinstance(tool, dict):
                continue
            runs_locally = _SCHEMA_KEYS & tool.keys() or tool.get("type", "").startswith(_LOCAL_TYPES)
            if runs_locally:
                continue
            name = tool.get("name") or tool.get("type") or next(iter(tool), "")
            if name not in self.ungated:
                raise BadInput(f"the model's provider runs `{name}`, so it cannot be gated; name it in `ungated`")

    def make_call(self, request: ToolCallRequest) -> Call:
        """Build the `Call` for a request.

        Some models reuse their call ids in every message, so the job's id also depends on the id of the message.
        """
        call, state, execution = request.tool_call, request.state, request.runtime.execution_info
        messages = state.get("messages") if isinstance(state, dict) else getattr(state, "messages", state)
        message_ids = (
            message.id
            for message in reversed(messages if isinstance(messages, list) else [])
            if any(tool_call["id"] == call["id"] for tool_call in getattr(message, "tool_calls", ()))
        )
        message_id = next(message_ids, None) or (execution and execution.task_id)
        place = execution and execution.thread_id, message_id
        if (tool := request.tool) is not None:
            self.note_tool(call["name"], lambda: (tool.description, convert_to_openai_function(tool)["parameters"]))
        return Call(self, call, request.runtime.config, place, messages=messages)

    def job_ids(self, parked: Sequence[Interrupt]) -> list[str]:
        return [interrupt.value[JOB_ID_KEY] for interrupt in parked if is_parked(interrupt)]

    def _build_resume(self, parked: Sequence[Interrupt], pending: Collection[str]) -> Command[Any]:
        gate_interrupts = list(filter(is_parked, parked))
        if not gate_interrupts:
            raise BadInput("no interrupt of this run is Sluicegate's; answer them with your own `Command(resume=...)`")
        return Command(resume={interrupt.id: {ANSWERS: interrupt.value.get(ANSWERS)} for interrupt in gate_interrupts})


def _with_args(request: ToolCallRequest, args: Any) -> ToolCallRequest:
    return request.override(tool_call={**request.tool_call, "args": args})


def _find_gate(wrapper: Any) -> Sluicegate | None:
    """Find the gate in a chain of middleware, which `create_agent` passes on as nested closures."""
    functions = [wrapper]
    for function in functions:
        if isinstance(gate := getattr(function, "__self__", None), Sluicegate):
            return gate
        for cell in getattr(function, "__closure__", None) or ():
            with suppress(ValueError):  # an empty cell
                if isroutine(inner := cell.cell_contents) and inner not in functions:
                    functions.append(inner)
    return None


def _wrap_tool_node_init(initialize: Any) -> Any:
    """Wrap `ToolNode.__init__` so that a tool is also gated when middleware before the gate runs it itself."""

    @wraps(initialize)
    def initialize_node(node: ToolNode, *args: Any, **options: Any) -> None:
        wrap, awrap = options.get("wrap_tool_call"), options.get("awrap_tool_call")
        gate: Any = _find_gate(wrap) or _find_gate(awrap)

        def enclose(request: ToolCallRequest, handler: Any) -> Any:
            with gate.make_call(request).gate_nested_calls() as refusals:
                return options["wrap_tool_call"](request, handler)
            return refusals[0]  # reached only if `gate_nested_calls` has caught a refusal

        async def aenclose(request: ToolCallRequest, handler: Any) -> Any:
            with gate.make_call(request).gate_nested_calls() as refusals:
                return await options["awrap_tool_call"](request, handler)
            return refusals[0]

        enclosed: dict[str, Any] = {}
        if gate:
            enclosed = {"wrap_tool_call": wrap and enclose, "awrap_tool_call": awrap and aenclose}
        initialize(node, *args, **options | enclosed)

    return initialize_node


install()
ToolNode.__init__ = _wrap_tool_node_init(ToolNode.__init__)  # type: ignore[method-assign]
