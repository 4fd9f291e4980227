"""Run a pure step on raw records: decode the input, call its handler, encode the output.

A `Processor` is a table of handlers. A handler receives the decoded event and a `StepContext`, through which it does
all its reading and writing. For example, this is how a handler records an input and asks to be woken in a minute:

    def on_intent(ctx, intent):
        ctx.note("seen", None, intent.job_id)
        ctx.set_timer(f"hold/{intent.job_id}", ctx.at_ms + 60_000)

`ProcessorStep` calls the handler and returns two records to the engine: a `Noted` event for the processor's journal,
and a `TimerRequest`. Nothing is stored or sent before the handler has succeeded.

These rules hold for every step. They allow `verify` to replay the log and get the same events:

- A step's time is the append time of its input, but never earlier than the time of the key's previous step.
- Every input addressed to a processor leaves at least one event in its journal, numbered without gaps.
- An input that cannot be processed becomes a dead letter in the same transaction. Whatever its handler has written
  until then is discarded.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, Generic, ParamSpec, TypedDict, TypeVar, Unpack

import msgspec

from sluicegate.processors.base.control import Control
from sluicegate.schemas.codec import Codec, get_decoder
from sluicegate.schemas.errors import InvariantBroken, NewerVersion, RecordTooLarge, Unavailable, Undecodable
from sluicegate.schemas.events import (
    Cause,
    DeadLetter,
    Event,
    Grant,
    Journal,
    Lookup,
    Noted,
    Refused,
    Resolution,
    TimerRequest,
)
from sluicegate.schemas.ids import AGENT_POOL, BY_DEVELOPER, BY_POLICY, NOT_A_PERSON, derive_id
from sluicegate.schemas.key_ids import to_job_key_id
from sluicegate.schemas.payload import SALT_BYTES, wrap_unencrypted
from sluicegate.schemas.records import Reading
from sluicegate.schemas.versions import LOGIC_VERSION
from sluicegate.streams.contract.engine import Headers, OutputRecord, Record, Store, check_state
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import (
    DEAD_LETTERS,
    MESSAGE_BYTES_MAX,
    OUTPUTS,
    RESOLUTIONS,
    STARTS,
    TIMER_REQUESTS,
    to_kafka_name,
)
from sluicegate.streams.keys.identity import (
    API_PRINCIPAL,
    ENGINE_KIND,
    RECORD_ID,
    STALE_AFTER_MS,
    SignatureCheck,
    Verifier,
    check_signature,
    get_countersignature,
    sign_record,
    verify_record,
)
from sluicegate.streams.keys.vouchers import VOUCHER_HEADER, make_voucher

PAYLOAD_ERASED: Final = "payload_erased"
"""The code for something that ends because the key of its payload was erased. It is an outcome, not an incident."""
ERASED_REASON: Final = "the key of its payload was erased, so nobody can read it any more"
"""The reason that goes with `PAYLOAD_ERASED`. The `erase` command in the log says who erased the key, and why."""
MALFORMED: Final = "malformed"
STEP_FAILED: Final = "step_failed"
STEP_KILLED: Final = "step_killed"
STEP_KILLED_AGAIN: Final = "step_killed_again"
"""The code for an input that has also killed the step while it was given up. It is then not even decoded."""
BUG_CODES: Final = (STEP_FAILED, STEP_KILLED, STEP_KILLED_AGAIN)
"""The reasons for a dead letter that do not show anything to be wrong with the input."""
STATE_ENTRY: Final = "state"
DEFAULT_DESK: Final = "desk"
OUT_BYTES_MAX: Final = MESSAGE_BYTES_MAX - 20_000
"""The largest value a step may write: the topic's limit less room for key, headers and batch overhead."""
KEY_BYTES_MAX: Final = 1_024
"""The longest key that has its own journal; an input with a longer key is journaled under the key's hash."""
PROPAGATED_HEADERS: Final = ("traceparent", "tracestate")
PROPAGATED_BYTES_MAX: Final = 512
"""Longer headers are not passed on, since every event that the step writes would carry them."""
MISROUTED_PREFIX: Final = "misrouted/"
_SPEC_VERSION_HEADER: Final = ("ce_specversion", b"1.0")


