"""What the simulation checks. Each check compares the log, or what an agent is shown, with what really happened.

- Nothing runs without a grant, a grant starts at most one attempt, and what may have run is never reported as not run.
- Every job and every approval request ends, and each request is resolved exactly once.
- One bad record, agent or policy never stops the work of others.
- Nobody approves their own agent's job, and only a person's approval is recorded as one.
- The state that an agent is shown is true.
- A probe never runs, and nothing that is done with it reaches the gate. Each drawn probe is revealed exactly once.
- A model approves only under a rule that a person has signed off, and never a high-risk request.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Final

import msgspec

from sluicegate.api.jobs.job import Entry, TrackedJob
from sluicegate.clients.jobs.outcomes import JobFold
from sluicegate.processors.base.context import STATE_ENTRY
from sluicegate.processors.verify.verifier import PROCESSORS
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import AGENT_POOL, BY_POLICY, WORKFLOW
from sluicegate.streams.contract.engine import Record, get_position
from sluicegate.streams.contract.topics import (
    APPROVAL_EVENTS,
    DECISIONS,
    GRANTS_PREFIX,
    REQUESTS,
    RESULTS,
    RUNS,
    VERDICTS,
)
from sluicegate.streams.views.jobs import OUTCOMES, get_outcome
from tests.support.simulation.actors import SECRET, Actors, Run, SubmissionKey, get_submission_key
from tests.support.simulation.tenant import APPROVAL_TERMS, PEOPLE, POLICIES, build_bundle

NOT_RUN: Final = ("denied", "expired", "withdrawn", "lapsed")
"""The outcomes that tell an agent that its job has not run."""
COUNTERS: Final = ("in_flight", "open_requests", "parked", "leases", "open", "open_by_day")
"""The fields of the processors' states that count open work. A leak in one of them would block an agent for ever."""
OWNERS_BY_DIGEST: Final = {build_bundle(policy).snapshot_digest: policy.owner for policy in POLICIES.values()}


class Violation(Exception):
    """An invariant does not hold. ``rule`` stays the same while a history is shrunk; ``detail`` may change."""

    def __init__(self, rule: str, detail: object) -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule = rule


def require(condition: object, rule: str, detail: object) -> None:
    if not condition:
        raise Violation(rule, detail)


@dataclass
class Submission:
    """What the log has said so far about one use of a job id."""

    decision: ev.Decision | None = None
    granted: ev.Granted | None = None
    outcome: str | None = None
    closed_at_ms: int = 0
    run_id: str | None = None
    """The workflow run that the job has started."""
    is_cancelled: bool = False
    approved_kinds: Counter[str] = field(default_factory=Counter)
    is_released_by_person: bool = False
    shown_outcome: str | None = None


