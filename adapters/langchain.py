"""LangChain and LangGraph: a middleware that gates tools, and parks the run with `interrupt`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Any

from langchain.agents.middleware import AgentMiddleware
from langchain_core.messages import ToolMessage
from langgraph.prebuilt.tool_node import ToolCallRequest
from langgraph.types import Command, Interrupt, interrupt

from sluicegate.adapters.status import Failed, Status
from sluicegate.adapters.tools import JOB, ToolGate, job_id_of
from sluicegate.schemas.errors import BadInput

Result = ToolMessage | Command[Any]


class Sluicegate(ToolGate[Sequence[Interrupt], Command[Any]], AgentMiddleware[Any, Any]):
    """The middleware; see `ToolGate` for its options. Put it last, so that no other one changes a permitted call.

    A parked run is its list of interrupts, and needs a checkpointer.
    """

    def wrap_tool_call(self, request: ToolCallRequest, handler: Callable[[ToolCallRequest], Result]) -> Result:
        call = _Call(request)
        if call.name in self.ungated:
            return handler(request)

        def run(payload: Any) -> Any:
            return call.output(handler(call.permitted(payload)))

        return call.answer(self.call(call.name, call.job_id(), request.tool_call["args"], run))

    async def awrap_tool_call(
        self, request: ToolCallRequest, handler: Callable[[ToolCallRequest], Awaitable[Result]]
    ) -> Result:
        call = _Call(request)
        if call.name in self.ungated:
            return await handler(request)

        async def run(payload: Any) -> Any:
            return call.output(await handler(call.permitted(payload)))

        return call.answer(await self.acall(call.name, call.job_id(), request.tool_call["args"], run))

    def job_ids(self, parked: Sequence[Interrupt]) -> list[str]:
        return [each.value[JOB] for each in _ours(parked)]

    def _resumed(self, parked: Sequence[Interrupt], pending: Collection[str]) -> Command[Any]:
        if not (ours := _ours(parked)):
            raise BadInput("no interrupt of this run is Sluicegate's; answer them with your own `Command(resume=...)`")
        return Command(resume={each.id: True for each in ours})


def _ours(parked: Sequence[Interrupt]) -> list[Interrupt]:
    return [each for each in parked if isinstance(each.value, dict) and JOB in each.value]


class _Call:
    def __init__(self, request: ToolCallRequest) -> None:
        self._request, self.name, self._id = request, request.tool_call["name"], request.tool_call["id"]
        self._result: Result | None = None

    def job_id(self) -> str:
        """Some models number their calls anew in each message, so the message counts too."""
        state, place = self._request.state, self._request.runtime.execution_info
        messages = state.get("messages") if isinstance(state, dict) else getattr(state, "messages", state)
        asking = (
            message.id
            for message in reversed(messages if isinstance(messages, list) else [])
            if any(call["id"] == self._id for call in getattr(message, "tool_calls", ()))
        )
        turn = next(asking, None) or (place and place.task_id)
        return job_id_of(place and place.thread_id, turn, self._id, self.name, self._request.tool_call["args"])

    def permitted(self, payload: Any) -> ToolCallRequest:
        return self._request.override(tool_call={**self._request.tool_call, "args": payload})

    def output(self, result: Result) -> Any:
        self._result = result
        if not isinstance(result, ToolMessage):
            return {"command": result}
        if result.status == "error":
            raise Failed(result.content)
        return result.content

    def answer(self, status: Status) -> Result:
        while status.pending:  # it returns once for each earlier resume, and then raises
            interrupt({JOB: status.job_id, "tool": self.name, "state": status.state})
        unchanged = self._result if status.ok and status.review == "passed" else None
        if unchanged is not None and isinstance(status.output, dict):
            return unchanged  # a command, all of which was reviewed
        blocks = status.ok and status.run_by == "agent" and isinstance(status.output, list)
        return ToolMessage(
            status.output if blocks else status.text,
            tool_call_id=self._id,
            name=self.name,
            status="success" if status.ok else "error",
            artifact=getattr(unchanged, "artifact", None),  # for the application; no model reads it
        )
