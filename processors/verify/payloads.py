"""Re-run the steps of a log, also where a payload cannot be read: then its facts are taken from the journal.

A payload counts as erased only where the key store says so and the log has an accepted `erase` command for its agent
or job. Then a step is run twice: as production would run it now, which refuses what it cannot decrypt; and, where the
log differs, with answers from the journal (`RecordedAnswers`). Whatever does not need the content is compared in either
case. For an auditor without keys only the second run counts, unless the log has such a command.

An output that the archive has removed is put back if the log has a copy. If not, it is treated like an erased one.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final

import msgspec

from sluicegate.policies.rules.windows import parse_window
from sluicegate.processors.base.context import ERASED_REASON, ProcessorStep, WriteBuffer
from sluicegate.processors.base.control import Control
from sluicegate.processors.verify.draws import DRAW_TOPICS
from sluicegate.processors.verify.overruled import OverruledControl
from sluicegate.processors.verify.recorded_answers import RecordedAnswers
from sluicegate.processors.verify.recorded_secrets import RecordedDraw, ReplayControl
from sluicegate.processors.verify.report import AS_RECORDED, ERASED, RECOMPUTED, WITHOUT_KEY, Assumption, iter_events
from sluicegate.processors.verify.wording import is_reworded
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import KeyErased, KeyWithheld, SealingError
from sluicegate.schemas.events import (
    ApprovalRequest,
    AuditDrawn,
    Command,
    Compared,
    DeadLetter,
    Decision,
    Event,
    Grant,
    Held,
    Intent,
    KeysErased,
    Output,
    PermitOffered,
    Quarantined,
    Result,
    SecondReviewDrawn,
)
from sluicegate.schemas.ids import BY_RETENTION, WORKFLOW
from sluicegate.schemas.key_ids import job_digits, parse_key_id, to_month
from sluicegate.schemas.payload import NONE, SALT_BYTES
from sluicegate.schemas.records import Sealed
from sluicegate.schemas.sealing import Keyring, LeafKeyring, NoKeyring
from sluicegate.schemas.versions import DETECTOR_VERSION
from sluicegate.streams.contract.engine import OutputRecord, Position, Record, Store, get_position
from sluicegate.streams.contract.topics import (
    DEAD_LETTERS,
    DECISIONS,
    GRANTS_PREFIX,
    INTENTS,
    OUTPUTS,
    PERMITS,
    REQUESTS,
    RESULTS,
)
from sluicegate.streams.keys.identity import get_signed_ms
from sluicegate.streams.log.scratch import DiskDict, DiskLists, StoredRecords

CHANGES_BYTES_MAX: Final = 4_000_000
"""After this many bytes were written to the state of a key, it moves from memory to a file."""
RETRY_COUNT: Final = "retry_count"
_WITH_FINDINGS: Final = (Decision, Held, Result, Quarantined)
"""The events of a step in which detectors may have run."""
EventGroup = Sequence[tuple[Record, Any]]
"""The journal events of one input, with their records."""


class KeyState:
    """The state of one key while it is replayed: the latest changes in memory, the rest in a temporary file."""

    def __init__(self, entries: Mapping[str, bytes]) -> None:
        self._latest: dict[str, bytes | None] = dict(entries)
        self._older: DiskDict[str, bytes] = DiskDict(str, bytes)
        self._written_bytes = 0

    def get(self, name: str) -> bytes | None:
        return self._latest[name] if name in self._latest else self._older.get(name)

    def set(self, name: str, value: bytes) -> None:
        self._latest[name] = value
        self._written_bytes += len(name) + len(value)
        if self._written_bytes > CHANGES_BYTES_MAX:
            self._move_to_file()

    def delete(self, name: str) -> None:
        self._latest[name] = None

    def entries(self) -> dict[str, bytes]:
        """Return the whole state, in memory."""
        return {name: value for name, value in {**self._older, **self._latest}.items() if value is not None}

    def _move_to_file(self) -> None:
        for name, value in self._latest.items():
            if value is None:
                del self._older[name]
            else:
                self._older[name] = value
        self._latest, self._written_bytes = {}, 0


class _WithheldKeys(LeafKeyring):
    """The keyring of an auditor who has no keys. What the log says is erased counts as erased."""

    def __init__(self, erasures: Erasures) -> None:
        self._erasures = erasures

    def leaf(self, key_id: str) -> bytes:
        """Raises KeyErased or KeyWithheld."""
        raise KeyErased(ERASED_REASON) if self._erasures.covers(key_id) else KeyWithheld("this auditor has no keys")


class TrackingKeyring:
    """A keyring that remembers which keys it could not give. ``keys`` is None for an auditor without any."""

    def __init__(self, keys: Keyring | None, erasures: Erasures) -> None:
        self._keys = keys or NoKeyring()
        self._withheld = _WithheldKeys(erasures) if keys is None else None
        self.erased: dict[str, int | None] = {}
        """The erased keys, each with the time of its erasure, if known."""
        self.was_withheld = self._is_overruled = False

    def begin_step(self, control: Control) -> None:
        """Forget what earlier steps asked for."""
        self.erased, self.was_withheld = {}, False
        self._is_overruled = isinstance(control, OverruledControl)
        if self._withheld is not None:
            self._keys = NoKeyring() if control.settings.sealing == NONE else self._withheld

    def leaf(self, key_id: str) -> bytes:
        """As `Keyring.leaf`."""
        with self._track_errors(key_id):
            return self._keys.leaf(key_id)

    def seal(self, content: bytes, salt: bytes, key_id: str, event_id: str = "") -> Sealed:
        """As `Keyring.seal`."""
        with self._track_errors(key_id):
            return self._keys.seal(content, salt, key_id, event_id)

    def open(self, sealed: Sealed) -> tuple[bytes, bytes]:
        """As `Keyring.open`."""
        with self._track_errors(sealed.key_id):
            return self._keys.open(sealed)

    @contextlib.contextmanager
    def _track_errors(self, key_id: str) -> Iterator[None]:
        try:
            yield
        except KeyWithheld:
            self.was_withheld = True
            raise
        except KeyErased as error:
            self.erased[key_id] = error.at_ms
            raise
        except SealingError as error:
            if not self._is_overruled:
                raise
            self.was_withheld = True
            raise KeyWithheld("only the thief's key store has this key") from error


class Erasures:
    """The erasures that a log explains: by an accepted `erase` command, or by the age of a month's keys."""

    def __init__(self) -> None:
        self._agents: set[str] = set()
        self._jobs: set[str] = set()
        self._months: set[tuple[str, str]] = set()

    def add(self, command: Command) -> None:
        """Add an accepted command."""
        kind, _, value = command.scope.partition(":")
        if kind == "agent":
            self._agents.add(value)
        elif kind == "job":
            self._jobs.add(job_digits(value))

    def add_expiry(self, event: KeysErased) -> None:
        """Add the key service's own erasure of a month that was over. Any other event adds nothing."""
        if event.by == BY_RETENTION and event.job_digits is None and 0 <= event.erased_at_ms < 2**47:
            self._months |= {(event.agent_id, event.month)} if event.month < to_month(event.erased_at_ms) else set()

    def covers(self, key_id: str) -> bool:
        """Check whether one of them is about this key."""
        try:
            parsed = parse_key_id(key_id)
        except SealingError:
            return False
        return any(
            part.agent_id in self._agents or part.job in self._jobs or (part.agent_id, part.month) in self._months
            for part in parsed.parts
        )


