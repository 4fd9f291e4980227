"""`DeskView`, a live view of a desk's approval requests that many reviewers can share.

    with DeskView(settings) as view:
        view.refresh()                                 # wait until the view has reached the end of the log
        for request in view.requests(reader="ken"):    # answered from memory
            print(request.topic, request.reason)

One thread follows the log and applies its events to a `DeskFold`. All other threads read that state under a lock. The
view also sends the signed actions of reviewers to the desk, and waits for the desk's answers.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final, Self, TypeVar

from sluicegate.clients.desk.fold import ContentRule, DeskFold
from sluicegate.clients.desk.request import DEFAULT_DESK, Request, VerdictAnswer, add_decrypted_texts
from sluicegate.clients.desk.titles import DeskTitles
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import DamagedState, SluicegateError, Unavailable
from sluicegate.schemas.events import Alarmed, Event, Score, Sealed
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.titles import KeyringTitleReader, TitleReader
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import VERDICTS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.kafka.client import STALL_SEC_MAX, Publisher, RecordMetadata
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.views.follower import Follower
from sluicegate.streams.views.request_sink import RequestsSink
from sluicegate.streams.views.reviewers import ReviewerRecord

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

T = TypeVar("T")

CLOSED_SHOWN_MAX: Final = 50
REBUILD_SEC_MAX: Final = 5.0
"""How long a read waits while the view is rebuilt."""
Keys = Callable[[str], Keyring]
"""Returns the keyring for a request's encrypted texts."""


