"""From the status of a job to what the client gets: the `result` or the `error` of a response. Pure."""

from __future__ import annotations

import json
import re
from typing import Any, Final

from sluicegate.adapters.client import Failed, Status
from sluicegate.adapters.mcp.messages import Message, part

STRUCTURED: Final = "structuredContent"
_HAS_OBJECT: Final = re.compile(r"""[^{]{0,200}\{\s*["']""")
"""The start of a text that a server has made from an object, perhaps after a few words."""


class _Unchanged(dict[str, Any]):
    """The server's own `structuredContent`. If review changes it, a plain dictionary comes back."""


def to_output(response: Message) -> Message:
    """What review gets of the server's response. Raises Failed."""
    if "result" not in response:
        raise Failed({"error": response.get("error")})
    result = part(response, "result")
    if isinstance(result.get(STRUCTURED), dict):
        result[STRUCTURED] = _Unchanged(result[STRUCTURED])
    if result.get("isError"):
        raise Failed(result)
    return result


def _texts(*texts: str) -> list[Message]:
    return [{"type": "text", "text": text} for text in texts]


def no_result(text: str) -> Message:
    """Also a call that waits is an error, so that no program takes it for done."""
    return {"result": {"content": _texts(text), "isError": True}}


def to_answer(status: Status, *notes: str) -> Message:
    """The answer about a job that has ended, with ``notes`` for the model."""
    output = status.output
    if status.review in ("redacted", "incomplete"):  # else the model may write the marks back into a file
        notes += (status.message,)
    if status.run_by != "agent" or not isinstance(output, dict):
        output = {"content": _texts(status.text)}
    elif not status.ok and not output.keys() & {"content", "isError"}:
        error = part(output, "error")
        if isinstance(error.get("code"), int):  # the server's own, for ours have no code
            return {"error": error | {"message": " ".join([str(error.get("message", "")), *notes])}}
        output = {"content": _texts(status.text)}
    if notes or not status.permitted_here:
        content = output.get("content")
        blocks = [_usable(block) for block in content] if isinstance(content, list) else []
        if status.review != "passed" and isinstance(output.get(STRUCTURED), dict | list):
            blocks = _replace_copies(blocks, output[STRUCTURED])
        output = output | {"content": [*blocks, *_texts(*notes)]}
    return {"result": output if status.ok else output | {"isError": True}}


def _usable(block: Any) -> Any:
    """Clients reject a whole result if base64 in it is missing, or is a mark or the log's summary."""
    is_media = part(block).get("type") in ("image", "audio")
    encoded = block.get("data", "[REDACTED]") if is_media else part(block, "resource").get("blob")
    if isinstance(encoded, str) and (mark := re.search(r"\[.*?\]", encoded)):
        return _texts(mark[0])[0]
    return block


def _replace_copies(blocks: list[Any], structured: Any) -> list[Any]:
    """Review removes fields from a document, but not from its copy in a text. So the copy is made anew."""
    if isinstance(structured, _Unchanged):
        return blocks
    values = part(structured).values()  # such a text is the content of a file, say, and keeps its form
    texts = [part(block).get("text") for block in blocks]
    copies = [at for at, text in enumerate(texts) if _HAS_OBJECT.match(str(text)) and text not in values]
    if not copies:
        return blocks
    # Servers wrap what is not an object, and write a text for each item of a list.
    document = structured["result"] if list(part(structured)) == ["result"] else structured
    copy, dropped = blocks[copies[0]] | {"text": json.dumps(document, ensure_ascii=False)}, set(copies[1:])
    return [copy if at == copies[0] else block for at, block in enumerate(blocks) if at not in dropped]
