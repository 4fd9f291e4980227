"""The conformance driver of Pydantic AI."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

from pydantic_ai import Agent, BinaryContent, ModelResponse, ModelRetry, TextPart, Tool, ToolCallPart
from pydantic_ai.models.function import FunctionModel

from sluicegate.adapters.pydantic_ai import Sluicegate
from tests.support.adapters.conformance import Call, CallResult, Gate, describe_content


def run(calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    async def run_all() -> list[CallResult]:
        capabilities = [Sluicegate(gate.group, url=gate.url, token=gate.token)] if gate else []
        return [await _run_one(call, capabilities) for call in calls]

    return asyncio.run(run_all())


def _show(content: Any) -> str:
    if isinstance(content, BinaryContent):
        return f"{type(content).__name__}({content.media_type}, {describe_content(content.data)})"
    return f"[{', '.join(map(_show, content))}]" if isinstance(content, list) else ascii(content)


async def _run_one(call: Call, capabilities: list[Sluicegate]) -> CallResult:
    got, read = list[str](), list[str]()

    def tool(value: Any) -> Any:
        got.append(ascii(value))
        if call.fails:
            raise ModelRetry(call.output)
        if call.attachment is None:
            return call.output
        return [call.output, BinaryContent(call.attachment[1], media_type=call.attachment[0])]

    def answer(messages: Any, _: Any) -> ModelResponse:
        if len(messages) == 1:
            return ModelResponse([ToolCallPart(call.tool, {"value": call.argument})])
        read.extend(f"{part.outcome} {_show(part.content)}" for part in messages[-1].parts)
        return ModelResponse([TextPart("done")])

    try:
        await Agent(FunctionModel(answer), tools=[Tool(tool, name=call.tool)], capabilities=capabilities).run("go")
    except Exception as error:  # noqa: BLE001
        read = read or [type(error).__name__]
    return CallResult(next(iter(got), None), "\n".join(read))
