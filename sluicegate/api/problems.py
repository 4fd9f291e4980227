"""Errors as RFC 9457 describes them. Each says what to do."""

from __future__ import annotations

import logging
from typing import Final

from pydantic import BaseModel, ValidationError

from sluicegate.api.jobs.delegate import Declined
from sluicegate.schemas.errors import BadInput, BadPayload, KeyErased, RecordTooLarge, SluicegateError
from sluicegate.schemas.files.faults import suggest

_KINDS: Final[dict[type, str]] = {BadPayload: "not_json", RecordTooLarge: "too_large", BadInput: "invalid_request"}
_LOGGER: Final = logging.getLogger("sluicegate.door")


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