class Checks:
    """Follows the log of one simulation. Every method raises Violation."""

    def __init__(self, actors: Actors) -> None:
        self._actors, self._tenant, self._truth = actors, actors.tenant, actors.truth
        self.submissions: dict[SubmissionKey, Submission] = {}
        self.open_runs: set[str] = set()
        self._callers: dict[str, SubmissionKey] = {}
        """The job that was granted each run, by run id."""
        self._run_reports: dict[str, str] = {}
        self._latest: dict[tuple[str, str], SubmissionKey] = {}
        self._visible: dict[tuple[str, str], list[Entry]] = defaultdict(list)
        """The records about each job that its agent may read."""
        self._changed: set[tuple[str, str]] = set()
        self._withdrawals: dict[tuple[str, int, int], ev.Withdrawal] = {}
        self._requests: dict[str, ev.ApprovalRequest] = {}
        self._resolutions: Counter[tuple[str, str]] = Counter()
        self._permit_ends: dict[str, ev.Cause | None] = {}
        """The permits that were given, each with the input that has ended it, if any."""
        self._read = self._runs_read = 0
        self._probe_ids: set[str] = set()
        """The request ids and job ids of all probes."""
        self._unrevealed: set[str] = set()
        self._model_scores: dict[str, ev.Score] = {}

    def check(self, *, is_idle: bool) -> None:
        """Check what is new. ``is_idle`` says that all processes run, and have nothing left to read."""
        self._tenant.state()
        for record, event in self._tenant.log.entries[self._read :]:
            self._check_record(record, event)
        self._read = len(self._tenant.log.entries)
        for run in self._truth.runs[self._runs_read :]:
            self._check_run(run)
            self._changed.add((run.grant.agent_id, run.grant.job_id))
        self._runs_read = len(self._truth.runs)
        still_open = {job for job, key in self._latest.items() if self.submissions[key].outcome is None}
        for job in sorted(self._changed | (still_open if is_idle else set())):
            self._check_shown_state(*job, is_idle=is_idle)
        self._changed.clear()
        if is_idle:
            for state in self._tenant.requests.open_requests.values():
                is_erased = state.request is not None and self._tenant.keys.is_erased(state.request.payload.key_id)
                require(not is_erased, "the request of an erased job leaves the queue", state.opened_event.job_id)

    # --- the log

    def _check_record(self, record: Record, event: ev.Event | None) -> None:
        if record.topic in (DECISIONS, RESULTS, GRANTS_PREFIX + AGENT_POOL) and getattr(event, "job_id", None):
            job = (getattr(event, "agent_id", ""), getattr(event, "job_id", ""))
            assert event is not None
            self._visible[job].append(Entry(record, event))
            self._changed.add(job)
        if record.topic == DECISIONS and isinstance(event, ev.Journal):
            self._check_gate_event(event)
        self._check_probes_and_model(record, event)
        self._check_workflow_event(record, event)
        match event:
            case ev.DeadLetter(cause=cause):
                is_garbage = (cause.topic, cause.partition, cause.offset) in self._truth.garbage
                require(is_garbage, "no honest input is a dead letter", f"{event.application}: {event.message}")
            case ev.Refused(code="step_failed"):
                require(False, "no step fails", event.message)
            case ev.Withdrawal():
                self._withdrawals[get_position(record)] = event
            case ev.ApprovalRequest():
                self._requests[event.request_id] = event
            case ev.Resolved() | ev.Resolution():
                self._resolutions[type(event).__name__, event.request_id] += 1
                is_first = self._resolutions[type(event).__name__, event.request_id] == 1
                require(is_first, "a request is resolved exactly once", event.job_id)
                if isinstance(event, ev.Resolution) and event.outcome == "approved":
                    self._check_approval(event)
            case ev.VerdictAccepted(verdict="approve"):
                self._check_approver(event)
            case ev.PermitGiven():
                approvers = {person for request_id, person in self._truth.approvals if request_id == event.permit_id}
                require(approvers >= set(event.given_by), "a permit comes from people who approved", event.permit_id)
                self._permit_ends[event.permit_id] = None
            case ev.PermitEnded():
                self._permit_ends[event.permit_id] = event.cause
            case ev.AuditDrawn():
                self._check_named_approvers(event)

    def _check_workflow_event(self, record: Record, event: ev.Event | None) -> None:
        match event:
            case ev.RunStarted():
                self.open_runs.add(event.run_id)
                if event.calling_job_id is not None:
                    submission = self.submissions[self._callers[event.run_id]]
                    require(submission.run_id is None, "a job starts one workflow run", event.calling_job_id)
                    submission.run_id = event.run_id
            case ev.RunEnded() if record.topic == RUNS:
                require(event.run_id in self.open_runs, "a workflow run ends once", event.run_id)
                self.open_runs.discard(event.run_id)
                self._run_reports[event.run_id] = "ok" if event.outcome == "completed" else "error"
            case ev.RunGranted():
                self._callers[record.key.decode()] = self._latest[event.agent_id, event.job_id]
            case ev.Refused(subject="trigger", run_id=str(run_id)) if run_id in self._callers:
                self._run_reports[run_id] = "error"

    def _check_probes_and_model(self, record: Record, event: ev.Event | None) -> None:
        if record.topic not in (REQUESTS, VERDICTS, APPROVAL_EVENTS) or isinstance(event, ev.VerdictAccepted):
            named = {getattr(event, name, None) for name in ("request_id", "job_id", "permit_id")}
            require(named.isdisjoint(self._probe_ids), "a probe never runs, and never reaches the agent", event)
        match event:
            case ev.ProbeDrawn(drawn=True):
                self._unrevealed.add(event.source_id)
            case ev.ProbePlanted(request_id=str(request_id)):
                self._probe_ids.add(request_id)
            case ev.ApprovalRequest() if event.request_id in self._probe_ids:
                self._probe_ids.add(event.job_id)
            case ev.ProbeRevealed():
                require(event.source_id in self._unrevealed, "a drawn probe is revealed exactly once", event)
                self._unrevealed.remove(event.source_id)
            case ev.Alarmed():
                require(event.request_id not in self._probe_ids, "a probe wakes nobody", event)
            case ev.ScoresRecorded():
                self._model_scores |= {score.rule: score for score in event.scores}
            case ev.Resolved(outcome="approved", by="model:screener"):
                request = self._requests[event.request_id]
                signed = {request_id for request_id, person in self._truth.approvals if person in PEOPLE}
                for score in (self._model_scores.get(rule.key) for rule in request.rules):
                    is_trusted = score and score.status == "trusted" and score.sign_off_id in signed
                    require(is_trusted and request.tier != "high", "a model approves only what it has earned", event)

    def _check_gate_event(self, event: ev.Journal) -> None:
        withdrawal = self._withdrawals.get((event.cause.topic, event.cause.partition, event.cause.offset))
        if withdrawal is not None and (key := self._latest.get((withdrawal.agent_id, withdrawal.job_id))):
            self.submissions[key].is_cancelled = True
        if not isinstance(event, ev.SubmissionEvent):
            return
        key = get_submission_key(event)
        if key not in self.submissions:
            if earlier := self.submissions.get(self._latest.get(key[:2], key)):
                is_forgotten = earlier.outcome is not None and event.at_ms >= earlier.closed_at_ms + 2 * 86_400_000
                require(is_forgotten, "a job id is used once within the idempotency window", key)
            self.submissions[key], self._latest[key[:2]] = Submission(), key
        submission = self.submissions[key]
        if isinstance(event, ev.Decision):
            # A job that is judged again, as for a retry under a new policy, keeps the approval that it already has.
            used_before = submission.decision.permit_ids if submission.decision and submission.granted else ()
            submission.decision = event
            for permit_id in sorted(
                {*event.permit_ids} - {*used_before}
            ):  # its last use ends a permit in the same step
                is_valid = permit_id in self._permit_ends and self._permit_ends[permit_id] in (None, event.cause)
                require(is_valid, "a permit that has ended is not used", key)
        elif isinstance(event, ev.Granted):
            self._check_grant(submission, event)
            submission.granted = event
        elif isinstance(event, ev.Reopened):
            submission.outcome = None
        if (outcome := get_outcome(event)) is not None:
            require(submission.outcome is None, "a job ends once", key)
            submission.outcome, submission.closed_at_ms = outcome, event.at_ms

    def _check_grant(self, submission: Submission, event: ev.Granted) -> None:
        key, decision = get_submission_key(event), submission.decision
        require(submission.outcome is None, "a job that has ended gets no grant", key)
        require(not submission.is_cancelled, "a cancelled job gets no new grant", key)
        pause = self._tenant.states[event.control_offset].find_pause(*key[:1], event.topic, event.judged_tags, key[1])
        require(pause is None, "a paused job gets no grant", key)
        require(decision and decision.decision != "DENY", "only an allowed job gets a grant", key)
        assert decision is not None
        rule = event.topic.split(".")[1]
        require(rule != "never", "only an allowed job gets a grant", key)
        if rule in APPROVAL_TERMS or decision.decision == "REQUIRE_APPROVAL":
            is_confirmed = rule == "user" and key[:2] in self._truth.confirmations
            has_approval = submission.approved_kinds["intent"] or decision.permit_ids or decision.break_glass
            require(has_approval or is_confirmed, "a job that needs an approval gets no grant without one", key)
        for entry in event.basis:
            people = [name for request_id, name in self._truth.approvals if request_id == entry.id and ":" not in name]
            require(entry.kind != "reviewers" or people, "only a person's approval is recorded as one", key)
        is_by_policy = any(entry.kind == "policy" for entry in event.basis)
        is_true = event.basis and not (is_by_policy and decision.decision == "REQUIRE_APPROVAL")
        require(is_true, "a grant states its basis", (key, event.basis))

    def _check_approval(self, event: ev.Resolution) -> None:
        request = self._requests[event.of_request_id or event.request_id]
        people = {one.approver_id for one in event.verdicts if one.verdict == "approve"}
        timeouts = {name for name in people if name.startswith(BY_POLICY)}
        require(
            not timeouts or request.topic.startswith("job.silent."), "only its rule approves on a timeout", event.job_id
        )
        required_count = 2 if request.topic.startswith("job.two.") and event.kind == "intent" else 1
        require(len(people) >= required_count, "enough people approve", event.job_id)
        for person in people - timeouts:
            is_real = (event.request_id, person) in self._truth.approvals
            require(is_real, "only a person's approval is recorded as one", f"{person} for {event.job_id}")
        if submission := self.submissions.get((request.agent_id, request.job_id, request.submission_seq)):
            submission.approved_kinds[event.kind] += 1
            submission.is_released_by_person |= event.choice == "release"

    def _check_approver(self, event: ev.VerdictAccepted) -> None:
        """Neither the agent's owner, at the time of the request or of the verdict, nor the person it acts for."""
        state = self._tenant.requests.get(event.request_id)
        assert state is not None
        assert state.request is not None
        if state.request.origin == "desk":  # a model's sign-off is nobody's job
            return
        request, is_workflow = state.request, state.request.agent_id.startswith(WORKFLOW)
        digests = [request.policy_digest]
        if not is_workflow:
            active = self._tenant.states[event.control_offset].active
            digests += [active.digest] if active else []
        has_owner = request.run_id is not None or not is_workflow
        barred = {request.on_behalf_of, *(OWNERS_BY_DIGEST[digest] for digest in digests if has_owner)}
        is_own = {event.approver_id, event.acting_for or event.approver_id} & barred
        require(not is_own, "nobody approves their own agent's job", f"{event.approver_id} for {event.job_id}")

    def _check_named_approvers(self, event: ev.AuditDrawn) -> None:
        request_ids = {one.request_id for one in self._requests.values() if one.job_id == event.job_id}
        request_ids |= {
            one for one, state in self._tenant.requests.closed_requests.items() if state.of_request_id in request_ids
        }
        people = {
            person for request_id, person in self._truth.approvals if request_id in request_ids and person in PEOPLE
        }
        is_emergency = any(one.kind == "break_glass" and one.job_id == event.job_id for one in self._requests.values())
        require(is_emergency or people >= set(event.approved_by), "only a person's approval is recorded as one", event)

    # --- what really ran

    def _list_runs(self, key: SubmissionKey) -> list[Run]:
        return [run for run in self._truth.runs if get_submission_key(run.grant) == key]

    def _check_run(self, run: Run) -> None:
        key = get_submission_key(run.grant)
        runs, submission = self._list_runs(key), self.submissions[key]
        require(sum(one.grant.grant_id == run.grant.grant_id for one in runs) == 1, "a grant starts one attempt", key)
        activations = self._tenant.policies
        since_first_run = [policy for at_ms, policy in activations if at_ms <= runs[0].at_ms][-1:]
        since_first_run += [policy for at_ms, policy in activations if at_ms > runs[0].at_ms]
        is_safe = run.grant.topic.endswith(".again") and any(policy.is_retry_safe for policy in since_first_run)
        is_approved = submission.approved_kinds["lost_attempt"] >= len(runs) - 1
        require(is_safe or is_approved, "a job runs again only if that is safe or a person approved it", key)

    # --- what agents are shown

    def _check_shown_state(self, agent_id: str, job_id: str, *, is_idle: bool) -> None:
        """Check the job as the agent API shows it, and as the Kafka client shows it for each intent that was sent."""
        entries = self._visible[agent_id, job_id]
        if (key := self._latest.get((agent_id, job_id))) is not None:
            job = TrackedJob(agent_id, job_id, entries, self._tenant.keys)
            self._check_outcome(key, job.fold)
            if is_idle:
                self._check_open_state(key, job)
        for handle in (one for one in self._truth.handles if (one.agent_id, one.job_id) == (agent_id, job_id)):
            fold = JobFold(handle, self._tenant.keys)
            for _, event in entries:
                fold.apply(event)
            require(not is_idle or fold.state != "submitted", "every intent gets an answer", job_id)
            if fold.submission.view.state is not None:
                self._check_outcome((agent_id, job_id, fold.submission.view.submission_seq), fold)
            elif fold.state == "denied":
                self._check_refusal(fold, entries)

    def _check_refusal(self, fold: JobFold, entries: list[Entry]) -> None:
        """A refused intent is shown as denied. That is false if the gate had the very same job at that time."""
        position = (fold.handle.partition, fold.handle.offset)
        refusals = (event for _, event in entries if isinstance(event, ev.Refused))
        refused = next(one for one in refusals if (one.cause.partition, one.cause.offset) == position)
        for _, event in entries:
            if isinstance(event, (ev.Decision, ev.Held)) and event.job_hash == fold.handle.job_hash:
                earlier = self.submissions[get_submission_key(event)]
                is_known = event.seq < refused.seq and (
                    not earlier.outcome or earlier.closed_at_ms + 86_400_000 > refused.at_ms
                )
                require(
                    not is_known, "the retry of a known job is not shown as denied", f"{event.job_id}: {refused.code}"
                )

    def _check_outcome(self, key: SubmissionKey, fold: JobFold) -> None:
        submission, runs, outcome = self.submissions[key], self._list_runs(key), fold.outcome
        if outcome is None:
            return
        shown, reports = outcome.outcome, {run.report for run in runs}
        reports |= {self._run_reports.get(run_id) for run_id, caller in self._callers.items() if caller == key}
        has_run = runs or submission.run_id
        require(not (has_run and shown in NOT_RUN), "what may have run is never reported as not run", f"{key}: {shown}")
        require(shown != "succeeded" or reports & {"ok", "secret"}, "a job is shown to succeed only if it did", key)
        require(shown != "failed" or reports & {"error", "overran"}, "a job is shown to fail only if it did", key)
        require(shown != "unknown" or submission.granted, "a job without a grant is not shown as unknown", key)
        is_stable = submission.shown_outcome in (None, shown, "unknown")
        require(is_stable, "an outcome does not change", f"{key}: {submission.shown_outcome}, then {shown}")
        submission.shown_outcome = shown
        is_leak = SECRET in json.dumps(outcome.value) and not submission.is_released_by_person
        require(not is_leak, "a held output leaves only if a person releases it", key)

    def _check_open_state(self, key: SubmissionKey, job: TrackedJob) -> None:
        """While all processors are idle, the state that is shown says what the job is really waiting for."""
        submission, state = self.submissions[key], self._tenant.state()
        require((job.state in OUTCOMES) == bool(submission.outcome), "the agent is told when its job ends", key)
        opened = [one.opened_event for one in self._tenant.requests.open_requests.values()]
        kinds = {one.kind for one in opened if (one.agent_id, one.job_id, one.submission_seq) == key}
        attempt = submission.granted and submission.granted.grant_id
        is_started = any(run.grant.grant_id == attempt for run in self._list_runs(key))
        is_true = {
            "waiting": job.asks_user or kinds & {"intent", "lost_attempt"},
            "output_held": "output" in kinds,
            "queued": attempt and not is_started,
            "ready": attempt and not is_started,
            "running": attempt,
            "paused": state.pauses or self._is_about_to_wake(key),
        }.get(job.state, not kinds & {"intent", "lost_attempt", "output"})
        require(is_true, "the state that an agent is shown is true", f"{key}: {job.state}")

    def _is_about_to_wake(self, key: SubmissionKey) -> bool:
        """A held job sleeps for up to a minute before the gate looks at it again."""
        holds = [event for _, event in self._visible[key[:2]] if isinstance(event, ev.Held)]
        return bool(holds) and self._tenant.log.clock_ms <= max(holds[-1].until_ms, self._tenant.state().at_ms) + 1_000

    # --- the end

    def list_unfinished(self) -> list[object]:
        jobs = [key for key, submission in self.submissions.items() if submission.outcome is None]
        requests = [one for one in self._requests.values() if not self._resolutions["Resolution", one.request_id]]
        requests = [one for one in requests if one.request_id not in self._probe_ids]
        opened = [state.opened_event for state in self._tenant.requests.open_requests.values()]
        names = {f"{one.kind} of {one.job_id}" for one in requests} | {f"{one.kind} of {one.job_id}" for one in opened}
        return [*jobs, *sorted(self.open_runs), *sorted(names), *sorted(self._unrevealed)]

    def check_everything_ended(self) -> None:
        require(not self.list_unfinished(), "every job, workflow run and request ends", self.list_unfinished())
        for processor in PROCESSORS:
            for key, name, value in self._tenant.read_state_entries(processor.name):
                is_leftover = name.startswith(
                    ("untaken/", "parked/", "audit/", "raw/", "kept/", "redacted/", "probe/", "planted/")
                )
                require(not is_leftover, "nothing is kept for work that has ended", f"{processor.name} {key}: {name}")
                state = msgspec.msgpack.decode(value) if name == STATE_ENTRY else {}
                counts = {counter: count for counter in COUNTERS if (count := state.get(counter))}
                require(not counts, "nothing is counted as open at the end", f"{processor.name} {key}: {counts}")
