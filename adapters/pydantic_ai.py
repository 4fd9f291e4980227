"""Pydantic AI: a toolset that gates tools, and defers a call while it waits."""

from __future__ import annotations

import json
from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any

from pydantic_ai import DeferredToolRequests, DeferredToolResults, ModelResponse, RunContext, ToolReturn
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.exceptions import ApprovalRequired, ToolFailed
from pydantic_ai.toolsets import AbstractToolset, ToolsetTool, WrapperToolset
from pydantic_core import to_jsonable_python

from sluicegate.adapters.status import Failed
from sluicegate.adapters.tools import JOB, ToolGate, job_id_of


class Sluicegate(ToolGate[DeferredToolRequests, DeferredToolResults], AbstractCapability[Any]):
    """A capability that puts all tools of an agent into a `GatedToolset`; see `ToolGate` for its options.

    A parked run is its `DeferredToolRequests`, which must be among the agent's output types.
    """

    def get_wrapper_toolset(self, toolset: AbstractToolset[Any]) -> GatedToolset:
        return GatedToolset(toolset, self)

    def job_ids(self, parked: DeferredToolRequests) -> list[str]:
        return [about[JOB] for about in parked.metadata.values() if JOB in about]

    def _resumed(self, parked: DeferredToolRequests, pending: Collection[str]) -> DeferredToolResults:
        ours = {call_id: about for call_id, about in parked.metadata.items() if JOB in about}
        return parked.build_results(approvals=dict.fromkeys(ours, True), metadata=ours)


@dataclass
class GatedToolset(WrapperToolset[Any]):
    """The tools of one toolset, behind ``gate``."""

    gate: Sluicegate

    async def call_tool(
        self, name: str, tool_args: dict[str, Any], ctx: RunContext[Any], tool: ToolsetTool[Any]
    ) -> Any:
        if name in self.gate.ungated:
            return await self.wrapped.call_tool(name, tool_args, ctx, tool)
        job_id, asked = _job_id(name, ctx), _payload(tool_args, tool)
        resumed = isinstance(ctx.tool_call_metadata, dict) and ctx.tool_call_metadata.get(JOB) == job_id
        # Our resume is no approval for a tool that asks for its own.
        inner = replace(ctx, tool_call_approved=False, tool_call_metadata=None) if resumed else ctx

        def typed(payload: Any) -> Any:
            return tool.args_validator.validate_json(json.dumps(payload), context=ctx.validation_context)

        async def run(payload: Any) -> Any:
            if payload != asked and typed(asked) != tool_args:  # a secret, for one, is only stars in the payload
                raise Failed("the call has not run: the arguments of this tool cannot be edited")
            arguments = tool_args if payload == asked else typed(payload)
            output = await self.wrapped.call_tool(name, arguments, inner, tool)
            if isinstance(output, ToolReturn):  # its metadata is not for the model
                return [output.return_value, output.content] if output.content else output.return_value
            return output

        # A default such as the time differs after a resume. The job keeps what was submitted.
        status = await self.gate.acall(name, job_id, None if resumed else asked, run)
        if status.pending:
            raise ApprovalRequired({JOB: job_id, "state": status.state})
        if not status.ok:
            raise ToolFailed(status.text)
        return status.output


def _payload(tool_args: dict[str, Any], tool: ToolsetTool[Any]) -> Any:
    """In the form of the tool's schema, which for a single argument that is a model has the fields of that model."""
    payload, fields = to_jsonable_python(tool_args), tool.tool_def.parameters_json_schema.get("properties")
    if len(payload) == 1 and fields:
        ((name, value),) = payload.items()
        if name not in fields and isinstance(value, dict) and not isinstance(tool_args[name], dict):
            return value
    return payload


def _job_id(name: str, ctx: RunContext[Any]) -> str:
    """Some models number their calls anew in each response, so its time counts too. A resumed run has a new id."""
    asking = (
        message.timestamp.timestamp()
        for message in reversed(ctx.messages)
        if isinstance(message, ModelResponse)
        and any(call.tool_call_id == ctx.tool_call_id for call in message.tool_calls)
    )
    return job_id_of(next(asking, (ctx.run_id, ctx.run_step)), ctx.tool_call_id, name)
