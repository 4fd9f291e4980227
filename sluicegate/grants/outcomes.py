"""Describe how an attempt ended, and check its output against the size limits. Pure.

Every attempt ends in a `Finished`, which `records.py` turns into Kafka records. A failure has an output too, which
describes the error. For example, with `max_output_bytes: 100`, `check_output` replaces a result of 250 bytes with:

    {"error": {"type": "OutputTooLarge", "message": "the handler returned 250 bytes, more than 100; ..."}}
"""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec

from sluicegate.grants.decision import OUTPUT, EnforcedLimits
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.events import (
    ApiReview,
    EndKind,
    Grant,
    StopAnswer,
    StoredPart,
)
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.streams.contract.topics import MESSAGE_BYTES_MAX

OUTPUT_BYTES_MAX: Final = MESSAGE_BYTES_MAX - 100_000
"""The largest result of a handler. The output review adds to it, and it must still fit into a Kafka record."""
LARGE_OUTPUT_BYTES_MAX: Final = 64 << 20
"""The largest result of a handler with `large_outputs`. It fits an MCP result that has 20 MB twice, in base64."""
CUT_MARK: Final = " [the rest of this error is left out]"
ERROR_CHARS_MAX: Final = 2_000
NOT_RUN: Final = "NotRun"
"""The type of the error by which a caller or a handler reports that it has not called the tool."""


class Breach(msgspec.Struct, frozen=True):
    """A constraint that the handler violated. If ``prevented`` is true, the handler tried but was blocked."""

    constraint: str
    detail: str
    prevented: bool


class StopResponse(msgspec.Struct, frozen=True):
    """The answer to one stop command for one attempt."""

    command_id: str
    answer: StopAnswer
    detail: str


class Finished(msgspec.Struct, frozen=True, kw_only=True):
    """How a handler's run ended.

    Attributes:
        grant: The grant of the attempt.
        succeeded: Whether the handler returned a valid result.
        content: The result as JSON, or the description of the error.
        detail: The kind of the error. It is logged unencrypted, so it must contain no data of the job.
        stopped: Whether the handler ended early after a stop command.
        interrupted: Whether it counts as neither success nor failure: the call was cancelled, or its sandbox failed.
        overran: Whether the handler was still running at its `max_runtime_sec`. Its result then does not count.
        breaches: The constraints that this outcome violates, such as the limit on the output's size.
        api_review: Set only if ``content`` is the summary of a larger output.
        agent_has_copy: Whether the agent ran the job itself and will not ask for an unchanged output.
        parts: Where the parts are that ``content`` only summarizes.
        salt: The salt that the output's envelope must have, because the keys of parts depend on it.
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
    parts: tuple[StoredPart, ...] = ()
    salt: bytes | None = None

    @property
    def outcome(self) -> EndKind:
        """How the attempt ended, for the `Ended` event."""
        if self.overran:
            return "overran"
        if self.succeeded:
            return "finished"
        return "stopped" if self.stopped else "failed"


def shorten_error(message: str) -> str:
    """Return an error message as valid text of at most `ERROR_CHARS_MAX` characters.

    Output review sees only what is left, and would not recognise half a credential or card number. So a long message
    ends after a whole word that has no digit at its end.
    """
    text = message.encode(errors="replace").decode()  # strict JSON cannot hold a lone surrogate
    if len(text) <= ERROR_CHARS_MAX:
        return text
    kept = re.match(r".*[^\d\s](?=\s)", text[: ERROR_CHARS_MAX - len(CUT_MARK)], re.DOTALL)
    return ((kept[0] if kept else "") + CUT_MARK).lstrip()


def build_failure(grant: Grant, kind: str, message: str, detail: str | None = None, **fields: Any) -> Finished:
    """Build the outcome of a failed job. Its output is `{"error": {"type": kind, "message": message}}`."""
    content = to_json_bytes({"error": {"type": kind, "message": shorten_error(message)}})
    return Finished(grant=grant, succeeded=False, content=content, detail=detail or kind, **fields)


def check_output(
    grant: Grant, content: bytes, terms: EnforcedLimits, size_bytes: int = 0, content_bytes_max: int = OUTPUT_BYTES_MAX
) -> Finished:
    """Build the outcome of a job that returned this JSON. The job fails if the JSON is invalid or too large.

    If a part of the output was replaced with a summary, ``size_bytes`` is the size of the original output.
    """
    try:
        content = to_json_bytes(content)
    except BadPayload as error:
        return build_failure(grant, "BadOutput", f"the handler returned {error}")
    size = max(len(content), size_bytes)
    granted_bytes = terms.output_bytes_max
    is_breach = granted_bytes is not None and size > granted_bytes
    if is_breach or len(content) > content_bytes_max:
        bytes_max = granted_bytes if is_breach else content_bytes_max
        message = (
            f"the handler returned {size} bytes, more than {bytes_max}; store the data elsewhere and return a link"
        )
        breaches = (Breach(OUTPUT, message, prevented=True),) if is_breach else ()
        return build_failure(grant, "OutputTooLarge", message, breaches=breaches)
    return Finished(grant=grant, succeeded=True, content=content)
