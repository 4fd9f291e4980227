"""A live view of a desk that many people share: one thread reads the log, everybody else reads the state."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from itertools import islice
from typing import TYPE_CHECKING, Final, Self

from sluicegate.clients.desk.fold import DeskFold
from sluicegate.clients.desk.record import ReviewerRecord
from sluicegate.clients.desk.request import DEFAULT_DESK, VERDICTS, Request, VerdictAnswer, with_texts
from sluicegate.clients.desk.titles import DeskTitles
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError, Unavailable, Undecodable
from sluicegate.schemas.events import Alarmed, Event, Sealed
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.titles import KeyringTitles, TitleReader
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.kafka.client import POLL_SEC, Published, Publisher, Start, Tail
from sluicegate.streams.keys.identity import Signer

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

TOPICS: Final = ("approval.requests", "approval.events")
CATCH_UP_SEC_MAX: Final = 15.0
"""How long a list waits for an open transaction of the desk, which Kafka aborts after 10 s."""
AGAIN_SEC: Final = 1.0
"""The pause after an error before the log is opened again."""
CLOSED_SHOWN_MAX: Final = 50
Keys = Callable[[str], Keyring]
"""Returns the keyring for a request's encrypted texts."""
_LOGGER: Final = logging.getLogger("sluicegate.clients")


