"""Everything in the log about one job: its events, the policy that judged it, and the signatures. Pure."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import PurePath
from typing import Any, Final

import msgspec

from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import (
    Command,
    Decision,
    Event,
    Held,
    LoginAccepted,
    MemberEnrolled,
    PermitUsed,
    SnapshotPublished,
    TimerRequest,
    VerdictAccepted,
)
from sluicegate.schemas.titles import Title, TitleReader
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import COMMANDS, COPY_TOPICS, LOGINS, SNAPSHOTS, to_kafka_name
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.scopes import format_job_scope
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.identity import (
    ISSUED_AT,
    KEY_ID,
    MEMBER_SEPARATOR,
    RECORD_ID,
    SIGNATURE,
    Ed25519Verifier,
    build_signed_message,
    parse_public_key,
)
from sluicegate.streams.keys.members import find_signing_member

POLICY_COMMANDS: Final = ("activate", "sign_off")
PublicKeys = Mapping[str, str]
"""Key id to public key in base64."""


class Signature(msgspec.Struct, frozen=True):
    """A record's signature, the signed bytes, and the public key that verifies it.

    ``public_key`` is None if the signer shares a secret with the gate, or if no published policy has its key.
    """

    key_id: str
    message: bytes
    signature: bytes
    public_key: str | None


class EvidenceRecord(msgspec.Struct, frozen=True):
    """One record of the job, and the SHA-256 of its value in hex."""

    record: Record
    event: Event
    sha256: str
    signature: Signature | None

    @property
    def kind(self) -> str:
        """The event's class."""
        return type(self.event).__name__


class JobEvidence(msgspec.Struct, frozen=True):
    """The records about one job. ``snapshots`` are the ones that judged it, by name, in order."""

    job_id: str
    agent_id: str
    records: list[EvidenceRecord]
    snapshots: dict[str, SnapshotPublished]
    title: Title | None = None
    is_title_edited: bool = False
    """Set by `add_title`."""

    def of(self, *kinds: str) -> list[EvidenceRecord]:
        """Return the records of these event classes, in order, without the copies for workflow runs."""
        return [
            evidence_record
            for evidence_record in self.records
            if evidence_record.kind in kinds and evidence_record.record.topic not in COPY_TOPICS
        ]

    def find_signing_web_host(self, signature: Signature) -> str | None:
        """Return the name of the enrolled web UI that made a signature in somebody's name; None if no web UI did."""
        expected = ("web", signature.key_id.partition(MEMBER_SEPARATOR)[2])
        members = [
            evidence_record.event
            for evidence_record in self.records
            if isinstance(evidence_record.event, MemberEnrolled)
        ]
        return next((member.name for member in members if (member.role, member.member_id) == expected), None)


def collect_evidence(
    records: list[Record], codec: Codec, tenant: str, job_id: str, agent_id: str = "", trusted: PublicKeys | None = None
) -> JobEvidence | None:
    """Collect the records about a job from a whole log, in order; None if there are none.

    ``trusted`` are public keys that are in no policy: those of operators and of the gate. Raises BadInput if several
    agents used the id and none is named.
    """
    collected = dict(_find_job_events(records, codec, job_id, agent_id))
    agents = sorted({event.agent_id for _, event in collected.values() if isinstance(event, Decision)})
    if agent_id:
        agents = [agent_id]
    if not collected:
        return None
    if len(agents) > 1:
        raise BadInput(f"several agents have a job `{job_id}`; name one with --agent: {', '.join(agents)}")
    published = {
        event.digest: (record, event)
        for record in records
        if record.topic == SNAPSHOTS and isinstance(event := codec.decode_or_none(record.value), SnapshotPublished)
    }
    digests = list(
        dict.fromkeys([digest for _, event in collected.values() if (digest := getattr(event, "policy_digest", ""))])
    )
    applied = {digest: published[digest] for digest in digests if digest in published}
    collected |= {get_position(record): (record, event) for record, event in applied.values()}
    collected |= dict(
        _find_commands(records, codec, job_id, {event.name for _, event in applied.values()}, collected.values())
    )
    collected |= dict(_find_logins(records, codec, tenant, trusted or {}, collected.values()))
    members, enrolments = _find_members(records, codec, tenant, trusted or {}, collected.values())
    collected |= {get_position(record): (record, codec.decode(record.value)) for record in enrolments}
    keys = [dict(trusted or {}), members, *[extract_public_keys(event) for _, event in (applied | published).values()]]
    evidence_records = [
        EvidenceRecord(
            record,
            collected[position][1],
            hashlib.sha256(record.value).hexdigest(),
            _extract_signature(record, tenant, keys),
        )
        for record in records
        if (position := get_position(record)) in collected
    ]
    snapshots = {event.name: event for _, event in applied.values()}
    return JobEvidence(job_id, agents[0] if agents else "", evidence_records, snapshots)


