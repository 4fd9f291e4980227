"""Run the turns of a log again, also where a payload was erased: then its facts are taken from the journal.

A payload counts as erased only where the key store says so and the log has an accepted `erase` command for its agent
or job. Then a turn is run twice: as production would run it now, which refuses what it cannot open; and, where the log
differs, with answers from the journal (`recalled`). Everything that does not need the content is compared byte for byte
in either case.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final

import msgspec

from sluicegate.policies.rules.windows import window_of
from sluicegate.processors.turn.control import GRANTS, INTENTS, Control
from sluicegate.processors.turn.turn import Overlay, ProcessorStep
from sluicegate.processors.verify.draws import DRAWN_ON
from sluicegate.processors.verify.recalled import Drawn, Recalled, Replayed
from sluicegate.processors.verify.report import AS_RECORDED, ERASED, RECOMPUTED
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import KeyErased, SealingError
from sluicegate.schemas.events import (
    ApprovalRequest,
    AuditDrawn,
    Command,
    Decision,
    Event,
    Grant,
    Intent,
    SecondReviewDrawn,
)
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.key_ids import job_digits, parse_key_id
from sluicegate.schemas.records import Sealed
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.engine import Out, Position, Record, Store, position_of
from sluicegate.streams.log.scratch import Lists, StoredRecords, Table

TRUTHS_MAX: Final = 6
"""The journal has 0 and 1 for false and true. For so many facts of a decision, both readings are tried."""
CHANGES_BYTES_MAX: Final = 4_000_000
"""After so many bytes were written to the state of a key, it moves from memory to a file."""
RETRY_COUNT: Final = "retry_count"
_NEVER_MADE: Final = re.compile(
    rb"the key store `[^`]*` has no keys of agent `[^`]*` for [0-9-]{7}; they are made when the agent first submits "
    rb"a job in that month"
)
"""What versions before 0.1.0 said of an envelope under a key that was never made. It names a path on the gate's host,
so it is taken from the journal, if the envelope does not open now either."""
Group = Sequence[tuple[Record, Any]]
"""The journal events of one input, with their records."""


class KeyState:
    """The state of one key while it is replayed: the latest changes in memory, the rest in a temporary file."""

    def __init__(self, entries: Mapping[str, bytes]) -> None:
        self._latest: dict[str, bytes | None] = dict(entries)
        self._older: Table[str, bytes] = Table(str, bytes)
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
        """The whole state, in memory."""
        return {name: value for name, value in {**self._older, **self._latest}.items() if value is not None}

    def _move_to_file(self) -> None:
        for name, value in self._latest.items():
            if value is None:
                del self._older[name]
            else:
                self._older[name] = value
        self._latest, self._written_bytes = {}, 0


class Noticing:
    """A keyring that remembers which erased keys were asked for, and when each was erased."""

    def __init__(self, keys: Keyring) -> None:
        self._keys = keys
        self.erased: dict[str, int | None] = {}
        self.group: Group = ()
        """What the journal says of the turn that runs."""

    def leaf(self, key_id: str) -> bytes:
        """As `Keyring.leaf`."""
        with self._noticed(key_id):
            return self._keys.leaf(key_id)

    def seal(self, content: bytes, salt: bytes, key_id: str, event_id: str = "") -> Sealed:
        """As `Keyring.seal`."""
        with self._noticed(key_id):
            return self._keys.seal(content, salt, key_id, event_id)

    def open(self, sealed: Sealed) -> tuple[bytes, bytes]:
        """As `Keyring.open`."""
        with self._noticed(sealed.key_id):
            return self._keys.open(sealed)

    @contextlib.contextmanager
    def _noticed(self, key_id: str) -> Iterator[None]:
        try:
            yield
        except KeyErased as error:
            self.erased[key_id] = error.at_ms
            raise
        except SealingError:
            for record, _ in self.group:
                if said := _NEVER_MADE.search(record.value):
                    raise SealingError(said[0].decode(errors="replace")) from None
            raise


class Erasures:
    """The accepted `erase` commands of a log."""

    def __init__(self) -> None:
        self._agents: set[str] = set()
        self._jobs: set[str] = set()

    def add(self, command: Command) -> None:
        """Add an accepted command."""
        kind, _, value = command.scope.partition(":")
        if kind == "agent":
            self._agents.add(value)
        elif kind == "job":
            self._jobs.add(job_digits(value))

    def speak_of(self, key_id: str) -> bool:
        """Whether one of the commands erased this key."""
        try:
            found = parse_key_id(key_id)
        except SealingError:
            return False
        return found.agent_id in self._agents or found.job in self._jobs


class Turned(msgspec.Struct):
    """The result of a turn that ran again: what it wrote, how that was computed, and the state to keep.

    ``erased`` are the erased keys that it needed, each with the time of its erasure, if known.
    """

    outs: list[Out]
    store: Overlay
    how: str
    erased: dict[str, int | None] = {}


class Replayer:
    """Runs the turns of one log again. Erased content is answered from the journal."""

    def __init__(self, codec: Codec, keys: Noticing, records: StoredRecords) -> None:
        self._codec = codec
        self._keys = keys
        self._records = records
        self._learned = False
        self._requests: Table[str, ApprovalRequest] = Table(str, ApprovalRequest)
        self._payloads: Table[str, Sealed] = Table(str, Sealed)
        self._intents: Table[str, Intent] = Table(str, Intent)
        self._decisions: Lists[tuple[bytes, str, str], Decision] = Lists(tuple[bytes, str, str], Decision)

    @cached_property
    def _draws(self) -> Table[Position, Drawn]:
        """The recorded draws, by cause. They are used for epochs whose key is not known here."""
        found: Table[Position, Drawn] = Table(Position, Drawn)
        for record in self._records.of(*DRAWN_ON):
            if isinstance(event := self._codec.decode_or_none(record.value), (AuditDrawn, SecondReviewDrawn)):
                found[event.cause.topic, event.cause.partition, event.cause.offset] = Drawn(event.epoch, event.drawn)
        return found

    def _learn(self) -> None:
        """Read what may be needed from the log, once, and only if something is erased."""
        if self._learned:
            return
        grants = [topic for topic in self._records.partitions if topic.startswith(GRANTS)]
        for record in self._records.of(*grants, INTENTS, "approval.requests", "job.decisions"):
            event = self._codec.decode_or_none(record.value)
            if isinstance(event, Decision):
                self._decisions.append((record.key, event.job_id, event.job_hash), event)
            elif isinstance(event, Intent):
                if record.key.startswith(WORKFLOW.encode()):
                    self._intents.setdefault(event.job_id, event)
            elif isinstance(event, ApprovalRequest) and event.kind in ("output", "step"):
                self._requests[event.request_id] = event
            elif isinstance(event, (ApprovalRequest, Grant)):
                self._payloads[event.job_hash] = event.payload
        self._learned = True

    def run(
        self,
        step: ProcessorStep,
        store: Store,
        source: Record,
        control: Control,
        group: Group,
        unsure_of: dict[bytes, set[str]],
    ) -> Turned:
        """Run a turn so that it matches the log if possible. Raises what the step raises.

        ``unsure_of`` has, for each key of state, the computed facts that depend on erased payloads; `*` means all
        windows. The turn adds to it.
        """
        self._keys.erased.clear()
        self._keys.group = group
        control = Replayed(control, lambda: self._draws.get(position_of(source)))
        first = self._run(step, store, source, control, RECOMPUTED)
        erased = dict(self._keys.erased)
        unsure = unsure_of.get(source.key, set())
        # A workflow's journal can match although the run submits another payload.
        same = _fits(step, first, group) and not (erased and step.processor.name == "workflows")
        if same or not (erased or unsure):
            first.erased = erased
            return first
        self._learn()
        found = first
        for recalled in self._recalled(source.key, group, unsure | ({RETRY_COUNT} if erased else set())):
            control.recalled = recalled
            found = self._run(step, store, source, control, ERASED)
            found.erased = erased
            if recalled.taken:
                found.how = AS_RECORDED
            if _fits(step, found, group):
                break
        if recalled.judged:
            unsure_of[source.key] = unsure | ({RETRY_COUNT} if recalled.decision else {RETRY_COUNT, "*"})
        return found

    def _run(self, step: ProcessorStep, store: Store, source: Record, control: Control, how: str) -> Turned:
        overlay = Overlay(store)
        return Turned(step(overlay, source, control), overlay, how)

    def _recalled(self, key: bytes, group: Group, unsure: set[str]) -> Iterator[Recalled]:
        """The answers from a group of events, once for each way to read its facts of 0 or 1."""
        events: list[Event] = [event for _, event in group]
        decision = next((event for event in events if isinstance(event, Decision)), None)
        if decision is None:
            decision = self._later(key, group)
        facts = [] if decision is None else decision.facts
        names = {fact.name for fact in facts if fact.name in unsure or ("*" in unsure and window_of(fact.name))}
        maybe = [fact.name for fact in facts if fact.source == "payload" and fact.value in (0, 1)][:TRUTHS_MAX]
        for count in range(len(maybe) + 1):
            for truths in itertools.combinations(maybe, count):
                known = (self._requests, self._payloads, self._intents)
                yield Recalled(events, decision, *known, unsure=names, truths=truths)

    def _later(self, key: bytes, group: Group) -> Decision | None:
        """The later decision of a job that was judged but is held until its agent has fewer open requests."""
        for _, event in group:
            job_hash = getattr(event, "job_hash", None)
            for decision in self._decisions.of((key, getattr(event, "job_id", "") or "", job_hash or "")):
                if decision.seq > event.seq:
                    return decision
        return None


def _fits(step: ProcessorStep, turned: Turned, group: Group) -> bool:
    """Whether a turn wrote exactly the journal events that are in the log."""
    outs = [out for out in turned.outs if out.topic == step.processor.journal_topic]
    return [(out.key, out.value) for out in outs] == [(record.key, record.value) for record, _ in group]
