"""The threads that fill the page's index from Kafka, and decrypt its titles."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.kafka.client import METADATA_TIMEOUT_SEC, Tail
from sluicegate.streams.keys.logins import WEB
from sluicegate.web.index.areas import AREAS, TOPICS
from sluicegate.web.index.store import Index, Offsets
from sluicegate.web.index.titles import Titles
from sluicegate.web.site.world import now_ms

if TYPE_CHECKING:
    from sluicegate.schemas.titles import TitleReader
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)
WAIT_SEC: Final = 0.25
AGAIN_SEC: Final = 2.0
ASK_SEC: Final = 5.0
"""How often Kafka is asked where the log ends. A reader alone cannot tell a quiet log from a Kafka that is away."""
BATCH: Final = 2_000
"""With so many records a transaction is full."""
STOP_SEC_MAX: Final = 2.0
TITLES_SEC: Final = 1.0


class Fed(NamedTuple):
    """An index and its titles, both kept up to date."""

    store: Index
    titles: Titles


@contextmanager
def fed_index(settings: Settings, reader: TitleReader) -> Iterator[Fed]:
    """The index in the run folder. It follows the log until the block ends, and waits for a Kafka that is away."""
    index, stop = Index(settings.run_dir / "index", AREAS, now_ms), threading.Event()
    thread = threading.Thread(target=_feed, args=(settings, index, stop), name="index", daemon=True)
    thread.start()
    titles = Titles(index, reader, now_ms)
    threading.Thread(target=_decrypt, args=(titles, stop), name="index titles", daemon=True).start()
    try:
        yield Fed(index, titles)
    finally:
        stop.set()
        thread.join(STOP_SEC_MAX)  # it may be waiting for Kafka; the file is whole at any time


def _decrypt(titles: Titles, stop: threading.Event) -> None:
    while not stop.is_set():
        if not titles.keep_up():
            stop.wait(TITLES_SEC)


def _feed(settings: Settings, index: Index, stop: threading.Event) -> None:
    with closing(index):
        while not stop.is_set():
            try:
                with closing(Tail(settings, WEB, TOPICS, start=_start(settings, index), batched=True)) as tail:
                    _follow(tail, Codec(registry_for(settings.registry_url)), index, stop)
            except Exception as error:  # no event is skipped; meanwhile pages say that the latest ones are missing
                unexpected = not isinstance(error, SluicegateError)
                log.warning("cannot fill the page's index, trying again: %s", error, exc_info=unexpected)
                stop.wait(AGAIN_SEC)


def _start(settings: Settings, index: Index) -> Offsets:
    with closing(Tail(settings, WEB, (), start={})) as asking:
        places = [(topic, partition) for topic in TOPICS for partition in range(asking.partition_count(topic))]
        cluster = asking.consumer.list_topics(timeout=METADATA_TIMEOUT_SEC).cluster_id
        return index.resume(f"{cluster} {settings.tenant} {TOPICS}", {place: asking.span(*place) for place in places})


def _follow(tail: Tail, codec: Codec, index: Index, stop: threading.Event) -> None:
    ends: Offsets = {}
    asked_ms, ask_at = 0, 0.0
    while not (stop.is_set() or index.damaged):
        if not ends and time.monotonic() >= ask_at:
            asked_ms, ask_at = now_ms(), time.monotonic() + ASK_SEC
            ends = {place: tail.span(*place)[1] for place in tail.positions()}
        records = tail.poll(WAIT_SEC)
        while records and len(records) < BATCH and (more := tail.poll(0)):
            records += more
        if records:
            # What cannot be decoded is an event of a newer version, for which no area has a fold.
            index.see(filter(None, (codec.decode_or_none(record.value) for record in records)), tail.positions())
            index.alive()
        if ends and all(at >= ends[place] for place, at in tail.positions().items()):
            ends = {}
            index.alive(asked_ms)
