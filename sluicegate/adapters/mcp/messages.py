r"""Parse, check and build the JSON-RPC messages of MCP.

The proxy never forwards the bytes that it has received. It parses each message and serializes it again, so that the
other side cannot read the message differently than the proxy did. For example, a lenient server could take `Method` for
`method`, and run a tool that the gate never saw:

    >>> message = parse_json('{"id": 1, "method": "ping", "Method": "tools/call"}')
    >>> encode_line(sanitize_message(message))
    b'{"jsonrpc":"2.0","id":1,"method":"ping"}\n'
"""

from __future__ import annotations

import hashlib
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
_NEEDS_ESCAPE: Final = re.compile(r"[\x85\u2028\u2029\ud800-\udfff]")
"""Unicode's other line breaks, and halves of surrogate pairs, which UTF-8 cannot hold."""
_STRING_OR_INFINITY: Final = re.compile(r'("(?>[^"\\]++|\\.)*+")|Infinity')


def parse_json(text: str | bytes) -> Any:
    """Parse JSON; return None if it is invalid. NaN is accepted, and of duplicate keys only the last remains."""
    try:
        return json.loads(text if isinstance(text, str) else text.decode("utf-8-sig", errors="replace"))
    except (ValueError, RecursionError):
        return None


def encode_line(value: Any) -> bytes:
    """Encode a value as one line of JSON in UTF-8, in which no reader can find another line break."""
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False)  # clients limit the size of a line
    text = _NEEDS_ESCAPE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)
    # A number such as 1e999 is parsed as infinity, which Python writes as `Infinity`. That is not valid JSON.
    if "Infinity" in text:
        text = _STRING_OR_INFINITY.sub(lambda match: match[1] or "1e999", text)
    return text.encode() + b"\n"


def is_id(value: Any) -> bool:
    """Whether a value can be the id of a request."""
    return type(value) in (int, str)


def sanitize_message(value: Any) -> Message | None:
    """Return a message with only the standard keys, or None if invalid. Some parsers take `Method` for `method`."""
    if not isinstance(value, dict) or not is_id(value.get("id", 0)):
        return None
    if isinstance(value.get("method"), str) and isinstance(value.get("params"), dict | None):
        keys = ["id", "method", "params"]
    elif "method" not in value and "id" in value:
        keys = ["id", "error" if value.get("error") else "result"]
    else:
        return None
    return {"jsonrpc": "2.0"} | {key: value[key] for key in keys if value.get(key) is not None}


def get_object(value: Any, *keys: str) -> Message:
    """Return the object at a path of keys; an empty one if there is none."""
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


def make_notification(method: str, **params: Any) -> Message:
    """Build a notification. With an `id` added it is a request."""
    return {"jsonrpc": "2.0", "method": method, "params": params}


def make_result(request: Message, result: Message) -> Message:
    """Build a response with a result, in the protocol revision of the request."""
    kind = {"resultType": "complete"} if VERSION in get_object(request, "params", "_meta") else {}
    return {"jsonrpc": "2.0", "id": request["id"], "result": kind | result}


def make_error(request: Message, code: int, text: str) -> Message:
    """Build a response with an error."""
    return {"jsonrpc": "2.0", "id": request.get("id"), "error": {"code": code, "message": text}}


def extract_tools(response: Message) -> list[Message]:
    """Return the tools that have a name in a response to `tools/list`."""
    tools = get_object(response, "result").get("tools")
    if not isinstance(tools, list):
        return []
    return [tool for tool in tools if isinstance(get_object(tool).get("name"), str)]


def hash_json(*parts: Any) -> str:
    """Return 32 hex digits that are equal for equal JSON. The order of keys matters."""
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:32]
