"""The file that proves one job, and how its records are chosen. docs/proofs.md describes the format."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterable, Iterator
from functools import cache
from typing import Any, Final, TypeVar

import msgspec
import rfc8785

from sluicegate.policies.people.accounts import derive_person_id
from sluicegate.processors.base.control import compile_snapshot
from sluicegate.processors.tree.index import ACTIVATIONS
from sluicegate.processors.tree.writer import TreeWriter
from sluicegate.schemas import events as ev
from sluicegate.schemas.catalogue import load_schema
from sluicegate.schemas.codec import read_schema_id
from sluicegate.schemas.errors import BadInput, NoSuchJob, Unavailable
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import OUTPUTS, RESULTS
from sluicegate.streams.control.scopes import format_job_scope
from sluicegate.streams.keys.identity import KEY_ID, MEMBER_SEPARATOR
from sluicegate.streams.log.merkle import prove_inclusion
from sluicegate.streams.log.notes import open_checkpoint, sign_note
from sluicegate.text.safe_text import escape_line

E = TypeVar("E")
FORMAT: Final = "sluicegate.proof.v1"
RECORDS_MAX: Final = 1_000
"""The most records under one name. A job with more has no proof."""
MINOR_RECORDS_MAX: Final = 100
ACTIVATIONS_MAX: Final = 5
"""How many policies a proof has that were activated while a request was open; they may name its reviewers."""
UNSIGNED_FIELDS: Final = ("signature", "payloads")


class ProvenRecord(msgspec.Struct, forbid_unknown_fields=True):
    """A record, the index of its leaf, and its audit path."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes
    value: bytes
    headers: list[tuple[str, bytes]]
    leaf: int
    path: list[bytes]

    def to_record(self) -> Record:
        """Return the record without its proof."""
        return Record(
            self.topic, self.partition, self.offset, self.key, self.value, tuple(self.headers), self.timestamp_ms
        )


class OpenPayload(msgspec.Struct, forbid_unknown_fields=True):
    """A payload's exact text, and the salt of its job hash."""

    text: str
    salt: bytes


class Proof(msgspec.Struct, forbid_unknown_fields=True):
    """The records of one job, each with the proof that it is in the tree of ``checkpoint``.

    ``keys`` are as in `KeysListed`, and ``schemas`` by the ids in the records. With ``signature`` the log's key vouches
    for all of it, so that nobody on the way can leave a record out. ``payloads`` are by job hash, which binds them.
    """

    format: str
    job_id: str
    agent_id: str
    checkpoint: str
    keys: dict[str, str]
    schemas: dict[str, Any]
    records: list[ProvenRecord]
    is_shortened: bool
    signature: str = ""
    payloads: dict[str, OpenPayload] = {}

    def build_statement(self) -> str:
        """Return the text that ``signature`` signs."""
        fields = {
            name: value
            for name, value in msgspec.json.decode(msgspec.json.encode(self)).items()
            if name not in UNSIGNED_FIELDS
        }
        return f"{FORMAT}\n{base64.b64encode(hashlib.sha256(rfc8785.dumps(fields)).digest()).decode()}\n"

    def encode(self) -> bytes:
        """Return the content of the file."""
        return msgspec.json.format(msgspec.json.encode(self), indent=1) + b"\n"


def build_proof(writer: TreeWriter, job_id: str, agent_id: str = "", *, with_content: bool = False) -> Proof:
    """Build the proof of a job from the tree's last checkpoint. ``agent_id`` is needed if several agents used the id.

    ``with_content`` permits records whose payload or output is not encrypted. Raises NoSuchJob, BadInput, and
    Unavailable, also if a record is no longer kept.
    """
    store, state = writer.store, writer.state
    if state.checkpoint and open_checkpoint(state.checkpoint, writer.keys[-1:]) is None:
        raise BadInput(
            "this log ends before the keys were renewed, so no one key would check its proof; use a newer copy"
        )
    with store.reading():
        selection = _Selection(writer)
        agent_id = selection.add_job(job_id, agent_id)
        selection.add_context(job_id, agent_id)
        if selection.has_overruled_event():
            raise BadInput(
                "this job, or what allowed it, was decided under keys that `keys renew --overrule` has overruled, "
                "so it has no proof; `sluicegate audit job ID` shows its records"
            )
        if not with_content and any(has_plain_content(event) for _, event in selection.found.values()):
            raise BadInput(
                "this job is not encrypted, so its proof would show payload and output; "
                "only `sluicegate audit job ID --proof FILE --payload` makes it"
            )
        get_node, records, schemas = cache(store.get_node), [], {}
        for record in sorted((record for record, _ in selection.found.values()), key=get_position):
            leaf = store.find_leaf(get_position(record)) or 0
            path = prove_inclusion(get_node, leaf, state.signed_size)
            fields = {
                name: getattr(record, name) for name in ("topic", "partition", "offset", "timestamp_ms", "key", "value")
            }
            records.append(ProvenRecord(**fields, headers=list(record.headers), leaf=leaf, path=path))
            schemas[str(read_schema_id(record.value))] = load_schema(writer.codec.get_version(record.value))
    proof = Proof(
        FORMAT, job_id, agent_id, state.checkpoint, writer.public_keys, schemas, records, selection.is_shortened
    )
    proof.signature = sign_note(proof.build_statement(), writer.keys[-1], writer.signer)
    return proof


