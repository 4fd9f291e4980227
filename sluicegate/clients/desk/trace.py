"""Turn the key service's trace into safe text, and describe it for the terminal and for Slack. Pure."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from sluicegate.streams.keys.traces import SECOND_REVIEW, Omission, Trace, TraceCall
from sluicegate.text.fact_sources import describe_source, format_value
from sluicegate.text.formatting import format_duration
from sluicegate.text.safe_text import escape_line, escape_text

TEXTS: Final[dict[Omission, str]] = {
    "other_queue": "Hidden, because the policy routes this job to other reviewers.",
    "other_user": "Hidden, because this call does not name the same end user.",
    "other_run": "Hidden, because this is a step of another workflow run.",
    "erased": "Its content was erased.",
    "unavailable": "Its content is not available.",
}
"""Why a call has no content. The web UI translates these sentences."""


def to_safe_trace(trace: Trace) -> Trace:
    """Return a trace in whose texts hidden and control characters are escaped."""
    return replace(trace, calls=tuple(map(_to_safe_call, trace.calls)))


def _to_safe_call(call: TraceCall) -> TraceCall:
    names = "arguments", "context", "looked_up_texts", "result"
    texts = {name: _format_json(text) for name in names if (text := getattr(call, name)) is not None}
    return replace(
        call,
        user_request=call.user_request and escape_text(call.user_request),
        edits=tuple(map(_format_json, call.edits)),
        **texts,
    )


def _format_json(text: str) -> str:
    """Format JSON on one line. Anything else becomes a JSON string, so that it cannot pose as further lines."""
    try:
        return escape_text(json.dumps(json.loads(text), ensure_ascii=False))
    except (ValueError, RecursionError):
        return escape_text(json.dumps(text, ensure_ascii=False))


def summarise_call(call: TraceCall) -> str:
    """Return a call's state, topic and title as one line of English, without any other content."""
    state = "waits for a second review, and may have run" if call.state == SECOND_REVIEW else call.state
    if call.names_other_user:
        state += f", for {call.on_behalf_of}{' (claimed)' if call.user_source == 'agent' else ''}"
    title = f" ({call.title.line})" if call.title else ""
    return escape_line(f"{state.replace('output_held', 'its output is held', 1)}: {call.topic}{title}", 1_000)


def describe_trace(trace: Trace) -> str:
    """Return a safe trace as lines of English. The user's words are repeated only where they change."""
    lines, words = [], None
    for call in trace.calls:
        if call.user_request not in (None, words):
            words = call.user_request
            lines.append(f"the user wrote (not verified): {json.dumps(words, ensure_ascii=False)}")
        lines.append(f"{format_duration(call.earlier_ms / 1000)} earlier, by {call.agent_id}, {summarise_call(call)}")
        lines += [f"    {line}" for line in _iter_content(call)]
    return "\n".join(lines)


def _iter_content(call: TraceCall) -> Iterator[str]:
    if call.omission is not None:
        yield TEXTS[call.omission]
        return
    facts = ", ".join(f"{escape_line(name)} {format_value(value)}" for name, value in call.looked_up_facts.items())
    origin = describe_source(call.lookup_source)
    parts = [
        ("arguments", call.arguments or "too large to show"),
        *(("changed by a reviewer", edit) for edit in call.edits),
        ("what the agent says (not verified)", call.context),
        (f"looked-up facts ({origin})", facts),
        (f"looked-up texts ({origin})", call.looked_up_texts),
        ("result, redacted" if call.is_redacted else "result", call.result),
    ]
    yield from (f"{name}: {text}" for name, text in parts if text)


def parse_dialogue(value: object) -> tuple[tuple[str, str], ...]:
    """Return the `dialogue` of a context as pairs of who wrote and what; empty unless it has exactly that form."""
    turns = []
    for turn in value if isinstance(value, list) else ():
        match turn:
            case {"by": "user" | "agent" as by, "text": str(text), **rest} if not rest:
                turns.append((by, text))
            case _:
                return ()
    return tuple(turns)
