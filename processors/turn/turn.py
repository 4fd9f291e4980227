"""The thin shell around a pure step: bytes in, one turn, bytes out.

A turn is one input for one key, and the events that follow from it. These rules hold for every step:

- A turn's time is the append time of its input, but never earlier than the key's last turn.
- Every input addressed to a processor leaves at least one event in its journal, numbered without gaps.
- An input that cannot be processed becomes a dead letter in the same transaction. It changes no state except the
  journal's number.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from typing import Any, Final, Generic, ParamSpec, TypedDict, TypeVar, Unpack

import msgspec

from sluicegate.processors.turn.control import Control
from sluicegate.schemas.codec import Codec, decoder_of
from sluicegate.schemas.errors import InvariantBroken, NewerVersion, RecordTooLarge, Unavailable, Undecodable
from sluicegate.schemas.events import Cause, DeadLetter, Event, Journal, Noted, Refused, Resolution, TimerRequest
from sluicegate.schemas.ids import BY_POLICY, derived_id
from sluicegate.schemas.payload import SALT_BYTES, seal
from sluicegate.streams.contract.engine import Headers, Out, Record, Store, check_state
from sluicegate.streams.contract.partitioner import partition_for
from sluicegate.streams.contract.topics import MESSAGE_BYTES_MAX, physical
from sluicegate.streams.keys.identity import RECORD_ID, STALE_AFTER_MS, Checked, Verifier, check, check_signature, sign

JUDGE: Final = 17
"""The version of the steps' behaviour. Raise it with every change after which `verify` would recompute an event
differently, its texts included. `verify` reports events of another version as `logic_version` faults."""
PAYLOAD_ERASED: Final = "payload_erased"
"""The code of what ends because the key of its payload was erased: an outcome, not an incident."""
ERASED: Final = "the key of its payload was erased, so nobody can read it any more"
"""The reason given then. The `erase` command in the log says who erased it, when and why."""
CARD: Final = "card"
DEFAULT_DESK: Final = "desk"
OUT_BYTES_MAX: Final = MESSAGE_BYTES_MAX - 20_000
"""The largest value a step may write: the topic's limit less room for key, headers and batch overhead."""
KEY_BYTES_MAX: Final = 1_024
"""The longest key that has its own journal; an input with a longer key is journaled under the key's hash."""
PASSED_ON: Final = ("traceparent", "tracestate")
PASSED_ON_BYTES_MAX: Final = 512
"""Longer headers are not passed on, since every event that the step writes would carry them."""
MISROUTED: Final = "misrouted/"
_VERSION: Final = ("ce_specversion", b"1.0")


class Card(msgspec.Struct, kw_only=True):
    """The entry that every key has, of bounded size: the number of its last journal event, and its last time."""

    seq: int = 0
    at_ms: int = 0
    logic_version: int = 0
    """`JUDGE` of the last turn. An older step would drop the fields that it does not know, and misread others."""
    retired_from: int = 0
    retired_to: int = 0
    queues: dict[str, tuple[int, int]] = msgspec.field(default_factory=dict)
    """Further queues of entries to delete: name to the numbers where the queue begins and ends."""


class Retired(msgspec.Struct):
    """An entry to delete at a time. Entries are deleted in the order of their queue."""

    name: str
    forget_at_ms: int


class Forgettable(msgspec.Struct):
    """The field that tells whether an entry is still the one that was queued for deletion."""

    forget_at_ms: int = 0


REMEMBERED_MS: Final = 2 * STALE_AFTER_MS
"""How long a finished entry is kept: twice the staleness limit, so that no signed record can be used twice."""
FORGET_PER_TURN: Final = 2
"""How many entries are deleted at most when one is added to a queue: more than one, so that they never pile up."""
S = TypeVar("S", bound=msgspec.Struct)
E = TypeVar("E", bound=Journal)
P = ParamSpec("P")
C = TypeVar("C", bound=Card)
C_co = TypeVar("C_co", bound=Card, covariant=True)
_packed: Final = msgspec.msgpack.Encoder().encode


