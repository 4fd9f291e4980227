"""Compute the control state by applying the records of `control.commands` and `policy.snapshots` in order. Pure.

Every process reads the same records in the same order, and so gets the same state. For example:

    `pause agent:helper`, signed by an operator    accepted; `pauses` now has `agent:helper`
    the same record again                          refused as `repeated`
    `resume agent:helper`, signed by a stranger    refused as `unknown_key`

A command counts only if it is signed by an operator from the local file of trusted keys, is not too old, and has a new
id. Emergency access and sign-offs are signed by a person of the active policy instead. A refused command is reported in
`last_result`, from which the gate writes its acknowledgement. Policy snapshots are checked in the same way, with their
digests as ids. `web_commands.py` says what enrolled web UIs may write.

Workers do not read policies, so they leave out ``get_terms`` and know no active snapshot. They still get the same
pauses, stops, revocations and shortest lease, because these do not depend on a policy.
"""

from __future__ import annotations

import base64
import hashlib
import math
import re
import zlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import msgspec

from sluicegate.files.names import ID, NAME
from sluicegate.schemas.codec import MAGIC, Codec, from_json
from sluicegate.schemas.errors import BadInput, InvariantBroken
from sluicegate.schemas.events import (
    Command,
    KeysRenewed,
    LoginAccepted,
    MemberEnrolled,
    MemberRevoked,
    SnapshotPublished,
    TokenChanged,
)
from sluicegate.schemas.ids import TOKEN_ID_CHARS
from sluicegate.schemas.snapshot_parts import SNAPSHOT_DIGITS, read_manifest
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.log_format import (
    check_tenant_format,
)
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import LOGINS, SNAPSHOTS, to_kafka_name
from sluicegate.streams.control import epochs as control_epochs
from sluicegate.streams.control import recent_ids
from sluicegate.streams.control.logins import with_login
from sluicegate.streams.control.members import LOSS_REPORTERS, ROOT_OPERATOR, apply_member_event, can_issue_command
from sluicegate.streams.control.scopes import (
    BREAK_GLASS_MAX,
    EVERYTHING,
    BreakGlass,
    Loss,
    Revocation,
    Stop,
    add_stop,
    compact_revocations,
    find_erase_scope_fault,
    find_scope_fault,
    hash_job_scope,
    prune_stops,
)
from sluicegate.streams.control.state import (
    IGNORE_UNKNOWN,
    TOKENS_MAX,
    ControlState,
    FoldResult,
    LevelOverride,
    Proposal,
    Snapshot,
    SnapshotEntry,
    TokenTerms,
    build_level_key,
)
from sluicegate.streams.control.terms import (
    PROPOSAL_MS_MAX,
    Person,
    SnapshotTerms,
    find_break_glass_fault,
    find_lead_level_fault,
    find_sign_off_fault,
    find_unmet_sign_offs,
    list_required_sign_offs,
)
from sluicegate.streams.control.web_commands import (
    PAUSE_COMMANDS,
    WEB_PRINCIPAL,
    find_pausing_members,
    find_pausing_web_hosts,
)
from sluicegate.streams.keys.identity import (
    KEY_ID,
    Ed25519Verifier,
    Verifier,
    VerifierLookup,
    check_signature,
    verify_record,
)
from sluicegate.streams.keys.members import build_key_lookup
from sluicegate.streams.keys.renewals import build_former_id, list_keys_ever, select_keys

OVERSIGHT_PREFIX: Final = "oversight/"
"""Prefix of the key id of oversight; see `can_issue_command` for what it may do."""
PERSON_COMMANDS: Final = ("break_glass", "sign_off")
"""Commands that a person signs; operators sign all others."""
AWAITING_SIGN_OFF: Final = "awaiting_sign_off"
"""The code of an accepted activation that still needs a sign-off."""
LEVEL_MAX: Final = 99
"""The highest autonomy level."""
LEVELS_MAX: Final = 100_000
"""Maximum number of agents whose level operators set."""
ACTIVATED_MAX: Final = 100
"""Number of earlier activations that are remembered; older snapshots can be published again."""
ID_CHARS_MAX: Final = 1_000
"""How much of a command id a gate echoes. A writer could otherwise make the acknowledgement too large for Kafka."""
RESUMED_AGENTS_MAX: Final = 1_000