class RerunResult(msgspec.Struct):
    """The result of a re-run step: what it wrote, how that was computed, and the state to keep.

    ``erased`` are the erased keys that it needed, each with the time of its erasure, if known.
    """

    outputs: list[OutputRecord]
    store: WriteBuffer
    category: str
    erased: dict[str, int | None] = {}
    assumed: set[Assumption] = set()


class Replayer:
    """Re-runs the steps of one log. Erased content is answered from the journal."""

    def __init__(self, codec: Codec, keys: TrackingKeyring, records: StoredRecords) -> None:
        self._codec = codec
        self._keys = keys
        self._records = records
        self._indexed = False
        self._removed: DiskDict[tuple[bytes, str], None] = DiskDict(tuple[bytes, str], None)
        """Key and id of the jobs with an output that is removed, and has no copy."""
        self._requests: DiskDict[str, ApprovalRequest] = DiskDict(str, ApprovalRequest)
        self._payloads: DiskDict[str, Sealed] = DiskDict(str, Sealed)
        self._intents: DiskDict[tuple[str, int], Intent] = DiskDict(tuple[str, int], Intent)
        """The intents of workflows, by job id and the time of the step. A refused one is sent again later."""
        self._offers: DiskDict[tuple[str, str], PermitOffered] = DiskDict(tuple[str, str], PermitOffered)
        self._decisions: DiskLists[tuple[bytes, str], Decision] = DiskLists(tuple[bytes, str], Decision)

    @cached_property
    def _draws(self) -> DiskDict[Position, RecordedDraw]:
        """The recorded draws, by cause. They are used for epochs whose key is not known here."""
        draws: DiskDict[Position, RecordedDraw] = DiskDict(Position, RecordedDraw)
        for record in self._records.iter_records(*DRAW_TOPICS):
            if isinstance(event := self._codec.decode_or_none(record.value), (AuditDrawn, SecondReviewDrawn)):
                draws[event.cause.topic, event.cause.partition, event.cause.offset] = RecordedDraw(
                    event.epoch, event.drawn
                )
        return draws

    @cached_property
    def _dead_outputs(self) -> DiskDict[Position, Sealed]:
        """The values of the records of `job.outputs` that have a dead letter."""
        values: DiskDict[Position, Sealed] = DiskDict(Position, Sealed)
        for letter in iter_events(self._codec, self._records.iter_records(DEAD_LETTERS), DeadLetter):
            if letter.cause.topic == OUTPUTS and letter.value.algorithm == NONE:
                values[OUTPUTS, letter.cause.partition, letter.cause.offset] = letter.value
        return values

    def _restore_output(self, source: Record, group: EventGroup) -> Record:
        """Return the record as it was written, if a result or a dead letter has what the archive removed from it."""
        output = self._codec.decode_or_none(source.value)
        if not isinstance(output, Output):
            return source
        envelopes = [event.output for _, event in group if isinstance(event, Result) and event.output is not None]
        values = [
            self._codec.encode_like(source.value, msgspec.structs.replace(output, output=one)) for one in envelopes
        ]
        if not values and (dead := self._dead_outputs.get(get_position(source))) is not None:
            values = [dead.content[SALT_BYTES:]]
        for value in values:
            if hashlib.sha256(value).digest() == source.original_sha256:
                return msgspec.structs.replace(source, value=value, original_sha256=b"")
        self._removed[source.key, output.job_id] = None
        return source

    def _is_output_removed(self, step: ProcessorStep, source: Record, group: EventGroup) -> bool:
        """Check whether a step of output review is about a job whose output is removed."""
        if step.processor.journal_topic != RESULTS:
            return False
        job_ids = {getattr(event, "job_id", None) or "" for _, event in group}
        return bool(source.original_sha256) or any((source.key, job_id) in self._removed for job_id in job_ids)

    def _build_index(self) -> None:
        """Read what may be needed from the log, once, and only if something is erased."""
        if self._indexed:
            return
        grants = [topic for topic in self._records.partitions if topic.startswith(GRANTS_PREFIX)]
        for record in self._records.iter_records(*grants, INTENTS, REQUESTS, DECISIONS, PERMITS):
            event = self._codec.decode_or_none(record.value)
            if isinstance(event, Decision):
                self._decisions.append((record.key, event.job_id), event)
            elif isinstance(event, PermitOffered):
                self._offers[event.agent_id, event.job_id] = event
            elif isinstance(event, Intent):
                if record.key.startswith(WORKFLOW.encode()):
                    self._intents.setdefault((event.job_id, get_signed_ms(record.headers)), event)
            elif isinstance(event, ApprovalRequest) and event.kind in ("output", "step"):
                self._requests[event.request_id] = event
            elif isinstance(event, (ApprovalRequest, Grant)):
                self._payloads[event.job_hash] = event.payload
                if isinstance(event, ApprovalRequest) and (event.effects or event.offered_subjects):
                    self._requests[event.request_id] = event
        self._indexed = True

    def run(
        self,
        step: ProcessorStep,
        store: Store,
        source: Record,
        control: Control,
        group: EventGroup,
        tainted_by_key: dict[bytes, set[str]],
    ) -> RerunResult:
        """Run a step so that it matches the log if possible. Raises what the step raises.

        ``tainted_by_key`` has, for each key of state, the computed facts that depend on erased payloads; `*` means all
        windows. The step adds to it.
        """
        if source.original_sha256:
            source = self._restore_output(source, group)
        self._keys.begin_step(control)
        events = [event for _, event in group]
        replay = ReplayControl(control, step.processor.name, events, lambda: self._draws.get(get_position(source)))
        first = self._run_in_gate_time(step, store, source, replay, group)
        first.erased, tainted = dict(self._keys.erased), tainted_by_key.get(source.key, set())
        is_withheld = self._keys.was_withheld or "master_key" in first.assumed
        matches = self._matches_journal(step, first, group)
        if matches and first.erased and step.processor.name == "workflows":
            matches = self._has_recorded_contents(first)
        is_output_removed = not matches and self._is_output_removed(step, source, group)
        # A later version is a fault of its own. Recomputing its findings would only add false ones.
        is_older = replay.detector_version != DETECTOR_VERSION and any(
            isinstance(one, _WITH_FINDINGS) for one in events
        )
        if not (is_withheld or is_older) and (matches or not (first.erased or tainted or is_output_removed)):
            return first
        self._build_index()
        is_unreadable = bool(first.erased) or self._keys.was_withheld
        answers = self._build_answers(source.key, group, tainted | ({RETRY_COUNT} if is_unreadable else set()))
        answers.is_output_removed, answers.has_older_findings = is_output_removed, is_older
        replay.substitutes = {**replay.substitutes, **answers.substitutes}
        replay.accepts_signature = answers.used_recorded = is_output_removed and bool(source.original_sha256)
        rerun = self._run_once(step, store, source, replay, RECOMPUTED)
        if answers.judged_by_facts:
            tainted_by_key[source.key] = tainted | ({RETRY_COUNT} if answers.decision else {RETRY_COUNT, "*"})
        if answers.used_findings and not is_unreadable:
            rerun.assumed |= {"older_detectors"} if matches else {"older_detectors", "detectors_differ"}
            # The log may lack the redacted output that these detectors made, as it does for a removed one.
            self._removed.update({(source.key, one.job_id): None for one in events if isinstance(one, Quarantined)})
        rerun.erased = first.erased
        return self._classify(rerun, answers, is_tainted=bool(tainted) and not matches)

    def _classify(self, rerun: RerunResult, answers: RecordedAnswers, *, is_tainted: bool) -> RerunResult:
        """Say how a step with answers from the journal was computed, and why."""
        if self._keys.was_withheld or "master_key" in rerun.assumed:
            rerun.category = WITHOUT_KEY
            rerun.assumed |= {"content_key"} if self._keys.was_withheld else set()
        elif rerun.erased or is_tainted:
            rerun.category = ERASED
            rerun.assumed.add("content_erased")
        elif answers.is_output_removed:
            rerun.assumed.add("output_expired")
        if answers.used_recorded or "older_detectors" in rerun.assumed:
            rerun.category = AS_RECORDED
        return rerun

    def _run_in_gate_time(
        self, step: ProcessorStep, store: Store, source: Record, control: ReplayControl, group: EventGroup
    ) -> RerunResult:
        """Run a step. If it used facts of `between` that no event has, look for values that explain its events."""
        first = self._run_once(step, store, source, control, RECOMPUTED)
        guesses = list(control.hours.list_guesses())
        if guesses and not self._matches_journal(step, first, group):
            for guess in guesses:
                control.hours.guess = guess
                rerun = self._run_once(step, store, source, control, RECOMPUTED)
                if self._matches_journal(step, rerun, group):
                    return rerun
            control.hours.guess = {}
        return first

    def _run_once(
        self, step: ProcessorStep, store: Store, source: Record, control: ReplayControl, category: str
    ) -> RerunResult:
        overlay, control.hours.differs = WriteBuffer(store), False
        rerun = RerunResult(step(overlay, source, control), overlay, category, assumed=set(control.assumed))
        if control.hours.differs:
            rerun.assumed.add("time_zone")
        return rerun

    def _matches_journal(self, step: ProcessorStep, rerun: RerunResult, group: EventGroup) -> bool:
        """Check whether a step wrote the journal events that are in the log, apart from their wording."""
        outputs = [output for output in rerun.outputs if output.topic == step.processor.journal_topic]
        return len(outputs) == len(group) and all(
            output.key == record.key
            and (output.value == record.value or is_reworded(self._codec.decode(output.value), event, lambda _: False))
            for output, (record, event) in zip(outputs, group, strict=True)
        )

    def _has_recorded_contents(self, rerun: RerunResult) -> bool:
        """Check whether the intents and requests of a workflow's step have the contents that the log has.

        A run continues without a value that was erased, so its journal is the same before and after the erasure. Only
        these contents show whether the step really ran without the value.
        """
        self._build_index()
        for output in rerun.outputs:
            event = self._codec.decode(output.value)
            recorded: Intent | ApprovalRequest | None
            if isinstance(event, Intent):
                recorded = self._intents.get((event.job_id, get_signed_ms(output.headers)))
            elif isinstance(event, ApprovalRequest):
                recorded = self._requests.get(event.request_id)
            else:
                continue
            if recorded is None or (recorded.payload, recorded.context) != (event.payload, event.context):
                return False
        return True

    def _build_answers(self, key: bytes, group: EventGroup, tainted: set[str]) -> RecordedAnswers:
        """Return the answers that a group of events gives."""
        events: list[Event] = [event for _, event in group]
        decision = next((event for event in events if isinstance(event, Decision)), None)
        if decision is None:
            decision = self._find_later_decision(key, group)
        facts = [] if decision is None else decision.facts
        names = {fact.name for fact in facts if fact.name in tainted or ("*" in tainted and parse_window(fact.name))}
        tables = (self._requests, self._payloads, self._intents, self._offers)
        return RecordedAnswers(events, decision, *tables, tainted=names)

    def _find_later_decision(self, key: bytes, group: EventGroup) -> Decision | None:
        """Return the later decision of a job that first waits for a pause, the desk, or fewer open requests."""
        for _, event in group:
            if isinstance(event, (Held, Compared)):
                later = (one for one in self._decisions.iter_values((key, event.job_id)) if one.seq > event.seq)
                decision = next((one for one in later if one.submission_seq == event.submission_seq), None)
                return (
                    decision
                    if decision and getattr(event, "job_hash", decision.job_hash) == decision.job_hash
                    else None
                )
        return None
