"""Check what the proven records of one job say: signatures, decisions, quorums, and the reason for each grant.

The Merkle tree shows that the log has these records, but the operator holds the log's key and could sign a false
history. This module shows that the records fit together, so a false history needs the reviewers' keys as well. For
example, if the gate has granted a job that needs approval and no reviewer has signed a verdict, the report has this
fault:

    attempt 1 was granted without the approval that its decision asks for

The report also lists in plain sentences what was checked and what a proof cannot show, so that a reader does not trust
it for more than it proves. This module is pure.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import reduce
from typing import Any, Final

import msgspec
from msgspec.structs import astuple, replace

from sluicegate.policies.people.offers import is_barred
from sluicegate.processors.base.chains import Chain
from sluicegate.processors.base.control import Control
from sluicegate.processors.base.requests import CONFIRMABLE_KINDS
from sluicegate.processors.gate.end_users import needs_countersignature
from sluicegate.processors.tree.index import INDEXED_TOPICS
from sluicegate.processors.tree.proof import Proof
from sluicegate.processors.verify.local_time import list_possible_zones
from sluicegate.processors.verify.proven_approval import (
    ApprovalChecker,
    Edit,
    JudgedIntent,
    list_delegations,
    may_stand_in,
)
from sluicegate.processors.verify.proven_chain import find_chain_fault
from sluicegate.processors.verify.proven_decision import (
    has_unknown_parent,
    is_denied_before,
    is_within,
    recompute_decision,
)
from sluicegate.processors.verify.proven_lookup import check_lookup
from sluicegate.processors.verify.proven_model import find_answer_fault
from sluicegate.processors.verify.proven_order import GATE_EVENTS, REVIEW_EVENTS, iter_order_faults
from sluicegate.processors.verify.proven_records import Entry, ProvenRecords
from sluicegate.processors.verify.proven_requests import iter_request_faults
from sluicegate.processors.verify.recorded_reading import ERASED_PAYLOAD
from sluicegate.processors.verify.wording import collect_policy_texts
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.payload import hash_payload, job_hash, parse_strict
from sluicegate.streams.contract.engine import Position, Record
from sluicegate.streams.contract.topics import COMMANDS, OUTPUTS
from sluicegate.streams.keys.identity import (
    API_PRINCIPAL,
    STALE_AFTER_MS,
    Ed25519Verifier,
    get_countersignature,
    get_signed_ms,
)
from sluicegate.streams.views.jobs import JobView, apply
from sluicegate.text.safe_text import escape_line

_SIGNED_FIELDS: Final = (
    *("request_id", "verdict_id", "verdict", "reason", "choice", "edited"),
    *("error_class", "severity", "ticket"),
)
"""The fields that the desk's `VerdictAccepted` must copy unchanged from the reviewer's signed `Verdict`."""
_CHECKED: Final = (
    ev.SnapshotPublished,
    ev.Command,
    ev.MemberEnrolled,
    ev.MemberRevoked,
    ev.VerdictAccepted,
    ev.ModelAnswered,
)
_CHECKED_IF_OWN: Final = (*GATE_EVENTS, *REVIEW_EVENTS, ev.Resolved, ev.Finding)
_VERDICT_SUBJECTS: Final = {
    "output": " on the held output",
    "lost_attempt": " on another attempt",
    "audit": " in the audit of the finished job",
    "break_glass": " in the review of the emergency access",
    "second_review": " in the second review",
}
"""How the report says what a verdict is about, by the kind of request. The job's own approval has no entry."""
OTHER_KEY_HOLDERS: Final = (
    "that only a reviewer could sign in their name: a web UI signs for people, and the operator may have made their key"
)
NOT_PROVEN: Final = (
    "that the log has no other record about this job, such as a later finding",
    "that the key's holder has signed no other history; to check, run `verify --against` this file on the whole log",
    "that this policy was in force: it may have been replaced, or have waited for a sign-off",
    "that nothing was paused, and that no reviewer had lost their rights",
    "the hour, facts from the agent's past, such as sums and its level, and risk tags that were read in the arguments",
    "conditions on a path, which depend on the agent's folder, and that the draw for a second review was fair",
    "the review of the output, and what the job really did",
    "the lines with a `*`, reasons that no person has signed, and whatever else is not listed as checked",
    "that no key was stolen at that time: a key that was replaced later still verifies what it had signed",
    "the times, which are those of the operator's Kafka, and so that a verdict came before its deadline and the job",
)


