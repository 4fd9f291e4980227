"""Hold a reviewer's decision for ten seconds, so that it can be undone, and then send it to the desk.

A grant cannot be taken back safely, so undo works by waiting before the verdict is signed:

    0 s     `enqueue_decision` stores the decision in the outbox (`site/outbox.py`)
    0-10 s  the reviewer can undo it, or send it at once
    10 s    `OutboxSender` signs and sends it, even if the browser has been closed

An urgent decision is sent without the wait. While a denial waits, the request is claimed for the reviewer, so that
nobody else approves it.

After a crash, no waiting approval is sent, because the reviewer may have tried to undo it meanwhile.
"""

from __future__ import annotations

import secrets
import threading
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec.structs import replace
from starlette.responses import Response

from sluicegate.clients.desk.request import Request, VerdictAnswer
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.streams.process.deadline import Deadline
from sluicegate.web.review.actions import DESK_TIMEOUT_SEC
from sluicegate.web.site import ui_text
from sluicegate.web.site.app_state import AppState
from sluicegate.web.site.language import _
from sluicegate.web.site.outbox import EntryState, OutboxEntry, SendVerdicts
from sluicegate.web.site.request_context import HttpError, RequestContext, log, to_local_path

UNDO_MS: Final = 10_000
REMAINING_MS_MIN: Final = 30_000
"""If a request's deadline is closer than this, the decision is sent at once, so that the wait cannot make it late."""
RETENTION_MS: Final = {"done": 20_000, "undone": 12 * 3_600_000}
"""How long a decision is kept, by state. An undone one is used to prefill its form."""
FAILED_RETENTION_MS: Final = 7 * 86_400_000
"""How long a decision in any other state is kept, such as a refused one, and the result of a probe."""
POLL_SEC: Final = 0.1
CLOSE_SEC_MAX: Final = 3.0
CLAIMS_MAX: Final = 20
"""A denial of more requests than this is sent at once."""
CLAIM_SEC_MAX: Final = 2.0
"""How long a denial waits for the desk to answer all its claims."""
REASON_CHARS_MAX: Final = 10_000


def enqueue_decision(
    ctx: RequestContext, requests: Sequence[Request], action_name: str, form_values: dict[str, Any], send: SendVerdicts
) -> OutboxEntry:
    """Put a decision into the outbox, and send it now if it cannot wait.

    Raises BadInput or Unavailable if the decision cannot be stored. Nothing has been sent in that case.
    """
    app_state, me = ctx.app_state, ctx.me.id
    if len(form_values.get("reason", "")) > REASON_CHARS_MAX:
        raise BadInput(_("a reason can have at most {most} characters; shorten it", most=REASON_CHARS_MAX))
    open_requests = [request for request in requests if request.outcome is None]
    urgent = any(
        request.expires_at_ms - ctx.now_ms < REMAINING_MS_MIN or ui_text.stops_work(request, action_name)
        for request in open_requests
    )
    entry = OutboxEntry(
        id=secrets.token_hex(12),
        person=me,
        request_ids=tuple(request.request_id for request in requests),
        action=action_name,
        given=form_values,
        at_ms=ctx.now_ms + UNDO_MS,
        survives=action_name == "deny" and any(request.on_timeout == "approve" for request in requests),
    )
    app_state.outbox.add(entry, send)
    if urgent or not open_requests:
        return deliver(app_state, entry)
    # An approval does not claim its request, because a claim would let the reviewer bypass a mandatory break.
    if action_name in ("deny", "destroy") and not _claim_all(app_state, me, open_requests):
        return deliver(app_state, entry)
    return entry


def _claim_all(app_state: AppState, person: str, requests: Sequence[Request]) -> bool:
    """Claim requests, so that nobody approves them while their denial waits. Return False if that is refused.

    The desk refuses a claim during a break, and at the person's limit of claims. A claim that it has not answered yet
    counts, because it is in the log before any later approval.
    """
    if len(requests) > CLAIMS_MAX:
        return False
    deadline = Deadline(CLAIM_SEC_MAX)
    try:
        for request in requests:
            answer = app_state.reviewer_for(person).claim(request.request_id, deadline.remaining_sec)
            if answer.status == "refused":
                return False
    except SluicegateError as error:  # the denial could not be sent now either
        log.warning("could not claim what `%s` is about to deny: %s", person, error)
    return True


def deliver(app_state: AppState, entry: OutboxEntry) -> OutboxEntry:
    """Send a decision that still waits, and note the desk's answer."""
    was_waiting, send = app_state.outbox.end_wait(entry.id, "sending")
    if not was_waiting:
        return entry
    answers: list[VerdictAnswer] = []
    try:
        if send is not None:
            answers = send()
        elif entry.survives:  # the web UI has restarted, so the function that sends this denial is gone
            reason = entry.given["reason"]
            answers = app_state.reviewer_for(entry.person).deny_many(entry.request_ids, reason, DESK_TIMEOUT_SEC)
    except BadInput as error:
        answers = [_build_refusal(request_id, message=str(error)) for request_id in entry.request_ids]
    except SluicegateError as error:
        log.warning("a decision of `%s` may not have reached the desk: %s", entry.person, error)
    finally:
        entry = _record_answers(app_state, entry, answers)
    return entry


