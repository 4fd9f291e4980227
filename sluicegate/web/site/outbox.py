"""Store the decisions that wait for a possible undo, and afterwards what became of them.

A decision moves through these states:

    waiting -> sending -> done, refused or unconfirmed
    waiting -> undone         the reviewer pressed undo
    waiting -> interrupted    the web UI's process crashed

Each decision is also written to a file, so that after a crash the reviewer is told that it was not sent.
`review/delivery.py` does the sending.
"""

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
from sluicegate.files.atomic import delete_file
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.access.files import save_json
from sluicegate.web.site.language import _

log = logging.getLogger(__name__)
PER_PERSON_MAX: Final = 100
"""How many decisions are kept for one person."""
PROBE_RESULTS_MAX: Final = 3
"""How many decisions on probes stay on the screen when the person decides again without dismissing them."""
EntryState = Literal["waiting", "sending", "done", "refused", "unconfirmed", "interrupted", "undone"]
"""An `unconfirmed` decision may have reached the desk. An `interrupted` one did not, because the web UI crashed."""
PENDING_STATES: Final[tuple[EntryState, ...]] = ("waiting", "sending")
SendVerdicts = Callable[[], list[VerdictAnswer]]


class OutboxEntry(msgspec.Struct, frozen=True, kw_only=True):
    """One person's decision on one or more requests. ``action`` names the action, ``given`` is what they typed."""

    id: str
    person: str
    request_ids: tuple[str, ...]
    action: str
    given: dict[str, Any]
    at_ms: int
    """When it is sent; afterwards, when the answer came."""
    state: EntryState = "waiting"
    answers: tuple[VerdictAnswer, ...] = ()
    survives: bool = False
    """Whether it is sent even after a restart: a denial of a job that runs if nobody answers."""

    @property
    def refusals(self) -> list[VerdictAnswer]:
        """The answers in which the desk refused a verdict."""
        return [answer for answer in self.answers if answer.status == "refused"]

    @property
    def probe_answers(self) -> list[VerdictAnswer]:
        """The answers that reveal a probe. The person has usually moved on by then, so these stay until dismissed."""
        return [answer for answer in self.answers if answer.probe is not None]


class Outbox:
    """Keeps each decision in a file of ``folder``, so that a crash hides none. Safe to share between threads."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lock = threading.RLock()
        self._entries: dict[str, OutboxEntry] = {}
        self._senders: dict[str, SendVerdicts] = {}
        self.version = 0
        for path in folder.glob("*.json"):
            try:
                entry = from_json(path.read_bytes(), OutboxEntry)
            except (OSError, msgspec.DecodeError) as error:
                log.warning("cannot read the decision in `%s`, so it is not sent: %s", path, error)
            else:
                self._entries[entry.id] = _recover_after_restart(entry)

    def list_entries(self, person: str | None = None) -> list[OutboxEntry]:
        """Return the decisions of one person, or of everybody, latest first."""
        with self._lock:
            return [entry for entry in reversed(self._entries.values()) if person in (None, entry.person)]

    def find_pending_request_ids(self, person: str | None = None) -> set[str]:
        """Return the requests that a person, or anybody, has decided and the desk has not yet answered."""
        return {
            request_id
            for entry in self.list_entries(person)
            if entry.state in PENDING_STATES
            for request_id in entry.request_ids
        }

    def add(self, entry: OutboxEntry, send: SendVerdicts) -> None:
        """Store a decision and the function that sends it.

        Raises BadInput if the person already has a pending decision on one of the requests, or has too many decisions
        here. Raises Unavailable if the file cannot be written.
        """
        with self._lock:
            if self.find_pending_request_ids(entry.person) & set(entry.request_ids):
                raise BadInput(_("you have just decided this, perhaps in another tab; undo that first"))
            unread = [one.id for one in self.list_entries(entry.person) if one.probe_answers][:PROBE_RESULTS_MAX]
            for earlier in self.list_entries(entry.person):
                if earlier.id in unread:
                    continue
                if earlier.state == "done" or set(earlier.request_ids) <= set(entry.request_ids):
                    self.remove(earlier.id)
            if len(self.list_entries(entry.person)) >= PER_PERSON_MAX:
                raise BadInput(
                    _(
                        "too many of your decisions are pending or have failed; "
                        "read and dismiss the messages at the bottom of the page"
                    )
                )
            try:
                self._write(entry)
            except OSError as error:
                raise Unavailable(_("the web UI cannot save your decision: {error}", error=error.strerror)) from None
            self._entries[entry.id], self._senders[entry.id] = entry, send
            self.version += 1

    def end_wait(self, decision_id: str, state: Literal["sending", "undone"]) -> tuple[bool, SendVerdicts | None]:
        """Move a waiting decision to ``state``. Return whether it was still waiting, and the function that sends it.

        If an undo and the sender call this at the same time, only one of them gets True. The function is None after a
        restart.
        """
        with self._lock:
            entry = self._entries.get(decision_id)
            if entry is None or entry.state != "waiting":
                return False, None
            self.update(replace(entry, state=state))
            return True, self._senders.pop(decision_id, None)

    def update(self, entry: OutboxEntry) -> None:
        """Store the new state of a decision."""
        with self._lock:
            self._entries[entry.id] = entry
            self.version += 1
            try:
                self._write(entry)
            except OSError as error:  # a full disk must not stop an undo, and the old file is now stale
                log.warning("cannot save what became of decision `%s`: %s", entry.id, error)
                self._delete(entry.id)

    def remove(self, decision_id: str) -> None:
        """Remove a decision, unless it is waiting or being sent."""
        with self._lock:
            if decision_id in self._entries and self._entries[decision_id].state not in PENDING_STATES:
                del self._entries[decision_id]
                self._delete(decision_id)
                self.version += 1

    def _delete(self, decision_id: str) -> None:
        with suppress(OSError):
            delete_file(self._folder / f"{decision_id}.json")

    def _write(self, entry: OutboxEntry) -> None:
        # Edits are parts of a payload, which is never stored unencrypted. Only their paths are kept.
        edits = dict.fromkeys(entry.given.get("edits", ()))
        save_json(self._folder / f"{entry.id}.json", replace(entry, given={**entry.given, "edits": edits}))


def _recover_after_restart(entry: OutboxEntry) -> OutboxEntry:
    """Adjust the state after a restart. Undo was unavailable meanwhile, so a waiting decision is normally not sent."""
    if entry.state == "sending":
        return replace(entry, state="unconfirmed")
    if entry.state == "waiting" and not entry.survives:
        return replace(entry, state="interrupted")
    return entry