class DeskView:
    """A live view of a desk. Thread-safe. Call ``close`` at the end, or use it in a ``with`` block.

    The constructor connects to Kafka and raises LoginRefused, NotPermitted or Unavailable. If Kafka fails later, the
    view keeps its last state and reconnects. `failure` then has the error, and only `refresh` raises it. If the view's
    store is damaged, the view is rebuilt from the log. A read waits for that, and raises Unavailable after
    `REBUILD_SEC_MAX`.

    Encrypted titles are shown only if you pass ``titles``, from `sluicegate.streams.keys.titles.create_title_reader`.

    Closed requests are known for 30 days. Without ``history``, a new view starts reading at the oldest open request,
    and its reviewer statistics leave out the earlier days. `get_view_for` reads those days when it needs them.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        desk: str = DEFAULT_DESK,
        user: str = "reviewer",
        titles: TitleReader | None = None,
        history: bool = True,
    ) -> None:
        self.desk = desk
        self._settings, self._user, self._has_history = settings, user, history
        self._codec = Codec(get_registry(settings.registry_url))
        self._publisher = Publisher(settings, user)
        self.titles = titles or KeyringTitleReader(NoKeyring())
        self._titles = DeskTitles(self.titles, self._titles_changed)
        self._fold = DeskFold(self._titles.add) if history else DeskFold(self._titles.add, CLOSED_SHOWN_MAX)
        self._follower = Follower(settings, user, RequestsSink(settings, user, self._fold, desk, history=history))
        self._changed = self._follower.changed
        self._titles_version = 0
        self._history: DeskView | None = None
        self._opening_history = threading.Lock()
        self._follower.start()
        self._decrypting = threading.Thread(target=self._titles.run, name=f"titles {desk}", daemon=True)
        self._decrypting.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections and wake all waiting callers."""
        self._follower.close()
        self._titles.close()
        self._decrypting.join()
        self._publisher.close()
        with self._opening_history:
            if self._history is not None:
                self._history.close()

    @property
    def failure(self) -> SluicegateError | None:
        """Why the log cannot be read at the moment."""
        return self._follower.failure

    @property
    def _version(self) -> int:
        return self._follower.version + self._titles_version

    def _titles_changed(self) -> None:
        with self._changed:
            self._titles_version += 1
            self._changed.notify_all()

    def _read(self, read: Callable[[], T]) -> T:
        """Call ``read`` with the lock held, and never on a view that is only partly rebuilt."""
        with self._changed:
            if not self._follower.is_rebuilding:
                with suppress(DamagedState):
                    return read()
            if not self._follower.wait_until_current(REBUILD_SEC_MAX) or self._follower.is_rebuilding:
                raise DamagedState("the list of requests is being rebuilt from the log; try again in a moment")
            return read()

    # --- blocking calls

    def refresh(self) -> None:
        """Wait until the view is up to date. Raises Unavailable or another error if the log cannot be read."""
        version = self._follower.version
        while not self._follower.wait_until_current(STALL_SEC_MAX):
            if version == self._follower.version:
                raise Unavailable(f"desk `{self.desk}` cannot be read to its end; check that Kafka runs, and try again")
            version = self._follower.version
        self._titles.wait()

    def get_view_for(self, request_id: str) -> DeskView:
        """Return this view if it has the request or ``history``; otherwise a view with ``history``.

        Call `refresh` first. Raises the same errors as `refresh`.
        """
        if self._has_history or self._read(lambda: self._fold.find(request_id)) is not None:
            return self
        with self._opening_history:
            if self._follower.closed:
                return self
            if self._history is None:
                self._history = DeskView(self._settings, desk=self.desk, user=self._user, titles=self.titles)
                if self._fold.content_rule is not None:
                    self._history.restrict_content(self._fold.content_rule)
        self._history.refresh()
        return self._history

    def await_change(self, since: int, timeout_sec: float) -> int:
        """Wait up to ``timeout_sec`` for a version after ``since``; returns the current version. They start at 0."""
        with self._changed:
            self._changed.wait_for(lambda: self._version > since or self._follower.closed, timeout_sec)
            return self._version

    def send(self, signer: Signer, event: Event, event_id: str, issued_at_ms: int) -> RecordMetadata:
        """Send a signed event to the desk; returns its offset. Raises like `Publisher.publish`."""
        key = self.desk.encode()
        return self._publisher.publish_signed(signer, self._codec, VERDICTS, key, event, event_id, issued_at_ms)

    def await_answer(self, position: RecordMetadata, timeout_sec: float) -> VerdictAnswer | None:
        """The desk's answer to the record at this offset; None if there is none in time."""

        def answer() -> VerdictAnswer | None:
            return self._fold.answer(position.partition, position.offset)

        with self._changed:
            self._changed.wait_for(lambda: answer() is not None or self._follower.closed, timeout_sec)
            return answer()

    # --- reading

    def restrict_content(self, rule: ContentRule) -> None:
        """Withhold from each ``reader`` the titles and texts that this rule does not let them read."""
        self._fold.content_rule = rule

    def select_readable(self, reader: str, request_ids: Collection[str] | None = None) -> set[str]:
        """As `DeskFold.select_readable`."""
        return self._read(lambda: self._fold.select_readable(reader, request_ids, now_ms()))

    def requests(self, queue: str | None = None, *, reader: str | None = None) -> list[Request]:
        """The open requests without encrypted texts, oldest first, as ``reader`` may see them (None: everything)."""
        return self._read(lambda: self._fold.open(queue=queue, now_ms=now_ms(), reader=reader))

    def closed(
        self,
        predicate: Callable[[Request], bool] = lambda _: True,
        *,
        topic: str | None = None,
        reader: str | None = None,
        voter: str | None = None,
        count_max: int = CLOSED_SHOWN_MAX,
    ) -> list[Request]:
        """The latest closed requests that match ``predicate``; otherwise like `requests`."""

        def read() -> list[Request]:
            requests = self._fold.closed(topic=topic, voter=voter, now_ms=now_ms(), reader=reader)
            return list(islice(filter(predicate, requests), count_max))

        return self._read(read)

    def find(self, request_id: str, keys: Keys | None = None, *, reader: str | None = None) -> Request | None:
        """One request, open or closed; with ``keys``, such as `Reviewer.keys`, also its texts."""
        fold = self._fold
        from_store = self._read(lambda: fold.get_cached(request_id) is None and fold.get(request_id) is not None)
        if from_store and keys is not None:  # the request was loaded just now, so its title may still be encrypted
            self._titles.wait()
        view, texts = self._read(
            lambda: (fold.find(request_id, now_ms=now_ms(), reader=reader), fold.texts(request_id))
        )
        if view is None or texts is None or keys is None:
            return view
        # Decrypt outside the lock, because the key service may be slow.
        return add_decrypted_texts(view, texts, keys(texts.key_request_id))

    def get_raw_output(self, request_id: str) -> Sealed | None:
        """The encrypted, unmasked output of a request, if it has one."""
        return self._read(lambda: self._fold.get_raw_output(request_id))

    def get_payload(self, request_id: str) -> Sealed | None:
        """The encrypted payload of an open request."""
        return self._read(lambda: self._fold.get_payload(request_id))

    def second_reviews(self, reader: str) -> list[Request]:
        """The requests that wait for a second review, as ``reader`` may see them. Fast however long the queue is."""
        return self._read(lambda: self._fold.second_reviews(now_ms=now_ms(), reader=reader))

    def possible_probes(self, reader: str) -> set[tuple[str, str]]:
        """As `DeskFold.possible_probes`."""
        return self._read(lambda: self._fold.possible_probes(reader))

    def probe_sources(self) -> dict[str, str]:
        """As `DeskFold.probe_sources`."""
        return self._read(self._fold.probe_sources)

    def real_requests(self) -> list[Request]:
        """As `DeskFold.real_requests`."""
        return self._read(lambda: self._fold.real_requests(now_ms()))

    def scores(self) -> list[Score]:
        """As `DeskFold.scores`."""
        return self._read(self._fold.scores)

    def alarms(self) -> list[Alarmed]:
        """The latest alarms, oldest first."""
        return self._read(self._fold.alarms)

    def record(self, person: str) -> ReviewerRecord:
        """The statistics and status of one person."""
        return self._read(lambda: self._fold.record(person, now_ms()))

    def records(self) -> list[ReviewerRecord]:
        """The statistics and status of every person, sorted by name."""
        return self._read(lambda: self._fold.records(now_ms()))
