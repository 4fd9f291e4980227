"""Everything in the log about one job: its events, the policy that judged it, and the signatures. Pure."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import PurePath
from typing import Any, Final

import msgspec

from sluicegate.processors.turn.control import Control, snapshot_terms
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import (
    Command,
    Decision,
    Event,
    Held,
    LoginAccepted,
    MemberEnrolled,
    SnapshotPublished,
    TimerRequest,
    VerdictAccepted,
)
from sluicegate.schemas.titles import Title, TitleReader
from sluicegate.streams.contract.engine import Position, Record, position_of
from sluicegate.streams.contract.topics import COMMANDS, COPIES, SNAPSHOTS, physical
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.scopes import job_scope
from sluicegate.streams.control.state import LOGINS, ControlState
from sluicegate.streams.keys.identity import (
    ISSUED_AT,
    KEY_ID,
    MEMBER_MARK,
    RECORD_ID,
    SIGNATURE,
    Ed25519Verifier,
    public_key,
    signed_message,
)
from sluicegate.streams.keys.members import signing_member

ABOUT_POLICY: Final = ("activate", "sign_off")
Keys = Mapping[str, str]
"""Key id to public key in base64."""


class Signature(msgspec.Struct, frozen=True):
    """A record's signature, the signed bytes, and the public key that verifies it.

    ``public_key`` is None if the signer shares a secret with the gate, or if no published policy has its key.
    """

    key_id: str
    message: bytes
    signature: bytes
    public_key: str | None


class Piece(msgspec.Struct, frozen=True):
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
    pieces: list[Piece]
    snapshots: dict[str, SnapshotPublished]
    title: Title | None = None
    is_title_edited: bool = False
    """Set by `with_title`."""

    def of(self, *kinds: str) -> list[Piece]:
        """The records of these event classes, in order, without the copies for workflow runs."""
        return [piece for piece in self.pieces if piece.kind in kinds and piece.record.topic not in COPIES]

    def page_of(self, signature: Signature) -> str | None:
        """The name of the enrolled page that made a signature in somebody's name; None if no page did."""
        wanted = ("web", signature.key_id.partition(MEMBER_MARK)[2])
        members = [piece.event for piece in self.pieces if isinstance(piece.event, MemberEnrolled)]
        return next((each.name for each in members if (each.role, each.member_id) == wanted), None)


def evidence_of(
    records: list[Record], codec: Codec, tenant: str, job_id: str, agent_id: str = "", trusted: Keys | None = None
) -> JobEvidence | None:
    """Collect the records about a job from a whole log, in order; None if there are none.

    ``trusted`` are public keys that are in no policy: those of operators and of the gate. Raises BadInput if several
    agents used the id and none is named.
    """
    found = dict(_about(records, codec, job_id, agent_id))
    agents = sorted({event.agent_id for _, event in found.values() if isinstance(event, Decision)})
    if agent_id:
        agents = [agent_id]
    if not found:
        return None
    if len(agents) > 1:
        raise BadInput(f"several agents have a job `{job_id}`; name one with --agent: {', '.join(agents)}")
    published = {
        event.digest: (record, event)
        for record in records
        if record.topic == SNAPSHOTS and isinstance(event := codec.decode_or_none(record.value), SnapshotPublished)
    }
    used = list(
        dict.fromkeys([digest for _, event in found.values() if (digest := getattr(event, "policy_digest", ""))])
    )
    judged = {digest: published[digest] for digest in used if digest in published}
    found |= {position_of(record): (record, event) for record, event in judged.values()}
    found |= dict(_commands(records, codec, job_id, {event.name for _, event in judged.values()}, found.values()))
    found |= dict(_logins(records, codec, tenant, trusted or {}, found.values()))
    members, enrolments = _members(records, codec, tenant, trusted or {}, found.values())
    found |= {position_of(record): (record, codec.decode(record.value)) for record in enrolments}
    keys = [dict(trusted or {}), members, *[keys_of(event) for _, event in (judged | published).values()]]
    pieces = [
        Piece(record, found[at][1], hashlib.sha256(record.value).hexdigest(), _signature(record, tenant, keys))
        for record in records
        if (at := position_of(record)) in found
    ]
    snapshots = {event.name: event for _, event in judged.values()}
    return JobEvidence(job_id, agents[0] if agents else "", pieces, snapshots)