class ControlFold:
    """Computes the next control state from a record; ``operators`` maps key ids to the keys that may give commands.

    ``get_terms`` gives the rules of a snapshot about control, or None if the snapshot is not usable. Processes that do
    not decide leave it out; they ignore activations, sign-offs and emergency access. ``desks`` are the keys that sign
    `approval.logins`. ``read_documents`` reads the documents that the state has released again, by digest.
    """

    def __init__(
        self,
        codec: Codec,
        tenant: str,
        operators: Mapping[str, Ed25519Verifier],
        get_terms: Callable[[Snapshot], SnapshotTerms | None] | None = None,
        desks: Mapping[str, Ed25519Verifier] | None = None,
        read_documents: Callable[[Sequence[SnapshotEntry]], Mapping[str, str]] | None = None,
    ) -> None:
        self._codec = codec
        self._tenant = tenant
        self._operators = operators
        self._get_terms = get_terms
        self._desk_keys = desks or {}
        self._read_documents = read_documents

    def __call__(self, state: ControlState, record: Record) -> ControlState:
        """Return the next state. A bad record is refused; `last_result` or `last_snapshot` says why.

        Raises BadInput for another log format.
        """
        if record.topic == SNAPSHOTS:
            if record.offset == 0 and self._is_operator_signed(state, record):
                check_tenant_format(self._tenant, record)
                if self._codec.decode_or_none(record.value) is None:  # then every record would become a dead letter
                    raise BadInput(
                        f"the log of tenant `{self._tenant}` was written with other schema ids; set `registry_url` as "
                        "it was then, or restore the registry from its backup"
                    )
            return self._apply_snapshot(state, record)
        if record.topic == LOGINS:
            return self._apply_login(state, record)
        return self._apply_record(_advance_time(state, record), record)

    def _build_command_keys(self, state: ControlState, record: Record, *roles: str) -> VerifierLookup:
        """Return a lookup of the keys that may sign this command: those of operators, oversight and ``roles``."""
        # Renewals are in the same topic as commands, so the order of the records says which keys apply, not the time.
        operators = select_keys(self._operators, len(state.renewals_ms))
        return build_key_lookup(operators, state.members, record.timestamp_ms, "operator", "oversight", *roles)

    def _apply_snapshot(self, state: ControlState, record: Record) -> ControlState:
        event = self._codec.decode_or_none(record.value)
        if not isinstance(event, SnapshotPublished):
            return msgspec.structs.replace(state, last_snapshot=FoldResult("", False, "malformed"))
        # A key from before a renewal counts, too, because snapshots and renewals are in topics with no common order.
        # This is safe, because a snapshot has no effect until a command activates it.
        codes = [
            _check_signer(self._tenant, record, event.publisher, keys.get) for keys in list_keys_ever(self._operators)
        ]
        code = None if None in codes else codes[0]
        if code is None and event.publisher.startswith(OVERSIGHT_PREFIX):
            code = "wrong_signer"
        if code is None and record.key != event.digest.encode():
            code = "misrouted"
        if code is None and not _has_valid_digest(event):
            code = "bad_digest"
        if code is None and state.find_snapshot(event.digest, event.name) is not None:
            code = "repeated"
        result = FoldResult(event.digest[:ID_CHARS_MAX], code is None, code)
        if code is not None:
            return msgspec.structs.replace(state, last_snapshot=result)
        entry = SnapshotEntry(event.name, event.digest, record.offset, record.timestamp_ms, event.documents)
        key = event.digest if event.digest not in state.snapshots else f"{event.digest} {event.name}"
        return msgspec.structs.replace(state, snapshots={**state.snapshots, key: entry}, last_snapshot=result)

    def _apply_record(self, state: ControlState, record: Record) -> ControlState:
        event = self._codec.decode_or_none(record.value, state.logic_version)
        if isinstance(event, KeysRenewed):
            return self._apply_renewal(state, record, event)
        if isinstance(event, TokenChanged):
            return self._apply_token(state, record, event)
        if isinstance(event, MemberEnrolled | MemberRevoked):
            return self._apply_membership(state, record, event)
        if event is None and self._is_operator_signed(state, record):
            state = msgspec.structs.replace(state, unknown_at=record.offset)
        if not isinstance(event, Command):
            return _refuse(state, "", "malformed")
        return self._apply_command(state, record, event)

    def _is_operator_signed(self, state: ControlState, record: Record) -> bool:
        """Check that a record looks like an event and that an operator signed it.

        An unreadable record stops a process only if this is true. Otherwise one forged record could stop all processes.
        """
        by = dict(record.headers).get(KEY_ID, b"").decode(errors="replace")
        is_plausible = record.value.startswith(bytes([MAGIC])) and by.startswith("operator/")
        return is_plausible and _check_signer(self._tenant, record, by, self._build_command_keys(state, record)) is None

    def _apply_command(self, state: ControlState, record: Record, event: Command) -> ControlState:
        terms = self._get_active_terms(state)
        code = self._validate_command(state, record, event, terms)
        if code is not None:
            return _refuse(state, event.command_id, code)
        # The id counts as used even if the command is refused later. Workers cannot know whether it is accepted, and
        # must agree with the other processes about which later command is a duplicate.
        state = msgspec.structs.replace(
            state, recent_command_ids=recent_ids.add(state.recent_command_ids, _build_dedup_key(event), state.at_ms)
        )
        if event.kind == "activate":
            return self._activate(state, record, event, terms)
        if event.kind in PERSON_COMMANDS:
            person = None if terms is None else terms.persons.get(event.by)
            if terms is None or person is None:
                return _refuse(state, event.command_id, "unknown_key")
            if event.kind == "break_glass":
                return _apply_break_glass(state, record, event, terms, person)
            return self._sign_off(state, event, terms, person)
        if event.kind in control_epochs.EPOCH_COMMANDS:
            new_epochs = control_epochs.apply_epoch_command(
                state.epochs, event, dict(record.headers)[KEY_ID].decode(), record.timestamp_ms
            )
            if isinstance(new_epochs, str):
                return _refuse(state, event.command_id, new_epochs)
            return _accept(state, event.command_id, epochs=new_epochs)
        if event.kind == "upgrade":
            return _upgrade(state, event)
        if event.kind == "records_lost":
            return _apply_loss(state, record, event)
        return _apply_scoped_command(state, record, event)

    def _apply_membership(
        self, state: ControlState, record: Record, event: MemberEnrolled | MemberRevoked
    ) -> ControlState:
        code = _check_signer(self._tenant, record, event.by, self._build_command_keys(state, record))
        if code is not None:
            return _refuse(state, event.command_id, code)
        members = apply_member_event(state, event, record.timestamp_ms)
        if isinstance(members, str):
            return _refuse(state, event.command_id, members)
        return _accept(state, event.command_id, members=members)

    def _apply_renewal(self, state: ControlState, record: Record, event: KeysRenewed) -> ControlState:
        """Switch to the tenant's next keys, and revoke all enrolled hosts.

        The new operator key must match the local file of trusted keys. A thief of the former keys therefore cannot use
        a renewal to install keys of their own.
        """
        number = len(state.renewals_ms) + 1
        code = check_renewal_signer(self._tenant, record, event, select_keys(self._operators, number - 1).get)
        if code is not None or event.number != number:
            return _refuse(state, event.command_id, code or "repeated")
        if build_former_id(ROOT_OPERATOR, number) not in self._operators:
            return _refuse(msgspec.structs.replace(state, has_newer_keys=True), event.command_id, "unknown_key")
        if base64.b64encode(select_keys(self._operators, number)[ROOT_OPERATOR].public).decode() != event.operator_key:
            return _refuse(state, event.command_id, "unknown_key")
        members = {
            member_id: msgspec.structs.replace(member, revoked_at_ms=member.revoked_at_ms or record.timestamp_ms)
            for member_id, member in state.members.items()
        }
        renewals_ms = (*state.renewals_ms, record.timestamp_ms)
        return _accept(state, event.command_id, renewals_ms=renewals_ms, members=members, proposed=None)

    def _apply_login(self, state: ControlState, record: Record) -> ControlState:
        """Apply a login that the desk has accepted. Its age does not matter: a desk that was down writes it late."""
        event = self._codec.decode_or_none(record.value)
        keys = build_key_lookup(
            self._desk_keys, state.members, record.timestamp_ms, "desk", renewals_ms=state.renewals_ms
        )
        checked = check_signature(record.headers, to_kafka_name(self._tenant, LOGINS), record.key, record.value, keys)
        if not isinstance(event, LoginAccepted) or checked.principal is None or checked.principal.kind != "desk":
            return state
        return msgspec.structs.replace(state, logins=with_login(state.logins, event, record.timestamp_ms))

    def _apply_token(self, state: ControlState, record: Record, event: TokenChanged) -> ControlState:
        """Add a token for the agent API, and remove those of the agent's tokens that the event ends."""
        kind, _, agent_id = event.scope.partition(":")
        own = [digest for digest, agent in state.tokens.items() if agent == agent_id]
        ended = [
            digest
            for digest in own
            if (not event.keeps_others and event.user in (None, state.token_terms[digest].user))
            or digest[:TOKEN_ID_CHARS] == event.revokes
            or state.token_terms[digest].has_expired(record.timestamp_ms)
        ]
        tokens, terms = dict(state.tokens), dict(state.token_terms)
        for digest in ended:
            del tokens[digest], terms[digest]
        has_bad_user = event.user is not None and not re.fullmatch(ID, event.user)
        faults = {
            "wrong_signer": not can_issue_command(record, event),
            "repeated": is_duplicate_command(state, event),
            "misrouted": record.key != event.scope.encode(),
            "bad_scope": kind != "agent" or not re.fullmatch(NAME, agent_id) or has_bad_user,
            "token_used": event.token_sha256 in tokens,
            "too_many_tokens": event.token_sha256 is not None and len(own) - len(ended) >= TOKENS_MAX,
        }
        code = _check_signer(self._tenant, record, event.by, self._build_command_keys(state, record))
        if code is None:
            code = next((name for name, applies in faults.items() if applies), None)
        if code is not None:
            return _refuse(state, event.command_id, code)
        if event.token_sha256 is not None:
            tokens[event.token_sha256] = agent_id
            terms[event.token_sha256] = TokenTerms(event.by, record.timestamp_ms, event.expires_at_ms, event.user)
        return _accept(
            state,
            event.command_id,
            tokens=tokens,
            token_terms=terms,
            first_token_at_ms=state.first_token_at_ms or record.timestamp_ms,
            recent_command_ids=recent_ids.add(state.recent_command_ids, _build_dedup_key(event), state.at_ms),
        )

    def _validate_command(
        self, state: ControlState, record: Record, event: Command, terms: SnapshotTerms | None
    ) -> str | None:
        """Check a command's signature, id and scope. Return the refusal code, or None if the command passes."""

        def find_verifier(key_id: str) -> Verifier | None:
            person = None if terms is None else terms.persons.get(key_id)
            roles = LOSS_REPORTERS if event.kind == "records_lost" else ()
            return self._build_command_keys(state, record, *roles)(key_id) if person is None else person.verifier

        web_keys = build_key_lookup({}, find_pausing_members(state), record.timestamp_ms, "web")
        is_by_person = event.by.startswith("person/")
        # A person can give pause commands only through an enrolled web UI, which signs in the person's name.
        is_pause_by_person = event.kind in PAUSE_COMMANDS and is_by_person
        via_web = is_pause_by_person and _check_signer(self._tenant, record, event.by, web_keys) is None
        code = None if via_web else _check_signer(self._tenant, record, event.by, find_verifier)
        if code is not None:
            return code
        if is_duplicate_command(state, event):
            return "repeated"
        if record.key != event.scope.encode():
            return "misrouted"
        find_fault = find_erase_scope_fault if event.kind == "erase" else find_scope_fault
        if find_fault(event.scope) is not None or (event.kind == "records_lost" and event.scope != EVERYTHING):
            return "bad_scope"
        if not can_issue_command(record, event):
            return "wrong_signer"
        if event.kind == "set_level" and is_by_person:
            return find_lead_level_fault(event, terms)
        needs_person = event.kind in PERSON_COMMANDS
        if not via_web and is_by_person != needs_person:
            return "wrong_signer"
        return None

    def get_terms(self, snapshot: Snapshot) -> SnapshotTerms | None:
        """Return a snapshot's control rules; None if it is unusable or this process does not read policies."""
        return None if self._get_terms is None else self._get_terms(snapshot)

    def _get_active_terms(self, state: ControlState) -> SnapshotTerms | None:
        return None if state.active is None else self.get_terms(state.active)

    def load(self, state: ControlState, entry: SnapshotEntry, until_ms: float = math.inf) -> Snapshot | None:
        """Return a published snapshot with its parts; None unless all of its records were appended by ``until_ms``.

        Raises InvariantBroken if documents were released and cannot be read again.
        """
        if entry.appended_at_ms > until_ms:
            return None
        snapshot = entry.with_documents(self._collect_documents([entry])[entry.digest])
        manifest = read_manifest(snapshot.documents)
        if manifest is None:
            return snapshot
        parts = [part for part in map(state.find_part, manifest.digests) if part and part.appended_at_ms <= until_ms]
        if len(parts) < len(manifest.digests):
            return None
        if self._get_terms is None:
            parts = parts[:1]  # a process that does not decide needs no agents
        in_memory = {} if state.active is None else state.active.index_parts()
        texts = {**in_memory, **self._collect_documents([part for part in parts if part.digest not in in_memory])}
        return msgspec.structs.replace(snapshot, parts=tuple(map(texts.get, manifest.digests)))

    def _collect_documents(self, entries: Sequence[SnapshotEntry]) -> dict[str, str]:
        documents = {entry.digest: entry.documents for entry in entries if entry.documents is not None}
        released = [entry for entry in entries if entry.documents is None]
        if not released:
            return documents
        if self._read_documents is None:
            name = released[0].name
            raise InvariantBroken(f"the documents of policy `{name}` were released, and cannot be read again")
        return {**documents, **self._read_documents(released)}

    def _activate(
        self, state: ControlState, record: Record, event: Command, active: SnapshotTerms | None
    ) -> ControlState:
        """Activate a published policy, or store the activation as a proposal if people must sign it off first.

        The shortest lease and the web UIs that may pause are updated even if the activation is then refused. Workers
        cannot tell whether it is refused, and must reach the same values as all other processes.
        """
        try:
            settings = from_json(event.settings, StepSettings)
        except msgspec.MsgspecError:
            settings = None
        if settings is not None:
            lease_sec = max(1, min(settings.attempt_lease_sec, state.shortest_lease_sec or settings.attempt_lease_sec))
            state = msgspec.structs.replace(state, shortest_lease_sec=lease_sec)
        entry = state.find_snapshot(event.policy_digest or "", event.policy_snapshot or "")
        # Only earlier snapshots count, so all processes agree, whichever of the two topics they read first.
        snapshot = None if entry is None else self.load(state, entry, record.timestamp_ms)
        if snapshot is None:
            return _refuse(state, event.command_id, "unknown_snapshot")
        state = msgspec.structs.replace(state, pausing_web_hosts=find_pausing_web_hosts(snapshot))
        if self._get_terms is None:
            return _refuse(state, event.command_id, "not_judged_here")
        is_too_early = not snapshot.parts and read_manifest(snapshot.documents) is not None
        terms = None if is_too_early else self.get_terms(snapshot)
        if terms is None or terms.snapshot_name not in (None, snapshot.name):
            return _refuse(state, event.command_id, "unusable_snapshot")
        if settings is None:
            return _refuse(state, event.command_id, "bad_settings")
        if state.active is not None and settings.developer not in ("", state.settings.developer):
            return _refuse(state, event.command_id, "not_a_dev_tenant")
        if event.previous != (None if state.active is None else state.active.name):
            # The diff was computed, and would be signed off, against a policy that is not the active one.
            return _refuse(state, event.command_id, "stale_previous")
        if state.active is not None and active is None:
            # The required signers cannot be read from the active policy, so nobody would be asked.
            return _refuse(state, event.command_id, "unusable_active")
        needs = list_required_sign_offs(active, terms)
        if not needs:
            return _activate_snapshot(state, event.command_id, snapshot, settings, terms)
        # The developer's right to confirm ends at once, because a restriction needs no sign-off.
        restricted = msgspec.structs.replace(state.settings, developer=settings.developer)
        proposal = Proposal(event.command_id, snapshot, settings, event.by, event.reason, record.timestamp_ms, needs)
        return _accept(state, event.command_id, AWAITING_SIGN_OFF, proposed=proposal, settings=restricted)

    def _sign_off(self, state: ControlState, event: Command, active: SnapshotTerms, person: Person) -> ControlState:
        """Count one person's sign-off, and activate the proposed policy once enough people have signed."""
        proposed = state.proposed
        if proposed is None or (event.ref, event.policy_digest) != (proposed.command_id, proposed.snapshot.digest):
            return _refuse(state, event.command_id, "no_proposal")
        requester = select_keys(self._operators, len(state.renewals_ms)).get(proposed.by)
        # Every earlier signer is still in the active policy, because activating another policy drops the proposal.
        signed = {key_id: active.persons[key_id] for key_id in proposed.signed}
        code = find_sign_off_fault(
            event,
            person,
            asked_by=proposed.by,
            asked_key=None if requester is None else requester.public,
            needs=proposed.needs,
            signed=signed,
        )
        if code is not None:
            return _refuse(state, event.command_id, code)
        if find_unmet_sign_offs(proposed.needs, (*signed.values(), person)):
            updated = msgspec.structs.replace(proposed, signed=(*proposed.signed, event.by))
            return _accept(state, event.command_id, AWAITING_SIGN_OFF, proposed=updated)
        terms = self.get_terms(proposed.snapshot)
        if terms is None:
            return _refuse(state, event.command_id, "unusable_snapshot")
        return _activate_snapshot(state, event.command_id, proposed.snapshot, proposed.settings, terms)