class DeskView:
    """A live view of a desk. Thread-safe. Call ``close`` at the end, or use it in a ``with`` block.

    The constructor connects to Kafka and raises LoginRefused, NotPermitted or Unavailable. If Kafka fails later, the
    view keeps its last state and reconnects; `failure` has the error, and only `refresh` raises it.

    Requests have their titles only with ``titles``, from `sluicegate.streams.keys.titles.title_reader`.
    """

    def __init__(
        self, settings: Settings, *, desk: str = DEFAULT_DESK, user: str = "reviewer", titles: TitleReader | None = None
    ) -> None:
        self.desk = desk
        self._settings, self._user = settings, user
        self._codec = Codec(registry_for(settings.registry_url))
        self._publisher = Publisher(settings, user)
        self._titles = DeskTitles(titles or KeyringTitles(NoKeyring()), self._titles_changed)
        self._fold = DeskFold(self._titles.add)
        self._changed = threading.Condition()
        self._closing = threading.Event()
        self._version = 0
        self._wanted = self._reached = 0
        """Counts the calls of `refresh`, and how many of them the thread has served."""
        self.failure: SluicegateError | None = None
        self._tail = self._open("beginning")
        self._thread = threading.Thread(target=self._run, name=f"desk {desk}", daemon=True)
        self._thread.start()
        self._decrypting = threading.Thread(target=self._titles.run, name=f"titles {desk}", daemon=True)
        self._decrypting.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections; everyone who waits returns."""
        self._closing.set()
        with self._changed:
            self._changed.notify_all()
        self._titles.close()
        self._thread.join()
        self._decrypting.join()
        self._publisher.close()

    # --- the thread

    def _open(self, start: Start) -> Tail:
        return Tail(self._settings, self._user, TOPICS, start=start, key=self.desk.encode())

    def _run(self) -> None:
        tail = self._tail
        try:
            while not self._closing.is_set():
                try:
                    self._follow(tail)
                except SluicegateError as error:
                    _LOGGER.warning("cannot read desk `%s`, trying again: %s", self.desk, error)
                    self._fail(error)
                    self._closing.wait(AGAIN_SEC)
                    tail = self._reopened(tail)
        finally:  # nobody must wait for a thread that has ended
            self._closing.set()
            with self._changed:
                self._changed.notify_all()
            tail.close()

    def _reopened(self, tail: Tail) -> Tail:
        try:
            found = self._open(tail.positions())
        except SluicegateError:  # keep the old one; it fails again and is replaced then
            return tail
        tail.close()
        return found

    def _fail(self, error: SluicegateError) -> None:
        with self._changed:
            self.failure, self._reached = error, self._wanted
            self._changed.notify_all()

    def _follow(self, tail: Tail) -> None:
        """Process new records, and serve calls of `refresh`."""
        with self._changed:
            wanted, asked = self._wanted, self._wanted > self._reached
        if asked:
            self._catch_up(tail)
        else:
            self._see(tail.poll(POLL_SEC))
        if asked or self.failure is not None:
            with self._changed:
                self._reached, self.failure = wanted, None
                self._changed.notify_all()

    def _catch_up(self, tail: Tail) -> None:
        ends = {place: tail.span(*place)[1] for place in tail.positions()}
        patient_until = time.monotonic() + CATCH_UP_SEC_MAX
        while any(at < ends[place] for place, at in tail.positions().items()):
            if self._see(tail.poll(POLL_SEC)):
                patient_until = time.monotonic() + CATCH_UP_SEC_MAX
            if self._closing.is_set() or time.monotonic() > patient_until:
                return

    def _see(self, records: list[Record]) -> bool:
        """Process records; returns whether there were any of this desk."""
        events: list[tuple[Event, int]] = []
        for record in records:
            if record.key == self.desk.encode():
                try:
                    events.append((self._codec.decode(record.value), record.timestamp_ms))
                except Undecodable:  # an event of a newer version; skip it
                    continue
        if events:
            with self._changed:
                for event, appended_at_ms in events:
                    self._fold.see(event, appended_at_ms)
                self._version += 1
                self._changed.notify_all()
        return bool(events)

    def _titles_changed(self) -> None:
        with self._changed:
            self._version += 1
            self._changed.notify_all()

    # --- those who wait

    def refresh(self) -> None:
        """Wait until the view is up to date. Raises Unavailable or another error if the log cannot be read."""
        with self._changed:
            self._wanted += 1
            mine = self._wanted
            self._changed.wait_for(lambda: self._reached >= mine or self._closing.is_set())
            if self._closing.is_set():
                raise Unavailable(f"the view of desk `{self.desk}` is closed; create a new one")
            if self.failure is not None:
                raise self.failure
        self._titles.wait()

    def await_change(self, since: int, timeout_sec: float) -> int:
        """Wait up to ``timeout_sec`` for a version after ``since``; returns the current version. They start at 0."""
        with self._changed:
            self._changed.wait_for(lambda: self._version > since or self._closing.is_set(), timeout_sec)
            return self._version

    def say(self, signer: Signer, event: Event, event_id: str, issued_at_ms: int) -> Published:
        """Send a signed event to the desk; returns its offset. Raises like `Publisher.publish`."""
        key = self.desk.encode()
        return self._publisher.publish_signed(signer, self._codec, VERDICTS, key, event, event_id, issued_at_ms)

    def await_answer(self, place: Published, timeout_sec: float) -> VerdictAnswer | None:
        """The desk's answer to the record at this offset; None if there is none in time."""

        def answer() -> VerdictAnswer | None:
            return self._fold.answer(place.partition, place.offset)

        with self._changed:
            self._changed.wait_for(lambda: answer() is not None or self._closing.is_set(), timeout_sec)
            return answer()

    # --- reading

    def requests(self, queue: str | None = None, *, reader: str | None = None) -> list[Request]:
        """The open requests without encrypted texts, oldest first, as ``reader`` may see them (None: everything)."""
        with self._changed:
            return self._fold.open(queue=queue, now_ms=now_ms(), reader=reader)

    def closed(
        self,
        wanted: Callable[[Request], bool] = lambda _: True,
        *,
        topic: str | None = None,
        reader: str | None = None,
        voter: str | None = None,
        count_max: int = CLOSED_SHOWN_MAX,
    ) -> list[Request]:
        """The latest closed requests that match ``wanted``; otherwise like `requests`."""
        with self._changed:
            found = self._fold.closed(topic=topic, voter=voter, now_ms=now_ms(), reader=reader)
            return list(islice(filter(wanted, found), count_max))

    def find(self, request_id: str, keys: Keys | None = None, *, reader: str | None = None) -> Request | None:
        """One request, open or closed; with ``keys``, such as `Reviewer.keys`, also its texts."""
        with self._changed:
            view = self._fold.find(request_id, now_ms=now_ms(), reader=reader)
            texts = self._fold.texts(request_id)
        if view is None or texts is None or keys is None:
            return view
        return with_texts(
            view, texts, keys(texts.key_request_id)
        )  # outside the lock, because the key service may be slow

    def raw(self, request_id: str) -> Sealed | None:
        """The encrypted, unmasked output of a request, if it has one."""
        with self._changed:
            return self._fold.raw(request_id)

    def key_id(self, request_id: str) -> str:
        """The id of the encryption key of a request's job; empty without encryption."""
        with self._changed:
            return self._fold.key_id(request_id)

    def second_reviews(self, reader: str) -> list[Request]:
        """The requests that wait for a second review, as ``reader`` may see them. Fast however long the queue is."""
        with self._changed:
            return self._fold.second_reviews(now_ms=now_ms(), reader=reader)

    def alarms(self) -> list[Alarmed]:
        """The latest alarms, oldest first."""
        with self._changed:
            return self._fold.alarms()

    def record(self, person: str) -> ReviewerRecord:
        """The figures and status of one person."""
        with self._changed:
            return self._fold.record(person, now_ms())

    def records(self) -> list[ReviewerRecord]:
        """The same for everybody, by name."""
        with self._changed:
            return self._fold.records(now_ms())


def now_ms() -> int:
    """The time of this machine, in milliseconds since the epoch."""
    return time.time_ns() // 1_000_000