def with_title(case: JobEvidence, reader: TitleReader) -> JobEvidence:
    """The evidence with the job's latest title, unless it has none or is erased. Raises Unavailable."""
    events = [piece.event for piece in case.pieces if isinstance(piece.event, (Decision, Held))]
    if not events or (last := events[-1]).title is None:
        return case
    first = next(event for event in events if event.submission_seq == last.submission_seq)
    is_edited = last.job_hash != first.job_hash
    return msgspec.structs.replace(case, title=reader.open([last.title])[0], is_title_edited=is_edited)


Found = Iterator[tuple[Position, tuple[Record, Event]]]


def _about(records: list[Record], codec: Codec, job_id: str, agent_id: str) -> Found:
    """Events about the job or its requests, the approval whose permit covers it, and its timers."""
    requests: set[str] = set()
    permits: set[str] = set()
    causes: set[Position] = set()
    whose = (None, "", agent_id)
    for record, event in _naming(records, codec, {job_id}):
        if isinstance(event, TimerRequest) and _is_set_for(event, {job_id}) and agent_id in ("", event.key):
            yield position_of(record), (record, event)
        if getattr(event, "job_id", None) != job_id or (agent_id and getattr(event, "agent_id", None) not in whose):
            continue
        requests.add(getattr(event, "request_id", None) or "")
        permits.add(getattr(event, "permit_id", None) or "")
        if cause := getattr(event, "cause", None):
            causes.add((cause.topic, cause.partition, cause.offset))
        yield position_of(record), (record, event)
    for record, event in _naming(records, codec, (requests | permits) - {""}):
        if isinstance(event, TimerRequest) and _is_set_for(event, requests - {""}):
            yield position_of(record), (record, event)
        request = getattr(event, "request_id", None)
        if request and (request in permits or (request in requests and not getattr(event, "job_id", None))):
            yield position_of(record), (record, event)
    for record in records:
        if record.topic.startswith("timer.fired.") and position_of(record) in causes:
            yield position_of(record), (record, codec.decode(record.value))


def _operators(trusted: Keys) -> dict[str, Ed25519Verifier]:
    return {key_id: public_key(key) for key_id, key in trusted.items() if key_id.startswith("operator/")}


def _logins(
    records: list[Record], codec: Codec, tenant: str, trusted: Keys, found: Iterable[tuple[Record, Event]]
) -> Found:
    """The logins at the OIDC provider by which the desk counted these verdicts: as reported, and as accepted."""
    verdicts = [event for _, event in found if isinstance(event, VerdictAccepted)]
    if not verdicts or not any(record.topic == LOGINS for record in records):
        return
    accepted = {
        event.seq: (record, event)
        for record in records
        if record.topic == "approval.events" and isinstance(event := codec.decode_or_none(record.value), LoginAccepted)
    }
    inputs = {position_of(record): record for record in records if record.topic == "approval.verdicts"}
    fold, state = ControlFold(codec, tenant, _operators(trusted), snapshot_terms), ControlState()
    for record in [each for topic in (SNAPSHOTS, COMMANDS) for each in records if each.topic == topic]:
        state = fold(state, record)
        for verdict in [verdict for verdict in verdicts if verdict.control_offset == state.offset]:
            logins = {accepted[seq][1].subject: accepted[seq][1] for seq in sorted(accepted) if seq < verdict.seq}
            accounts = Control(msgspec.structs.replace(state, logins=logins), tenant, None, {}).desk.accounts
            for person in accounts.keys() & {verdict.approver_id, verdict.acting_for or ""}:
                answer, login = accepted[logins[accounts[person].subject].seq]
                yield position_of(answer), (answer, login)
                if report := inputs.get((login.cause.topic, login.cause.partition, login.cause.offset)):
                    yield position_of(report), (report, codec.decode(report.value))


