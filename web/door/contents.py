"""What an agent's own tool gets or returns, in the form that the log can hold, and back. Pure.

The log takes strict JSON of less than a megabyte. So a binary part becomes its summary, NaN becomes `[NaN]`, and half a
surrogate pair a character for private use. The door undoes this in its answer.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from sluicegate.clients.jobs.strict_json import json_bytes
from sluicegate.policies.output.binary import SUMMARY, summarize, summarize_binary
from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.redaction import REDACTED
from sluicegate.policies.parsing.places import strings_in

TEXT: Final = "text/plain"
_NUMBERS: Final = {"[NaN]": math.nan, "[Infinity]": math.inf, "[-Infinity]": -math.inf}
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_PRIVATE: Final = re.compile("[\U0010f800-\U0010ffff]")
_SHIFT: Final = 0x10F800 - 0xD800


class Loggable(NamedTuple):
    """A value as the log holds it. ``parts`` has the strings that were left out, by their summaries."""

    content: bytes
    parts: Mapping[str, str]


def _map(value: Any, convert: Callable[[Any], Any], convert_key: Callable[[str], str]) -> Any:
    if isinstance(value, dict):
        return {convert_key(key): _map(part, convert, convert_key) for key, part in value.items()}
    return [_map(part, convert, convert_key) for part in value] if isinstance(value, list) else convert(value)


def _hide_surrogates(text: str) -> str:
    return text if text.isascii() else _SURROGATE.sub(lambda half: chr(ord(half[0]) + _SHIFT), text)


def _show_surrogates(text: str) -> str:
    return text if text.isascii() else _PRIVATE.sub(lambda half: chr(ord(half[0]) - _SHIFT), text)


def make_loggable(value: Any, shorten: Callable[[str], str | None] = lambda _: None) -> Loggable:
    """``shorten`` gives the summary of a string that is to be left out. Raises BadPayload."""
    parts: dict[str, str] = {}

    def convert(leaf: Any) -> Any:
        if isinstance(leaf, float) and not math.isfinite(leaf):
            return f"[{json.dumps(leaf)}]"
        if not isinstance(leaf, str):
            return leaf
        text = _hide_surrogates(leaf)
        if (summary := shorten(text)) is None:
            return text
        while parts.setdefault(summary, leaf) != leaf:  # the same file as base64 and as a data URL
            summary += " "
        return summary

    return Loggable(json_bytes(_map(value, convert, _hide_surrogates)), parts)


def loggable_output(output: Any, detectors: Detectors) -> Loggable:
    """An output without its binary parts."""
    return make_loggable(output, lambda text: summarize_binary(text, detectors))


def loggable_payload(payload: Any, bytes_max: int, detectors: Detectors, *, is_observed: bool) -> Loggable:
    """A payload, whole if it has at most ``bytes_max``; else without its binary parts. It may still be too large.

    People and rules must see all text of what they allow. So text is left out only if the call ``is_observed``.
    """
    loggable = make_loggable(payload)
    if len(loggable.content) > bytes_max:
        loggable = loggable_output(payload, detectors)
    if len(loggable.content) > bytes_max and is_observed:
        loggable = make_loggable(payload, lambda text: summarize(text.encode(), TEXT) if len(text) > 1_000 else None)
    if len(loggable.content) > bytes_max and is_observed:
        whole = summarize(loggable.content, "application/json")
        loggable = Loggable(json_bytes(whole), {whole: payload})
    return loggable


def restore(logged: Any, parts: Mapping[str, Any]) -> Any:
    """A value from the log with what was left out. A binary part in whose text review has found something stays out."""
    summaries = {summary.partition("\n")[0] for summary in parts}

    def convert(leaf: Any) -> Any:
        if not isinstance(leaf, str):
            return leaf
        if leaf in parts:
            return parts[leaf]
        if (summary := SUMMARY.match(leaf)) and summary[0] in summaries:
            return REDACTED
        return _NUMBERS[leaf] if leaf in _NUMBERS else _show_surrogates(leaf)

    return _map(logged, convert, _show_surrogates)


def has_summary(value: Any) -> bool:
    """Whether a part of a value is still left out."""
    return any(SUMMARY.match(text) for _, text in strings_in(value))
