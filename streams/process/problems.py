"""Build the error responses of our HTTP servers, as problem details (RFC 9457).

Callers name an error by its code, and `CODES` gives the HTTP status. For example, the code `wrong_token` becomes:

    {"type": "urn:sluicegate:problem:wrong_token", "title": "Unauthorized", "status": 401, "code": "wrong_token", ...}
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from pydantic import BaseModel, ConfigDict
from starlette.responses import Response

MEDIA_TYPE: Final = "application/problem+json"
CODES: Final = {
    400: "not_json not_http",
    401: "wrong_token",
    403: "unknown_agent wrong_origin",
    404: "unknown_job unknown_path",
    405: "wrong_method",
    408: "too_slow",
    409: "id_reused too_late not_permitted no_question no_confirmation erased",
    413: "too_large payload_bytes_max intent_bytes_max",
    422: "invalid_request unknown_topic unfit_payload",
    429: "too_many_calls intents_per_min_max in_flight_max open_requests_max topics_per_day_max",
    431: "headers_too_large",
    500: "internal",
    503: "unavailable",
}
"""The codes of each status. Any other refusal of the gate is a 422."""
_STATUS: Final = {code: status for status, codes in CODES.items() for code in codes.split()}
_HEADERS: Final = {401: {"WWW-Authenticate": "Bearer"}, 429: {"Retry-After": "5"}, 503: {"Retry-After": "1"}}


def build_problem(code: str, detail: str, job_id: str | None = None) -> Response:
    """Build the HTTP response for an error code."""
    status = _STATUS.get(code, 422)
    kind, title = f"urn:sluicegate:problem:{code}", HTTPStatus(status).phrase
    body = Problem(type=kind, title=title, status=status, code=code, detail=detail, job_id=job_id)
    return Response(body.model_dump_json(exclude_none=True), status, _HEADERS.get(status), MEDIA_TYPE)


class Problem(BaseModel):
    """An error, as in RFC 9457."""

    model_config = ConfigDict(extra="forbid", strict=True, use_attribute_docstrings=True, defer_build=True)

    type: str
    """`urn:sluicegate:problem:` and the code."""
    title: str
    """The name of the HTTP status."""
    status: int
    """The HTTP status."""
    code: str
    """What is wrong, as a machine-readable code."""
    detail: str
    """What is wrong, and what to do."""
    job_id: str | None = None
    """The job that the request was about. Send it when you repeat the request."""
