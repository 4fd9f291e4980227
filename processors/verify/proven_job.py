"""Check what the proven records of one job say: signatures, decisions, quorums, and the reason for each grant. Pure.

The tree shows that the log has these records. This shows that they fit together, so an operator who writes a false
history needs the reviewers' keys, too.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from functools import partial, reduce
from typing import Any, Final, TypeVar

import msgspec

from sluicegate.policies.people.offers import is_barred
from sluicegate.policies.people.requests import RequestedAction
from sluicegate.policies.people.thresholds import CountedVerdict, Thresholds
from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.tree.proof import Proof
from sluicegate.processors.verify.proven_decision import find_decision_fault, is_within
from sluicegate.processors.verify.recorded_answers import ERASED_PAYLOAD
from sluicegate.processors.verify.wording import collect_policy_texts
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.ids import AGENT_POOL, BY_POLICY
from sluicegate.schemas.payload import hash_payload, job_hash, parse_strict
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.contract.engine import Record, get_position
from sluicegate.streams.contract.topics import COMMANDS, OUTPUTS, is_allowed_on_topic, to_kafka_name
from sluicegate.streams.control.members import apply_member_event
from sluicegate.streams.control.state import ControlState, Snapshot
from sluicegate.streams.keys.identity import KEY_ID, Ed25519Verifier, check_signature
from sluicegate.streams.keys.renewals import list_keys_ever
from sluicegate.streams.log.reading import get_time_order
from sluicegate.streams.views.jobs import JobView, apply

E = TypeVar("E")
Entry = tuple[Record, ev.Event]
_PERSON: Final = "person/"
_BLOCKING_KINDS: Final = ("intent", "lost_attempt", "output")
"""The requests for which a job or its output waits."""
NOT_PROVEN: Final = (
    "that the log has no other record about this job, such as a later finding",
    "that the key's holder has signed no other history; `verify --against` this file, on the whole log, shows that",
    "that this policy was the newest, that nothing was paused, and that no reviewer had lost their rights",
    "the facts from the agent's past, such as sums and its level, and the risk tags that were read in the arguments",
    "the review of the output, and what the job really did",
    "whatever else the story says and is not listed as checked, such as who looked: only the log's key vouches for it",
    "that no key was stolen at that time: a key that was replaced later still verifies what it had signed",
    "the times: they are those of the operator's Kafka",
)


class ProvenPayload(msgspec.Struct):
    """A parsed payload that matches its job hash. It is the agent's own, unless a reviewer has edited it."""

    value: Any
    is_edited: bool


class ProofReport(msgspec.Struct):
    """The result for one proof. All texts are escaped. ``entries`` are the records to tell, oldest first."""

    faults: list[str] = []
    log: str = ""
    log_size: int = 0
    key_id: str = ""
    """Which of the given keys has signed the file: the eight hex digits between the plus signs of its line."""
    entries: list[Entry] = []
    payloads: list[ProvenPayload] = []
    state: str = ""
    """The job's state after these records."""
    checked: list[str] = []
    not_proven: list[str] = []


