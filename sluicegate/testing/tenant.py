"""A whole tenant in memory: the real steps of gate, output review, desk and workflows, with a clock of its own."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final, TypeVar

import rfc8785

from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, parse_documents
from sluicegate.processors.desk import step as desk
from sluicegate.processors.gate import step as gate
from sluicegate.processors.outputs import step as outputs
from sluicegate.processors.timers.schedule import is_asleep, may_end_pause
from sluicegate.processors.turn.control import Control, snapshot_terms
from sluicegate.processors.turn.turn import SIGNED_BY, Processor
from sluicegate.processors.workflows import step as workflows
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Command, Event, SnapshotPublished, TimerFired, TimerRequest
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.streams.contract.engine import Headers, Record
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.contract.topics import APPLICATIONS, COMMANDS, SNAPSHOTS, names, spec_of
from sluicegate.streams.control.epochs import epoch_key
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.engines.memory import EPOCH_MS, MemoryEngine, MemoryLog, run_until_idle
from sluicegate.streams.keys.identity import (
    Ed25519Signer,
    Ed25519Verifier,
    HmacKey,
    Signer,
    agent_secret,
    names_key_of,
    sign,
)

CODEC: Final = Codec(registry_for(""))
TENANT: Final = "default"
PARTITIONS: Final = 3
MASTER: Final = b"sluicegate.testing: agents' keys!"
"""What the agents' keys derive from. Keys of the kit protect nothing: everybody knows them."""
AUDITS: Final = b"sluicegate.testing: sampled audit"
OPERATOR: Final = Ed25519Signer("operator/test", hashlib.sha256(b"operator").digest())
GATE: Final = Ed25519Signer("gate/gate", hashlib.sha256(b"gate").digest())
DESK: Final = Ed25519Signer("desk/desk", hashlib.sha256(b"desk").digest())
WORKERS: Final = Ed25519Signer("pool/default", hashlib.sha256(b"pool").digest())
SERVICES: Final = {each.key_id: Ed25519Verifier(each.public()) for each in (GATE, DESK, WORKERS)}
"""Whose resolutions and reports the steps believe."""
SIGNERS: Final = {"desk": DESK, "pool": WORKERS}
E = TypeVar("E")


def agent_key(agent_id: str) -> HmacKey:
    """What an agent signs with."""
    return HmacKey(f"agent/{agent_id}", agent_secret(MASTER, agent_id))


def person_key(person_id: str) -> Ed25519Signer:
    """What a reviewer signs with."""
    return Ed25519Signer(f"person/{person_id}", hashlib.sha256(person_id.encode()).digest())


@lru_cache(maxsize=16)
def bundle_for_tests(texts: tuple[tuple[str, str], ...], agents: tuple[str, ...], people: tuple[str, ...]) -> Bundle:
    """The bundle of these (file name, text) pairs, with further agents and people, and the kit's keys for everybody.

    It needs no sign-off: what a test gives is active at once. Raises PolicyFaults.
    """
    documents: dict[str, Any] = json.loads(json.dumps(dict(parse_bundle(dict(texts)).documents)))
    listed = _document(documents, "agents", {"agents": []})["agents"]
    known = {agent["id"] for agent in listed}
    listed += [{"id": name, "owner": "nobody", "version": "1"} for name in agents if name not in known]
    for agent in listed:
        agent["key"] = {"kind": "hmac"}
    found = _document(documents, "reviewers", {"people": []})["people"]
    known = {person["id"] for person in found}
    found += [{"id": name, "name": name} for name in people if name not in known]
    for person in found:
        person["public_key"] = base64.b64encode(person_key(person["id"]).public()).decode()
    _document(documents, "bundle", {}).pop("sign_off", None)
    return parse_documents({name: document for name, document in documents.items() if document})


def _document(documents: dict[str, Any], stem: str, otherwise: dict[str, Any]) -> dict[str, Any]:
    """The document of this name, whatever its suffix; a new one if the bundle has none."""
    for name, document in documents.items():
        if name.rpartition(".")[0] == stem:
            found: dict[str, Any] = document
            return found
    documents[f"{stem}.yaml"] = otherwise
    return otherwise


class Source:
    """The control state of one processor, always fresh. Only gate and workflows hold the agents' master key."""

    def __init__(self, tenant: Tenant, processor: str) -> None:
        self._tenant = tenant
        self._master = tenant.master if processor in ("gate", "workflows") else None
        self._signer = {"gate": tenant.gate_key, "desk": DESK}.get(processor)
        self._known: Control | None = None

    def current(self) -> Control:
        state, tenant = self._tenant.state(), self._tenant
        if self._known is None or self._known.state is not state:
            trusted = {**tenant.trusted, **SERVICES}
            names_key = names_key_of(tenant.master)
            self._known = Control(
                state, TENANT, self._master, trusted, self._signer, tenant.keys, tenant.epoch_key, names_key=names_key
            )
        return self._known


