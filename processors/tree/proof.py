"""Build the proof of one job: a file that lets an outsider check the job without access to the log.

For example, the proof of a refund that one reviewer approved has the intent, the decision, the request, the signed
verdict, the grant and the result, and also the policy and the command that activated it. Each record comes with its
audit path (RFC 6962, section 2.1.1), so nobody can change or invent a record. The log's key also signs the file as a
whole, so nobody who forwards it can drop an inconvenient record.

This module selects the records. `processors/verify/proof.py` checks a proof, and docs/guides/proofs.md describes the
format.
"""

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
from sluicegate.processors.tree.store import Lookup
from sluicegate.processors.tree.writer import TreeWriter
from sluicegate.schemas import events as ev
from sluicegate.schemas.catalogue import load_schema
from sluicegate.schemas.codec import read_schema_id
from sluicegate.schemas.errors import BadInput, NoSuchJob, Unavailable
from sluicegate.schemas.ids import BY_POLICY, WORKFLOW
from sluicegate.schemas.model_sign_off import build_sign_off_request
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.snapshot_parts import Manifest, read_manifest
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import OUTPUTS, RESULTS
from sluicegate.streams.control.scopes import format_job_scope
from sluicegate.streams.keys.identity import KEY_ID, MEMBER_SEPARATOR
from sluicegate.streams.log.merkle import prove_inclusion
from sluicegate.streams.log.notes import open_checkpoint, sign_note
from sluicegate.text.safe_text import escape_line

E = TypeVar("E")
FORMAT: Final = "sluicegate.proof.v2"
RECORDS_MAX: Final = 1_000
"""The most records under one name. A job with more has no proof."""
MINOR_RECORDS_MAX: Final = 100
ACTIVATIONS_MAX: Final = 5
"""How many of the activations before a verdict go into a proof. A newer policy may have added the reviewer."""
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

    Attributes:
        keys: The tenant's public keys, as in `KeysListed`.
        schemas: The Avro schemas, by the schema ids that the records use.
        is_shortened: Whether minor records, such as refusals, were left out because there were too many.
        signature: The log key's signature over all fields except this one and ``payloads``.
        payloads: Decrypted payloads by job hash. They need no signature, because the job hash identifies them.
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
        """Return the text that ``signature`` signs: the format, and a hash of the canonical JSON (RFC 8785)."""
        document = msgspec.json.decode(msgspec.json.encode(self))
        signed_fields = {name: value for name, value in document.items() if name not in UNSIGNED_FIELDS}
        digest = hashlib.sha256(rfc8785.dumps(signed_fields)).digest()
        return f"{FORMAT}\n{base64.b64encode(digest).decode()}\n"

    def encode(self) -> bytes:
        """Return the content of the file."""
        return msgspec.json.format(msgspec.json.encode(self), indent=1) + b"\n"


