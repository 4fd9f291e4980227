"""The state that all requests of one API process share: Kafka connections, the job indexes, and the waiting calls.

A call that waits for a job does not poll Kafka itself:

    the call, in the event loop     `subscribe(agent_id, job_id)`, and then waits for the event
    the follower's thread           reads a record about that job, adds it to the index, and sets the event
    the call                        reads the job from the index again

So a waiting call needs no thread. Calls take one only for slow work, such as writing to Kafka or asking for a key.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections import OrderedDict, deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from sluicegate.api.instances.peers import Credentials
from sluicegate.api.instances.placement import PEERS_MAX, Placement
from sluicegate.api.jobs.copies import Copies
from sluicegate.api.jobs.feed import Replies
from sluicegate.api.jobs.index import KEPT_LONGER_MS, JobIndex
from sluicegate.grants.control import require_trusted_gates
from sluicegate.processors.base.control import load_policy
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import NotWithdrawn, Refused, Repeated
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.control.reader import ControlReader
from sluicegate.streams.control.scopes import Loss
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.folder import load_pool_signer
from sluicegate.streams.keys.logins import API_LOGIN

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

DRAIN_SEC_MAX: Final = 2.0
DRAIN_POLL_SEC: Final = 0.05
RECENT_CALL_SEC: Final = 0.5
"""A call that began this recently may still be writing."""
THREADS: Final = 32
REPLIES_MAX: Final = 20_000

current_sender: Final[ContextVar[str]] = ContextVar("current_sender", default="")
"""The run id of the instance that has forwarded the current call, if one has."""


class Backend:
    """The shared state. Raises BadInput if a key file is missing, LoginRefused or Unavailable if Kafka is unusable."""

    def __init__(self, settings: Settings, instance: str, control: ControlReader[ControlState], codec: Codec) -> None:
        self.settings, self.codec, self._control = settings, codec, control
        self.gates, self.pool_signer = require_trusted_gates(settings), load_pool_signer(settings, AGENT_POOL)
        self.publisher = Publisher(settings, API_LOGIN)
        self.copies = Copies(settings, instance, codec, self, self._find_first_use_ms)
        credentials = Credentials(settings, self.pool_signer, lambda: control.latest)
        self.placement = Placement(settings, instance, self.copies, credentials)
        self.threads = ThreadPoolExecutor(THREADS, "api")
        self.replies: OrderedDict[tuple[int, int], Refused | Repeated | NotWithdrawn] = OrderedDict()
        """The gate's latest replies that belong to no job, by partition and offset of the record replied to."""
        self.fault_at_ms = wall_clock.now_ms()
        """When this agent API started, or last could not reach Kafka. A report may have been lost until then."""
        self.waiting_calls = 0
        self._records_read = {"owned": 0, "standby": 0}
        self._feeding = threading.Lock()  # a partition that is catching up has a thread of its own
        self._last_call_at = -RECENT_CALL_SEC
        self._is_stopping = False
        self._stopping_senders: deque[str] = deque(maxlen=PEERS_MAX)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._waiters: dict[tuple[str, str], set[asyncio.Event]] = {}
        self._control_refresh: asyncio.Future[ControlState] | None = None

    def start(self, address: str) -> None:
        """Begin to index this instance's share of the log. The other instances reach this one at ``address``."""
        self.placement.start(address, self._find_first_use_ms)

    def check(self) -> None:
        """Raise LoginRefused or Unavailable after an error from which only a restart recovers."""
        self.publisher.check()
        if not self.placement.is_running:
            raise Unavailable("the agent API no longer follows its partitions; see its log")

    def close(self) -> None:
        """Close the connections."""
        self.threads.shutdown(wait=False, cancel_futures=True)
        self.placement.close()
        self.copies.close()

    @property
    def ready(self) -> bool:
        """Whether this instance should get calls. If no agent can have called yet, there is nothing to read."""
        return self.placement.is_ready or not self._find_first_use_ms()

    @property
    def stopping(self) -> bool:
        """Whether the current call must not wait any longer, because an instance that it passes through shuts down."""
        return self._is_stopping or current_sender.get() in self._stopping_senders

    def get_index(self, partition: int) -> JobIndex:
        """Return the index of a partition. Raises Unavailable if this instance has none."""
        if (feed := self.copies.feeds.get(partition)) is None:
            raise Unavailable(f"partition {partition} has moved to another instance of the agent API")
        return feed.index

    def build_metrics(self) -> dict[str, Any]:
        """Return the numbers of the health report. Any index of a partition that another instance owns is `standby`."""
        partitions, size_bytes = {"owned": 0, "standby": 0}, {"owned": 0, "standby": 0}
        feeds = self.copies.feeds
        for partition, feed in feeds.items():
            partitions[self._name_copy(partition)] += 1
            size_bytes[self._name_copy(partition)] += feed.size_bytes
        return {
            "waiting_calls": self.waiting_calls,
            "indexed_partitions": partitions,
            "loading_partitions": sum(not self.copies.is_current(partition) for partition in feeds),
            "index_records_read": dict(self._records_read),
            "index_bytes": size_bytes,
            "unreachable_peers": self.placement.unreachable_peers,
        }

    def _name_copy(self, partition: int) -> str:
        return "owned" if partition in self.copies.owned else "standby"

    def _find_first_use_ms(self) -> int:
        """Return since when agents can have called, in ms since the epoch; 0 if no token can be valid yet."""
        state = self._control.latest
        if state.first_token_at_ms or state.active is None:
            return state.first_token_at_ms
        return wall_clock.now_ms() if load_policy(state.active).token_issuer else 0

    @property
    def latest_loss(self) -> Loss | None:
        """The last loss of records that this instance has read about."""
        return self._control.latest.loss

    @property
    def latest_documents(self) -> str:
        """The last known policy, perhaps without its agents. It may be out of date, so never permit anything by it."""
        active = self._control.latest.active
        assert active is not None, "the agent API's control waits for a policy"
        return active.rules_documents

    @property
    def retention_ms(self) -> int:
        """How long the index keeps a job after its end."""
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
        try:
            with self.counting_call():
                yield changed
        finally:
            waiters.remove(changed)
            if not waiters:
                del self._waiters[agent_id, job_id]

    @contextmanager
    def counting_call(self) -> Iterator[None]:
        """Count a call as waiting. Use it in the event loop."""
        self.waiting_calls += 1
        try:
            yield
        finally:
            self.waiting_calls -= 1

    def drain(self) -> None:
        """Hand the partitions over, and wait up to `DRAIN_SEC_MAX` for the calls in progress to get their decisions."""
        self.placement.leave()
        deadline = time.monotonic() + DRAIN_SEC_MAX
        while (now := time.monotonic()) < deadline:
            has_calls = self.waiting_calls or now < self._last_call_at + RECENT_CALL_SEC
            if not has_calls:
                break
            time.sleep(DRAIN_POLL_SEC)

    def release_waiters(self) -> None:
        """Make all waiting calls respond now, also the forwarded ones, because the process is shutting down."""
        self._is_stopping = True
        self._wake(None)
        self.placement.release_forwarded_calls()

    def release_waiters_of(self, sender: str) -> None:
        """Make the calls respond now that the instance with this run id has forwarded, because it is shutting down."""
        self._stopping_senders.append(sender)
        self._wake(None)

    def announce(self, changed: set[tuple[str, str]], replies: Replies) -> None:
        """Keep the gate's replies, and wake the calls that wait for these (agent, job id) pairs."""
        with self._feeding:
            self.replies.update(replies)
            while len(self.replies) > REPLIES_MAX:
                self.replies.popitem(last=False)
        self._wake(changed)

    def count_records(self, partition: int, count: int) -> None:
        """Count records that were read for a partition's index."""
        with self._feeding:
            self._records_read[self._name_copy(partition)] += count

    def _wake(self, jobs: set[tuple[str, str]] | None) -> None:
        """Wake the calls that wait for these (agent, job id) pairs; with None, all calls. Any thread may call this."""

        def wake() -> None:
            for job in self._waiters if jobs is None else jobs:
                for changed in self._waiters.get(job, ()):
                    changed.set()

        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(wake)
