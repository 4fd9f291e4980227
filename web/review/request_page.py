"""The page of one request: what it is, why it needs a decision, similar ones, and the possible answers."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import Request
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.ids import NOT_ENFORCED
from sluicegate.web.access.limits import limits_of
from sluicegate.web.review.payloads import compared
from sluicegate.web.review.queue_page import proposals
from sluicegate.web.site import words
from sluicegate.web.site.visits import Notice, Refusal, Visit, log

SIMILAR_MAX: Final = 5
TEXT_CHARS_MAX: Final = 300_000
"""A longer text is not shown in full, so a request with one cannot be approved on the page."""


FIELDS: Final = ("reason", "uses", "minutes", "error_class", "severity")
"""The fields of the form, besides limits and edits."""


class Past(msgspec.Struct, frozen=True, kw_only=True):
    """How similar requests were decided."""

    similar: list[Request]
    approved: int
    denied: int
    before: Request | None
    """The last approved one, to compare the payload with."""


def keys_of(visit: Visit) -> Any:
    """The keys that open sealed texts for this person; None for people without a key, such as auditors."""
    try:
        return visit.world.hand(visit.me.id).keys if visit.me.may("decide") else None
    except BadInput:
        return None


def found(visit: Visit, request_id: str) -> Request:
    """The request with its texts, as this person may see it. Raises Refusal if there is none."""
    request = visit.world.desk.find(request_id, keys_of(visit), reader=visit.me.id)
    if request is None:
        raise Refusal(
            HTTPStatus.NOT_FOUND,
            f"there is no request `{request_id}`, or it is old; search for its job",
        )
    return request


def too_long(request: Request) -> bool:
    """Whether it is too long for a page."""
    return sum(len(text or "") for text in (request.payload, request.context, request.output)) > TEXT_CHARS_MAX


def hidden(request: Request) -> str:
    """Why a request cannot be shown in full, and so not approved here; empty if it can."""
    if too_long(request):
        return "This request is too long for a page. Read and decide it with `sluicegate approvals show`."
    if request.whole:
        return ""
    if not request.payload:
        return "The content is encrypted, and you have no key for it."
    return "Some of the content cannot be decrypted: the key service does not answer, or the key was erased."


def past(visit: Visit, request: Request) -> Past:
    """Earlier requests for the same topic under the same rules."""

    def alike(other: Request) -> bool:
        same_kind = other.kind == request.kind and set(other.rules) == set(request.rules)
        return same_kind and other.request_id != request.request_id

    similar = visit.world.desk.closed(alike, topic=request.topic, reader=visit.me.id, count_max=100)
    outcomes = [other.outcome for other in similar]
    last = next((other for other in similar if other.outcome == "approved"), None)
    before = None
    if last is not None and request.kind in ("intent", "second_review"):
        before = visit.world.desk.find(last.request_id, keys_of(visit), reader=visit.me.id)
    return Past(
        similar=similar[:SIMILAR_MAX],
        approved=outcomes.count("approved"),
        denied=outcomes.count("denied"),
        before=before if before is not None and before.whole else None,
    )


def show(visit: Visit) -> Response:
    """The page of one request; opening it is recorded."""
    request = found(visit, visit.place("request_id"))
    sent = visit.request.headers
    is_part = "hx-request" in sent and "hx-boosted" not in sent
    if request.outcome is None and visit.me.may("decide") and not is_part:
        look(visit, request.request_id)
    return page(visit, request)


def look(visit: Visit, request_id: str, shown_ms: int | None = None) -> None:
    """Record that somebody opened a request, or how long they had it open, in the background."""

    def say() -> None:
        try:
            visit.world.hand(visit.me.id).look(request_id, shown_ms)
        except SluicegateError as error:
            log.warning("could not record that request `%s` was viewed: %s", request_id, error)

    threading.Thread(target=say, name="look", daemon=True).start()


def page(
    visit: Visit,
    request: Request,
    *,
    status: int = 200,
    notice: Notice | None = None,
    given: Mapping[str, Any] = {},
    raw: str = "",
) -> Response:
    """The page. ``given`` are the values of a form that had an error, ``raw`` is an unmasked output."""
    item = proposals(visit).item(request)
    earlier = past(visit, request)
    approved = None if earlier.before is None else earlier.before.payload
    held, more = limits_of(request.constraints, visit.policy.compiled.constraint_types, given.get("limits"))
    too_large = too_long(request)
    return visit.page(
        "request.html",
        status=status,
        request=request,
        item=item,
        past=earlier,
        lines=[] if too_large else compared(request.payload, approved),
        hidden=hidden(request),
        too_large=too_large,
        stale=request.outcome is None and request.policy_snapshot != visit.policy.bundle.snapshot_name,
        limits=held,
        more_limits=more,
        answers=words.answers(request),
        colleagues={person: name for person, name in visit.policy.names.items() if person != visit.me.id},
        given={**dict.fromkeys(FIELDS, ""), "limits": {}, "edits": {}, **given},
        notice=notice or visit.notice,
        raw=raw,
        not_enforced=NOT_ENFORCED,
    )