class ProcessorState(msgspec.Struct, kw_only=True):
    """The state entry that every key has. Each processor adds fields in a subclass, and keeps their size bounded."""

    seq: int = 0
    """The sequence number of the key's last journal event."""
    at_ms: int = 0
    """The time of the key's last step."""
    logic_version: int = 0
    """The logic version of the last step. An older build must stop, or it would drop fields that it does not know."""
    retired_from: int = 0
    retired_to: int = 0
    """With ``retired_from``, the begin and end of the deletion queue of `StepContext.schedule_deletion`."""
    queues: dict[str, tuple[int, int]] = msgspec.field(default_factory=dict)
    """The begin and end of each deletion queue of `StepContext.put_expiring`, by the queue's name."""


class PendingDeletion(msgspec.Struct):
    """An entry to delete at a time. Entries are deleted in the order of their queue."""

    name: str
    forget_at_ms: int


class ExpiringEntry(msgspec.Struct):
    """Only the ``forget_at_ms`` of an entry. An entry that is stored as an array has that field last."""

    forget_at_ms: int = 0


_EXPIRY_DECODER: Final = msgspec.msgpack.Decoder(ExpiringEntry | list[Any])
ENTRY_RETENTION_MS: Final = 2 * STALE_AFTER_MS
"""How long a finished entry is kept: twice the staleness limit, so that no signed record can be used twice."""
DELETES_PER_ENQUEUE: Final = 2
"""The most entries that are deleted when one is queued. With more than one, expired entries cannot pile up."""
S = TypeVar("S", bound=msgspec.Struct)
E = TypeVar("E", bound=Journal)
P = ParamSpec("P")
C = TypeVar("C", bound=ProcessorState)
C_co = TypeVar("C_co", bound=ProcessorState, covariant=True)
_encode_msgpack: Final = msgspec.msgpack.Encoder().encode


