"""A chat model that makes the calls of a script, so that the example needs no API key and always goes the same way."""

from __future__ import annotations

from typing import Any, Self

from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage, BaseMessage, ToolMessage
from langchain_core.outputs import ChatGeneration, ChatResult


class ScriptedModel(BaseChatModel):
    """Makes one round of tool calls after another, and then repeats the last results as its answer."""

    rounds: list[list[tuple[str, dict[str, Any]]]]
    """The calls of each round, as the tool's name and its arguments. The calls of one round run at the same time."""

    @property
    def _llm_type(self) -> str:
        return "scripted"

    def bind_tools(self, *_: Any, **__: Any) -> Self:
        return self

    def _generate(self, messages: list[BaseMessage], *_: Any, **__: Any) -> ChatResult:
        number = sum(isinstance(message, AIMessage) for message in messages)
        if number < len(self.rounds):
            calls = [
                {"id": f"call-{number}-{index}", "name": tool, "args": arguments}
                for index, (tool, arguments) in enumerate(self.rounds[number])
            ]
            answer = AIMessage("", tool_calls=calls)
        else:
            results = [message.text for message in messages if isinstance(message, ToolMessage)]
            answer = AIMessage(" ".join(results[-len(self.rounds[-1]) :]))
        return ChatResult(generations=[ChatGeneration(message=answer)])