# --- what an accepted command does to the state


def _advance_time(state: ControlState, record: Record) -> ControlState:
    """Advance the state to a record's offset and time, and drop everything that has expired by then."""
    at_ms = max(state.at_ms, record.timestamp_ms)
    proposed = state.proposed
    if proposed is not None and at_ms - proposed.appended_at_ms > PROPOSAL_MS_MAX:
        proposed = None
    loss = state.loss
    if loss is not None and loss.jobs and not loss.remembers_jobs(at_ms):
        loss = msgspec.structs.replace(loss, jobs=frozenset())
    return msgspec.structs.replace(
        state,
        loss=loss,
        offset=record.offset,
        at_ms=at_ms,
        stops=prune_stops(state.stops, at_ms),
        revocations=compact_revocations(state.revocations, at_ms),
        break_glass_accesses=tuple(access for access in state.break_glass_accesses if access.until_ms > at_ms),
        proposed=proposed,
        recent_command_ids=recent_ids.expire(state.recent_command_ids, at_ms),
    )


def _has_valid_digest(event: SnapshotPublished) -> bool:
    """Check that a published snapshot's documents match its digest and the digits in its name.

    A snapshot with a false digest is refused, so that it cannot take the place of the real snapshot.
    """
    digest = hashlib.sha256(event.documents.encode()).hexdigest()
    version, _, digits = event.name.rpartition(":")
    return event.digest == digest and bool(version) and digits == digest[:SNAPSHOT_DIGITS]


