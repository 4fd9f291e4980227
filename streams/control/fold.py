"""Computes the control state from `control.commands` and `policy.snapshots`. Pure.

Every process reads the same records in the same order and gets the same state. A command counts if an operator in the
local file of trusted keys signed it (for emergency access and sign-offs: a person of the active policy), if it is not
too old, and if its id is new. Otherwise it is refused, and every process says so in its acknowledgement. The same holds
for policy snapshots and their digests. `pages.py` says what enrolled pages may write.

Workers do not read policies, so they leave out ``terms_of``. They get the same pauses, stops, revocations and shortest
lease, which do not depend on a policy, but know no active snapshot.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

import msgspec

from sluicegate.schemas.codec import MAGIC, Codec, from_json
from sluicegate.schemas.errors import BadInput, InvariantBroken
from sluicegate.schemas.events import (
    Command,
    LoginAccepted,
    MemberEnrolled,
    MemberRevoked,
    SnapshotPublished,
    TokenChanged,
)
from sluicegate.schemas.files.names import NAME
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.log_format import (
    check_tenant_format,
)
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import SNAPSHOTS, physical
from sluicegate.streams.control import epochs as control_epochs
from sluicegate.streams.control import recent_ids
from sluicegate.streams.control.logins import with_login
from sluicegate.streams.control.members import may_give, members_after
from sluicegate.streams.control.pages import PAGE, SWITCHES, pausing_members, pausing_pages
from sluicegate.streams.control.scopes import (
    EVERYTHING,
    GLASSES_MAX,
    BreakGlass,
    Revocation,
    Stop,
    erase_scope_fault,
    kept_revocations,
    kept_stops,
    scope_fault,
    with_stop,
)
from sluicegate.streams.control.state import (
    IGNORE,
    LOGINS,
    ControlState,
    Folded,
    LevelSet,
    Proposal,
    Snapshot,
    SnapshotEntry,
    level_name,
)
from sluicegate.streams.control.terms import (
    PROPOSAL_MS_MAX,
    Person,
    SnapshotTerms,
    break_glass_fault,
    required_sign_off,
    sign_off_fault,
    still_open,
)
from sluicegate.streams.keys.identity import KEY_ID, Ed25519Verifier, Keys, Verifier, check, check_signature
from sluicegate.streams.keys.members import with_members

OVERSIGHT: Final = "oversight/"
"""Prefix of the key id of oversight; see `may_give` for what it may do."""
PERSONS: Final = ("break_glass", "sign_off")
"""Commands that a person signs; operators sign all others."""
AWAITING: Final = "awaiting_sign_off"
"""The code of an accepted activation that still needs a sign-off."""
SNAPSHOT_DIGITS: Final = 6
"""Number of hex digits of the digest in the name of a snapshot."""
LEVEL_MAX: Final = 99
"""The highest autonomy level."""
LEVELS_MAX: Final = 100_000
"""Maximum number of agents whose level operators set."""
ACTIVATED_MAX: Final = 100
"""Number of earlier activations that are remembered; older snapshots can be published again."""
ID_CHARS_MAX: Final = 1_000
"""How much of a command's id a gate repeats. A writer could otherwise make that answer too large for Kafka."""


