"""Encode an agent's payload or a handler's result as JSON that `parse_strict` will accept.

    >>> to_json_bytes({"amount": 45, "tags": ["vip"]})
    b'{"amount":45,"tags":["vip"]}'

If a value cannot be encoded, the error says where it is:

    >>> to_json_bytes({"order": {"tags": {"vip"}}})
    Traceback (most recent call last):
    sluicegate.schemas.errors.BadPayload: not JSON at `$.order.tags` ...
"""

from __future__ import annotations

import json
from typing import Any

from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.payload import DEPTH_MAX, parse_strict


def to_json_bytes(value: Any) -> bytes:
    """Encode a value as compact JSON, keeping the order of its keys. Bytes are only validated.

    Raises BadPayload, with the JSON path, for a value that is not valid JSON.
    """
    try:
        content = value if isinstance(value, bytes) else _dump(value)
    except (TypeError, ValueError, RecursionError) as error:
        advice = "use dictionaries, lists, strings, numbers, booleans and None"
        raise BadPayload(f"not JSON at `{_find_invalid_path(value)}` ({error}); {advice}") from None
    parse_strict(content)
    return content


def _dump(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def _find_invalid_path(value: Any) -> str:
    """Return the path of the first value that cannot be encoded, by descending into the part that fails."""
    path = "$"
    for _ in range(DEPTH_MAX):
        if not isinstance(value, dict | list):
            break
        parts = value.items() if isinstance(value, dict) else enumerate(value)
        faulty = next((part for part in parts if not _is_json(part[1])), None)
        if faulty is None:
            break
        step, value = faulty
        path += f"[{step}]" if isinstance(step, int) else f".{ascii(step).strip(chr(39))[:40]}"
    return path[:200]


def _is_json(value: Any) -> bool:
    try:
        _dump(value)
    except (TypeError, ValueError, RecursionError):
        return False
    return True
