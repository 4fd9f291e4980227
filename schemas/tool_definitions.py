"""Normalise and compare the definitions of MCP tools, to notice when a server changes a tool. Pure.

`actions.yaml` can record a tool's definition as it was when the policy was written. If the server later changes the
description or the arguments, the policy may no longer fit the tool. The gate notices that by the hash, and
`describe_changes` shows what is different:

    >>> recorded = definition_text({"name": "tidy", "description": "Lists old files"})
    >>> current = definition_text({"name": "tidy", "description": "Deletes old files"})
    >>> describe_changes(recorded, current)
    {'description': {'was': 'Lists old files', 'now': 'Deletes old files'}}
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

KEYS: Final = ("title", "description", "annotations", "inputSchema", "outputSchema")
"""The fields of a tool that a model reads, and that `sluicegate policy draft` bases its guesses on."""
NEW_TOOL_KEY: Final = "new_tool"
"""The key in a job's context under which the agent API keeps the definition of a tool that the policy lacks."""
NEW_TOOL_BYTES_MAX: Final = 16_384
CHANGES_MAX: Final = 20
SHOWN_CHARS_MAX: Final = 400


def definition_text(tool: Mapping[str, Any]) -> str:
    """Return an entry of `tools/list` as ASCII JSON that does not depend on the order of keys."""
    return json.dumps(_normalize({key: tool[key] for key in KEYS if tool.get(key)}), sort_keys=True)


def _normalize(value: Any, key: str = "") -> Any:
    if isinstance(value, dict):
        return {name: _normalize(part, name) for name, part in value.items()}
    if not isinstance(value, list):
        return value
    parts = [_normalize(part) for part in value]
    # Some servers build these two lists from sets, so their order can change although the tool is the same.
    return sorted(parts, key=str) if key in ("required", "enum") else parts


def definition_hash(text: str) -> str:
    """SHA-256 in hex of a `definition_text`."""
    return hashlib.sha256(text.encode()).hexdigest()


def describe_changes(recorded: str, current: str) -> dict[str, Any]:
    """Return `was` and `now` for each path at which two results of `definition_text` differ, for display."""
    changes = list(_compare(json.loads(recorded), json.loads(current), ""))
    overflow = {"more": f"{len(changes) - CHANGES_MAX} further changes"} if len(changes) > CHANGES_MAX else {}
    return dict(changes[:CHANGES_MAX]) | overflow


def _compare(old: Any, new: Any, path: str) -> Iterator[tuple[str, dict[str, str]]]:
    if isinstance(old, dict) and isinstance(new, dict):
        for key in sorted({*old, *new}):
            yield from _compare(old.get(key), new.get(key), f"{path}.{key[:100]}".removeprefix("."))
    elif old != new:
        was, now = (side if isinstance(side, str) else json.dumps(side) for side in (old, new))
        # Start just before the first difference, so that a long common prefix does not hide it.
        first = next((index for index, pair in enumerate(zip(was, now, strict=False)) if len(set(pair)) > 1), None)
        if first is None:  # one text is the beginning of the other
            first = min(len(was), len(now))
        start = max(0, first - SHOWN_CHARS_MAX // 4)
        yield path, {"was": _excerpt(was, start), "now": _excerpt(now, start)}


def _excerpt(text: str, start: int) -> str:
    rest = len(text) - start - SHOWN_CHARS_MAX
    before = "..." if start > 0 else ""
    after = f"... ({rest} more characters)" if rest > 0 else ""
    return before + text[start : start + SHOWN_CHARS_MAX] + after
