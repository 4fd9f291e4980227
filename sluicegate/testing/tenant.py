"""A whole tenant in memory: the real steps of the gate, output review, desk and workflows, with a simulated clock.

Users test their policies with `sluicegate.testing.Gate`, which wraps a `Tenant`. Our own tests use the subclass `World`
in `tests/support/worlds/world.py`. Both write events, call `run` to let the steps process them, and read the log:

    >>> rules = "rules: [{ id: everything, match: { topics: ['*'] }, decision: allow }]"
    >>> bundle = bundle_for_tests((("rules.yaml", rules),), agents=("helper",), people=("ken",))
    >>> tenant = Tenant()
    >>> tenant.publish(bundle, settings={})
    >>> tenant.run()
    >>> [command.kind for _, command in tenant.read_by_type(Command)]
    ['activate']

Time passes only in `advance_ms`, which also does the work of the timer service.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, Final, TypeVar

from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, parse_documents
from sluicegate.processors.base.context import REQUIRED_SIGNERS, Processor
from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.desk import step as desk
from sluicegate.processors.gate import step as gate
from sluicegate.processors.outputs import step as outputs
from sluicegate.processors.timers.schedule import is_asleep, may_end_pause
from sluicegate.processors.workflows import step as workflows
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Command, Event, SnapshotPublished, TimerFired, TimerRequest
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.versions import DETECTOR_VERSION, LOGIC_VERSION
from sluicegate.streams.contract.engine import Headers, Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import (
    APPLICATIONS,
    COMMANDS,
    SNAPSHOTS,
    TIMER_FIRED_PREFIX,
    get_topic_spec,
    list_topic_names,
)
from sluicegate.streams.control.epochs import derive_epoch_key
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.state import ControlState, Snapshot
from sluicegate.streams.engines.memory import EPOCH_MS, MemoryEngine, MemoryLog, run_until_idle
from sluicegate.streams.keys.identity import (
    Ed25519Signer,
    Ed25519Verifier,
    HmacKey,
    Signer,
    derive_agent_secret,
    derive_names_key,
    sign_record,
)

CODEC: Final = Codec(get_registry(""))
TENANT: Final = "default"
PARTITIONS: Final = 3
MASTER: Final = b"sluicegate.testing: agents' keys!"
"""The master key from which the agents' keys are derived. Test keys are public and protect nothing."""
AUDITS: Final = b"sluicegate.testing: sampled audit"
"""The master key from which the keys that choose jobs for a sampled audit are derived."""
OPERATOR: Final = Ed25519Signer("operator/test", hashlib.sha256(b"operator").digest())
GATE: Final = Ed25519Signer("gate/gate", hashlib.sha256(b"gate").digest())
DESK: Final = Ed25519Signer("desk/desk", hashlib.sha256(b"desk").digest())
WORKERS: Final = Ed25519Signer("pool/default", hashlib.sha256(b"pool").digest())
ENGINE: Final = Ed25519Signer("workflows/workflows", hashlib.sha256(b"workflows").digest())
SERVICES: Final = {signer.key_id: Ed25519Verifier(signer.public()) for signer in (GATE, DESK, WORKERS, ENGINE)}
"""The keys whose resolutions and reports the steps accept."""
SIGNERS: Final = {"desk": DESK, "pool": WORKERS}
"""The test key for each role that `REQUIRED_SIGNERS` names."""
E = TypeVar("E")


def agent_key(agent_id: str) -> HmacKey:
    """Return the test signing key of an agent."""
    return HmacKey(f"agent/{agent_id}", derive_agent_secret(MASTER, agent_id))


def person_key(person_id: str) -> Ed25519Signer:
    """Return the test signing key of a reviewer."""
    return Ed25519Signer(f"person/{person_id}", hashlib.sha256(person_id.encode()).digest())


@lru_cache(maxsize=16)
def bundle_for_tests(texts: tuple[tuple[str, str], ...], agents: tuple[str, ...], people: tuple[str, ...]) -> Bundle:
    """Build a bundle from (file name, text) pairs, with further agents and people, and test keys for everybody.

    The bundle's `sign_off` is removed, so that a test's policy is active at once. Raises PolicyFaults.
    """
    # The round trip through JSON makes a deep copy that can be edited.
    documents: dict[str, Any] = json.loads(json.dumps(dict(parse_bundle(dict(texts)).documents)))
    agent_entries = _get_or_add_document(documents, "agents", {"agents": []})["agents"]
    listed_ids = {agent["id"] for agent in agent_entries}
    agent_entries += [{"id": name, "owner": "nobody", "version": "1"} for name in agents if name not in listed_ids]
    for agent in agent_entries:
        agent["key"] = {"kind": "hmac"}
    person_entries = _get_or_add_document(documents, "reviewers", {"people": []})["people"]
    listed_ids = {person["id"] for person in person_entries}
    person_entries += [{"id": name, "name": name} for name in people if name not in listed_ids]
    for person in person_entries:
        person["public_key"] = base64.b64encode(person_key(person["id"]).public()).decode()
    _get_or_add_document(documents, "bundle", {}).pop("sign_off", None)
    return parse_documents({name: document for name, document in documents.items() if document})


