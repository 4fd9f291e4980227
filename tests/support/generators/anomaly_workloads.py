"""The anomaly score on generated traffic that drifts: false alarms beside the nominal ones, anomalies found by kind.

Three workloads of one agent each, seeded. Support refunds: office hours, log-normal amounts and a rate that both grow.
A nightly batch whose hour moves twice. A pipeline around the clock whose payloads and row counts grow. From the tenth
day on anomalies are put in, one episode in two days. What is learned, and when: an event that scores at most 0.8 runs
and is learned a minute later, an anomaly too, for nobody stopped it. One above 0.8 waits half an hour for a person, who
allows every ordinary event and one anomaly in five; those are learned then, the others never.
"""

from __future__ import annotations

import heapq
import random
from collections import Counter, deque
from collections.abc import Callable, Iterator
from typing import Final

import msgspec

from sluicegate.policies.rules.anomaly import Sketch, compute_anomaly_score, compute_bins
from sluicegate.policies.rules.features import Bins, Observation, hash_shape, hash_target

ALARM_ABOVE: Final = 0.8
NOMINAL_PER_1000: Final = 4.0
"""A score above 0.8 is a p-value below 10**-2.4."""

_MINUTE: Final = 60_000
_HOUR: Final = 60 * _MINUTE
_DAY: Final = 24 * _HOUR
_BEGIN: Final = 20_000 * _DAY
_INJECTED_FROM: Final = 10
_EPISODES_A_DAY: Final = 0.5
_ALLOWED_SHARE: Final = 0.2
_RECENT: Final = 10 * _MINUTE
_LEARNED_AFTER: Final = _MINUTE
_PERSON_TAKES: Final = 30 * _MINUTE
_BURST_EVENTS: Final = 20
_OTHERS: Final = 3
_OTHERS_SEED: Final = 1_000
_JOINS_BEFORE_END: Final = 10
"""In days."""
_TIMED_EVENTS: Final = 5_000


class Event(msgspec.Struct, order=True):
    """One intent; ``kind`` and ``episode`` are those of an injected anomaly, empty and 0 for ordinary ones."""

    at_ms: int
    number: int
    amount_usd: float | None
    affected_users: float | None
    payload_bytes: int
    shape: int
    target: int | None
    kind: str = ""
    episode: int = 0


class WorkloadResult(msgspec.Struct):
    """The result of one run: counts of ordinary events and their false alarms, by the sketch that scored them."""

    ordinary: Counter[str] = msgspec.field(default_factory=Counter)
    alarms: Counter[str] = msgspec.field(default_factory=Counter)
    alarms_of_days: Counter[int] = msgspec.field(default_factory=Counter)
    bins: list[tuple[int, Bins]] = []
    episodes: dict[str, set[int]] = {}
    found: dict[str, set[int]] = {}


Ordinary = Callable[[random.Random, int, int], Event]
"""An ordinary event of the workload at this time, with this number."""


class Workload(msgspec.Struct):
    """``events_an_hour`` by the time in ms; ``ordinary`` makes an event; ``kinds`` are the anomalies put in.

    ``odd_hour`` is the UTC hour at which next to nothing happens.
    """

    name: str
    days: int
    odd_hour: int
    events_an_hour: Callable[[int], float]
    ordinary: Ordinary
    kinds: tuple[str, ...]


REFUND_SHAPE: Final = hash_shape({"order": "o", "amount": 1, "reason": "late"})
REFUND_SHORT_SHAPE: Final = hash_shape({"order": "o", "amount": 1})
BATCH_SHAPE: Final = hash_shape({"table": "t", "rows": [{"id": 1}]})
PIPE_SHAPE: Final = hash_shape({"source": "s", "rows": 1, "schema": {"id": "int"}})
FOREIGN_SHAPE: Final = hash_shape({"order": "o", "amount": 1, "iban": "x", "callback": {"url": "u"}})


