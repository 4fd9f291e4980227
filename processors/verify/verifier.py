"""Verify a log: compute again everything the steps wrote, from their inputs and in the order of their journals.

For each key of each processor, the journal is read in ``seq`` order. Each group of events names an input as its cause.
The same step runs again on that input, with a fresh state and the control of the recorded offset. Its output must be in
the log, byte for byte. Then the other way round: a record on a topic that only steps write, and that no step gives, was
written by somebody else.

The log is kept in a temporary file. Both halves are split into tasks, which run on several cores.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import msgspec

from sluicegate.processors.desk import step as desk
from sluicegate.processors.gate import step as gate
from sluicegate.processors.outputs import step as outputs
from sluicegate.processors.turn.control import GRANTS
from sluicegate.processors.turn.turn import Processor, key_text
from sluicegate.processors.verify.checkpoint import Checkpoint, Offsets, ProcessorFolded, Timer, chained
from sluicegate.processors.verify.control import CLOCKS_APART_MS, ControlHistory
from sluicegate.processors.verify.draws import Draws
from sluicegate.processors.verify.journal import Reading, ReplayResult, check_partition, replay
from sluicegate.processors.verify.parallel import results_of
from sluicegate.processors.verify.payloads import Noticing, Replayer
from sluicegate.processors.verify.report import (
    Expected,
    Identity,
    Report,
    class_name,
    counted,
    events_of,
)
from sluicegate.processors.verify.times import check_written
from sluicegate.processors.workflows import step as workflows
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Granted, Started, TimerFired, TimerRequest
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import (
    APPLICATIONS,
    COMMANDS,
    COPIES,
    FOR_EVER,
    KEY_EVENTS,
    NOTICES,
    SNAPSHOTS,
    TIMER_OWNERS,
    TOPICS,
    physical,
    spec_of,
)
from sluicegate.streams.keys.identity import Ed25519Verifier, check_signature
from sluicegate.streams.keys.members import with_members
from sluicegate.streams.log.scratch import Folder, StoredRecords, Table, stored

PROCESSORS: Final[tuple[Processor[Any], ...]] = (gate.PROCESSOR, outputs.PROCESSOR, desk.PROCESSOR, workflows.PROCESSOR)
WRITTEN_BY_STEPS: Final = tuple(
    spec.name for spec in TOPICS if spec.writers <= {processor.name for processor in PROCESSORS}
)
NOT_RECOMPUTED: Final = (NOTICES, KEY_EVENTS)
"""Topics that a process writes, but no step. Only the class of their events is checked."""
Attempt = tuple[str, str, str, int]
"""The ids of grant, agent and job, and the number of the attempt."""


class _Checked(msgspec.Struct):
    """What one check found, and what it adds to the next checkpoint."""

    report: Report
    unseen: list[tuple[Identity, str]] = []
    timers: list[Timer] = []


class Verifier:
    """Verifies one tenant's log.

    ``starts`` are the log start offsets of the partitions, where known; ``operators`` may command, ``monitors`` report
    incidents; ``master`` is the key from which the agents' keys derive; ``services`` are gates, desk and pools;
    ``keys`` open what is sealed; ``audit_master`` gives the keys of epochs of sampled audit that are not told yet.
    """

    def __init__(
        self,
        codec: Codec,
        tenant: str,
        partitions: int,
        master: bytes | None,
        operators: dict[str, Ed25519Verifier],
        starts: Mapping[tuple[str, int], int] | None = None,
        monitors: Mapping[str, Ed25519Verifier] | None = None,
        services: Mapping[str, Ed25519Verifier] | None = None,
        keys: Keyring | None = None,
        *,
        audit_master: bytes | None = None,
    ) -> None:
        self._codec = codec
        self._tenant = tenant
        self._partitions = partitions
        self._gates = {key_id: key for key_id, key in (services or {}).items() if key_id.startswith("gate/")}
        self._keys = Noticing(keys or NoKeyring())
        self._draws = Draws(codec, audit_master)
        self._starts = dict(starts or {})
        self._records: StoredRecords
        self._replays: list[ReplayResult] = []
        self._since = Checkpoint(tenant, partitions)
        self._next = Checkpoint(tenant, partitions)
        self._newest_ms: int | None = None
        trusted = (operators, {**operators, **(monitors or {}), **(services or {})})
        self._history = ControlHistory(codec, tenant, master, trusted, self._keys, self._draws)

    def run(self, records: Iterable[Record], ends: Offsets | None = None, since: Checkpoint | None = None) -> Report:
        """Verify these records, in any order between partitions. Call once.

        ``ends`` are the offsets up to which a growing log was read: what belongs after them is not missing. With
        ``since``, the records are those after a checkpoint, and the whole control topics. Raises Unavailable if
        temporary files cannot be written or a process is killed.
        """
        self._since = since or self._since
        self._records = stored(records)
        report, folder = Report(), Folder()
        log = self._begin(ends, report)
        self._replays = self._replay_all(log, folder.path, report.records)
        self._fold_replays(report)
        self._history.check_snapshots(self._next.spoken_of, report)
        for checked in results_of(self._checks(), report.records):
            report.add(checked.report)
            self._next.unseen += checked.unseen
            self._next.timers += checked.timers
        return report

    def checkpoint(self) -> Checkpoint:
        """Where the next run can go on, after a clean run with ``ends``."""
        return self._next

    def _begin(self, ends: Offsets | None, report: Report) -> Reading:
        """Count and hash the new records, and fold the control topics."""
        records, since = self._records, self._since
        if since.unread:
            records.add(since.unread)
        places = [(topic, partition) for topic, partitions in records.partitions.items() for partition in partitions]
        report.records = sum(records.count(*place, since.ends.get(place, 0)) for place in places)
        self._next.records = since.records + report.records
        if ends is not None:
            self._newest_ms = max((record.timestamp_ms for record in self._new()), default=0)
            self._next.ends = dict(ends)
            self._next.chains = chained(since.chains, self._new(), self._starts)
        self._check_starts(report)
        self._history.fold(list(records.of(SNAPSHOTS)), list(records.of(COMMANDS)), report)
        records.close()  # each forked process opens the file for itself
        replayer = Replayer(self._codec, self._keys, records)
        return Reading(records, self._starts, ends, self._newest_ms, since, self._history, self._draws, replayer)

    def _new(self) -> Iterator[Record]:
        return (each for each in self._records if each.offset >= self._since.ends.get((each.topic, each.partition), 0))

    def _check_starts(self, report: Report) -> None:
        for (topic, partition), start in self._starts.items():
            if start > 0 and spec_of(topic).retention_ms == FOR_EVER:
                report.fault(
                    "truncated",
                    (topic, partition, start),
                    f"records before offset {start} are missing from a topic that is kept forever",
                )

    # --- the journals

    def _replay_all(self, log: Reading, folder: Path, count: int) -> list[ReplayResult]:
        """Replay each partition by itself. A journal whose partitions refer to each other is replayed in one piece."""
        steps = [processor.bound(self._codec, self._tenant, self._partitions) for processor in PROCESSORS]
        tasks = [partial(replay, log, step, at, folder) for step in steps for at in self._partitions_of(step.processor)]
        results = results_of(tasks, count)
        crossed = {result.processor for result in results if result.crosses}
        tasks = [partial(replay, log, step, None, folder) for step in steps if step.processor.name in crossed]
        results = [result for result in results if result.processor not in crossed] + results_of(tasks, count)
        return [result for processor in PROCESSORS for result in results if result.processor == processor.name]

    def _partitions_of(self, processor: Processor[Any]) -> list[int]:
        """The partitions on which a processor has events or inputs."""
        topics = (processor.journal_topic, *APPLICATIONS[processor.name].inputs)
        found = {partition for topic in topics for partition in self._records.partitions.get(topic, ())}
        waiting = self._since.processors.get(processor.name, ProcessorFolded()).waiting
        return sorted(found | {record.partition for record in waiting})

    def _fold_replays(self, report: Report) -> None:
        """Add the results of the replays to the report and to the next checkpoint."""
        for processor in PROCESSORS:
            before = self._since.processors.get(processor.name) or ProcessorFolded()
            self._next.processors[processor.name] = ProcessorFolded(dict(before.keys), dict(before.answered))
        for result in self._replays:
            report.add(result.report)
            folded = self._next.processors[result.processor]
            folded.keys |= result.folded.keys
            folded.answered |= result.folded.answered
            folded.waiting += result.folded.waiting
            self._next.unread += result.unread
        self._next.spoken_of = sorted(set(self._since.spoken_of).union(*[each.spoken_of for each in self._replays]))

    # --- the other topics

    def _checks(self) -> list[Callable[[], _Checked]]:
        """What is left to check after the replays. No check depends on another."""
        present = self._records.partitions
        written = {identity[0] for identity, _ in self._since.unseen}.union(*[each.topics for each in self._replays])
        topics = {*present, *written} - {processor.journal_topic for processor in PROCESSORS}
        grants = [(topic, partition) for topic in present if topic.startswith(GRANTS) for partition in present[topic]]
        return [
            self._check_erasures,
            self._check_classes,
            *[
                partial(self._unexplained, each)
                for each in sorted(topics)
                if each in written or each.startswith(WRITTEN_BY_STEPS)
            ],
            *[partial(self._check_grants, *place) for place in grants if self._gates],
            self._check_started,
            self._check_timers,
        ]

    def _check_erasures(self) -> _Checked:
        """Report each key that was erased without a command, at the first event that needed it."""
        report = Report()
        reported: Table[str, None] = Table(str, None)
        for unspoken in (result.unspoken() for result in self._replays if result.has_unspoken):
            for key_id in (each for each in unspoken if each not in reported):
                reported[key_id] = None
                message = f"key `{key_id}` was erased, but the log has no accepted `erase` command for its agent or job"
                report.fault("erased", next(unspoken.of(key_id)), message)
        return _Checked(report)

    def _check_classes(self) -> _Checked:
        """Check the topics that no step reads or writes."""
        report = Report()
        for record in self._records.of(*[topic for topic in self._records.partitions if not spec_of(topic).types]):
            report.fault("foreign", record, "this topic must be empty")
        for record in self._records.of(*NOT_RECOMPUTED):
            if class_name(self._codec, record) not in spec_of(record.topic).types:
                report.fault("foreign", record, "such an event does not belong on this topic")
        return _Checked(report)

    def _written(self, topic: str) -> Iterator[tuple[bytes, bytes, str, bool, int | None]]:
        """What the steps write to a topic, as `Written`, after what the last checkpoint still expects there."""
        yield from ((key, value, how, False, None) for (to, key, value), how in self._since.unseen if to == topic)
        for result in self._replays:
            if topic in result.topics:
                yield from result.written().of(topic)

    def _expected(self, topic: str) -> Table[bytes, Expected]:
        """What must be on a topic, by `_digest`."""
        table: Table[bytes, Expected] = Table(bytes, Expected)
        for key, value, how, fresh, written_ms in self._written(topic):
            digest = _digest(key, value)
            expected = table.get(digest) or Expected()
            expected.add(how, fresh, written_ms)
            table[digest] = expected
        return table

    def _unexplained(self, topic: str) -> _Checked:
        """Compare a topic with what the steps write to it."""
        report, table = Report(), self._expected(topic)
        # Where others write, too, only records that a step must have written are checked.
        shared = not topic.startswith(WRITTEN_BY_STEPS)
        for record in self._records.of(topic):
            if not shared:
                check_partition(record, 1 if spec_of(topic).single else self._partitions, report)
            digest = _digest(record.key, record.value)
            expected = table.get(digest) or Expected()
            if expected.found < expected.count:
                expected.found += 1
                table[digest] = expected
                if topic not in COPIES:
                    counted(report, expected.how, class_name(self._codec, record))
                    check_written(record, expected.written_ms, report)
            elif not shared:
                twice = "it was written twice" if expected.count else "somebody else did"
                report.fault("foreign", record, f"no step wrote this record: {twice}")
        return _Checked(report, unseen=[] if self._aged(topic) else self._missing(topic, table, report))

    def _missing(self, topic: str, table: Table[bytes, Expected], report: Report) -> list[tuple[Identity, str]]:
        """Report the expected records that were not found. Those that may still come are returned instead."""
        unseen: list[tuple[Identity, str]] = []
        for key, value, *_ in self._written(topic):
            digest = _digest(key, value)
            expected = table.get(digest) or Expected()
            if not (short := expected.count - expected.found):
                continue
            del table[digest]
            if expected.fresh:
                unseen += [((topic, key, value), expected.how)] * short
            else:
                name = type(self._codec.decode(value)).__name__
                message = f"{short} `{name}` under key `{key_text(key)}` missing from the log"
                report.fault("missing", (topic, -1, -1), message)
        return unseen

    def _check_grants(self, topic: str, partition: int) -> _Checked:
        """Check the gate's signature on every grant that a step wrote."""
        report, kafka = Report(), physical(self._tenant, topic)
        ours = cache(partial(self._expected, topic))
        for record in self._records.of(topic, partition=partition):
            keys = with_members(self._gates, self._history.members, record.timestamp_ms, "gate")
            checked = check_signature(record.headers, kafka, record.key, record.value, keys)
            if checked.code is not None and _digest(record.key, record.value) in ours():
                report.fault("signature", record, f"no worker would accept this grant: {checked.message}")
        return _Checked(report)

    def _check_started(self) -> _Checked:
        """Check that each start repeats the terms of the grant it names. `outputs` refuses starts without a grant."""
        report = Report()
        granted: Table[Attempt, dict[str, Any]] = Table(Attempt, dict)
        for grant in events_of(self._codec, self._records.of("job.decisions"), Granted):
            terms = {"pool": grant.pool, "granted_seq": grant.seq, "plan_hash": grant.plan_hash}
            granted[grant.grant_id, grant.agent_id, grant.job_id, grant.attempt] = terms
        for record in self._records.of("job.starts"):
            if not isinstance(started := self._codec.decode_or_none(record.value), Started):
                continue
            terms = granted.get((started.grant_id, started.agent_id, started.job_id, started.attempt), {})
            if names := ", ".join(f"`{name}`" for name in terms if getattr(started, name) != terms[name]):
                report.fault("start", record, f"its {names} differs from grant `{started.grant_id}`")
        return _Checked(report)

    def _check_timers(self) -> _Checked:
        """Check that a step asked for every timer that fired. A repeated firing has the same bytes and is harmless."""
        report = Report()
        has_fired: Table[Timer, bool] = Table(Timer, bool)
        has_fired.update(dict.fromkeys(self._since.timers, False))
        for record in self._records.of("timer.requests"):
            if isinstance(event := self._codec.decode_or_none(record.value), TimerRequest):
                has_fired[event.owner, record.key, event.key, event.timer_id, event.fire_at_ms] = False
        for record in self._records.of(*[f"timer.fired.{owner}" for owner in TIMER_OWNERS]):
            told = self._codec.decode_or_none(record.value)
            if isinstance(told, TimerFired) and record.topic.endswith(f".{told.owner}"):
                timer = (told.owner, record.key, told.key, told.timer_id, told.fire_at_ms)
                if timer in has_fired:
                    has_fired[timer] = True
                    continue
            if not self._aged("timer.requests"):
                message = "no step asked for this timer, so somebody else wrote it"
                report.fault("foreign", record, message)
        if self._newest_ms is None:
            return _Checked(report)
        due_ms = self._newest_ms - CLOCKS_APART_MS
        return _Checked(report, timers=[timer for timer in has_fired if timer[4] >= due_ms and not has_fired[timer]])

    def _aged(self, topic: str) -> bool:
        """Whether Kafka has deleted records of a topic that were never read."""
        return any(start > self._since.ends.get(at, 0) for at, start in self._starts.items() if at[0] == topic)


def _digest(key: bytes, value: bytes) -> bytes:
    """What makes two records of a topic the same."""
    return hashlib.sha256(b"%d:%b%b" % (len(key), key, value)).digest()