def _get_or_add_document(documents: dict[str, Any], stem: str, default: dict[str, Any]) -> dict[str, Any]:
    """Return the document of this name, whatever its suffix; add the default if the bundle has none."""
    for name, document in documents.items():
        if name.rpartition(".")[0] == stem:
            existing: dict[str, Any] = document
            return existing
    documents[f"{stem}.yaml"] = default
    return default


class ControlSource:
    """Gives one processor the current policy, the pauses and its keys.

    As in production, only the gate and the workflows processor hold the agents' master key.
    """

    def __init__(self, tenant: Tenant, processor: str) -> None:
        self._tenant = tenant
        self._has_master = processor in ("gate", "workflows")
        self._signer = {"gate": tenant.gate_key, "desk": DESK, "workflows": ENGINE}.get(processor)
        self._cached: Control | None = None

    def current(self) -> Control:
        state, tenant = self._tenant.state(), self._tenant
        if self._cached is None or self._cached.state is not state:
            trusted = {**tenant.trusted, **SERVICES}
            names_key = derive_names_key(tenant.master)
            self._cached = Control(
                state,
                TENANT,
                tenant.master if self._has_master else None,
                trusted,
                self._signer,
                tenant.keys,
                tenant.epoch_key,
                names_key=names_key,
                former_masters=tenant.former_masters,
                is_writable=lambda topic, _size_bytes: topic not in tenant.missing_topics,
            )
        return self._cached