def add_title(evidence: JobEvidence, reader: TitleReader) -> JobEvidence:
    """Return the evidence with the job's latest title, unless it has none or is erased. Raises Unavailable."""
    events = [
        evidence_record.event
        for evidence_record in evidence.records
        if isinstance(evidence_record.event, (Decision, Held))
    ]
    if not events or (last := events[-1]).title is None:
        return evidence
    first = next(event for event in events if event.submission_seq == last.submission_seq)
    is_edited = last.job_hash != first.job_hash
    return msgspec.structs.replace(evidence, title=reader.open([last.title])[0], is_title_edited=is_edited)


PositionedEvents = Iterator[tuple[Position, tuple[Record, Event]]]


def _find_job_events(records: list[Record], codec: Codec, job_id: str, agent_id: str) -> PositionedEvents:
    """Yield the events about the job or its requests, the approval whose permit covers it, and its timers."""
    requests: set[str] = set()
    permits: set[str] = set()
    causes: set[Position] = set()
    accepted_agents = (None, "", agent_id)
    for record, event in _find_mentions(records, codec, {job_id}):
        if isinstance(event, TimerRequest) and _is_set_for(event, {job_id}) and agent_id in ("", event.key):
            yield get_position(record), (record, event)
        if getattr(event, "job_id", None) != job_id or (
            agent_id and getattr(event, "agent_id", None) not in accepted_agents
        ):
            continue
        requests.add(getattr(event, "request_id", None) or "")
        permits.update(getattr(event, "permit_ids", ()))
        if cause := getattr(event, "cause", None):
            causes.add((cause.topic, cause.partition, cause.offset))
        yield get_position(record), (record, event)
    for record, event in _find_mentions(records, codec, (requests | permits) - {""}):
        if isinstance(event, TimerRequest) and _is_set_for(event, requests - {""}):
            yield get_position(record), (record, event)
        if getattr(event, "permit_id", None) in permits and not isinstance(event, PermitUsed):
            yield get_position(record), (record, event)
        request = getattr(event, "request_id", None)
        if request and (request in permits or (request in requests and not getattr(event, "job_id", None))):
            yield get_position(record), (record, event)
    for record in records:
        if record.topic.startswith("timer.fired.") and get_position(record) in causes:
            yield get_position(record), (record, codec.decode(record.value))


def _get_operator_keys(trusted: PublicKeys) -> dict[str, Ed25519Verifier]:
    return {key_id: parse_public_key(key) for key_id, key in trusted.items() if key_id.startswith("operator/")}


def _find_logins(
    records: list[Record], codec: Codec, tenant: str, trusted: PublicKeys, collected: Iterable[tuple[Record, Event]]
) -> PositionedEvents:
    """Yield the logins at the OIDC provider by which the desk counted these verdicts."""
    verdicts = [event for _, event in collected if isinstance(event, VerdictAccepted)]
    if not verdicts or not any(record.topic == LOGINS for record in records):
        return
    accepted = {
        event.seq: (record, event)
        for record in records
        if record.topic == "approval.events" and isinstance(event := codec.decode_or_none(record.value), LoginAccepted)
    }
    inputs = {get_position(record): record for record in records if record.topic == "approval.verdicts"}
    fold, state = ControlFold(codec, tenant, _get_operator_keys(trusted), load_snapshot_terms), ControlState()
    for record in [record for topic in (SNAPSHOTS, COMMANDS) for record in records if record.topic == topic]:
        state = fold(state, record)
        for verdict in [verdict for verdict in verdicts if verdict.control_offset == state.offset]:
            logins = {accepted[seq][1].subject: accepted[seq][1] for seq in sorted(accepted) if seq < verdict.seq}
            accounts = Control(msgspec.structs.replace(state, logins=logins), tenant, None, {}).desk.accounts
            for person in accounts.keys() & {verdict.approver_id, verdict.acting_for or ""}:
                answer, login = accepted[logins[accounts[person].subject].seq]
                yield get_position(answer), (answer, login)
                if report := inputs.get((login.cause.topic, login.cause.partition, login.cause.offset)):
                    yield get_position(report), (report, codec.decode(report.value))