class Overlay:
    """Holds the writes of a turn until the turn has succeeded."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._writes: dict[str, bytes | None] = {}

    def get(self, name: str) -> bytes | None:
        return self._writes[name] if name in self._writes else self._store.get(name)

    def set(self, name: str, value: bytes) -> None:
        self._writes[name] = value

    def delete(self, name: str) -> None:
        self._writes[name] = None

    def change_of(self, name: str) -> tuple[bytes | None, bytes | None]:
        """The value before and after this turn's writes; twice None if there is none."""
        return (self._store.get(name), self._writes[name]) if name in self._writes else (None, None)

    def flush(self) -> None:
        """Write everything to the store, or nothing. Raises RecordTooLarge."""
        for name, value in self._writes.items():
            if value is not None:
                check_state(name, value)
        for name, value in self._writes.items():
            if value is None:
                self._store.delete(name)
            else:
                self._store.set(name, value)


class Stamp(TypedDict):
    """The fields that every event of a journal has besides its number."""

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


class Turn(Generic[C_co]):
    """One input for one key. Steps read and write only through it.

    ``card`` is the key's card, ``at_ms`` the time of the turn, ``cause`` the place of its input, ``outs`` its output.
    """

    def __init__(
        self, processor: Processor[C_co], codec: Codec, record: Record, key: str, store: Overlay, control: Control
    ) -> None:
        self.processor = processor
        self.codec = codec
        self.record = record
        self.key = key
        self.control = control
        self._store = store
        raw = store.get(CARD)
        self.card: C_co = processor.card() if raw is None else decoder_of(processor.card).decode(raw)
        if self.card.logic_version > JUDGE:
            raise NewerVersion(
                f"version {self.card.logic_version} of the steps wrote this state, and this `{processor.name}` has "
                f"version {JUDGE}; upgrade it"
            )
        self.card.logic_version = JUDGE
        self.at_ms = max(self.card.at_ms, record.timestamp_ms)
        self.card.at_ms = self.at_ms
        self.cause = Cause(topic=record.topic, partition=record.partition, offset=record.offset)
        self.outs: list[tuple[str, str, Event, str]] = []
        self.journaled = 0

    def get(self, name: str, cls: type[S]) -> S | None:
        """The entry of this name, or None."""
        raw = self._store.get(name)
        return None if raw is None else decoder_of(cls).decode(raw)

    def change_of(self, name: str, cls: type[S]) -> tuple[S | None, S | None]:
        """An entry as it was before this turn, and as it is now; twice None if this turn has not written it."""
        before, after = (None if raw is None else decoder_of(cls).decode(raw) for raw in self._store.change_of(name))
        return before, after

    def put(self, name: str, entry: msgspec.Struct) -> None:
        """Write an entry."""
        self._store.set(name, _packed(entry))

    def drop(self, name: str) -> None:
        """Delete an entry."""
        self._store.delete(name)

    def retire(self, name: str, forget_at_ms: int) -> None:
        """Delete a finished entry after ``forget_at_ms``, which is also a field of the entry.

        The entry waits in a queue that is part of the state, and each new one deletes from the queue's head. So the
        state stays small in every engine, and a replay deletes the same entries.
        """
        card = self.card
        card.retired_from, card.retired_to = self._queue(
            "retired", card.retired_from, card.retired_to, Retired(name, forget_at_ms), touched=False
        )

    def keep(self, name: str, entry: msgspec.Struct, *, queue: str, new: bool) -> None:
        """Write an entry that is deleted after its ``forget_at_ms``, which each write may move further.

        All entries in one ``queue`` are kept for about the same time, so none waits behind a longer one. Pass
        ``new`` for the first write. An entry that was written again since goes back to the end when its turn comes.
        """
        self.put(name, entry)
        if new:
            begin, end = self.card.queues.get(queue, (0, 0))
            retired = Retired(name, entry.forget_at_ms)  # type: ignore[attr-defined]  # such entries have it
            self.card.queues[queue] = self._queue(f"retired/{queue}", begin, end, retired, touched=True)

    def _queue(self, queue: str, begin: int, end: int, retired: Retired, *, touched: bool) -> tuple[int, int]:
        """Add an entry at the end, delete due entries at the head, and return where the queue now begins and ends."""
        self.put(f"{queue}/{end}", retired)
        end += 1
        for _ in range(FORGET_PER_TURN):
            head = self.get(f"{queue}/{begin}", Retired)
            if head is None or head.forget_at_ms > self.at_ms:
                break
            self.drop(f"{queue}/{begin}")
            begin += 1
            left = self.get(head.name, Forgettable)
            if left is not None and left.forget_at_ms == head.forget_at_ms:
                self.drop(head.name)
            elif left is not None and touched:
                self.put(f"{queue}/{end}", Retired(head.name, left.forget_at_ms))
                end += 1
        return begin, end

    def stamp(self) -> Stamp:
        """What each event of this turn says about the turn."""
        return {"cause": self.cause, "at_ms": self.at_ms, "control_offset": self.control.offset, "logic_version": JUDGE}

    def journal(self, cls: Callable[P, E], *args: P.args, **fields: P.kwargs) -> E:
        """Write the next event of this key's journal. ``fields`` are all but those of `Journal`."""
        self.card.seq += 1
        self.journaled += 1
        fields.update(self.stamp(), seq=self.card.seq)
        event = cls(*args, **fields)
        self.send(self.processor.journal_topic, self.key, event, f"{self.processor.name}/{self.key}/{self.card.seq}")
        return event

    def send(self, topic: str, key: str, event: Event, event_id: str) -> None:
        """Write an event to another topic under a deterministic id."""
        self.outs.append((topic, key, event, event_id))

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

    def arm(self, timer_id: str, fire_at_ms: int, *, after_command: bool = False) -> None:
        """Ask `watch` to wake this key at a time. The same timer id again replaces the timer.

        With ``after_command`` it also waits for a command that may end a pause and that this turn does not know.
        """
        owner = self.processor.name
        timer = TimerRequest(owner=owner, key=self.key, timer_id=timer_id, fire_at_ms=fire_at_ms)
        timer.after_control_offset = self.control.offset if after_command else None
        self.send("timer.requests", self.key, timer, f"{owner}/{self.key}/{timer_id}/{fire_at_ms}")

    def checked(self) -> Checked:
        """Who signed the input, or why that cannot be said."""
        record = self.record
        topic = physical(self.control.tenant, record.topic)
        return check(record.headers, topic, record.key, record.value, record.timestamp_ms, self._key_then)

    def _key_then(self, key_id: str) -> Verifier | None:
        """The key that counted when the input was appended. No input is signed by a gate."""
        return None if key_id.startswith("gate/") else self.control.key(key_id, self.record.timestamp_ms)

    def service_fault(self) -> tuple[str, str] | None:
        """(code, message) if only a service may write the input's topic and that service has not signed it.

        How old it is does not matter: the ids in it are used once.
        """
        record, kind = self.record, SIGNED_BY.get(self.record.topic)
        if kind is None:
            return None
        topic = physical(self.control.tenant, record.topic)
        found = check_signature(record.headers, topic, record.key, record.value, self._key_then)
        if found.principal is None or found.code is not None:
            return found.code or "unsigned", found.message
        if found.principal.kind != kind:
            return "wrong_signer", f"signed by `{found.principal.key_id}`, but only a {kind} may write here"
        return None

    def close(self) -> None:
        """End the turn and write the card. Raises InvariantBroken if the step left no journal event."""
        if not self.journaled:
            raise InvariantBroken(f"`{self.processor.name}` left no event for {self.cause}")
        self.put(CARD, self.card)


