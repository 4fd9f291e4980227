"""The OpenAI Agents SDK with a scripted model."""

from __future__ import annotations

import asyncio
import secrets
from typing import Any

from agents import (
    Agent,
    FunctionTool,
    Model,
    ModelResponse,
    Runner,
    RunState,
    Usage,
    function_tool,
    set_tracing_disabled,
)
from agents.testing import ScriptedModel, assistant_message, function_call

from sluicegate.adapters.openai_agents import Sluicegate
from tests.support.adapters.scripted_run import Run

set_tracing_disabled(True)


class Scripted(Model):
    """See `Run`."""

    def __init__(self, run: Run) -> None:
        self.run = run

    async def get_response(self, *_: Any, **given: Any) -> ModelResponse:
        read = [item["output"] for item in given["input"] if item.get("type") == "function_call_output"]
        call = function_call("pay", self.run.arguments, call_id=secrets.token_hex(8))
        return ModelResponse([call if len(read) < self.run.turns else assistant_message(read[-1])], Usage(), None)

    def stream_response(self, *_: Any, **__: Any) -> Any:
        raise NotImplementedError


class Caller(Model):
    """It calls one tool with this text as its arguments. Then it adds what it reads to ``read``, and repeats it."""

    def __init__(self, tool: str, arguments: str = "{}", **call: Any) -> None:
        self.tool, self.arguments, self.call, self.read = tool, arguments, call, list[Any]()

    def _answer(self, items: Any) -> Any:
        own = {item["call_id"] for item in items if item.get("name") == self.tool}
        if outputs := [item["output"] for item in items if "output" in item and item["call_id"] in own]:
            self.read += outputs
            return assistant_message(ascii(outputs[-1])[:500].strip("'"))
        return function_call(self.tool, self.arguments, call_id=secrets.token_hex(8), **self.call)

    async def get_response(self, *_: Any, **given: Any) -> ModelResponse:
        return ModelResponse([self._answer(given["input"])], Usage(), None)

    def stream_response(self, *given: Any, **options: Any) -> Any:
        return ScriptedModel([[self._answer(given[1])]]).stream_response(*given, **options)


class OpenAIRun(Run):
    """It keeps its `RunState` as text."""

    def model(self) -> Scripted:
        return Scripted(self)

    def parts(self) -> tuple[Sluicegate, Agent[Any], Any]:
        gate = Sluicegate("none", topics={"pay": self.topic}, **self.options)
        self.add_lookup(gate)
        given: Any = self.tool
        tool = given if isinstance(given, FunctionTool) else function_tool(given)
        agent = gate.gated(Agent[Any]("helper", model=self.model(), tools=[tool]))
        return gate, agent, self.saved and asyncio.run(RunState.from_string(agent, self.saved))

    def go(self, wait_sec: float = 10) -> str | None:
        gate, agent, state = self.parts()
        given = asyncio.run(gate.aresume(state, wait_sec=wait_sec)) if state else "go"
        result = asyncio.run(Runner.run(agent, given))
        self.saved = result.to_state().to_string()
        return None if result.interruptions else str(result.final_output)

    def close(self) -> None:
        gate, _, state = self.parts()
        gate.withdraw(state)
