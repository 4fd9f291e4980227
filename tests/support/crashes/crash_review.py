"""Checks outputs after a crash: each is reviewed once, each hold ends once, and nothing leaks.

`check_review_invariants` reads the log without the steps' code; `check_state_invariants` reads the applications'
final state.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from sluicegate.processors.base.context import STATE_ENTRY
from sluicegate.processors.desk.state import DeskState
from sluicegate.processors.gate.state import GateState
from sluicegate.processors.outputs.state import OutputsState
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import (
    ApprovalRequest,
    AttemptEnded,
    Output,
    Quarantined,
    Refused,
    RequestOpened,
    Resolution,
    Resolved,
    Result,
    VerdictAccepted,
)
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.streams.contract.changelog import build_changelog_name
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import APPLICATIONS
from sluicegate.streams.kafka.client import BrokerErrors, count_partitions, create_consumer
from sluicegate.streams.keys.logins import ADMIN
from sluicegate.streams.settings import Settings
from tests.support.crashes.crash_findings import ViolationCollector
from tests.support.crashes.crash_load import get_output_kind, get_review_choice
from tests.support.crashes.crash_process import SSN, mark_of, secret_of

UNREVIEWED: Final = ("job.outputs", "approval.requests")
"""The topics that hold unreviewed outputs. Agents may not read them."""
WORDS: Final = {
    ("approved", "release"): "ALLOW",
    ("approved", "release_redacted"): "REDACT",
    ("denied", "destroy"): "QUARANTINE",
    ("expired", None): "QUARANTINE",
}
"""The result that each end of a request stands for."""
SEEN: Final = {"clean": "ALLOW", "redact": "REDACT", "hold": "QUARANTINE", "breach": "QUARANTINE"}
"""What review says of each kind of output."""
LEAKS: Final = re.compile(rb"mark-(\d+)-|ghp_\w{26}(\d{10})|" + SSN.encode())
Place = tuple[str, int, int]
Entry = tuple[str, str, bytes]
"""Key, name and value of an entry in an application's state."""


class _LogIndex:
    """The events about outputs, indexed for the invariant checks."""

    def __init__(self, records: Iterable[Record]) -> None:
        codec = Codec(get_registry(""))
        self.outputs: dict[str, list[Place]] = defaultdict(list)
        """By grant id, like all per-attempt data here."""
        self.answers: Counter[Place] = Counter()
        self.reviews: dict[str, list[Result | Quarantined]] = defaultdict(list)
        self.refused: Counter[str] = Counter()
        self.late: Counter[str] = Counter()
        """The desk's refusals, such as those of late verdicts, by code."""
        self.over: set[str] = set()
        self.jobs: dict[str, str] = {}
        self.held: dict[str, Quarantined] = {}
        self.asked: Counter[str] = Counter()
        self.opened: Counter[str] = Counter()
        self.verdicts: dict[str, list[VerdictAccepted]] = defaultdict(list)
        self.resolved: Counter[str] = Counter()
        self.resolutions: dict[str, list[tuple[Place, Resolution]]] = defaultdict(list)
        self.released: dict[str, list[tuple[Record, Result]]] = defaultdict(list)
        """The results of held outputs, by request id."""
        self.others: list[Record] = []
        """The records that must not contain unreviewed output."""
        for record in records:
            try:
                self._put(record, codec.decode(record.value))
            except Undecodable:
                self.others.append(record)

    def _put(self, record: Record, event: Any) -> None:
        position = (record.topic, record.partition, record.offset)
        if record.topic not in UNREVIEWED and not isinstance(event, Result):
            self.others.append(record)
        if record.topic == "job.results" and hasattr(event, "cause"):
            self._put_result(record, event)
        elif isinstance(event, Output):
            self.outputs[event.grant_id].append(position)
            self.jobs[event.grant_id] = event.job_id
        elif isinstance(event, ApprovalRequest) and event.kind == "output":
            self.asked[event.request_id] += 1
        elif isinstance(event, RequestOpened):
            self.opened[event.request_id] += 1
        elif isinstance(event, VerdictAccepted):
            self.verdicts[event.request_id].append(event)
        elif isinstance(event, Resolved):
            self.resolved[event.request_id] += 1
        elif isinstance(event, Resolution):
            self.resolutions[event.request_id].append((position, event))
        elif isinstance(event, Refused) and record.topic == "approval.events":
            self.late[event.code] += 1

    def _put_result(self, record: Record, event: Any) -> None:
        if event.cause.topic == "job.outputs":
            self.answers[event.cause.topic, event.cause.partition, event.cause.offset] += 1
        if isinstance(event, Result) and event.request_id is not None:
            self.released[event.request_id].append((record, event))
        elif isinstance(event, (Result, Quarantined)):
            self.reviews[event.grant_id].append(event)
        elif isinstance(event, Refused) and event.subject == "output":
            self.refused[event.ref or ""] += 1
        elif isinstance(event, AttemptEnded):
            self.over.add(event.grant_id)
        if isinstance(event, Quarantined):
            self.held[event.request_id] = event

    def results(self) -> Iterator[tuple[Result, str | None]]:
        """Yield every result with the reviewer's choice, or with None if it has none."""
        for reviews in self.reviews.values():
            yield from ((event, None) for event in reviews if isinstance(event, Result))
        for found in self.released.values():
            yield from ((event, event.choice) for _, event in found)