def is_duplicate_command(state: ControlState, event: Command | TokenChanged) -> bool:
    """Whether a command id was used within `recent_ids.KEPT_MS`; then a new command with it is a duplicate."""
    return recent_ids.contains(state.recent_command_ids, _build_dedup_key(event), state.at_ms)


def _build_dedup_key(event: Command | TokenChanged) -> str:
    """Return the key under which a command id is remembered.

    Operators share one namespace, and each person has their own. Web UIs have a separate namespace, too, because
    workers check the commands of web UIs but not the commands that people sign themselves.
    """
    if not event.by.startswith("person/"):
        return f"operator {event.command_id}"
    via_web = isinstance(event, Command) and event.kind in PAUSE_COMMANDS
    return f"{WEB_PRINCIPAL if via_web else event.by} {event.command_id}"


def check_renewal_signer(tenant: str, record: Record, event: KeysRenewed, keys: VerifierLookup) -> str | None:
    """Return a refusal code unless the root operator signed the renewal recently, with one of ``keys``."""
    code = _check_signer(tenant, record, event.by, keys)
    if code is not None:
        return code
    return None if event.by == ROOT_OPERATOR else "wrong_signer"


def _check_signer(tenant: str, record: Record, by: str, keys: VerifierLookup) -> str | None:
    """Return a refusal code unless the record has a valid, recent signature of the principal ``by``."""
    topic = to_kafka_name(tenant, record.topic)
    checked = verify_record(record.headers, topic, record.key, record.value, record.timestamp_ms, keys)
    if checked.code is not None:
        return checked.code
    return None if checked.principal is not None and checked.principal.key_id == by else "wrong_signer"


