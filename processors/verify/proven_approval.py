"""Check that people, a permit, the user or emergency access met every rule that asked for approval of a job.

The operator's processes write requests and resolutions, so nothing in those is believed. What a request must ask for is
computed from the policy again, and only what people have signed counts towards it.

For example, a rule needs two approvals. A dishonest gate writes a request that asks for only one, and Mia approves it
in good faith. Her signature is valid, and the desk has counted correctly. The check still fails, because the request
"asks for other people, or fewer, than its policy does".

A rule can be met in five ways:

- Reviewers approve a request (`_check_request`).
- A model approves a request, under rules for which a person has signed it off (`_check_model_approval`).
- The agent reports that its user has confirmed the job, where the policy accepts that (`_list_confirmations`).
- People have given a *permit* earlier, which is an approval for several similar jobs (`_is_permitted`).
- Somebody has opened emergency access that covers the job (`_find_emergency_access`).

This module is pure.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from sluicegate.policies.people.offers import is_barred
from sluicegate.policies.people.requests import RequestedAction, Requirement, is_review_rule, merge_permits
from sluicegate.policies.people.shifts import is_long_enough, list_duty
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.people.thresholds import CountedVerdict, Thresholds, list_named_groups
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.snapshot.reasons import (
    Reasons,
    can_user_confirm,
    find_conversation_limits,
    find_first_reviewer,
    find_permit_limits,
    find_reasons,
)
from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.gate.identical_calls import list_denials, list_denying_queues
from sluicegate.processors.gate.permit_store import StoredPermit
from sluicegate.processors.gate.permits import compute_share, covers_user
from sluicegate.processors.gate.requests import GATE_LAYER, derive_request_id, get_workflow_ask, resolve_terms
from sluicegate.processors.tree.proof import RECORDS_MAX
from sluicegate.processors.verify.local_time import list_possible_zones
from sluicegate.processors.verify.proven_model import find_approving_answer, find_sign_off
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.schemas.end_users import get_user
from sluicegate.schemas.ids import AGENT_POOL, BY_MODEL, WORKFLOW, is_in_conversation
from sluicegate.schemas.queue_renames import chain_renames, rename_groups, rename_queues
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.control.fold import can_break_glass
from sluicegate.streams.control.scopes import is_covered

AFTER_APPROVAL: Final = "after that approval"
ROUNDING_USD: Final = 1e-6
"""The gate counts money in millionths."""


class JudgedIntent(NamedTuple):
    """A decision that was recomputed, with its intent, its policy, and the subject that the rules were evaluated on."""

    decision: ev.Decision
    intent: ev.Intent
    control: Control
    subject: Subject

    def list_requirements(self, rule: ev.RuleRef) -> list[Requirement]:
        """Return what a rule asks of this job."""
        policy, requested = self.control.policy, RequestedAction.from_subject(self.subject)
        return policy.requests.list_requirements(rule, policy.get_action(requested.topic), requested)


class Edit(NamedTuple):
    """A reviewer's edit. It replaces the job with ``replaced_hash``; ``sha256`` is the hash of the edited payload."""

    person: str
    replaced_hash: str
    sha256: str | None


class _Submission:
    """What the decisions so far have settled about one submission of the job."""

    def __init__(self) -> None:
        self.met: dict[Requirement, str] = {}
        """For each requirement that was met, a phrase for the report that says how."""
        self.bases: list[set[ev.Basis]] = []
        """What has met rules, with one set for each decision that needed something new."""
        self.constraints: list[str] = []
        """The constraints that people have signed, each as JSON."""
        self.edits: list[Edit] = []
        self.is_approved_by_model = False
        self.policy_digest = ""
        self.approved_facts: dict[str, FactValue] = {}
        """The looked-up facts on which the requirements were met."""


def _drop_expired_approvals(judged: JudgedIntent, submission: _Submission) -> None:
    """Forget what has met the rules of earlier decisions, if it does not count for this one."""
    decision, policy = judged.decision, judged.control.policy
    lookup = policy.get_action(decision.topic).lookup
    # A model's approval outlasts its decision only for the lookup that comes before every grant.
    is_same_question = lookup is not None and decision.policy_digest == submission.policy_digest
    has_model_expired = submission.is_approved_by_model and not (is_same_question and decision.asks == "nobody")
    asks = decision.decision == "REQUIRE_APPROVAL"
    is_worse = asks and lookup is not None and policy.has_worse_facts(judged.subject, submission.approved_facts)
    kinds = {entry.kind for basis in submission.bases for entry in basis}
    has_moved_to_worker = decision.pool != AGENT_POOL and not kinds.isdisjoint(("user", "user_permit", "developer"))
    if has_model_expired or is_worse or has_moved_to_worker:
        submission.met, submission.bases, submission.is_approved_by_model = {}, [], False
    submission.policy_digest = decision.policy_digest
    if lookup is not None and (decision.asks != "nobody" or not submission.met):
        submission.approved_facts = lookup.select_own(judged.subject.facts)


