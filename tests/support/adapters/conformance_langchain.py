"""The conformance driver of LangChain, and a model that follows a plan."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any

from langchain.agents import create_agent
from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage
from langchain_core.outputs import ChatGeneration, ChatResult
from langchain_core.tools import StructuredTool, ToolException

from tests.support.adapters.conformance import Call, CallResult, Gate, describe_content


class PlannedModel(BaseChatModel):
    """It makes the ``calls`` (name and arguments) one after another, and then says the last thing that it has read."""

    calls: list[Any]

    @property
    def _llm_type(self) -> str:
        return "planned"

    def bind_tools(self, *_: Any, **__: Any) -> Any:
        return self

    def _generate(self, messages: Any, *_: Any, **__: Any) -> ChatResult:
        made_count = sum(message.type == "ai" for message in messages)
        call_id = f"call_x7Qm2LpV9sKd4RtB8nYw3Zh{made_count}"  # as random as a provider's
        calls = [{"name": name, "args": args, "id": call_id} for name, args in self.calls[made_count:][:1]]
        message = AIMessage("" if calls else str(messages[-1].text), tool_calls=calls)
        return ChatResult(generations=[ChatGeneration(message=message)])


def run(calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    if gate is None:
        return [_run_one(call, []) for call in calls]
    from sluicegate.adapters.langchain import Sluicegate

    middleware = Sluicegate(gate.group, url=gate.url, token=gate.token)
    with middleware.api:
        return [_run_one(call, [middleware]) for call in calls]


def _run_one(call: Call, middleware: list[Any]) -> CallResult:
    got = []

    def answer(value: Any) -> Any:
        got.append(ascii(value))
        if call.fails:
            raise ToolException(call.output)
        if call.attachment is None:
            return call.output
        media_type, content = call.attachment
        kind = "image" if media_type.startswith("image/") else "file"
        block = {"type": kind, "mime_type": media_type, "base64": base64.b64encode(content).decode()}
        return [{"type": "text", "text": call.output}, block]

    tool = StructuredTool.from_function(answer, name=call.tool, description="Answer.", handle_tool_error=True)
    agent: Any = create_agent(
        PlannedModel(calls=[(call.tool, {"value": call.argument})]), [tool], middleware=middleware
    )
    message = agent.invoke({"messages": "go"})["messages"][2]
    content = message.content if isinstance(message.content, str) else [_shorten(item) for item in message.content]
    return CallResult(next(iter(got), None), ascii((message.name, message.status, content, message.artifact)))


def _shorten(block: Any) -> Any:
    if isinstance(block, dict) and "base64" in block:
        return block | {"base64": describe_content(base64.b64decode(block["base64"], validate=True))}
    return block