def check_review_invariants(
    records: Iterable[Record], numbers: Mapping[str, int], intents: int, keys: Keyring | None = None
) -> tuple[dict[str, int], dict[str, list[str]]]:
    """Return the counts and all violated invariants.

    ``numbers`` maps each job id to its index among the load's ``intents``; ``keys`` decrypt sealed results.
    """
    log_index, expect = _LogIndex(records), ViolationCollector()
    _expect_reviews(log_index, expect, numbers)
    _expect_requests(log_index, expect)
    _expect_effects(log_index, expect, numbers, intents)
    _expect_nothing_out(log_index, expect, numbers, NoKeyring() if keys is None else keys)
    words = Counter(event.output_safety_decision for event, _ in log_index.results())
    ends = Counter(
        str(event.choice or event.outcome) for resolution in log_index.resolutions.values() for _, event in resolution
    )
    counts = {
        "outputs": sum(map(len, log_index.outputs.values())),
        "outputs refused": log_index.refused.total(),
        "held": len(log_index.held),
        "verdicts after another": log_index.late["already_resolved"],
        **{f"results {word}": count for word, count in words.items()},
        **{f"requests ended by {word}": count for word, count in ends.items()},
    }
    return dict(sorted(counts.items())), expect.broken


def _expect_reviews(log_index: _LogIndex, expect: ViolationCollector, numbers: Mapping[str, int]) -> None:
    """Each output once: reviewed, or refused because its attempt is over."""
    last: dict[tuple[str, int], int] = {}
    for topic, partition, offset in log_index.answers:
        last[topic, partition] = max(offset, last.get((topic, partition), -1))
    written = [position for places in log_index.outputs.values() for position in places]
    expect(
        "an output has no answer",
        [at for at in written if at not in log_index.answers and at[2] < last.get(at[:2], -1)],
    )
    expect("an output was answered twice", [at for at, count in log_index.answers.items() if count > 1])
    expect("an output was reviewed twice", [grant for grant, found in log_index.reviews.items() if len(found) > 1])
    expect("a review without an output", log_index.reviews.keys() - log_index.outputs.keys())
    answered = {grant for grant, places in log_index.outputs.items() if all(at in log_index.answers for at in places)}
    expect("an output was not reviewed", answered - log_index.reviews.keys() - log_index.over)
    expect(
        "an output is neither reviewed nor refused",
        [
            grant
            for grant in answered
            if len(log_index.outputs[grant]) != len(log_index.reviews[grant]) + log_index.refused[grant]
        ],
    )
    messages = [event for review in log_index.reviews.values() for event in review]
    expect(
        "a review came out wrong",
        [event for event in messages if event.output_safety_decision != SEEN[get_output_kind(numbers[event.job_id])]],
    )


def _expect_requests(log_index: _LogIndex, expect: ViolationCollector) -> None:
    """Each held output has exactly one request, one resolution and one result."""
    held = log_index.held.keys()
    expect("a held output has not one request", [item for item in held if log_index.asked[item] != 1])
    expect("a request of nothing held", log_index.asked.keys() - held)
    expect("a request was not opened once", [item for item in held if log_index.opened[item] != 1])
    expect("a request was not resolved once", [item for item in held if log_index.resolved[item] != 1])
    expect("a request has not one resolution", [item for item in held if len(log_index.resolutions[item]) != 1])
    expect("a held output has not one result", [item for item in held if len(log_index.released[item]) != 1])
    expect("a result of a request that nobody asked", log_index.released.keys() - held)
    expect("a result beside a hold", [
        grant for grant, found in log_index.reviews.items() if len({type(event) for event in found}) > 1
    ])  # fmt: skip


def _expect_effects(log_index: _LogIndex, expect: ViolationCollector, numbers: Mapping[str, int], intents: int) -> None:
    """A held output's result follows its resolution, which matches the one accepted verdict."""
    early, other, unsaid, changed = [], [], [], []
    for request_id, found in log_index.released.items():
        places = [position for position, _ in log_index.resolutions[request_id]]
        for _, event in found:
            if (event.cause.topic, event.cause.partition, event.cause.offset) not in places:
                early.append(request_id)
        for _, resolution in log_index.resolutions[request_id][:1]:
            word = WORDS.get((resolution.outcome, resolution.choice))
            for _, event in found:
                if (event.output_safety_decision, event.choice) != (word, resolution.choice) or (
                    (event.output is None) != (word == "QUARANTINE")
                ):
                    other.append((request_id, resolution.outcome, resolution.choice, event.output_safety_decision))
            accepted = [verdict.choice for verdict in log_index.verdicts[request_id]]
            if accepted != ([] if resolution.choice is None else [resolution.choice]):
                unsaid.append((request_id, accepted, resolution.choice))
            if resolution.choice not in (None, get_review_choice(numbers[resolution.job_id], intents)):
                changed.append((request_id, resolution.choice))
    expect("a held output ended before its resolution", early)
    expect("a resolution had another effect", other)
    expect("a resolution is not what one person said", unsaid)
    expect("a resolution is not what was decided", changed)


