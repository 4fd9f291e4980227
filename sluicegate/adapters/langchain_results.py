"""Convert LangChain's results and errors to documents for output review, and rebuild them from reviewed documents.

A *document* is plain data that names the class of each framework object under the key `langchain_type`:

    Document(page_content="hello")    becomes    {"langchain_type": "Document", "page_content": "hello"}

`rebuild` needs only the document, so it also works in another process that resumes the run from the log. If a tool's
own dictionary has that key, `describe` wraps it, so that data cannot be rebuilt as a `Command` that steers the graph.
"""

from __future__ import annotations

import builtins
import dataclasses
import re
from contextlib import suppress
from typing import Any, Final

from langchain_core.documents import Document
from langchain_core.messages import AIMessage, ChatMessage, HumanMessage, RemoveMessage, SystemMessage, ToolMessage
from langchain_core.tools import ToolException
from langchain_core.tools.base import _format_output
from langgraph.errors import GraphBubbleUp, ParentCommand
from langgraph.prebuilt.tool_node import msg_content_output
from langgraph.types import Command, Overwrite, Send

KIND: Final = "langchain_type"
"""The key by which a document names the class that it describes."""
_MODELS: Final = (ToolMessage, AIMessage, HumanMessage, SystemMessage, ChatMessage, RemoveMessage, Document)
_CLASSES: Final[dict[str, Any]] = {kind.__name__: kind for kind in (*_MODELS, Command, Send, Overwrite, ParentCommand)}
_MARK: Final = re.compile(r"\[REDACTED[^\]]*\]")
_SOURCES: Final = ("base64", "data", "url", "image_url", "source", "file", "file_data")


def get_kind(document: Any) -> Any:
    """Return the name of the class that a document describes; None for a tool's own value."""
    return document.get(KIND) if isinstance(document, dict) else None


def describe(value: Any) -> Any:
    """Return the value with a document in place of each of the framework's objects."""
    name = next((name for name, kind in _CLASSES.items() if isinstance(value, kind)), None)
    if isinstance(value, _MODELS):
        fields = {key: part for key, part in value if key != "type" and (key.endswith("content") or _is_set(part))}
        if isinstance(value, ToolMessage) and str(value.id).startswith("lc_"):  # LangChain generates a new id
            del fields["id"]
    elif isinstance(value, Send):
        fields = {"node": value.node, "arg": value.arg}
    elif isinstance(value, ParentCommand):
        fields = {"command": value.args[0]}
    elif name:
        fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.init}
    elif isinstance(value, BaseException):
        return {KIND: "error", "type": type(value).__name__, "message": str(value), "details": _list_details(value)}
    elif isinstance(value, dict):
        fields = {key: describe(part) for key, part in value.items()}
        return {KIND: "dict", "items": fields} if KIND in value else fields  # data must not pose as a command
    else:
        return type(value)(map(describe, value)) if type(value) in (list, tuple) else value
    return {KIND: name} | {key: describe(part) for key, part in fields.items()}


def _is_set(field: Any) -> bool:
    """Whether a field is neither None nor empty. An artifact may be a data frame, which has no truth value."""
    return bool(field) if isinstance(field, str | list | dict) else field is not None


def _list_details(error: BaseException | None) -> list[str]:
    """Return the texts that a traceback or an error handler shows besides the message."""
    chain = []
    while error is not None and error not in chain:
        chain.append(error)
        error = error.__cause__ or error.__context__
    errors = [cause for cause in chain if not isinstance(cause, GraphBubbleUp)]
    texts = [text for cause in errors for text in (str(cause), repr(cause), *getattr(cause, "__notes__", ()))]
    return texts[1:]


def rebuild(document: Any, raised: object = None) -> Any:
    """Reverse `describe` for a reviewed document. An error gets the class of ``raised``, if that is an exception."""
    if not isinstance(document, dict):
        return type(document)(map(rebuild, document)) if type(document) in (list, tuple) else document
    name = get_kind(document)
    if name == "error":
        return _rebuild_error(document["type"], document["message"], raised)
    items = document["items"] if name == "dict" else document
    fields = {key: rebuild(part) for key, part in items.items() if key != KIND or name == "dict"}
    if name == "ToolMessage":
        fields["content"] = format_content(fields["content"])
    return _CLASSES[name](**fields) if name in _CLASSES else fields


def _rebuild_error(name: str, message: str, raised: object) -> Exception:
    """Rebuild an error without the attributes and causes of the original, which hold unreviewed text."""
    error_class: Any = type(raised) if isinstance(raised, Exception) else getattr(builtins, name, ToolException)
    with suppress(Exception):  # the class may need its attributes to make its text
        error = error_class.__new__(error_class)
        error.args = (message,)
        if isinstance(error, Exception) and str(error) in (message, repr(message)) and repr(error):
            return error
    return ToolException(f"{name}: {message}")


def add_notice(outcome: Any, notice: str | None) -> Any:
    """Return a tool's outcome with a notice for the model at the end of each `ToolMessage` in it."""
    if notice is None:
        return outcome
    if isinstance(outcome, ToolMessage):
        text = outcome.content
        content = f"{text}\n{notice}" if isinstance(text, str) else [*text, {"type": "text", "text": notice}]
        return outcome.model_copy(update={"content": content})
    if isinstance(outcome, Command) and isinstance(outcome.update, dict):
        update = {key: add_notice(part, notice) for key, part in outcome.update.items()}
        return dataclasses.replace(outcome, update=update)
    if isinstance(outcome, Exception) and not isinstance(outcome, GraphBubbleUp):
        outcome.add_note(notice)  # the program's error handler decides what the model reads
    return [add_notice(part, notice) for part in outcome] if type(outcome) is list else outcome


def format_content(content: Any) -> Any:
    """Format reviewed content as LangChain gives it to a model. A picture or file that lost its data becomes text."""
    if isinstance(content, list):
        content = [_replace_redacted_media(block) for block in content]
    return msg_content_output(_format_output(content, None, "", "", "success").content)  # type: ignore[union-attr]


def _replace_redacted_media(block: Any) -> Any:
    """Return a text block with the redaction mark if review has removed a block's data, and otherwise the block."""
    mark = _find_redaction_mark(block) if isinstance(block, dict) else None
    return {"type": "text", "text": mark} if mark else block


def _find_redaction_mark(block: dict[str, Any]) -> str | None:
    if block.get("type") not in ("image", "image_url", "file", "document", "audio", "video"):
        return None
    mark = _MARK.search(str([block.get(key) for key in _SOURCES]))
    return mark and mark[0]
