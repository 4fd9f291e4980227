"""Look up the records of one proof, and the policies and keys that operators have signed in them.

An audit path shows only that a record is in the log. It does not show that the record had any effect. For example,
somebody may have written a policy snapshot that names them as a reviewer. The log has that record, but no gate accepted
it, because no operator signed it. `ProvenRecords` drops such records first, so that the other checks cannot be misled
by them. This module is pure.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

import msgspec

from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.base.control import Control, load_policy, load_snapshot_terms
from sluicegate.processors.gate.private_facts import restore_private_facts
from sluicegate.processors.tree.proof import Proof
from sluicegate.schemas import events as ev
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.model_sign_off import build_sign_off_request
from sluicegate.schemas.queue_renames import find_successors
from sluicegate.schemas.snapshot_parts import Manifest, compute_digest, name_part, read_manifest
from sluicegate.streams.contract.engine import Record, get_position
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import is_allowed_on_topic, to_kafka_name
from sluicegate.streams.control.members import apply_member_event
from sluicegate.streams.control.state import ControlState, Snapshot
from sluicegate.streams.keys.identity import KEY_ID, Ed25519Verifier, check_signature
from sluicegate.streams.keys.renewals import list_keys_ever
from sluicegate.streams.log.reading import get_time_order

E = TypeVar("E")
Entry = tuple[Record, ev.Event]


def _restore(event: ev.Event, private: Mapping[tuple[str, int], ev.PrivateFacts]) -> ev.Event:
    if not isinstance(event, ev.ReadingEvent):
        return event
    facts = private.get((event.agent_id, event.seq))
    return restore_private_facts(event, facts if facts is not None and facts.cause == event.cause else None)


class ProvenRecords:
    """The decoded records of a proof whose file is intact. ``trusted`` are the keys that it lists.

    Attributes:
        entries: The records that had an effect, by position, oldest first. Decisions have their private facts again.
        snapshots: The policies that an operator has published, by digest.
    """

    def __init__(
        self, proof: Proof, tenant: str, trusted: Mapping[str, Ed25519Verifier], entries: Sequence[Entry]
    ) -> None:
        self._proof, self._tenant = proof, tenant
        self._key_sets = list_keys_ever(trusted)
        allowed = [
            (record, event) for record, event in entries if is_allowed_on_topic(type(event).__name__, record.topic)
        ]
        allowed.sort(key=lambda entry: get_time_order(entry[0]))
        private = {(one.agent_id, one.event_seq): one for _, one in allowed if isinstance(one, ev.PrivateFacts)}
        self.entries = {get_position(record): (record, _restore(event, private)) for record, event in allowed}
        self.snapshots: dict[str, Snapshot] = {}
        self._controls: list[Control] = [Control(ControlState(), tenant, None, keys) for keys in self._key_sets]
        """Every combination of a policy, or no policy, with a set of keys. A signature may be valid under any one."""
        self._read_control()

    def list_all(self, cls: type[E]) -> list[E]:
        """Return the events of a class, oldest first."""
        return [event for _, event in self.entries.values() if isinstance(event, cls)]

    def list_own(self, cls: type[E]) -> list[E]:
        """Return the events of a class about this job. A proof can also have events of the job that led to a permit."""
        return [event for event in self.list_all(cls) if self.is_own(event)]

    def is_own(self, event: object) -> bool:
        """Return whether an event names this job and its agent."""
        own = (self._proof.job_id, self._proof.agent_id)
        return (getattr(event, "job_id", None), getattr(event, "agent_id", None)) == own

    def get_cause(self, event: ev.Journal | ev.PermitEvent) -> Entry | None:
        """Return the input that an event answers, if the proof has it."""
        return self.entries.get((event.cause.topic, event.cause.partition, event.cause.offset))

    def is_signed_by(self, record: Record, key_id: str) -> bool:
        """Return whether a record is signed with a public key that the proof gives to ``key_id``."""
        return any(True for _ in self._iter_accepting(record, key_id))

    def list_key_sources(self, record: Record, key_id: str) -> list[CompiledPolicy]:
        """Return the policies under which a record counts as signed by ``key_id``."""
        policies = [control.policy for control in self._iter_accepting(record, key_id) if control.state.active]
        return list(dict.fromkeys(policies))

    def _iter_accepting(self, record: Record, key_id: str) -> Iterator[Control]:
        """Yield each control under which a record has a valid signature by ``key_id``."""
        topic = to_kafka_name(self._tenant, record.topic)
        for control in self._controls:
            keys = partial(control.get_verifier, at_ms=record.timestamp_ms)
            checked = check_signature(record.headers, topic, record.key, record.value, keys)
            if checked.code is None and checked.principal is not None and checked.principal.key_id == key_id:
                yield control

    def describe_signer(self, record: Record) -> str:
        """Return who has signed a record, in words."""
        # A key id looks like `person/mia`, or like `person/mia#<member id>` if an enrolled host has signed for her.
        principal, _, member_id = dict(record.headers)[KEY_ID].decode().partition("#")
        _, _, name = principal.partition("/")
        for member in self.list_all(ev.MemberEnrolled):
            if member.member_id == member_id:
                return f"the enrolled {member.role} {member.name}, for {name}"
        return name

    def find_request(self, request_id: str) -> ev.ApprovalRequest | None:
        """Return the request with this id. A second review has no request record, so its id gives the first request."""
        for draw in self.list_all(ev.SecondReviewDrawn):
            if draw.second_request_id == request_id:
                request_id = draw.request_id
                break
        requests = [
            *map(build_sign_off_request, self.list_all(ev.SignOffRequested)),
            *self.list_all(ev.ApprovalRequest),
        ]
        return next((request for request in requests if request.request_id == request_id), None)

    def list_verdicts(self) -> list[tuple[ev.VerdictAccepted, ev.Verdict]]:
        """Return each verdict as the desk counted it and as the reviewer sent it. Signatures are not checked here."""
        verdicts = []
        for accepted in self.list_all(ev.VerdictAccepted):
            _, sent = self.get_cause(accepted) or (None, None)
            if isinstance(sent, ev.Verdict):
                verdicts.append((accepted, sent))
        return verdicts

    def find_last_verdict(self, request_id: str) -> ev.VerdictAccepted | None:
        """Return the verdict on a request that the desk has counted last."""
        counted = (verdict for verdict in self.list_all(ev.VerdictAccepted) if verdict.request_id == request_id)
        return max(counted, key=lambda verdict: verdict.seq, default=None)

    # --- policies, enrolments and commands

    def _read_control(self) -> None:
        """Load the validly signed policies, enrolments and commands, and drop the others from ``entries``."""
        members = ControlState().members
        self._read_policies()
        for record, event in list(self.entries.values()):
            if isinstance(event, (ev.MemberEnrolled, ev.MemberRevoked)):
                changed = apply_member_event(ControlState(members=members), event, record.timestamp_ms)
                if self.is_signed_by(record, event.by) and not isinstance(changed, str):
                    members = changed
                    continue
                del self.entries[get_position(record)]
        logins = {
            login.subject: login for login in self.list_all(ev.LoginAccepted) if self._is_reported(login, members)
        }
        states = [ControlState(active=snapshot, members=members, logins=logins) for snapshot in self.snapshots.values()]
        self._controls += [self._build_control(state, keys) for state in states for keys in self._key_sets]
        # Commands come last, because a person's key is known only once the policies are loaded.
        for position, (record, event) in list(self.entries.items()):
            if isinstance(event, ev.Command) and not self.is_signed_by(record, event.by):
                del self.entries[position]

    def _read_policies(self) -> None:
        """Load the usable policies that an operator has signed, and drop all other snapshots and parts."""
        published = [entry for entry in self.entries.values() if isinstance(entry[1], ev.SnapshotPublished)]
        signed = [
            (record, event)
            for record, event in published
            if isinstance(event, ev.SnapshotPublished)
            and compute_digest(event.documents) == event.digest
            and self.is_signed_by(record, event.publisher)
        ]
        texts = {event.digest: event.documents for _, event in signed}
        used: set[tuple[str, str]] = set()
        for record, event in signed:
            manifest = read_manifest(event.documents)
            parts = () if manifest is None else tuple(map(texts.get, manifest.digests))
            snapshot = Snapshot(event.name, event.digest, event.documents, record.timestamp_ms, parts)
            terms = load_snapshot_terms(snapshot)
            if terms is None or terms.snapshot_name != event.name:
                continue
            if manifest is None or self._shows_agent(snapshot, manifest):
                self.snapshots[event.digest] = snapshot
                used |= {(event.digest, event.name), *((part, name_part(part)) for part in snapshot.index_parts())}
        kept = {get_position(record) for record, event in signed if (event.digest, event.name) in used}
        for position in {get_position(record) for record, _ in published} - kept:
            del self.entries[position]

    def _shows_agent(self, snapshot: Snapshot, manifest: Manifest) -> bool:
        """Return whether the parts in the proof show the entry of the job's agent, or show that it has none.

        Otherwise, leaving out a part would hide who owns the agent, and what the agent may do.
        """
        agent_id = self._proof.agent_id
        is_unlisted_workflow = agent_id.startswith(WORKFLOW) and agent_id not in manifest.workflows
        return is_unlisted_workflow or None not in snapshot.parts or agent_id in load_policy(snapshot).agents

    def _build_control(self, state: ControlState, keys: dict[str, Ed25519Verifier]) -> Control:
        control = Control(state, self._tenant, None, keys)
        # `Control` ignores the logins from a web UI that is revoked by now, but a proof is about the past. So the desk
        # is built without revocations. Signatures are still checked against the revocation at each record's time.
        members = {name: msgspec.structs.replace(member, revoked_at_ms=None) for name, member in state.members.items()}
        control.desk = Control(msgspec.structs.replace(state, members=members), self._tenant, None, keys).desk
        return control

    def _is_reported(self, login: ev.LoginAccepted, members: Mapping[str, Any]) -> bool:
        """Check that the web UI which a login names has signed the same groups for the same person."""
        record, report = self.get_cause(login) or (None, None)
        if (
            record is None
            or not isinstance(report, ev.LoginChecked)
            or (report.subject, report.groups) != (login.subject, login.groups)
        ):
            return False
        control = Control(ControlState(members=dict(members)), self._tenant, None, {})
        topic = to_kafka_name(self._tenant, record.topic)
        key_id = f"web/web#{login.member_id}"
        keys = {key_id: control.get_verifier(key_id, record.timestamp_ms)}
        return check_signature(record.headers, topic, record.key, record.value, keys.get).code is None

    def find_control(self, digest: str) -> Control | None:
        """Return the published policy with this digest, if the proof has it."""
        for control in self._controls:
            if control.state.active and control.state.active.digest == digest:
                return control
        return None

    def list_policies(self) -> list[CompiledPolicy]:
        """Return the policies that an operator has published."""
        return [control.policy for control in self._controls if control.state.active]

    def list_developers(self) -> set[str]:
        """Return who could confirm their own agent's jobs, by the activations that an operator has signed."""
        developers = set()
        for command in self.list_all(ev.Command):
            with suppress(msgspec.MsgspecError):  # other commands have no settings
                developers.add(from_json(command.settings, StepSettings).developer)
        return developers - {""}

    def is_renamed(self, old: str, new: str) -> bool:
        """Return whether the proof's policies let the open requests of one queue go to another."""
        layouts = [control.policy.queue_layout for control in self._controls if control.state.active]
        return any(find_successors(before, after).get(old) == new for before in layouts for after in layouts)

    def list_desks(self, decision: ev.Decision | None = None) -> list[DeskTerms]:
        """Return the people and queues of each policy.

        With a ``decision``, only its own policy and those that were activated later are included.
        """
        digests = {*self.snapshots}
        if decision is not None:
            activations = [
                (record.offset, event.policy_digest)
                for record, event in self.entries.values()
                if isinstance(event, ev.Command) and event.kind == "activate"
            ]
            own_offsets = [
                offset
                for offset, digest in activations
                if digest == decision.policy_digest and offset <= decision.control_offset
            ]
            activated_at = max(own_offsets, default=0)
            digests &= {digest for offset, digest in activations if offset >= activated_at}
        return [
            control.desk
            for control in self._controls
            if control.state.active and control.state.active.digest in digests
        ]
