"""Errors as RFC 9457 describes them. Each says what to do."""

from __future__ import annotations

import logging
from http import HTTPStatus
from typing import Final

from pydantic import BaseModel, ValidationError
from starlette.responses import Response

from sluicegate.clients.door.delegate import Declined
from sluicegate.schemas.errors import BadInput, BadPayload, KeyErased, RecordTooLarge, SluicegateError
from sluicegate.schemas.files.faults import suggest
from sluicegate.web.door.models import Problem

MEDIA_TYPE: Final = "application/problem+json"
CODES: Final = {
    400: "not_json not_http",
    401: "wrong_token",
    403: "unknown_agent",
    404: "unknown_job unknown_path",
    405: "wrong_method",
    408: "too_slow",
    409: "id_reused too_late not_permitted no_question erased",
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
_KINDS: Final[dict[type, str]] = {BadPayload: "not_json", RecordTooLarge: "too_large", BadInput: "invalid_request"}
_LOGGER: Final = logging.getLogger("sluicegate.door")


def problem(code: str, detail: str, job_id: str | None = None) -> Response:
    """The answer for an error."""
    status = _STATUS.get(code, 422)
    kind, title = f"urn:sluicegate:problem:{code}", HTTPStatus(status).phrase
    body = Problem(type=kind, title=title, status=status, code=code, detail=detail, job_id=job_id)
    return Response(body.model_dump_json(exclude_none=True), status, _HEADERS.get(status), MEDIA_TYPE)


def explained(error: Exception, about: dict[str, str] | None = None) -> tuple[str, str]:
    """Code and text of an error, for the caller. What is wrong inside goes to the log only: it names our hosts."""
    if isinstance(error, Declined):
        return error.code, str(error)
    if isinstance(error, KeyErased):
        return "erased", "an operator has erased the data of this job; use a new job id"
    if type(error) in _KINDS:
        return _KINDS[type(error)], str(error)
    again = "the request may have taken effect, so repeat it with the same `job_id` and `claim`"
    if isinstance(error, (SluicegateError, TimeoutError)):
        _LOGGER.warning("a call failed: %r", error, extra=about)
        return "unavailable", f"a part of Sluicegate does not answer; {again}"
    _LOGGER.error("a call failed", exc_info=error, extra=about)
    return "internal", f"the door has a bug, and its log says more; {again}"


def invalid(error: ValidationError, model: type[BaseModel]) -> Declined:
    """The first faults of a request, each with its field."""
    faults = []
    for fault in error.errors(include_url=False)[:3]:
        name = ".".join(map(str, fault["loc"]))[:80]
        if fault["type"] == "extra_forbidden":
            faults.append(f"unknown field `{name}`; {suggest(name, model.model_fields)}")
        elif not name:
            faults.append("the body must be a JSON object")
        else:
            faults.append(f"`{name}`: {fault['msg'][:1].lower()}{fault['msg'][1:]}")
    return Declined("invalid_request", "; ".join(faults))
