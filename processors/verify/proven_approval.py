"""Check that people, a permit, the user or emergency access met every rule that asked about a job. Pure.

The operator writes requests and resolutions, so nothing in them is believed. What a request must ask for is computed
from the policy, and only what people have signed counts towards it.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from sluicegate.policies.people.offers import is_barred
from sluicegate.policies.people.requests import RequestedAction, merge_permits
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.people.thresholds import CountedVerdict, Thresholds
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.reasons import Reasons, can_user_confirm, find_permit_limits, find_reasons
from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.gate.permit_store import StoredPermit, list_chosen_scopes
from sluicegate.processors.gate.permits import compute_share
from sluicegate.processors.gate.requests import GATE_LAYER, derive_request_id, resolve_terms
from sluicegate.processors.tree.proof import RECORDS_MAX
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.control.fold import can_break_glass
from sluicegate.streams.control.scopes import is_covered

AFTER_APPROVAL: Final = "after that approval"
ROUNDING_USD: Final = 1e-6
"""The gate counts money in millionths."""


class JudgedIntent(NamedTuple):
    """A decision that was recomputed, its policy, and what that has judged."""

    decision: ev.Decision
    intent: ev.Intent
    control: Control
    subject: Subject


class Edit(NamedTuple):
    """A reviewer has approved the job with this hash only with changes; ``sha256`` is that of the changed payload."""

    person: str
    replaced_hash: str
    sha256: str | None


class _Submission:
    """What the decisions so far have settled about one submission of the job."""

    def __init__(self) -> None:
        self.met: dict[str, str] = {}
        """How each rule was met, in words, by its key."""
        self.constraints: list[str] = []
        """Those that people have signed, as JSON."""
        self.edits: list[Edit] = []


class ApprovalChecker:
    """Follows the decisions of one job as the gate does. ``faults`` are not escaped.

    That each counted verdict is the one that its reviewer signed is checked elsewhere.
    """

    def __init__(self, records: ProvenRecords) -> None:
        self._records = records
        self._desks: list[DeskTerms] = []
        """Those that can have counted the verdicts for the decision that is being checked."""
        self._submissions: dict[int, _Submission] = {}
        self._permissions: dict[int, str] = {}
        self._constraints: dict[int, list[str]] = {}
        self._emergency_ends_ms: dict[int, int] = {}
        self._approvals: dict[str, str] = {}
        self.faults: list[str] = []

    def get_approval(self, request_id: str) -> str | None:
        """Return in words why a request of this job counts as approved; None if it does not."""
        return self._approvals.get(request_id)

    def list_constraints(self, decision: ev.Decision) -> list[str]:
        """Return the constraints of the approvals and permits that a decision rests on, each as JSON."""
        return self._constraints.get(decision.seq, [])

    def is_signed(self, given: ev.PermitGiven) -> bool:
        """Return whether all whom a permit names as its givers have signed at least that."""
        deputies = {one.approver_id: one.acting_for for one in self._list_counted(given.permit_id) if one.acting_for}
        named = {deputies.get(person, person) for person in given.given_by}
        return bool(named) and named <= {*self._list_givers(given)}

    def get_edit(self, submission_seq: int) -> Edit | None:
        """Return the last edit that the decisions so far have got."""
        return next(reversed(self._submissions.get(submission_seq, _Submission()).edits), None)

    def find_permission(self, decision: ev.Decision, granted: ev.Granted) -> str | None:
        """Return what let a job run after a decision, in words; None if the proof has nothing."""
        is_late = granted.at_ms > self._emergency_ends_ms.get(decision.seq, granted.at_ms)
        return None if is_late else self._permissions.get(decision.seq)

    def add_decision(self, judged: JudgedIntent) -> None:
        """Find out what met the rules of a decision. Call it in the order of the decisions."""
        decision = judged.decision
        submission = self._submissions.setdefault(decision.submission_seq, _Submission())
        if decision.decision != "REQUIRE_APPROVAL":
            is_observed = decision.observed is not None and decision.observed.decision in ("REQUIRE_APPROVAL", "DENY")
            ways = [
                "because the rules that would have stopped it were ONLY OBSERVED"
                if is_observed
                else "by the policy alone"
            ]
        else:
            ways = self._list_ways(judged, submission)
        self._constraints[decision.seq] = [*submission.constraints]
        lacks_edit = any(decision.job_hash == edit.replaced_hash for edit in submission.edits)
        lacks_edit |= bool(submission.edits) and not decision.submitted_hash
        if ways and all(ways) and not lacks_edit:
            self._permissions[decision.seq] = ", and ".join(dict.fromkeys(ways))

    def _list_ways(self, judged: JudgedIntent, submission: _Submission) -> list[str]:
        """Return in words how each rule of a decision was met; an empty text for one that was not."""
        decision = judged.decision
        if any(rule.layer == GATE_LAYER for rule in decision.rules):  # earlier constraints no longer fit the policy
            submission.met, submission.constraints = {}, []
        unmet = [rule for rule in decision.rules if rule.key not in submission.met]
        if unmet or decision.request_id:  # the gate also asks again if a second reviewer has disagreed
            self._meet_rules(judged, unmet, submission)
        emergency = self._find_emergency_access(judged)
        ways = [submission.met.get(rule.key, emergency) or "" for rule in decision.rules]
        if decision.request_id is not None:
            return ways if decision.request_id in self._approvals else []
        earlier = (
            AFTER_APPROVAL
            if decision.submitted_hash
            else f"{AFTER_APPROVAL}, which still held when it was judged again"
        )
        return [way.replace(AFTER_APPROVAL, earlier) for way in ways]

    def _meet_rules(self, judged: JudgedIntent, unmet: list[ev.RuleRef], submission: _Submission) -> None:
        decision, policy = judged.decision, judged.control.policy
        reasons = find_reasons(policy, judged.subject, judged.intent.risk_tags, unmet)
        # A permit is older than its job. For a request, an earlier policy must not lend its laxer terms.
        self._desks = self._records.list_desks(None if decision.request_id is None else decision)
        if decision.request_id is not None:
            way, rules = AFTER_APPROVAL, self._check_request(judged, unmet, reasons, submission)
        elif decision.asks_user:
            reports = self._list_confirmations(decision)
            is_signed = any(self._records.is_signed_by(record, f"agent/{decision.agent_id}") for record in reports)
            source = "the agent's report" if is_signed else "a report, whose signature this file cannot show,"
            way = f"WITHOUT A REVIEWER, on {source} that its user confirms it"
            is_allowed = decision.pool == AGENT_POOL and can_user_confirm(policy, judged.subject, reasons)
            rules = reasons.rules if is_allowed and reports else []
        else:
            way = f"under the permit {', '.join(decision.permit_ids)}"
            rules = reasons.rules if self._is_permitted(judged, reasons) else []
            for permit_id in decision.permit_ids if rules else ():
                submission.constraints += [sent.constraints for _, sent in self._list_approvals(permit_id)]
        submission.met |= dict.fromkeys((rule.key for rule in rules), way)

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
        ends: list[ev.Resolved | ev.Resolution] = [*self._records.list_all(ev.Resolved)]
        ends += self._records.list_all(ev.Resolution)
        if request is None or {one.outcome for one in ends if one.request_id == request_id} != {"approved"}:
            return []
        counted = self._list_counted(request_id)
        if fault := _find_request_fault(judged, unmet, reasons, request) or self._find_vote_fault(request, counted):
            self.faults.append(f"request {request_id} {fault}")
            return []
        approvals = (one for one in counted if one.verdict == "approve")
        people = ", ".join(" for ".join(filter(None, (one.approver_id, one.acting_for))) for one in approvals)
        self._approvals[request_id] = (
            f"the approval by {people} meets what the rules ask for"
            if people
            else "NO PERSON approved: the policy lets this request pass when nobody answers in time"
        )
        for accepted, sent in self._list_approvals(request_id):
            submission.constraints.append(sent.constraints)
            if sent.edited:
                submission.edits.append(Edit(accepted.approver_id, request.job_hash, sent.edited_sha256))
        return request.rules

    def _list_counted(self, request_id: str) -> list[ev.VerdictAccepted]:
        """Return the verdicts on a request in the desk's order, without approvals whose key was replaced."""
        counted: list[ev.VerdictAccepted] = []
        for latest in sorted(self._records.list_all(ev.VerdictAccepted), key=lambda one: one.seq):
            if latest.request_id == request_id:
                kept = (
                    one for one in counted if one.verdict == "deny" or one.approver_id not in latest.dropped_approvers
                )
                counted = [*kept, latest]
        return counted

    def _list_approvals(self, request_id: str) -> list[tuple[ev.VerdictAccepted, ev.Verdict]]:
        counted = self._list_counted(request_id)
        return [pair for pair in self._records.list_verdicts() if pair[0] in counted and pair[1].verdict == "approve"]

    def _find_vote_fault(self, request: ev.ApprovalRequest, counted: Sequence[ev.VerdictAccepted]) -> str | None:
        """Return why these verdicts do not approve a request whose terms are those of its policy, or None."""
        if not counted:
            return None if request.on_timeout == "approve" else "has no approval, and its policy needs one"
        if fault := self._find_voter_fault(counted, self._list_queues(request, request.queue)):
            return fault
        for one in counted:
            if one.choice is not None:
                return f"counts the choice `{one.choice}`, which it does not offer"
            if not any(self._is_eligible(desk, request, one) for desk in self._desks):
                return f"counts {one.acting_for or one.approver_id}, who may not decide it"
        votes = [CountedVerdict(one.acting_for or one.approver_id, one.verdict) for one in counted]
        by_desk = [Thresholds(desk, request.rules, request.thresholds) for desk in self._desks]
        if votes[-1].verdict == "deny" or all(thresholds.is_denied(votes) for thresholds in by_desk):
            return "was approved although people had denied it"
        # Whoever edits the payload decides alone: the others have approved another one.
        votes = [vote for vote, one in zip(votes, counted, strict=True) if one.edited][-1:] or votes
        if all(thresholds.count_missing(votes) for thresholds in by_desk):
            return "was approved by fewer people than its rules ask for"
        if (second := self._list_second_review(request, counted)) is not None:
            if any(one.verdict == "deny" for one in second):
                return "was approved although its second reviewer had denied it"
            if not second or all(thresholds.count_missing(votes[:-1]) for thresholds in by_desk):
                return "lacks the second review that must come before the job"
        return None

    def _list_second_review(
        self, request: ev.ApprovalRequest, counted: Sequence[ev.VerdictAccepted]
    ) -> list[ev.VerdictAccepted] | None:
        """Return the verdicts after the draw of a second review before the grant; None if none was needed."""
        draws = [one for one in self._records.list_all(ev.SecondReviewDrawn) if one.request_id == request.request_id]
        draw = max(draws, key=lambda one: one.seq, default=None)
        later = [one for one in counted if draw is not None and one.seq > draw.seq]
        is_certain = request.tier == "high" and all(desk.second_review_rate >= 1 for desk in self._desks)
        # When an approval is dropped, the request needs its quorum again, and a later policy may draw no more.
        is_drawn = draw is not None and draw.drawn and draw.before_grant
        return later if is_certain or (is_drawn and not any(one.dropped_approvers for one in later)) else None

    def _find_voter_fault(self, counted: Sequence[ev.VerdictAccepted], queues: set[str]) -> str | None:
        names = [name for one in counted for name in (one.approver_id, one.acting_for) if name]
        if twice := [name for name in names if names.count(name) > 1]:
            return f"counts {twice[0]} twice"
        for one in counted:
            if one.acting_for and not may_stand_in(self._records, self._desks, one, queues):
                return f"counts {one.approver_id} for {one.acting_for}, who has not made them their deputy"
        return None

    def _is_eligible(self, desk: DeskTerms, request: ev.ApprovalRequest, accepted: ev.VerdictAccepted) -> bool:
        member = accepted.acting_for or accepted.approver_id
        ids = (*desk.list_ids(member), *desk.list_ids(accepted.approver_id))
        if desk.is_read_only(accepted.approver_id) or any(is_barred(request, name) for name in ids):
            return False
        thresholds = Thresholds(desk, request.rules, request.thresholds)
        return thresholds.is_eligible(member, self._list_queues(request, request.queue), request.queue)

    def _list_queues(self, request: ev.ApprovalRequest, first: str) -> set[str]:
        """Return the queues that a request can have been in: the first, and those that the policy lets it reach."""
        queues = {first}
        if request.tier != "high":
            queues |= {queue for desk in self._desks if desk.auto_rebalance for queue in desk.queues}
        for step in sorted(self._records.list_all(ev.RequestEscalated), key=lambda one: one.seq):
            above = {desk.get_escalation_queue(queue) for desk in self._desks for queue in queues}
            if step.request_id == request.request_id and step.queue in above:
                queues.add(step.queue)
        return queues

    # --- the other ways

    def _list_confirmations(self, decision: ev.Decision) -> list[Record]:
        recorded = self._records.list_own(ev.ConfirmationRecorded)
        causes = (self._records.get_cause(one) for one in recorded if one.submission_seq == decision.submission_seq)
        return [
            record
            for record, sent in filter(None, causes)
            if isinstance(sent, ev.Confirmation)
            and sent.answer in ("confirmed", "prompted")
            and (sent.job_id, sent.job_hash) == (decision.job_id, decision.submitted_hash or decision.job_hash)
        ]

    def _is_permitted(self, judged: JudgedIntent, reasons: Reasons) -> bool:
        """Return whether the policy lets permits lift these reasons, and people have signed one for each rule."""
        policy, decision = judged.control.policy, judged.decision
        permits = [one for one in self._records.list_all(ev.PermitGiven) if one.permit_id in decision.permit_ids]
        if not all(find_permit_limits(policy, reasons, reason) for reason in reasons.entries):
            return False
        return all(any(self._is_given_for(judged, permit, rule) for permit in permits) for rule in reasons.rules)

    def _is_given_for(self, judged: JudgedIntent, given: ev.PermitGiven, rule: ev.RuleRef) -> bool:
        if not {*given.permit.scopes} <= {*range(1, len(given.offered_scopes) + 1)}:
            return False
        if not any(rule.key in scope.rules.split() for scope in list_chosen_scopes(given)):
            return False
        if not self._is_within_limits(judged, given):
            return False
        barred = (judged.intent.on_behalf_of, judged.control.get_agent_owner(judged.intent.agent_id))
        votes = [CountedVerdict(person, "approve") for person in self._list_givers(given) if person not in barred]
        settings = judged.control.policy.requests.get_rule_settings(rule)
        if settings.route and not settings.any_of:
            request = self._records.find_request(given.permit_id)
            if request is not None and settings.tier == "high":  # whatever that request says
                request = replace(request, tier="high")
            queues = set() if request is None else self._list_queues(request, settings.route)
            return any(desk.can_serve(one.member, queue) for desk in self._desks for one in votes for queue in queues)
        thresholds = [
            ev.Threshold(layer=rule.layer, rule=rule.id, approve=one.approve, deny=one.deny, groups=one.groups)
            for one in settings.any_of
        ]
        return any(not Thresholds(desk, [rule], thresholds).count_missing(votes) for desk in self._desks)

    def _is_within_limits(self, judged: JudgedIntent, given: ev.PermitGiven) -> bool:
        """Return whether the job fits into a permit, alone and by the gate's own count of uses and money."""
        uses = [one for one in self._records.list_own(ev.PermitUsed) if one.permit_id == given.permit_id]
        budget_usd = math.inf if given.permit.budget_usd is None else given.permit.budget_usd + ROUNDING_USD
        is_counted = all(1 <= one.uses <= given.permit.uses_max and one.spent_usd <= budget_usd for one in uses)
        return is_counted and StoredPermit(given).has_budget_for(compute_share(judged.subject.facts))

    def _list_givers(self, given: ev.PermitGiven) -> Iterable[str]:
        """Yield the people who have signed at least this permit, with an approval or after the user's confirmation."""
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
        every_terms = filter(None, map(load_snapshot_terms, self._records.snapshots.values()))
        longest_ms = max((one.break_glass_sec_max for one in every_terms), default=0) * 1000
        for record, command in self._records.entries.values():
            if (
                isinstance(command, ev.Command)
                and (command.until_ms or 0) <= record.timestamp_ms + longest_ms
                and (command.kind, command.command_id) == ("break_glass", decision.break_glass)
                and can_break_glass(terms, command.by)
                and is_covered(command.scope, intent.agent_id, intent.topic, tags, intent.job_id)
            ):
                self._emergency_ends_ms[decision.seq] = command.until_ms or 0
                return f"WITHOUT APPROVAL, under the emergency access of {command.by}"
        return None


