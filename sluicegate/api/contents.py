"""What an agent's own tool gets or returns, in the form that the log can hold, and back. Pure.

The log takes strict JSON of less than a megabyte. So a binary part becomes its summary, NaN a text, and half a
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
_NOT_TEXT: Final = "\U0010f7ff"
_NUMBERS: Final = {json.dumps(number) + _NOT_TEXT: number for number in (math.nan, math.inf, -math.inf)}
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_PRIVATE: Final = re.compile("[\U0010f800-\U0010ffff]")
_SHIFT: Final = 0x10F800 - 0xD800


class Loggable(NamedTuple):
    """A value as the log holds it. ``parts`` has the strings that were left out, by their summaries."""

    content: bytes
    parts: Mapping[str, Any]
    has_surrogates: bool = False


def _map(value: Any, convert: Callable[[Any], Any], convert_key: Callable[[str], str]) -> Any:
    if isinstance(value, dict):
        return {convert_key(key): _map(part, convert, convert_key) for key, part in value.items()}
    return [_map(part, convert, convert_key) for part in value] if isinstance(value, list) else convert(value)


def make_loggable(value: Any, shorten: Callable[[str], str | None] = lambda _: None) -> Loggable:
    """``shorten`` gives the summary of a string that is to be left out. Raises BadPayload."""
    parts: dict[str, str] = {}
    surrogates = 0

    def hide_surrogates(text: str) -> str:
        nonlocal surrogates
        text, count = (text, 0) if text.isascii() else _SURROGATE.subn(lambda half: chr(ord(half[0]) + _SHIFT), text)
        surrogates += count
        return text

    def convert(leaf: Any) -> Any:
        if isinstance(leaf, float) and not math.isfinite(leaf):
            return json.dumps(leaf) + _NOT_TEXT
        if not isinstance(leaf, str):
            return leaf
        text = hide_surrogates(leaf)
        if (summary := shorten(text)) is None:
            return text
        while parts.setdefault(summary, leaf) != leaf:  # the same file as base64 and as a data URL
            summary += " "
        return summary

    content = json_bytes(_map(value, convert, hide_surrogates))
    return Loggable(content, parts, surrogates > 0)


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


def restore(logged: Any, sent: Loggable | None) -> Any:
    """A value from the log with what was left out when it was ``sent``; None if that is not known.

    A binary part in whose text review has found something stays out.
    """
    parts = {} if sent is None else sent.parts
    summaries = {summary.partition("]")[0] for summary in parts}

    def show_surrogates(text: str) -> str:
        is_exact = text.isascii() or (sent is not None and not sent.has_surrogates)
        return text if is_exact else _PRIVATE.sub(lambda half: chr(ord(half[0]) - _SHIFT), text)

    def convert(leaf: Any) -> Any:
        if not isinstance(leaf, str):
            return leaf
        if leaf in parts:
            return parts[leaf]
        if SUMMARY.match(leaf) and leaf.partition("]")[0] in summaries:
            return REDACTED
        return _NUMBERS[leaf] if leaf in _NUMBERS else show_surrogates(leaf)

    return _map(logged, convert, show_surrogates)


def has_summary(value: Any) -> bool:
    """Whether a part of a value is still left out."""
    return any(SUMMARY.match(text) for _, text in strings_in(value))