class ControlFold:
    """Computes the next control state from a record; ``operators`` maps key ids to the keys that may give commands.

    ``terms_of`` gives the rules of a snapshot about control, or None if the snapshot is not usable. Processes that do
    not decide leave it out; they ignore activations, sign-offs and emergency access. ``desks`` are the keys that sign
    `approval.logins`. ``load_snapshot`` reads a snapshot again whose documents the state has released.
    """

    def __init__(
        self,
        codec: Codec,
        tenant: str,
        operators: Mapping[str, Ed25519Verifier],
        terms_of: Callable[[Snapshot], SnapshotTerms | None] | None = None,
        desks: Mapping[str, Ed25519Verifier] | None = None,
        load_snapshot: Callable[[SnapshotEntry], Snapshot] | None = None,
    ) -> None:
        self._codec = codec
        self._tenant = tenant
        self._operators = operators
        self._terms_of = terms_of
        self._desks = desks or {}
        self._load_snapshot = load_snapshot

    def __call__(self, state: ControlState, record: Record) -> ControlState:
        """The next state. A bad record is refused, and ``last`` says why. Raises BadInput for another format."""
        if record.topic == SNAPSHOTS:
            if record.offset == 0 and self._is_operators(state, record):
                check_tenant_format(self._tenant, record)
                if self._codec.decode_or_none(record.value) is None:  # then every record would become a dead letter
                    raise BadInput(
                        f"the log of tenant `{self._tenant}` was written with other schema ids; set `registry_url` as "
                        "it was then, or restore the registry from its backup"
                    )
            return self._snapshot(state, record)
        if record.topic == LOGINS:
            return self._login(state, record)
        return self._command(_later(state, record), record)

    def _checked(self, record: Record, by: str, keys: Keys) -> str | None:
        topic = physical(self._tenant, record.topic)
        found = check(record.headers, topic, record.key, record.value, record.timestamp_ms, keys)
        if found.code is not None:
            return found.code
        return None if found.principal is not None and found.principal.key_id == by else "wrong_signer"

    def _commanding(self, state: ControlState, record: Record) -> Keys:
        return with_members(self._operators, state.members, record.timestamp_ms, "operator", "oversight")

    def _snapshot(self, state: ControlState, record: Record) -> ControlState:
        event = self._codec.decode_or_none(record.value)
        if not isinstance(event, SnapshotPublished):
            return msgspec.structs.replace(state, last_snapshot=Folded("", False, "malformed"))
        code = self._checked(record, event.publisher, self._operators.get)
        if code is None and event.publisher.startswith(OVERSIGHT):
            code = "wrong_signer"
        if code is None and record.key != event.digest.encode():
            code = "misrouted"
        if code is None and not _is_its_digest(event):
            code = "bad_digest"
        if code is None and state.snapshot(event.digest, event.name) is not None:
            code = "repeated"
        folded = Folded(event.digest[:ID_CHARS_MAX], code is None, code)
        if code is not None:
            return msgspec.structs.replace(state, last_snapshot=folded)
        entry = SnapshotEntry(event.name, event.digest, record.offset, record.timestamp_ms, event.documents)
        key = event.digest if event.digest not in state.snapshots else f"{event.digest} {event.name}"
        return msgspec.structs.replace(state, snapshots={**state.snapshots, key: entry}, last_snapshot=folded)

    def _command(self, state: ControlState, record: Record) -> ControlState:
        event = self._codec.decode_or_none(record.value)
        if isinstance(event, TokenChanged):
            return self._token(state, record, event)
        if isinstance(event, MemberEnrolled | MemberRevoked):
            return self._member(state, record, event)
        if event is None and self._is_operators(state, record):
            state = msgspec.structs.replace(state, unknown_at=record.offset)
        if not isinstance(event, Command):
            return _refused(state, "", "malformed")
        return self._obeyed(state, record, event)

    def _is_operators(self, state: ControlState, record: Record) -> bool:
        """Whether bytes may be an event and an operator signed them. Nobody else can stop a process with them."""
        by = dict(record.headers).get(KEY_ID, b"").decode(errors="replace")
        likely = record.value.startswith(bytes([MAGIC])) and by.startswith("operator/")
        return likely and self._checked(record, by, self._commanding(state, record)) is None

    def _obeyed(self, state: ControlState, record: Record, event: Command) -> ControlState:
        terms = self._active_terms(state)
        code = self._fault(state, record, event, terms)
        if code is not None:
            return _refused(state, event.command_id, code)
        # The id counts as used even if the command is refused later. Workers cannot know whether it is accepted, and
        # must agree with the other processes about which later command is a copy.
        state = msgspec.structs.replace(state, seen=recent_ids.add(state.seen, _seen_name(event), state.at_ms))
        if event.kind == "activate":
            return self._activate(state, record, event, terms)
        if event.kind in PERSONS:
            person = None if terms is None else terms.persons.get(event.by)
            if terms is None or person is None:
                return _refused(state, event.command_id, "unknown_key")
            if event.kind == "break_glass":
                return _break_glass(state, record, event, terms, person)
            return self._sign_off(state, event, terms, person)
        if event.kind in control_epochs.KINDS:
            found = control_epochs.after(
                state.epochs, event, dict(record.headers)[KEY_ID].decode(), record.timestamp_ms
            )
            if isinstance(found, str):
                return _refused(state, event.command_id, found)
            return _took(state, event.command_id, epochs=found)
        return _scoped(state, record, event)

    def _member(self, state: ControlState, record: Record, event: MemberEnrolled | MemberRevoked) -> ControlState:
        code = self._checked(record, event.by, self._commanding(state, record))
        members = code or members_after(state, event, record.timestamp_ms)
        if isinstance(members, str):
            return _refused(state, event.command_id, members)
        return _took(state, event.command_id, members=members)

    def _login(self, state: ControlState, record: Record) -> ControlState:
        """Take a login that the desk has accepted. Its age does not matter: a desk that was down writes it late."""
        event = self._codec.decode_or_none(record.value)
        keys = with_members(self._desks, state.members, record.timestamp_ms, "desk")
        checked = check_signature(record.headers, physical(self._tenant, LOGINS), record.key, record.value, keys)
        if not isinstance(event, LoginAccepted) or checked.principal is None or checked.principal.kind != "desk":
            return state
        return msgspec.structs.replace(state, logins=with_login(state.logins, event, record.timestamp_ms))

    def _token(self, state: ControlState, record: Record, event: TokenChanged) -> ControlState:
        kind, _, agent_id = event.scope.partition(":")
        tokens = {digest: agent for digest, agent in state.tokens.items() if agent != agent_id}
        faults = {
            "wrong_signer": not may_give(record, event),
            "repeated": is_used(state, event),
            "misrouted": record.key != event.scope.encode(),
            "bad_scope": kind != "agent" or not re.fullmatch(NAME, agent_id),
            "token_used": event.token_sha256 in tokens,
        }
        code = self._checked(record, event.by, self._commanding(state, record))
        code = code or next(filter(faults.get, faults), None)
        if code is not None:
            return _refused(state, event.command_id, code)
        return _took(
            state,
            event.command_id,
            tokens=tokens if event.token_sha256 is None else {**tokens, event.token_sha256: agent_id},
            first_token_at_ms=state.first_token_at_ms or record.timestamp_ms,
            seen=recent_ids.add(state.seen, _seen_name(event), state.at_ms),
        )

    def _fault(self, state: ControlState, record: Record, event: Command, terms: SnapshotTerms | None) -> str | None:
        def keys(key_id: str) -> Verifier | None:
            person = None if terms is None else terms.persons.get(key_id)
            return self._commanding(state, record)(key_id) if person is None else person.verifier

        pages = with_members({}, pausing_members(state), record.timestamp_ms, "web")
        for_person = event.kind in SWITCHES and event.by.startswith("person/")
        on_page = for_person and self._checked(record, event.by, pages) is None
        code = None if on_page else self._checked(record, event.by, keys)
        if code is not None:
            return code
        if is_used(state, event):
            return "repeated"
        if record.key != event.scope.encode():
            return "misrouted"
        if (erase_scope_fault if event.kind == "erase" else scope_fault)(event.scope) is not None:
            return "bad_scope"
        if not may_give(record, event):
            return "wrong_signer"
        return None if on_page or event.by.startswith("person/") == (event.kind in PERSONS) else "wrong_signer"

    def terms(self, snapshot: Snapshot) -> SnapshotTerms | None:
        """The rules of a snapshot about control; None if it is not usable or this process does not read policies."""
        return None if self._terms_of is None else self._terms_of(snapshot)

    def _active_terms(self, state: ControlState) -> SnapshotTerms | None:
        return None if state.active is None else self.terms(state.active)

    def _load(self, entry: SnapshotEntry) -> Snapshot:
        if entry.documents is not None:
            return entry.with_documents(entry.documents)
        if self._load_snapshot is None:
            raise InvariantBroken(f"the documents of policy `{entry.name}` were released, and cannot be read again")
        return self._load_snapshot(entry)

    def _activate(
        self, state: ControlState, record: Record, event: Command, active: SnapshotTerms | None
    ) -> ControlState:
        try:
            settings = from_json(event.settings, StepSettings)
        except msgspec.MsgspecError:
            settings = None
        if settings is not None:
            lease_sec = max(1, min(settings.attempt_lease_sec, state.shortest_lease_sec or settings.attempt_lease_sec))
            state = msgspec.structs.replace(state, shortest_lease_sec=lease_sec)
        entry = state.snapshot(event.policy_digest or "", event.policy_snapshot or "")
        if entry is None or entry.appended_at_ms > record.timestamp_ms:
            return _refused(state, event.command_id, "unknown_snapshot")
        snapshot = self._load(entry)
        state = msgspec.structs.replace(state, pausing_pages=pausing_pages(snapshot))
        if self._terms_of is None:
            return _refused(state, event.command_id, "not_judged_here")
        terms = self.terms(snapshot)
        if terms is None or terms.snapshot_name not in (None, snapshot.name):
            return _refused(state, event.command_id, "unusable_snapshot")
        if settings is None:
            return _refused(state, event.command_id, "bad_settings")
        if event.previous != (None if state.active is None else state.active.name):
            # The difference was made, and would be signed off, against another policy than the active one.
            return _refused(state, event.command_id, "stale_previous")
        if state.active is not None and active is None:
            # The people who must sign off cannot be read from it, so nobody would be asked.
            return _refused(state, event.command_id, "unusable_active")
        needs = required_sign_off(active, terms)
        if not needs:
            return _activated(state, event.command_id, snapshot, settings, terms)
        proposal = Proposal(event.command_id, snapshot, settings, event.by, event.reason, record.timestamp_ms, needs)
        return _took(state, event.command_id, AWAITING, proposed=proposal)

    def _sign_off(self, state: ControlState, event: Command, active: SnapshotTerms, person: Person) -> ControlState:
        proposed = state.proposed
        if proposed is None or (event.ref, event.policy_digest) != (proposed.command_id, proposed.snapshot.digest):
            return _refused(state, event.command_id, "no_proposal")
        asked = self._operators.get(proposed.by)
        signed = {
            key_id: active.persons[key_id] for key_id in proposed.signed
        }  # the active policy stays active while it waits
        code = sign_off_fault(
            event,
            person,
            asked_by=proposed.by,
            asked_key=None if asked is None else asked.public,
            needs=proposed.needs,
            signed=signed,
        )
        if code is not None:
            return _refused(state, event.command_id, code)
        if still_open(proposed.needs, (*signed.values(), person)):
            more = msgspec.structs.replace(proposed, signed=(*proposed.signed, event.by))
            return _took(state, event.command_id, AWAITING, proposed=more)
        terms = self.terms(proposed.snapshot)
        if terms is None:
            return _refused(state, event.command_id, "unusable_snapshot")
        return _activated(state, event.command_id, proposed.snapshot, proposed.settings, terms)


