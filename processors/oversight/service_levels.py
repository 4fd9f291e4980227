"""Build oversight's view of a desk from its journal: waiting times, open requests, claims and reviewers' breaks.

A waiting time is measured when a person decides a request that held something up. Timeouts and withdrawals do not
count. Waits are summarised like this:

    >>> compute_wait_stats([10_000, 20_000, 30_000, 600_000])
    WaitStats(count=4, median_ms=20000, p95_ms=600000)

Open requests are never dropped. Everything else has a limit, so memory does not grow with the length of the journal.
All times come from the journal, not from this machine's clock.
"""

from __future__ import annotations

import math
import statistics
from collections import OrderedDict, deque
from collections.abc import Iterable
from typing import Any, Final

import msgspec

from sluicegate.schemas.events import Alarmed, Event, Refused, Resolved
from sluicegate.schemas.ids import NOT_A_PERSON
from sluicegate.schemas.records import RequestKind
from sluicegate.streams.views.requests import RequestState, RequestsView

BLOCKING_KINDS: Final[tuple[RequestKind, ...]] = ("intent", "lost_attempt", "output", "step")
"""The kinds of requests that block something. Audits, changes of autonomy level and second reviews do not."""
HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS
RECENT_WAITS_MAX: Final = 50
"""Waits are measured over this many decisions, and over the last hour."""
LAST_HOUR_WAITS_MAX: Final = 5_000
"""How many waits of the last hour are kept for a queue."""
QUEUES_MAX: Final = 1_000
"""How many queues have their own statistics. Further queues count only in the total."""
REMEMBERED_MAX: Final = 10_000
"""The most alarms that are kept. The same limit applies to refused moves and to disagreements."""
ALL: Final = ""
"""The key for all queues together."""
DISAGREEMENT: Final = "disagreement"


class WaitStats(msgspec.Struct, frozen=True):
    """The number of waits, their median and 95th percentile (nearest rank)."""

    count: int
    median_ms: int
    p95_ms: int


def compute_wait_stats(waits: Iterable[int]) -> WaitStats | None:
    """Compute the count and percentiles of waiting times; None if there are none."""
    ranked = sorted(waits)
    if not ranked:
        return None
    count = len(ranked)
    return WaitStats(count, statistics.median_low(ranked), ranked[math.ceil(count * 0.95) - 1])


class WaitWindow:
    """How long requests of one queue waited for people."""

    __slots__ = ("_hour", "_last")

    def __init__(self) -> None:
        self._last: deque[int] = deque(maxlen=RECENT_WAITS_MAX)
        self._hour: deque[tuple[int, int]] = deque(maxlen=LAST_HOUR_WAITS_MAX)

    def add(self, at_ms: int, waited_ms: int) -> None:
        """Add the wait of a decided request."""
        self._last.append(waited_ms)
        self._hour.append((at_ms, waited_ms))

    def summarize_latest(self) -> WaitStats | None:
        """Summarize the waits of the last `RECENT_WAITS_MAX` decisions."""
        return compute_wait_stats(self._last)

    def summarize_last_hour(self, now_ms: int) -> WaitStats | None:
        """Summarize the waits of the decisions in the last hour."""
        while self._hour and self._hour[0][0] <= now_ms - HOUR_MS:
            self._hour.popleft()
        return compute_wait_stats(waited_ms for _, waited_ms in self._hour)


class Disagreement(msgspec.Struct, frozen=True):
    """A second reviewer has denied an approved job."""

    request_id: str
    job_id: str
    agent_id: str
    queue: str
    at_ms: int


class ServiceLevels:
    """The state of one desk, from its journal."""

    def __init__(self) -> None:
        self.waits: dict[str, WaitWindow] = {ALL: WaitWindow()}
        """The waiting times by queue; `ALL` for all queues together."""
        self._requests = RequestsView("journal", closed_cached_max=0)
        self.people = self._requests.people
        self.open: dict[str, RequestState] = {}
        """The requests that wait for people, by id, in the order in which people got them. Probes are left out."""
        self.disagreements: OrderedDict[str, Disagreement] = OrderedDict()
        """The disagreements of the last day, by request id."""
        self.alarmed: OrderedDict[tuple[str, str], int] = OrderedDict()
        """When each alarm was last raised, by `make_alarm_subject`."""
        self.refused_moves: OrderedDict[str, int] = OrderedDict()
        """When the desk refused to move a request to another queue, by the id of the move."""

    def apply(self, event: Event) -> None:
        """Process one event of the desk's journal."""
        self._requests.apply(event)
        if request_id := getattr(event, "request_id", None):
            state = self._requests.open_requests.get(request_id)
            if state is not None and state.is_real_work:
                self.open[request_id] = state
            else:
                self.open.pop(request_id, None)
        match event:
            case Resolved():
                self._on_resolved(event)
            case Alarmed():
                subject = make_alarm_subject(event.code, event.queue, event.message)
                _remember(self.alarmed, subject, event.at_ms)
            case Refused(subject="move", ref=str(ref)):
                _remember(self.refused_moves, ref, event.at_ms)
            case _:
                pass

    def _on_resolved(self, event: Resolved) -> None:
        self._requests.expire(event.at_ms - HOUR_MS)
        if not is_decided_by_person(event):
            return
        queue = event.queue or ALL
        if event.kind in BLOCKING_KINDS:
            self.waits[ALL].add(event.at_ms, event.waited_ms)
            if queue != ALL and (queue in self.waits or len(self.waits) <= QUEUES_MAX):
                self.waits.setdefault(queue, WaitWindow()).add(event.at_ms, event.waited_ms)
        elif event.kind == "second_review" and event.outcome == "denied":
            disagreement = Disagreement(event.request_id, event.job_id, event.agent_id, queue, event.at_ms)
            _remember(self.disagreements, event.request_id, disagreement)
        while self.disagreements and next(iter(self.disagreements.values())).at_ms <= event.at_ms - DAY_MS:
            self.disagreements.popitem(last=False)


def is_decided_by_person(event: Resolved) -> bool:
    """Check whether a person decided, and not a deadline, a rule, a model or a withdrawal."""
    return event.outcome in ("approved", "denied") and event.by is not None and not event.by.startswith(NOT_A_PERSON)


def make_alarm_subject(code: str, queue: str | None, message: str) -> tuple[str, str]:
    """Return the key by which repeats of an alarm are recognised: its code and queue, or a disagreement's message."""
    if code == DISAGREEMENT:
        return code, message
    return code, queue or ALL


def _remember(cache: OrderedDict[Any, Any], key: Any, value: Any) -> None:
    cache[key] = value
    cache.move_to_end(key)
    if len(cache) > REMEMBERED_MAX:
        cache.popitem(last=False)
