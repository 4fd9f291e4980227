"""Verify a whole log: recompute everything that the steps wrote, and check that nobody else wrote in their name.

The check goes in two directions:

1. Every step is run again on its recorded input, with the policy and pauses of its recorded control offset
   (`journal.py`). Everything that it writes must be in the log, apart from wording. This finds records that were
   changed or removed.
2. Every record on a topic that only steps write must have been produced by one of those runs. This finds records that
   were added.

For example, somebody with access to Kafka writes a grant for a job that the gate has denied. No step produces that
grant, so the report has the fault `foreign`: "no step wrote this record: somebody else did".

The log is kept in a temporary file. Both directions are split into tasks, which run on several cores.
"""

from __future__ import annotations

import copy
import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import msgspec

from sluicegate.processors.base.context import Processor, decode_key
from sluicegate.processors.desk import step as desk
from sluicegate.processors.gate import step as gate
from sluicegate.processors.outputs import step as outputs
from sluicegate.processors.verify.checkpoint import Checkpoint, Offsets, ProbeProgress, ProcessorCheckpoint, TimerKey
from sluicegate.processors.verify.control import CLOCK_SKEW_MS_MAX, ControlHistory
from sluicegate.processors.verify.draws import EpochKeys
from sluicegate.processors.verify.journal import (
    ReplayInput,
    ReplayResult,
    WrittenRecord,
    check_partition,
    replay_journal,
)
from sluicegate.processors.verify.parallel import run_tasks
from sluicegate.processors.verify.payloads import Erasures, Replayer, TrackingKeyring
from sluicegate.processors.verify.probe_invariants import ProbeChecker
from sluicegate.processors.verify.report import (
    ExpectedRecord,
    RecordIdentity,
    VerifyReport,
    count_verified,
    get_class_name,
    iter_events,
)
from sluicegate.processors.verify.times import check_append_time
from sluicegate.processors.verify.tree import TreeChecker, TreeProgress
from sluicegate.processors.verify.wording import encode_without_wording
from sluicegate.processors.workflows import step as workflows
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Granted, RequestErased, Started, TimerFired, TimerRequest
from sluicegate.schemas.key_ids import to_job_key_id
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import (
    APPLICATIONS,
    COMMANDS,
    COPY_TOPICS,
    DECISIONS,
    FOREVER,
    GRANTS_PREFIX,
    KEY_EVENTS,
    KEY_ISSUES,
    NOTICES,
    REQUESTS,
    SNAPSHOTS,
    STARTS,
    TIMER_FIRED_PREFIX,
    TIMER_OWNERS,
    TIMER_REQUESTS,
    TOPICS,
    TREE,
    get_topic_spec,
    to_kafka_name,
)
from sluicegate.streams.keys.identity import Ed25519Verifier, check_signature
from sluicegate.streams.keys.members import build_key_lookup
from sluicegate.streams.log.notes import NoteKey
from sluicegate.streams.log.scratch import DiskDict, StoredRecords, TempFolder, store_records
from sluicegate.text.progress import Progress

PROCESSORS: Final[tuple[Processor[Any], ...]] = (gate.PROCESSOR, outputs.PROCESSOR, desk.PROCESSOR, workflows.PROCESSOR)
WRITTEN_BY_STEPS: Final = tuple(
    spec.name for spec in TOPICS if spec.main_writers <= {processor.name for processor in PROCESSORS}
)
"""The topics whose records are all recomputed. The one exception is the key service's `RequestErased`."""
READ_WHOLE: Final = (COMMANDS, SNAPSHOTS, KEY_EVENTS)
"""The short topics that a run needs from their beginning, also after a checkpoint."""
NOT_RECOMPUTED: Final = (NOTICES, KEY_EVENTS, KEY_ISSUES, TREE)
"""Topics that a process writes, but no step. Only the class of their events is checked."""
AttemptKey = tuple[str, str, str, int]
"""The ids of grant, agent and job, and the number of the attempt."""


class _CheckResult(msgspec.Struct):
    """What one check found, and what it adds to the next checkpoint."""

    report: VerifyReport
    pending_records: list[tuple[RecordIdentity, str]] = []
    timers: list[TimerKey] = []
    tree: TreeProgress | None = None
    probes: ProbeProgress | None = None


