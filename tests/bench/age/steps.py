"""Run the real steps, timer schedule and key store of a tenant in one process, under a simulated clock.

Every record is processed as soon as it is written. The steps' state stays in memory, and is as large as in production:
the jobs of the idempotency window. `hand_over` writes the state and the offsets to Kafka, where `sluicegate up` finds
them.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, cast

from quixstreams.state.metadata import CHANGELOG_CF_MESSAGE_HEADER, CHANGELOG_PROCESSED_OFFSETS_MESSAGE_HEADER

from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.keys.ledger import KeyManager
from sluicegate.processors.keys.process import KafkaKeyLog
from sluicegate.processors.run import AGENT_MASTER_HOLDERS, SIGNERS
from sluicegate.processors.timers.schedule import Timer, TimerSchedule, Write, may_end_pause
from sluicegate.processors.verify.verifier import PROCESSORS
from sluicegate.schemas import events as ev
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract import topics
from sluicegate.streams.contract.changelog import TIMERS_CHANGELOG, build_changelog_name
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.epochs import derive_epoch_key
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.engines.quix import _QuixStore
from sluicegate.streams.kafka.client import RecordMetadata, build_event_headers, build_signed_headers
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.streams.keys.seeds import SeedKeyring
from sluicegate.streams.keys.store import KeyStore, get_key_store_path
from sluicegate.streams.log.reading import PartitionId
from sluicegate.streams.settings import Settings
from tests.bench.age.log import BackdatedLog


class Entries(dict[bytes, bytes]):
    """The state of one partition, with the methods by which `_QuixStore` uses Quix. It equals a compacted changelog."""

    def get_bytes(self, key: bytes, _prefix: bytes) -> bytes | None:
        return self.get(key)

    def set_bytes(self, key: bytes, value: bytes, _prefix: bytes) -> None:
        self[key] = value

    def delete(self, key: bytes, _prefix: bytes = b"") -> None:
        self.pop(key, None)

    def apply(self, writes: list[Write]) -> None:
        """Store and delete, as the timer service does in its table."""
        for key, value in writes:
            if value is None:
                self.delete(key)
            else:
                self[key] = value


@dataclass
class ServicesState:
    """Everything that the services know. It is saved when the generator is interrupted."""

    clock_ms: int
    ends: dict[PartitionId, int] = field(default_factory=dict)
    control: ControlState = field(default_factory=ControlState)
    entries: dict[tuple[str, int], Entries] = field(default_factory=lambda: defaultdict(Entries))
    """By application and partition."""
    schedules: dict[int, TimerSchedule] = field(default_factory=dict)


class Services:
    """The services of one tenant. Everything is opened at its first use, because `prepare` must create it first."""

    def __init__(self, settings: Settings, state: ServicesState) -> None:
        self.settings, self.state = settings, state
        self.codec = Codec(get_registry(settings.registry_url))
        self.listeners: dict[str, Callable[[Any], None]] = {}
        """What workers and people do with each event on a topic."""
        self._unread: deque[Record] = deque()
        self._controls: dict[str, Control] = {}
        self._opened = ExitStack()
        self._is_running = False
        self._readers = defaultdict(list)
        for processor in PROCESSORS:
            step = processor.bind(self.codec, settings.tenant, settings.partitions)
            for topic in topics.APPLICATIONS[processor.name].inputs:
                self._readers[topic].append(step)

    def close(self) -> None:
        """Close the key store and its connections."""
        self._opened.close()

    @cached_property
    def log(self) -> BackdatedLog:
        return BackdatedLog(self.settings, self.state.ends)

    @cached_property
    def key_manager(self) -> KeyManager:
        store = self._opened.enter_context(closing(KeyStore(get_key_store_path(self.settings), make=True)))
        events = self._opened.enter_context(closing(KafkaKeyLog(self.settings, self.codec)))
        return KeyManager(store, events, self.settings.tenant, keys.load_master(self.settings))

    @cached_property
    def keyring(self) -> SeedKeyring:
        """One keyring for everybody. Unlike a step's own, it may create the keys of any agent."""
        get_seed = self.key_manager.get_seed
        return SeedKeyring(lambda key_id, _create: get_seed(key_id, True), self.settings.tenant)

    @cached_property
    def _fold(self) -> CheckpointedFold:
        return CheckpointedFold(self.settings, AUDITOR_LOGIN, self.codec, load_snapshot_terms)

    def get_control(self, name: str) -> Control:
        """Return what the step of this name knows of policy, commands and keys."""
        if name not in self._controls:
            settings, audit_master = self.settings, keys.load_audit_master(self.settings)
            self._controls[name] = Control(
                self.state.control,
                settings.tenant,
                keys.load_master(settings) if name in AGENT_MASTER_HOLDERS else None,
                keys.load_trusted_operators(settings)
                | keys.load_trusted_monitors(settings)
                | keys.load_trusted_services(settings),
                keys.load_service_signer(settings, name) if name in SIGNERS else None,
                self.keyring,
                lambda number: derive_epoch_key(audit_master, number),
                names_key=keys.load_names_key(settings),
            )
        return self._controls[name]

    # --- writing

    def append(self, output: OutputRecord) -> Record:
        """Append a record. `run` processes it."""
        self.state.clock_ms += 1
        record = self.log.append(output, self.state.clock_ms)
        self._unread.append(record)
        return record

    def append_event(self, topic: str, key: str, event: ev.Event, service: str, event_id: str) -> Record:
        """Append an event that a service writes without a signature."""
        headers = build_event_headers(event, f"sluicegate/{self.settings.tenant}/{service}", event_id)
        return self.append(OutputRecord(topic, key.encode(), self.codec.encode(event), headers))

    def send(self, signer: Signer, topic: str, key: str, event: ev.Event, record_id: str) -> Record:
        """Append a signed event, and let the services process it."""
        value, kafka_topic = self.codec.encode(event), topics.to_kafka_name(self.settings.tenant, topic)
        headers = build_signed_headers(signer, kafka_topic, event, record_id, self.state.clock_ms, key.encode(), value)
        record = self.append(OutputRecord(topic, key.encode(), value, headers))
        self.run()
        return record

    def publish_all(self, outputs: Sequence[OutputRecord]) -> list[RecordMetadata]:
        """Stand in for `Publisher.publish_all`, so that real clients and the key service write into the past."""
        records = [self.append(output) for output in outputs]
        self.run()
        self.log.flush()
        return [RecordMetadata(record.partition, record.offset, record.timestamp_ms) for record in records]

    # --- processing

    def run(self) -> None:
        """Process records until none is left. A call from within a step, which may create a key, does nothing."""
        if self._is_running:
            return
        self._is_running = True
        while self._unread:
            self._process(self._unread.popleft())
        self._is_running = False

    def _process(self, record: Record) -> None:
        if record.topic in self._fold.topics:
            self._apply_control(record)
        elif record.topic == topics.TIMER_REQUESTS:
            self._add_timer(record)
        if record.topic in self.listeners:
            self.listeners[record.topic](self.codec.decode(record.value))
        if self.state.control.active is None:  # only acknowledgements come before the first policy
            return
        for step in self._readers.get(record.topic, ()):
            name = step.processor.name
            store = _QuixStore(cast(Any, self.state.entries[name, record.partition]), record.key)
            for output in step(store, record, self.get_control(name)):
                self.append(output)

    def _apply_control(self, record: Record) -> None:
        state = self.state.control = self._fold.fold(self.state.control, record)
        self._controls.clear()
        is_command = record.topic == topics.COMMANDS
        result = state.last_result if is_command else state.last_snapshot
        if result is None or not result.accepted:
            raise InvariantBroken(f"a generated record on `{record.topic}` was refused: {result}")
        if is_command and may_end_pause(self.codec.decode(record.value)):
            for schedule in self.state.schedules.values():
                schedule.wake(record.offset)
        acknowledged = ev.Acknowledged(
            instance="0",
            control_offset=record.offset,
            command_id=result.command_id,
            accepted=True,
            code=result.code,
            policy_snapshot=state.active.name if is_command and state.active else None,
            accepted_checksum=state.accepted_checksum if is_command else 0,
            topic=record.topic,
        )
        self.append_event(topics.DECISIONS, "gate/0", acknowledged, "gate", f"ack/0/{record.topic}/{record.offset}")

    def _add_timer(self, record: Record) -> None:
        request, partition = self.codec.decode(record.value), record.partition
        assert isinstance(request, ev.TimerRequest)
        names = (request.owner, record.key, request.key, request.timer_id)
        timer = Timer(*names, request.fire_at_ms, partition, record.offset, request.after_control_offset)
        if partition not in self.state.schedules:
            self.state.schedules[partition] = TimerSchedule(partition)
        self.state.entries["timers", partition].apply(self.state.schedules[partition].fold(timer))

    def fire_next_timer(self, until_ms: int) -> bool:
        """Move the clock to the next timer and fire it. Return False if none is due by ``until_ms``."""
        due_times = [(schedule.peek_next_ms(), number) for number, schedule in self.state.schedules.items()]
        due_ms, partition = min([(at_ms, number) for at_ms, number in due_times if at_ms], default=(until_ms + 1, 0))
        if due_ms > until_ms:
            return False
        schedule = self.state.schedules[partition]
        self.state.clock_ms = max(self.state.clock_ms, due_ms)
        for timer in schedule.pop_due(due_ms):
            self.state.entries["timers", partition].apply(schedule.complete([timer]))
            fired = ev.TimerFired(
                owner=timer.owner, key=timer.key, timer_id=timer.timer_id, fire_at_ms=timer.fire_at_ms
            )
            event_id = f"timers/{timer.owner}/{timer.key}/{timer.timer_id}/{timer.fire_at_ms}"
            self.append_event(topics.TIMER_FIRED_PREFIX + timer.owner, timer.key, fired, "timers", event_id)
        self.run()
        return True

    def hand_over(self) -> None:
        """Write the changelogs and commit the offsets, as if the real services had done the work."""
        tenant = self.settings.tenant
        quix_headers = [
            (CHANGELOG_CF_MESSAGE_HEADER, b"default"),
            (CHANGELOG_PROCESSED_OFFSETS_MESSAGE_HEADER, b"null"),
        ]
        for (name, partition), entries in self.state.entries.items():
            if name == "timers":
                changelog, headers = topics.to_kafka_name(tenant, TIMERS_CHANGELOG), []
            else:
                changelog, headers = build_changelog_name(tenant, topics.APPLICATIONS[name]), quix_headers
            for key, value in entries.items():
                self.log.produce(changelog, partition, key, value, headers=headers)
        self.log.flush()
        for name in {name for name, _ in self.state.entries}:
            self.log.commit_inputs(name, topics.APPLICATIONS[name].inputs)
        self.log.take_grants(topics.DEFAULT_POOL, self.state.clock_ms)