def _members(
    records: list[Record], codec: Codec, tenant: str, trusted: Keys, found: Iterable[tuple[Record, Event]]
) -> tuple[Keys, list[Record]]:
    """The keys of the enrolled hosts that signed these records, and their accepted enrolments and revocations."""
    signed = {dict(record.headers).get(KEY_ID, b"").decode("utf-8", "replace") for record, _ in found}
    ids = {key_id.partition(MEMBER_MARK)[2] for key_id in signed} - {""}
    fold, state, changes = ControlFold(codec, tenant, _operators(trusted)), ControlState(), []
    for record in records if ids else ():
        if record.topic == COMMANDS:
            before, state = state, fold(state, record)
            if any(before.members.get(each) != state.members.get(each) for each in ids):
                changes.append(record)
    members = {key_id: signing_member(state.members, key_id, at_ms=0) for key_id in signed}
    return {key_id: member.public_key for key_id, member in members.items() if member is not None}, changes


def _is_set_for(timer: TimerRequest, names: set[str]) -> bool:
    """Whether a timer belongs to one of these jobs or requests."""
    word, _, name = timer.timer_id.partition("/")
    return (name.rpartition("/")[0] if word == "lease" else name) in names


def _naming(records: list[Record], codec: Codec, words: set[str]) -> Iterator[tuple[Record, Event]]:
    """Events whose bytes contain one of the words. Avro writes text as it is, so only these must be decoded."""
    wanted = [word.encode() for word in words]
    for record in records:
        if any(word in record.value for word in wanted) and (event := codec.decode_or_none(record.value)) is not None:
            yield record, event


def _commands(
    records: list[Record], codec: Codec, job_id: str, snapshots: set[str], found: Iterable[tuple[Record, Event]]
) -> Found:
    """Commands that activated the job's policy, that opened the emergency access it used, or that name the job."""
    decisions = [event for _, event in found if isinstance(event, Decision)]
    reached = max((event.control_offset for event in decisions), default=-1)
    broken = {event.break_glass for event in decisions}
    scopes = {f"job:{job_id}", *(job_scope(event.agent_id, job_id) for event in decisions)}
    for record in records:
        event = codec.decode_or_none(record.value) if record.topic == COMMANDS else None
        if isinstance(event, Command) and (
            (event.kind in ABOUT_POLICY and event.policy_snapshot in snapshots and record.offset <= reached)
            or event.command_id in broken
            or event.scope in scopes
        ):
            yield position_of(record), (record, event)


def documents_of(snapshot: SnapshotPublished) -> dict[str, Any]:
    """The documents of a snapshot, by file name."""
    found: dict[str, Any] = json.loads(snapshot.documents)
    return found


def document_of(snapshot: SnapshotPublished, stem: str) -> dict[str, Any]:
    """The document with this file name, without its ending; empty if there is none."""
    named = [document for name, document in documents_of(snapshot).items() if PurePath(name).stem == stem]
    return named[0] if named and isinstance(named[0], dict) else {}


def keys_of(snapshot: SnapshotPublished) -> Keys:
    """The public keys in a snapshot, of people and agents."""
    people = document_of(snapshot, "reviewers").get("people") or []
    agents = document_of(snapshot, "agents").get("agents") or []
    found = {f"person/{each['id']}": each.get("public_key") for each in people}
    found |= {f"agent/{each['id']}": (each.get("key") or {}).get("public_key") for each in agents}
    return {key_id: key for key_id, key in found.items() if key}


def _signature(record: Record, tenant: str, known: list[Keys]) -> Signature | None:
    headers = dict(record.headers)
    if not {KEY_ID, ISSUED_AT, SIGNATURE, RECORD_ID} <= headers.keys():
        return None
    try:
        key_id, record_id, issued = headers[KEY_ID].decode(), headers[RECORD_ID].decode(), int(headers[ISSUED_AT])
    except ValueError:
        return None
    topic = physical(tenant, record.topic)
    message = signed_message(topic, key_id, record_id, issued, record.key, record.value)
    signature = headers[SIGNATURE]
    candidates = dict.fromkeys([keys[key_id] for keys in known if key_id in keys])
    holding = [key for key in candidates if public_key(key).verify(message, signature)]
    return Signature(key_id, message, signature, holding[0] if holding else None)
