"""The log's tree over a tenant in memory: what the projector does, and what an auditor without secrets does."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from sluicegate.admin.proofs import add_payloads
from sluicegate.admin.verify_log import Trust, build_verifier
from sluicegate.processors.tree.proof import Proof, build_proof
from sluicegate.processors.tree.state import Offsets, Partition
from sluicegate.processors.tree.store import TREE_PARTITION, TreeStore
from sluicegate.processors.tree.writer import TreeWriter
from sluicegate.processors.verify.proof import check_proof, parse_proof
from sluicegate.processors.verify.proven_job import ProofReport
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import TREE
from sluicegate.streams.keys.identity import LOG_KEY_ID, Ed25519Signer, Ed25519Verifier, sign_record
from sluicegate.streams.log.copy import write_copy
from sluicegate.streams.log.notes import NoteKey, list_log_keys
from sluicegate.streams.log.reading import Log
from sluicegate.streams.log.scratch import StoredRecords, TempFolder
from sluicegate.streams.settings import Settings
from sluicegate.testing.tenant import SERVICES
from tests.support.worlds.world import CODEC, TENANT, World

LOG_KEY: Final = Ed25519Signer(LOG_KEY_ID, hashlib.sha256(b"log").digest())
KEY: Final = list_log_keys(TENANT, {LOG_KEY_ID: Ed25519Verifier(LOG_KEY.public())})[-1]


class MemoryAccess:
    """A `LogAccess` over a list of records, which several may share."""

    def __init__(self, records: list[Record]) -> None:
        self.records = records

    def identify(self) -> str:
        return "memory"

    def fetch_ends(self) -> dict[Partition, int]:
        return {TREE_PARTITION: 0} | {
            get_position(one)[:2]: one.offset + 1 for one in sorted(self.records, key=get_position)
        }

    def read(self, starts: Offsets, ends: Offsets) -> Iterator[Record]:
        for record in sorted(self.records, key=get_position):
            partition = get_position(record)[:2]
            if partition in starts and starts[partition] <= record.offset < ends[partition]:
                yield record

    def get_records(self, positions: Collection[Position]) -> dict[Position, Record]:
        return {get_position(record): record for record in self.records if get_position(record) in positions}

    def write(self, event: Event, signer: Ed25519Signer) -> Record:
        value, at_ms = CODEC.encode(event), max(record.timestamp_ms for record in self.records)
        headers = sign_record(signer, TREE, "tree", at_ms, b"default", value)
        offset = sum(record.topic == TREE for record in self.records)
        self.records.append(Record(*TREE_PARTITION, offset, b"default", value, headers, at_ms))
        return self.records[-1]


def list_public_keys(world: World) -> dict[str, Ed25519Verifier]:
    """The keys that a run folder of this world would list."""
    gate: Any = world.gate_key
    own = {signer.key_id: Ed25519Verifier(signer.public()) for signer in (gate, LOG_KEY) if "#" not in signer.key_id}
    return {**SERVICES, **world.trusted, **own}


class SignedLog:
    """The records of a world, or ``records`` in their place, with a projector's tree over them."""

    def __init__(self, world: World, records: Sequence[Record] | None = None) -> None:
        self.world = world
        self.records = list(world.records() if records is None else records)
        self._folder = TempFolder()
        self.writer = self.start_writer()
        self.writer.update()

    def start_writer(self, access: MemoryAccess | None = None) -> TreeWriter:
        """Start another projector on the same log, with an empty store."""
        store = TreeStore(self._folder.path)
        return TreeWriter(
            access or MemoryAccess(self.records), store, CODEC, TENANT, list_public_keys(self.world), LOG_KEY
        )

    def take_new_records(self) -> None:
        """Append what the world has written since."""
        known = {get_position(record) for record in self.records}
        self.records += [record for record in self.world.records() if get_position(record) not in known]

    def update(self) -> str:
        """Add what the world has written since, and return the checkpoint."""
        self.take_new_records()
        self.writer.update()
        return self.writer.state.checkpoint

    def prove(self, job_id: str, agent_id: str = "", *, payload: bool = False) -> Proof:
        proof = build_proof(self.writer, job_id, agent_id, with_content=True)
        if payload:
            add_payloads(proof, self.world.keys)
        return proof

    def check(self, job_id: str, agent_id: str = "", *, payload: bool = False) -> ProofReport:
        """Check a job's proof, after it went through a file."""
        return check_proof(parse_proof(self.prove(job_id, agent_id, payload=payload).encode(), "proof"), [KEY])

    def write_copy(self, path: Path) -> Path:
        write_copy(path, TENANT, 3, {}, self.records)
        return path

    def close(self) -> None:
        self.writer.store.close()


def verify_as_stranger(
    records: Sequence[Record], earlier: Sequence[str] = (), key: NoteKey = KEY, starts: Offsets | None = None
) -> VerifyReport:
    """Verify a whole log with one public key, as `verify --log FILE --key KEY_FILE` does."""
    log = Log(TENANT, 3, dict(starts or {}), {}, StoredRecords(records))
    return build_verifier(Settings(), log, Trust([key], earlier)).run(log.records)
