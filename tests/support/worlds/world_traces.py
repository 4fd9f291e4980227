"""The key service's traces, on the log of a world in memory."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from sluicegate.clients.desk.trace import to_safe_trace
from sluicegate.processors.keys.call_index import CallStore
from sluicegate.processors.keys.traces import TraceBuilder
from sluicegate.streams.keys.request import KeyRequest
from sluicegate.streams.keys.traces import Trace
from sluicegate.streams.views.follower import Source
from tests.support.worlds.key_access import KeyAccess
from tests.support.worlds.world import CODEC, TENANT, World


class WorldTraces:
    """A `TraceBuilder` whose index, in a folder, follows a world. It reads the Kafka topics in the order ``topics``."""

    def __init__(self, world: World, folder: Path, topics: tuple[str, ...] = CallStore.topics) -> None:
        self._world, self._topics = world, topics
        self._read_counts: Counter[str] = Counter()
        self.store = CallStore(Path(mkdtemp(dir=folder)), "calls")
        self.store.resume(Source("world", {}, lambda _: {}))
        self.builder = TraceBuilder(KeyAccess(world).grounds, self.follow)

    def follow(self, _until_ms: int | None = None) -> CallStore:
        for topic in self._topics:
            records = self._world.log.records(topic)[self._read_counts[topic] :]
            self._read_counts[topic] += len(records)
            self.store.apply([(CODEC.decode(record.value), record) for record in records], {})
        return self.store

    def read(self, person: str, **question: Any) -> Trace:
        """Return what `Reviewer.trace` or `Reviewer.job_trace` would."""
        request = KeyRequest(tenant=TENANT, verb="trace", issued_at_ms=0, nonce="", **question)
        return to_safe_trace(self.builder.build(f"person/{person}", request, self._world.keys))