# --- what an accepted command does to the state


def _later(state: ControlState, record: Record) -> ControlState:
    """The state at the time of a record: everything that has expired by then is removed."""
    at_ms = max(state.at_ms, record.timestamp_ms)
    proposed = state.proposed
    if proposed is not None and at_ms - proposed.appended_at_ms > PROPOSAL_MS_MAX:
        proposed = None
    return msgspec.structs.replace(
        state,
        offset=record.offset,
        at_ms=at_ms,
        stops=kept_stops(state.stops, at_ms),
        revocations=kept_revocations(state.revocations, at_ms),
        glasses=tuple(glass for glass in state.glasses if glass.until_ms > at_ms),
        proposed=proposed,
        seen=recent_ids.expire(state.seen, at_ms),
    )


def _is_its_digest(event: SnapshotPublished) -> bool:
    """Whether a published snapshot matches its digest and name, and its text is RFC 8785 JSON.

    A wrong one is refused here, before it can replace the right one.
    """
    digest = hashlib.sha256(event.documents.encode()).hexdigest()
    version, _, digits = event.name.rpartition(":")
    return event.digest == digest and bool(version) and digits == digest[:SNAPSHOT_DIGITS]


def is_used(state: ControlState, event: Command | TokenChanged) -> bool:
    """Whether a command id was used within `recent_ids.KEPT_MS`; then a new command with it is refused as a copy."""
    return recent_ids.contains(state.seen, _seen_name(event), state.at_ms)