class ApprovalChecker:
    """Follows the decisions of one job as the gate does, and works out what met their rules.

    The texts in ``faults`` are not escaped. `proven_job.py` checks that each counted verdict is the one that its
    reviewer signed.
    """

    def __init__(self, records: ProvenRecords) -> None:
        self._records = records
        self._desks: list[DeskTerms] = []
        """The people and queues of each policy that may have applied to the verdicts on the current decision.

        The policy can change while a request is open, so a verdict counts if any of these accepts it.
        """
        self._submissions: dict[int, _Submission] = {}
        """By the ``submission_seq`` of their events."""
        self._grant_reasons: dict[int, str] = {}
        """By the ``seq`` of a decision whose rules are all met: a phrase that says why the job may run."""
        self._constraints: dict[int, list[str]] = {}
        """By the ``seq`` of a decision: the constraints that people had signed until then."""
        self._bases: dict[int, list[set[ev.Basis]]] = {}
        """By the ``seq`` of a decision: `_Submission.bases` after that decision."""
        self._emergency_ends_ms: dict[int, int] = {}
        """By the ``seq`` of a decision: when the emergency access that it names ends."""
        self._approvals: dict[str, str] = {}
        """By the id of a correctly approved request: a sentence that says who approved it."""
        self._models: dict[str, str] = {}
        """By the id of a request that a model has correctly approved: that model."""
        self.faults: list[str] = []

    def get_approval(self, request_id: str) -> str | None:
        """Return in words why a request of this job counts as approved; None if it does not."""
        return self._approvals.get(request_id)

    def get_model(self, decision: ev.Decision) -> str | None:
        """Return the model that has approved the request of a decision; None if no model has."""
        return self._models.get(decision.request_id or "")

    def list_constraints(self, decision: ev.Decision) -> list[str]:
        """Return the constraints of the approvals and permits that a decision rests on, each as JSON."""
        return self._constraints.get(decision.seq, [])

    def is_signed(self, given: ev.PermitGiven) -> bool:
        """Return whether everybody whom a permit names as a giver has signed this permit or a wider one."""
        counted = self._list_counted(given.permit_id)
        represented = {verdict.approver_id: verdict.acting_for for verdict in counted if verdict.acting_for}
        named = {represented.get(person, person) for person in given.given_by}
        return bool(named) and named <= set(self._iter_givers(given))

    def get_edit(self, submission_seq: int) -> Edit | None:
        """Return the last edit that a reviewer has made to this submission, in the decisions added so far."""
        submission = self._submissions.get(submission_seq)
        if submission is None or not submission.edits:
            return None
        return submission.edits[-1]

    def find_grant_reason(self, decision: ev.Decision, granted: ev.Granted) -> str | None:
        """Return what let a job run after a decision, in words; None if the proof has nothing."""
        emergency_ends_ms = self._emergency_ends_ms.get(decision.seq)
        if emergency_ends_ms is not None and granted.at_ms > emergency_ends_ms:
            return None
        return self._grant_reasons.get(decision.seq)

    def has_true_basis(self, decision: ev.Decision, granted: ev.Granted) -> bool:
        """Return whether a grant names first what has decided, and names nothing that the proof does not show.

        An earlier approval may be left out, because a second review can have ended it.
        """
        bases = self._bases.get(decision.seq, [])
        shown = {entry for basis in bases for entry in basis}
        would_be = decision.decision if decision.observed is None else decision.observed.decision
        is_observed = would_be != decision.decision and would_be in ("REQUIRE_APPROVAL", "DENY")
        if decision.decision != "REQUIRE_APPROVAL":
            shown = {entry for entry in shown if entry.kind in ("reviewers", "developer")}
            deciding = shown | {ev.Basis(kind="observe" if is_observed else "policy")}
        elif decision.break_glass is not None:
            deciding = {ev.Basis(kind="emergency", id=decision.break_glass)}
        else:
            deciding = bases[-1] if bases else set()
        required = {ev.Basis(kind="observe")} if is_observed else set()
        lost = [one for one in self._records.list_own(ev.AttemptLost) if granted.submission_seq < one.seq < granted.seq]
        if lost:  # `proven_order.py` checks that people have approved this request
            required.add(ev.Basis(kind="reviewers", id=max(lost, key=lambda one: one.seq).request_id))
        stated = set(granted.basis)
        return bool(stated) and granted.basis[0] in deciding and required <= stated <= shown | deciding | required

    def add_decision(self, judged: JudgedIntent) -> None:
        """Find out what met the rules of a decision. Call it in the order of the decisions."""
        decision = judged.decision
        submission = self._submissions.setdefault(decision.submission_seq, _Submission())
        _drop_expired_approvals(judged, submission)
        if decision.decision == "REQUIRE_APPROVAL":
            ways = self._list_ways(judged, submission)
        elif decision.observed is not None and decision.observed.decision in ("REQUIRE_APPROVAL", "DENY"):
            ways = ["because the rules that would have stopped it were ONLY OBSERVED"]
        else:
            ways = ["by the policy alone"]
        self._constraints[decision.seq] = list(submission.constraints)
        self._bases[decision.seq] = list(submission.bases)
        # Once a reviewer has edited the job, only a decision about the edited payload may lead to a grant.
        is_replaced = any(decision.job_hash == edit.replaced_hash for edit in submission.edits)
        ignores_edits = bool(submission.edits) and not decision.submitted_hash
        if ways and all(ways) and not is_replaced and not ignores_edits:
            self._grant_reasons[decision.seq] = ", and ".join(dict.fromkeys(ways))

    def _list_ways(self, judged: JudgedIntent, submission: _Submission) -> list[str]:
        """Return a phrase for each rule of a decision that says how it was met, or an empty string if it was not.

        The list is empty if the decision has opened a request that was not approved.
        """
        decision = judged.decision
        if any(rule.layer == GATE_LAYER and not is_review_rule(rule) for rule in decision.rules):
            # The gate adds its own rule when earlier constraints no longer fit the policy. It then asks from scratch.
            submission.met, submission.bases, submission.constraints = {}, [], []
        policy, requested = judged.control.policy, RequestedAction.from_subject(judged.subject)
        unmet = policy.requests.list_unmet(decision.rules, policy.get_action(decision.topic), requested, submission.met)
        if unmet or decision.request_id:  # The gate also asks again if a second reviewer has disagreed.
            self._meet_rules(judged, unmet, submission)
        emergency = None if any(map(is_review_rule, unmet)) else self._find_emergency_access(judged)
        required = (one for rule in decision.rules for one in judged.list_requirements(rule))
        ways = [submission.met.get(one, emergency) or "" for one in required]
        renamed = self._find_renames(decision.request_id or "")
        submission.met = {one.rename(renamed): way for one, way in submission.met.items()}
        if decision.request_id is not None:
            return ways if decision.request_id in self._approvals else []
        if decision.submitted_hash:  # The job was judged again only because the approval has edited it.
            return ways
        still_held = f"{AFTER_APPROVAL}, which still held when it was judged again"
        return [way.replace(AFTER_APPROVAL, still_held) for way in ways]

    def _meet_rules(self, judged: JudgedIntent, unmet: list[ev.RuleRef], submission: _Submission) -> None:
        """Check a decision's request, confirmation or permit, and add the rules that it meets to ``submission``."""
        decision, policy = judged.decision, judged.control.policy
        reasons = find_reasons(policy, judged.subject, judged.intent.risk_tags, unmet)
        met_rules: Sequence[ev.RuleRef] = []
        if decision.request_id is not None:
            # Policies from before the decision are left out, because they may have had laxer terms.
            self._desks = self._records.list_desks(decision)
            way = AFTER_APPROVAL
            met_rules = self._check_request(judged, unmet, reasons, submission)
            if submission.is_approved_by_model:
                way = "WITHOUT A PERSON, after the model's approval"
            elif self._is_own_work(decision.request_id):
                way = "WITHOUT AN INDEPENDENT APPROVAL, after its developer's confirmation"
        elif decision.asks == "user":
            self._desks = self._records.list_desks()
            reports = self._list_confirmations(decision)
            is_signed = any(self._records.is_signed_by(record, f"agent/{decision.agent_id}") for record in reports)
            source = "the agent's report" if is_signed else "a report, whose signature this file cannot show,"
            way = f"WITHOUT A REVIEWER, on {source} that its user confirms it"
            is_allowed = decision.pool == AGENT_POOL and can_user_confirm(policy, judged.subject, reasons)
            if is_allowed and reports:
                met_rules = reasons.rules
        else:
            # A permit is older than the job, so it may have been given under an earlier policy.
            self._desks = self._records.list_desks()
            way = f"under the permit {', '.join(decision.permit_ids)}"
            if any(given.is_from_user for given in self._list_permits(decision)):
                way = f"WITHOUT A REVIEWER, {way}, on the agent's report that its user has confirmed a similar call"
            if self._is_permitted(judged, reasons) and reasons.rules:
                met_rules = reasons.rules
                for permit_id in decision.permit_ids:
                    submission.constraints += [sent.constraints for _, sent in self._list_approvals(permit_id)]
        for rule in met_rules:
            submission.met |= dict.fromkeys(judged.list_requirements(rule), way)
        if met_rules:
            submission.bases.append(self._derive_basis(decision))

    def _derive_basis(self, decision: ev.Decision) -> set[ev.Basis]:
        """Return what has met the rules of a decision, as a grant states it."""
        if (model_id := self.get_model(decision)) is not None:
            return {ev.Basis(kind="model", id=model_id)}
        if decision.request_id is not None and self._is_own_work(decision.request_id):
            return {ev.Basis(kind="developer", id=decision.request_id)}
        if decision.request_id is not None:
            by_people = any(verdict.verdict == "approve" for verdict in self._list_counted(decision.request_id))
            return {ev.Basis(kind="reviewers" if by_people else "timeout", id=decision.request_id)}
        if decision.asks == "user":
            return {ev.Basis(kind="user")}
        permits = self._list_permits(decision)
        return {ev.Basis(kind="user_permit" if one.is_from_user else "permit", id=one.permit_id) for one in permits}

    def _is_own_work(self, request_id: str) -> bool:
        return any(verdict.is_own_work for verdict in self._list_counted(request_id))

    # --- requests

    def _check_request(
        self,
        judged: JudgedIntent,
        unmet: list[ev.RuleRef],
        reasons: Reasons,
        submission: _Submission,
    ) -> list[ev.RuleRef]:
        """Return the rules that the request of a decision has met; none unless it was approved."""
        request_id = judged.decision.request_id or ""
        request = self._records.find_request(request_id)
        ends: list[ev.Resolved | ev.Resolution] = [
            *self._records.list_all(ev.Resolved),
            *self._records.list_all(ev.Resolution),
        ]
        outcomes = {end.outcome for end in ends if end.request_id == request_id}
        if request is None or outcomes != {"approved"}:
            return []
        counted = self._list_counted(request_id)
        resolved = next((end for end in self._records.list_all(ev.Resolved) if end.request_id == request_id), None)
        fault = _find_request_fault(judged, unmet, reasons, request)
        if resolved is not None and (resolved.by or "").startswith(BY_MODEL):
            fault = fault or self._check_model_approval(judged, reasons, request, resolved)
            submission.is_approved_by_model = not fault
        else:
            fault = fault or self._find_vote_fault(request, counted)
        if fault:
            self.faults.append(f"request {request_id} {fault}")
            return []
        if submission.is_approved_by_model:
            return request.rules
        people = ", ".join(_describe_voter(verdict) for verdict in counted if verdict.verdict == "approve")
        if self._is_own_work(request_id):
            self._approvals[request_id] = f"NO INDEPENDENT PERSON approved: {people} confirmed their own agent's job"
        elif people:
            self._approvals[request_id] = f"the approval by {people} meets what the rules ask for"
        else:
            self._approvals[request_id] = (
                "NO PERSON approved: the policy lets this request pass when nobody answers in time"
            )
        for accepted, sent in self._list_approvals(request_id):
            submission.constraints.append(sent.constraints)
            if sent.edited:
                submission.edits.append(Edit(accepted.approver_id, request.job_hash, sent.edited_sha256))
        return request.rules

    def _check_model_approval(
        self, judged: JudgedIntent, reasons: Reasons, request: ev.ApprovalRequest, resolved: ev.Resolved
    ) -> str | None:
        """Accept a model's approval, or return why it does not count. The request's terms must have been checked."""
        decision, policy = judged.decision, judged.control.policy
        model = policy.desk.models.get(find_first_reviewer(policy, judged.subject, reasons) or "")
        is_first = request.request_id == derive_request_id(judged.intent, 1, decision.seq - 1)
        is_routine = is_first and not (decision.errors or request.identical_calls or request.thresholds)
        if model is None or resolved.by != BY_MODEL + model.id or request.tier == "high" or not is_routine:
            return f"was approved by {resolved.by}, but its policy needs a person"
        answered = find_approving_answer(self._records, resolved, policy, model)
        if answered is None:
            return "has no approval that the model in its policy has signed"
        self._desks = self._records.list_desks()  # A sign-off may have been given under an earlier policy.
        signed = []
        for key, rule in {rule.key: rule for rule in (*request.rules, *reasons.rules)}.items():
            sign_off = find_sign_off(self._records, answered, model, key)
            counted = [] if sign_off is None else self._list_counted(sign_off.request_id)
            if sign_off is None or not counted or self._find_vote_fault(sign_off, counted):
                return f"was approved by a model that no reviewer has signed off under {rule.layer}/{rule.id}"
            signed.append(f"{_describe_voter(counted[-1])} signed it off under {rule.layer}/{rule.id}")
        self._models[request.request_id] = model.id
        self._approvals[request.request_id] = (
            f"NO PERSON approved: the policy lets the model {model.id} ({model.model}) approve, and {', '.join(signed)}"
        )
        return None

    def _list_counted(self, request_id: str) -> list[ev.VerdictAccepted]:
        """Return the verdicts on a request in the desk's order, without approvals whose key was replaced."""
        counted: list[ev.VerdictAccepted] = []
        for latest in sorted(self._records.list_all(ev.VerdictAccepted), key=lambda verdict: verdict.seq):
            if latest.request_id != request_id:
                continue
            # With each verdict, the desk names the earlier approvers whose approval it has dropped. Denials stay.
            counted = [
                earlier
                for earlier in counted
                if earlier.verdict == "deny" or earlier.approver_id not in latest.dropped_approvers
            ]
            counted.append(latest)
        return counted

    def _list_approvals(self, request_id: str) -> list[tuple[ev.VerdictAccepted, ev.Verdict]]:
        """Return the approvals that count for a request, each as the desk counted it and as the reviewer sent it."""
        counted = self._list_counted(request_id)
        verdicts = self._records.list_verdicts()
        return [(accepted, sent) for accepted, sent in verdicts if accepted in counted and sent.verdict == "approve"]

    def _find_vote_fault(self, request: ev.ApprovalRequest, counted: Sequence[ev.VerdictAccepted]) -> str | None:
        """Return why these verdicts do not approve the request, or None. The request's terms must have been checked."""
        if not counted:
            if request.on_timeout != "approve":
                return "has no approval, and its policy needs one"
            return None if self._was_watched(request) else "was approved by silence although nobody was on duty"
        if fault := self._find_voter_fault(counted, self._list_queues(request, request.queue)):
            return fault
        for verdict in counted:
            if verdict.choice is not None:
                return f"counts the choice `{verdict.choice}`, which it does not offer"
            if not any(self._is_eligible(desk, request, verdict) for desk in self._desks):
                return f"counts {verdict.acting_for or verdict.approver_id}, who may not decide it"
        return self._find_quorum_fault(request, counted)

    def _find_quorum_fault(self, request: ev.ApprovalRequest, counted: Sequence[ev.VerdictAccepted]) -> str | None:
        """Return why these verdicts of eligible people are not enough to approve the request, or None."""
        votes = [CountedVerdict(verdict.acting_for or verdict.approver_id, verdict.verdict) for verdict in counted]
        by_desk = [self._build_thresholds(desk, request) for desk in self._desks]
        if votes[-1].verdict == "deny" or all(thresholds.is_denied(votes) for thresholds in by_desk):
            return "was approved although people had denied it"
        # If somebody has edited the payload, only the last editor counts. The others have approved another payload.
        editors = [vote for vote, verdict in zip(votes, counted, strict=True) if verdict.edited]
        if editors:
            votes = [editors[-1]]
        if all(thresholds.count_missing(votes) for thresholds in by_desk):
            return "was approved by fewer people than its rules ask for"

        second_review = self._list_second_review(request, counted)
        if second_review is None:
            return None
        if any(verdict.verdict == "deny" for verdict in second_review):
            return "was approved although its second reviewer had denied it"
        # The second reviewer comes on top of the quorum, so the quorum must be met without the last vote.
        if not second_review or all(thresholds.count_missing(votes[:-1]) for thresholds in by_desk):
            return "lacks the second review that must come before the job"
        return None

    def _list_second_review(
        self, request: ev.ApprovalRequest, counted: Sequence[ev.VerdictAccepted]
    ) -> list[ev.VerdictAccepted] | None:
        """Return the verdicts of the second review that had to come before the grant, or None if none was needed."""
        draws = [draw for draw in self._records.list_all(ev.SecondReviewDrawn) if draw.request_id == request.request_id]
        last_draw = max(draws, key=lambda draw: draw.seq, default=None)
        later = [verdict for verdict in counted if last_draw is not None and verdict.seq > last_draw.seq]
        # At a rate of 100 %, the second review is needed whatever the desk has recorded about the draw.
        if (request.kind, request.tier) == ("intent", "high") and all(
            desk.second_review_rate >= 1 for desk in self._desks
        ):
            return later
        if last_draw is None or not last_draw.drawn or not last_draw.before_grant:
            return None
        # When an approval is dropped, the request needs its quorum again, and a later policy may not draw again.
        if any(verdict.dropped_approvers for verdict in later):
            return None
        return later

    def _find_voter_fault(self, counted: Sequence[ev.VerdictAccepted], queues: set[str]) -> str | None:
        """Return a fault if somebody is counted twice, or is counted as a deputy without being one."""
        names = [name for verdict in counted for name in (verdict.approver_id, verdict.acting_for) if name]
        for name in names:
            if names.count(name) > 1:
                return f"counts {name} twice"
        for verdict in counted:
            if verdict.acting_for and not may_stand_in(self._records, self._desks, verdict, queues):
                return f"counts {verdict.approver_id} for {verdict.acting_for}, who has not made them their deputy"
        return None

    def _is_eligible(self, desk: DeskTerms, request: ev.ApprovalRequest, accepted: ev.VerdictAccepted) -> bool:
        """Return whether the reviewer, or the person whom they represent, may decide the request under this policy."""
        member = accepted.acting_for or accepted.approver_id
        ids = (*desk.list_ids(member), *desk.list_ids(accepted.approver_id))
        if desk.is_read_only(accepted.approver_id) or any(is_barred(request, name) for name in ids):
            return False
        return self._build_thresholds(desk, request).is_eligible(member)

    def _build_thresholds(self, desk: DeskTerms, request: ev.ApprovalRequest) -> Thresholds:
        """Return a request's requirements under one policy, with the names that its queues have there."""
        renamed = {old: new for old, new in self._find_renames(request.request_id).items() if old not in desk.queues}
        reachable = self._list_queues(request, request.queue)
        moves = [move.queue for move in self._list_moves(request.request_id) if move.queue in reachable]
        # A rebalanced request can have been anywhere, but that adds nobody to a threshold.
        others = [] if list_named_groups(request.thresholds) else sorted(reachable - {request.queue, *moves})
        queues = rename_queues([request.queue, *moves, *others], renamed)
        if any(request.queue in other.queues for other in self._desks):  # not everybody serves a queue that is gone
            queues = [queue for queue in queues if queue in desk.queues]
        return Thresholds(desk, request.rules, rename_groups(request.thresholds, renamed), queues)

    def _list_moves(self, request_id: str) -> list[ev.RequestEscalated]:
        moves = (move for move in self._records.list_all(ev.RequestEscalated) if move.request_id == request_id)
        return sorted(moves, key=lambda move: move.seq)

    def _find_renames(self, request_id: str) -> dict[str, str]:
        """Return those new names that the desk has given a request's queues which follow from the policies."""
        renamed: dict[str, str] = {}
        for move in self._list_moves(request_id):
            renamed = chain_renames(
                renamed, dict(pair for pair in move.renamed.items() if self._records.is_renamed(*pair))
            )
        return renamed

    def _was_watched(self, request: ev.ApprovalRequest) -> bool:
        """Return whether any reviewer can have been on duty.

        A proof lacks the logins and delegations of silent people.
        """
        ends_ms = [end.at_ms for end in self._records.list_all(ev.Resolved) if end.request_id == request.request_id]
        life = request.created_at_ms, max([request.expires_at_ms, *ends_ms])
        return any(desk.oidc is not None for desk in self._desks) or any(
            is_long_enough(list_duty(desk, person, life, {name: zone}.get), request.expires_at_ms - life[0])
            for desk in self._desks
            for person in desk.people
            if not is_barred(request, person.id) and (name := person.hours.zone if person.hours else "UTC")
            for zone in list_possible_zones(name, life[0])
        )

    def _list_queues(self, request: ev.ApprovalRequest, first: str) -> set[str]:
        """Return the queues that a request can have been in: the first, and those that the policy lets it reach."""
        queues = {first}
        if request.tier != "high":
            queues |= {queue for desk in self._desks if desk.auto_rebalance for queue in desk.queues}
        routes = {group for threshold in request.thresholds if threshold.is_route for group in threshold.groups}
        for move in self._list_moves(request.request_id):
            for known in (queues, routes):
                known.update(
                    [new for old, new in move.renamed.items() if old in known and self._records.is_renamed(old, new)]
                )
            # A recorded escalation counts only if a policy escalates to that queue.
            above = {desk.get_escalation_queue(queue) for desk in self._desks for queue in queues}
            if move.queue in above or (move.queue in routes and first == request.queue):
                queues.add(move.queue)
        return queues

    # --- confirmations, permits and emergency access

    def _list_confirmations(self, decision: ev.Decision) -> list[Record]:
        """Return the agent's reports that its user was prompted for this job, or has confirmed it."""
        submitted_hash = decision.submitted_hash or decision.job_hash
        reports: list[Record] = []
        for recorded in self._records.list_own(ev.ConfirmationRecorded):
            if recorded.submission_seq != decision.submission_seq:
                continue
            record, sent = self._records.get_cause(recorded) or (None, None)
            if record is None or not isinstance(sent, ev.Confirmation):
                continue
            is_about_job = (sent.job_id, sent.job_hash) == (decision.job_id, submitted_hash)
            if is_about_job and sent.answer in ("confirmed", "prompted"):
                reports.append(record)
        return reports

    def _list_permits(self, decision: ev.Decision) -> list[ev.PermitGiven]:
        return [given for given in self._records.list_all(ev.PermitGiven) if given.permit_id in decision.permit_ids]

    def _is_permitted(self, judged: JudgedIntent, reasons: Reasons) -> bool:
        """Return whether the policy lets permits lift these reasons, and people have signed one for each rule."""
        policy, decision = judged.control.policy, judged.decision
        accepts_user = decision.pool == AGENT_POOL and can_user_confirm(policy, judged.subject, reasons)
        permits = [given for given in self._list_permits(decision) if accepts_user or not given.is_from_user]
        for reason in reasons.entries:
            if not find_permit_limits(policy, reasons, reason) and not find_conversation_limits(
                policy, reasons, reason
            ):
                return False
        return all(any(self._is_given_for(judged, permit, rule) for permit in permits) for rule in reasons.rules)

    def _is_given_for(self, judged: JudgedIntent, given: ev.PermitGiven, rule: ev.RuleRef) -> bool:
        """Return whether a permit covers this rule, and was signed by people who could approve under the rule."""
        # A permit chooses among the offered scopes by their numbers, which start at 1.
        if not all(1 <= number <= len(given.offered_scopes) for number in given.permit.scopes):
            return False
        asked = {requirement.queue for requirement in judged.list_requirements(rule)}
        if not any(rule.key in scope.rules and asked <= {*scope.queues} for scope in given.chosen_scopes):
            return False
        if not self._is_within_limits(judged, given):
            return False
        request = self._records.find_request(given.permit_id)
        if get_user(request or given) != get_user(given) or not covers_user(given, judged.intent):
            return False
        is_for_conversation = given.is_for_one_conversation or given.is_from_user
        if is_for_conversation and not is_in_conversation(judged.intent.correlation_id, given.conversation):
            return False
        if given.is_from_user:
            return self._is_confirmed(given)
        barred = (judged.intent.on_behalf_of, judged.control.get_agent_owner(judged.intent.agent_id))
        votes = [CountedVerdict(person, "approve") for person in self._iter_givers(given) if person not in barred]
        settings = judged.control.policy.requests.get_rule_settings(rule)
        if settings.route and not settings.any_of:  # The rule has no quorum, so one person from its queue is enough.
            if request is None:
                return False
            if settings.tier == "high":  # The rule's tier counts, whatever the recorded request says.
                request = replace(request, tier="high")
            queues = self._list_queues(request, settings.route)
            return any(desk.can_serve(vote.member, queue) for desk in self._desks for vote in votes for queue in queues)
        routed = {settings.route} if settings.route else set()
        if settings.route and request is not None:
            routed = self._list_queues(replace(request, tier="high"), settings.route)
        thresholds = [
            ev.Threshold(
                layer=rule.layer,
                rule=rule.id,
                approve=quorum.approve,
                deny=quorum.deny,
                groups=[*(quorum.groups or routed)],
            )
            for quorum in settings.any_of
        ]
        return any(not Thresholds(desk, [rule], thresholds).count_missing(votes) for desk in self._desks)

    def _is_confirmed(self, given: ev.PermitGiven) -> bool:
        """Return whether a permit answers the agent's report that its user has confirmed a job."""
        _, sent = self._records.get_cause(given) or (None, None)
        expected = given.agent_id, given.job_id, "confirmed"
        return isinstance(sent, ev.Confirmation) and (sent.agent_id, sent.job_id, sent.answer) == expected

    def _is_within_limits(self, judged: JudgedIntent, given: ev.PermitGiven) -> bool:
        """Return whether the job fits into a permit, alone and by the gate's own count of uses and money."""
        uses = [used for used in self._records.list_own(ev.PermitUsed) if used.permit_id == given.permit_id]
        budget_usd = math.inf if given.permit.budget_usd is None else given.permit.budget_usd + ROUNDING_USD
        is_counted = all(1 <= used.uses <= given.permit.uses_max and used.spent_usd <= budget_usd for used in uses)
        return is_counted and StoredPermit(given).has_budget_for(compute_share(judged.subject.facts))

    def _iter_givers(self, given: ev.PermitGiven) -> Iterable[str]:
        """Yield the people who have signed this permit or a wider one, in an approval or in a `give` command."""
        if any(end.is_unreliable and end.request_id == given.permit_id for end in self._records.list_all(ev.Resolved)):
            return  # flagged reviewers cannot give a permit
        request = self._records.find_request(given.permit_id)
        queues = set() if request is None else self._list_queues(request, request.queue)
        if self._find_voter_fault(self._list_counted(given.permit_id), queues) is None:
            for accepted, verdict in self._list_approvals(given.permit_id):
                if _is_within_permit(given.permit, verdict.permit):
                    yield accepted.acting_for or accepted.approver_id
        for command in self._records.list_all(ev.PermitCommandAccepted):
            record, sent = self._records.get_cause(command) or (None, None)
            if (
                record is not None
                and isinstance(sent, ev.PermitCommand)
                and (sent.action, sent.permit_id, sent.agent_id) == ("give", given.permit_id, given.agent_id)
                and _is_within_permit(given.permit, sent.permit)
                and self._records.is_signed_by(record, f"person/{command.by}")
            ):
                yield command.by

    def _find_emergency_access(self, judged: JudgedIntent) -> str | None:
        """Return in words the emergency access that a decision names, if the policy allows it and it covers the job."""
        decision, intent, active = judged.decision, judged.intent, judged.control.state.active
        terms = None if active is None or decision.break_glass is None else load_snapshot_terms(active)
        if terms is None:
            return None
        tags = judged.control.policy.get_action(intent.topic).risk_tags
        # The access may have been opened under another policy, so the longest duration of any policy is accepted.
        all_terms = filter(None, map(load_snapshot_terms, self._records.snapshots.values()))
        longest_ms = max((other_terms.break_glass_sec_max for other_terms in all_terms), default=0) * 1000
        for record, command in self._records.entries.values():
            if not isinstance(command, ev.Command):
                continue
            if command.kind != "break_glass" or command.command_id != decision.break_glass:
                continue
            ends_ms = command.until_ms or 0
            if ends_ms > record.timestamp_ms + longest_ms or not can_break_glass(terms, command.by):
                continue
            if is_covered(command.scope, intent.agent_id, intent.topic, tags, intent.job_id):
                self._emergency_ends_ms[decision.seq] = ends_ms
                return f"WITHOUT APPROVAL, under the emergency access of {command.by}"
        return None