class WriteBuffer:
    """Buffers the state writes of a step until the step has succeeded."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._writes: dict[str, bytes | None] = {}

    def get(self, name: str) -> bytes | None:
        return self._writes[name] if name in self._writes else self._store.get(name)

    def set(self, name: str, value: bytes) -> None:
        self._writes[name] = value

    def delete(self, name: str) -> None:
        self._writes[name] = None

    def get_change(self, name: str) -> tuple[bytes | None, bytes | None]:
        """Return an entry's value before and after this step's writes, or (None, None) if it was not written."""
        return (self._store.get(name), self._writes[name]) if name in self._writes else (None, None)

    def flush(self) -> None:
        """Write everything to the store, or nothing. Raises RecordTooLarge."""
        for name, value in self._writes.items():
            check_state(name, value or b"")
        for name, value in self._writes.items():
            if value is None:
                self._store.delete(name)
            else:
                self._store.set(name, value)


class JournalFields(TypedDict):
    """The fields that every journal event has, apart from its sequence number and detector version."""

    cause: Cause
    at_ms: int
    control_offset: int
    logic_version: int


class RefusalDetails(TypedDict, total=False):
    """The optional fields of `Refused`."""

    principal: str | None
    ref: str | None
    winner: str | None
    winner_at_ms: int | None
    run_id: str | None
    reading: Reading | None


class StepContext(Generic[C_co]):
    """The context for processing one input for one key. Steps read and write only through it.

    Attributes:
        state: The key's main state entry. Changes to it are stored at the end of the step.
        at_ms: The step's time. A step must use no other clock.
        cause: The position of the input in the log.
        outputs: The events written so far, each as (topic, key, event, event id).
        logic_version: Which version of the logic the step must follow. The log determines it, not the installed build.
    """

    def __init__(
        self, processor: Processor[C_co], codec: Codec, record: Record, key: str, store: WriteBuffer, control: Control
    ) -> None:
        self.processor = processor
        self.codec = codec
        self.record = record
        self.key = key
        self.control = control
        self._store = store
        raw = store.get(STATE_ENTRY)
        self.state: C_co = processor.state_type() if raw is None else get_decoder(processor.state_type).decode(raw)
        if self.state.logic_version > LOGIC_VERSION:
            raise NewerVersion(
                f"version {self.state.logic_version} of the steps wrote this state, and this `{processor.name}` has "
                f"version {LOGIC_VERSION}; upgrade it"
            )
        # A process that takes a key over may not have read the `upgrade` command yet.
        self.logic_version = self.state.logic_version = max(self.state.logic_version, control.state.logic_version)
        self.at_ms = max(self.state.at_ms, record.timestamp_ms)
        self.state.at_ms = self.at_ms
        self.cause = Cause(topic=record.topic, partition=record.partition, offset=record.offset)
        self.outputs: list[tuple[str, str, Event, str]] = []
        self.journal_count = 0
        self.alias_matches: set[str] = set()
        """The people whom the desk has recognised by an encrypted name in this step."""
        self.has_paused_agent = False
        """Whether the gate has paused the key's agent, because it could not process this input."""

    def build_scratch(self) -> StepContext[C_co]:
        """Return a copy of this context whose writes and events go nowhere, to find out what a step would do."""
        store = WriteBuffer(self._store)
        store.set(STATE_ENTRY, _encode_msgpack(self.state))
        return StepContext(self.processor, self.codec, self.record, self.key, store, self.control)

    def get(self, name: str, cls: type[S]) -> S | None:
        """Return the entry of this name, or None."""
        raw = self._store.get(name)
        return None if raw is None else get_decoder(cls).decode(raw)

    def get_change(self, name: str, cls: type[S]) -> tuple[S | None, S | None]:
        """Return an entry before and after this step's writes; (None, None) if this step has not written it."""
        before, after = (None if raw is None else get_decoder(cls).decode(raw) for raw in self._store.get_change(name))
        return before, after

    def put(self, name: str, entry: msgspec.Struct) -> None:
        """Write an entry."""
        self._store.set(name, _encode_msgpack(entry))

    def delete(self, name: str) -> None:
        """Delete an entry."""
        self._store.delete(name)

    def schedule_deletion(self, name: str, forget_at_ms: int) -> None:
        """Schedule a finished entry for deletion after ``forget_at_ms``, which must equal the entry's own field.

        The deletion waits in a queue that is part of the state. Whenever a deletion is added, due entries at the head
        of the queue are deleted. This needs no help from the engine, and a replay deletes the same entries. An entry
        can outlive its ``forget_at_ms``, so readers must check that field themselves.
        """
        state = self.state
        state.retired_from, state.retired_to = self._enqueue_deletion(
            "retired", state.retired_from, state.retired_to, PendingDeletion(name, forget_at_ms), requeue_updated=False
        )

    def put_expiring(self, name: str, entry: msgspec.Struct, *, queue: str, new: bool) -> None:
        """Write an entry that is deleted after its ``forget_at_ms``. Later writes may postpone that time.

        Use one ``queue`` only for entries that are kept for about the same time, because an entry that is not due
        blocks those behind it. Pass ``new=True`` for the first write. If the time was postponed, the entry moves to the
        end of the queue when it reaches the head.
        """
        self.put(name, entry)
        if new:
            begin, end = self.state.queues.get(queue, (0, 0))
            deletion = PendingDeletion(name, entry.forget_at_ms)  # type: ignore[attr-defined]  # such entries have it
            self.state.queues[queue] = self._enqueue_deletion(
                f"retired/{queue}", begin, end, deletion, requeue_updated=True
            )

    def _enqueue_deletion(
        self, queue: str, begin: int, end: int, deletion: PendingDeletion, *, requeue_updated: bool
    ) -> tuple[int, int]:
        """Add an entry at the end, delete due entries at the head, and return where the queue now begins and ends."""
        self.put(f"{queue}/{end}", deletion)
        end += 1
        for _ in range(DELETES_PER_ENQUEUE):
            head = self.get(f"{queue}/{begin}", PendingDeletion)
            if head is None or head.forget_at_ms > self.at_ms:
                break
            self.delete(f"{queue}/{begin}")
            begin += 1
            forget_at_ms = self._read_forget_at_ms(head.name)
            if forget_at_ms == head.forget_at_ms:
                self.delete(head.name)
            elif forget_at_ms is not None and requeue_updated:
                self.put(f"{queue}/{end}", PendingDeletion(head.name, forget_at_ms))
                end += 1
        return begin, end

    def _read_forget_at_ms(self, name: str) -> int | None:
        """Return when an entry of any class expires, or None if it is gone."""
        if (raw := self._store.get(name)) is None:
            return None
        entry = _EXPIRY_DECODER.decode(raw)
        return entry.forget_at_ms if isinstance(entry, ExpiringEntry) else int(entry[-1])

    def build_journal_fields(self) -> JournalFields:
        """Return the fields that all journal events share, except the sequence number."""
        return {
            "cause": self.cause,
            "at_ms": self.at_ms,
            "control_offset": self.control.offset,
            "logic_version": self.logic_version,
        }

    def journal(self, cls: Callable[P, E], *args: P.args, **fields: P.kwargs) -> E:
        """Write the next event of this key's journal. Pass only its own fields; those of `Journal` are added here."""
        self.state.seq += 1
        self.journal_count += 1
        fields.update(self.build_journal_fields(), seq=self.state.seq, detector_version=self.control.detector_version)
        event = cls(*args, **fields)
        self.send(self.processor.journal_topic, self.key, event, f"{self.processor.name}/{self.key}/{self.state.seq}")
        return event

    def send(self, topic: str, key: str, event: Event, event_id: str) -> None:
        """Write an event to another topic under a deterministic id."""
        self.outputs.append((topic, key, event, event_id))

    def note(self, kind: str, detail: str | None, job_id: str | None = None, agent_id: str | None = None) -> None:
        """Journal an input that has no event of its own."""
        self.journal(Noted, job_id=job_id, agent_id=agent_id, kind=kind, detail=detail)

    def refuse(
        self,
        *,
        subject: str,
        code: str,
        message: str,
        job_id: str = "",
        agent_id: str = "",
        incident: bool = False,
        authenticated: bool = False,
        **details: Unpack[RefusalDetails],
    ) -> Refused:
        """Journal a refusal. By default it names no job or agent and is no incident."""
        return self.journal(
            Refused,
            job_id=job_id,
            agent_id=agent_id,
            subject=subject,
            code=code,
            message=message,
            incident=incident,
            authenticated=authenticated,
            **details,
        )

    def set_timer(self, timer_id: str, fire_at_ms: int, *, after_command: bool = False) -> None:
        """Ask the timer service to wake this key at a time. Setting the same timer id again replaces the timer.

        With ``after_command``, the timer also waits for a new control command that may end a pause.
        """
        owner = self.processor.name
        timer = TimerRequest(owner=owner, key=self.key, timer_id=timer_id, fire_at_ms=fire_at_ms)
        timer.after_control_offset = self.control.offset if after_command else None
        self.send(TIMER_REQUESTS, self.key, timer, f"{owner}/{self.key}/{timer_id}/{fire_at_ms}")

    def verify_input(self, *, needs_countersignature: bool = False) -> SignatureCheck:
        """Verify the input's signature. The result names the signer, or says why verification failed.

        With ``needs_countersignature``, the agent API must have signed the input too.
        """
        record = self.record
        signed = to_kafka_name(self.control.tenant, record.topic), record.key, record.value
        checked = verify_record(record.headers, *signed, record.timestamp_ms, self._get_input_verifier)
        if needs_countersignature and checked.code is None:
            second = check_signature(get_countersignature(record.headers), *signed, self._get_input_verifier)
            if second.principal is None or second.principal.key_id != API_PRINCIPAL:
                message = "only the agent API can vouch for this user; leave out `user_source`"
                return SignatureCheck(None, "bad_signature", message)
        return checked

    def _get_input_verifier(self, key_id: str) -> Verifier | None:
        """Return the verifier that was valid when the input was appended. Gate keys never sign inputs."""
        return None if key_id.startswith("gate/") else self.control.get_verifier(key_id, self.record.timestamp_ms)

    def check_service_signature(self) -> tuple[str, str] | None:
        """Return (code, message) if the input's topic requires a service's signature and it lacks one, else None.

        The record's age is not checked, because the ids in it can be used only once.
        """
        record, kind = self.record, REQUIRED_SIGNERS.get(self.record.topic)
        if kind is None:
            return None
        topic = to_kafka_name(self.control.tenant, record.topic)
        checked = check_signature(record.headers, topic, record.key, record.value, self._get_input_verifier)
        if checked.principal is None or checked.code is not None:
            return checked.code or "unsigned", checked.message
        if checked.principal.kind != kind and (record.topic, checked.principal.kind) != (STARTS, ENGINE_KIND):
            return "wrong_signer", f"signed by `{checked.principal.key_id}`, but only a {kind} may write here"
        return None

    def close(self) -> None:
        """Finish the step and write the key's state. Raises InvariantBroken if the step wrote no journal event."""
        if not self.journal_count:
            raise InvariantBroken(f"`{self.processor.name}` left no event for {self.cause}")
        self.put(STATE_ENTRY, self.state)


