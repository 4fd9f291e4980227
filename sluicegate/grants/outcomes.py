"""How the run of a job ended, and the limits of its output. Pure."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.grants.decision import OUTPUT, EnforcedLimits
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.events import (
    ApiReview,
    EndKind,
    Grant,
    StopAnswer,
)
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.streams.contract.topics import MESSAGE_BYTES_MAX

OUTPUT_BYTES_MAX: Final = MESSAGE_BYTES_MAX - 100_000
"""The largest result of a handler. The output review adds to it, and it must still fit into a Kafka record."""
ERROR_CHARS_MAX: Final = 2_000


class Breach(msgspec.Struct, frozen=True):
    """A constraint that the handler violated, or tried to (``prevented``)."""

    constraint: str
    detail: str
    prevented: bool


class StopResponse(msgspec.Struct, frozen=True):
    """The answer to one stop command for one attempt."""

    command_id: str
    answer: StopAnswer
    detail: str


class Finished(msgspec.Struct, frozen=True, kw_only=True):
    """How a handler's run ended. ``detail`` is the kind of the error, without any data of the job.

    ``overran``: it was still running at its `max_runtime_sec`, so its result does not count.
    """

    grant: Grant
    succeeded: bool
    content: bytes
    detail: str | None = None
    stopped: bool = False
    interrupted: bool = False
    overran: bool = False
    breaches: tuple[Breach, ...] = ()
    api_review: ApiReview | None = None
    agent_has_copy: bool = False

    @property
    def outcome(self) -> EndKind:
        """How the attempt ended, for the `Ended` event."""
        if self.overran:
            return "overran"
        return "finished" if self.succeeded else "stopped" if self.stopped else "failed"


def build_failure(grant: Grant, kind: str, message: str, detail: str | None = None, **fields: Any) -> Finished:
    """Build the outcome of a failed job. Its output is `{"error": {"type": kind, "message": message}}`."""
    content = to_json_bytes(
        {"error": {"type": kind, "message": message.encode(errors="replace").decode()[:ERROR_CHARS_MAX]}}
    )
    return Finished(grant=grant, succeeded=False, content=content, detail=detail or kind, **fields)


def check_output(grant: Grant, content: bytes, terms: EnforcedLimits, size_bytes: int = 0) -> Finished:
    """Build the outcome of a job that returned this JSON: a failure if it is invalid or too large.

    ``size_bytes`` is the size of the whole output, if the content has only a summary of a part of it.
    """
    try:
        content = to_json_bytes(content)
    except BadPayload as error:
        return build_failure(grant, "BadOutput", f"the handler returned {error}")
    size, granted_bytes = max(len(content), size_bytes), terms.output_bytes_max
    is_breach = granted_bytes is not None and size > granted_bytes
    if is_breach or len(content) > OUTPUT_BYTES_MAX:
        bytes_max = granted_bytes if is_breach else OUTPUT_BYTES_MAX
        message = (
            f"the handler returned {size} bytes, more than {bytes_max}; store the data elsewhere and return a link"
        )
        breaches = (Breach(OUTPUT, message, prevented=True),) if is_breach else ()
        return build_failure(grant, "OutputTooLarge", message, breaches=breaches)
    return Finished(grant=grant, succeeded=True, content=content)