def may_stand_in(
    records: ProvenRecords, desks: Iterable[DeskTerms], accepted: ev.VerdictAccepted, queues: set[str] | None = None
) -> bool:
    """Return whether a policy or a delegation lets a verdict count for an absent person; None stands for any queue."""
    is_deputy = any(
        accepted.acting_for in desk.list_represented(accepted.approver_id, accepted.at_ms) for desk in desks
    )
    return is_deputy or any(
        queues is None or not duty.queues or not queues.isdisjoint(duty.queues)
        for _, duty in list_delegations(records, accepted)
    )


def list_delegations(records: ProvenRecords, accepted: ev.VerdictAccepted) -> list[tuple[Record, ev.Duty]]:
    """Return the signed delegations to a verdict's reviewer that came before it, and had not ended."""
    cause = accepted.cause
    return [
        (record, duty)
        for record, duty in records.entries.values()
        if isinstance(duty, ev.Duty)
        and (duty.action, duty.person, duty.to) == ("delegate", accepted.acting_for, accepted.approver_id)
        and (record.topic, record.partition) == (cause.topic, cause.partition)
        and record.offset < cause.offset
        and accepted.at_ms < (duty.until_ms or 0)
        and records.is_signed_by(record, f"person/{duty.person}")
    ]


def _is_within_permit(given: ev.Permit, signed: ev.Permit | None) -> bool:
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
    ids = (derive_request_id(intent, number, decision.seq - 1) for number in range(1, RECORDS_MAX))
    if request.request_id not in ids or (request.kind, request.job_hash) != ("intent", decision.job_hash):
        return "is about another job"
    if (request.agent_owner, request.on_behalf_of) != (control.get_agent_owner(intent.agent_id), intent.on_behalf_of):
        return "does not name the people whose own job this is"
    keys, known = [rule.key for rule in request.rules], {rule.key: rule for rule in (*reasons.rules, *decision.rules)}
    # If a permit lifts a part of the job, the request also has rules that the first match had hidden.
    if not {rule.key for rule in unmet} <= {*keys} <= {*known}:
        return "has other rules than its decision"
    requested = RequestedAction(intent.agent_id, intent.topic, frozenset(decision.risk_tags), judged.subject.facts)
    rules = [known[key] for key in keys]
    terms = resolve_terms(control.policy, intent, requested, rules, all_evaluated=not decision.errors)
    if any(getattr(request, name) != getattr(terms, name) for name in ("queue", "tier", "on_timeout", "thresholds")):
        return "asks for other people, or fewer, than its policy does"
    return None