def _build_refusal(request_id: str, **details: Any) -> VerdictAnswer:
    return VerdictAnswer(request_id=request_id, verdict_id="", status="refused", **details)


def _record_answers(app_state: AppState, entry: OutboxEntry, answers: list[VerdictAnswer]) -> OutboxEntry:
    statuses = {answer.status for answer in answers} or {"unanswered"}
    state: EntryState
    if "unanswered" in statuses:
        state = "unconfirmed"
    elif "refused" in statuses:
        state = "refused"
    else:
        state = "done"
    # What was wrong with a probe quotes its payload, which is never stored unencrypted.
    answers = [replace(one, probe=replace(one.probe, why="")) if one.probe else one for one in answers]
    updated = replace(entry, state=state, answers=tuple(answers), at_ms=app_state.clock())
    app_state.outbox.update(updated)
    return updated


def _resolve_unconfirmed(app_state: AppState, entry: OutboxEntry) -> None:
    """Work out from the requests' state whether an unanswered decision was accepted."""
    answers = []
    verdict = "deny" if entry.action in ("deny", "destroy", "wrong", "harmful") else "approve"
    for request_id in entry.request_ids:
        request = app_state.desk.find(request_id, reader=entry.person)
        if request is not None and (entry.person, verdict) in [(vote.person, vote.verdict) for vote in request.votes]:
            needed = request.still_needed
            answers.append(VerdictAnswer(request_id=request_id, verdict_id="", status="accepted", still_needed=needed))
        elif request is not None and request.probe is not None:
            answers.append(VerdictAnswer(request_id=request_id, verdict_id="", status="accepted", probe=request.probe))
        elif request is not None and request.outcome is not None:
            answers.append(_build_refusal(request_id, code="already_resolved"))
        else:
            return
    _record_answers(app_state, entry, answers)


def _get_retention_ms(entry: OutboxEntry) -> int:
    return FAILED_RETENTION_MS if entry.probe_answers else RETENTION_MS.get(entry.state, FAILED_RETENTION_MS)


class OutboxSender:
    """A thread that sends decisions when they are due and removes old ones, until it is closed."""

    def __init__(self, app_state: AppState) -> None:
        self._app_state = app_state
        self._stop = threading.Event()
        self._delivery_threads: list[threading.Thread] = []
        self._thread = threading.Thread(target=self._run, name="outbox", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        while not self._stop.wait(POLL_SEC):
            for entry in reversed(self._app_state.outbox.list_entries()):
                age_ms = self._app_state.clock() - entry.at_ms
                if entry.state == "waiting" and age_ms >= 0:
                    self._start_delivery(entry)
                elif age_ms > _get_retention_ms(entry):
                    self._app_state.outbox.remove(entry.id)
                elif entry.state == "unconfirmed":
                    _resolve_unconfirmed(self._app_state, entry)

    def _start_delivery(self, entry: OutboxEntry) -> None:
        # One thread per decision: while the desk is down, a blocked send must not delay the next one.
        thread = threading.Thread(target=deliver, args=(self._app_state, entry), name="verdict", daemon=True)
        self._delivery_threads = [*(running for running in self._delivery_threads if running.is_alive()), thread]
        thread.start()

    def close(self) -> None:
        """Send the pending decisions, and stop the thread."""
        self._stop.set()
        self._thread.join()
        for entry in self._app_state.outbox.list_entries():
            if entry.state == "waiting":
                self._start_delivery(entry)
        deadline = Deadline(CLOSE_SEC_MAX)
        for thread in self._delivery_threads:
            thread.join(deadline.remaining_sec)


def show_outbox(ctx: RequestContext) -> Response:
    """Render only the messages about the user's decisions, for the browser's script."""
    return ctx.render("outbox.html")


def handle_outbox_action(ctx: RequestContext) -> Response:
    """Undo one's own decision, send it now, or dismiss the message about it."""
    outbox = ctx.app_state.outbox
    action = ctx.path_param("word")
    entry = next(
        (candidate for candidate in outbox.list_entries(ctx.me.id) if candidate.id == ctx.path_param("decision_id")),
        None,
    )
    if action == "undo":
        if entry is None or not (outbox.end_wait(entry.id, "undone")[0] or entry.state in ("undone", "interrupted")):
            message = _("it is too late to undo this decision; an operator can still revoke or stop the job")
            raise HttpError(HTTPStatus.CONFLICT, message)
        return ctx.redirect(ui_text.build_requests_url(entry.request_ids))
    if action not in ("send", "dismiss"):
        raise HttpError(HTTPStatus.NOT_FOUND, _("unknown action `{word}`", word=action))
    if entry is not None and action == "send":
        deliver(ctx.app_state, entry)
    elif entry is not None:
        outbox.remove(entry.id)
    try:
        referer = urlsplit(ctx.request.headers.get("referer", ""))
    except ValueError:
        return ctx.redirect("/")
    return ctx.redirect(to_local_path(f"/?{referer.query}") if referer.path == "/" else "/")
