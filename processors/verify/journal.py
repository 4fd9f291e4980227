"""Replay the journal of one processor, key by key: one partition of it, or all.

A key, its inputs and its journal have the same partition number, so partitions can be replayed at the same time.
Whatever grows with the log is kept in temporary files.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import chain, groupby, zip_longest
from pathlib import Path
from typing import Any, Final

import msgspec

from sluicegate.processors.turn.turn import JUDGE, ProcessorStep, key_text
from sluicegate.processors.verify.checkpoint import Checkpoint, KeyFolded, Offsets, ProcessorFolded
from sluicegate.processors.verify.control import CLOCKS_APART_MS, ControlHistory
from sluicegate.processors.verify.draws import Draws
from sluicegate.processors.verify.payloads import Group, KeyState, Replayer, Turned
from sluicegate.processors.verify.report import RECOMPUTED, Report, counted, differing
from sluicegate.processors.verify.times import JournalTimes
from sluicegate.schemas.codec import decoder_of
from sluicegate.schemas.errors import KeysUnavailable, Undecodable
from sluicegate.schemas.events import EVENT_TYPES, Acknowledged, Event
from sluicegate.streams.contract.engine import Out, Position, Record, position_of
from sluicegate.streams.contract.partitioner import partition_for
from sluicegate.streams.contract.topics import APPLICATIONS
from sluicegate.streams.log.scratch import Lists, ScratchFailed, StoredRecords, Table

SETTLED_MS: Final = 20_000
"""Within this time before the newest record, one partition may already show a transaction and another not yet."""


Written = tuple[bytes, bytes, str, bool, int]
"""A record that a step writes outside its journal: key, value, and the arguments of `Expected.add`."""


class Reading(msgspec.Struct, frozen=True):
    """What all replays of one run read. ``ends`` and ``newest_ms`` are None unless a checkpoint is to be made."""

    records: StoredRecords
    starts: Offsets
    ends: Offsets | None
    newest_ms: int | None
    since: Checkpoint
    history: ControlHistory
    draws: Draws
    replayer: Replayer

    def is_new(self, place: Position) -> bool:
        """Whether a record comes after the last checkpoint."""
        return place[2] >= self.since.ends.get(place[:2], 0)

    def is_behind(self, place: Position) -> bool:
        """Whether a record comes after what was read."""
        return self.ends is not None and place[2] >= self.ends.get(place[:2], 0)


class ReplayResult(msgspec.Struct):
    """What one replay found, and what it adds to the next checkpoint. Its files begin with ``path``."""

    processor: str
    path: Path
    report: Report = msgspec.field(default_factory=Report)
    folded: ProcessorFolded = msgspec.field(default_factory=ProcessorFolded)
    unread: list[Record] = []
    spoken_of: set[int] = set()
    topics: set[str] = set()
    """The topics in `written`."""
    has_unspoken: bool = False
    crosses: bool = False
    """Whether the partition has a key or a cause of another one. Then nothing was replayed: replay all together."""

    def written(self) -> Lists[str, Written]:
        """What must be in the log besides the journal, by topic."""
        return Lists(str, Written, self.path.with_suffix(".written"))

    def unspoken(self) -> Lists[str, Position]:
        """The ids of keys that were erased without a command, and the events that needed them."""
        return Lists(str, Position, self.path.with_suffix(".unspoken"))


def replay(log: Reading, step: ProcessorStep, partition: int | None, folder: Path) -> ReplayResult:
    """Replay one partition of a step's journal, or all (None). The result's files go into ``folder``."""
    result = ReplayResult(step.processor.name, folder / f"{step.processor.name}-{partition}")
    _Replay(log, step, partition, result).run()
    return result


class _Replay:
    def __init__(self, log: Reading, step: ProcessorStep, partition: int | None, result: ReplayResult) -> None:
        self._log = log
        self._history = log.history
        self._step = step
        self._codec = step.codec
        self._partition = partition
        self._result = result
        self._report = result.report
        self._written, self._unspoken = result.written(), result.unspoken()
        self._before = before = log.since.processors.get(step.processor.name) or ProcessorFolded()
        self._waiting = {position_of(each): each for each in before.waiting if partition in (None, each.partition)}
        result.folded.answered = {at: last for at, last in before.answered.items() if partition in (None, at[1])}
        self._answered: Table[Position, None] = Table(Position, None)
        self._put_off: set[Position] = set()
        """Inputs whose answers will be read next time."""
        self._unsure: dict[bytes, set[str]] = {}

    def run(self) -> None:
        # Events are kept as msgpack, which is read many times faster than Avro.
        by_key: Lists[bytes, tuple[Record, str, Any]] = Lists(bytes, tuple[Record, str, msgspec.Raw])
        for record, event in self._journal():
            home = partition_for(record.key, self._step.partitions)
            if self._partition is not None and not self._partition == home == event.cause.partition:
                self._result.crosses = True
                return
            by_key.append(record.key, (msgspec.structs.replace(record, headers=()), type(event).__name__, event))
        for key in by_key:
            events = ((record, decoder_of(EVENT_TYPES[name]).decode(raw)) for record, name, raw in by_key.of(key))
            self._verify_key(key, events)
        self._verify_complete()
        self._written.close()
        self._unspoken.close()

    def _journal(self) -> Iterator[tuple[Record, Any]]:
        """The events that turns wrote. Other records of the journal are checked on the way."""
        times = JournalTimes(self._report)
        for record in self._log.records.of(self._step.processor.journal_topic, partition=self._partition):
            check_partition(record, self._step.partitions, self._report)
            try:
                event = self._codec.decode(record.value)
            except Undecodable as error:
                self._report.fault("undecodable", record, str(error))
                continue
            if isinstance(event, Acknowledged):
                self._history.check_acknowledged(record, event, self._report, self._result.spoken_of)
            elif not hasattr(event, "seq"):
                self._report.fault("foreign", record, f"a `{type(event).__name__}` does not belong in this journal")
            else:
                times.check(record, event)
                yield record, event

    def _in_order(
        self, key: bytes, before: KeyFolded, events: Iterable[tuple[Record, Any]]
    ) -> Iterator[tuple[Record, Any]]:
        """Pass on the events of a key, and check their numbers and control offsets."""
        number, control_offset = before.seq, before.control_offset
        for record, event in events:
            number += 1
            if event.seq != number:
                message = f"key `{key_text(key)}` has seq {event.seq} here, expected {number}"
                self._report.fault("seq", record, message)
                number = event.seq
            self._history.check(record, event, control_offset, self._report)
            control_offset = max(control_offset, event.control_offset)
            yield record, event

    def _verify_key(self, key: bytes, events: Iterable[tuple[Record, Any]]) -> None:
        before, last = self._before.keys.get(key) or KeyFolded(), self._result.folded.answered
        store = KeyState(before.entries)
        seq, control_offset, behind = before.seq, before.control_offset, False
        for cause, members in groupby(self._in_order(key, before, events), _cause_of):
            group = list(members)
            behind = behind or self._log.is_behind(cause)
            if behind:
                self._put_off.add(cause)
                self._result.unread += [record for record, _ in group]
                continue
            seq, control_offset = group[-1][1].seq, max(control_offset, group[-1][1].control_offset)
            if cause in self._answered:
                self._report.fault("twice", group[0][0], f"input {cause} is answered twice")
                continue  # a second run would only report what follows from this
            self._answered[cause] = None
            last[cause[:2]] = max(cause[2], last.get(cause[:2], -1))
            self._replay(store, cause, group)
        if self._log.ends is not None:
            self._result.folded.keys[key] = KeyFolded(seq, control_offset, store.entries())

    def _replay(self, store: KeyState, cause: Position, group: Group) -> None:
        step, log = self._step, self._log
        first_record, first = group[0]
        where = position_of(first_record)
        if any(event.logic_version != JUDGE for _, event in group):
            self._report.fault(
                "logic_version",
                where,
                f"written by version {first.logic_version} of the steps; this build can only verify version {JUDGE}",
            )
        source = log.records.at(cause) if log.is_new(cause) else self._waiting.get(cause)
        if source is None:
            gone = cause[2] < log.starts.get(cause[:2], 0)
            why = ": Kafka has deleted it, and no archive has it (`sluicegate archive`)" if gone else ""
            self._report.fault("missing_input", where, f"its cause {cause} is not in the log{why}")
            return
        control = self._history.control(step.processor.name, first.control_offset)
        if control is None:
            self._report.fault("control_offset", where, f"control offset {first.control_offset} is not in the log")
            return
        try:
            turned = log.replayer.run(step, store, source, control, group, self._unsure)
        except (ScratchFailed, KeysUnavailable):
            raise
        except Exception as error:  # noqa: BLE001  # whatever fails is the finding
            self._report.fault("step_failed", where, f"computing it again failed with {type(error).__name__}: {error}")
            return
        turned.store.flush()
        self._check_erased(turned, first_record)
        journal = [out for out in turned.outs if out.topic == step.processor.journal_topic]
        fresh = log.newest_ms is not None and first_record.timestamp_ms + SETTLED_MS > log.newest_ms
        for out in turned.outs:
            if out.topic != step.processor.journal_topic:
                how = log.draws.how(out, turned.how, control)
                self._written.append(out.topic, (out.key, out.value, how, fresh, first_record.timestamp_ms))
                self._result.topics.add(out.topic)
        for out, recorded in zip_longest(journal, group):
            self._compare(out, recorded, where, turned.how)

    def _check_erased(self, turned: Turned, record: Record) -> None:
        """Check that the log says who erased a key, and that nothing used its content afterwards."""
        for key_id, at_ms in sorted(turned.erased.items()):
            if not self._history.erasures.speak_of(key_id):
                self._unspoken.append(key_id, position_of(record))
                self._result.has_unspoken = True
            if turned.how != RECOMPUTED and at_ms is not None and at_ms + CLOCKS_APART_MS < record.timestamp_ms:
                message = f"uses content of key `{key_id}`, hours after it was erased"
                self._report.fault("erased", record, message)

    def _compare(self, out: Out | None, recorded: tuple[Record, Any] | None, where: Position, how: str) -> None:
        if recorded is None:
            if out is None:
                return
            name = type(self._codec.decode(out.value)).__name__
            self._report.fault("missing", where, f"a `{name}` is missing here: the step writes one")
            return
        record, event = recorded
        name = type(event).__name__
        if out is None:
            self._report.fault("extra", record, f"the step does not write this `{name}`")
        elif out.key != record.key:
            self._report.fault("differs", record, f"the step writes this `{name}` under another key")
        elif out.value != record.value:
            fields = differing(self._codec.decode(out.value), event)
            self._report.fault("differs", record, f"`{name}` differs from what the step writes in {fields}")
        else:
            counted(self._report, how, name)

    def _verify_complete(self) -> None:
        """Check that every input addressed to the processor has an answer. The last ones may still be waiting."""
        processor, folded = self._step.processor, self._result.folded
        inputs = self._log.records.of(*APPLICATIONS[processor.name].inputs, partition=self._partition)
        for record in chain(self._waiting.values(), (each for each in inputs if self._log.is_new(position_of(each)))):
            place = position_of(record)
            if place in self._answered or not _is_addressed(self._step, record):
                continue
            if place in self._put_off:
                folded.waiting.append(record)
            elif record.offset < folded.answered.get((record.topic, record.partition), -1):
                self._report.fault(
                    "skipped", place, f"`{processor.name}` answered later inputs of this partition, but not this one"
                )
            elif record.timestamp_ms + CLOCKS_APART_MS < self._newest_ms:
                self._report.fault("skipped", place, f"`{processor.name}` has not answered this input for hours")
            else:
                self._report.pending += 1
                if self._log.ends is not None:
                    folded.waiting.append(record)

    @cached_property
    def _newest_ms(self) -> int:
        """The latest append time in all partitions of the journal."""
        return max((each.timestamp_ms for each in self._log.records.of(self._step.processor.journal_topic)), default=0)


def check_partition(record: Record, partitions: int, report: Report) -> None:
    """Check that a record which only a step may write is on the partition of its key."""
    if record.partition != partition_for(record.key, partitions):
        report.fault("misrouted", record, "its key belongs on another partition")


def _cause_of(recorded: tuple[Record, Any]) -> Position:
    cause = recorded[1].cause
    return cause.topic, cause.partition, cause.offset


def _is_addressed(step: ProcessorStep, record: Record) -> bool:
    try:
        event: Event = step.codec.decode(record.value)
    except Undecodable:
        return True
    return step.processor.addressed(record.topic, event)
