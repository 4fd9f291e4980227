"""JSON values as bytes: the payloads of agents and the results of handlers."""

from __future__ import annotations

import json
from typing import Any

from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.payload import DEPTH_MAX, parse_strict


def json_bytes(value: Any) -> bytes:
    """Bytes as they are, anything else as compact JSON with its keys in their order.

    Raises BadPayload, with the place, for a value that is not valid JSON.
    """
    try:
        content = value if isinstance(value, bytes) else _dump(value)
    except (TypeError, ValueError, RecursionError) as error:
        advice = "use dictionaries, lists, strings, numbers, booleans and None"
        raise BadPayload(f"not JSON at `{_place_of_fault(value)}` ({error}); {advice}") from None
    parse_strict(content)
    return content


def _dump(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def _place_of_fault(value: Any) -> str:
    place = "$"
    for _ in range(DEPTH_MAX):
        parts = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
        if (faulty := next((part for part in parts if not _is_json(part[1])), None)) is None:
            break
        step, value = faulty
        place += f"[{step}]" if isinstance(step, int) else f".{ascii(step).strip(chr(39))[:40]}"
    return place[:200]


def _is_json(value: Any) -> bool:
    try:
        _dump(value)
    except (TypeError, ValueError, RecursionError):
        return False
    return True