class Tenant:
    """The log, the four processors over it, and a clock that moves only when told. Nothing happens until `run`."""

    master = MASTER
    """What the agents' keys derive from."""
    audit_master = AUDITS
    """What the keys of sampled audit derive from."""
    operator: Signer = OPERATOR
    gate_key: Signer = GATE
    trusted: Mapping[str, Ed25519Verifier] = {OPERATOR.key_id: Ed25519Verifier(OPERATOR.public())}
    """Whose commands and measurements count."""
    keys: Keyring = NoKeyring()
    """What payloads are sealed with."""

    def __init__(self, clock_ms: int = EPOCH_MS) -> None:
        self.log = MemoryLog(partitions=PARTITIONS, clock_ms=clock_ms)
        self.fold = ControlFold(CODEC, TENANT, dict(self.trusted), snapshot_terms)
        self.numbers = 0
        self._states: dict[int, ControlState] = {}
        processors: tuple[Processor[Any], ...] = (
            gate.PROCESSOR,
            outputs.PROCESSOR,
            desk.PROCESSOR,
            workflows.PROCESSOR,
        )
        self._sources = [Source(self, each.name) for each in processors]
        self.engines = [
            MemoryEngine(self.log, APPLICATIONS[each.name], each.bound(CODEC, TENANT, PARTITIONS), source)
            for each, source in zip(processors, self._sources, strict=True)
        ]
        self._read: dict[str, list[tuple[Record, Event]]] = {}
        self._timers: list[TimerRequest] = []
        self._timers_read = 0

    def epoch_key(self, number: int) -> bytes | None:
        """The key that the gate has of an epoch of sampled audit."""
        return epoch_key(self.audit_master, number)

    def number(self, word: str) -> str:
        """A new id."""
        self.numbers += 1
        return f"{word}-{self.numbers}"

    def state(self) -> ControlState:
        """What is active and paused now."""
        records = [*self.log.records(SNAPSHOTS), *self.log.records(COMMANDS)]
        if len(records) not in self._states:
            state = ControlState()
            for record in records:
                state = self.fold(state, record)
            self._states = {len(records): state}
        return self._states[len(records)]

    @property
    def policy(self) -> CompiledPolicy:
        """What the gate judges by."""
        return self._sources[0].current().policy

    # --- writing

    def signed(
        self,
        signer: Signer,
        topic: str,
        key: str,
        event: Event,
        *,
        issued_ms_ago: int = 0,
        partition: int | None = None,
    ) -> Record:
        """Write an event as the one who signs it."""
        value = CODEC.encode(event)
        issued = self.log.clock_ms - issued_ms_ago
        headers = sign(signer, topic, self.number("record"), issued, key.encode(), value)
        return self.log.produce(topic, key.encode(), value, headers, partition=partition)

    def plain(self, topic: str, key: str, event: Event, headers: Headers = ()) -> Record:
        """Write an event that no person, agent or operator signs; a service signs what only it may write."""
        if not headers and topic in SIGNED_BY:
            return self.signed(SIGNERS[SIGNED_BY[topic]], topic, key, event)
        return self.log.produce(topic, key.encode(), CODEC.encode(event), headers)

    def command(self, kind: Any, scope: str = "everything", **fields: Any) -> None:
        """Write what an operator commands."""
        command = Command(command_id=self.number("command"), kind=kind, scope=scope, by=self.operator.key_id, **fields)
        self.signed(self.operator, COMMANDS, scope, command)

    def publish(self, bundle: Bundle, settings: Mapping[str, Any], **told: Any) -> None:
        """Publish a bundle and activate it under these settings; ``told`` is what the command says of the change."""
        name, digest, by = bundle.snapshot_name, bundle.snapshot_digest, self.operator.key_id
        documents = rfc8785.dumps(dict(bundle.documents)).decode()
        event = SnapshotPublished(name=name, digest=digest, documents=documents, publisher=by, git_dirty=False)
        self.signed(self.operator, SNAPSHOTS, digest, event)
        self.command(
            "activate", policy_snapshot=name, policy_digest=digest, settings=json.dumps(dict(settings)), **told
        )

    # --- time

    def run(self) -> None:
        """Let every processor read to the end of the log."""
        run_until_idle(self.log, *self.engines)

    def let_pass(self, ms: int) -> None:
        """Let time pass; every timer that is due on the way fires at its time."""
        until_ms = self.log.clock_ms + ms
        while (due := self._next_timer(until_ms)) is not None:
            self.log.advance(max(0, due.fire_at_ms - self.log.clock_ms))
            self.fire(due)
            self.run()
        self.log.advance(max(0, until_ms - self.log.clock_ms))

    def fire(self, timer: TimerRequest) -> None:
        """Say that a timer's time has come."""
        fired = TimerFired(owner=timer.owner, key=timer.key, timer_id=timer.timer_id, fire_at_ms=timer.fire_at_ms)
        self.plain(f"timer.fired.{timer.owner}", timer.key, fired)

    def awake(self, timers: list[TimerRequest]) -> list[TimerRequest]:
        """Those of these timers that do not wait for a command."""
        if all(timer.after_control_offset is None for timer in timers):
            return timers
        records = reversed(self.log.records(COMMANDS))
        offsets = (record.offset for record in records if may_end_pause(CODEC.decode_or_none(record.value)))
        wake_offset = next(offsets, -1)
        return [timer for timer in timers if not is_asleep(timer.after_control_offset, wake_offset)]

    def _next_timer(self, until_ms: int) -> TimerRequest | None:
        requests = [event for _, event in self.placed(TimerRequest)]
        self._timers += requests[self._timers_read :]
        self._timers_read = len(requests)
        due = min(self.awake(self._timers), key=lambda timer: timer.fire_at_ms, default=None)
        if due is None or due.fire_at_ms > until_ms:
            return None
        self._timers = [timer for timer in self._timers if timer != due]
        return due

    # --- reading

    def placed(self, cls: type[E]) -> list[tuple[Record, E]]:
        """Every event of this class with its record, oldest first."""
        topics = (name for name in names(tuple(self.policy.pools)) if cls.__name__ in spec_of(name).types)
        return [(record, event) for record, event in self.read(*topics) if isinstance(event, cls)]

    def read(self, *topics: str) -> list[tuple[Record, Event]]:
        """Everything in these topics, oldest first."""
        found: list[tuple[Record, Event]] = []
        for topic in topics:
            known = self._read.setdefault(topic, [])
            known += [(record, CODEC.decode(record.value)) for record in self.log.records(topic)[len(known) :]]
            found += known
        return sorted(found, key=lambda each: each[0].timestamp_ms)