REQUIRED_SIGNERS: Final[Mapping[str, str]] = {
    RESOLUTIONS: "desk",
    STARTS: "pool",
    OUTPUTS: "pool",
}
"""Topics whose records count only if this service has signed them. A stolen Kafka password is not enough."""
Handlers = Mapping[tuple[str, type[Event]], Callable[[StepContext[C], Any], None]]
"""The function that handles an event, by the event's topic and class."""


def _accept_all(topic: str, event: Event) -> bool:
    return True


def _defer_nothing(ctx: StepContext[ProcessorState], event: Event) -> bool:
    return False


def _do_nothing(ctx: StepContext[ProcessorState]) -> None:
    """Do nothing. This is the default for ``before_handler`` and ``after_handler``."""


def _refuse_unprocessable(ctx: StepContext[ProcessorState], event: Event | None, code: str, message: str) -> None:
    ctx.refuse(subject="input", code=code, message=message)


class Processor(msgspec.Struct, Generic[C], frozen=True):
    """One application's step: which events are addressed to it, and which function handles each."""

    name: str
    journal_topic: str
    state_type: type[C]
    handlers: Handlers[C]
    accepts: Callable[[str, Event], bool] = _accept_all
    """Whether an event on a topic is addressed to this processor. Other events are skipped without a journal event."""
    after_handler: Callable[[StepContext[C]], None] = _do_nothing
    """Called at the end of every step."""
    on_unprocessable: Callable[[StepContext[C], Event | None, str, str], None] = _refuse_unprocessable
    """Journals the refusal of an input that becomes a dead letter. It gets the event (if decoded), code and message."""
    before_handler: Callable[[StepContext[C]], None] = _do_nothing
    """Called before the handler of an event."""
    can_defer: Callable[[StepContext[C], Event], bool] = _defer_nothing
    """Called after a step. True means that nobody waits for the step's output; see `OutputRecord.can_defer`."""
    reads_outside: bool = False
    """Whether the step calls `Control.read_within_budget`, so that other keys can overtake one of its inputs."""
    is_urgent: Callable[[Event | None], bool] | None = None
    """Whether an input need not wait while an earlier record of the same key, on another topic, is being read."""

    def handle(self, ctx: StepContext[C], event: Event) -> None:
        """Call the handler of an event; refuse an event that does not belong on its topic."""
        self.before_handler(ctx)
        handler = self.handlers.get((ctx.record.topic, type(event)))
        if handler is None:
            message = f"`{type(event).__name__}` does not belong on `{ctx.record.topic}`"
            ctx.refuse(subject="input", code="wrong_topic", message=message, incident=True)
        elif (fault := ctx.check_service_signature()) is not None:
            job_id, agent_id = (getattr(event, name, None) or "" for name in ("job_id", "agent_id"))
            subject = ctx.record.topic.rpartition(".")[2].removesuffix("s")  # start, output or resolution
            ctx.refuse(
                job_id=job_id, agent_id=agent_id, subject=subject, code=fault[0], message=fault[1], incident=True
            )
        else:
            handler(ctx, event)

    def bind(self, codec: Codec, tenant: str, partitions: int) -> ProcessorStep:
        """Return the byte-level step that an engine calls."""
        return ProcessorStep(self, codec, tenant, partitions)


