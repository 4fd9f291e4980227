"""Replay the journal of one processor, and compare what its step writes now with what the log has.

Each journal event names the input that caused it, and has a number (`seq`) that counts up per key without gaps. That is
enough to give the step the same inputs in the same order again. For example, these forgeries in `job.decisions` lead to
these kinds of fault:

    a `DENY` was changed to `ALLOW`             differs
    an event was removed from the middle        seq
    a second answer to one intent was added     twice, or extra
    an intent was never answered                skipped

A key, its inputs and its journal have the same partition number, so partitions can be replayed in parallel. Whatever
grows with the log is kept in temporary files. Records that a step writes to other topics, such as grants, are only
collected here; `verifier.py` looks for them afterwards.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import chain, groupby, zip_longest
from pathlib import Path
from typing import Any, Final

import msgspec

from sluicegate.processors.base.context import ProcessorStep, decode_key
from sluicegate.processors.verify.checkpoint import Checkpoint, KeyCheckpoint, Offsets, ProcessorCheckpoint
from sluicegate.processors.verify.control import CLOCK_SKEW_MS_MAX, ControlHistory
from sluicegate.processors.verify.draws import EpochKeys
from sluicegate.processors.verify.overruled import OverruledControl
from sluicegate.processors.verify.payloads import EventGroup, KeyState, Replayer, RerunResult
from sluicegate.processors.verify.report import RECOMPUTED, Source, VerifyReport, count_verified, describe_difference
from sluicegate.processors.verify.times import AppendTimeChecker
from sluicegate.processors.verify.wording import collect_policy_texts, is_reworded, iter_texts
from sluicegate.schemas.codec import Codec, get_decoder
from sluicegate.schemas.errors import KeysUnavailable, Undecodable
from sluicegate.schemas.events import EVENT_TYPES, Acknowledged, Event
from sluicegate.streams.contract.engine import OutputRecord, Position, Record, get_position
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.registry import get_registry, has_own_id
from sluicegate.streams.contract.topics import APPLICATIONS
from sluicegate.streams.log.scratch import DiskDict, DiskLists, ScratchFailed, StoredRecords
from sluicegate.text.progress import Progress

SETTLED_MS: Final = 20_000
"""Within this time before the newest record, one partition may already show a transaction and another not yet."""


WrittenRecord = tuple[bytes, bytes, str, bool, int | None, Source | None]
"""A record that a step writes outside its journal.