def build_proof(writer: TreeWriter, job_id: str, agent_id: str = "", *, with_content: bool = False) -> Proof:
    """Build the proof of a job from the tree's last checkpoint. ``agent_id`` is needed if several agents used the id.

    ``with_content`` permits records whose payload or output is not encrypted. Raises NoSuchJob, BadInput, and
    Unavailable, also if a record is no longer kept.
    """
    if not writer.has_all_hashes:
        raise Unavailable("a projector has taken over the tree and is still loading its hashes; try again later")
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
        get_node = cache(store.get_node)  # The audit paths of one job share most of their nodes.
        records: list[ProvenRecord] = []
        schemas: dict[str, Any] = {}
        for record in sorted((record for record, _ in selection.found.values()), key=get_position):
            leaf = store.find_leaf(get_position(record)) or 0
            path = prove_inclusion(get_node, leaf, state.signed_size)
            proven = ProvenRecord(
                topic=record.topic,
                partition=record.partition,
                offset=record.offset,
                timestamp_ms=record.timestamp_ms,
                key=record.key,
                value=record.value,
                headers=list(record.headers),
                leaf=leaf,
                path=path,
            )
            records.append(proven)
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

    def _list_manifests(self) -> list[Manifest]:
        return [*filter(None, (read_manifest(event.documents) for event in self._list(ev.SnapshotPublished)))]

    def _find_first(self, name: str, count: int, *, minor: bool = False) -> list[Position]:
        return self._writer.find(Lookup(name, count, is_minor=minor))

    def _find_last(self, name: str, count: int, until: int) -> list[Position]:
        return self._writer.find(Lookup(name, count, is_last=True, until=until))

    def _find(self, name: str) -> list[Position]:
        """Return the positions of the records with this name. Raises BadInput if there are too many for a proof."""
        # Asking for one more than the limit shows whether the limit is exceeded.
        main = self._find_first(name, RECORDS_MAX + 1)
        minor = self._find_first(name, MINOR_RECORDS_MAX + 1, minor=True)
        if len(main) > RECORDS_MAX:
            raise BadInput(f"this job has more than {RECORDS_MAX} records; give the auditor a copy of the log instead")
        self.is_shortened |= len(minor) > MINOR_RECORDS_MAX
        return [*main, *minor[:MINOR_RECORDS_MAX]]

    def _add(self, positions: Iterable[Position]) -> None:
        """Add those of these records that the checkpoint covers."""
        new_positions = dict.fromkeys(position for position in positions if position not in self.found)
        wanted: list[Position] = []
        for position in new_positions:
            leaf = self._store.find_leaf(position)
            if leaf is not None and leaf < self._writer.state.signed_size:
                wanted.append(position)
        records = self._writer.access.get_records(wanted) if wanted else {}
        for position in wanted:
            if position not in records:
                place = "/".join(map(str, position))
                raise Unavailable(
                    f"the record at {place} is in the tree, but neither in Kafka nor in the archive; "
                    "run `sluicegate verify`"
                )
            event = self._writer.codec.decode_or_none(records[position].value)
            if event is not None:
                self.found[position] = records[position], event

    def add_job(self, job_id: str, agent_id: str) -> str:
        """Add what steps wrote about a job, and return its agent."""
        self._add(self._find(f"job/{job_id}"))
        agents = {event.agent_id for event in self._list(ev.SubmissionEvent)}
        probe_ids = {event.request_id for event in self._list(ev.RequestOpened) if event.is_probe}
        if not agents and not probe_ids:  # A job that was only ever refused has a proof, too.
            agents = {event.agent_id for event in self._list(ev.Refused) if event.authenticated}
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
        # Other agents may have used the same job id. Some events of the desk name only the request, not the agent.
        requests = {event.request_id for event in self._list(ev.RequestOpened) if event.agent_id == agent_id}
        self.found = {
            position: (record, event)
            for position, (record, event) in self.found.items()
            if getattr(event, "agent_id", None) == agent_id or getattr(event, "request_id", None) in requests
            if getattr(event, "request_id", None) not in probe_ids
        }
        return agent_id

    def add_context(self, job_id: str, agent_id: str) -> None:
        """Add the records that the job's events depend on: permits, commands, inputs, policies, logins and enrolments.

        The order matters, because each stage looks at the records that the earlier stages have added.
        """
        # While a request is open, its reviewers must not learn what a model in shadow mode has answered.
        ended = {event.request_id for event in self._list(ev.Resolved)}
        for opened in self._list(ev.RequestOpened):
            if opened.model_id is not None and opened.request_id in ended:
                self._add(self._find(f"model/{opened.request_id}"))
        decisions = self._list(ev.Decision)
        names = [f"approval/{permit_id}" for decision in decisions for permit_id in decision.permit_ids]
        names += [f"approval/{name}" for answer in self._list(ev.ModelAnswered) for name in answer.sign_off_ids]
        names += [f"command/{decision.break_glass}" for decision in decisions if decision.break_glass]
        names += [f"scope/job:{job_id}", f"scope/{format_job_scope(agent_id, job_id)}"]
        named_positions = [position for name in names for position in self._find(name)]
        self._add([*named_positions, *self._iter_causes()])
        self._add(self._iter_delegations())
        self._add([*self._iter_causes(), *self._iter_activations()])
        self._add(self._iter_policies())
        self._add_policy_parts(agent_id)
        self._add(self._iter_logins())
        self._add(self._iter_causes())
        self._add(self._iter_enrolments())

    def _iter_policies(self) -> Iterator[Position]:
        """Yield the snapshot of every policy that a record names, and the sign-offs of every activation."""
        digests = {getattr(event, "policy_digest", None) for _, event in self.found.values()}
        for digest in digests:
            yield from self._find_first(f"snapshot/{digest}", ACTIVATIONS_MAX)
        for command in self._list(ev.Command):
            if command.kind == "activate":
                yield from self._find(f"command/{command.command_id}")

    def _add_policy_parts(self, agent_id: str) -> None:
        """For each policy that is in parts, add its rules and the parts with the job's agent and the earlier agents.

        If a policy does not list the agent, only all of its parts can show that.
        """
        manifests = self._list_manifests()
        digests = {digest for manifest in manifests for digest in manifest.digests}
        positions = {digest: self._find_first(f"snapshot/{digest}", 1) for digest in digests}
        self._add(position for digest_positions in positions.values() for position in digest_positions)
        parts = [event for event in self._list(ev.SnapshotPublished) if event.digest in digests]
        needed = {manifest.rules for manifest in manifests}
        for name in {
            agent_id,
            *(one.agent_id for decision in self._list(ev.Decision) for one in decision.earlier_agents),
        }:
            # Parts are canonical JSON, and an id needs no escapes. A quotation of this text would have escaped quotes.
            with_agent = {part.digest for part in parts if f'"id":"{name}",' in part.documents}
            for manifest in manifests:
                if not name.startswith(WORKFLOW) or name in manifest.workflows:
                    needed |= with_agent.intersection(manifest.agents) or set(manifest.agents)
        for digest in digests - needed:
            for position in positions[digest]:
                self.found.pop(position, None)

    def _iter_enrolments(self) -> Iterator[Position]:
        """Yield the enrolment and the revocation of every enrolled host that has signed one of the records."""
        member_ids: set[str] = set()
        for record, _ in self.found.values():
            key_id = dict(record.headers).get(KEY_ID, b"").decode(errors="replace")
            _, _, member_id = key_id.partition(MEMBER_SEPARATOR)
            if member_id:
                member_ids.add(member_id)
        for member_id in member_ids:
            yield from self._find(f"member/{member_id}")

    def has_overruled_event(self) -> bool:
        """Return whether a step wrote one of the records between a thief's renewal of the keys and the owner's."""
        control_offsets = {event.control_offset for event in self._list(ev.Journal)}
        for number in range(1, len(self._writer.keys)):
            by_thief = self._find_first(f"renewal/{number}/other", 1)
            by_owner = self._find_first(f"renewal/{number}/own", 1)
            if not by_thief or not by_owner:
                continue
            _, _, stolen_at = by_thief[0]
            _, _, overruled_at = by_owner[0]
            if any(stolen_at <= offset < overruled_at for offset in control_offsets):
                return True
        return False

    def _iter_causes(self) -> Iterator[Position]:
        """Yield the input that caused each event.

        Raw outputs are left out because they have not been reviewed. Refused inputs are left out because they can
        contain anything. The input with which a model earned its sign-off is left out because it is about another job.
        """
        sign_off_ids = {event.request_id for event in self._list(ev.SignOffRequested)}
        for _, event in self.found.values():
            if isinstance(event, (ev.SignOffRequested, ev.RequestOpened)) and event.request_id in sign_off_ids:
                continue
            cause = getattr(event, "cause", None)
            if cause is not None and cause.topic != OUTPUTS and not isinstance(event, ev.Refused):
                yield cause.topic, cause.partition, cause.offset

    def _iter_delegations(self) -> Iterator[Position]:
        """For each verdict by a deputy, yield the last delegation to that deputy before the verdict."""
        for record, event in self.found.values():
            if isinstance(event, ev.VerdictAccepted) and event.acting_for is not None:
                yield from self._find_last(f"delegation/{event.acting_for}/{event.approver_id}", 1, record.offset)

    def _iter_activations(self) -> Iterator[Position]:
        """Yield the commands that activated the policies which are needed to check the events."""
        for decision in self._list(ev.Decision):
            yield from self._find_last(f"activation/{decision.policy_digest}", 1, decision.control_offset)
        for record, event in self.found.values():
            if isinstance(event, ev.Command) and event.kind == "break_glass":
                # The policy at that time limits how long emergency access may last.
                yield from self._find_last(ACTIVATIONS, 1, record.offset)
            elif isinstance(event, ev.RequestEscalated) and event.renamed:
                # The policies before and after the change show that the queue was renamed.
                yield from self._find_last(ACTIVATIONS, 2, event.control_offset)
            elif isinstance(event, ev.Resolved) and (event.by or "").startswith(BY_POLICY):
                # The policy at that time says who was on duty.
                yield from self._find_last(ACTIVATIONS, 1, event.control_offset)
            elif isinstance(event, (ev.DutyChanged, ev.PermitCommandAccepted, ev.RequestEscalated, ev.ModelAnswered)):
                # The policy at that time has the signer's key, and names the queue to which a request escalates.
                yield from self._find_last(ACTIVATIONS, 1, event.control_offset)
            elif isinstance(event, ev.CorrectionAccepted):
                yield from self._find_last(ACTIVATIONS, 1, event.control_offset)
            elif isinstance(event, (ev.Held, ev.Compared, ev.LookupAwaited)) and event.cause.topic == RESULTS:
                # The policy at that time says whether the job was safe to retry.
                yield from self._find_last(ACTIVATIONS, 1, event.control_offset)
        for verdict in self._list(ev.VerdictAccepted):
            yield from self._iter_verdict_activations(verdict)

    def _iter_verdict_activations(self, verdict: ev.VerdictAccepted) -> Iterator[Position]:
        """Yield the activation of the request's policy, and the last activations between that and the verdict."""
        all_requests = self._list(ev.ApprovalRequest)
        sign_offs = map(build_sign_off_request, self._list(ev.SignOffRequested))
        requests = [request for request in (*all_requests, *sign_offs) if request.request_id == verdict.request_id]
        if not requests:  # A second review has no request record of its own.
            requests = all_requests
        for request in requests:
            activations = self._find_last(f"activation/{request.policy_digest}", 1, verdict.control_offset)
            if not activations:
                continue
            request_activation = activations[0]
            yield request_activation
            latest = self._find_last(ACTIVATIONS, ACTIVATIONS_MAX, verdict.control_offset)
            yield from (position for position in latest if position >= request_activation)

    def _iter_logins(self) -> Iterator[Position]:
        """Yield the last OIDC login of everybody who gave a verdict or a permit, or for whom a deputy acted."""
        published = self._list(ev.SnapshotPublished)
        agent_parts = {digest for manifest in self._list_manifests() for digest in manifest.agents}
        policies = [
            compile_snapshot(event.digest, event.documents, ())
            for event in published
            if event.digest not in agent_parts and read_manifest(event.documents) is None
        ]
        for record, event in self.found.values():
            people: list[str | None] = []
            if isinstance(event, ev.VerdictAccepted):
                people = [event.approver_id, event.acting_for]
            elif isinstance(event, (ev.PermitCommandAccepted, ev.CorrectionAccepted)):
                people = [event.by]
            for person in filter(None, people):
                # A login is indexed under an id derived from the OIDC subject, which a policy may map to a name.
                person_ids = {person}
                for policy in policies:
                    reviewer = policy.get_reviewer(person)
                    if reviewer is not None and reviewer.subject:
                        person_ids.add(derive_person_id(reviewer.subject))
                for person_id in person_ids:
                    yield from self._find_last(f"login/{person_id}", 1, record.offset)
