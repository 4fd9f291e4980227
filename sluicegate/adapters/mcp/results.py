"""Convert an MCP server's response for review, and a finished job to the answer that the client receives. Pure.

A result that passes review arrives as the server sent it. A changed result needs some repairs:

- Servers repeat `structuredContent` as JSON text. If review removes a field from the structure, that text would still
  contain it, so the text is generated again.
- Clients reject a picture whose base64 was redacted, so the picture becomes a text block.
- Clients discard a result that no longer fits the tool's `outputSchema`. Such a result becomes an error result, with a
  sentence that the call has succeeded and must not be repeated.
"""

from __future__ import annotations

import json
import re
from dataclasses import replace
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
    """Marks the server's own `structuredContent`. If review changes it, we get a plain dictionary back instead."""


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


def to_answer(status: Status) -> Message:
    """Build the answer for a job that has ended."""
    notes: tuple[str, ...] = (status.notice,) if status.notice else ()
    output, status = status.output, replace(status, notice=None)
    if status.review in ("redacted", "incomplete"):  # tell the model, or it may write the marks back into a file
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
    """Return a reviewed answer in a form that a client accepts from a tool with this `outputSchema`.

    If the structured content may no longer fit, the answer becomes an error result, because that needs no structured
    content. The result then has the content as text, and a sentence that explains why it is marked as an error.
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
    mark = re.search(r"\[.*?\]", encoded) if isinstance(encoded, str) else None  # base64 has no brackets
    if mark:
        return _make_text_blocks(mark[0])[0]
    return block


def _replace_copies(blocks: list[Any], structured: Any) -> list[Any]:
    """Regenerate the text copy of structured content, because review removes fields only from the structure."""
    if isinstance(structured, _Unchanged):
        return blocks
    values = get_object(structured).values()  # a text equal to a value, such as a file's content, is no copy
    texts = [get_object(block).get("text") for block in blocks]
    copy_indices = [index for index, text in enumerate(texts) if _HAS_OBJECT.match(str(text)) and text not in values]
    if not copy_indices:
        return blocks
    # Servers wrap a value that is not an object in `{"result": ...}`. For a list, they write one text block per item.
    # So the first copy gets the whole unwrapped value, and the other copies are dropped.
    document = structured["result"] if list(get_object(structured)) == ["result"] else structured
    first_index = copy_indices[0]
    new_copy = blocks[first_index] | {"text": json.dumps(document, ensure_ascii=False)}
    dropped = set(copy_indices[1:])
    return [new_copy if index == first_index else block for index, block in enumerate(blocks) if index not in dropped]