def _refuse(state: ControlState, command_id: str, code: str) -> ControlState:
    return msgspec.structs.replace(state, last_result=FoldResult(command_id[:ID_CHARS_MAX], False, code))


def _accept(state: ControlState, command_id: str, code: str | None = None, **changes: Any) -> ControlState:
    result = FoldResult(command_id[:ID_CHARS_MAX], True, code)
    checksum = zlib.crc32(b"%d," % state.offset, state.accepted_checksum)
    return msgspec.structs.replace(state, last_result=result, accepted_checksum=checksum, **changes)


def _apply_loss(state: ControlState, record: Record, event: Command) -> ControlState:
    """Pause and revoke everything, because the lost records may have used or ended any grant, approval or permit."""
    known = state.loss
    jobs = (known.jobs if known else frozenset()).union(map(hash_job_scope, event.jobs))
    if known is not None and (event.jobs or not known.is_resumed):  # another report of the same loss
        return _accept(state, event.command_id, loss=_update_loss(state, known, jobs=jobs))
    fields = (event.command_id, EVERYTHING, record.offset, record.timestamp_ms, event.by)
    revocation = Revocation(*fields, "the log has lost records")
    return _accept(
        state,
        event.command_id,
        loss=Loss(*fields, event.reason, jobs=jobs),
        pauses=tuple(sorted({*state.pauses, EVERYTHING})),
        revocations=compact_revocations((*state.revocations, revocation), state.at_ms),
        break_glass_accesses=(),
    )


