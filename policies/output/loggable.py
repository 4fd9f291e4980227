"""Convert the inputs and outputs of an agent's own tools to a form that the log can hold, and back. Pure.

The log takes only strict JSON of less than a megabyte, but tools also return pictures and invalid text. So a binary
part is replaced with a summary, NaN with a string, and a lone surrogate with a private-use character. The agent API
undoes these changes in its response, so the agent still receives the original:

    >>> output = {"file": "a very long text", "ratio": math.inf}
    >>> sent = make_loggable(output, shorten=lambda text: summarize(text.encode(), TEXT))
    >>> logged = json.loads(sent.content)
    >>> logged["file"]
    '[text/plain, 16 bytes, sha256 ...]'
    >>> restore(logged, sent) == output
    True
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from sluicegate.policies.output.binary import summarize, summarize_binary
from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.redaction import REDACTED
from sluicegate.policies.parsing.json_paths import iter_strings
from sluicegate.policies.parsing.work import spend
from sluicegate.schemas.payload import SUMMARY
from sluicegate.schemas.strict_json import to_json_bytes

TEXT: Final = "text/plain"
_NUMBER_MARKER: Final = "\U0010f7ff"
"""A private-use character that distinguishes the number NaN, written as a string, from the text "NaN"."""
_NON_FINITE_NUMBERS: Final = {json.dumps(number) + _NUMBER_MARKER: number for number in (math.nan, math.inf, -math.inf)}
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_PRIVATE_USE: Final = re.compile("[\U0010f800-\U0010ffff]")
_SURROGATE_SHIFT: Final = 0x10F800 - 0xD800


class LoggableValue(NamedTuple):
    """A value as the log holds it. ``parts`` has the strings that were left out, by their summaries."""

    content: bytes
    parts: Mapping[str, Any]
    has_surrogates: bool = False


def _map_leaves(value: Any, convert: Callable[[Any], Any], convert_key: Callable[[str], str]) -> Any:
    spend(2)
    if isinstance(value, dict):
        return {convert_key(key): _map_leaves(part, convert, convert_key) for key, part in value.items()}
    if isinstance(value, list):
        return [_map_leaves(part, convert, convert_key) for part in value]
    return convert(value)


def make_loggable(value: Any, shorten: Callable[[str], str | None] = lambda _: None) -> LoggableValue:
    """Convert a value for the log. Raises BadPayload.

    ``shorten`` is called for each string. It returns a summary to log instead of the string, or None to keep the
    string.
    """
    parts: dict[str, str] = {}
    surrogates = 0

    def hide_surrogates(text: str) -> str:
        nonlocal surrogates
        if text.isascii():
            return text
        text, count = _SURROGATE.subn(lambda half: chr(ord(half[0]) + _SURROGATE_SHIFT), text)
        surrogates += count
        return text

    def convert(leaf: Any) -> Any:
        if isinstance(leaf, float) and not math.isfinite(leaf):
            return json.dumps(leaf) + _NUMBER_MARKER
        if not isinstance(leaf, str):
            return leaf
        text = hide_surrogates(leaf)
        summary = shorten(text)
        if summary is None:
            return text
        # Different strings can have the same summary, such as one file in base64 and as a data URL. Keep them apart.
        while parts.setdefault(summary, leaf) != leaf:
            summary += " "
        return summary

    content = to_json_bytes(_map_leaves(value, convert, hide_surrogates))
    return LoggableValue(content, parts, surrogates > 0)


def make_output_loggable(output: Any, detectors: Detectors) -> LoggableValue:
    """Convert an output for the log, replacing its binary parts with summaries."""
    return make_loggable(output, lambda text: summarize_binary(text, detectors))


def make_payload_loggable(payload: Any, bytes_max: int, detectors: Detectors, *, is_observed: bool) -> LoggableValue:
    """Convert a payload for the log, and shorten it step by step while it exceeds ``bytes_max``.

    Binary parts are summarized first. Reviewers and rules must see all the text of a call that they allow, so text is
    summarized only in observe mode (``is_observed``). Otherwise the result may still be too large.
    """
    loggable = make_loggable(payload)
    if len(loggable.content) > bytes_max:
        loggable = make_output_loggable(payload, detectors)
    if len(loggable.content) > bytes_max and is_observed:
        loggable = make_loggable(payload, lambda text: summarize(text.encode(), TEXT) if len(text) > 1_000 else None)
    if len(loggable.content) > bytes_max and is_observed:
        summary = summarize(loggable.content, "application/json")
        loggable = LoggableValue(to_json_bytes(summary), {summary: payload})
    return loggable


def restore(logged: Any, sent: LoggableValue | None) -> Any:
    """Undo `make_loggable` for a value that comes back from the log.

    ``sent`` has the parts that were left out. It is None if this process does not have them. If review has changed the
    text that follows a summary, the part is not restored and becomes `[REDACTED]`.
    """
    parts = {} if sent is None else sent.parts
    summaries = {summary.partition("]")[0] for summary in parts}

    def show_surrogates(text: str) -> str:
        is_exact = text.isascii() or (sent is not None and not sent.has_surrogates)
        return text if is_exact else _PRIVATE_USE.sub(lambda half: chr(ord(half[0]) - _SURROGATE_SHIFT), text)

    def convert(leaf: Any) -> Any:
        if not isinstance(leaf, str):
            return leaf
        if leaf in parts:
            return parts[leaf]
        if SUMMARY.match(leaf) and leaf.partition("]")[0] in summaries:
            return REDACTED
        return _NON_FINITE_NUMBERS[leaf] if leaf in _NON_FINITE_NUMBERS else show_surrogates(leaf)

    return _map_leaves(logged, convert, show_surrogates)


def has_summary(value: Any) -> bool:
    """Whether a value still contains a summary in place of an omitted part."""
    return any(SUMMARY.match(text) for _, text in iter_strings(value))