def decode_key(key: bytes) -> str:
    """Return a record's key as text; bytes that are not UTF-8 are escaped."""
    return key.decode("utf-8", errors="backslashreplace")


class ProcessorStep:
    """A processor as an engine calls it: decodes the input, runs the handler and encodes the output."""

    def __init__(self, processor: Processor[Any], codec: Codec, tenant: str, partitions: int) -> None:
        self.processor = processor
        self.codec = codec
        self.tenant = tenant
        self.partitions = partitions
        self._source_header = ("ce_source", f"sluicegate/{tenant}/{processor.name}".encode())
        self._type_headers: dict[type[Event], Headers] = {}

    def __call__(self, store: Store, record: Record, control: Control) -> list[OutputRecord]:
        """Process one record. Raises InvariantBroken if the state is inconsistent, Unavailable if a service is down."""
        key, fault = self._choose_journal_key(record)
        try:
            event = self.codec.decode(record.value, control.state.logic_version)
        except Undecodable as error:
            return self._dead_letter(store, record, control, key, None, MALFORMED, str(error))
        if not self.processor.accepts(record.topic, event):
            return []
        try:
            if fault is not None:
                return self._run(store, record, control, key, lambda ctx: _refuse_misrouted(ctx, fault))
            return self._run(store, record, control, key, lambda ctx: self.processor.handle(ctx, event), event)
        except (InvariantBroken, NewerVersion, Unavailable, MemoryError):
            raise  # the input is read again
        except (OutputTooLarge, RecordTooLarge) as error:
            return self._dead_letter(store, record, control, key, event, "oversize", str(error))
        except Exception as error:  # noqa: BLE001  # a bug in a step: dead-letter the input with the error
            return self._dead_letter(store, record, control, key, event, STEP_FAILED, _describe_error(error))

    def give_up(self, store: Store, record: Record, control: Control, code: str) -> list[OutputRecord]:
        """Make a dead letter of a record that keeps killing this step. ``code`` is `STEP_KILLED` or the one after it.

        The last journal event is a `Noted` of that kind, by which `verify` knows to call this method too.
        """
        event = None
        if code == STEP_KILLED:
            try:
                event = self.codec.decode(record.value, control.state.logic_version)
            except Undecodable:
                return self(store, record, control)
            if not self.processor.accepts(record.topic, event):
                return []
        message = f"this record has repeatedly crashed or hung `{self.processor.name}`; report this bug"
        return self._dead_letter(store, record, control, self._choose_journal_key(record)[0], event, code, message)

    def _choose_journal_key(self, record: Record) -> tuple[str, str | None]:
        """Return the journal key for a record, and what is wrong with the record's own key, or None.

        Each partition has its own state. If a record on the wrong partition used the key's usual journal, two states
        would number that journal, and sequence numbers would repeat. Such a record is therefore journaled under
        `misrouted/<partition>/<hash>`. The prefix is reserved, so a sender cannot choose a key that collides with it.
        """
        key = record.key
        if len(key) > KEY_BYTES_MAX:
            fault = f"the key has {len(key)} bytes, limit {KEY_BYTES_MAX}; write under your id"
        elif key.startswith(b"misrouted/"):
            fault = f"keys that begin with `{MISROUTED_PREFIX}` are reserved; write under your id"
        elif choose_partition(key, self.partitions) != record.partition:
            name = decode_key(key)
            fault = f"partition {record.partition} is wrong for key `{name}`; use the murmur2 partitioner"
        else:
            return decode_key(key), None
        return f"{MISROUTED_PREFIX}{record.partition}/{hashlib.sha256(key).hexdigest()[:32]}", fault

    def _run(
        self,
        store: Store,
        record: Record,
        control: Control,
        key: str,
        handle: Callable[[StepContext[ProcessorState]], None],
        event: Event | None = None,
        processor: Processor[Any] | None = None,
    ) -> list[OutputRecord]:
        """Run ``handle`` in a new context and return the encoded outputs. The state is written only if both succeed."""
        writes = WriteBuffer(store)
        ctx = StepContext(processor or self.processor, self.codec, record, key, writes, control)
        handle(ctx)
        ctx.processor.after_handler(ctx)
        ctx.close()
        trace_headers = tuple(
            [
                header
                for header in record.headers
                if header[0] in PROPAGATED_HEADERS and len(header[1]) <= PROPAGATED_BYTES_MAX
            ]
        )
        outputs = [self._encode(ctx, trace_headers, *out) for out in ctx.outputs]
        writes.flush()
        if event is not None and self.processor.can_defer(ctx, event):
            return [msgspec.structs.replace(output, can_defer=True) for output in outputs]
        return outputs

    def _dead_letter(
        self, store: Store, record: Record, control: Control, key: str, event: Event | None, code: str, message: str
    ) -> list[OutputRecord]:
        """Refuse an input that cannot be processed, and copy it to the topic of dead letters."""
        headers = dict(record.headers)
        cause = Cause(topic=record.topic, partition=record.partition, offset=record.offset)
        dead_letter = DeadLetter(
            application=self.processor.name,
            cause=cause,
            reason=code,
            message=message[:1000],
            key=record.key,
            value=wrap_unencrypted(record.value, bytes(SALT_BYTES)),
            headers=headers,
            appended_at_ms=record.timestamp_ms,
        )
        letter_id = derive_id("letter", self.processor.name, cause.topic, cause.partition, cause.offset)

        def handle(known: Event | None, ctx: StepContext[ProcessorState]) -> None:
            ctx.processor.on_unprocessable(ctx, known, code, message[:1000])
            if code in (STEP_KILLED, STEP_KILLED_AGAIN):
                ctx.note(code, f"{cause.topic}/{cause.partition}/{cause.offset}")
            dead_letter.paused_at_offset = control.offset if ctx.has_paused_agent else None
            ctx.send(DEAD_LETTERS, key, dead_letter, letter_id)

        attempts = [(event, self.processor)]
        if code in BUG_CODES:
            attempts.append((None, msgspec.structs.replace(self.processor, after_handler=_do_nothing)))
        for known, processor in attempts:
            try:
                return self._run(store, record, control, key, partial(handle, known), processor=processor)
            except (InvariantBroken, NewerVersion, Unavailable):
                raise
            except Exception:  # noqa: BLE001, S112  # such as a refusal that repeats a job id of a megabyte
                continue
        # Without the processor's hooks, the refusal takes nothing from the input, so the input cannot break it.
        plain = Processor(self.processor.name, self.processor.journal_topic, self.processor.state_type, {})
        return self._run(store, record, control, key, partial(handle, None), processor=plain)

    def _encode(
        self,
        ctx: StepContext[ProcessorState],
        trace_headers: Headers,
        topic: str,
        key: str,
        event: Event,
        event_id: str,
    ) -> OutputRecord:
        """Encode one output event with its CloudEvents headers, and sign it if its topic needs a signature."""
        value = self.codec.encode(event)
        if ctx.logic_version < LOGIC_VERSION and self.codec.get_version(value).logic_version > ctx.logic_version:
            raise InvariantBroken(f"`{type(event).__name__}` has a new field before the `upgrade`; report this bug")
        key_bytes = ctx.record.key if key == ctx.key and not key.startswith(MISROUTED_PREFIX) else key.encode()
        size = len(value) + len(key_bytes) + len(event_id)
        if size > OUT_BYTES_MAX and not isinstance(event, DeadLetter):
            raise OutputTooLarge(
                f"`{type(event).__name__}` would have {size} bytes, more than {OUT_BYTES_MAX}; send less"
            )
        type_headers = self._type_headers.get(type(event)) or self._build_type_headers(type(event))
        headers = (_SPEC_VERSION_HEADER, ("ce_id", event_id.encode()), *type_headers, *trace_headers)
        signer = ctx.control.get_signer(topic, key)
        if signer is not None:
            physical_topic = to_kafka_name(self.tenant, topic)
            signature = sign_record(signer, physical_topic, event_id, ctx.at_ms, key_bytes, value)
            headers += tuple(pair for pair in signature if pair[0] != RECORD_ID)
            if isinstance(event, Grant | Lookup) and event.payload.key_id and event.pool != AGENT_POOL:
                voucher = make_voucher(ctx.control.hash_key, event.pool, to_job_key_id(event.payload.key_id))
                headers += ((VOUCHER_HEADER, voucher.encode()),)
        return OutputRecord(topic, key_bytes, value, headers)

    def _build_type_headers(self, cls: type[Event]) -> Headers:
        """Return the headers that all events of a class share."""
        type_header = ("ce_type", f"sluicegate.{cls.__name__}.v1".encode())
        self._type_headers[cls] = (self._source_header, type_header, ("content-type", b"application/avro"))
        return self._type_headers[cls]