def _update_loss(state: ControlState, loss: Loss, **changes: Any) -> Loss:
    """Change a loss, and remember its jobs for a whole idempotency window from now."""
    forget_at_ms = state.at_ms + state.settings.idempotency_window_sec * 1000
    return msgspec.structs.replace(loss, forget_jobs_at_ms=forget_at_ms, **changes)


def _apply_scoped_command(state: ControlState, record: Record, event: Command) -> ControlState:
    """Apply a pause, resume, stop, revoke or set-level command, whose signer has been checked."""
    changes: dict[str, Any] = {}
    scope_fields = (event.command_id, event.scope, record.offset, record.timestamp_ms, event.by, event.reason)
    if event.kind in ("pause", "stop"):
        changes["pauses"] = tuple(sorted({*state.pauses, event.scope}))
    if event.kind == "stop":
        stops = add_stop(state.stops, Stop(*scope_fields))
        if stops is None:
            # The stop is refused because there are too many, but the scope is paused, so that nothing more starts.
            return _refuse(msgspec.structs.replace(state, **changes), event.command_id, "too_many_stops")
        changes["stops"] = stops
    elif event.kind == "revoke":
        changes["revocations"] = compact_revocations((*state.revocations, Revocation(*scope_fields)), state.at_ms)
        # A revocation ends emergency access for the jobs it covers (`find_break_glass`), perhaps for all.
        ended = {event.scope} if event.scope != EVERYTHING else {access.scope for access in state.break_glass_accesses}
        changes["break_glass_accesses"] = tuple(
            access for access in state.break_glass_accesses if access.scope not in ended
        )
    elif event.kind == "resume":
        changes["pauses"] = tuple(scope for scope in state.pauses if scope != event.scope)
        if event.scope == EVERYTHING and state.loss is not None and not state.loss.is_resumed:
            changes["loss"] = _update_loss(state, state.loss, is_resumed=True)
        if event.scope.startswith("agent:"):
            resumed = state.resumed_agents | {event.scope.removeprefix("agent:"): record.offset}
            changes["resumed_agents"] = dict(sorted(resumed.items(), key=lambda pair: pair[1])[-RESUMED_AGENTS_MAX:])
        if event.reason == IGNORE_UNKNOWN and event.by.startswith("operator/"):
            changes["unknown_at"] = None
    elif event.kind == "set_level":
        kind, _, agent_id = event.scope.partition(":")
        if kind != "agent" or event.level is None or not 0 <= event.level <= LEVEL_MAX:
            return _refuse(state, event.command_id, "bad_level")
        if not (event.reason or "").strip():
            return _refuse(state, event.command_id, "no_reason")
        level_key = build_level_key(agent_id, event.domain or "")
        if level_key not in state.levels and len(state.levels) >= LEVELS_MAX:
            return _refuse(state, event.command_id, "too_many_levels")
        changes["levels"] = {
            **state.levels,
            level_key: LevelOverride(record.offset, event.level, event.by, event.reason),
        }
    return _accept(state, event.command_id, **changes)


