"""LangChain with a scripted model, which gives all its calls the same id."""

from __future__ import annotations

import asyncio
import inspect
from typing import Any

from langchain.agents import create_agent
from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage
from langchain_core.outputs import ChatGeneration, ChatResult
from langgraph.checkpoint.memory import InMemorySaver

from sluicegate.adapters.langchain import Sluicegate
from tests.support.adapters.scripted_run import Run


class Scripted(BaseChatModel):
    """See `Run`."""

    arguments: dict[str, Any]
    turns: int

    @property
    def _llm_type(self) -> str:
        return "scripted"

    def bind_tools(self, *_: Any, **__: Any) -> Any:
        return self

    def _generate(self, messages: Any, *_: Any, **__: Any) -> ChatResult:
        read = [str(message.content) for message in messages if message.type == "tool"]
        call = AIMessage("", tool_calls=[{"name": "pay", "args": self.arguments, "id": "call_0"}])
        return ChatResult(generations=[ChatGeneration(message=call if len(read) < self.turns else AIMessage(read[-1]))])


class LangChainRun(Run):
    """It uses asyncio if the tool does."""

    def model(self) -> Scripted:
        return Scripted(arguments=self.arguments, turns=self.turns)

    def go(self, wait_sec: float = 10) -> str | None:
        gate = Sluicegate("none", topics={"pay": self.topic}, **self.options)
        self.add_lookup(gate)
        saver, parked = self.saved or (InMemorySaver(), None)
        agent: Any = create_agent(self.model(), [self.tool], middleware=[gate], checkpointer=saver)
        command = gate.resume(parked, wait_sec=wait_sec) if parked else {"messages": "go"}
        config, waits = {"configurable": {"thread_id": "1"}}, inspect.iscoroutinefunction(self.tool)
        result = asyncio.run(agent.ainvoke(command, config)) if waits else agent.invoke(command, config)
        self.saved = saver, result.get("__interrupt__")
        return None if self.saved[1] else str(result["messages"][-1].text)

    def close(self) -> None:
        Sluicegate("none").withdraw(self.saved[1])
