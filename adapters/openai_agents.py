"""OpenAI Agents SDK: gated tools, which park the run through `needs_approval`."""

from __future__ import annotations

import copy
import json
from collections.abc import Collection
from contextlib import suppress
from typing import Any, TypeVar

from agents import Agent, FunctionTool, RunState, ToolApprovalItem
from agents.tool import maybe_invoke_function_tool_failure_error_function, set_function_tool_failure_error_function
from agents.tool_context import ToolContext

from sluicegate.adapters.client import WAIT_SEC, Failed, message_of, new_id
from sluicegate.adapters.tools import ToolGate, job_id_of
from sluicegate.schemas.errors import BadInput, BadPayload, SluicegateError

State = RunState[Any, Any]
Gateable = TypeVar("Gateable", FunctionTool, Agent[Any])


class Sluicegate(ToolGate[State, State]):
    """Gates tools and agents; see `ToolGate` for its options. A parked run is its `RunState`."""

    def gated(self, what: Gateable) -> Gateable:
        """A gated copy of a tool, or of an agent with all its tools and the agents that it hands off to.

        Raises BadInput for a hosted tool, an MCP server or a `handoff(...)` that is not named in ``ungated``.
        """
        gated: Gateable = self._part(what, {})
        return gated

    def _agent(self, agent: Agent[Any], copies: dict[int, Agent[Any]]) -> Agent[Any]:
        if id(agent) not in copies:  # agents may hand off in a circle
            copies[id(agent)] = gated = agent.clone()
            for parts in ("tools", "handoffs", "mcp_servers"):
                setattr(gated, parts, [self._part(each, copies) for each in getattr(agent, parts)])
        return copies[id(agent)]

    def _part(self, part: Any, copies: dict[int, Agent[Any]]) -> Any:
        if isinstance(part, Agent):
            return self._agent(part, copies)
        name = next((getattr(part, key) for key in ("qualified_name", "name", "tool_name") if hasattr(part, key)), part)
        if name in self.ungated or isinstance(getattr(part, "on_invoke_tool", None), _Calls):
            return part
        if not isinstance(part, FunctionTool):
            raise BadInput(f"`{name}` is no function tool, so it cannot be gated here; name it in `ungated`")
        tool, calls = copy.copy(part), _Calls(self, part)
        tool.on_invoke_tool = calls
        # A message of the door does not fit the tool's type of output. The tool itself still checks what it returns.
        tool.output_json_schema = tool._output_type_adapter = None  # noqa: SLF001
        if calls.parks:
            tool.needs_approval = calls.must_wait
        return tool

    def job_ids(self, parked: State) -> list[str]:
        return list(_ours(parked))

    def _resumed(self, parked: State, pending: Collection[str]) -> State:
        ours = _ours(parked)
        if not ours:
            raise BadInput("no interruption of this run is Sluicegate's; approve or reject them yourself")
        for job_id in ours.keys() - pending:
            parked.approve(ours[job_id])
        return parked


def _ours(state: State) -> dict[str, ToolApprovalItem]:
    """By job id. An interruption for a tool's own `needs_approval` is not ours to approve."""
    return {
        job_id_of(calls.name, item.call_id, _parsed(item.arguments)): item
        for item in state.get_interruptions()
        for tool in item.agent.tools
        if isinstance(calls := getattr(tool, "on_invoke_tool", None), _Calls)
        and calls.parks
        and calls.name == item.qualified_name
    }


def _parsed(arguments: str | None) -> Any:
    try:
        return json.loads(arguments or "{}")
    except ValueError:
        return None


class _Calls:
    """The calls of one tool. The SDK first asks `must_wait`, and can park a run only then."""

    def __init__(self, gate: Sluicegate, tool: FunctionTool) -> None:
        self._gate, self._tool, self.name = gate, tool, tool.qualified_name
        self._raising = set_function_tool_failure_error_function(copy.copy(tool), None)
        self._claims: dict[str, str] = {}
        # The tool's own checks come after `must_wait`, when a worker may have run the job already.
        self.parks = not tool.needs_approval and not tool.tool_input_guardrails

    async def must_wait(self, _: object, payload: dict[str, Any], call_id: str) -> bool:
        gate, job_id = self._gate, job_id_of(self.name, call_id, payload)
        claim = self._claims.pop(job_id, None) or new_id()
        options: dict[str, Any] = {"job_id": job_id, "claim": claim, "wait_sec": gate.wait_sec}
        with suppress(SluicegateError):  # the call itself asks again, and tells the model
            if (await gate.async_door.prepare(gate.topic(self.name), payload, **options)).pending:
                return True
        self._claims.setdefault(job_id, claim)
        return False

    async def __call__(self, context: ToolContext[Any], arguments: str) -> str:
        gate, asked = self._gate, _parsed(arguments)
        if not isinstance(asked, dict):
            return message_of(BadPayload())

        async def run(payload: Any) -> Any:
            context.tool_arguments = json.dumps(payload)
            try:
                return await self._raising.on_invoke_tool(context, context.tool_arguments)
            except Failed:
                raise
            except Exception as error:
                failure: dict[str, Any] = {"function_tool": self._tool, "context": context, "error": error}
                raise Failed(await maybe_invoke_function_tool_failure_error_function(**failure)) from error

        job_id = job_id_of(self.name, context.tool_call_id, asked)
        status = await gate.acall(self.name, job_id, asked, run, claim=self._claims.pop(job_id, None), wait_sec=0)
        if status.pending:  # it is too late to park
            status = await gate.acall(self.name, job_id, None, run, wait_sec=gate.wait_sec or WAIT_SEC)
        if status.pending:  # and nobody will come back for it
            with suppress(SluicegateError):
                status = await gate.async_door.withdraw(job_id)
        return status.text
