"""Convert exceptions to the code and the detail of an RFC 9457 problem response. Each detail says what to do.

    >>> explain_error(BadInput("`job_id` is too long; shorten it"))
    ('invalid_request', '`job_id` is too long; shorten it')

If a service fails or the agent API has a bug, the caller is only told to retry. The exception goes to the process's
log, because its text can name internal hosts.
"""

from __future__ import annotations

import logging
from typing import Final

from pydantic import BaseModel, ValidationError

from sluicegate.api.jobs.agent_jobs import Declined
from sluicegate.files.faults import suggest
from sluicegate.schemas.errors import BadInput, BadPayload, KeyErased, RecordTooLarge, SluicegateError

_ERROR_CODES: Final[dict[type, str]] = {
    BadPayload: "not_json",
    RecordTooLarge: "too_large",
    BadInput: "invalid_request",
}
_LOGGER: Final = logging.getLogger("sluicegate.api")


def explain_error(error: Exception, log_extra: dict[str, str] | None = None) -> tuple[str, str]:
    """Return an error's code and message for the caller. Internal details name our hosts, so they are only logged."""
    if isinstance(error, Declined):
        return error.code, str(error)
    if isinstance(error, KeyErased):
        advice = "if a new job id gets this answer too, no job of this agent can be submitted this month; tell the user"
        return "erased", f"an operator has erased the data of this job, or of all jobs of this agent; {advice}"
    if type(error) in _ERROR_CODES:
        return _ERROR_CODES[type(error)], str(error)
    retry_advice = "the request may have taken effect, so repeat it with the same `job_id` and `claim`"
    if isinstance(error, (SluicegateError, TimeoutError)):
        _LOGGER.warning("a call failed: %r", error, extra=log_extra)
        return "unavailable", f"a part of Sluicegate does not answer; {retry_advice}"
    _LOGGER.error("a call failed", exc_info=error, extra=log_extra)
    return "internal", f"the agent API has a bug, and its log says more; {retry_advice}"


def to_invalid_request(error: ValidationError, model: type[BaseModel]) -> Declined:
    """Convert a validation error to `Declined`, listing its first three faults with their fields."""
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
