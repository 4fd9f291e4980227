"""Convert the status of a job to what the client gets: the `result` or the `error` of a response. Pure."""

from __future__ import annotations

import json
import re
from typing import Any, Final

from sluicegate.adapters.client import Failed, Status
from sluicegate.adapters.mcp.messages import Message, get_object
from sluicegate.adapters.mcp.output_schemas import fits_after_review

STRUCTURED: Final = "structuredContent"
NO_LONGER_FITS: Final = (
    "This call has succeeded; do not repeat it. It is marked as an error only because its reviewed result no longer "
    "fits the tool's output schema."
)
_HAS_OBJECT: Final = re.compile(r"""[^{]{0,200}\{\s*["']""")
"""The start of a text that a server has made from an object, perhaps after a few words."""


class _Unchanged(dict[str, Any]):
    """The server's own `structuredContent`. If review changes it, a plain dictionary comes back."""


def to_output(response: Message) -> Message:
    """Return the part of the server's response that is reviewed. Raises Failed."""
    if "result" not in response:
        raise Failed({"error": response.get("error")})
    result = get_object(response, "result")
    if isinstance(result.get(STRUCTURED), dict):
        result[STRUCTURED] = _Unchanged(result[STRUCTURED])
    if result.get("isError"):
        raise Failed(result)
    return result


def _make_text_blocks(*texts: str) -> list[Message]:
    return [{"type": "text", "text": text} for text in texts]


def make_error_result(text: str) -> Message:
    """Build an error result. A call that still waits is an error too, so that no program mistakes it for done."""
    return {"result": {"content": _make_text_blocks(text), "isError": True}}


def to_answer(status: Status, *notes: str) -> Message:
    """Build the answer for a job that has ended, with ``notes`` for the model."""
    output = status.output
    if status.review in ("redacted", "incomplete"):  # else the model may write the marks back into a file
        notes += (status.message,)
    if status.run_by != "agent" or not isinstance(output, dict):
        output = {"content": _make_text_blocks(status.text)}
    elif not status.ok and not output.keys() & {"content", "isError"}:
        error = get_object(output, "error")
        if isinstance(error.get("code"), int):  # the server's own error, because ours have no code
            return {"error": error | {"message": " ".join([str(error.get("message", "")), *notes])}}
        output = {"content": _make_text_blocks(status.text)}
    if notes or not status.permitted_here:
        content = output.get("content")
        blocks = [_replace_broken_media(block) for block in content] if isinstance(content, list) else []
        if status.review != "passed" and isinstance(output.get(STRUCTURED), dict | list):
            blocks = _replace_copies(blocks, output[STRUCTURED])
        output = output | {"content": [*blocks, *_make_text_blocks(*notes)]}
    return {"result": output if status.ok else output | {"isError": True}}


def fit_to_schema(answer: Message, original_shape: str | None, schema: Message) -> Message:
    """Return an answer that review has changed in a form that a client accepts from a tool with this `outputSchema`.

    If the structured content may no longer fit, it becomes an error result, which needs none, and says why.
    """
    result = get_object(answer, "result")
    structured = result.get(STRUCTURED)
    if not result or isinstance(structured, _Unchanged) or fits_after_review(structured, original_shape, schema):
        return answer
    blocks = list(result.get("content") or ())
    if structured is not None and not any(_HAS_OBJECT.match(str(get_object(block).get("text"))) for block in blocks):
        blocks += _make_text_blocks(json.dumps(structured, ensure_ascii=False))
    if not result.get("isError"):
        blocks += _make_text_blocks(NO_LONGER_FITS)
    return {"result": {key: result[key] for key in result if key != STRUCTURED} | {"content": blocks, "isError": True}}


def _replace_broken_media(block: Any) -> Any:
    """Replace a block whose base64 is missing, redacted or summarized with text; clients would reject the result."""
    is_media = get_object(block).get("type") in ("image", "audio")
    encoded = block.get("data", "[REDACTED]") if is_media else get_object(block, "resource").get("blob")
    if isinstance(encoded, str) and (mark := re.search(r"\[.*?\]", encoded)):
        return _make_text_blocks(mark[0])[0]
    return block


def _replace_copies(blocks: list[Any], structured: Any) -> list[Any]:
    """Regenerate the text copy of structured content, because review removes fields only from the structure."""
    if isinstance(structured, _Unchanged):
        return blocks
    values = get_object(structured).values()  # a text equal to a value, such as a file's content, is no copy
    texts = [get_object(block).get("text") for block in blocks]
    copies = [at for at, text in enumerate(texts) if _HAS_OBJECT.match(str(text)) and text not in values]
    if not copies:
        return blocks
    # Servers wrap what is not an object, and write a text for each item of a list.
    document = structured["result"] if list(get_object(structured)) == ["result"] else structured
    copy, dropped = blocks[copies[0]] | {"text": json.dumps(document, ensure_ascii=False)}, set(copies[1:])
    return [copy if at == copies[0] else block for at, block in enumerate(blocks) if at not in dropped]
