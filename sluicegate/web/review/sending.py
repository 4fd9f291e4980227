"""Undo: a decision waits ten seconds in the outbox. Then it is signed and sent, with or without its browser."""

from __future__ import annotations

import secrets
import threading
import time
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec.structs import replace
from starlette.responses import Response

from sluicegate.clients.desk.request import Request, VerdictAnswer
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.web.review.actions import ANSWER_SEC_MAX
from sluicegate.web.site import words
from sluicegate.web.site.language import _
from sluicegate.web.site.outbox import Outgoing, Send, State
from sluicegate.web.site.visits import Refusal, Visit, log, own_path
from sluicegate.web.site.world import World

UNDO_MS: Final = 10_000
LEFT_MS_MIN: Final = 30_000
"""With less time to the deadline a decision is sent at once, so that waiting cannot make it late."""
KEPT_MS: Final = {"done": 20_000, "undone": 12 * 3_600_000}
"""How long a decision is kept by its state. An undone one fills its form again."""
FAILED_KEPT_MS: Final = 7 * 86_400_000
LOOK_SEC: Final = 0.1
CLOSE_SEC_MAX: Final = 3.0
CLAIMS_MAX: Final = 20
REASON_CHARS_MAX: Final = 10_000


def hold(visit: Visit, requests: Sequence[Request], word: str, given: dict[str, Any], send: Send) -> Outgoing:
    """Put a decision into the outbox, or send it if it cannot wait. Raises BadInput or Unavailable before either."""
    world, me = visit.world, visit.me.id
    if len(given.get("reason", "")) > REASON_CHARS_MAX:
        raise BadInput(_("a reason has at most {most} characters; shorten it", most=REASON_CHARS_MAX))
    waiting = [each for each in requests if each.outcome is None]
    urgent = any(each.expires_at_ms - visit.now_ms < LEFT_MS_MIN or words.stops_work(each, word) for each in waiting)
    new = Outgoing(
        id=secrets.token_hex(12),
        person=me,
        request_ids=tuple(each.request_id for each in requests),
        word=word,
        given=given,
        at_ms=visit.now_ms + UNDO_MS,
        survives=word == "deny" and any(each.on_timeout == "approve" for each in requests),
    )
    world.outbox.add(new, send)
    if urgent or not waiting:
        return deliver(world, new)
    # The claim keeps others from approving meanwhile. An approval takes none: that would get it past a due break.
    if word in ("deny", "destroy"):
        try:
            for each in waiting[:CLAIMS_MAX]:
                world.hand(me).claim(each.request_id, 0)
        except SluicegateError as error:
            log.warning("could not claim what `%s` is about to deny: %s", me, error)
    return new


def deliver(world: World, outgoing: Outgoing) -> Outgoing:
    """Send a decision that still waits, and note the desk's answer."""
    taken, send = world.outbox.take(outgoing.id, "sending")
    if not taken:
        return outgoing
    answers: list[VerdictAnswer] = []
    try:
        if send is not None:
            answers = send()
        elif outgoing.survives:
            reason = outgoing.given["reason"]
            answers = world.hand(outgoing.person).deny_many(outgoing.request_ids, reason, ANSWER_SEC_MAX)
    except BadInput as error:
        answers = [_refusal(each, message=str(error)) for each in outgoing.request_ids]
    except SluicegateError as error:
        log.warning("a decision of `%s` may not have reached the desk: %s", outgoing.person, error)
    finally:
        outgoing = _answered(world, outgoing, answers)
    return outgoing


def _refusal(request_id: str, **why: Any) -> VerdictAnswer:
    return VerdictAnswer(request_id=request_id, verdict_id="", status="refused", **why)


def _answered(world: World, outgoing: Outgoing, answers: list[VerdictAnswer]) -> Outgoing:
    said = {each.status for each in answers} or {"unanswered"}
    state: State = "unconfirmed" if "unanswered" in said else "refused" if "refused" in said else "done"
    found = replace(outgoing, state=state, answers=tuple(answers), at_ms=world.clock())
    world.outbox.change(found)
    return found


def _confirm(world: World, outgoing: Outgoing) -> None:
    """Read from the requests what the desk did not say in time."""
    answers = []
    verdict = "deny" if outgoing.word in ("deny", "destroy", "wrong", "harmful") else "approve"
    for name in outgoing.request_ids:
        found = world.desk.find(name, reader=outgoing.person)
        if found is not None and (outgoing.person, verdict) in [(vote.person, vote.verdict) for vote in found.votes]:
            needed = found.still_needed
            answers.append(VerdictAnswer(request_id=name, verdict_id="", status="accepted", still_needed=needed))
        elif found is not None and found.outcome is not None:
            answers.append(_refusal(name, code="already_resolved"))
        else:
            return
    _answered(world, outgoing, answers)


class Sender:
    """One thread that sends what is due and forgets what is old, until it is closed."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._ending = threading.Event()
        self._sending: list[threading.Thread] = []
        self._thread = threading.Thread(target=self._run, name="outbox", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        while not self._ending.wait(LOOK_SEC):
            for each in reversed(self._world.outbox.all()):
                age_ms = self._world.clock() - each.at_ms
                if each.state == "waiting" and age_ms >= 0:
                    self._start(each)
                elif age_ms > KEPT_MS.get(each.state, FAILED_KEPT_MS):
                    self._world.outbox.forget(each.id)
                elif each.state == "unconfirmed":
                    _confirm(self._world, each)

    def _start(self, outgoing: Outgoing) -> None:
        # A thread for each: while the desk is away, one that waits for its answer must not make the next one late.
        thread = threading.Thread(target=deliver, args=(self._world, outgoing), name="verdict", daemon=True)
        self._sending = [*(each for each in self._sending if each.is_alive()), thread]
        thread.start()

    def close(self) -> None:
        """Send what still waits, and end."""
        self._ending.set()
        self._thread.join()
        for each in self._world.outbox.all():
            if each.state == "waiting":
                self._start(each)
        until = time.monotonic() + CLOSE_SEC_MAX
        for thread in self._sending:
            thread.join(max(0.0, until - time.monotonic()))


def show(visit: Visit) -> Response:
    """The messages about one's decisions alone, for the script of any page."""
    return visit.page("outbox.html")


def change(visit: Visit) -> Response:
    """Undo one's own decision, send it now, or dismiss the message about it."""
    outbox, word = visit.world.outbox, visit.place("word")
    found = next((each for each in outbox.all(visit.me.id) if each.id == visit.place("decision_id")), None)
    if word == "undo":
        if found is None or not (outbox.take(found.id, "undone")[0] or found.state in ("undone", "interrupted")):
            said = _("it is too late to undo this decision; an operator can still revoke or stop the job")
            raise Refusal(HTTPStatus.CONFLICT, said)
        return visit.go(words.address(found.request_ids))
    if word not in ("send", "dismiss"):
        raise Refusal(HTTPStatus.NOT_FOUND, _("unknown action `{word}`", word=word))
    if found is not None and word == "send":
        deliver(visit.world, found)
    elif found is not None:
        outbox.forget(found.id)
    try:
        back = urlsplit(visit.request.headers.get("referer", ""))
    except ValueError:
        return visit.go("/")
    return visit.go(own_path(f"/?{back.query}") if back.path == "/" else "/")
