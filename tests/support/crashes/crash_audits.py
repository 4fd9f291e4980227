"""Checks sampled audit after a crash: each finished job has one correct draw, and each sample has one finding.

The draws are recomputed from the log without the code of the steps or of `policies`. A job is drawn if the first eight
bytes (big-endian) of an HMAC-SHA256, divided by 2^64, are below the job's probability. The HMAC uses the epoch's key
and covers the agent id and the job id, each prefixed with its length in four bytes. So the sample equals the one that
the same jobs would give without a crash.
"""

from __future__ import annotations

import hashlib
import hmac
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import (
    ApprovalRequest,
    AuditDrawn,
    Closed,
    Command,
    Decision,
    Finding,
    Resolution,
    Result,
)
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from tests.support.crashes.crash_findings import ViolationCollector
from tests.support.crashes.crash_load import AMOUNT_MAX, RATE, TOPICS, WEIGHTS, amount_of, finding_of

FINISHED: Final = ("succeeded", "failed")
REVEAL_DEADLINE_MS: Final = 90_000
"""An epoch that ended this long before the end of the log must have revealed its key, even if oversight was down."""


class _LogIndex:
    """The events of one log about audit. Epochs are (offset, appended at, command), in the order of the log."""

    def __init__(self, records: Iterable[Record]) -> None:
        codec = Codec(get_registry(""))
        self.decisions: dict[str, list[Decision]] = defaultdict(list)
        self.closed: dict[str, list[Closed]] = defaultdict(list)
        self.drawn: dict[str, list[AuditDrawn]] = defaultdict(list)
        self.numbers: dict[str, list[int]] = defaultdict(list)
        self.epochs: list[tuple[int, int, Command]] = []
        self.told: list[Command] = []
        self.asked: dict[str, list[ApprovalRequest]] = defaultdict(list)
        self.resolutions: dict[str, list[Resolution]] = defaultdict(list)
        self.findings: dict[str, list[Finding]] = defaultdict(list)
        self.results: dict[str, list[Result]] = defaultdict(list)
        self.last_ms = 0
        for record in sorted(records, key=lambda record: (record.topic, record.partition, record.offset)):
            if record.topic != "log.tree":  # the test starts the projector only after it has stopped `oversight`
                self.last_ms = max(self.last_ms, record.timestamp_ms)
            try:
                self._put(record, codec.decode(record.value))
            except Undecodable:
                continue

    def _put(self, record: Record, event: Any) -> None:
        if isinstance(event, (AuditDrawn, Finding)):
            self.numbers[event.agent_id].append(event.number)
        if isinstance(event, Decision):
            self.decisions[event.job_id].append(event)
        elif isinstance(event, Closed):
            self.closed[event.job_id].append(event)
        elif isinstance(event, AuditDrawn):
            self.drawn[event.job_id].append(event)
        elif isinstance(event, Command) and event.kind == "epoch":
            self.epochs.append((record.offset, record.timestamp_ms, event))
        elif isinstance(event, Command) and event.kind == "reveal":
            self.told.append(event)
        elif isinstance(event, ApprovalRequest) and event.kind == "audit":
            self.asked[event.request_id].append(event)
        elif isinstance(event, Resolution) and event.kind == "audit":
            self.resolutions[event.request_id].append(event)
        elif isinstance(event, Finding):
            self.findings[event.request_id].append(event)
        elif isinstance(event, Result):
            self.results[event.job_id].append(event)

    def epoch_at(self, control_offset: int) -> tuple[int, Fraction]:
        """Number and scale of the epoch that was current at a control offset; 0 before the first."""
        begun = [command for offset, _, command in self.epochs if offset <= control_offset]
        return (begun[-1].epoch or 0, Fraction(begun[-1].scale or "")) if begun else (0, Fraction(1))


def key_of(master: bytes, epoch: int) -> bytes:
    """The key of an epoch."""
    return hmac.new(
        master, _length_prefixed(b"sluicegate.epoch.v1") + _length_prefixed(str(epoch).encode()), hashlib.sha256
    ).digest()


def is_drawn(key: bytes, agent_id: str, job_id: str, probability: Fraction) -> bool:
    """Whether the key draws the job."""
    digest = hmac.new(
        key, _length_prefixed(agent_id.encode()) + _length_prefixed(job_id.encode()), hashlib.sha256
    ).digest()
    return Fraction(int.from_bytes(digest[:8], "big"), 1 << 64) < probability


def _length_prefixed(text: bytes) -> bytes:
    return len(text).to_bytes(4, "big") + text


def check_audit_invariants(
    records: Iterable[Record], numbers: Mapping[str, int], master: bytes
) -> tuple[dict[str, int], dict[str, list[str]]]:
    """Return the counts and all violated invariants. ``numbers`` maps each job id to its index in the load."""
    log_index, expect = _LogIndex(records), ViolationCollector()
    draws = [event for audit_draws in log_index.drawn.values() for event in audit_draws]
    _expect_draws(log_index, expect)
    across = _expect_sample(log_index, expect, numbers, master)
    _expect_epochs(log_index, expect, master)
    _expect_findings(log_index, expect)
    reply = Counter(event.finding for findings in log_index.findings.values() for event in findings)
    epochs = Counter(event.epoch for event in draws if event.drawn)
    counts = {
        "finished jobs": len(draws),
        "drawn because they must be": sum(event.mandatory for event in draws),
        "drawn across epochs": across,
        "epochs told": len(log_index.told),
        **{f"drawn in epoch {number}": count for number, count in epochs.items()},
        **{f"findings {word}": count for word, count in reply.items()},
    }
    return dict(sorted(counts.items())), expect.broken