class Verifier:
    """Verifies one tenant's log. An auditor passes None for every secret.

    Args:
        codec: Decodes the records.
        tenant: The tenant's name.
        partitions: The number of partitions of the tenant's topics.
        master: The secret from which the agents' keys derive.
        operators: The public keys that may sign commands.
        start_offsets: The first offset that each partition still has, where known.
        monitors: The public keys that may report incidents.
        services: The public keys of the gates, the desk and the pools.
        keys: Decrypts payloads and outputs.
        audit_master: The secret from which the keys of sampling epochs derive, for epochs that are not revealed yet.
        former_masters: The values that ``master`` had before each renewal, oldest first.
        log_keys: Every key that the log has had, the current one last. The Merkle tree is checked only with these.
        earlier: Signed checkpoints from elsewhere, which the tree must continue.
    """

    def __init__(
        self,
        codec: Codec,
        tenant: str,
        partitions: int,
        master: bytes | None,
        operators: dict[str, Ed25519Verifier],
        start_offsets: Mapping[tuple[str, int], int] | None = None,
        monitors: Mapping[str, Ed25519Verifier] | None = None,
        services: Mapping[str, Ed25519Verifier] | None = None,
        keys: Keyring | None = None,
        *,
        audit_master: bytes | None = None,
        former_masters: Sequence[bytes] = (),
        log_keys: Sequence[NoteKey] = (),
        earlier: Sequence[str] = (),
    ) -> None:
        self._codec = codec
        self._tenant = tenant
        self._partitions = partitions
        self._log_keys, self._earlier = log_keys, earlier
        self._gates = {key_id: key for key_id, key in (services or {}).items() if key_id.startswith("gate/")}
        erasures = Erasures()
        self._keys = TrackingKeyring(keys, erasures)
        self._epoch_keys = EpochKeys(codec, audit_master)
        self._starts = dict(start_offsets or {})
        self._records: StoredRecords
        self._log: ReplayInput
        self._replays: list[ReplayResult] = []
        self._since = Checkpoint(tenant, partitions)
        self._next_checkpoint = Checkpoint(tenant, partitions)
        self._newest_ms: int | None = None
        trusted = (operators, {**operators, **(monitors or {}), **(services or {})})
        masters = () if master is None else (*former_masters, master)
        self._history = ControlHistory(codec, tenant, masters, trusted, self._keys, self._epoch_keys, erasures)

    def run(
        self,
        records: Iterable[Record],
        end_offsets: Offsets | None = None,
        since: Checkpoint | None = None,
        progress: Progress | None = None,
    ) -> VerifyReport:
        """Verify these records, in any order between partitions. Call once.

        ``end_offsets`` are the offsets up to which a growing log was read: what belongs after them is not missing. With
        ``since``, the records are those after a checkpoint, and all of `READ_WHOLE`. Raises Unavailable if
        temporary files cannot be written or a process is killed, and as `ControlState.check_understood` for a log that
        needs a newer version or newer keys.
        """
        self._since = since or self._since
        self._records = store_records(records)
        report, folder = VerifyReport(), TempFolder()
        progress = progress or Progress()
        # Each event counts twice, because reading a year's journal alone takes minutes.
        progress.begin("recomputing", 2 * self._records.count_topics(*(one.journal_topic for one in PROCESSORS)))
        self._log = self._prepare(end_offsets, report, progress)
        self._replays = self._replay_all(self._log, folder.path, report.records)
        self._merge_replays(report)
        self._history.check_snapshots(self._next_checkpoint.reported_offsets, report)
        checks = [partial(_run_counted, check, progress) for check in self._list_checks()]
        progress.begin("checking the other topics", len(checks))
        for checked in run_tasks(checks, report.records):
            report.merge(checked.report)
            self._next_checkpoint.pending_records += checked.pending_records
            self._next_checkpoint.timers += checked.timers
            self._next_checkpoint.tree = checked.tree or self._next_checkpoint.tree
            self._next_checkpoint.probes = checked.probes or self._next_checkpoint.probes
            report.tree = checked.report.tree or report.tree
        report.can_upgrade = self._history.latest.can_upgrade
        if (loss := self._history.latest.loss) is not None:
            report.lost_at_ms = loss.appended_at_ms
            if not loss.is_resumed:
                message = "the log has lost records; `sluicegate control show` says how to continue"
                report.add_fault("shortened", (COMMANDS, 0, loss.offset), message)
        return report

    def checkpoint(self) -> Checkpoint:
        """Return where the next run can continue, after a clean run with ``end_offsets``."""
        return self._next_checkpoint

    def _prepare(self, end_offsets: Offsets | None, report: VerifyReport, progress: Progress) -> ReplayInput:
        """Count the new records, apply the control topics, and return what the replays need."""
        records, since = self._records, self._since
        if since.events_ahead:
            records.add(since.events_ahead)
        topic_partitions = [
            (topic, partition) for topic, partitions in records.partitions.items() for partition in partitions
        ]
        report.records = sum(
            records.count(*topic_partition, since.ends.get(topic_partition, 0)) for topic_partition in topic_partitions
        )
        self._next_checkpoint.records = since.records + report.records
        if end_offsets is not None:
            self._newest_ms = max((record.timestamp_ms for record in self._iter_new_records()), default=0)
            self._next_checkpoint.ends = dict(end_offsets)
        self._check_starts(report)
        self._history.fold(list(records.iter_records(SNAPSHOTS)), list(records.iter_records(COMMANDS)), report)
        self._history.learn_erasures(records.iter_records(KEY_EVENTS))
        if self._history.latest.has_newer_keys:
            raise BadInput(
                "the log says that the tenant's keys were renewed after those given here; ask for the new key or "
                "enrolment. If none of your operators renewed the keys, the keys were stolen: run "
                "`sluicegate keys renew --overrule`"
            )
        msgspec.structs.replace(self._history.latest, unknown_at=None).check_understood()
        records.close()  # each forked process opens the file for itself
        replayer = Replayer(self._codec, self._keys, records)
        return ReplayInput(
            records,
            self._starts,
            end_offsets,
            self._newest_ms,
            since,
            self._history,
            self._epoch_keys,
            replayer,
            progress,
        )

    def _iter_new_records(self) -> Iterator[Record]:
        return (
            record
            for record in self._records
            if record.offset >= self._since.ends.get((record.topic, record.partition), 0)
        )

    def _check_starts(self, report: VerifyReport) -> None:
        """Report a topic that is kept forever and has lost its first records."""
        for (topic, partition), start in self._starts.items():
            if start > 0 and get_topic_spec(topic).retention_ms == FOREVER:
                report.add_fault(
                    "truncated",
                    (topic, partition, start),
                    f"records before offset {start} are missing from a topic that is kept forever",
                )

    # --- the journals

    def _replay_all(self, log: ReplayInput, folder: Path, count: int) -> list[ReplayResult]:
        """Replay each partition by itself. A journal whose partitions refer to each other is replayed in one piece."""
        steps = [processor.bind(self._codec, self._tenant, self._partitions) for processor in PROCESSORS]
        tasks = [
            partial(replay_journal, log, step, partition, folder)
            for step in steps
            for partition in self._list_partitions(step.processor)
        ]
        results = run_tasks(tasks, count)
        # In separate replays, an input that is answered on two partitions would not be reported as such.
        crossed = {result.processor for result in results if result.crosses_partitions}
        tasks = [partial(replay_journal, log, step, None, folder) for step in steps if step.processor.name in crossed]
        results = [result for result in results if result.processor not in crossed] + run_tasks(tasks, count)
        return [result for processor in PROCESSORS for result in results if result.processor == processor.name]

    def _list_partitions(self, processor: Processor[Any]) -> list[int]:
        """Return the partitions on which a processor has events or inputs."""
        topics = (processor.journal_topic, *APPLICATIONS[processor.name].inputs)
        partitions = {partition for topic in topics for partition in self._records.partitions.get(topic, ())}
        waiting = self._since.processors.get(processor.name, ProcessorCheckpoint()).waiting
        return sorted(partitions | {record.partition for record in waiting})

    def _merge_replays(self, report: VerifyReport) -> None:
        """Add the results of the replays to the report and to the next checkpoint."""
        for processor in PROCESSORS:
            before = self._since.processors.get(processor.name) or ProcessorCheckpoint()
            self._next_checkpoint.processors[processor.name] = ProcessorCheckpoint(
                dict(before.keys), dict(before.answered)
            )
        for result in self._replays:
            report.merge(result.report)
            merged = self._next_checkpoint.processors[result.processor]
            merged.keys |= result.checkpoint.keys
            merged.answered |= result.checkpoint.answered
            merged.waiting += result.checkpoint.waiting
            self._next_checkpoint.events_ahead += result.events_ahead
        self._next_checkpoint.reported_offsets = sorted(
            set(self._since.reported_offsets).union(*[replayed.reported_offsets for replayed in self._replays])
        )

    # --- the other topics

    def _list_checks(self) -> list[Callable[[], _CheckResult]]:
        """List what is left to check after the replays. No check depends on another."""
        present = self._records.partitions
        written = {topic for (topic, _, _), _ in self._since.pending_records}
        for result in self._replays:
            written |= result.topics
        journals = {processor.journal_topic for processor in PROCESSORS}

        checks: list[Callable[[], _CheckResult]] = []
        if self._log_keys:
            checks.append(self._check_tree)
        checks += [self._check_erasures, self._check_classes]
        for topic in sorted({*present, *written} - journals):
            if topic in written or topic.startswith(WRITTEN_BY_STEPS):
                checks.append(partial(self._check_topic, topic))
        if self._gates:
            for topic, partitions in present.items():
                if topic.startswith(GRANTS_PREFIX):
                    checks += [partial(self._check_grants, topic, partition) for partition in partitions]
        checks += [self._check_started, self._check_timers, self._check_probes]
        return checks

    def _check_tree(self) -> _CheckResult:
        report, before = VerifyReport(), copy.deepcopy(self._since.tree)
        checker = TreeChecker(self._codec, self._log_keys, self._records, self._starts, report, before)
        checker.run(self._earlier, keep_unsigned=self._newest_ms is not None)
        return _CheckResult(report, tree=checker.progress)

    def _check_probes(self) -> _CheckResult:
        report, deferred = VerifyReport(), {*map(get_position, self._next_checkpoint.events_ahead)}
        return _CheckResult(report, probes=ProbeChecker(self._codec, self._log, report).run(deferred))

    def _check_erasures(self) -> _CheckResult:
        """Report each key that was erased without a command, at the first event that needed it."""
        report = VerifyReport()
        reported: DiskDict[str, None] = DiskDict(str, None)
        for result in self._replays:
            if not result.has_unexplained_erasures:
                continue
            unexplained = result.open_unexplained_erasures()
            for key_id in unexplained:
                if (job_key_id := to_job_key_id(key_id)) in reported:  # the keys of a job's outputs go with its own
                    continue
                reported[job_key_id] = None
                message = f"key `{key_id}` was erased, but the log has no accepted `erase` command for its agent or job"
                report.add_fault("erased", next(unexplained.iter_values(key_id)), message)
        return _CheckResult(report)

    def _check_classes(self) -> _CheckResult:
        """Check the topics that no step reads or writes."""
        report = VerifyReport()
        unused_topics = [topic for topic in self._records.partitions if not get_topic_spec(topic).types]
        for record in self._records.iter_records(*unused_topics):
            report.add_fault("foreign", record, "this topic must be empty")
        for record in self._records.iter_records(*NOT_RECOMPUTED):
            if get_class_name(self._codec, record) not in get_topic_spec(record.topic).types:
                report.add_fault("foreign", record, "such an event does not belong on this topic")
        return _CheckResult(report)

    def _iter_written(self, topic: str) -> Iterator[WrittenRecord]:
        """Yield each `WrittenRecord` of a topic: those that the last checkpoint still expects, then the new ones."""
        for (pending_topic, key, value), category in self._since.pending_records:
            if pending_topic == topic:
                yield key, value, category, False, None, None
        for result in self._replays:
            if topic in result.topics:
                yield from result.open_written().iter_values(topic)

    def _index_expected(self, topic: str) -> DiskDict[bytes, ExpectedRecord]:
        """Index the records that must be on a topic, by `_hash_record`."""
        table: DiskDict[bytes, ExpectedRecord] = DiskDict(bytes, ExpectedRecord)
        for key, value, category, is_recent, written_ms, source in self._iter_written(topic):
            digest = _hash_record(key, value)
            expected = table.get(digest) or ExpectedRecord()
            expected.add(category, is_recent, written_ms)
            expected.source = source
            table[digest] = expected
        return table

    def _check_topic(self, topic: str) -> _CheckResult:
        """Compare a topic with what the steps write to it."""
        report = VerifyReport()
        table = self._index_expected(topic)
        # On a topic that others write too, such as `job.intents`, a record that no step has produced is normal.
        only_steps_write = topic.startswith(WRITTEN_BY_STEPS)

        # First match the records whose bytes are exactly the expected ones.
        unmatched: DiskDict[Position, None] = DiskDict(Position, None)
        for record in self._records.iter_records(topic):
            if only_steps_write:
                check_partition(record, 1 if get_topic_spec(topic).single_partition else self._partitions, report)
            is_expected = self._match(table, _hash_record(record.key, record.value), record, report)
            if not is_expected and not self._check_erased_request(record, report):
                unmatched[get_position(record)] = None

        # Then match the remaining records apart from their wording, which is slower because they must be decoded.
        reworded = self._index_unmatched(topic, table) if unmatched else None
        if reworded or only_steps_write:
            for record in filter(None, map(self._records.get_record, unmatched)):
                if reworded and self._match_reworded(table, reworded, record, report):
                    continue
                if only_steps_write:
                    is_copy = _hash_record(record.key, record.value) in table
                    explanation = "it was written twice" if is_copy else "somebody else did"
                    report.add_fault("foreign", record, f"no step wrote this record: {explanation}")

        if self._has_unread_deletions(topic):  # The records that were not found may be among the deleted ones.
            return _CheckResult(report)
        return _CheckResult(report, pending_records=self._report_missing(topic, table, report))

    def _check_erased_request(self, record: Record, report: VerifyReport) -> bool:
        """Return whether a record is the key service's `RequestErased`, and report it if no erasure explains it."""
        event = self._codec.decode_or_none(record.value) if record.topic == REQUESTS else None
        if not isinstance(event, RequestErased):
            return False
        if not self._history.erasures.covers(event.key_id):
            message = f"says that key `{event.key_id}` was erased, but the log has no accepted `erase` command for it"
            report.add_fault("erased", record, message)
        return True

    def _match(
        self, table: DiskDict[bytes, ExpectedRecord], digest: bytes, record: Record, report: VerifyReport
    ) -> bool:
        """Count a record as the expected one with this hash, if that is still to be found."""
        expected = table.get(digest) or ExpectedRecord()
        if expected.found_count >= expected.count:
            return False
        expected.found_count += 1
        table[digest] = expected
        if record.topic not in COPY_TOPICS:
            count_verified(report, expected.category, get_class_name(self._codec, record))
            check_append_time(record, expected.written_ms, report)
        return True

    def _index_unmatched(self, topic: str, table: DiskDict[bytes, ExpectedRecord]) -> DiskDict[bytes, list[bytes]]:
        """Index the values of the expected records that were not found, by their hash without wording."""
        values: DiskDict[bytes, list[bytes]] = DiskDict(bytes, list[bytes])
        for key, value, *_ in self._iter_written(topic):
            expected = table[_hash_record(key, value)]
            if expected.found_count < expected.count:
                digest = _hash_record(key, encode_without_wording(self._codec.decode(value)))
                values[digest] = [*values.get(digest, ()), value]
        return values

    def _match_reworded(
        self,
        table: DiskDict[bytes, ExpectedRecord],
        values: DiskDict[bytes, list[bytes]],
        record: Record,
        report: VerifyReport,
    ) -> bool:
        """Count a record as an expected one that differs only in our wording."""
        event = self._codec.decode_or_none(record.value)
        if event is None:
            return False
        for value in values.get(_hash_record(record.key, encode_without_wording(event)), ()):
            digest = _hash_record(record.key, value)
            expected = self._codec.decode(value)
            is_same = expected != event and self._log.is_reworded(self._codec, expected, event, table[digest].source)
            if is_same and self._match(table, digest, record, report):
                report.assume("wording")
                return True
        return False

    def _report_missing(
        self, topic: str, table: DiskDict[bytes, ExpectedRecord], report: VerifyReport
    ) -> list[tuple[RecordIdentity, str]]:
        """Report the expected records that were not found. Those that may still come are returned instead."""
        unseen: list[tuple[RecordIdentity, str]] = []
        for key, value, *_ in self._iter_written(topic):
            digest = _hash_record(key, value)
            expected = table.get(digest) or ExpectedRecord()
            missing_count = expected.count - expected.found_count
            if not missing_count:
                continue
            del table[digest]
            if expected.may_be_pending:
                unseen += [((topic, key, value), expected.category)] * missing_count
            else:
                name = type(self._codec.decode(value)).__name__
                message = f"{missing_count} `{name}` under key `{decode_key(key)}` missing from the log"
                report.add_fault("missing", (topic, -1, -1), message)
        return unseen

    def _check_grants(self, topic: str, partition: int) -> _CheckResult:
        """Check the gate's signature on every grant that a step wrote."""
        report = VerifyReport()
        physical_topic = to_kafka_name(self._tenant, topic)
        state = self._history.latest
        # A grant that no step wrote is reported by `_check_topic`. The index is built only if a signature is invalid.
        get_expected = cache(partial(self._index_expected, topic))
        for record in self._records.iter_records(topic, partition=partition):
            keys = build_key_lookup(
                self._gates, state.members, record.timestamp_ms, "gate", renewals_ms=state.renewals_ms
            )
            checked = check_signature(record.headers, physical_topic, record.key, record.value, keys)
            if checked.code is not None and _hash_record(record.key, record.value) in get_expected():
                report.add_fault("signature", record, f"no worker would accept this grant: {checked.message}")
        return _CheckResult(report)

    def _check_started(self) -> _CheckResult:
        """Check that each start repeats the terms of the grant it names. `outputs` refuses starts without a grant."""
        report = VerifyReport()
        granted: DiskDict[AttemptKey, dict[str, Any]] = DiskDict(AttemptKey, dict)
        for grant in iter_events(self._codec, self._records.iter_records(DECISIONS), Granted):
            terms = {"pool": grant.pool, "granted_seq": grant.seq, "plan_hash": grant.plan_hash}
            granted[grant.grant_id, grant.agent_id, grant.job_id, grant.attempt] = terms
        for record in self._records.iter_records(STARTS):
            started = self._codec.decode_or_none(record.value)
            if not isinstance(started, Started):
                continue
            terms = granted.get((started.grant_id, started.agent_id, started.job_id, started.attempt), {})
            differing = [name for name, value in terms.items() if getattr(started, name) != value]
            if differing:
                names = ", ".join(f"`{name}`" for name in differing)
                report.add_fault("start", record, f"its {names} differs from grant `{started.grant_id}`")
        return _CheckResult(report)

    def _check_timers(self) -> _CheckResult:
        """Check that a step asked for every timer that fired. A repeated firing has the same bytes and is harmless."""
        report = VerifyReport()
        has_fired: DiskDict[TimerKey, bool] = DiskDict(TimerKey, bool)
        has_fired.update(dict.fromkeys(self._since.timers, False))
        for record in self._records.iter_records(TIMER_REQUESTS):
            event = self._codec.decode_or_none(record.value)
            if isinstance(event, TimerRequest):
                has_fired[event.owner, record.key, event.key, event.timer_id, event.fire_at_ms] = False
        for record in self._records.iter_records(*[TIMER_FIRED_PREFIX + owner for owner in TIMER_OWNERS]):
            fired = self._codec.decode_or_none(record.value)
            if isinstance(fired, TimerFired) and record.topic.endswith(f".{fired.owner}"):
                timer = (fired.owner, record.key, fired.key, fired.timer_id, fired.fire_at_ms)
                if timer in has_fired:
                    has_fired[timer] = True
                    continue
            if not self._has_unread_deletions(TIMER_REQUESTS):
                message = "no step asked for this timer, so somebody else wrote it"
                report.add_fault("foreign", record, message)
        if self._newest_ms is None:
            return _CheckResult(report)
        # The next run must know the timers that can still fire. Those that were due hours ago are dropped.
        oldest_due_ms = self._newest_ms - CLOCK_SKEW_MS_MAX
        waiting: list[TimerKey] = []
        for timer in has_fired:
            *_, fire_at_ms = timer
            if fire_at_ms >= oldest_due_ms and not has_fired[timer]:
                waiting.append(timer)
        return _CheckResult(report, timers=waiting)

    def _has_unread_deletions(self, topic: str) -> bool:
        """Check whether Kafka has deleted records of a topic that were never read."""
        for (name, partition), start in self._starts.items():
            if name == topic and start > self._since.ends.get((name, partition), 0):
                return True
        return False


def _run_counted(check: Callable[[], _CheckResult], progress: Progress) -> _CheckResult:
    result = check()
    progress.advance()
    return result


def _hash_record(key: bytes, value: bytes) -> bytes:
    """Hash the key and value, which identify a record within its topic."""
    return hashlib.sha256(b"%d:%b%b" % (len(key), key, value)).digest()