def has_plain_content(event: ev.Event) -> bool:
    """Return whether an event holds a payload or output that is not encrypted."""
    return any(isinstance(value, ev.Sealed) and value.algorithm == NONE for value in msgspec.structs.astuple(event))


class _Selection:
    """The records of one proof, while they are collected."""

    def __init__(self, writer: TreeWriter) -> None:
        self._writer, self._store = writer, writer.store
        self.found: dict[Position, tuple[Record, ev.Event]] = {}
        self.is_shortened = False

    def _list(self, cls: type[E]) -> list[E]:
        return [event for _, event in self.found.values() if isinstance(event, cls)]

    def _find(self, name: str, since: int = 0) -> list[Position]:
        main = self._store.find_first(name, RECORDS_MAX + 1, since=since)
        minor = self._store.find_first(name, MINOR_RECORDS_MAX + 1, minor=True, since=since)
        if len(main) > RECORDS_MAX:
            raise BadInput(f"this job has more than {RECORDS_MAX} records; give the auditor a copy of the log instead")
        self.is_shortened |= len(minor) > MINOR_RECORDS_MAX
        return [*main, *minor[:MINOR_RECORDS_MAX]]

    def _add(self, positions: Iterable[Position]) -> None:
        """Add those of these records that the checkpoint covers."""
        leaves = {position: self._store.find_leaf(position) for position in positions if position not in self.found}
        wanted = [at for at, leaf in leaves.items() if leaf is not None and leaf < self._writer.state.signed_size]
        records = self._writer.access.get_records(wanted) if wanted else {}
        for position in wanted:
            if position not in records:
                place = "/".join(map(str, position))
                raise Unavailable(
                    f"the record at {place} is in the tree, but neither in Kafka nor in the archive; "
                    "run `sluicegate verify`"
                )
            if (event := self._writer.codec.decode_or_none(records[position].value)) is not None:
                self.found[position] = records[position], event

    def add_job(self, job_id: str, agent_id: str) -> str:
        """Add what steps wrote about a job, and return its agent."""
        self._add(self._find(f"job/{job_id}"))
        agents = {event.agent_id for event in self._list(ev.SubmissionEvent)} or {
            event.agent_id for event in self._list(ev.Refused) if event.authenticated
        }
        if not agent_id and len(agents) > 1:
            names = escape_line(", ".join(sorted(agents)))
            raise BadInput(f"several agents have a job `{escape_line(job_id)}`; name one with --agent: {names}")
        agent_id = agent_id or min(agents, default="")
        if agent_id not in agents:
            whose = f" of `{escape_line(agent_id)}`" if agent_id else ""
            raise NoSuchJob(
                f"the signed log has no job `{escape_line(job_id)}`{whose}; of a workflow run, "
                "each step's job has a proof"
            )
        requests = {event.request_id for event in self._list(ev.RequestOpened) if event.agent_id == agent_id}
        self.found = {
            position: (record, event)
            for position, (record, event) in self.found.items()
            if getattr(event, "agent_id", None) == agent_id or getattr(event, "request_id", None) in requests
        }
        return agent_id

    def add_context(self, job_id: str, agent_id: str) -> None:
        """Add what the job's events rest on: permits, commands, inputs, policies, logins and enrolments."""
        decisions = self._list(ev.Decision)
        names = [
            *(f"approval/{permit_id}" for decision in decisions for permit_id in decision.permit_ids),
            *(f"command/{decision.break_glass}" for decision in decisions if decision.break_glass),
            *(f"scope/{scope}" for scope in (f"job:{job_id}", format_job_scope(agent_id, job_id))),
        ]
        self._add([*(position for name in names for position in self._find(name)), *self._iter_causes()])
        self._add(self._iter_delegations())
        self._add([*self._iter_causes(), *self._iter_activations()])
        digests = {getattr(event, "policy_digest", None) for _, event in self.found.values()}
        activations = [command for command in self._list(ev.Command) if command.kind == "activate"]
        self._add(
            [
                *(
                    position
                    for digest in digests
                    for position in self._store.find_first(f"snapshot/{digest}", ACTIVATIONS_MAX)
                ),
                *(position for command in activations for position in self._find(f"command/{command.command_id}")),
            ]
        )
        self._add(self._iter_logins())
        self._add(self._iter_causes())
        signers = {dict(record.headers).get(KEY_ID, b"").decode(errors="replace") for record, _ in self.found.values()}
        member_ids = {key_id.partition(MEMBER_SEPARATOR)[2] for key_id in signers} - {""}
        self._add(position for member_id in member_ids for position in self._find(f"member/{member_id}"))

    def has_overruled_event(self) -> bool:
        """Return whether a step wrote one of the records between a thief's renewal of the keys and the owner's."""
        offsets = {event.control_offset for event in self._list(ev.Journal)}
        for number in range(1, len(self._writer.keys)):
            other, own = (self._store.find_first(f"renewal/{number}/{whose}", 1) for whose in ("other", "own"))
            if other and own and any(other[0][2] <= offset < own[0][2] for offset in offsets):
                return True
        return False

    def _iter_causes(self) -> Iterator[Position]:
        """A raw output never leaves, and what was refused may be anything."""
        for _, event in self.found.values():
            cause = getattr(event, "cause", None)
            if cause is not None and cause.topic != OUTPUTS and not isinstance(event, ev.Refused):
                yield cause.topic, cause.partition, cause.offset

    def _iter_delegations(self) -> Iterator[Position]:
        for record, event in self.found.values():
            if isinstance(event, ev.VerdictAccepted) and event.acting_for is not None:
                yield from self._store.find_last(f"delegation/{event.acting_for}/{event.approver_id}", 1, record.offset)

    def _iter_activations(self) -> Iterator[Position]:
        for decision in self._list(ev.Decision):
            yield from self._store.find_last(f"activation/{decision.policy_digest}", 1, decision.control_offset)
        for record, event in self.found.values():
            if isinstance(event, ev.Command) and event.kind == "break_glass":  # for how long it could be opened then
                yield from self._store.find_last(ACTIVATIONS, 1, record.offset)
            elif isinstance(event, (ev.DutyChanged, ev.PermitCommandAccepted, ev.RequestEscalated)):
                # For the signer's key then, and for the queue above.
                yield from self._store.find_last(ACTIVATIONS, 1, event.control_offset)
            elif isinstance(event, (ev.Held, ev.Compared)) and event.cause.topic == RESULTS:
                yield from self._store.find_last(ACTIVATIONS, 1, event.control_offset)  # whether a retry was safe
        for verdict in self._list(ev.VerdictAccepted):
            requests = self._list(ev.ApprovalRequest)  # a second review has none of its own
            for request in [one for one in requests if one.request_id == verdict.request_id] or requests:
                own = self._store.find_last(f"activation/{request.policy_digest}", 1, verdict.control_offset)
                latest = self._store.find_last(ACTIVATIONS, ACTIVATIONS_MAX, verdict.control_offset)
                yield from (position for position in (*own, *latest) if own and position >= own[0])

    def _iter_logins(self) -> Iterator[Position]:
        """Yield the last login at the OIDC provider of all who gave a verdict or a permit, or were stood in for."""
        policies = [compile_snapshot(event.digest, event.documents) for event in self._list(ev.SnapshotPublished)]
        for record, event in self.found.values():
            people = (event.approver_id, event.acting_for) if isinstance(event, ev.VerdictAccepted) else ()
            people = (event.by, None) if isinstance(event, ev.PermitCommandAccepted) else people
            for person in filter(None, people):
                entries = filter(None, (policy.get_reviewer(person) for policy in policies))
                ids = {person, *(derive_person_id(entry.subject) for entry in entries if entry.subject)}
                for name in ids:
                    yield from self._store.find_last(f"login/{name}", 1, record.offset)