def _find_members(
    records: list[Record], codec: Codec, tenant: str, trusted: PublicKeys, collected: Iterable[tuple[Record, Event]]
) -> tuple[PublicKeys, list[Record]]:
    """Return the keys of enrolled hosts that signed these records, and their accepted enrolments and revocations."""
    signer_ids = {dict(record.headers).get(KEY_ID, b"").decode("utf-8", "replace") for record, _ in collected}
    ids = {key_id.partition(MEMBER_SEPARATOR)[2] for key_id in signer_ids} - {""}
    fold, state, changes = ControlFold(codec, tenant, _get_operator_keys(trusted)), ControlState(), []
    for record in records if ids else ():
        if record.topic == COMMANDS:
            before, state = state, fold(state, record)
            if any(before.members.get(member_id) != state.members.get(member_id) for member_id in ids):
                changes.append(record)
    members = {key_id: find_signing_member(state.members, key_id, at_ms=0) for key_id in signer_ids}
    return {key_id: member.public_key for key_id, member in members.items() if member is not None}, changes


def _is_set_for(timer: TimerRequest, names: set[str]) -> bool:
    """Check whether a timer belongs to one of these jobs or requests."""
    kind, _, name = timer.timer_id.partition("/")
    return (name.rpartition("/")[0] if kind == "lease" else name) in names


def _find_mentions(records: list[Record], codec: Codec, ids: set[str]) -> Iterator[tuple[Record, Event]]:
    """Yield events whose bytes contain one of the ids. Avro stores text verbatim, so only these need decoding."""
    patterns = [text.encode() for text in ids]
    for record in records:
        if any(text in record.value for text in patterns) and (event := codec.decode_or_none(record.value)) is not None:
            yield record, event


def _find_commands(
    records: list[Record], codec: Codec, job_id: str, snapshots: set[str], collected: Iterable[tuple[Record, Event]]
) -> PositionedEvents:
    """Yield the commands that activated the job's policy, opened the emergency access it used, or name the job."""
    decisions = [event for _, event in collected if isinstance(event, Decision)]
    highest_offset = max((event.control_offset for event in decisions), default=-1)
    break_glass_ids = {event.break_glass for event in decisions}
    scopes = {f"job:{job_id}", *(format_job_scope(event.agent_id, job_id) for event in decisions)}
    for record in records:
        event = codec.decode_or_none(record.value) if record.topic == COMMANDS else None
        if isinstance(event, Command) and (
            (event.kind in POLICY_COMMANDS and event.policy_snapshot in snapshots and record.offset <= highest_offset)
            or event.command_id in break_glass_ids
            or event.scope in scopes
        ):
            yield get_position(record), (record, event)


def parse_snapshot_documents(snapshot: SnapshotPublished) -> dict[str, Any]:
    """Return the documents of a snapshot, by file name."""
    documents: dict[str, Any] = json.loads(snapshot.documents)
    return documents


def get_document(snapshot: SnapshotPublished, stem: str) -> dict[str, Any]:
    """Return the document with this file name, without its ending; empty if there is none."""
    matches = [document for name, document in parse_snapshot_documents(snapshot).items() if PurePath(name).stem == stem]
    return matches[0] if matches and isinstance(matches[0], dict) else {}


def extract_public_keys(snapshot: SnapshotPublished) -> PublicKeys:
    """Return the public keys in a snapshot, of people and agents."""
    people = get_document(snapshot, "reviewers").get("people") or []
    agents = get_document(snapshot, "agents").get("agents") or []
    keys = {f"person/{person['id']}": person.get("public_key") for person in people}
    keys |= {f"agent/{agent['id']}": (agent.get("key") or {}).get("public_key") for agent in agents}
    return {key_id: key for key_id, key in keys.items() if key}


def _extract_signature(record: Record, tenant: str, key_sets: list[PublicKeys]) -> Signature | None:
    headers = dict(record.headers)
    if not {KEY_ID, ISSUED_AT, SIGNATURE, RECORD_ID} <= headers.keys():
        return None
    try:
        key_id, record_id, issued = headers[KEY_ID].decode(), headers[RECORD_ID].decode(), int(headers[ISSUED_AT])
    except ValueError:
        return None
    topic = to_kafka_name(tenant, record.topic)
    message = build_signed_message(topic, key_id, record_id, issued, record.key, record.value)
    signature = headers[SIGNATURE]
    candidates = dict.fromkeys([keys[key_id] for keys in key_sets if key_id in keys])
    valid_keys = [key for key in candidates if parse_public_key(key).verify(message, signature)]
    return Signature(key_id, message, signature, valid_keys[0] if valid_keys else None)
