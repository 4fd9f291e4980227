"""Check that people, a permit, the user or emergency access met every rule that asked about a job. Pure.

The operator writes requests and resolutions, so nothing in them is believed. What a request must ask for is computed
from the policy, and only what people have signed counts towards it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from sluicegate.policies.people.offers import is_barred
from sluicegate.policies.people.requests import RequestedAction
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.people.thresholds import CountedVerdict, Thresholds
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.reasons import Reasons, can_user_confirm, find_permit_limits, find_reasons
from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.gate.permit_store import list_chosen_scopes
from sluicegate.processors.gate.requests import derive_request_id, resolve_terms
from sluicegate.processors.tree.proof import RECORDS_MAX
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.control.fold import can_break_glass
from sluicegate.streams.control.scopes import is_covered

AFTER_APPROVAL: Final = "after that approval"


class JudgedIntent(NamedTuple):
    """A decision that was recomputed, its policy, and each reading of its facts from which it follows."""

    decision: ev.Decision
    intent: ev.Intent
    control: Control
    subjects: Sequence[Subject]


class _Submission:
    """What the decisions so far have settled about one submission of the job."""

    def __init__(self) -> None:
        self.met: dict[str, str] = {}
        """How each rule was met, in words, by its key."""
        self.requests: dict[str, str | None] = {}
        """The request that met each rule, if one did."""
        self.edited_after_seq: int | None = None
        """The last decision that a reviewer has approved only with changes."""


class ApprovalChecker:
    """Follows the decisions of one job as the gate does. ``faults`` are not escaped.

    That each counted verdict is the one that its reviewer signed is checked elsewhere.
    """

    def __init__(self, records: ProvenRecords) -> None:
        self._records = records
        self._desks = [control.desk for control in records.controls if control.is_ready]
        self._submissions: dict[int, _Submission] = {}
        self._permissions: dict[int, str] = {}
        self._requests: dict[int, set[str | None]] = {}
        self._emergency_ends_ms: dict[int, int] = {}
        self._approvals: dict[str, str] = {}
        self.faults: list[str] = []

    def get_approval(self, request_id: str) -> str | None:
        """Return in words why a request of this job counts as approved; None if it does not."""
        return self._approvals.get(request_id)

    def get_request_ids(self, decision: ev.Decision) -> set[str | None]:
        """Return the requests whose approvals a decision rests on."""
        return self._requests.get(decision.seq, set())

    def is_edited(self, submission_seq: int) -> bool:
        """Return whether a reviewer has approved a decision so far with changes."""
        return self._submissions.get(submission_seq, _Submission()).edited_after_seq is not None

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
            unmet = [rule for rule in decision.rules if rule.key not in submission.met]
            if unmet or decision.request_id:  # the gate asks again if a second reviewer has disagreed
                self._meet_rules(judged, unmet, submission)
            emergency = self._find_emergency_access(judged)
            ways = [submission.met.get(rule.key, emergency) or "" for rule in decision.rules]
            self._requests[decision.seq] = {submission.requests.get(rule.key) for rule in decision.rules}
            if decision.request_id is not None:
                ways = ways if decision.request_id in self._approvals else []
            elif not decision.submitted_hash:
                ways = [way.replace(AFTER_APPROVAL, "after an earlier approval of the same job") for way in ways]
        edited_after = submission.edited_after_seq
        lacks_edit = edited_after is not None and (edited_after == decision.seq or not decision.submitted_hash)
        if ways and all(ways) and not lacks_edit:
            self._permissions[decision.seq] = ", and ".join(dict.fromkeys(ways))

    def _meet_rules(self, judged: JudgedIntent, unmet: list[ev.RuleRef], submission: _Submission) -> None:
        decision, policy = judged.decision, judged.control.policy
        readings = [(one, find_reasons(policy, one, judged.intent.risk_tags, unmet)) for one in judged.subjects]
        rules: list[ev.RuleRef] = []
        if decision.request_id is not None:
            way, rules = AFTER_APPROVAL, self._check_request(judged, unmet, readings, submission)
        elif decision.asks_user:
            way = "WITHOUT A REVIEWER, on the agent's report that its user confirms it"
            if decision.pool == AGENT_POOL and self._is_confirmed(decision):
                rules = next((why.rules for one, why in readings if can_user_confirm(policy, one, why)), [])
        else:
            way = f"under the permit {', '.join(decision.permit_ids)}"
            rules = next((why.rules for _, why in readings if self._is_permitted(judged, why)), [])
        keys = [rule.key for rule in rules]
        submission.met |= dict.fromkeys(keys, way)
        submission.requests |= dict.fromkeys(keys, decision.request_id)

    # --- requests

    def _check_request(
        self,
        judged: JudgedIntent,
        unmet: list[ev.RuleRef],
        readings: Sequence[tuple[Subject, Reasons]],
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
        if fault := _find_request_fault(judged, unmet, readings, request) or self._find_vote_fault(request, counted):
            self.faults.append(f"request {request_id} {fault}")
            return []
        people = ", ".join(one.acting_for or one.approver_id for one in counted if one.verdict == "approve")
        self._approvals[request_id] = (
            f"the approval by {people} meets what the rules ask for"
            if people
            else "NO PERSON approved: the policy lets this request pass when nobody answers in time"
        )
        if any(one.edited for one in counted):
            submission.edited_after_seq = judged.decision.seq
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

    def _find_vote_fault(self, request: ev.ApprovalRequest, counted: Sequence[ev.VerdictAccepted]) -> str | None:
        """Return why these verdicts do not approve a request whose terms are those of its policy, or None."""
        if not counted:
            return None if request.on_timeout == "approve" else "has no approval, and its policy needs one"
        if fault := self._find_voter_fault(counted):
            return fault
        for one in counted:
            if not any(self._is_eligible(desk, request, one) for desk in self._desks):
                return f"counts {one.acting_for or one.approver_id}, who may not decide it"
        votes = [CountedVerdict(one.acting_for or one.approver_id, one.verdict) for one in counted]
        by_desk = [Thresholds(desk, request.rules, request.thresholds) for desk in self._desks]
        if votes[-1].verdict == "deny" or all(thresholds.is_denied(votes) for thresholds in by_desk):
            return "was approved although people had denied it"
        # Whoever edits the payload decides alone: the others have approved another one.
        votes = [vote for vote, one in zip(votes, counted, strict=True) if one.edited][-1:] or votes
        draws = (one for one in self._records.list_all(ev.SecondReviewDrawn) if one.request_id == request.request_id)
        lacks_second = any(one.drawn and one.before_grant and one.seq > counted[-1].seq for one in draws)
        if lacks_second or all(thresholds.count_missing(votes) for thresholds in by_desk):
            return "was approved by fewer people than its rules ask for"
        return None

    def _find_voter_fault(self, counted: Sequence[ev.VerdictAccepted]) -> str | None:
        names = [name for one in counted for name in (one.approver_id, one.acting_for) if name]
        if twice := [name for name in names if names.count(name) > 1]:
            return f"counts {twice[0]} twice"
        for one in counted:
            if one.acting_for and not self._may_stand_in(one):
                return f"counts {one.approver_id} for {one.acting_for}, who has not made them their deputy"
        return None

    def _may_stand_in(self, accepted: ev.VerdictAccepted) -> bool:
        person, absent = accepted.approver_id, accepted.acting_for
        if any(absent in desk.list_represented(person, accepted.at_ms) for desk in self._desks):
            return True
        return any(
            isinstance(duty, ev.Duty)
            and (duty.action, duty.person, duty.to) == ("delegate", absent, person)
            and accepted.at_ms < (duty.until_ms or 0)
            and self._records.is_signed_by(record, f"person/{absent}")
            for record, duty in self._records.entries.values()
        )

    def _is_eligible(self, desk: DeskTerms, request: ev.ApprovalRequest, accepted: ev.VerdictAccepted) -> bool:
        member = accepted.acting_for or accepted.approver_id
        ids = (*desk.list_ids(member), *desk.list_ids(accepted.approver_id))
        if desk.is_read_only(accepted.approver_id) or any(is_barred(request, name) for name in ids):
            return False
        thresholds = Thresholds(desk, request.rules, request.thresholds)
        return thresholds.is_eligible(member, self._list_queues(request), request.queue)

    def _list_queues(self, request: ev.ApprovalRequest) -> set[str]:
        """Return the queues that a request can have been in: its own, and those that the policy lets it reach."""
        queues = {request.queue}
        if request.tier != "high":
            queues |= {queue for desk in self._desks if desk.auto_rebalance for queue in desk.queues}
        for step in sorted(self._records.list_all(ev.RequestEscalated), key=lambda one: one.seq):
            above = {desk.get_escalation_queue(queue) for desk in self._desks for queue in queues}
            if step.request_id == request.request_id and step.queue in above:
                queues.add(step.queue)
        return queues

    # --- the other ways

    def _is_confirmed(self, decision: ev.Decision) -> bool:
        return any(
            one.answer in ("confirmed", "prompted") and one.submission_seq == decision.submission_seq
            for one in self._records.list_own(ev.ConfirmationRecorded)
        )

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
        barred = (judged.intent.on_behalf_of, judged.control.get_agent_owner(judged.intent.agent_id))
        votes = [CountedVerdict(person, "approve") for person in self._list_givers(given) if person not in barred]
        thresholds = [
            ev.Threshold(layer=rule.layer, rule=rule.id, approve=one.approve, deny=one.deny, groups=one.groups)
            for one in judged.control.policy.requests.get_rule_settings(rule).any_of
        ]
        return any(not Thresholds(desk, [rule], thresholds).count_missing(votes) for desk in self._desks)

    def _list_givers(self, given: ev.PermitGiven) -> Iterable[str]:
        """Yield the people who have signed a permit, with an approval or after the user's confirmation."""
        counted = self._list_counted(given.permit_id)
        for accepted, verdict in self._records.list_verdicts() if self._find_voter_fault(counted) is None else ():
            if accepted in counted and verdict.verdict == "approve" and verdict.permit is not None:
                yield accepted.acting_for or accepted.approver_id
        for command in self._records.list_all(ev.PermitCommandAccepted):
            record, sent = self._records.get_cause(command) or (None, None)
            is_give = isinstance(sent, ev.PermitCommand) and (sent.action, sent.permit_id) == ("give", given.permit_id)
            if record is not None and is_give and self._records.is_signed_by(record, f"person/{command.by}"):
                yield command.by

    def _find_emergency_access(self, judged: JudgedIntent) -> str | None:
        """Return in words the emergency access that a decision names, if the policy allows it and it covers the job."""
        decision, intent, active = judged.decision, judged.intent, judged.control.state.active
        terms = None if active is None or decision.break_glass is None else load_snapshot_terms(active)
        tags = judged.control.policy.get_action(intent.topic).risk_tags
        for command in self._records.list_all(ev.Command):
            if (
                terms is not None
                and (command.kind, command.command_id) == ("break_glass", decision.break_glass)
                and can_break_glass(terms, command.by)
                and is_covered(command.scope, intent.agent_id, intent.topic, tags, intent.job_id)
            ):
                self._emergency_ends_ms[decision.seq] = command.until_ms or 0
                return f"WITHOUT APPROVAL, under the emergency access of {command.by}"
        return None


def _find_request_fault(
    judged: JudgedIntent,
    unmet: list[ev.RuleRef],
    readings: Sequence[tuple[Subject, Reasons]],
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
    keys = [rule.key for rule in request.rules]
    for subject, reasons in readings:
        requested = RequestedAction(intent.agent_id, intent.topic, frozenset(subject.risk_tags), subject.facts)
        known = {rule.key: rule for rule in (*reasons.rules, *decision.rules)}
        # If a permit lifts a part of the job, the request also has rules that the first match had hidden.
        if {rule.key for rule in unmet} <= {*keys} <= {*known}:
            rules = [known[key] for key in keys]
            terms = resolve_terms(control.policy, intent, requested, rules, all_evaluated=not decision.errors)
            fields = ("queue", "tier", "on_timeout", "thresholds")
            if all(getattr(request, name) == getattr(terms, name) for name in fields):
                return None
    return "asks for other people, or fewer, than its policy does"
