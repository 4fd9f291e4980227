"""JSON-RPC messages. Each is parsed and written anew, so the other side cannot read it differently than we did."""

from __future__ import annotations

import json
import re
from typing import Any, Final

Message = dict[str, Any]

MESSAGE_BYTES_MAX: Final = 256 << 20
NOT_JSON, INVALID, NO_METHOD, BAD_PARAMS, INTERNAL = -32700, -32600, -32601, -32602, -32603
PROTOCOL: Final = "io.modelcontextprotocol/"
VERSION: Final = f"{PROTOCOL}protocolVersion"
"""From revision 2026-07-28 on there is no `initialize`, and each request has this and the next key in `_meta`."""
CAPABILITIES: Final = f"{PROTOCOL}clientCapabilities"
_STRING_OR_INFINITY: Final = re.compile(r'("(?:[^"\\]++|\\.)*+")|Infinity')


def parsed(text: str | bytes) -> Any:
    """The value of a text; None if it is not JSON. NaN passes, and of duplicate keys only the last remains."""
    try:
        return json.loads(text if isinstance(text, str) else text.decode("utf-8-sig", errors="replace"))
    except (ValueError, RecursionError):
        return None


def line_of(value: Any) -> bytes:
    """JSON in ASCII, in which no reader finds another end of line."""
    text = json.dumps(value, separators=(",", ":"))
    if "Infinity" in text:  # it may have come as a very large number, which every reader takes
        text = _STRING_OR_INFINITY.sub(lambda found: found[1] or "1e999", text)
    return text.encode() + b"\n"


def is_id(value: Any) -> bool:
    """Whether a value can be the id of a request."""
    return type(value) in (int, str)


def checked(value: Any) -> Message | None:
    """A request, notification or response with only its own keys, or None. Some parsers take `Method` for `method`."""
    if not isinstance(value, dict) or not is_id(value.get("id", 0)):
        return None
    if isinstance(value.get("method"), str) and isinstance(value.get("params"), dict | None):
        keys = ["id", "method", "params"]
    elif "method" not in value and "id" in value:
        keys = ["id", "error" if value.get("error") else "result"]
    else:
        return None
    return {"jsonrpc": "2.0"} | {key: value[key] for key in keys if value.get(key) is not None}


def part(value: Any, *keys: str) -> Message:
    """The object at a path of keys; an empty one if there is none."""
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


def notice(method: str, **params: Any) -> Message:
    """A notification. With an `id` it is a request."""
    return {"jsonrpc": "2.0", "method": method, "params": params}


def success(request: Message, result: Message) -> Message:
    """The response with a result, in the revision of the request."""
    kind = {"resultType": "complete"} if VERSION in part(request, "params", "_meta") else {}
    return {"jsonrpc": "2.0", "id": request["id"], "result": kind | result}


def failure(request: Message, code: int, text: str) -> Message:
    """The response with an error."""
    return {"jsonrpc": "2.0", "id": request.get("id"), "error": {"code": code, "message": text}}


def tools_in(response: Message) -> list[Message]:
    """The tools with a name in a response to `tools/list`."""
    tools = part(response, "result").get("tools")
    return [each for each in tools if isinstance(part(each).get("name"), str)] if isinstance(tools, list) else []
