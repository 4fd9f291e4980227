"""Find the user's message, the user, the model's reason and the agent's name in the LangGraph run of a tool call."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from langchain_core.messages import AIMessage, HumanMessage, ToolMessage

from sluicegate.adapters.background import (
    Background,
    Turn,
    describe_call,
    extract_text,
    get_background,
    get_field,
    join_conversation,
)


def find_background(config: Any, call_id: str | None, messages: Any, outer: Background | None) -> Background:
    """Return the background of a call. ``messages`` are those of its agent; None if they must be read from the run.

    ``outer`` stands in for the current background, which a thread of the tool's own may not have.
    """
    configurable, outer = config.get("configurable", {}), get_background() or outer
    step = configurable.get("checkpoint_ns")
    if outer is not None and step in (None, outer.step):
        return outer
    if messages is None:
        with suppress(Exception):  # a graph need not have messages
            messages = configurable["__pregel_read"]("messages")
    newest_first = messages[::-1] if isinstance(messages, list) else []
    # The input of a graph inside a graph may have been written by a model, even if no gated tool has started it.
    is_nested = "|" in (step or "")
    chat = [] if is_nested else [*filter(None, map(_to_turn, reversed(newest_first)))]
    asking = (
        message
        for message in newest_first
        if isinstance(message, AIMessage) and any(call["id"] == call_id for call in message.tool_calls)
    )
    background = describe_call(
        [_name_agent(config, outer)],
        message=next((text for by, text in reversed(chat) if by == "user"), ""),
        chat=chat,
        user=_find_user(configurable),
        reason=extract_text(get_field(next(asking, None), "content")),
        step=step,
        outer=outer,
    )
    return join_conversation(background, outer, _name_run(newest_first))


def _name_run(newest_first: list[Any]) -> str | None:
    """Name a run that has no thread by its prompt and its first answer, to both of which LangGraph gives random ids.

    One id would not do, because a program may pass the same message object to many runs.
    """
    answer = None
    for message in newest_first:
        if _is_from_user(message):
            return f"{message.id}/{answer.id}" if answer is not None and message.id and answer.id else None
        answer = message if isinstance(message, AIMessage) else answer
    return None


def _name_agent(config: Any, outer: Background | None) -> str:
    name = config.get("metadata", {}).get("lc_agent_name")
    is_inherited = outer is not None and name in outer.agents  # an agent without a name has that of its caller
    return str(name) if name and not is_inherited else "agent"


def _is_from_user(message: Any) -> bool:
    # Middleware marks what it writes in the user's role, such as a summary of the history.
    return isinstance(message, HumanMessage) and "lc_source" not in message.additional_kwargs


def _to_turn(message: Any) -> Turn | None:
    if _is_from_user(message):
        return "user", extract_text(message.content)
    if isinstance(message, AIMessage):
        return "agent", extract_text(message.content)
    return ("tool", "") if isinstance(message, ToolMessage) else None


def _find_user(configurable: Any) -> object:
    runtime = configurable.get("__pregel_runtime")
    logged_in = get_field(get_field(get_field(runtime, "server_info"), "user"), "identity")
    return logged_in or get_field(get_field(runtime, "context"), "user_id") or configurable.get("user_id")
