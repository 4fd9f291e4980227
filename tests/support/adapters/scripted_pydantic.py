"""Pydantic AI with a scripted model, which gives all its calls the same id."""

from __future__ import annotations

import asyncio
from typing import Any

from pydantic_ai import Agent, DeferredToolRequests, ModelMessagesTypeAdapter, ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel

from sluicegate.adapters.pydantic_ai import Sluicegate
from tests.support.adapters.scripted_run import Run


class PydanticRun(Run):
    """It keeps its messages as JSON."""

    def model(self) -> FunctionModel:
        def answer(messages: Any, _: Any) -> ModelResponse:
            read = [
                str(part.content) for message in messages for part in message.parts if part.part_kind == "tool-return"
            ]
            call = ToolCallPart("pay", self.arguments, "call_0")
            return ModelResponse([call if len(read) < self.turns else TextPart(read[-1])])

        return FunctionModel(answer)

    def go(self, wait_sec: float = 10) -> str | None:
        gate = Sluicegate("none", topics={"pay": self.topic}, **self.options)
        self.add_lookup(gate)
        agent: Any = Agent(
            self.model(), tools=[self.tool], capabilities=[gate], output_type=[str, DeferredToolRequests]
        )
        if self.saved:
            history = ModelMessagesTypeAdapter.validate_json(self.saved[0])
            results = gate.resume(self.saved[1], wait_sec=wait_sec)
            result = asyncio.run(agent.run(message_history=history, deferred_tool_results=results))
        else:
            result = asyncio.run(agent.run("go"))
        self.saved = result.all_messages_json(), result.output
        return result.output if isinstance(result.output, str) else None

    def close(self) -> None:
        Sluicegate("none").withdraw(self.saved[1])