def may_stand_in(
    records: ProvenRecords, desks: Iterable[DeskTerms], accepted: ev.VerdictAccepted, queues: set[str] | None = None
) -> bool:
    """Return whether a policy or a signed delegation lets a reviewer decide for an absent person.

    ``queues`` are those that the request can have been in. With None, a delegation for any queue is accepted.
    """
    for desk in desks:
        if accepted.acting_for in desk.list_represented(accepted.approver_id, accepted.at_ms):
            return True
    for _, duty in list_delegations(records, accepted):
        is_for_all_queues = not duty.queues
        if queues is None or is_for_all_queues or not queues.isdisjoint(duty.queues):
            return True
    return False


def list_delegations(records: ProvenRecords, accepted: ev.VerdictAccepted) -> list[tuple[Record, ev.Duty]]:
    """Return the signed delegations to a verdict's reviewer that came before it, and had not ended."""
    cause = accepted.cause
    delegations = []
    for record, duty in records.entries.values():
        if not isinstance(duty, ev.Duty) or duty.action != "delegate":
            continue
        if (duty.person, duty.to) != (accepted.acting_for, accepted.approver_id):
            continue
        # Offsets show which record came first only within one partition.
        is_earlier = (record.topic, record.partition) == (cause.topic, cause.partition) and record.offset < cause.offset
        has_ended = accepted.at_ms >= (duty.until_ms or 0)
        if is_earlier and not has_ended and records.is_signed_by(record, f"person/{duty.person}"):
            delegations.append((record, duty))
    return delegations


