"""Read the W3C `traceparent` header from records or from OpenTelemetry, and add its trace id to log lines.

The header connects a job with the trace of the agent that submitted it:

    >>> log_fields("support-bot", "refund-17", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
    {'agent_id': 'support-bot', 'job_id': 'refund-17', 'trace_id': '4bf92f3577b34da6a3ce929d0e0e4736'}
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable
from typing import Final

TRACEPARENT: Final = re.compile(r"[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}")
"""The id of a span in W3C Trace Context. The group is the id of its trace."""


def get_traceparent(headers: Iterable[tuple[str, bytes]]) -> str:
    """Return the `traceparent` in a record's headers; empty if it has none, or anything else under that name."""
    value = dict(headers).get("traceparent", b"").decode("ascii", "replace")
    return value if TRACEPARENT.fullmatch(value) else ""


def current_traceparent() -> str:
    """Return the `traceparent` of the caller's span if the program uses OpenTelemetry, else empty. Imports nothing."""
    get_current_span = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if get_current_span is None:
        return ""
    span = get_current_span().get_span_context()
    if not span.is_valid:
        return ""
    return f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"


def log_fields(agent_id: str, job_id: str, traceparent: str) -> dict[str, str]:
    """Return the `extra` of a log line about a job: agent, job, and trace if there is one."""
    match = TRACEPARENT.fullmatch(traceparent)
    return {"agent_id": agent_id, "job_id": job_id} | ({"trace_id": match[1]} if match else {})