def _day(at_ms: int) -> float:
    return (at_ms - _BEGIN) / _DAY


def _hour(at_ms: int) -> float:
    return at_ms % _DAY / _HOUR


def _grown(daily: float, at_ms: int) -> float:
    return float(daily ** _day(at_ms))


def _refund_rate(at_ms: int) -> float:
    hour = _hour(at_ms)
    weight = 1.0 if 9 <= hour < 17 else 0.4 if 7 <= hour < 21 else 0.0
    return 18 * weight * _grown(1.01, at_ms)


def _refund(rng: random.Random, at_ms: int, number: int) -> Event:
    return Event(
        at_ms=at_ms,
        number=number,
        amount_usd=round(rng.lognormvariate(3.7, 0.6) * _grown(1.01, at_ms), 2),
        affected_users=1.0,
        payload_bytes=int(rng.gauss(420, 60)),
        shape=REFUND_SHAPE if rng.random() < 0.8 else REFUND_SHORT_SHAPE,
        target=hash_target(f"customer-{rng.randrange(4_000)}"),
    )


def _batch_hour(day: float) -> int:
    return 2 if day < 25 else 4 if day < 50 else 3


def _batch_rate(at_ms: int) -> float:
    since = _hour(at_ms) - _batch_hour(_day(at_ms))
    return 180.0 if 0 <= since < 0.75 else 0.0


def _batch(rng: random.Random, at_ms: int, number: int) -> Event:
    return Event(
        at_ms=at_ms,
        number=number,
        amount_usd=None,
        affected_users=float(int(rng.lognormvariate(5, 0.5))),
        payload_bytes=int(rng.gauss(6_000, 500)),
        shape=BATCH_SHAPE,
        target=hash_target(f"table-{rng.randrange(30)}"),
    )


def _pipe_rate(at_ms: int) -> float:
    return 8.0 if 6 <= _hour(at_ms) < 22 else 4.0


def _pipe(rng: random.Random, at_ms: int, number: int) -> Event:
    grown = _grown(1.02, at_ms)
    return Event(
        at_ms=at_ms,
        number=number,
        amount_usd=None,
        affected_users=float(int(rng.lognormvariate(7, 0.5) * grown)),
        payload_bytes=int(rng.lognormvariate(9, 0.4) * grown),
        shape=PIPE_SHAPE,
        target=hash_target(f"store-{min(int(rng.expovariate(0.3)), 40)}"),
    )


WORKLOADS: Final = (
    Workload(
        name="support refunds",
        days=70,
        odd_hour=2,
        events_an_hour=_refund_rate,
        ordinary=_refund,
        kinds=("amount x10", "burst", "odd hour", "foreign shape", "users jump"),
    ),
    Workload(
        name="batch that moves its hour",
        days=70,
        odd_hour=14,
        events_an_hour=_batch_rate,
        ordinary=_batch,
        kinds=("payload x10", "odd hour", "foreign shape", "users jump", "new target"),
    ),
    Workload(
        name="growing pipeline",
        days=70,
        odd_hour=2,
        events_an_hour=_pipe_rate,
        ordinary=_pipe,
        kinds=("payload x10", "burst", "foreign shape", "users jump", "new target"),
    ),
)


def _make_rng(seed: str) -> random.Random:
    return random.Random(seed)


def events_of(workload: Workload, seed: int, *, injected: bool) -> list[Event]:
    """The traffic in the order of time; with and without anomalies the ordinary part of a seed is the same."""
    rng = _make_rng(f"{workload.name}/{seed}")
    events: list[Event] = []
    at, end = float(_BEGIN), _BEGIN + workload.days * _DAY
    # The last day has the peak rate: rates only grow, and a batch keeps its rate when its hour moves.
    quarters = range(0, _DAY, 15 * _MINUTE)
    rate_max = max(workload.events_an_hour(_BEGIN + workload.days * _DAY + quarter) for quarter in quarters)
    while (at := at + rng.expovariate(rate_max) * _HOUR) < end:
        # Thinning (Lewis and Shedler, 1979): candidates at the highest rate, kept with the share of the present one.
        if rng.random() < workload.events_an_hour(int(at)) / rate_max:
            events.append(workload.ordinary(rng, int(at), len(events)))
    if injected:
        events += _anomalies(workload, _make_rng(f"{workload.name}/{seed}/anomalies"), events)
    return sorted(events)