def _describe_voter(accepted: ev.VerdictAccepted) -> str:
    """Return the reviewer's name, such as `ian`, or `ian for mia` if Ian has acted as Mia's deputy."""
    return " for ".join(filter(None, (accepted.approver_id, accepted.acting_for)))


def _is_within_permit(given: ev.Permit, signed: ev.Permit | None) -> bool:
    """Return whether a permit allows no more than the signed one. Merging permits keeps only what all of them allow."""
    return merge_permits([given, signed]) == given


def _find_request_fault(
    judged: JudgedIntent,
    unmet: list[ev.RuleRef],
    reasons: Reasons,
    request: ev.ApprovalRequest,
) -> str | None:
    """Return how a request differs from the one that the gate opens for a decision, or None."""
    decision, intent, control = judged.decision, judged.intent, judged.control
    # The id is all that ties a signed verdict to one job: another job can have the same hash.
    # It depends on how many requests the job has had. A proof does not say, so each number is tried.
    possible_ids = (derive_request_id(intent, number, decision.seq - 1) for number in range(1, RECORDS_MAX))
    if request.request_id not in possible_ids or (request.kind, request.job_hash) != ("intent", decision.job_hash):
        return "is about another job"
    if (request.agent_owner, request.on_behalf_of) != (control.get_agent_owner(intent.agent_id), intent.on_behalf_of):
        return "does not name the people whose own job this is"
    if request.user_source != intent.user_source:
        return "does not say who has named its end user"
    request_keys = [rule.key for rule in request.rules]
    unmet_keys = {rule.key for rule in unmet}
    known_rules = {rule.key: rule for rule in (*reasons.rules, *decision.rules)}
    # The request needs every unmet rule, and may have more: if a permit lifts a part of the job, the request also has
    # the rules that the first match had hidden.
    if not unmet_keys <= set(request_keys) <= set(known_rules):
        return "has other rules than its decision"
    requested = RequestedAction.from_subject(judged.subject)
    rules = [known_rules[key] for key in request_keys]
    if (ask := get_workflow_ask(intent, rules)) is not None and request.separate_step != ask.separate_step:
        return "accepts the approvers of other steps of its run"
    is_routine = not decision.errors and not list_denials(request.identical_calls)
    terms = resolve_terms(control.policy, intent, requested, rules, all_evaluated=is_routine)
    terms = control.policy.requests.add_denying_queues(terms, list_denying_queues(request.identical_calls))
    if any(getattr(request, name) != getattr(terms, name) for name in ("queue", "tier", "on_timeout", "thresholds")):
        return "asks for other people, or fewer, than its policy does"
    if ask is None and intent.agent_id.startswith(WORKFLOW) and request.separate_groups != terms.separate_groups:
        return "accepts the approvers of other steps of its run"
    return None
