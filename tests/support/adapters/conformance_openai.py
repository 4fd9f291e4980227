"""The conformance driver of the OpenAI Agents SDK."""

from __future__ import annotations

import asyncio
import base64
import json
import re
from pathlib import Path
from typing import Any

from agents import Agent, Runner, ToolOutputFileContent, ToolOutputImage, ToolOutputText, function_tool

from sluicegate.adapters.openai_agents import Sluicegate
from tests.support.adapters.conformance import Call, CallResult, Gate, describe_content
from tests.support.adapters.scripted_openai import Caller


def run(calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    async def run_all() -> list[CallResult]:
        adapter = Sluicegate(gate.group, url=gate.url, token=gate.token) if gate else None
        return [await _run_one(call, adapter) for call in calls]

    return asyncio.run(run_all())


async def _run_one(call: Call, gate: Sluicegate | None) -> CallResult:
    got = []

    @function_tool(name_override=call.tool, strict_mode=False, failure_error_function=lambda _, error: str(error))
    def tool(value: Any) -> Any:
        got.append(ascii(value))
        if call.fails:
            raise LookupError(call.output)
        if call.attachment is None:
            return call.output
        url = f"data:{call.attachment[0]};base64,{base64.b64encode(call.attachment[1]).decode()}"
        is_image = url.startswith("data:image/")
        file = ToolOutputImage(image_url=url) if is_image else ToolOutputFileContent(file_data=url, filename="a.pdf")
        return [ToolOutputText(text=call.output), file]

    model = Caller(call.tool, json.dumps({"value": call.argument}))
    agent = Agent[Any]("helper", model=model, tools=[tool])
    try:
        await Runner.run(gate.gated(agent) if gate else agent, "go")
    except Exception as error:  # noqa: BLE001
        model.read.append(type(error).__name__)
    read = re.sub(r"(?<=;base64,)[\w+/=]+", lambda data: describe_content(base64.b64decode(data[0])), ascii(model.read))
    return CallResult(next(iter(got), None), read)