def _seen_name(event: Command | TokenChanged) -> str:
    """The key under which a command id is remembered: operators share their ids, each person has their own.

    Pages have their own, too: workers check their commands, but not those that people sign themselves.
    """
    if not event.by.startswith("person/"):
        return f"operator {event.command_id}"
    on_page = isinstance(event, Command) and event.kind in SWITCHES
    return f"{PAGE if on_page else event.by} {event.command_id}"


def _refused(state: ControlState, command_id: str, code: str) -> ControlState:
    return msgspec.structs.replace(state, last=Folded(command_id[:ID_CHARS_MAX], False, code))


def _took(state: ControlState, command_id: str, code: str | None = None, **changes: Any) -> ControlState:
    return msgspec.structs.replace(state, last=Folded(command_id[:ID_CHARS_MAX], True, code), **changes)


def _scoped(state: ControlState, record: Record, event: Command) -> ControlState:
    """Pause, resume, stop, revoke and set a level. The signature of an operator is enough for these."""
    changes: dict[str, Any] = {}
    left = (event.command_id, event.scope, record.offset, record.timestamp_ms, event.by, event.reason)
    if event.kind in ("pause", "stop"):
        changes["pauses"] = tuple(sorted({*state.pauses, event.scope}))
    if event.kind == "stop":
        stops = with_stop(state.stops, Stop(*left))
        if stops is None:
            # The stop is refused because there are too many, but the scope is paused, so that nothing more starts.
            return _refused(msgspec.structs.replace(state, **changes), event.command_id, "too_many_stops")
        changes["stops"] = stops
    elif event.kind == "revoke":
        changes["revocations"] = kept_revocations((*state.revocations, Revocation(*left)), state.at_ms)
        # A revocation ends emergency access for the jobs it covers (`ControlState.glass`), perhaps for all of them.
        ended = {event.scope} if event.scope != EVERYTHING else {glass.scope for glass in state.glasses}
        changes["glasses"] = tuple(glass for glass in state.glasses if glass.scope not in ended)
    elif event.kind == "resume":
        changes["pauses"] = tuple(scope for scope in state.pauses if scope != event.scope)
        if event.reason == IGNORE and event.by.startswith("operator/"):
            changes["unknown_at"] = None
    elif event.kind == "set_level":
        kind, _, agent_id = event.scope.partition(":")
        if kind != "agent" or event.level is None or not 0 <= event.level <= LEVEL_MAX:
            return _refused(state, event.command_id, "bad_level")
        if not (event.reason or "").strip():
            return _refused(state, event.command_id, "no_reason")
        whose = level_name(agent_id, event.domain or "")
        if whose not in state.levels and len(state.levels) >= LEVELS_MAX:
            return _refused(state, event.command_id, "too_many_levels")
        changes["levels"] = {**state.levels, whose: LevelSet(record.offset, event.level, event.by, event.reason)}
    return _took(state, event.command_id, **changes)