SIGNED_BY: Final[Mapping[str, str]] = {"approval.resolutions": "desk", "job.starts": "pool", "job.outputs": "pool"}
"""Topics whose records count only if this service has signed them. A stolen Kafka password is not enough."""
Handlers = Mapping[tuple[str, type[Event]], Callable[[Turn[C], Any], None]]
"""Topic and class of an event to the function that handles it."""


def _all(topic: str, event: Event) -> bool:
    return True


def _no_more(turn: Turn[Card]) -> None:
    """The default ``begin`` and ``finish``: nothing."""


def _unprocessable(turn: Turn[Card], event: Event | None, code: str, message: str) -> None:
    turn.refuse(subject="input", code=code, message=message)


class Processor(msgspec.Struct, Generic[C], frozen=True):
    """One application's step: which events are addressed to it, and which function handles each."""

    name: str
    journal_topic: str
    card: type[C]
    handlers: Handlers[C]
    addressed: Callable[[str, Event], bool] = _all
    finish: Callable[[Turn[C]], None] = _no_more
    """Called at the end of every turn."""
    unprocessable: Callable[[Turn[C], Event | None, str, str], None] = _unprocessable
    begin: Callable[[Turn[C]], None] = _no_more
    """Called before the handler of an event."""

    def handle(self, turn: Turn[C], event: Event) -> None:
        """Call the handler of an event; refuse an event that does not belong on its topic."""
        self.begin(turn)
        handler = self.handlers.get((turn.record.topic, type(event)))
        if handler is None:
            message = f"`{type(event).__name__}` does not belong on `{turn.record.topic}`"
            turn.refuse(subject="input", code="wrong_topic", message=message, incident=True)
        elif (fault := turn.service_fault()) is not None:
            job_id, agent_id = (getattr(event, name, None) or "" for name in ("job_id", "agent_id"))
            subject = turn.record.topic.rpartition(".")[2].removesuffix("s")  # start, output or resolution
            turn.refuse(
                job_id=job_id, agent_id=agent_id, subject=subject, code=fault[0], message=fault[1], incident=True
            )
        else:
            handler(turn, event)

    def bound(self, codec: Codec, tenant: str, partitions: int) -> ProcessorStep:
        """The step at the byte level, for an engine."""
        return ProcessorStep(self, codec, tenant, partitions)