The parts are its key, its value, its category in the report, whether it is so recent that it may not have been read
yet, the append time of the step's journal events, and the step's input.
"""


class ReplayInput(msgspec.Struct, frozen=True):
    """What all replays of one run read. ``ends`` and ``newest_ms`` are None unless a checkpoint is to be made."""

    records: StoredRecords
    starts: Offsets
    ends: Offsets | None
    newest_ms: int | None
    since: Checkpoint
    history: ControlHistory
    draws: EpochKeys
    replayer: Replayer
    progress: Progress
    """Counts each journal event when it is replayed."""

    def is_new(self, position: Position) -> bool:
        """Check whether a record comes after the last checkpoint."""
        topic, partition, offset = position
        return offset >= self.since.ends.get((topic, partition), 0)

    def is_reworded(self, codec: Codec, expected: Event, recorded: Event, source: Source | None) -> bool:
        """Check whether two events differ only in our own wording.

        ``source`` names the step's input and policy. A text that occurs in either is a quotation and must not differ.
        """
        if source is None:
            return is_reworded(expected, recorded, lambda _: False)
        input_position, control_offset = source
        record = self.records.get_record(input_position)
        state = self.history.get_state(control_offset)
        from_input: set[str] = set()
        if record is not None:
            from_input = set(iter_texts(codec.decode_or_none(record.value)))
        from_policy: frozenset[str] = frozenset()
        if state is not None and state.active is not None:
            from_policy = collect_policy_texts(state.active.documents, state.active.parts)
        return is_reworded(expected, recorded, lambda text: text in from_input or text in from_policy)

    def is_past_end(self, position: Position) -> bool:
        """Check whether a record comes after what was read."""
        topic, partition, offset = position
        return self.ends is not None and offset >= self.ends.get((topic, partition), 0)


class ReplayResult(msgspec.Struct):
    """What one replay found, and what it adds to the next checkpoint. Its files begin with ``path``."""

    processor: str
    path: Path
    report: VerifyReport = msgspec.field(default_factory=VerifyReport)
    checkpoint: ProcessorCheckpoint = msgspec.field(default_factory=ProcessorCheckpoint)
    events_ahead: list[Record] = []
    """Journal events whose cause comes after what was read. The next run replays them."""
    reported_offsets: set[int] = set()
    """The offsets of the policy snapshots that a gate has acknowledged."""
    topics: set[str] = set()
    """The topics in `open_written`."""
    has_unexplained_erasures: bool = False
    crosses_partitions: bool = False
    """Whether a key or a cause belongs to another partition. If so, nothing was replayed, and the caller must replay
    all partitions together."""

    def open_written(self) -> DiskLists[str, WrittenRecord]:
        """Open the list of records that must be in the log besides the journal, by topic."""
        return DiskLists(str, WrittenRecord, self.path.with_suffix(".written"))

    def open_unexplained_erasures(self) -> DiskLists[str, Position]:
        """Open the list of keys that were erased without a command, with the events that needed them."""
        return DiskLists(str, Position, self.path.with_suffix(".unreported"))


def replay_journal(log: ReplayInput, step: ProcessorStep, partition: int | None, folder: Path) -> ReplayResult:
    """Replay one partition of a step's journal, or all (None). The result's files go into ``folder``."""
    result = ReplayResult(step.processor.name, folder / f"{step.processor.name}-{partition}")
    _JournalReplay(log, step, partition, result).run()
    return result


class _JournalReplay:
    """One replay of a journal. It writes what it finds into ``result``."""

    def __init__(self, log: ReplayInput, step: ProcessorStep, partition: int | None, result: ReplayResult) -> None:
        self._log = log
        self._history = log.history
        self._step = step
        self._codec = step.codec
        self._step_without_registry = step.processor.bind(Codec(get_registry("")), step.tenant, step.partitions)
        self._partition = partition
        self._result = result
        self._report = result.report
        self._written = result.open_written()
        self._unexplained_erasures = result.open_unexplained_erasures()
        self._before = log.since.processors.get(step.processor.name) or ProcessorCheckpoint()
        self._waiting = {
            get_position(record): record for record in self._before.waiting if partition in (None, record.partition)
        }
        """Inputs that had no answer yet when the previous run ended."""
        result.checkpoint.answered = {
            (topic, number): last_offset
            for (topic, number), last_offset in self._before.answered.items()
            if partition in (None, number)
        }
        self._answered: DiskDict[Position, None] = DiskDict(Position, None)
        self._answered_by_key: DiskDict[bytes, dict[str, int]] = DiskDict(bytes, dict[str, int])
        self._deferred: set[Position] = set()
        """Inputs whose answers will be read next time."""

    def run(self) -> None:
        # Events are kept as msgpack, which is read many times faster than Avro.
        by_key: DiskLists[bytes, tuple[Record, str, Any]] = DiskLists(bytes, tuple[Record, str, msgspec.Raw])
        for record, event in self._log.progress.count(self._read_journal()):
            key_partition = choose_partition(record.key, self._step.partitions)
            is_in_partition = self._partition == key_partition == event.cause.partition
            if self._partition is not None and not is_in_partition:
                self._result.crosses_partitions = True
                return
            by_key.append(record.key, (msgspec.structs.replace(record, headers=()), type(event).__name__, event))
        for key in by_key:
            events = (
                (record, get_decoder(EVENT_TYPES[name]).decode(raw)) for record, name, raw in by_key.iter_values(key)
            )
            self._verify_key(key, self._log.progress.count(events))
        self._verify_complete()
        self._written.close()
        self._unexplained_erasures.close()

    def _read_journal(self) -> Iterator[tuple[Record, Any]]:
        """Yield the events that steps wrote. Other records of the journal are checked on the way."""
        times = AppendTimeChecker(self._report)
        for record in self._log.records.iter_records(self._step.processor.journal_topic, partition=self._partition):
            check_partition(record, self._step.partitions, self._report)
            try:
                event = self._codec.decode(record.value)
            except Undecodable as error:
                self._report.add_fault("undecodable", record, str(error))
                continue
            if isinstance(event, Acknowledged):
                self._history.check_acknowledged(record, event, self._report, self._result.reported_offsets)
            elif not hasattr(event, "seq"):
                self._report.add_fault("foreign", record, f"a `{type(event).__name__}` does not belong in this journal")
            else:
                times.check(record, event)
                yield record, event

    def _check_order(
        self, key: bytes, before: KeyCheckpoint, events: Iterable[tuple[Record, Any]]
    ) -> Iterator[tuple[Record, Any]]:
        """Pass on the events of a key, and check their numbers and control offsets."""
        number, control_offset = before.seq, before.control_offset
        for record, event in events:
            number += 1
            if event.seq != number:
                message = f"key `{decode_key(key)}` has seq {event.seq} here, expected {number}"
                self._report.add_fault("seq", record, message)
                number = event.seq
            self._history.check_control_offset(record, event, control_offset, self._report)
            self._history.check_versions(record, event, self._report)
            control_offset = max(control_offset, event.control_offset)
            yield record, event

    def _verify_key(self, key: bytes, events: Iterable[tuple[Record, Any]]) -> None:
        """Replay the inputs of one key in the order in which its journal has answered them."""
        before = self._before.keys.get(key) or KeyCheckpoint()
        last_answered = self._result.checkpoint.answered
        store = KeyState(before.entries)
        seq, control_offset = before.seq, before.control_offset
        past_end, own_answered = False, dict(before.answered)
        for cause, members in groupby(self._check_order(key, before, events), _get_cause):
            group = list(members)
            # Once one input was not read, the key's state is unknown, so all its later events wait for the next run.
            past_end = past_end or self._log.is_past_end(cause)
            if past_end:
                self._deferred.add(cause)
                with_headers = (self._log.records.get_record(get_position(record)) for record, _ in group)
                self._result.events_ahead += filter(None, with_headers)
                continue
            first_record, _ = group[0]
            _, last_event = group[-1]
            seq = last_event.seq
            control_offset = max(control_offset, last_event.control_offset)
            if cause in self._answered:
                self._report.add_fault("twice", first_record, f"input {cause} is answered twice")
                continue  # Replaying the input again would only report faults that follow from this one.
            self._answered[cause] = None
            topic, partition, offset = cause
            last_answered[topic, partition] = max(offset, last_answered.get((topic, partition), -1))
            own_answered[topic] = max(offset, own_answered.get(topic, -1))
            self._replay_input(store, cause, group)
        self._answered_by_key[key] = own_answered
        if self._log.ends is not None:
            self._result.checkpoint.keys[key] = KeyCheckpoint(seq, control_offset, store.entries(), own_answered)

    def _replay_input(self, store: KeyState, cause: Position, group: EventGroup) -> None:
        """Run the step on the input at ``cause``, and compare the result with ``group``, the recorded answer."""
        first_record, first_event = group[0]
        log = self._log
        # A schema registry may have been set up later. Before that, the step wrote the built-in schema ids.
        step = self._step_without_registry if has_own_id(first_record.value) else self._step
        position = get_position(first_record)
        source = log.records.get_record(cause) if log.is_new(cause) else self._waiting.get(cause)
        if source is None:
            topic, partition, offset = cause
            message = f"its cause ({topic}, partition {partition}, offset {offset}) is not in the log"
            if offset < log.starts.get((topic, partition), 0):
                message += ": Kafka has deleted it, and no archive has it (`sluicegate archive`)"
            self._report.add_fault("missing_input", position, message)
            return
        control = self._history.get_control(step.processor.name, first_event.control_offset)
        if control is None:
            self._report.add_fault(
                "control_offset", position, f"control offset {first_event.control_offset} is not in the log"
            )
            return
        if isinstance(control, OverruledControl):
            subject = getattr(first_event, "job_id", None) or decode_key(first_record.key)
            names = ", ".join(dict.fromkeys(type(event).__name__ for _, event in group))
            self._report.add_fault("overruled", position, f"`{subject}` got {names} under keys that were overruled")
        try:
            rerun = log.replayer.run(step, store, source, control, group)
        except (ScratchFailed, KeysUnavailable):
            raise
        except Exception as error:  # noqa: BLE001  # any exception is reported as a fault
            self._report.add_fault(
                "step_failed", position, f"computing it again failed with {type(error).__name__}: {error}"
            )
            return
        rerun.store.flush()
        self._check_erased(rerun, first_record)
        self._report.assume(*rerun.assumed)
        origin = (cause, first_event.control_offset)
        is_recent = log.newest_ms is not None and first_record.timestamp_ms + SETTLED_MS > log.newest_ms
        journal: list[OutputRecord] = []
        for output in rerun.outputs:
            if output.topic == step.processor.journal_topic:
                journal.append(output)
                continue
            category = log.draws.classify(output, rerun.category, control, self._report)
            written = (output.key, output.value, category, is_recent, first_record.timestamp_ms, origin)
            self._written.append(output.topic, written)
            self._result.topics.add(output.topic)
        for expected, recorded in zip_longest(journal, group):
            category = RECOMPUTED
            if expected is not None:
                category = log.draws.classify(expected, rerun.category, control, self._report)
            self._compare(expected, recorded, position, category, origin)

    def _check_erased(self, rerun: RerunResult, record: Record) -> None:
        """Check that the log says who erased a key, and that nothing used its content afterwards."""
        for key_id, at_ms in sorted(rerun.erased.items()):
            if not self._history.erasures.covers(key_id):
                self._unexplained_erasures.append(key_id, get_position(record))
                self._result.has_unexplained_erasures = True
            is_after_erasure = at_ms is not None and at_ms + CLOCK_SKEW_MS_MAX < record.timestamp_ms
            # A step that matches the log only with recorded answers must have read the content when it first ran.
            if is_after_erasure and rerun.category != RECOMPUTED:
                message = f"uses content of key `{key_id}`, hours after it was erased"
                self._report.add_fault("erased", record, message)

    def _compare(
        self,
        output: OutputRecord | None,
        recorded: tuple[Record, Any] | None,
        position: Position,
        category: str,
        source: Source,
    ) -> None:
        """Compare one event that the step writes with the recorded one. None means that one side has fewer events."""
        if recorded is None:
            if output is None:
                return
            name = type(self._codec.decode(output.value)).__name__
            self._report.add_fault(
                "missing", position, f"a `{name}` is missing here: recomputing the step produces one"
            )
            return
        record, event = recorded
        name = type(event).__name__
        if output is None:
            self._report.add_fault("extra", record, f"recomputing the step does not produce this `{name}`")
        elif output.key != record.key:
            self._report.add_fault("differs", record, f"the step writes this `{name}` under another key")
        elif output.value == record.value:
            count_verified(self._report, category, name)
        else:
            expected = self._codec.decode(output.value)
            # Equal events with different bytes are not a matter of wording, so they are a fault.
            if expected != event and self._log.is_reworded(self._codec, expected, event, source):
                count_verified(self._report, category, name)
                self._report.assume("wording")
            else:
                fields = describe_difference(expected, event)
                self._report.add_fault("differs", record, f"`{name}` differs from what the step writes in {fields}")

    def _verify_complete(self) -> None:
        """Check that every input addressed to the processor has an answer. The last ones may still be waiting."""
        processor = self._step.processor
        checkpoint = self._result.checkpoint
        inputs = self._log.records.iter_records(*APPLICATIONS[processor.name].inputs, partition=self._partition)
        new_inputs = (record for record in inputs if self._log.is_new(get_position(record)))
        for record in chain(self._waiting.values(), new_inputs):
            position = get_position(record)
            if position in self._answered or not _is_addressed(self._step, record):
                continue
            if position in self._deferred:
                checkpoint.waiting.append(record)
            elif record.offset < self._find_last_answered(record):
                self._report.add_fault(
                    "skipped", position, f"`{processor.name}` answered later inputs of this partition, but not this one"
                )
            elif record.timestamp_ms + CLOCK_SKEW_MS_MAX < self._newest_ms:
                self._report.add_fault("skipped", position, f"`{processor.name}` has not answered this input for hours")
            else:
                self._report.pending += 1
                if self._log.ends is not None:
                    checkpoint.waiting.append(record)

    def _find_last_answered(self, record: Record) -> int:
        """Return the offset of the last answered input that must not overtake this one, or -1."""
        if not self._step.processor.reads_outside:
            return self._result.checkpoint.answered.get((record.topic, record.partition), -1)
        before = self._before.keys.get(record.key) or KeyCheckpoint()
        answered: dict[str, int] = self._answered_by_key.get(record.key, before.answered)
        return answered.get(record.topic, -1)

    @cached_property
    def _newest_ms(self) -> int:
        """The latest append time in all partitions of the journal."""
        return max(
            (record.timestamp_ms for record in self._log.records.iter_records(self._step.processor.journal_topic)),
            default=0,
        )


def check_partition(record: Record, partitions: int, report: VerifyReport) -> None:
    """Check that a record which only a step may write is on the partition of its key."""
    if record.partition != choose_partition(record.key, partitions):
        report.add_fault("misrouted", record, "its key belongs on another partition")


def _get_cause(recorded: tuple[Record, Any]) -> Position:
    _, event = recorded
    return event.cause.topic, event.cause.partition, event.cause.offset


def _is_addressed(step: ProcessorStep, record: Record) -> bool:
    """Return whether a step has to answer this record. It must also answer one that cannot be decoded."""
    try:
        event: Event = step.codec.decode(record.value)
    except Undecodable:
        return True
    return step.processor.accepts(record.topic, event)