class JobChecker:
    """Checks the decoded records of a proof whose file is intact. ``trusted`` are the keys that it lists."""

    def __init__(
        self, proof: Proof, tenant: str, trusted: Mapping[str, Ed25519Verifier], entries: Sequence[Entry]
    ) -> None:
        self._proof, self._tenant, self._report = proof, tenant, ProofReport()
        self._key_sets = list_keys_ever(trusted)
        placed = (entry for entry in entries if is_allowed_on_topic(type(entry[1]).__name__, entry[0].topic))
        self._entries = {
            get_position(entry[0]): entry for entry in sorted(placed, key=lambda one: get_time_order(one[0]))
        }
        self._state = ControlState()
        self._snapshots: dict[str, Snapshot] = {}
        self._controls: list[Control] = [Control(self._state, tenant, None, keys) for keys in self._key_sets]
        self._payloads: dict[str, Any] = {}

    def run(self) -> ProofReport:
        """Check everything. Call once."""
        self._read_control()
        self._check_causes()
        self._check_payloads()
        for decision in self._list_own(ev.Decision):
            self._check_decision(decision)
        for accepted in self._list(ev.VerdictAccepted):
            self._check_verdict(accepted)
        for resolution in self._list(ev.Resolution):
            self._check_resolution(resolution)
        for resolved in self._list(ev.Resolved):
            self._check_resolved(resolved)
        for granted in self._list_own(ev.Granted):
            self._check_grant(granted)
        self._check_outcome()
        self._report.state = reduce(apply, self._list_own(ev.SubmissionEvent), JobView()).state or "refused"
        self._report.faults = list(dict.fromkeys(self._report.faults))
        self._report.entries = list(self._entries.values())
        self._report.not_proven += NOT_PROVEN
        self._report.checked = [escape_line(text) for text in dict.fromkeys(self._report.checked)]
        self._report.not_proven = list(dict.fromkeys(self._report.not_proven))
        return self._report

    def _fail(self, message: str) -> None:
        self._report.faults.append(escape_line(message))

    def _list(self, cls: type[E]) -> list[E]:
        return [event for _, event in self._entries.values() if isinstance(event, cls)]

    def _list_own(self, cls: type[E]) -> list[E]:
        """Return the events of a class about this job; a permit brings some about another."""
        own = (self._proof.job_id, self._proof.agent_id)
        return [one for one in self._list(cls) if (getattr(one, "job_id", None), getattr(one, "agent_id", None)) == own]

    def _get_cause(self, event: ev.Journal) -> Entry | None:
        return self._entries.get((event.cause.topic, event.cause.partition, event.cause.offset))

    def _find_signer(self, record: Record) -> tuple[str, Control] | None:
        """Return who has signed a record with a public key that the proof vouches for, and under which policy."""
        topic = to_kafka_name(self._tenant, record.topic)
        for control in self._controls:
            keys = partial(control.get_verifier, at_ms=record.timestamp_ms)
            checked = check_signature(record.headers, topic, record.key, record.value, keys)
            if checked.code is None and checked.principal is not None:
                return checked.principal.key_id, control
        return None

    def _is_signed_by(self, record: Record, key_id: str) -> bool:
        return (signer := self._find_signer(record)) is not None and signer[0] == key_id

    # --- policies, enrolments and commands

    def _read_control(self) -> None:
        """Take what operators have signed. Other records of the control topics had no effect, and are not told."""
        members = self._state.members
        for record, event in list(self._entries.values()):
            if isinstance(event, ev.SnapshotPublished):
                snapshot = Snapshot(event.name, event.digest, event.documents, record.timestamp_ms)
                is_whole = hashlib.sha256(event.documents.encode()).hexdigest() == event.digest
                if is_whole and self._is_signed_by(record, event.publisher) and load_snapshot_terms(snapshot):
                    self._snapshots[event.digest] = snapshot
                    continue
                del self._entries[get_position(record)]
            elif isinstance(event, (ev.MemberEnrolled, ev.MemberRevoked)):
                changed = apply_member_event(ControlState(members=members), event, record.timestamp_ms)
                if self._is_signed_by(record, event.by) and not isinstance(changed, str):
                    members = changed
                    continue
                del self._entries[get_position(record)]
        logins = {login.subject: login for login in self._list(ev.LoginAccepted) if self._is_reported(login, members)}
        # `Control` takes no login from a web UI that is revoked now. Each record's own time is checked with its key.
        states = [
            ControlState(active=snapshot, members=members, logins=logins) for snapshot in self._snapshots.values()
        ]
        self._controls += [self._build_control(state, keys) for state in states for keys in self._key_sets]
        for position, (record, event) in list(self._entries.items()):
            if isinstance(event, ev.Command) and not self._is_signed_by(record, event.by):
                del self._entries[position]

    def _build_control(self, state: ControlState, keys: dict[str, Ed25519Verifier]) -> Control:
        control = Control(state, self._tenant, None, keys)
        members = {name: msgspec.structs.replace(member, revoked_at_ms=None) for name, member in state.members.items()}
        control.desk = Control(msgspec.structs.replace(state, members=members), self._tenant, None, keys).desk
        return control

    def _is_reported(self, login: ev.LoginAccepted, members: Mapping[str, Any]) -> bool:
        """Check that the web UI which a login names has signed the same groups for the same person."""
        record, report = self._get_cause(login) or (None, None)
        if (
            record is None
            or not isinstance(report, ev.LoginChecked)
            or (report.subject, report.groups) != (login.subject, login.groups)
        ):
            return False
        control = Control(ControlState(members=dict(members)), self._tenant, None, {})
        topic, key_id = to_kafka_name(self._tenant, record.topic), f"web/web#{login.member_id}"
        keys = {key_id: control.get_verifier(key_id, record.timestamp_ms)}
        return check_signature(record.headers, topic, record.key, record.value, keys.get).code is None

    def _find_control(self, digest: str) -> Control | None:
        return next((one for one in self._controls if one.state.active and one.state.active.digest == digest), None)

    # --- the job

    def _check_causes(self) -> None:
        if not self._list_own(ev.Journal):
            self._fail("the proof has no record about the job that it names")
        for event in self._list_own(ev.SubmissionEvent):
            if event.cause.topic != OUTPUTS and self._get_cause(event) is None:
                self._fail(f"the input that caused `{type(event).__name__}` number {event.seq} is missing")

    def _find_intent(self, event: ev.SubmissionEvent) -> Entry | None:
        """Return the intent with which an event's submission began."""
        firsts = (one for one in self._list_own(ev.SubmissionEvent) if one.seq == event.submission_seq)
        causes = filter(None, map(self._get_cause, firsts))
        return next((entry for entry in causes if isinstance(entry[1], ev.Intent)), None)

    def _check_payloads(self) -> None:
        intents = self._list_own(ev.Intent)
        hashes = [*(one.job_hash for one in intents), *(one.job_hash for one in self._list_own(ev.Decision))]
        for digest, opened in sorted(self._proof.payloads.items(), key=lambda item: item[0] not in hashes[:1]):
            content = opened.text.encode()
            if digest not in hashes or all(
                job_hash(content, one.topic, one.agent_id, one.risk_tags, opened.salt) != digest for one in intents
            ):
                self._fail("a payload in the file is not that of this job")
                continue
            try:
                self._payloads[digest] = parse_strict(content)
            except BadPayload as error:
                self._fail(f"a payload in the file could not have been judged: {error}")
        submitted = {one.job_hash for one in intents}
        self._report.payloads = [
            ProvenPayload(value, digest not in submitted) for digest, value in self._payloads.items()
        ]
        for digest in dict.fromkeys(hashes) if self._payloads else ():
            if digest not in self._payloads:
                whose = "that the agent sent" if digest in submitted else "as a reviewer EDITED it"
                self._report.not_proven.append(f"the payload {whose}: it was LEFT OUT of this file")

    def _check_decision(self, decision: ev.Decision) -> None:
        name, control = f"the decision {decision.decision}", self._find_control(decision.policy_digest)
        record, intent = self._find_intent(decision) or (None, None)
        activations = [
            command
            for at, command in self._entries.values()
            if isinstance(command, ev.Command) and at.topic == COMMANDS and at.offset <= decision.control_offset
            if command.kind == "activate" and command.policy_digest == decision.policy_digest
        ]
        if control is None or not activations or not all(one.by.startswith("operator/") for one in activations):
            self._fail(f"{name} names a policy that no operator has published and activated")
        elif (
            record is None
            or not isinstance(intent, ev.Intent)
            or intent.job_hash != (decision.submitted_hash or decision.job_hash)
        ):
            self._fail(f"{name} is not about the job that the agent has submitted")
        elif decision.submitted_hash and not any(one.edits for one in self._list_own(ev.Resolution)):
            self._fail(f"{name} is about an edited payload, and no reviewer has edited it")
        elif fault := find_decision_fault(
            control.policy,
            collect_policy_texts(self._snapshots[decision.policy_digest].documents),
            intent,
            decision,
            self._payloads.get(decision.job_hash, ERASED_PAYLOAD),
        ):
            self._fail(f"{name} cannot be recomputed: {fault}")
        else:
            has_payload = decision.job_hash in self._payloads
            source = "the payload and the other recorded facts" if has_payload else "the recorded facts"
            self._report.checked.append(f"{name} follows from policy {decision.policy_snapshot} and {source}")
            self._report.not_proven += (
                []
                if has_payload
                else ["that the facts were in the payload; a proof with --payload shows that, unless it was erased"]
            )
            self._check_sender(record, intent, control)
            if decision.submitted_hash:
                self._check_edit(decision.job_hash)

    def _check_edit(self, digest: str) -> None:
        """Check that a reviewer has signed the edited payload with this job hash."""
        self._report.checked.append("a reviewer EDITED the payload, and the gate judged the edited one again")
        signed = {verdict.edited_sha256: accepted for accepted, verdict in self._list_verdicts() if verdict.edits}
        opened = self._proof.payloads.get(digest)
        if opened is None:
            self._report.not_proven.append("what the edit was, and that the edited job is what the reviewer signed")
        elif accepted := signed.get(hash_payload(opened.text.encode(), opened.salt)):
            self._report.checked.append(f"the EDITED payload is the one that {accepted.approver_id} signed")
        elif None in signed:
            self._report.not_proven.append("that the EDITED payload is the reviewer's: their verdict has no hash of it")
        else:
            self._fail("the edited payload is not the one that a reviewer has signed")

    def _list_verdicts(self) -> list[tuple[ev.VerdictAccepted, ev.Verdict]]:
        """Return the verdicts that were counted, each with what was sent. `_check_verdict` checks the signatures."""
        pairs = ((accepted, self._get_cause(accepted)) for accepted in self._list(ev.VerdictAccepted))
        return [(accepted, cause[1]) for accepted, cause in pairs if cause and isinstance(cause[1], ev.Verdict)]

    def _check_sender(self, record: Record, intent: ev.Intent, control: Control) -> None:
        agent = control.policy.get_agent(intent.agent_id)
        if self._is_signed_by(record, f"agent/{intent.agent_id}"):
            self._report.checked.append(f"the intent is signed with a public key of {self._describe_signer(record)}")
        elif agent is not None and agent.key.kind == "hmac":
            self._report.not_proven.append("that the agent signed the intent: it shares its key with the gate")
        else:
            self._report.not_proven.append("that the agent signed the intent: its key then is not in this proof")

    def _describe_signer(self, record: Record) -> str:
        name, _, member_id = dict(record.headers)[KEY_ID].decode().partition("#")
        member = next((one for one in self._list(ev.MemberEnrolled) if one.member_id == member_id), None)
        name = name.partition("/")[2]
        return name if member is None else f"the enrolled {member.role} {member.name}, for {name}"

    def _find_request(self, request_id: str) -> ev.ApprovalRequest | None:
        """A second review has no request of its own: it is about that of the first."""
        draws = (one.request_id for one in self._list(ev.SecondReviewDrawn) if one.second_request_id == request_id)
        request_id = next(draws, request_id)
        return next((request for request in self._list(ev.ApprovalRequest) if request.request_id == request_id), None)

    def _check_verdict(self, accepted: ev.VerdictAccepted) -> None:
        (record, verdict), request = self._get_cause(accepted) or (None, None), self._find_request(accepted.request_id)
        name = f"the verdict of {accepted.approver_id}"
        if record is None or not isinstance(verdict, ev.Verdict) or request is None:
            self._fail(f"{name}, or its request, is missing")
        elif not self._is_signed_by(record, f"person/{accepted.approver_id}"):
            self._fail(f"{name} is not signed with a key that the policy gives them")
        elif any(
            getattr(verdict, field) != getattr(accepted, field)
            for field in ("request_id", "verdict", "reason", "choice", "edited")
        ):
            self._fail(f"{name} was counted as something else than they signed")
        elif verdict.job_hash not in (None, "", request.job_hash):
            self._fail(f"{name} is about another job than its request")
        elif is_barred(request, accepted.approver_id):
            self._fail(f"{name} is about their own job")
        else:
            bound = ", over the hash of the job" if verdict.job_hash else ""
            bound += "" if verdict.constraints == "{}" else f", with the constraints {verdict.constraints}"
            self._report.checked.append(
                f"{name} ({verdict.verdict}) is signed by {self._describe_signer(record)}{bound}"
            )

    def _check_resolution(self, resolution: ev.Resolution) -> None:
        if resolution.outcome != "approved" or resolution.kind not in _BLOCKING_KINDS:
            return
        request = self._find_request(resolution.request_id)
        if request is not None and request.job_hash != resolution.job_hash:
            self._fail(f"the approval {resolution.request_id} is about another job than its request")
        elif resolution.edits is not None and not any(
            one.edits == resolution.edits for _, one in self._list_verdicts()
        ):
            self._fail(f"request {resolution.request_id} ended with edits that no reviewer has signed")
        else:
            is_timeout = any(one.approver_id.startswith(BY_POLICY) for one in resolution.verdicts)
            self._check_quorum(resolution.request_id, is_timeout=is_timeout)

    def _check_resolved(self, resolved: ev.Resolved) -> None:
        """Check how the story says that a request ended. The gate acts on its twin, the `Resolution`."""
        by, request = resolved.by or "", self._find_request(resolved.request_id)
        if resolved.outcome == "denied" or (resolved.outcome == "approved" and by and not by.startswith(BY_POLICY)):
            self._require_verdict(by, "deny" if resolved.outcome == "denied" else "approve", resolved.request_id)
        is_other = request is not None and (
            request.kind not in _BLOCKING_KINDS or request.request_id != resolved.request_id
        )
        if resolved.outcome == "approved" and not is_other:
            self._check_quorum(resolved.request_id, is_timeout=by.startswith(BY_POLICY))

    def _require_verdict(
        self, person: str, kind: str | None, request_id: str | None, quoted: str | None = None
    ) -> None:
        """Fail unless a person gave a verdict of this kind on this request, whose reason is ``quoted``.

        None fits all.
        """
        if not any(
            one.approver_id == person
            and kind in (None, one.verdict)
            and request_id in (None, one.request_id)
            and (quoted is None or quoted.startswith(one.reason or ""))
            for one in self._list(ev.VerdictAccepted)
        ):
            self._fail(f"the records name a decision, and there is no such verdict of {person or 'anybody'}")

    def _check_quorum(self, request_id: str, *, is_timeout: bool) -> None:
        request = self._find_request(request_id)
        if request is None or (control := self._find_control(request.policy_digest)) is None:
            self._fail(f"the approval {request_id} has no request under a published policy")
            return
        accepted: list[ev.VerdictAccepted] = []
        for latest in (one for one in self._list(ev.VerdictAccepted) if one.request_id == request.request_id):
            accepted = [*(one for one in accepted if one.approver_id not in latest.dropped_approvers), latest]
        votes = [CountedVerdict(one.acting_for or one.approver_id, one.verdict) for one in accepted]
        facts = {fact.name: fact.value for fact in request.facts}
        action = RequestedAction(request.agent_id, request.topic, frozenset(request.risk_tags), facts)
        terms = control.policy.requests.resolve_settings(
            request.rules, control.policy.get_action(request.topic), action
        )
        # The request's own thresholds include what the submitter asked for; the policy's show that none was lowered.
        own = {(threshold.layer, threshold.rule) for threshold in request.thresholds}
        lowered = [
            one
            for one in terms.thresholds
            if (one.layer, one.rule) not in own or one.approve not in [other.approve for other in request.thresholds]
        ]
        if request.kind == "intent" and lowered:
            self._fail(f"request {request.request_id} asks for fewer people than its policy does")
        elif is_timeout and not any(vote.verdict == "approve" for vote in votes):
            if votes or request.on_timeout != "approve" or terms.on_timeout != "approve":
                self._fail(
                    f"request {request.request_id} was approved by its deadline, which its policy does not allow"
                )
            self._report.checked.append(
                "NO PERSON approved: the policy lets this request pass when nobody answers in time"
            )
        elif all(
            Thresholds(one.desk, request.rules, request.thresholds).count_missing(votes)
            for one in self._controls
            if one.is_ready
        ):
            self._fail(f"request {request.request_id} was approved by fewer people than its rules ask for")
        else:
            people = ", ".join(dict.fromkeys(vote.member for vote in votes if vote.verdict == "approve"))
            self._report.checked.append(f"the approval by {people} meets what the rules ask for")

    def _check_grant(self, granted: ev.Granted) -> None:
        earlier = [one for one in self._list_own(ev.Decision) if granted.submission_seq <= one.seq < granted.seq]
        decision = max(earlier, key=lambda one: one.seq, default=None)
        if decision is None or decision.job_hash != granted.job_hash or decision.decision == "DENY":
            self._fail(f"attempt {granted.attempt} was granted without a decision that allows this job")
        elif (reason := self._find_permission(decision, granted)) is None:
            self._fail(f"attempt {granted.attempt} was granted without the approval that its decision asks for")
        elif not self._keeps_constraints(decision, granted):
            self._fail(
                f"attempt {granted.attempt} was granted with wider constraints than its decision or a reviewer set"
            )
        else:
            self._report.checked.append(f"attempt {granted.attempt} was granted {reason}")
            if granted.pool == AGENT_POOL:
                self._report.not_proven.append("that the agent kept to its permission: it runs this job itself")

    def _keeps_constraints(self, decision: ev.Decision, granted: ev.Granted) -> bool:
        control = self._find_control(decision.policy_digest)
        request_ids = {decision.request_id, decision.again_after}
        approvals = (
            one for _, one in self._list_verdicts() if one.verdict == "approve" and one.request_id in request_ids
        )
        limits = [decision.constraints, *(one.constraints for one in approvals)]
        return control is not None and all(is_within(control.policy, granted.constraints, one) for one in limits)

    def _find_permission(self, decision: ev.Decision, granted: ev.Granted) -> str | None:
        """Return what let a job run after a decision, in words; None if the proof has nothing."""
        approvals = [one for one in self._list(ev.Resolution) if one.outcome == "approved" and one.kind == "intent"]
        own = [
            one
            for one in approvals
            if one in self._list_own(ev.Resolution) and one.job_hash in (decision.job_hash, decision.submitted_hash)
        ]
        if decision.decision != "REQUIRE_APPROVAL":
            is_observed = decision.observed is not None and decision.observed.decision in ("REQUIRE_APPROVAL", "DENY")
            return (
                "because the rules that would have stopped it were ONLY OBSERVED"
                if is_observed
                else "by the policy alone"
            )
        if decision.request_id is not None:
            keys = {rule.key for one in own for rule in one.rules}
            is_met = any(one.request_id == decision.request_id for one in own) and (
                decision.again_after or {rule.key for rule in decision.rules} <= keys
            )
            return "after that approval" if is_met else None
        if decision.permit_ids:
            given = {one.permit_id for one in self._list(ev.PermitGiven)}
            self._report.not_proven.append("that the permit covers this job, and was not used up or ended")
            return f"under the permit {', '.join(decision.permit_ids)}" if {*decision.permit_ids} <= given else None
        if decision.break_glass is not None:
            access = [
                one
                for one in self._list(ev.Command)
                if (one.kind, one.command_id) == ("break_glass", decision.break_glass)
            ]
            is_open = access and granted.at_ms <= (access[0].until_ms or 0)
            return f"WITHOUT APPROVAL, under the emergency access of {access[0].by}" if is_open else None
        if own and not decision.asks_user:
            return "after that approval" if decision.submitted_hash else "after an earlier approval of the same job"
        is_confirmed = any(one.answer in ("confirmed", "prompted") for one in self._list_own(ev.ConfirmationRecorded))
        return "WITHOUT A REVIEWER, on the agent's report that its user confirms it" if is_confirmed else None

    def _check_outcome(self) -> None:
        grant_ids = {granted.grant_id for granted in self._list_own(ev.Granted)}
        for event in self._list_own(ev.SubmissionEvent):
            if isinstance(event, (ev.AttemptRunning, ev.Result, ev.Quarantined)) and event.grant_id not in grant_ids:
                self._fail(f"attempt {event.attempt} ran without a grant")
        for result in self._list_own(ev.Result):
            if result.by is not None:
                self._require_verdict(result.by.removeprefix(_PERSON), None, result.request_id)
        for closed in self._list_own(ev.Closed):
            self._check_closed(closed)
        if self._proof.is_shortened:
            self._report.not_proven.append(
                "every refusal and every look at a request: the proof has only the first ones"
            )

    def _check_closed(self, closed: ev.Closed) -> None:
        cause = (self._get_cause(closed) or (None, None))[1]
        if isinstance(cause, ev.Result):
            fits = closed.outcome == ("succeeded" if cause.succeeded else "failed")
        else:
            has_result = any(one.submission_seq == closed.submission_seq for one in self._list_own(ev.Result))
            fits = closed.outcome in ("failed", "unknown") or (closed.outcome != "succeeded" and not has_result)
        if not fits:
            self._fail(f"the job's end, `{closed.outcome}`, does not fit its result, or it has none")
        if closed.outcome == "denied" and closed.by is not None and closed.by.startswith(_PERSON):
            self._require_verdict(closed.by.removeprefix(_PERSON), "deny", None, closed.reason)
