"""The gate's step without Kafka: the real step, policy and control over a dictionary."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path
from typing import Final

import rfc8785

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.processors.base.context import ProcessorStep
from sluicegate.processors.base.control import Control
from sluicegate.processors.gate.step import PROCESSOR
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import DEFAULT_TENANT
from sluicegate.streams.control.epochs import Epoch, compute_commitment, derive_epoch_key
from sluicegate.streams.control.state import ControlState, Snapshot
from tests.bench.workload import NO_LIMIT, PARTITIONS, IntentSigner, to_record, write_policy

_MASTER: Final = bytes(32)
"""A dummy key: what is signed by it never leaves this process."""


class DictStore:
    """The state of all keys; `select` narrows it to one."""

    def __init__(self) -> None:
        self.entries: dict[bytes, dict[str, bytes]] = {}
        self._current: dict[str, bytes] = {}

    def select(self, key: bytes) -> DictStore:
        self._current = self.entries.setdefault(key, {})
        return self

    def get(self, name: str) -> bytes | None:
        return self._current.get(name)

    def set(self, name: str, value: bytes) -> None:
        self._current[name] = value

    def delete(self, name: str) -> None:
        self._current.pop(name, None)


class OfflineGate:
    """A gate in memory, which also generates intents for itself."""

    def __init__(self, rules: int = 0) -> None:
        self.codec = Codec(get_registry(""))
        self.now_ms = time.time_ns() // 1_000_000
        self.step: ProcessorStep = PROCESSOR.bind(self.codec, DEFAULT_TENANT, PARTITIONS)
        self.control = _build_control(self.now_ms, rules)
        self.store = DictStore()
        self._signer = IntentSigner(self.codec, DEFAULT_TENANT, _MASTER)

    def make_records(self, series: str, count: int) -> list[Record]:
        """Signed intents as the log would hold them."""
        messages = self._signer.sign_intents(series, count, self.now_ms)
        return [to_record(message, offset, self.now_ms) for offset, message in enumerate(messages)]

    def process(self, record: Record) -> list[OutputRecord]:
        """Run the step on one record and return what it writes."""
        return self.step(self.store.select(record.key), record, self.control)


def _build_control(now_ms: int, rules: int) -> Control:
    with tempfile.TemporaryDirectory() as folder:
        write_policy(get_built_in_folder(), Path(folder), rules)
        bundle = parse_bundle(read_folder(Path(folder)))
    documents = rfc8785.dumps(dict(bundle.documents)).decode()
    snapshot = Snapshot(bundle.snapshot_name, bundle.snapshot_digest, documents, now_ms)
    settings = StepSettings(intents_per_min_max=NO_LIMIT, in_flight_max=NO_LIMIT)
    epoch = Epoch(1, compute_commitment(derive_epoch_key(_MASTER, 1)), "1", now_ms)
    state = ControlState(offset=1, active=snapshot, settings=settings, epochs=(epoch,))
    return Control(state, DEFAULT_TENANT, _MASTER, {}, epoch_keys=lambda number: derive_epoch_key(_MASTER, number))