def get_decider(event: Resolution) -> str | None:
    """Return the key id of the person whose verdict ended a request, or None if no person's verdict did."""
    approver_id = event.verdicts[-1].approver_id if event.verdicts else BY_POLICY
    return None if approver_id.startswith(NOT_A_PERSON) else f"person/{approver_id}"


def get_confirmer(event: Resolution) -> str | None:
    """Return `developer:NAME` if a developer has confirmed their own agent's work, and otherwise None."""
    approver_id = event.verdicts[-1].approver_id if event.verdicts else ""
    return approver_id if approver_id.startswith(BY_DEVELOPER) else None


def get_approvers(event: Resolution) -> list[str]:
    """Return the people who approved a request, without a timeout, a model or a developer's confirmation."""
    approver_ids = [verdict.approver_id for verdict in event.verdicts if verdict.verdict == "approve"]
    return [approver for approver in approver_ids if not approver.startswith(NOT_A_PERSON)]


def _describe_error(error: Exception) -> str:
    """Return an error's type and the function that raised it, without its message, which may quote sealed content."""
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_next is not None:
        traceback = traceback.tb_next
    where = "" if traceback is None else f" in `{traceback.tb_frame.f_code.co_name}`"
    return f"{type(error).__name__}{where}"


class OutputTooLarge(Exception):
    """A step would have written more than a record may hold."""


def _refuse_misrouted(ctx: StepContext[ProcessorState], message: str) -> None:
    ctx.refuse(subject="input", code="misrouted", message=message, incident=True)
