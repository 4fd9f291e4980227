"""Run one step again, even if its payload or output can no longer be read.

For example, the gate allowed a refund of $45, and the payload was erased later. Run as in production, the step now
refuses the intent because it cannot decrypt it, and that differs from the log. So `Replayer` runs the step a second
time and takes the amount from the recorded reading (see `recorded_reading.py`). The rules are still evaluated, so a
decision that does not follow from that amount is still a fault.

Erasure must not become a way to hide a forgery. A payload therefore counts as erased only if the key store says so and
the log explains it, with an accepted `erase` command or with the retention period. For an auditor without keys only the
second run counts, unless the log explains an erasure.

An output that the archive has removed is restored if the log has a copy of it. Otherwise it is treated as erased.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final

import msgspec

from sluicegate.processors.base.context import ERASED_REASON, ProcessorStep, WriteBuffer
from sluicegate.processors.base.control import Control
from sluicegate.processors.gate.private_facts import restore_private_facts
from sluicegate.processors.gate.probe_draws import PendingProbe
from sluicegate.processors.gate.probes import Probe, build_probe
from sluicegate.processors.gate.state import GateContext
from sluicegate.processors.outputs import scans
from sluicegate.processors.outputs.runs import to_job_event
from sluicegate.processors.verify.draws import DRAW_TOPICS
from sluicegate.processors.verify.overruled import OverruledControl
from sluicegate.processors.verify.recorded_answers import RecordedAnswers
from sluicegate.processors.verify.recorded_probes import RecordedProbes
from sluicegate.processors.verify.recorded_secrets import RecordedDraw, ReplayControl
from sluicegate.processors.verify.report import AS_RECORDED, ERASED, RECOMPUTED, WITHOUT_KEY, Assumption, iter_events
from sluicegate.processors.verify.wording import is_reworded
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import KeyErased, KeyWithheld, SealingError
from sluicegate.schemas.events import (
    ApprovalRequest,
    AuditDrawn,
    Command,
    DeadLetter,
    Event,
    Intent,
    KeysErased,
    Noted,
    Output,
    PrivateFacts,
    ProbeDrawn,
    Quarantined,
    ReadingEvent,
    Refused,
    Relay,
    Result,
    RunOutput,
    SecondReviewDrawn,
)
from sluicegate.schemas.ids import BY_RETENTION, WORKFLOW
from sluicegate.schemas.key_ids import job_digits, parse_key_id, to_month
from sluicegate.schemas.payload import NONE, SALT_BYTES
from sluicegate.schemas.records import Sealed
from sluicegate.schemas.sealing import Keyring, LeafKeyring, NoKeyring, to_output_event_id
from sluicegate.schemas.versions import DETECTOR_VERSION
from sluicegate.streams.contract.engine import OutputRecord, Position, Record, Store, get_position
from sluicegate.streams.contract.topics import (
    DEAD_LETTERS,
    FACTS,
    INTENTS,
    OUTPUTS,
    REQUESTS,
    RESULTS,
    STARTS,
)
from sluicegate.streams.keys.identity import ENGINE_KIND, KEY_ID, get_signed_ms
from sluicegate.streams.log.scratch import DiskDict, StoredRecords

CHANGES_BYTES_MAX: Final = 4_000_000
"""After this many bytes were written to the state of a key, it moves from memory to a file."""
_TIME_MS_LIMIT: Final = 2**47
"""Later times are not plausible, and much later ones cannot be converted to a date."""
_WITH_FINDINGS: Final = (ReadingEvent, Result, Quarantined)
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
        self.was_withheld = False
        """Whether the current step has asked for a key that exists, but is not available here."""
        self._is_overruled = False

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
        is_by_retention = event.by == BY_RETENTION and event.job_digits is None
        if not is_by_retention or not 0 <= event.erased_at_ms < _TIME_MS_LIMIT:
            return
        if event.month < to_month(event.erased_at_ms):
            self._months.add((event.agent_id, event.month))

    def add_lost(self, event: KeysErased) -> None:
        """Add an erasure whose command was among the records that the log has lost."""
        if event.job_digits is not None:
            self._jobs.add(event.job_digits)
        else:
            self._months.add((event.agent_id, event.month))

    def covers(self, key_id: str) -> bool:
        """Return whether the log explains the erasure of this key."""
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
        self._probes = RecordedProbes(codec, records)
        self._removed: DiskDict[tuple[bytes, str], None] = DiskDict(tuple[bytes, str], None)
        """Key and id of the jobs with an output that is removed, and has no copy."""
        self._requests: DiskDict[str, ApprovalRequest] = DiskDict(str, ApprovalRequest)
        self._intents: DiskDict[tuple[str, int], Intent] = DiskDict(tuple[str, int], Intent)
        """The intents of workflows, by job id and the time of the step. A refused one is sent again later."""
        self._run_outputs: DiskDict[tuple[str, int], RunOutput] = DiskDict(tuple[str, int], RunOutput)
        self._scanned: DiskDict[tuple[str, str, str], Sealed] = DiskDict(tuple[str, str, str], Sealed)
        self._asked_hashes: DiskDict[tuple[str, int, str], str] = DiskDict(tuple[str, int, str], str)

    @cached_property
    def _draws(self) -> DiskDict[tuple[Position, bool], RecordedDraw]:
        """The recorded draws, by cause and by whether they are a probe's. They replace an unknown epoch key."""
        draws: DiskDict[tuple[Position, bool], RecordedDraw] = DiskDict(tuple[Position, bool], RecordedDraw)
        for record in self._records.iter_records(*DRAW_TOPICS):
            event = self._codec.decode_or_none(record.value)
            if isinstance(event, (AuditDrawn, SecondReviewDrawn, ProbeDrawn)):
                cause = event.cause.topic, event.cause.partition, event.cause.offset
                draws[cause, isinstance(event, ProbeDrawn)] = RecordedDraw(event.epoch, event.drawn)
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
        candidates: list[bytes] = []
        for _, event in group:
            if isinstance(event, Result) and event.output is not None:
                restored = msgspec.structs.replace(output, output=self._seal_as_worker(output, event.output))
                candidates.append(self._codec.encode_like(source.value, restored))
        if (scanned := self._find_scanned(output, group)) is not None:
            candidates.append(self._codec.encode_like(source.value, msgspec.structs.replace(output, output=scanned)))
        if not candidates:
            dead_letter = self._dead_outputs.get(get_position(source))
            if dead_letter is not None:
                candidates.append(dead_letter.content[SALT_BYTES:])
        # The archive has kept the hash of the original record, so a forged copy is never used.
        for value in candidates:
            if hashlib.sha256(value).digest() == source.original_sha256:
                return msgspec.structs.replace(source, value=value, original_sha256=b"")
        self._removed[source.key, output.job_id] = None
        return source

    def _find_scanned(self, output: Output, group: EventGroup) -> Sealed | None:
        """Return the copy of an output in the question to its scanner, if it has waited for one."""
        if not any(isinstance(event, Noted) and event.kind == scans.TIMER for _, event in group):
            return None
        self._build_index()
        scanned: Sealed | None = self._scanned.get((output.agent_id, output.job_id, output.output_hash))
        return scanned

    def _seal_as_worker(self, output: Output, released: Sealed) -> Sealed:
        """Return the envelope that the worker has made of a released output, or ``released`` if a key is missing."""
        if released.key_id != output.output.key_id:
            with contextlib.suppress(SealingError):
                content, salt = self._keys.open(released)
                return self._keys.seal(content, salt, output.output.key_id, to_output_event_id(output.grant_id))
        return released

    def _is_output_removed(self, step: ProcessorStep, source: Record, group: EventGroup) -> bool:
        """Check whether a step of output review is about a job whose output is removed."""
        if step.processor.journal_topic != RESULTS:
            return False
        job_ids = {getattr(to_job_event(event), "job_id", None) or "" for _, event in group}
        return bool(source.original_sha256) or any((source.key, job_id) in self._removed for job_id in job_ids)

    def _build_index(self) -> None:
        """Index the records from which recorded answers are taken. This runs once, when a step first needs them."""
        if self._indexed:
            return
        for record in self._records.iter_records(INTENTS, REQUESTS):
            event = self._codec.decode_or_none(record.value)
            if isinstance(event, Intent):
                if record.key.startswith(WORKFLOW.encode()):
                    self._intents.setdefault((event.job_id, get_signed_ms(record.headers)), event)
            elif isinstance(event, ApprovalRequest) and event.kind in ("output", "step"):
                self._requests[event.request_id] = event
            elif isinstance(event, Relay) and event.scan is not None:
                self._scanned[event.agent_id, event.job_id, event.scan.output_hash] = event.scan.payload
            elif isinstance(event, Relay) and event.question is not None and record.topic == REQUESTS and event.job_id:
                self._asked_hashes[event.agent_id, event.question.seq, event.to_key] = event.question.call_hash
        for record in self._records.iter_records(STARTS):
            if dict(record.headers).get(KEY_ID, b"").startswith(ENGINE_KIND.encode()):
                event = self._codec.decode_or_none(record.value)
                if isinstance(event, RunOutput):
                    self._run_outputs.setdefault((event.worker_id, get_signed_ms(record.headers)), event)
        self._indexed = True

    def _restore_private_facts(self, event: Event) -> Event:
        if not isinstance(event, ReadingEvent | Refused):
            return event
        cause = event.cause.topic, event.cause.partition, event.cause.offset
        return restore_private_facts(event, self._private_facts.get((cause, event.seq)))

    @cached_property
    def _private_facts(self) -> DiskDict[tuple[Position, int], PrivateFacts]:
        """The events on `job.facts`, by the cause and the number of their journal events."""
        found: DiskDict[tuple[Position, int], PrivateFacts] = DiskDict(tuple[Position, int], PrivateFacts)
        for event in iter_events(self._codec, self._records.iter_records(FACTS), PrivateFacts):
            found[(event.cause.topic, event.cause.partition, event.cause.offset), event.event_seq] = event
        return found

    def _get_asked_hash(self, question: tuple[str, int, str]) -> str:
        self._build_index()
        return self._asked_hashes.get(question) or ""

    def run(
        self, step: ProcessorStep, store: Store, source: Record, control: Control, group: EventGroup
    ) -> RerunResult:
        """Run a step on the input ``source`` so that it writes the events in ``group``, if that is possible.

        Raises what the step raises.
        """
        if source.original_sha256:
            self._keys.begin_step(control)
            source = self._restore_output(source, group)
        self._keys.begin_step(control)
        events = [to_job_event(event) for _, event in group]
        replay = ReplayControl(
            control, step.processor.name, events, lambda is_probe: self._draws.get((get_position(source), is_probe))
        )
        replay.get_asked_hash = self._get_asked_hash
        if self._probes.is_timer(source):
            return self._run_probe_timer(step, store, source, replay)

        # The first run reads the content itself, as production does.
        first = self._run_in_gate_time(step, store, source, replay, group)
        first.erased = dict(self._keys.erased)
        lacks_key = self._keys.was_withheld or "master_key" in first.assumed
        matches = self._matches_journal(step, first, group)
        if matches and first.erased and step.processor.name == "workflows":
            matches = self._has_recorded_contents(first, events[0].at_ms)
        is_output_removed = not matches and self._is_output_removed(step, source, group)
        # This includes a newer version. That is a fault already, and recomputing its findings would add false faults.
        has_other_detectors = replay.detector_version != DETECTOR_VERSION and any(
            isinstance(event, _WITH_FINDINGS) for event in events
        )
        lacks_content = bool(first.erased or is_output_removed)
        if not (lacks_key or has_other_detectors or (lacks_content and not matches)):
            return first

        # The second run takes what it cannot read from the journal.
        self._build_index()
        is_unreadable = bool(first.erased) or self._keys.was_withheld
        restored = [*map(self._restore_private_facts, events)]
        answers = RecordedAnswers(restored, self._requests, self._intents, self._run_outputs)
        answers.is_output_removed = is_output_removed
        answers.has_older_findings = has_other_detectors
        replay.substitutes = {**replay.substitutes, **answers.substitutes}
        is_input_removed = is_output_removed and bool(source.original_sha256)
        replay.accepts_signature = answers.used_recorded = is_input_removed
        rerun = self._run_in_gate_time(step, store, source, replay, group)

        if answers.used_findings and not is_unreadable:
            rerun.assumed.add("older_detectors")
            if not matches:
                rerun.assumed.add("detectors_differ")
            # The log may lack the redacted output that those detectors made, so the output is treated as removed.
            held_jobs = [event.job_id for event in events if isinstance(event, Quarantined)]
            self._removed.update({(source.key, job_id): None for job_id in held_jobs})
        rerun.erased = first.erased
        return self._classify(rerun, answers)

    def _run_probe_timer(self, step: ProcessorStep, store: Store, source: Record, replay: ReplayControl) -> RerunResult:
        """Run the step that makes a probe. If its content cannot be made again here, the recorded probe is used."""
        is_recorded = False

        def build(ctx: GateContext, pending: PendingProbe) -> Probe | None:
            nonlocal is_recorded
            made, recorded = build_probe(ctx, pending), self._probes.find(pending, ctx.at_ms)
            lacks_content = self._keys.erased or self._keys.was_withheld or "master_key" in replay.assumed
            is_excused = bool(lacks_content) or replay.detector_version != DETECTOR_VERSION
            is_recorded = is_excused and (made != recorded or self._keys.was_withheld)
            return recorded if is_recorded else made

        replay.substitutes = {**replay.substitutes, build_probe: build}
        rerun = self._run_once(step, store, source, replay, RECOMPUTED)
        rerun.erased = dict(self._keys.erased)
        if is_recorded:
            rerun.category = AS_RECORDED
            if self._keys.was_withheld:
                rerun.assumed.add("content_key")
            elif "master_key" not in rerun.assumed:
                rerun.assumed.add("content_erased" if rerun.erased else "older_detectors")
        return rerun

    def _classify(self, rerun: RerunResult, answers: RecordedAnswers) -> RerunResult:
        """Set the report category and the assumptions of a step that has used answers from the journal."""
        if self._keys.was_withheld or "master_key" in rerun.assumed:
            rerun.category = WITHOUT_KEY
            if self._keys.was_withheld:
                rerun.assumed.add("content_key")
        elif rerun.erased:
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
        # The step's changes are buffered, because only one of several runs may change the key's state.
        overlay = WriteBuffer(store)
        control.hours.differs = False
        code = control.find_kill_code()
        outputs = step(overlay, source, control) if code is None else step.give_up(overlay, source, control, code)
        rerun = RerunResult(outputs, overlay, category, assumed=set(control.assumed))
        if control.hours.differs:
            rerun.assumed.add("time_zone")
        return rerun

    def _matches_journal(self, step: ProcessorStep, rerun: RerunResult, group: EventGroup) -> bool:
        """Check whether a step wrote the journal events that are in the log, apart from their wording."""
        outputs = [output for output in rerun.outputs if output.topic == step.processor.journal_topic]
        if len(outputs) != len(group):
            return False
        for output, (record, event) in zip(outputs, group, strict=True):
            if output.key != record.key:
                return False
            if output.value == record.value:
                continue
            # Quotations are not checked here. `journal.py` does that when it compares the run that was chosen.
            if not is_reworded(self._codec.decode(output.value), event, lambda _: False):
                return False
        return True

    def _has_recorded_contents(self, rerun: RerunResult, at_ms: int) -> bool:
        """Check whether the intents, requests and outputs of a workflow's step have the contents that the log has.

        A run continues without a value that was erased, so its journal is the same before and after the erasure. Only
        these contents show whether the step really ran without the value.
        """
        self._build_index()
        for output in rerun.outputs:
            event = self._codec.decode(output.value)
            if isinstance(event, RunOutput) and event != self._run_outputs.get((event.worker_id, at_ms)):
                return False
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
