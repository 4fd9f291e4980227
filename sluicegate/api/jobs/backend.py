"""What all calls of one door share: the connections to Kafka, the index of jobs, and who waits for which job.

One thread reads the log (`follow`). Calls run in an event loop and take a thread only to write or to ask for a key.
"""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from sluicegate.api.jobs.index import KEPT_LONGER_MS, JobIndex
from sluicegate.api.jobs.job import Entry
from sluicegate.clients.grants.control import believed_gates
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import AttemptOpened, AttemptRenewed, Grant, Refused, Repeated, SubmissionEvent
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DECISIONS, INTENTS, RESULTS
from sluicegate.streams.control.reader import ControlReader
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher, Tail
from sluicegate.streams.keys.folder import pool_signer
from sluicegate.streams.keys.logins import DOOR

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

TOPICS: Final = (DECISIONS, RESULTS, f"job.grants.{AGENT_POOL}")
LOOK_SEC: Final = 0.2
DRAIN_SEC_MAX: Final = 2.0
QUIET_SEC: Final = 0.5
"""A call that began this recently may still be writing."""
THREADS: Final = 32
REPLIES_MAX: Final = 20_000


class Backend:
    """Raises BadInput if a key file is missing, LoginRefused or Unavailable if Kafka cannot be used."""

    def __init__(self, settings: Settings, instance: str, control: ControlReader[ControlState], codec: Codec) -> None:
        self.settings, self.codec, self._control = settings, codec, control
        self.gates, self.pool_signer = believed_gates(settings), pool_signer(settings, AGENT_POOL)
        self.publisher = Publisher(settings, DOOR)
        self.index = JobIndex(settings.run_dir / "state" / DOOR / instance / f"{settings.tenant}.sqlite", codec)
        self.threads = ThreadPoolExecutor(THREADS, "door")
        self.replies: OrderedDict[tuple[int, int], Refused | Repeated] = OrderedDict()
        """The gate's last answers that belong to no job, by partition and offset of what it answers."""
        self.fault_at_ms = wall_clock.now_ms()
        """When this door started, or last could not reach Kafka. A report may have been lost until then."""
        self.waiting = 0
        self._called_at = -QUIET_SEC
        self.stopping = self._caught_up = False
        self._tail: Tail | None = None
        self._ends: dict[tuple[str, int], int] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._watching: dict[tuple[str, str], set[asyncio.Event]] = {}
        self._confirming: asyncio.Future[ControlState] | None = None

    def close(self) -> None:
        """Close the connections."""
        self.threads.shutdown(wait=False, cancel_futures=True)
        if self._tail is not None:
            self._tail.close()
        self.index.close()

    @property
    def ready(self) -> bool:
        """Whether the index has all that was in the log when the door started."""
        return self._caught_up or not self._control.latest.first_token_at_ms

    @property
    def _kept_ms(self) -> int:
        return self._control.latest.settings.idempotency_window_sec * 1000 + KEPT_LONGER_MS

    async def control(self) -> ControlState:
        """Tokens, policy and pauses, at most `control_age_ms_max` old. Raises StaleControl."""
        self._called_at = time.monotonic()
        if self._control.age_ms < self.settings.control_age_ms_max:
            return self._control.latest
        if self._confirming is None or self._confirming.done():
            self._confirming = asyncio.ensure_future(asyncio.to_thread(self._control.current))
        try:
            return await asyncio.shield(self._confirming)
        except BaseException:  # also if the caller gives up first
            self.fault_at_ms = wall_clock.now_ms()
            raise

    @contextmanager
    def watching(self, agent_id: str, job_id: str) -> Iterator[asyncio.Event]:
        """An event that is set whenever the log says more about a job. Use it in the event loop."""
        self._loop, changed = asyncio.get_running_loop(), asyncio.Event()
        watchers = self._watching.setdefault((agent_id, job_id), set())
        watchers.add(changed)
        self.waiting += 1
        try:
            yield changed
        finally:
            self.waiting -= 1
            watchers.remove(changed)
            if not watchers:
                del self._watching[agent_id, job_id]

    def drain(self) -> None:
        """Read on while calls are under way, so that they get their decisions; at most `DRAIN_SEC_MAX`."""
        deadline = time.monotonic() + DRAIN_SEC_MAX
        while (now := time.monotonic()) < deadline and (self.waiting or now < self._called_at + QUIET_SEC):
            self.follow()

    def release(self) -> None:
        """Let all calls that wait answer now, because the door stops."""
        self.stopping = True
        self._wake(None)

    def _wake(self, jobs: set[tuple[str, str]] | None) -> None:
        def wake() -> None:
            for job in self._watching if jobs is None else jobs:
                for changed in self._watching.get(job, ()):
                    changed.set()

        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(wake)

    def follow(self) -> None:
        """Read on in the log for a moment. Call it in a loop. Raises NotPermitted, Unavailable or StaleControl."""
        self.publisher.check()
        first_ms = self._control.latest.first_token_at_ms
        if not first_ms:  # a door that nobody uses costs nothing
            time.sleep(LOOK_SEC)
            return
        if self._tail is None:
            self._tail = self._open(first_ms - self._kept_ms)
        records, positions = self._tail.poll(LOOK_SEC), self._tail.positions()
        if records:
            self._take(records, positions)
        if not self._caught_up and all(positions[place] >= end for place, end in self._ends.items()):
            self._caught_up = True
            self._wake(None)

    def _open(self, since_ms: int) -> Tail:
        known = self.index.positions()
        tail = Tail(self.settings, DOOR, TOPICS, start=known or "end")
        self._ends = {place: tail.span(*place)[1] for place in tail.positions()}
        if not known:
            tail.rewind_to(since_ms)
        return tail

    def _take(self, records: list[Record], positions: dict[tuple[str, int], int]) -> None:
        kept, replies, changed = [], {}, set()
        for record in records:
            event = self.codec.decode_or_none(record.value)
            agent_id, job_id = getattr(event, "agent_id", None), getattr(event, "job_id", None)
            if event is None or not agent_id or not job_id or isinstance(event, (AttemptOpened, AttemptRenewed)):
                continue
            changed.add((agent_id, job_id))
            if isinstance(event, (Refused, Repeated)):
                is_undecided = isinstance(event, Repeated) and event.decision is None  # its caller waits on
                if event.cause.topic == INTENTS and not is_undecided:
                    replies[event.cause.partition, event.cause.offset] = event
            elif isinstance(event, (SubmissionEvent, Grant)):
                kept.append((agent_id, job_id, Entry(record, event)))
        self.index.add(kept, positions, self._kept_ms)
        self.replies.update(replies)  # only now: whoever sees a reply must see what came before it
        while len(self.replies) > REPLIES_MAX:
            self.replies.popitem(last=False)
        self._wake(changed)
