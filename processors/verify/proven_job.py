"""Check what the proven records of one job say: signatures, decisions, quorums, and the reason for each grant. Pure.

The tree shows that the log has these records. This shows that they fit together, so an operator who writes a false
history needs the reviewers' keys, too.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import reduce
from typing import Any, Final

import msgspec
from msgspec.structs import astuple

from sluicegate.policies.people.offers import is_barred
from sluicegate.processors.base.control import Control
from sluicegate.processors.tree.index import INDEXED_TOPICS
from sluicegate.processors.tree.proof import Proof
from sluicegate.processors.verify.proven_approval import (
    ApprovalChecker,
    Edit,
    JudgedIntent,
    list_delegations,
    may_stand_in,
)
from sluicegate.processors.verify.proven_decision import is_within, recompute_decision
from sluicegate.processors.verify.proven_order import GATE_EVENTS, REVIEW_EVENTS, iter_order_faults
from sluicegate.processors.verify.proven_records import Entry, ProvenRecords
from sluicegate.processors.verify.proven_requests import iter_request_faults
from sluicegate.processors.verify.recorded_answers import ERASED_PAYLOAD
from sluicegate.processors.verify.wording import collect_policy_texts
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.payload import hash_payload, job_hash, parse_strict
from sluicegate.streams.contract.engine import Position, Record
from sluicegate.streams.contract.topics import COMMANDS, OUTPUTS
from sluicegate.streams.keys.identity import STALE_AFTER_MS, Ed25519Verifier, get_signed_ms
from sluicegate.streams.views.jobs import JobView, apply
from sluicegate.text.safe_text import escape_line

_SIGNED_FIELDS: Final = (
    *("request_id", "verdict_id", "verdict", "reason", "choice", "edited"),
    *("error_class", "severity", "ticket"),
)
_CHECKED: Final = (ev.SnapshotPublished, ev.Command, ev.MemberEnrolled, ev.MemberRevoked, ev.VerdictAccepted)
_CHECKED_IF_OWN: Final = (*GATE_EVENTS, *REVIEW_EVENTS, ev.Resolved, ev.Finding)
_VERDICT_SUBJECTS: Final = {
    "output": " on the held output",
    "lost_attempt": " on another attempt",
    "audit": " in the audit of the finished job",
    "break_glass": " in the review of the emergency access",
    "second_review": " in the second review",
}
"""What a verdict is about, by the kind of its request, unless that is whether the job may run."""
OTHER_KEY_HOLDERS: Final = (
    "that only a reviewer could sign in their name: a web UI signs for people, and the operator may have made their key"
)
NOT_PROVEN: Final = (
    "that the log has no other record about this job, such as a later finding",
    "that the key's holder has signed no other history; `verify --against` this file, on the whole log, shows that",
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
    """The result for one proof. All texts are escaped. ``entries`` are the records to tell, oldest first."""

    faults: list[str] = []
    log: str = ""
    log_size: int = 0
    key_id: str = ""
    """Which of the given keys has signed the file: the eight hex digits between the plus signs of its line."""
    entries: list[Entry] = []
    unchecked: set[Position] = set()
    """The entries that were not held against the others: only the log's key vouches for them."""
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

    def run(self) -> ProofReport:
        """Check everything. Call once."""
        self._check_causes()
        self._check_payloads()
        for decision in sorted(self._records.list_own(ev.Decision), key=lambda one: one.seq):
            self._check_decision(decision)
        for accepted in self._records.list_all(ev.VerdictAccepted):
            self._check_verdict(accepted)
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
        self._report.unchecked = {at for at, (_, event) in self._records.entries.items() if not self._is_checked(event)}
        self._report.not_proven += NOT_PROVEN
        self._report.checked = [escape_line(text) for text in dict.fromkeys(self._report.checked)]
        self._report.not_proven = [escape_line(text) for text in dict.fromkeys(self._report.not_proven)]
        return self._report

    def _fail(self, message: str) -> None:
        self._report.faults.append(escape_line(message))

    def _check_causes(self) -> None:
        if not self._records.list_own(ev.Journal):
            self._fail("the proof has no record about the job that it names")
        for event in self._records.list_own(ev.SubmissionEvent):
            if event.cause.topic != OUTPUTS and self._records.get_cause(event) is None:
                self._fail(f"the input that caused `{type(event).__name__}` number {event.seq} is missing")
        answers = (event for _, event in self._records.entries.values() if not isinstance(event, ev.Refused))
        causes = {astuple(cause) for event in answers if (cause := getattr(event, "cause", None)) is not None}
        for position, (record, sent) in self._records.entries.items():
            if record.topic not in INDEXED_TOPICS and position not in causes:
                self._fail(f"the proof has an input, `{type(sent).__name__}`, that no event answers")

    def _is_checked(self, event: ev.Event) -> bool:
        if isinstance(event, ev.PermitGiven):
            return self._approvals.is_signed(event)
        if isinstance(event, ev.RequestOpened):  # only a request that let the job run is held against the policy
            return self._approvals.get_approval(event.request_id) is not None
        if isinstance(event, ev.Intent):
            return any(
                event is entry[1] for entry in filter(None, map(self._find_intent, self._records.list_own(ev.Decision)))
            )
        return isinstance(event, _CHECKED) or (isinstance(event, _CHECKED_IF_OWN) and self._records.is_own(event))

    def _find_intent(self, event: ev.SubmissionEvent) -> Entry | None:
        """Return the intent with which an event's submission began."""
        firsts = (one for one in self._records.list_own(ev.SubmissionEvent) if one.seq == event.submission_seq)
        causes = filter(None, map(self._records.get_cause, firsts))
        return next((entry for entry in causes if isinstance(entry[1], ev.Intent)), None)

    def _check_payloads(self) -> None:
        intents = self._records.list_own(ev.Intent)
        hashes = [*(one.job_hash for one in intents), *(one.job_hash for one in self._records.list_own(ev.Decision))]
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
        name, control = f"the decision {decision.decision}", self._records.find_control(decision.policy_digest)
        record, intent = self._find_intent(decision) or (None, None)
        edit = self._approvals.get_edit(decision.submission_seq)
        activations = [
            command
            for at, command in self._records.entries.values()
            if isinstance(command, ev.Command) and at.topic == COMMANDS and at.offset <= decision.control_offset
            if command.kind == "activate" and command.policy_digest == decision.policy_digest
        ]
        if control is None or not activations or not all(one.by.startswith("operator/") for one in activations):
            self._fail(f"{name} names a policy that no operator has published and activated")
        elif control.policy.snapshot_name != decision.policy_snapshot:
            self._fail(f"{name} gives its policy the name of another")
        elif (
            record is None
            or not isinstance(intent, ev.Intent)
            or intent.job_hash != (decision.submitted_hash or decision.job_hash)
        ):
            self._fail(f"{name} is not about the job that the agent has submitted")
        elif not self._has_named_path(decision):
            self._fail(f"{name} names a request, a user, a permit or emergency access that it cannot have")
        elif decision.submitted_hash and edit is None:
            self._fail(f"{name} is about an edited payload, and no reviewer has edited it")
        else:
            texts = collect_policy_texts(self._records.snapshots[decision.policy_digest].documents)
            payload = self._payloads.get(decision.job_hash, ERASED_PAYLOAD)
            subject = recompute_decision(control.policy, texts, intent, decision, payload)
            if isinstance(subject, str):
                self._fail(f"{name} cannot be recomputed: {subject}")
                return
            self._approvals.add_decision(JudgedIntent(decision, intent, control, subject))
            has_payload = decision.job_hash in self._payloads
            source = "the payload and the other recorded facts" if has_payload else "the recorded facts"
            self._report.checked.append(f"{name} follows from policy {decision.policy_snapshot} and {source}")
            self._report.not_proven += (
                []
                if has_payload
                else ["that the facts were in the payload; a proof with --payload shows that, unless it was erased"]
            )
            self._check_sender(record, intent, control)
            if decision.submitted_hash and edit is not None:
                self._check_edit(decision.job_hash, edit)

    def _has_named_path(self, decision: ev.Decision) -> bool:
        """Return whether a decision names at most one way to meet its rules, and the proof has what it names."""
        waits = [bool(decision.request_id), decision.asks_user]
        paths = sum((*waits, bool(decision.break_glass or decision.permit_ids)))
        permit_ids = {one.permit_id for one in self._records.list_all(ev.PermitGiven)}
        emergencies = {one.command_id for one in self._records.list_all(ev.Command) if one.kind == "break_glass"}
        is_known = {*decision.permit_ids} <= permit_ids and decision.break_glass in (None, *emergencies)
        return is_known and paths <= (decision.decision == "REQUIRE_APPROVAL")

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

    def _check_sender(self, record: Record, intent: ev.Intent, control: Control) -> None:
        agent = control.policy.get_agent(intent.agent_id)
        if self._records.is_signed_by(record, f"agent/{intent.agent_id}"):
            self._report.checked.append(
                f"the intent is signed with a public key of {self._records.describe_signer(record)}"
            )
        elif agent is not None and agent.key.kind == "hmac":
            self._report.not_proven.append("that the agent signed the intent: it shares its key with the gate")
        else:
            self._report.not_proven.append("that the agent signed the intent: its key then is not in this proof")

    def _check_verdict(self, accepted: ev.VerdictAccepted) -> None:
        record, verdict = self._records.get_cause(accepted) or (None, None)
        request = self._records.find_request(accepted.request_id)
        name = f"the verdict of {accepted.approver_id}"
        if record is None or not isinstance(verdict, ev.Verdict) or request is None:
            self._fail(f"{name}, or its request, is missing")
        elif not self._records.is_signed_by(record, f"person/{accepted.approver_id}"):
            self._fail(f"{name} is not signed with a key that the policy gives them")
        elif any(getattr(verdict, field) != getattr(accepted, field) for field in _SIGNED_FIELDS):
            self._fail(f"{name} was counted as something else than they signed")
        elif verdict.job_hash not in (None, "", request.job_hash):
            self._fail(f"{name} is about another job than its request")
        elif record.timestamp_ms - get_signed_ms(record.headers) > STALE_AFTER_MS:
            self._fail(f"{name} was signed more than a day before the log has it")
        elif is_barred(request, accepted.approver_id):
            self._fail(f"{name} is about their own job")
        elif accepted.acting_for and not may_stand_in(self._records, self._records.list_desks(), accepted):
            self._fail(f"{name} counts for {accepted.acting_for}, who had not made them their deputy")
        else:
            # No fault: their clocks may differ, and the desk counts a verdict that was on its way.
            delegated_ms = [get_signed_ms(one.headers) for one, _ in list_delegations(self._records, accepted)]
            if min(delegated_ms, default=0) > get_signed_ms(record.headers):
                self._report.not_proven.append(
                    f"that {accepted.approver_id} was a deputy: by the signers' clocks, "
                    f"{accepted.acting_for} delegated AFTER the verdict"
                )
            self._report_verdict(accepted.approver_id, record, verdict, request)

    def _report_verdict(self, person: str, record: Record, verdict: ev.Verdict, request: ev.ApprovalRequest) -> None:
        """Say what a valid verdict is about, who has signed it, and what that leaves open."""
        name = f"the verdict of {person}"
        if not verdict.job_hash:
            self._report.not_proven.append(f"that {name} is about this payload: it has no hash of the job")
        self._report.not_proven.append(OTHER_KEY_HOLDERS)
        is_own = request in self._records.list_own(ev.ApprovalRequest)
        kind = request.kind if request.request_id == verdict.request_id else "second_review"
        about = _VERDICT_SUBJECTS.get(kind, "") if is_own else f" on ANOTHER job, {request.job_id},"
        bound = f", over the hash of {'the' if is_own else 'that'} job" if verdict.job_hash else ""
        bound += "" if verdict.constraints == "{}" else f", with the constraints {verdict.constraints}"
        sources = [policy.snapshot_name for policy in self._records.list_key_sources(record, f"person/{person}")]
        first = min(self._records.list_own(ev.Decision), key=lambda one: one.seq, default=None)
        if first is not None and sources and first.policy_snapshot not in sources:
            bound += f"; the key is from ANOTHER POLICY, {sources[0]}, than the one that first judged the job"
        self._report.checked.append(
            f"{name} ({verdict.verdict}){about} is signed by {self._records.describe_signer(record)}{bound}"
        )

    def _check_resolution(self, resolution: ev.Resolution) -> None:
        request, signed = self._records.find_request(resolution.request_id), self._records.list_verdicts()
        if request is not None and request.job_hash != resolution.job_hash:
            self._fail(f"the end of request {resolution.request_id} is about another job than its request")
        elif resolution.edits is not None and not any(one.edits == resolution.edits for _, one in signed):
            self._fail(f"request {resolution.request_id} ended with edits that no reviewer has signed")

    def _check_resolved(self, resolved: ev.Resolved) -> None:
        """Check the approval that let the job run. Of every other end, only the last verdict is checked."""
        if resolved.outcome == "approved" and resolved.kind == "intent":
            if (approval := self._approvals.get_approval(resolved.request_id)) is not None:
                self._report.checked.append(approval)
            else:
                self._fail(
                    f"the approval {resolved.request_id} does not follow from a decision, its request and the verdicts"
                )
        elif resolved.outcome in ("approved", "denied"):
            about = _VERDICT_SUBJECTS.get(resolved.kind or "", "")
            self._report.not_proven.append(f"that the policy lets {resolved.by} decide{about or ' against the job'}")

    def _check_grant(self, granted: ev.Granted) -> None:
        earlier = [
            one for one in self._records.list_own(ev.Decision) if granted.submission_seq <= one.seq < granted.seq
        ]
        decision = max(earlier, key=lambda one: one.seq, default=None)
        if decision is None or decision.job_hash != granted.job_hash or decision.decision == "DENY":
            self._fail(f"attempt {granted.attempt} was granted without a decision that allows this job")
        elif (granted.topic, granted.pool) != (decision.topic, decision.pool):
            self._fail(f"attempt {granted.attempt} was granted for another topic or pool than its decision")
        elif (reason := self._approvals.find_permission(decision, granted)) is None:
            self._fail(f"attempt {granted.attempt} was granted without the approval that its decision asks for")
        elif not self._keeps_constraints(decision, granted):
            self._fail(
                f"attempt {granted.attempt} was granted with wider constraints than its decision or a reviewer set"
            )
        else:
            if any(granted.submission_seq < one.seq < granted.seq for one in self._records.list_own(ev.AttemptLost)):
                reason = f"after a request to repeat a lost attempt was approved, and otherwise {reason}"
            self._report.checked.append(f"attempt {granted.attempt} was granted {reason}")
            if decision.permit_ids:
                self._report.not_proven.append(
                    "that the permit covers this job and still held, or, if no rule has a route, who could give it"
                )
            if len(self._records.list_own(ev.Granted)) > 1 or granted.attempt > 1:
                self._report.not_proven.append("that the job had not already run in an earlier attempt")
            if granted.pool == AGENT_POOL:
                self._report.not_proven.append("that the agent kept to its permission: it runs this job itself")

    def _keeps_constraints(self, decision: ev.Decision, granted: ev.Granted) -> bool:
        control = self._records.find_control(decision.policy_digest)
        limits = [decision.constraints, *self._approvals.list_constraints(decision)]
        lost = self._records.list_own(ev.AttemptLost)
        asked = {one.request_id for one in lost if decision.seq < one.seq < granted.seq}
        limits += [sent.constraints for _, sent in self._records.list_verdicts() if sent.request_id in asked]
        return control is not None and all(is_within(control.policy, granted.constraints, one) for one in limits)

    def _report_end(self) -> None:
        if self._records.list_own(ev.Granted):
            self._report.checked.append("no grant was used twice, and an attempt had ended before the next was granted")
        if any(one.request_id is not None for one in self._records.list_own(ev.Result)):
            self._report.checked.append("the held output was released or withheld as its request had ended")
        for closed in self._records.list_own(ev.Closed):
            self._report.checked.append(f"the job's end, `{closed.outcome}`, fits its verdicts and its attempts")
            if closed.outcome == "withdrawn" or (closed.outcome == "unknown" and closed.by not in ("gate", "desk")):
                self._report.not_proven.append("who stopped the job, and why, unless a verdict says so")
        if self._proof.is_shortened:
            self._report.not_proven.append(
                "every refusal, alarm and look at a request: the proof has only the first ones"
            )