class Tenant:
    """The log, the four processors over it, and a clock that moves only when told. Nothing happens until `run`."""

    master = MASTER
    """The master key from which the agents' keys are derived."""
    former_masters: tuple[bytes, ...] = ()
    """The earlier master keys, one for each renewal of the keys."""
    audit_master = AUDITS
    """The master key from which the sampling keys of audits are derived."""
    operator: Signer = OPERATOR
    gate_key: Signer = GATE
    trusted: Mapping[str, Ed25519Verifier] = {OPERATOR.key_id: Ed25519Verifier(OPERATOR.public())}
    """The keys whose commands and measurements are accepted."""
    keys: Keyring = NoKeyring()
    """The keyring that encrypts payloads."""
    missing_topics: frozenset[str] = frozenset()
    """The topics of pools that the gate cannot write."""

    def __init__(self, clock_ms: int = EPOCH_MS) -> None:
        self.log = MemoryLog(partitions=PARTITIONS, clock_ms=clock_ms)
        self.fold = ControlFold(CODEC, TENANT, dict(self.trusted), load_snapshot_terms)
        self.numbers = 0
        """How many ids `new_id` has issued."""
        self._states: dict[int, ControlState] = {}
        """A cache with one entry: the control state, under the number of records that it was computed from."""
        processors: tuple[Processor[Any], ...] = (
            gate.PROCESSOR,
            outputs.PROCESSOR,
            desk.PROCESSOR,
            workflows.PROCESSOR,
        )
        self._sources = [ControlSource(self, processor.name) for processor in processors]
        self.engines = [
            MemoryEngine(self.log, APPLICATIONS[processor.name], processor.bind(CODEC, TENANT, PARTITIONS), source)
            for processor, source in zip(processors, self._sources, strict=True)
        ]
        self._decoded: dict[str, list[tuple[Record, Event]]] = {}
        self._timers: list[TimerRequest] = []
        self._timers_read = 0
        # An empty log starts at the first logic version. Tests run the current version.
        if self.state().can_upgrade:
            self.command("upgrade", logic_version=LOGIC_VERSION, detector_version=DETECTOR_VERSION)

    def epoch_key(self, number: int) -> bytes | None:
        """Return the gate's key for an epoch of sampled audit."""
        return derive_epoch_key(self.audit_master, number)

    def new_id(self, prefix: str) -> str:
        """Return a new id with this prefix."""
        self.numbers += 1
        return f"{prefix}-{self.numbers}"

    def state(self) -> ControlState:
        """Return the current control state: the active policy and the pauses."""
        records = [*self.log.records(SNAPSHOTS), *self.log.records(COMMANDS)]
        if len(records) not in self._states:
            state = ControlState()
            for record in records:
                state = self.fold(state, record)
            self._states = {len(records): state}
        return self._states[len(records)]

    @property
    def policy(self) -> CompiledPolicy:
        """The active compiled policy."""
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
        """Write an event, signed by ``signer``."""
        value = CODEC.encode(event)
        issued = self.log.clock_ms - issued_ms_ago
        headers = sign_record(signer, topic, self.new_id("record"), issued, key.encode(), value)
        return self.log.produce(topic, key.encode(), value, headers, partition=partition)

    def write_unsigned(self, topic: str, key: str, event: Event, headers: Headers = ()) -> Record:
        """Write an event without the signature of a person, an agent or an operator.

        Some topics accept only events that the desk or a worker has signed. On such a topic, that service's test key
        signs the event, unless the caller gives ``headers``.
        """
        if not headers and topic in REQUIRED_SIGNERS:
            return self.signed(SIGNERS[REQUIRED_SIGNERS[topic]], topic, key, event)
        return self.log.produce(topic, key.encode(), CODEC.encode(event), headers)

    def command(self, kind: Any, scope: str = "everything", **fields: Any) -> None:
        """Write an operator's command."""
        command = Command(command_id=self.new_id("command"), kind=kind, scope=scope, by=self.operator.key_id, **fields)
        self.signed(self.operator, COMMANDS, scope, command)

    def publish(self, bundle: Bundle, settings: Mapping[str, Any], **fields: Any) -> None:
        """Publish a bundle and activate it with these settings; ``fields`` are further fields of the command."""
        name, digest, by = bundle.snapshot_name, bundle.snapshot_digest, self.operator.key_id
        snapshot = Snapshot(name, digest, bundle.published, 0, bundle.parts)
        for new in snapshot.list_records(self.state() if bundle.parts else None):
            event = SnapshotPublished(
                name=new.name, digest=new.digest, documents=new.documents, publisher=by, git_dirty=False
            )
            self.signed(self.operator, SNAPSHOTS, new.digest, event)
        self.command(
            "activate", policy_snapshot=name, policy_digest=digest, settings=json.dumps(dict(settings)), **fields
        )

    # --- time

    def run(self) -> None:
        """Let every processor read to the end of the log."""
        run_until_idle(self.log, *self.engines)

    def advance_ms(self, ms: int, after_timer: Callable[[], None] = lambda: None) -> None:
        """Advance the clock, firing each timer at its due time and then calling ``after_timer``."""
        until_ms = self.log.clock_ms + ms
        while (due := self._pop_due_timer(until_ms)) is not None:
            self.log.advance(max(0, due.fire_at_ms - self.log.clock_ms))
            self.fire(due)
            self.run()
            after_timer()
        self.log.advance(max(0, until_ms - self.log.clock_ms))

    def fire(self, timer: TimerRequest) -> None:
        """Write the event that fires a timer."""
        fired = TimerFired(owner=timer.owner, key=timer.key, timer_id=timer.timer_id, fire_at_ms=timer.fire_at_ms)
        self.write_unsigned(TIMER_FIRED_PREFIX + timer.owner, timer.key, fired)

    def select_active_timers(self, timers: list[TimerRequest]) -> list[TimerRequest]:
        """Return the timers that may fire. The timer of a paused job waits for a command that may end the pause."""
        if all(timer.after_control_offset is None for timer in timers):
            return timers
        records = reversed(self.log.records(COMMANDS))
        offsets = (record.offset for record in records if may_end_pause(CODEC.decode_or_none(record.value)))
        wake_offset = next(offsets, -1)
        return [timer for timer in timers if not is_asleep(timer.after_control_offset, wake_offset)]

    def _pop_due_timer(self, until_ms: int) -> TimerRequest | None:
        """Remove and return the earliest timer that is due by ``until_ms``, or None if no timer is due."""
        requests = [event for _, event in self.read_by_type(TimerRequest)]
        self._timers += requests[self._timers_read :]
        self._timers_read = len(requests)
        due = min(self.select_active_timers(self._timers), key=lambda timer: timer.fire_at_ms, default=None)
        if due is None or due.fire_at_ms > until_ms:
            return None
        self._timers = [timer for timer in self._timers if timer != due]
        return due

    # --- reading

    def read_by_type(self, cls: type[E]) -> list[tuple[Record, E]]:
        """Return every event of this class with its record, oldest first."""
        all_topics = list_topic_names(tuple(self.policy.pools))
        topics = [name for name in all_topics if cls.__name__ in get_topic_spec(name).types]
        return [(record, event) for record, event in self.read(*topics) if isinstance(event, cls)]

    def read(self, *topics: str) -> list[tuple[Record, Event]]:
        """Return all records of these topics with their events, oldest first."""
        entries: list[tuple[Record, Event]] = []
        for topic in topics:
            decoded = self._decoded.setdefault(topic, [])
            new_records = self.log.records(topic)[len(decoded) :]
            decoded += [(record, CODEC.decode(record.value)) for record in new_records]
            entries += decoded
        return sorted(entries, key=lambda entry: entry[0].timestamp_ms)