class ProvenPayload(msgspec.Struct):
    """A parsed payload that matches its job hash. It is the agent's own, unless a reviewer has edited it."""

    value: Any
    is_edited: bool


class ProofReport(msgspec.Struct):
    """The result for one proof. All texts are escaped. ``entries`` are the records to show, oldest first."""

    faults: list[str] = []
    log: str = ""
    log_size: int = 0
    key_id: str = ""
    """Which of the given keys has signed the file: the eight hex digits between the plus signs of its line."""
    entries: list[Entry] = []
    unchecked: set[Position] = set()
    """The entries that were not checked against the others. Only the log's key vouches for them."""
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
        self._proof, self._report = proof, ProofReport()
        self._records = ProvenRecords(proof, tenant, trusted, entries)
        self._approvals = ApprovalChecker(self._records)
        self._payloads: dict[str, Any] = {}
        """The parsed payloads that match their job hash, by that hash."""

    def run(self) -> ProofReport:
        """Check everything. Call once."""
        self._check_causes()
        self._check_payloads()
        # The decisions come first and in order, because they determine which approvals the grants can rely on.
        for decision in sorted(self._records.list_own(ev.Decision), key=lambda decision: decision.seq):
            self._check_decision(decision)
        for accepted in self._records.list_all(ev.VerdictAccepted):
            self._check_verdict(accepted)
        for answered in self._records.list_all(ev.ModelAnswered):
            self._check_model_answer(answered)
        for fault in self._approvals.faults:
            self._fail(fault)
        for resolution in self._records.list_own(ev.Resolution):
            self._check_resolution(resolution)
        for resolved in self._records.list_own(ev.Resolved):
            self._check_resolved(resolved)
        for granted in self._records.list_own(ev.Granted):
            self._check_grant(granted)
        for fault in (*iter_request_faults(self._records), *iter_order_faults(self._records)):
            self._fail(fault)
        self._report_end()
        self._report.state = reduce(apply, self._records.list_own(ev.SubmissionEvent), JobView()).state or "refused"
        self._report.faults = list(dict.fromkeys(self._report.faults))
        self._report.entries = list(self._records.entries.values())
        self._report.unchecked = {
            position for position, (_, event) in self._records.entries.items() if not self._is_checked(event)
        }
        self._report.not_proven += NOT_PROVEN
        self._report.checked = [escape_line(text) for text in dict.fromkeys(self._report.checked)]
        self._report.not_proven = [escape_line(text) for text in dict.fromkeys(self._report.not_proven)]
        return self._report

    def _fail(self, message: str) -> None:
        self._report.faults.append(escape_line(message))

    def _check_causes(self) -> None:
        """Check that the proof has the input of every event of the job, and no input that nothing has answered."""
        if not self._records.list_own(ev.Journal):
            self._fail("the proof has no record about the job that it names")
        for event in self._records.list_own(ev.SubmissionEvent):
            if event.cause.topic != OUTPUTS and self._records.get_cause(event) is None:
                self._fail(f"the input that caused `{type(event).__name__}` number {event.seq} is missing")
        causes: set[tuple[Any, ...]] = set()
        for _, answer in self._records.entries.values():
            cause = getattr(answer, "cause", None)
            if cause is not None and not isinstance(answer, ev.Refused):  # A proof never has a refused input.
                causes.add(astuple(cause))
        for position, (record, sent) in self._records.entries.items():
            if record.topic not in INDEXED_TOPICS and position not in causes:
                self._fail(f"the proof has an input, `{type(sent).__name__}`, that no event answers")

    def _is_checked(self, event: ev.Event) -> bool:
        """Return whether an event was checked against the other records. The story marks the others with a `*`."""
        if isinstance(event, ev.PermitGiven):
            return self._approvals.is_signed(event)
        if isinstance(event, ev.RequestOpened):  # Only a request that let the job run is compared with the policy.
            return self._approvals.get_approval(event.request_id) is not None
        if isinstance(event, ev.Intent):
            judged = filter(None, map(self._find_intent, self._records.list_own(ev.Decision)))
            return any(event is intent for _, intent in judged)
        return isinstance(event, _CHECKED) or (isinstance(event, _CHECKED_IF_OWN) and self._records.is_own(event))

    def _find_intent(self, event: ev.SubmissionEvent) -> Entry | None:
        """Return the intent with which an event's submission began."""
        for first_event in self._records.list_own(ev.SubmissionEvent):
            if first_event.seq != event.submission_seq:
                continue
            record, cause = self._records.get_cause(first_event) or (None, None)
            if record is not None and isinstance(cause, ev.Intent):
                return record, cause
        return None

    def _check_payloads(self) -> None:
        """Check that each payload in the file has the job's hash, and report the payloads that were left out.

        The file's signature does not cover the payloads, so only their hashes protect them.
        """
        intents = self._records.list_own(ev.Intent)
        submitted_hashes = [intent.job_hash for intent in intents]
        # After an edit, a decision has a hash that no intent has.
        hashes = submitted_hashes + [decision.job_hash for decision in self._records.list_own(ev.Decision)]
        # The report shows the agent's original payload first.
        payloads = sorted(self._proof.payloads.items(), key=lambda item: item[0] not in hashes[:1])
        for digest, opened in payloads:
            content = opened.text.encode()
            computed_hashes = (
                job_hash(content, intent.topic, intent.agent_id, intent.risk_tags, opened.salt) for intent in intents
            )
            if digest not in hashes or digest not in computed_hashes:
                self._fail("a payload in the file is not that of this job")
                continue
            try:
                self._payloads[digest] = parse_strict(content)
            except BadPayload as error:
                self._fail(f"a payload in the file could not have been judged: {error}")
        self._report.payloads = [
            ProvenPayload(value, is_edited=digest not in submitted_hashes) for digest, value in self._payloads.items()
        ]
        if not self._payloads:
            return
        # If the file shows only some of the payloads, a reader could take one of those for the payload that ran.
        for digest in dict.fromkeys(hashes):
            if digest not in self._payloads:
                whose = "that the agent sent" if digest in submitted_hashes else "as a reviewer EDITED it"
                self._report.not_proven.append(f"the payload {whose}: it was LEFT OUT of this file")

    def _check_decision(self, decision: ev.Decision) -> None:
        """Check that a decision is about the submitted job, and follows from a policy that an operator activated."""
        name = f"the decision {decision.decision}"
        control = self._records.find_control(decision.policy_digest)
        record, intent = self._find_intent(decision) or (None, None)
        edit = self._approvals.get_edit(decision.submission_seq)
        if control is None or not self._is_activated_by_operator(decision):
            self._fail(f"{name} names a policy that no operator has published and activated")
        elif control.policy.snapshot_name != decision.policy_snapshot:
            self._fail(f"{name} gives its policy the name of another")
        elif (
            record is None
            or not isinstance(intent, ev.Intent)
            or intent.job_hash != (decision.submitted_hash or decision.job_hash)
        ):
            self._fail(f"{name} is not about the job that the agent has submitted")
        elif not self._names_valid_approval_source(decision):
            self._fail(f"{name} names a request, a user, a permit or emergency access that it cannot have")
        elif decision.submitted_hash and edit is None:
            self._fail(f"{name} is about an edited payload, and no reviewer has edited it")
        elif fault := find_chain_fault(self._records, control.policy, intent, decision):
            self._fail(f"{name} {fault}")
        else:
            snapshot = self._records.snapshots[decision.policy_digest]
            texts = collect_policy_texts(snapshot.documents, snapshot.parts)
            payload = self._payloads.get(decision.job_hash, ERASED_PAYLOAD)
            subject = recompute_decision(control.policy, texts, intent, decision, payload)
            if isinstance(subject, str):
                self._fail(f"{name} cannot be recomputed: {subject}")
                return
            self._check_lookup(control, decision)
            self._approvals.add_decision(JudgedIntent(decision, intent, control, subject))
            follows = f"{name} follows from policy {decision.policy_snapshot}"
            if is_denied_before(decision):
                self._report.not_proven.append(
                    f"that a reviewer had denied an identical call, which is the reason for {name}; `verify` shows that"
                )
            elif has_unknown_parent(decision):
                self._report.not_proven.append(
                    f"that a parent was unknown, which is the reason for {name}; `verify` shows that"
                )
            elif decision.job_hash in self._payloads:
                self._report.checked.append(f"{follows} and the payload and the other recorded facts")
            else:
                self._report.checked.append(f"{follows} and the recorded facts")
                self._report.not_proven.append(
                    "that the facts were in the payload; a proof with --payload shows that, unless it was erased"
                )
            self._report_sender(record, intent, control)
            self._check_user(record, intent)
            if decision.submitted_hash and edit is not None:
                self._check_edit(decision.job_hash, edit)

    def _check_lookup(self, control: Control, decision: ev.Decision) -> None:
        """Check a decision's looked-up facts, and that no later grant rests on them."""
        action = control.policy.get_action(decision.topic)
        if action.outbound:
            self._report.not_proven.append("the findings in the outbound text; `verify` shows those")
        if action.lookup is None:
            return
        fault, proven = check_lookup(self._records, action.lookup, decision)
        if fault is not None:
            self._fail(f"the decision {decision.decision} {fault}")
        if proven is not None:
            self._report.checked.append(proven)
            self._report.not_proven.append("that the lookup's answer was true, and conditions on looked-up texts")
        later: list[ev.Decision | ev.Granted] = [
            *self._records.list_own(ev.Decision),
            *self._records.list_own(ev.Granted),
        ]
        for event in sorted((event for event in later if event.seq > decision.seq), key=lambda event: event.seq):
            if isinstance(event, ev.Decision):
                return
            if event.cause != decision.cause:
                self._fail(f"attempt {event.attempt} was granted after a wait, without looking its facts up again")

    def _is_activated_by_operator(self, decision: ev.Decision) -> bool:
        """Return whether the decision's policy was activated before the decision, and only by operators."""
        activated_by: list[str] = []
        for record, command in self._records.entries.values():
            if not isinstance(command, ev.Command) or record.topic != COMMANDS:
                continue
            activates_policy = command.kind == "activate" and command.policy_digest == decision.policy_digest
            if activates_policy and record.offset <= decision.control_offset:
                activated_by.append(command.by)
        return bool(activated_by) and all(signer.startswith("operator/") for signer in activated_by)

    def _names_valid_approval_source(self, decision: ev.Decision) -> bool:
        """Return whether a decision names at most one way to meet its rules, and the proof has what it names."""
        permit_ids = {given.permit_id for given in self._records.list_all(ev.PermitGiven)}
        if not permit_ids.issuperset(decision.permit_ids):
            return False
        commands = self._records.list_all(ev.Command)
        emergency_ids = {command.command_id for command in commands if command.kind == "break_glass"}
        if decision.break_glass is not None and decision.break_glass not in emergency_ids:
            return False
        asks_reviewers = bool(decision.request_id)
        if asks_reviewers != (decision.asks in ("reviewers", "model")):
            return False
        request = self._records.find_request(decision.request_id or "")
        if request is not None and (request.model_id is not None) != (decision.asks == "model"):
            return False
        asks_nobody = bool(decision.break_glass or decision.permit_ids)
        way_count = sum((asks_reviewers, decision.asks == "user", asks_nobody))
        ways_max = 1 if decision.decision == "REQUIRE_APPROVAL" else 0
        return way_count <= ways_max

    def _check_edit(self, digest: str, edit: Edit) -> None:
        """Check that the last reviewer who edited the job has signed the payload with this job hash."""
        self._report.checked.append("a reviewer EDITED the payload, and the gate judged the edited one again")
        opened = self._proof.payloads.get(digest)
        if opened is None:
            self._report.not_proven.append("what the edit was, and that the edited job is what the reviewer signed")
        elif edit.sha256 == hash_payload(opened.text.encode(), opened.salt):
            self._report.checked.append(f"the EDITED payload is the one that {edit.person} signed")
        elif edit.sha256 is None:
            self._report.not_proven.append("that the EDITED payload is the reviewer's: their verdict has no hash of it")
        else:
            self._fail("the edited payload is not the one that a reviewer has signed")

    def _report_sender(self, record: Record, intent: ev.Intent, control: Control) -> None:
        """Report whether the agent's signature on the intent could be checked with a public key."""
        agent = control.policy.get_agent(intent.agent_id)
        if self._records.is_signed_by(record, f"agent/{intent.agent_id}"):
            self._report.checked.append(
                f"the intent is signed with a public key of {self._records.describe_signer(record)}"
            )
        elif agent is not None and agent.key.kind == "hmac":
            self._report.not_proven.append("that the agent signed the intent: it shares its key with the gate")
        else:
            self._report.not_proven.append("that the agent signed the intent: its key then is not in this proof")

    def _check_user(self, record: Record, intent: ev.Intent) -> None:
        """Check that the agent API has signed an intent whose end user it is said to have authenticated."""
        if intent.user_source == "agent":
            return
        name = f"the end user {intent.on_behalf_of}"
        if not needs_countersignature(intent, record):
            self._report.not_proven.append(f"that {name} was authenticated; `verify` shows that")
        elif self._records.is_signed_by(replace(record, headers=get_countersignature(record.headers)), API_PRINCIPAL):
            self._report.checked.append(f"the agent API has signed that it authenticated {name}")
        else:
            self._fail(f"{name} counts as authenticated, but the agent API has not signed the intent")

    def _check_verdict(self, accepted: ev.VerdictAccepted) -> None:
        """Check that a counted verdict is the one that its reviewer signed, and that it may count."""
        record, verdict = self._records.get_cause(accepted) or (None, None)
        request = self._records.find_request(accepted.request_id)
        name = f"the verdict of {accepted.approver_id}"
        if record is None or not isinstance(verdict, ev.Verdict) or request is None:
            self._fail(f"{name}, or its request, is missing")
        elif not self._records.is_signed_by(record, f"person/{accepted.approver_id}"):
            self._fail(f"{name} is not signed with a key that the policy gives them")
        elif any(getattr(verdict, field) != getattr(accepted, field) for field in _SIGNED_FIELDS):
            self._fail(f"{name} was counted differently from what they signed")
        elif verdict.job_hash not in (None, "", request.job_hash):
            self._fail(f"{name} is about another job than its request")
        elif record.timestamp_ms - get_signed_ms(record.headers) > STALE_AFTER_MS:
            self._fail(f"{name} was signed more than a day before the log has it")
        elif is_barred(request, accepted.approver_id):
            self._fail(f"{name} is about their own job")
        elif not self._is_true_about_own_work(request, accepted, verdict):
            self._fail(f"{name} is about their own job, and is no developer's confirmation")
        elif accepted.acting_for and not may_stand_in(self._records, self._records.list_desks(), accepted):
            self._fail(f"{name} counts for {accepted.acting_for}, who had not made them their deputy")
        else:
            # A delegation that was signed after the verdict is no fault. The two signers' clocks may differ, and the
            # desk counts a verdict that was still on its way when the delegation arrived.
            delegations = list_delegations(self._records, accepted)
            delegated_ms = [get_signed_ms(delegation.headers) for delegation, _ in delegations]
            if min(delegated_ms, default=0) > get_signed_ms(record.headers):
                self._report.not_proven.append(
                    f"that {accepted.approver_id} was a deputy: by the signers' clocks, "
                    f"{accepted.acting_for} delegated AFTER the verdict"
                )
            self._report_verdict(accepted.approver_id, record, verdict, request)

    def _is_true_about_own_work(
        self, request: ev.ApprovalRequest, accepted: ev.VerdictAccepted, verdict: ev.Verdict
    ) -> bool:
        """Return whether a developer's yes is marked as their own work, and was possible in this tenant."""
        if (accepted.approver_id, accepted.verdict) != (request.confirmer, "approve"):
            return not accepted.is_own_work
        decisions = self._records.list_own(ev.Decision)
        is_run_by_agent = any(decision.pool == AGENT_POOL for decision in decisions)
        is_confirmable = request.kind in CONFIRMABLE_KINDS and request.request_id == accepted.request_id
        is_developer = accepted.approver_id in self._records.list_developers()
        return accepted.is_own_work and verdict.is_own_work and is_run_by_agent and is_confirmable and is_developer

    def _report_verdict(self, person: str, record: Record, verdict: ev.Verdict, request: ev.ApprovalRequest) -> None:
        """Say what a valid verdict is about, who has signed it, and what that leaves open."""
        name = f"the verdict of {person}"
        if not verdict.job_hash:
            self._report.not_proven.append(f"that {name} is about this payload: it has no hash of the job")
        self._report.not_proven.append(OTHER_KEY_HOLDERS)
        is_own = request in self._records.list_own(ev.ApprovalRequest)
        kind = request.kind if request.request_id == verdict.request_id else "second_review"
        if is_own:
            about, which_job = _VERDICT_SUBJECTS.get(kind, ""), "the job"
        elif request.kind == "level":
            about, which_job = f" on the sign-off of the model {request.model_id}", "the model's results"
        else:  # The verdict has given a permit that this job uses.
            about, which_job = f" on ANOTHER job, {request.job_id},", "that job"
        sentence = f"{name} ({verdict.verdict}){about} is signed by {self._records.describe_signer(record)}"
        if verdict.job_hash:
            sentence += f", over the hash of {which_job}"
        if verdict.constraints != "{}":
            sentence += f", with the constraints {verdict.constraints}"
        # An operator can give the reviewer a new key while the job waits, so the reader is told about that.
        key_sources = [policy.snapshot_name for policy in self._records.list_key_sources(record, f"person/{person}")]
        first_decision = min(self._records.list_own(ev.Decision), key=lambda decision: decision.seq, default=None)
        if first_decision is not None and key_sources and first_decision.policy_snapshot not in key_sources:
            sentence += f"; the key is from ANOTHER POLICY, {key_sources[0]}, than the one that first judged the job"
        self._report.checked.append(sentence)

    def _check_model_answer(self, answered: ev.ModelAnswered) -> None:
        """Check that a model has signed its answer, and say whether that answer has decided anything."""
        name = f"the answer of the model {answered.model_id} ({answered.answer})"
        decisions = [one for one in self._records.list_own(ev.Decision) if one.request_id == answered.request_id]
        has_approved = any(map(self._approvals.get_model, decisions))
        if fault := find_answer_fault(self._records, answered):
            self._fail(f"{name} {fault}")
        elif has_approved:
            self._report.checked.append(f"{name} is signed with its key, over the hash of the job")
            self._report.not_proven += [
                "that the model had earned its sign-off, and had not lost its authority since; `verify` shows that",
                "which model really answered, and what it saw: the operator runs the service that has its key",
            ]
        elif answered.sign_off_ids:
            self._fail(f"{name} is recorded as the job's approval, but does not count as one")
        else:
            self._report.checked.append(f"{name} is signed with its key, and did not decide the job")

    def _check_resolution(self, resolution: ev.Resolution) -> None:
        """Check that a resolution has the job hash of its request, and only edits that a reviewer has signed."""
        request = self._records.find_request(resolution.request_id)
        signed_edits = [verdict.edits for _, verdict in self._records.list_verdicts()]
        if request is not None and request.job_hash != resolution.job_hash:
            self._fail(f"the end of request {resolution.request_id} is about another job than its request")
        elif resolution.edits is not None and resolution.edits not in signed_edits:
            self._fail(f"request {resolution.request_id} ended with edits that no reviewer has signed")

    def _check_resolved(self, resolved: ev.Resolved) -> None:
        """Check the approval that let the job run. For any other end, the report says that the quorum is not proven."""
        if resolved.outcome == "approved" and resolved.kind == "intent":
            approval = self._approvals.get_approval(resolved.request_id)
            if approval is not None:
                self._report.checked.append(approval)
            else:
                self._fail(
                    f"the approval {resolved.request_id} does not follow from a decision, its request and the verdicts"
                )
        elif resolved.outcome in ("approved", "denied"):
            about = _VERDICT_SUBJECTS.get(resolved.kind or "", "")
            self._report.not_proven.append(f"that the policy lets {resolved.by} decide{about or ' against the job'}")

    def _check_grant(self, granted: ev.Granted) -> None:
        """Check that the last decision before a grant allows it, and that the grant keeps that decision's terms."""
        name = f"attempt {granted.attempt} was granted"
        decisions = self._records.list_own(ev.Decision)
        earlier = [decision for decision in decisions if granted.submission_seq <= decision.seq < granted.seq]
        decision = max(earlier, key=lambda decision: decision.seq, default=None)
        if decision is None or decision.job_hash != granted.job_hash or decision.decision == "DENY":
            self._fail(f"{name} without a decision that allows this job")
            return
        if (granted.topic, granted.pool) != (decision.topic, decision.pool):
            self._fail(f"{name} for another topic or pool than its decision")
            return
        levels = {agent.agent_id: agent.level for agent in decision.earlier_agents}
        if Chain(tuple(granted.ancestors), levels=levels).list_agents(granted.agent_id) != decision.earlier_agents:
            self._fail(f"{name} without the earlier agents of its decision")
            return
        reason = self._approvals.find_grant_reason(decision, granted)
        if reason is None:
            self._fail(f"{name} without the approval that its decision asks for")
            return
        model_id = next((entry.id for entry in granted.basis if entry.kind == "model"), None)
        if model_id != self._approvals.get_model(decision):
            self._fail(f"{name} with a false statement about which model, if any, approved the job")
            return
        if not self._keeps_constraints(decision, granted):
            self._fail(f"{name} with wider constraints than its decision or a reviewer set")
            return
        if not self._keeps_time_windows(decision, granted):
            self._fail(f"{name} for a start outside the hours for which it was judged")
            return
        if not self._approvals.has_true_basis(decision, granted):
            self._fail(f"{name} with a false statement about its basis")
            return

        if decision.decision != "REQUIRE_APPROVAL" and granted.basis[0].kind == "reviewers":
            reason = f"after the approval, and then also {reason.removesuffix(' alone')}"
        if any(granted.submission_seq < lost.seq < granted.seq for lost in self._records.list_own(ev.AttemptLost)):
            reason = f"after a request to repeat a lost attempt was approved, and otherwise {reason}"
        self._report.checked.append(f"{name} {reason}")
        if decision.permit_ids:
            self._report.not_proven.append(
                "that the permit covers this job and still held, or, if no rule has a route, who could give it"
            )
        if len(self._records.list_own(ev.Granted)) > 1 or granted.attempt > 1:
            self._report.not_proven.append("that the job had not already run in an earlier attempt")
        if granted.pool == AGENT_POOL:
            self._report.not_proven.append("that the agent stayed within its grant: the agent runs this job itself")

    def _keeps_time_windows(self, decision: ev.Decision, granted: ev.Granted) -> bool:
        """Return whether the decision's facts of `between` hold for as long as a worker may start the job."""
        control = self._records.find_control(decision.policy_digest)
        windows = {} if control is None else control.policy.get_time_windows(decision.topic)
        return all(
            any(
                hours.contains_in(zone, granted.at_ms) is fact.typed_value
                and hours.find_change_ms(zone, granted.at_ms, granted.start_by_ms) is None
                for zone in list_possible_zones(hours.zone, granted.at_ms)
            )
            for fact in decision.facts
            if (hours := windows.get(fact.name)) is not None and fact.value is not None
        )

    def _keeps_constraints(self, decision: ev.Decision, granted: ev.Granted) -> bool:
        """Return whether a grant's constraints are at least as tight as those of its decision and of every approval."""
        control = self._records.find_control(decision.policy_digest)
        limits = [decision.constraints, *self._approvals.list_constraints(decision)]
        # A reviewer who approves another attempt after a lost one can add constraints, too.
        lost_attempts = self._records.list_own(ev.AttemptLost)
        retry_request_ids = {lost.request_id for lost in lost_attempts if decision.seq < lost.seq < granted.seq}
        limits += [
            sent.constraints for _, sent in self._records.list_verdicts() if sent.request_id in retry_request_ids
        ]
        return control is not None and all(is_within(control.policy, granted.constraints, limit) for limit in limits)

    def _report_end(self) -> None:
        """Add to the report what `proven_order.py` has checked, and what remains open about the job's end."""
        if self._records.list_own(ev.Granted):
            self._report.checked.append("no grant was used twice, and an attempt had ended before the next was granted")
        if any(result.request_id is not None for result in self._records.list_own(ev.Result)):
            self._report.checked.append("the held output was released or withheld as its request had ended")
        for closed in self._records.list_own(ev.Closed):
            self._report.checked.append(f"the job's end, `{closed.outcome}`, fits its verdicts and its attempts")
            if closed.outcome == "withdrawn" or (closed.outcome == "unknown" and closed.by not in ("gate", "desk")):
                self._report.not_proven.append("who stopped the job, and why, unless a verdict says so")
        if self._proof.is_shortened:
            self._report.not_proven.append(
                "every refusal, alarm and view of a request: the proof has only the first ones"
            )