def key_text(key: bytes) -> str:
    """A record's key as text; bytes that are not UTF-8 are escaped."""
    return key.decode("utf-8", errors="backslashreplace")


class ProcessorStep:
    """A processor as an engine calls it: decodes the input, runs the turn and encodes what it writes."""

    def __init__(self, processor: Processor[Any], codec: Codec, tenant: str, partitions: int) -> None:
        self.processor = processor
        self.codec = codec
        self.tenant = tenant
        self.partitions = partitions
        self._source = ("ce_source", f"sluicegate/{tenant}/{processor.name}".encode())
        self._kinds: dict[type[Event], Headers] = {}

    def __call__(self, store: Store, record: Record, control: Control) -> list[Out]:
        """Run one turn. Raises InvariantBroken if the state contradicts itself, Unavailable if a service is away."""
        key, fault = self._journal_key(record)
        try:
            event = self.codec.decode(record.value)
        except Undecodable as error:
            return self._give_up(store, record, control, key, None, "malformed", str(error))
        if not self.processor.addressed(record.topic, event):
            return []
        if fault is not None:
            return self._run(store, record, control, key, lambda turn: _misrouted(turn, fault))
        try:
            return self._run(store, record, control, key, lambda turn: self.processor.handle(turn, event))
        except (InvariantBroken, NewerVersion, Unavailable):
            raise  # the input is read again
        except (TooLarge, RecordTooLarge) as error:
            return self._give_up(store, record, control, key, event, "oversize", str(error))
        except Exception as error:  # noqa: BLE001  # a bug in a step: refuse, keep the input, name the bug
            return self._give_up(store, record, control, key, event, "step_failed", _place_of(error))

    def _journal_key(self, record: Record) -> tuple[str, str | None]:
        """The journal key for a record, and what is wrong with the record's own key, or None.

        On a wrong partition a key has another state, so it needs another journal there, or numbers would repeat. That
        journal's key is made of partition and hash, so no choice of keys makes two states share a journal.
        """
        key = record.key
        if len(key) > KEY_BYTES_MAX:
            fault = f"the key has {len(key)} bytes, limit {KEY_BYTES_MAX}; write under your id"
        elif key.startswith(b"misrouted/"):
            fault = f"keys that begin with `{MISROUTED}` are reserved; write under your id"
        elif partition_for(key, self.partitions) != record.partition:
            name = key_text(key)
            fault = f"partition {record.partition} is wrong for key `{name}`; use the murmur2 partitioner"
        else:
            return key_text(key), None
        return f"{MISROUTED}{record.partition}/{hashlib.sha256(key).hexdigest()[:32]}", fault

    def _run(
        self, store: Store, record: Record, control: Control, key: str, handle: Callable[[Turn[Card]], None]
    ) -> list[Out]:
        overlay = Overlay(store)
        turn = Turn(self.processor, self.codec, record, key, overlay, control)
        handle(turn)
        self.processor.finish(turn)
        turn.close()
        passed = tuple(
            [header for header in record.headers if header[0] in PASSED_ON and len(header[1]) <= PASSED_ON_BYTES_MAX]
        )
        outs = [self._encoded(turn, passed, *out) for out in turn.outs]
        overlay.flush()
        return outs

    def _give_up(
        self, store: Store, record: Record, control: Control, key: str, event: Event | None, code: str, message: str
    ) -> list[Out]:
        headers = dict(record.headers)
        cause = Cause(topic=record.topic, partition=record.partition, offset=record.offset)
        letter = DeadLetter(
            application=self.processor.name,
            cause=cause,
            reason=code,
            message=message[:1000],
            key=record.key,
            value=seal(record.value, bytes(SALT_BYTES)),
            headers=headers,
            appended_at_ms=record.timestamp_ms,
        )
        letter_id = derived_id("letter", self.processor.name, cause.topic, cause.partition, cause.offset)

        def handle(turn: Turn[Card]) -> None:
            self.processor.unprocessable(turn, event, code, message[:1000])
            turn.send("dead.letters", key, letter, letter_id)

        return self._run(store, record, control, key, handle)

    def _encoded(self, turn: Turn[Card], passed: Headers, topic: str, key: str, event: Event, event_id: str) -> Out:
        value = self.codec.encode(event)
        key_bytes = turn.record.key if key == turn.key and not key.startswith(MISROUTED) else key.encode()
        size = len(value) + len(key_bytes) + len(event_id)
        if size > OUT_BYTES_MAX and not isinstance(event, DeadLetter):
            raise TooLarge(f"`{type(event).__name__}` would have {size} bytes, more than {OUT_BYTES_MAX}; send less")
        kind = self._kinds.get(type(event)) or self._kind(type(event))
        headers = (_VERSION, ("ce_id", event_id.encode()), *kind, *passed)
        signer = turn.control.signer_of(topic, key)
        if signer is not None:
            where = physical(self.tenant, topic)
            signature = sign(signer, where, event_id, turn.at_ms, key_bytes, value)
            headers += tuple(pair for pair in signature if pair[0] != RECORD_ID)
        return Out(topic, key_bytes, value, headers)

    def _kind(self, cls: type[Event]) -> Headers:
        """The headers that all events of a class share."""
        kind = ("ce_type", f"sluicegate.{cls.__name__}.v1".encode())
        self._kinds[cls] = (self._source, kind, ("content-type", b"application/avro"))
        return self._kinds[cls]


def said_by(event: Resolution) -> str | None:
    """The key id of the person whose verdict ended a request; None if it ended without one."""
    last = event.verdicts[-1].approver_id if event.verdicts else BY_POLICY
    return None if last.startswith(BY_POLICY) else f"person/{last}"


def approvers(event: Resolution) -> list[str]:
    """The people who approved a request. An approval by a rule, because nobody answered, is not among them."""
    found = [each.approver_id for each in event.verdicts if each.verdict == "approve"]
    return [approver for approver in found if not approver.startswith(BY_POLICY)]


def _place_of(error: Exception) -> str:
    """The type of an error and the function it came from. Its text may quote sealed content, so it is left out."""
    place = error.__traceback__
    while place is not None and place.tb_next is not None:
        place = place.tb_next
    where = "" if place is None else f" in `{place.tb_frame.f_code.co_name}`"
    return f"{type(error).__name__}{where}"


class TooLarge(Exception):
    """A step would have written more than a record may hold."""


def _misrouted(turn: Turn[Card], message: str) -> None:
    turn.refuse(subject="input", code="misrouted", message=message, incident=True)
