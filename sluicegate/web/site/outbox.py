"""Decisions that the page holds back so that they can be undone, and what became of them."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal

import msgspec
from msgspec.structs import replace

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.access.files import save_json
from sluicegate.web.site.language import _

log = logging.getLogger(__name__)
KEPT_MAX: Final = 100
"""How many decisions are kept for one person."""
State = Literal["waiting", "sending", "done", "refused", "unconfirmed", "interrupted", "undone"]
"""`unconfirmed` may have reached the desk; `interrupted` did not, because the page's process ended."""
UNDER_WAY: Final[tuple[State, ...]] = ("waiting", "sending")
Send = Callable[[], list[VerdictAnswer]]


class Outgoing(msgspec.Struct, frozen=True, kw_only=True):
    """One person's decision on one or more requests. ``word`` names the action, ``given`` is what they typed."""

    id: str
    person: str
    request_ids: tuple[str, ...]
    word: str
    given: dict[str, Any]
    at_ms: int
    """When it is sent; afterwards, when the answer came."""
    state: State = "waiting"
    answers: tuple[VerdictAnswer, ...] = ()
    survives: bool = False
    """Whether it is sent even after a restart: a denial of a job that runs if nobody answers."""

    @property
    def refusals(self) -> list[VerdictAnswer]:
        """The answers that say no."""
        return [each for each in self.answers if each.status == "refused"]


class Outbox:
    """Keeps each decision in a file of ``folder``, so that a crash hides none. Safe to share between threads."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lock = threading.RLock()
        self._kept: dict[str, Outgoing] = {}
        self._sends: dict[str, Send] = {}
        self.version = 0
        for path in folder.glob("*.json"):
            try:
                found = from_json(path.read_bytes(), Outgoing)
            except (OSError, msgspec.DecodeError) as error:
                log.warning("cannot read the decision in `%s`, so it is not sent: %s", path, error)
            else:
                self._kept[found.id] = _restarted(found)

    def all(self, person: str | None = None) -> list[Outgoing]:
        """The decisions of a person, or of everybody; the latest first."""
        with self._lock:
            return [each for each in reversed(self._kept.values()) if person in (None, each.person)]

    def under_way(self, person: str | None = None) -> set[str]:
        """The requests that a person, or anybody, has decided while the desk has not answered yet."""
        return {name for each in self.all(person) if each.state in UNDER_WAY for name in each.request_ids}

    def add(self, new: Outgoing, send: Send) -> None:
        """Keep a decision. Raises BadInput for a second one on a request or for too many; Unavailable."""
        with self._lock:
            if self.under_way(new.person) & set(new.request_ids):
                raise BadInput(_("you have just decided this, perhaps in another tab; undo that first"))
            for old in self.all(new.person):
                if old.state == "done" or set(old.request_ids) <= set(new.request_ids):
                    self.forget(old.id)
            if len(self.all(new.person)) >= KEPT_MAX:
                raise BadInput(_("too many of your decisions are open; read and dismiss the messages about them"))
            try:
                self._write(new)
            except OSError as error:
                raise Unavailable(_("the page cannot save your decision: {error}", error=error.strerror)) from None
            self._kept[new.id], self._sends[new.id] = new, send
            self.version += 1

    def take(self, decision_id: str, state: Literal["sending", "undone"]) -> tuple[bool, Send | None]:
        """End the wait. Of all callers one gets True, and how to send it unless the process has restarted."""
        with self._lock:
            found = self._kept.get(decision_id)
            if found is None or found.state != "waiting":
                return False, None
            self.change(replace(found, state=state))
            return True, self._sends.pop(decision_id, None)

    def change(self, new: Outgoing) -> None:
        """Note what became of a decision."""
        with self._lock:
            self._kept[new.id] = new
            self.version += 1
            try:
                self._write(new)
            except OSError as error:  # a full disk must not stop an undo, and the old file is no longer true
                log.warning("cannot save what became of decision `%s`: %s", new.id, error)
                self._delete(new.id)

    def forget(self, decision_id: str) -> None:
        """Drop a decision, unless it is under way."""
        with self._lock:
            if decision_id in self._kept and self._kept[decision_id].state not in UNDER_WAY:
                del self._kept[decision_id]
                self._delete(decision_id)
                self.version += 1

    def _delete(self, decision_id: str) -> None:
        with suppress(OSError):
            (self._folder / f"{decision_id}.json").unlink()

    def _write(self, new: Outgoing) -> None:
        # Edits are parts of a payload, which is never stored unencrypted. Their paths say that there were some.
        edits = dict.fromkeys(new.given.get("edits", ()), "")
        save_json(self._folder / f"{new.id}.json", replace(new, given={**new.given, "edits": edits}))


def _restarted(found: Outgoing) -> Outgoing:
    """Nobody could undo while the page was away, so what waited then is not sent."""
    if found.state == "sending":
        return replace(found, state="unconfirmed")
    return replace(found, state="interrupted") if found.state == "waiting" and not found.survives else found
