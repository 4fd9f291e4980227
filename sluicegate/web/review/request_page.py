"""The page of one request: what it is, why it needs a decision, similar ones, and the possible answers."""

from __future__ import annotations

import re
import threading
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import Request
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.web.review.limits import limits_of
from sluicegate.web.review.payloads import laid_out
from sluicegate.web.review.queue_page import filters, proposals
from sluicegate.web.site import words
from sluicegate.web.site.language import _
from sluicegate.web.site.outbox import UNDER_WAY
from sluicegate.web.site.visits import Notice, Refusal, Visit, log

SIMILAR_MAX: Final = 5
PAST_MAX: Final = 500
"""How many closed requests of a topic are searched for similar ones."""
TEXT_CHARS_MAX: Final = 300_000
"""A longer text is not shown in full, so a request with one cannot be approved on the page."""
NUMBER: Final = re.compile(r"[0-9]{1,15}")
FIELDS: Final = ("reason", "note", "uses", "minutes", "error_class", "severity")
"""The fields of the form, besides limits and edits."""


class Past(msgspec.Struct, frozen=True, kw_only=True):
    """How similar requests were decided."""

    similar: list[Request]
    approved: int
    denied: int
    before: Request | None
    """The last one that was approved without edits, to compare the payload with."""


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
            _("there is no request `{id}`, or it is old; search for its job", id=request_id),
        )
    return request


def length(request: Request) -> int:
    """How many characters its texts have."""
    return sum(len(text or "") for text in (request.payload, request.context, request.output))


def too_long(request: Request) -> bool:
    """Whether it is too long for a page."""
    return length(request) > TEXT_CHARS_MAX


def hidden(request: Request) -> str:
    """Why a request cannot be shown in full, and so not approved here; empty if it can."""
    if too_long(request):
        return _("This request is too long for a page. Read and decide it with `sluicegate approvals show`.")
    if request.whole:
        return ""
    if not request.payload:
        return _("The content is encrypted, and you have no key for it.")
    return _("Some of the content cannot be decrypted: the key service does not answer, or the key was erased.")


def past(visit: Visit, request: Request) -> Past:
    """Earlier requests for the same topic under the same rules."""

    def is_similar(other: Request) -> bool:
        same_kind = other.kind == request.kind and set(other.rules) == set(request.rules)
        return same_kind and other.request_id != request.request_id and not other.blind

    similar = list(
        filter(is_similar, visit.world.desk.closed(topic=request.topic, reader=visit.me.id, count_max=PAST_MAX))
    )
    outcomes = [other.outcome for other in similar]
    # A request keeps its payload as it was asked. After an edit, that is just what was not approved.
    unedited = (other for other in similar if not any(vote.edited for vote in other.votes))
    last = next((other for other in unedited if other.outcome == "approved"), None)
    before = None
    if last is not None and request.kind in ("intent", "second_review"):
        before = visit.world.desk.find(last.request_id, keys_of(visit), reader=visit.me.id)
    return Past(
        similar=similar[:SIMILAR_MAX],
        approved=outcomes.count("approved"),
        denied=outcomes.count("denied"),
        before=before if before is not None and not hidden(before) else None,
    )


def show(visit: Visit) -> Response:
    """The page of one request; opening it is recorded."""
    return page(visit, found(visit, visit.place("request_id")))


def image(visit: Visit) -> Response:
    """An image inside a request, for those who can read that request."""
    request = found(visit, visit.place("request_id"))
    for text in () if too_long(request) else (request.payload, request.context, request.output):
        for field in laid_out(text or ""):
            if field.image is not None and field.image.digest == visit.place("digest"):
                record_look(visit, request, whole=False, once=True)
                return Response(field.image.content, media_type=field.image.media_type)
    raise Refusal(HTTPStatus.NOT_FOUND, _("this request has no such image; open the request again"))


def record_look(visit: Visit, request: Request, *, whole: bool, once: bool = False) -> None:
    """Record that an answer holds texts of a request, as `Reviewer.look` does. Raises Unavailable."""
    if request.payload and visit.request.method != "HEAD":
        if not once and "kafka" in visit.world.away():  # writing would wait for half a minute
            raise Unavailable("Kafka does not answer, so your opening this request cannot be recorded; try again")
        visit.world.hand(visit.me.id).look(request.request_id, whole=whole, once=once)


def look(visit: Visit, request_ids: Sequence[str], shown_ms: int) -> None:
    """Record how long somebody had each of these requests open, in the background."""

    def say() -> None:
        try:
            for request_id in request_ids:
                visit.world.hand(visit.me.id).look(request_id, shown_ms)
        except SluicegateError as error:
            log.warning("could not record that `%s` was viewed: %s", ", ".join(request_ids), error)

    threading.Thread(target=say, name="look", daemon=True).start()


def alike(one: Request, other: Request) -> bool:
    """Whether two requests can be approved together."""
    same = one.topic == other.topic and one.rules == other.rules and one.kind == other.kind
    return same and all(each.tier != "high" and not each.choices for each in (one, other))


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
    last = next((each for each in visit.world.outbox.all(visit.me.id) if request.request_id in each.request_ids), None)
    if not given and last is not None and last.state not in ("done", *UNDER_WAY):
        given = last.given
    others = visit.world.desk.requests(reader=visit.me.id) if alike(request, request) and not visit.is_part else []
    held, more = limits_of(request.constraints, visit.policy.compiled.constraint_types, given.get("limits"))
    too_large = too_long(request)
    if not visit.is_part:
        # A new look starts the reading time again, which a form that comes back must not do.
        is_decided = request.request_id in visit.world.outbox.under_way(visit.me.id)
        record_look(visit, request, whole=not hidden(request), once=is_decided or visit.request.method == "POST")
        if earlier.before is not None and not too_large:
            record_look(visit, earlier.before, whole=False, once=True)
    elif any(inquiry.answer for inquiry in request.inquiries):
        record_look(visit, request, whole=False, once=True)
    return visit.page(
        "request.html",
        status=status,
        request=request,
        item=item,
        past=earlier,
        laid_out=laid_out,
        is_part=visit.is_part,
        state=last.state if last else "",
        has_alike=any(each.request_id != request.request_id and alike(request, each) for each in others),
        filters=lambda **more: filters(visit, **more),
        hidden=hidden(request),
        too_large=too_large,
        limits=held,
        more_limits=more,
        answers=words.answers(request),
        colleagues={person: name for person, name in visit.policy.names.items() if person != visit.me.id},
        given={**dict.fromkeys(FIELDS, ""), "word": "", "limits": {}, "edits": {}, **given},
        notice=notice or visit.notice,
        raw=raw,
    )