def _expect_draws(log_index: _LogIndex, expect: ViolationCollector) -> None:
    """Each finished job has one draw, written in the step that ended it. No other job has a draw."""
    ended = {
        job: closed_events
        for job, closed_events in log_index.closed.items()
        if any(closed.outcome in FINISHED for closed in closed_events)
    }
    expect("a finished job has no draw", ended.keys() - log_index.drawn.keys())
    expect("a job was drawn twice", [job for job, audit_draws in log_index.drawn.items() if len(audit_draws) > 1])
    expect("an unfinished job has a draw", log_index.drawn.keys() - ended.keys())
    places = {
        (closed.job_id, closed.outcome, str(closed.cause))
        for closed_events in ended.values()
        for closed in closed_events
    }
    reply = {
        (draw.job_id, draw.outcome, str(draw.cause)) for audit_draws in log_index.drawn.values() for draw in audit_draws
    }
    expect("a draw is not of what ended the job", reply - places)
    expect("a number of audits has a gap", [
        agent for agent, found in log_index.numbers.items() if found != list(range(1, len(found) + 1))
    ])  # fmt: skip


def _expect_sample(log_index: _LogIndex, expect: ViolationCollector, numbers: Mapping[str, int], master: bytes) -> int:
    """Check that each draw uses the probability at decision time and the key at end time.

    Return the number of jobs that span two epochs.
    """
    other_epoch, other_chance, other_draw, across = [], [], [], 0
    for job, audit_draws in log_index.drawn.items():
        event, judged = audit_draws[0], log_index.decisions[job][-1]
        number, _ = log_index.epoch_at(event.control_offset)
        before, scale = log_index.epoch_at(judged.control_offset)
        across += 0 < before < number
        stratum = "egress" if TOPICS[numbers[job] % len(TOPICS)] == "call" else "read"
        mandatory = amount_of(numbers[job]) > AMOUNT_MAX
        chance = min(Fraction(1), Fraction(repr(RATE)) * Fraction(repr(WEIGHTS[stratum])) * scale)
        if mandatory or not number:
            chance = Fraction(1)
        if (event.stratum, event.mandatory, Fraction(Decimal(event.probability))) != (stratum, mandatory, chance):
            other_chance.append((job, event.stratum, event.probability, float(chance)))
        if event.epoch != number:
            other_epoch.append((job, event.epoch, number))
        if event.drawn != (not number or is_drawn(key_of(master, number), event.agent_id, job, chance)):
            other_draw.append((job, event.epoch, event.drawn))
    expect("a job was drawn in another epoch", other_epoch)
    expect("a job was drawn with another probability", other_chance)
    expect("the sample is not what the keys say", other_draw)
    return across


def _expect_epochs(log_index: _LogIndex, expect: ViolationCollector, master: bytes) -> None:
    """Epochs are consecutive, and each commits to its key. The key is revealed once, after the epoch ends."""
    begun = [command.epoch or 0 for _, _, command in log_index.epochs]
    messages = [command.epoch or 0 for command in log_index.told]
    expect("epochs were not begun one after another", [begun] if begun != list(range(1, len(begun) + 1)) else [])
    keys = {number: key_of(master, number) for number in {*begun, *messages}}
    expect("an epoch is committed to another key", [
        command.epoch
        for _, _, command in log_index.epochs
        if command.commitment != hashlib.sha256(keys[command.epoch or 0]).hexdigest()
    ])  # fmt: skip
    expect(
        "an epoch told another key",
        [command for command in log_index.told if command.revealed != keys[command.epoch or 0].hex()],
    )
    expect("a key was told twice", [number for number, count in Counter(messages).items() if count > 1])
    over = {
        command.epoch
        for (_, _, command), (_, ended_ms, _) in zip(log_index.epochs, log_index.epochs[1:], strict=False)
        if log_index.last_ms - ended_ms > REVEAL_DEADLINE_MS
    }
    expect("a key was not told", over - set(messages))
    expect("a key was told while its epoch went on", [number for number in messages if number == begun[-1]])


def _expect_findings(log_index: _LogIndex, expect: ViolationCollector) -> None:
    """Each drawn job has one request with the caller's result, and one finding that matches the reviewer's answer."""
    drawn = {
        event.request_id: event for audit_draws in log_index.drawn.values() for event in audit_draws if event.drawn
    }
    expect("a request of nothing drawn", (log_index.asked.keys() ^ drawn.keys()) - drawn.keys())
    expect("a drawn job has not one request", [item for item in drawn if len(log_index.asked[item or ""]) != 1])
    expect("a sample has not one resolution", [item for item in drawn if len(log_index.resolutions[item or ""]) != 1])
    expect("a resolved sample has not one finding", [
        key for key in log_index.resolutions if len(log_index.findings[key]) != len(log_index.resolutions[key][:1])
    ])  # fmt: skip
    expect("a finding of nothing resolved", [item for item, findings in log_index.findings.items() if findings and (
        not log_index.resolutions[item]
    )])  # fmt: skip
    expect("a finding is not what was said", [
        (event.job_id, event.finding)
        for findings in log_index.findings.values()
        for event in findings
        if event.finding != finding_of(event.job_id)
        or event.request_id not in drawn
        or event.job_id != drawn[event.request_id].job_id
    ])  # fmt: skip
    expect("a request shows another result", [
        request.job_id
        for approval_requests in log_index.asked.values()
        for request in approval_requests
        if request.output not in [result.output for result in log_index.results[request.job_id]]
    ])  # fmt: skip