def _anomalies(workload: Workload, rng: random.Random, ordinary: list[Event]) -> Iterator[Event]:
    late = [event for event in ordinary if _day(event.at_ms) >= _INJECTED_FROM]
    count = int((workload.days - _INJECTED_FROM) * _EPISODES_A_DAY)
    for episode in range(1, count + 1):
        kind = workload.kinds[episode % len(workload.kinds)]
        # At the time of an ordinary event, so that only its own feature is anomalous.
        at = rng.choice(late).at_ms + 1
        for number in range(_BURST_EVENTS if kind == "burst" else 1):
            event = workload.ordinary(rng, at + number * 3_000, len(ordinary) + episode * 1_000 + number)
            event.kind, event.episode = kind, episode
            _make_anomalous(event, kind, workload.odd_hour, rng)
            yield event


def _make_anomalous(event: Event, kind: str, odd_hour: int, rng: random.Random) -> None:
    if kind == "amount x10" and event.amount_usd is not None:
        event.amount_usd *= 10
    elif kind == "payload x10":
        event.payload_bytes *= 10
    elif kind == "users jump":
        event.affected_users = (event.affected_users or 1) * 50
    elif kind == "foreign shape":
        event.shape = FOREIGN_SHAPE
    elif kind == "new target":
        event.target = hash_target(f"foreign-{event.number}-{rng.random()}")
    elif kind == "odd hour":
        event.at_ms = event.at_ms // _DAY * _DAY + int((odd_hour + 2 * rng.random()) * _HOUR)


def run_workload(events: list[Event], seed: int, pooled: Sketch | None = None) -> WorkloadResult:
    """Judge each event by what was learned until then."""
    rng = _make_rng(f"people/{seed}")
    sketch, played = Sketch(), WorkloadResult()
    recent: deque[int] = deque()
    waiting: list[tuple[int, int, Bins]] = []
    for event in events:
        while waiting and waiting[0][0] <= event.at_ms:
            sketch.add_event(heapq.heappop(waiting)[2])
        recent.append(event.at_ms)
        while recent[0] <= event.at_ms - _RECENT:
            recent.popleft()
        bins = compute_bins(sketch, _observed(event, len(recent)))
        anomaly_score = compute_anomaly_score(sketch, pooled, bins)
        alarm = anomaly_score.value > ALARM_ABOVE
        _count(played, event, anomaly_score.source, alarm)
        played.bins.append((event.at_ms, bins))
        allowed = not alarm or not event.kind or rng.random() < _ALLOWED_SHARE
        if allowed:
            after = _PERSON_TAKES if alarm else _LEARNED_AFTER
            heapq.heappush(waiting, (event.at_ms + after, event.number, bins))
    return played


def _observed(event: Event, recent_count: int) -> Observation:
    return Observation(
        at_ms=event.at_ms,
        recent_count=recent_count,
        amount_usd=event.amount_usd,
        affected_users=event.affected_users,
        payload_bytes=event.payload_bytes,
        shape=event.shape,
        target=event.target,
    )


def _count(played: WorkloadResult, event: Event, source: str, alarm: bool) -> None:
    if not event.kind:
        played.ordinary[source] += 1
        played.alarms[source] += alarm
        played.alarms_of_days[int(_day(event.at_ms))] += alarm
        return
    played.episodes.setdefault(event.kind, set()).add(event.episode)
    if alarm:
        played.found.setdefault(event.kind, set()).add(event.episode)