def _expect_nothing_out(
    log_index: _LogIndex, expect: ViolationCollector, numbers: Mapping[str, int], keys: Keyring
) -> None:
    """Held content leaks nowhere. A released output belongs to its job and matches its choice and hash."""
    expect(
        "what was not reviewed stands elsewhere",
        [(other.topic, other.partition, other.offset) for other in log_index.others if LEAKS.search(other.value)],
    )
    leaks, alien, altered = [], [], []
    for event, choice in log_index.results():
        if event.output is None:
            continue
        content, salt = keys.open(event.output)
        number = numbers[event.job_id]
        secrets = secret_of(number).encode() in content, SSN.encode() in content
        kind = get_output_kind(number)
        if secrets != ((kind == "hold" and choice == "release",) * 2):
            leaks.append((event.job_id, choice))
        found = {int(mark or key) for mark, key in LEAKS.findall(content) if mark or key}
        if found != {number} or mark_of(number).encode() not in content:
            alien.append((event.job_id, found))
        whole = event.output_hash == event.result_hash
        # A redacted form has a salt of its own, even if review has found nothing to remove from it.
        is_raw = b"[REDACTED]" not in content and choice != "release_redacted"
        if hashlib.sha256(salt + content).hexdigest() != event.result_hash or whole != is_raw:
            altered.append(event.job_id)
    expect("a result holds what was to be taken out", leaks)
    expect("a result is another job's", alien)
    expect("a result is not what its hash says", altered)


# --- state


def entries(settings: Settings, application: str) -> Iterator[Entry]:
    """Key, name and value of every entry that an application left in its state, as its changelog has it."""
    topic, errors = build_changelog_name(settings.tenant, APPLICATIONS[application]), BrokerErrors(ADMIN)
    consumer = create_consumer(settings, ADMIN, errors, enable_partition_eof=True)
    found: dict[bytes, bytes | None] = {}
    try:
        from confluent_kafka import KafkaError, TopicPartition

        left = set(range(count_partitions(consumer, topic, ADMIN)))
        consumer.assign([TopicPartition(topic, partition, 0) for partition in left])
        while left:
            for message in consumer.consume(1_000, 1.0):
                error, partition = message.error(), message.partition()
                if error is not None:
                    assert error.code() == KafkaError._PARTITION_EOF, error
                    left.discard(-1 if partition is None else partition)
                else:
                    found[message.key() or b""] = message.value()
    finally:
        consumer.close()
    for name, value in found.items():
        size = int.from_bytes(name[:4], "big")
        if value is not None:
            yield name[4 : 4 + size].decode(), name[4 + size :].decode(), value[1:]


def check_state_invariants(settings: Settings, gates: Sequence[Entry]) -> dict[str, list[str]]:
    """What the applications still count as open, though every job is closed. ``gates`` are the gate's entries."""
    expect = ViolationCollector()
    gate = [msgspec.msgpack.decode(value, type=GateState) for _, name, value in gates if name == STATE_ENTRY]
    samples = [(key, name) for key, name, _ in gates if name.startswith("audit/")]
    expect("a sample is still open", samples)
    expect("no gate left a state", [] if gate else ["none"])
    expect("jobs are in flight", [state for state in gate if state.in_flight or state.open_requests])
    desk = [
        msgspec.msgpack.decode(value, type=DeskState)
        for _, name, value in entries(settings, "desk")
        if name == STATE_ENTRY
    ]
    expect("no desk left a state", [] if desk else ["none"])
    expect("requests are open", [state for state in desk if state.open])
    outputs = list(entries(settings, "outputs"))
    cards = [msgspec.msgpack.decode(value, type=OutputsState) for _, name, value in outputs if name == STATE_ENTRY]
    expect("events are parked", [state for state in cards if state.parked])
    kept = ("kept/", "raw/", "redacted/", "parked/")
    expect("an output is still kept", [(key, name) for key, name, _ in outputs if name.startswith(kept)])
    live = [msgspec.msgpack.decode(value) for _, name, value in outputs if name.startswith("job/")]
    expect("no attempt was kept", [] if live else ["none"])
    expect("an attempt is still live", [item for item in live if item["phase"] != "ended"])
    return expect.broken