def _activated(
    state: ControlState, command_id: str, snapshot: Snapshot, settings: StepSettings, terms: SnapshotTerms
) -> ControlState:
    """Activate the snapshot and drop open proposals. Emergency access ends if the new policy does not allow it."""
    former = state.activated[:-1] if state.activated[-1:] == (snapshot.digest,) else state.activated
    return _took(
        state,
        command_id,
        active=snapshot,
        settings=settings,
        proposed=None,
        activated=(*former, snapshot.digest)[-ACTIVATED_MAX:],
        glasses=tuple(glass for glass in state.glasses if _may_break(terms, glass.by)),
    )


def _may_break(terms: SnapshotTerms, key_id: str) -> bool:
    person = terms.persons.get(key_id)
    return person is not None and terms.break_glass_role in person.roles


def _break_glass(
    state: ControlState, record: Record, event: Command, terms: SnapshotTerms, person: Person
) -> ControlState:
    code = break_glass_fault(event, terms, person, record.timestamp_ms)
    if code is None and len(state.glasses) >= GLASSES_MAX:
        code = "too_many_open"
    if code is not None:
        return _refused(state, event.command_id, code)
    glass = BreakGlass(
        event.command_id,
        event.scope,
        record.offset,
        record.timestamp_ms,
        event.until_ms or 0,
        event.by,
        event.reason or "",
    )
    return _took(state, event.command_id, glasses=(*state.glasses, glass))
