"""The state that all requests of one API process share: Kafka connections, the job index, and the waiting calls.

A call that waits for a job does not poll Kafka itself:

    the call, in the event loop     `subscribe(agent_id, job_id)`, and then waits for the event
    the thread that calls `poll`    reads a record about that job, adds it to the index, and sets the event
    the call                        reads the job from the index again

So a waiting call needs no thread. Calls take one only for slow work, such as writing to Kafka or asking for a key.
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
from sluicegate.grants.control import require_trusted_gates
from sluicegate.processors.base.control import load_policy
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import DamagedState
from sluicegate.schemas.events import AttemptOpened, AttemptRenewed, Grant, Refused, Repeated, SubmissionEvent
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DECISIONS, GRANTS_PREFIX, INTENTS, RESULTS
from sluicegate.streams.control.reader import ControlReader
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher, Tail
from sluicegate.streams.keys.folder import load_pool_signer
from sluicegate.streams.keys.logins import API_LOGIN

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

TOPICS: Final = (DECISIONS, RESULTS, GRANTS_PREFIX + AGENT_POOL)
POLL_SEC: Final = 0.2
DRAIN_SEC_MAX: Final = 2.0
RECENT_CALL_SEC: Final = 0.5
"""A call that began this recently may still be writing."""
THREADS: Final = 32
REPLIES_MAX: Final = 20_000


class Backend:
    """The shared state. Raises BadInput if a key file is missing, LoginRefused or Unavailable if Kafka is unusable."""

    def __init__(self, settings: Settings, instance: str, control: ControlReader[ControlState], codec: Codec) -> None:
        self.settings, self.codec, self._control = settings, codec, control
        self.gates, self.pool_signer = require_trusted_gates(settings), load_pool_signer(settings, AGENT_POOL)
        self.publisher = Publisher(settings, API_LOGIN)
        self.index = JobIndex(settings.run_dir / "state" / API_LOGIN / instance / f"{settings.tenant}.sqlite", codec)
        self.threads = ThreadPoolExecutor(THREADS, "api")
        self.replies: OrderedDict[tuple[int, int], Refused | Repeated] = OrderedDict()
        """The gate's latest replies that belong to no job, by partition and offset of the record replied to."""
        self.fault_at_ms = wall_clock.now_ms()
        """When this agent API started, or last could not reach Kafka. A report may have been lost until then."""
        self.waiting_calls = 0
        self._last_call_at = -RECENT_CALL_SEC
        self.stopping = self._caught_up = False
        self._tail: Tail | None = None
        self._startup_end_offsets: dict[tuple[str, int], int] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._waiters: dict[tuple[str, str], set[asyncio.Event]] = {}
        self._control_refresh: asyncio.Future[ControlState] | None = None

    def close(self) -> None:
        """Close the connections."""
        self.threads.shutdown(wait=False, cancel_futures=True)
        if self._tail is not None:
            self._tail.close()
        self.index.close()

    @property
    def ready(self) -> bool:
        """Whether calls can be answered from the index.

        The index must have read the log up to where it ended when this process started, or when damage was last found.
        If no agent can have called yet, there is nothing to read.
        """
        return (self._caught_up and not self.index.damaged) or not self._find_first_use_ms()

    def _find_first_use_ms(self) -> int:
        """Return since when agents can have called, in ms since the epoch; 0 if no token can be valid yet."""
        state = self._control.latest
        if state.first_token_at_ms or state.active is None:
            return state.first_token_at_ms
        return wall_clock.now_ms() if load_policy(state.active).token_issuer else 0

    @property
    def latest_documents(self) -> str:
        """The last known policy, perhaps without its agents. It may be out of date, so never permit anything by it."""
        active = self._control.latest.active
        assert active is not None, "the agent API's control waits for a policy"
        return active.rules_documents

    @property
    def logic_version(self) -> int:
        """The logic version that the log was last known to have."""
        return self._control.latest.logic_version

    @property
    def _retention_ms(self) -> int:
        return self._control.latest.settings.idempotency_window_sec * 1000 + KEPT_LONGER_MS

    async def get_control(self) -> ControlState:
        """Return the control state (tokens, policy, pauses), at most `control_age_ms_max` old. Raises StaleControl."""
        self._last_call_at = time.monotonic()
        if self._control.age_ms < self.settings.control_age_ms_max:
            return self._control.latest
        if self._control_refresh is None or self._control_refresh.done():
            self._control_refresh = asyncio.ensure_future(asyncio.to_thread(self._control.current))
        try:
            return await asyncio.shield(self._control_refresh)
        except BaseException:  # also if the caller gives up first
            self.fault_at_ms = wall_clock.now_ms()
            raise

    @contextmanager
    def subscribe(self, agent_id: str, job_id: str) -> Iterator[asyncio.Event]:
        """Yield an event that is set whenever a new record about the job is read. Use it in the event loop."""
        self._loop, changed = asyncio.get_running_loop(), asyncio.Event()
        waiters = self._waiters.setdefault((agent_id, job_id), set())
        waiters.add(changed)
        self.waiting_calls += 1
        try:
            yield changed
        finally:
            self.waiting_calls -= 1
            waiters.remove(changed)
            if not waiters:
                del self._waiters[agent_id, job_id]

    def drain(self) -> None:
        """Keep polling while calls are in progress, so that they get their decisions; at most `DRAIN_SEC_MAX`."""
        deadline = time.monotonic() + DRAIN_SEC_MAX
        while (now := time.monotonic()) < deadline:
            has_calls = self.waiting_calls or now < self._last_call_at + RECENT_CALL_SEC
            if not has_calls:
                break
            self.poll()

    def release_waiters(self) -> None:
        """Make all waiting calls respond now, because the process is shutting down."""
        self.stopping = True
        self._wake(None)

    def _wake(self, jobs: set[tuple[str, str]] | None) -> None:
        """Wake the calls that wait for these (agent, job id) pairs; with None, all calls. Any thread may call this."""

        def wake() -> None:
            for job in self._waiters if jobs is None else jobs:
                for changed in self._waiters.get(job, ()):
                    changed.set()

        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(wake)

    def poll(self) -> None:
        """Poll the log once and index it. Call it in a loop. Raises NotPermitted, Unavailable or StaleControl."""
        self.publisher.check()
        first_ms = self._find_first_use_ms()
        if not first_ms:  # nobody can have called, so there is nothing to index
            time.sleep(POLL_SEC)
            return
        try:
            self._read_log(first_ms - self._retention_ms)
        except DamagedState:
            # The next poll sets the index aside and reads the log again. Calls wait for that, or are told to retry.
            self._caught_up = False
            tail, self._tail = self._tail, None
            if tail is not None:
                tail.close()

    def _read_log(self, since_ms: int) -> None:
        if self._tail is None:
            self._tail = Tail(self.settings, API_LOGIN, (), start={}, lasting=True)
            self._resume(self._tail, since_ms)
        records, positions = self._tail.poll(POLL_SEC), self._tail.positions()
        self.index.raise_if_damaged()
        if records:
            self._index_records(records, positions)
        if not self._caught_up and self._tail.has_reached(self._startup_end_offsets):
            if self.index.is_rebuilding:
                self.fault_at_ms = wall_clock.now_ms()  # reports were refused until now
            self.index.is_rebuilding, self._caught_up = False, True
            self._wake(None)

    def _resume(self, tail: Tail, since_ms: int) -> None:
        """Continue after what the index has; a new index begins at ``since_ms``."""
        spans = {place: tail.fetch_offset_range(*place) for place in tail.list_partitions(TOPICS)}
        self._startup_end_offsets = {place: end for place, (_, end) in spans.items()}
        offsets = self.index.resume(f"{tail.cluster_id(DECISIONS)} {self.settings.tenant}", spans)
        if self.index.is_new:
            tail.assign(self._startup_end_offsets | tail.offsets_at(spans, since_ms))
        else:
            tail.assign(offsets)

    def _index_records(self, records: list[Record], positions: dict[tuple[str, int], int]) -> None:
        entries, replies, changed = [], {}, set()
        for record in records:
            event = self.codec.decode_or_none(record.value)
            agent_id, job_id = getattr(event, "agent_id", None), getattr(event, "job_id", None)
            if event is None or not agent_id or not job_id or isinstance(event, (AttemptOpened, AttemptRenewed)):
                continue
            changed.add((agent_id, job_id))
            if isinstance(event, (Refused, Repeated)):
                is_undecided = isinstance(event, Repeated) and event.decision is None  # its caller keeps waiting
                if event.cause.topic == INTENTS and not is_undecided:
                    replies[event.cause.partition, event.cause.offset] = event
            elif isinstance(event, (SubmissionEvent, Grant)):
                entries.append((agent_id, job_id, Entry(record, event)))
        behind = [partition for partition, end in self._startup_end_offsets.items() if positions[partition] < end]
        self.index.add(entries, positions, self._retention_ms, behind)
        self.replies.update(replies)  # last: a caller that sees a reply must see all earlier records
        while len(self.replies) > REPLIES_MAX:
            self.replies.popitem(last=False)
        self._wake(changed)