def _upgrade(state: ControlState, event: Command) -> ControlState:
    """Raise the logic and detector versions that the log requires. A command that would lower one is refused.

    A build that lacks the new versions accepts the command too, and then stops (`ControlState.check_understood`).
    """
    logic, detectors = event.logic_version or 0, event.detector_version or 0
    if logic < state.logic_version or detectors < state.detector_version_min:
        return _refuse(state, event.command_id, "older_version")
    return _accept(state, event.command_id, logic_version=logic, detector_version_min=detectors)


def _activate_snapshot(
    state: ControlState, command_id: str, snapshot: Snapshot, settings: StepSettings, terms: SnapshotTerms
) -> ControlState:
    """Activate the snapshot and drop open proposals. Emergency access ends if the new policy does not allow it."""
    former = state.activated[:-1] if state.activated[-1:] == (snapshot.digest,) else state.activated
    return _accept(
        state,
        command_id,
        active=snapshot,
        settings=settings,
        proposed=None,
        activated=(*former, snapshot.digest)[-ACTIVATED_MAX:],
        break_glass_accesses=tuple(
            access for access in state.break_glass_accesses if can_break_glass(terms, access.by)
        ),
    )


def can_break_glass(terms: SnapshotTerms, key_id: str) -> bool:
    """Return whether a policy lets this person open emergency access."""
    person = terms.persons.get(key_id)
    return person is not None and terms.break_glass_role in person.roles


def _apply_break_glass(
    state: ControlState, record: Record, event: Command, terms: SnapshotTerms, person: Person
) -> ControlState:
    code = find_break_glass_fault(event, terms, person, record.timestamp_ms)
    if code is None and len(state.break_glass_accesses) >= BREAK_GLASS_MAX:
        code = "too_many_open"
    if code is not None:
        return _refuse(state, event.command_id, code)
    access = BreakGlass(
        event.command_id,
        event.scope,
        record.offset,
        record.timestamp_ms,
        event.until_ms or 0,
        event.by,
        event.reason or "",
    )
    return _accept(state, event.command_id, break_glass_accesses=(*state.break_glass_accesses, access))
