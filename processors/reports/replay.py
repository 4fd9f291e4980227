"""Judge past intents again under a new policy, with the facts that the gate would have had. Pure.

A decision can depend on the agent's past. For example, a rule that limits the sum of refunds per day may allow the
first refund and hold the fifth, so the fifth cannot be judged alone. This module goes through each agent's events in
order, and rebuilds the agent's history with the gate's own functions:

    the first Decision of a job    judge the intent again, and add it to the history
    a later Decision of that job   do not judge it again
    Closed                         learn from the job's result, as the gate did at that point

Time windows, retries, first-time actions and the anomaly score therefore work as they do in the gate. Intents that are
missing or cannot be decrypted are skipped and counted. The log is kept in a temporary file, so memory grows only with
the number of jobs in the report's period.

Start at `compute_log_impact`. `impact.py` builds the report.
"""

from __future__ import annotations

import json
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, TypeVar

import msgspec

from sluicegate.policies.rules.evaluate import Judgement, Subject
from sluicegate.policies.rules.facts import DONE_BEFORE
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.subject import NO_SESSION
from sluicegate.policies.suggestions.history import PastJob
from sluicegate.processors.gate.facts import (
    MARKS_RETENTION_MS,
    PROFILE_RETENTION_MS,
    AgentHistory,
    collect_facts,
    open_session,
    remember_marks,
    update_baseline,
)
from sluicegate.processors.gate.identical_calls import DENIED_BEFORE
from sluicegate.processors.gate.judge import add_requested_approval
from sluicegate.processors.gate.state import FactFields, GateState
from sluicegate.processors.gate.step import CLEAN_DECISIONS
from sluicegate.processors.reports.impact import (
    BreakGlass,
    ImpactReport,
    JudgedIntent,
    PolicyDecision,
    RequestEnding,
    build_impact_report,
    format_rules,
)
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadPayload, KeyErased, SealingError
from sluicegate.schemas.events import (
    Cause,
    Closed,
    Command,
    Compared,
    Decision,
    Fact,
    Held,
    IncidentRecorded,
    Intent,
    LevelChanged,
    Resolution,
    Result,
)
from sluicegate.schemas.ids import BY_MODEL
from sluicegate.schemas.payload import parse_strict
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.session import Session
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import AUTONOMY, COMMANDS, DECISIONS, INTENTS, RESOLUTIONS, RESULTS
from sluicegate.streams.log.scratch import DiskDict, store_records
from sluicegate.text.progress import Progress

REQUIRED_TOPICS: Final = (
    INTENTS,
    DECISIONS,
    RESULTS,
    AUTONOMY,
    RESOLUTIONS,
    COMMANDS,
)
"""The topics whose records a replay of the log needs."""
INTENT_DELETED_REASON: Final = "the intent is not in the log any more, or is long before the period"
SEALED: Final = "there is no key to decrypt the payload"
ERASED: Final = "the key of the payload was erased"
UNREADABLE: Final = "the intent cannot be read"
_NOT_ENROLLED: Final = "the policy does not list the agent"
_OPEN_REQUESTS_SCOPE: Final = "open_requests_max"
_ENTRIES_UNPRUNED_MAX: Final = 1_000
_NEVER_MS: Final = 2**63


S = TypeVar("S")


class _AgentHistory:
    """The past of one agent under the new policy. It stands in for the gate's state store, in memory."""

    __slots__ = ("_prune_at_count", "entries", "jobs", "state")

    def __init__(self) -> None:
        self.state = GateState()
        self.entries: dict[str, Any] = {}
        self.jobs: dict[str, FactFields] = {}
        self._prune_at_count = _ENTRIES_UNPRUNED_MAX

    def advance_to(
        self, policy: CompiledPolicy, at_ms: int, level: int | None = None, session: Session = NO_SESSION
    ) -> AgentHistory:
        self.state.at_ms = max(self.state.at_ms, at_ms)
        return AgentHistory(policy, self.state, self.state.at_ms, self, level, session)

    def get(self, name: str, cls: type[S]) -> S | None:
        """Return an entry, as the gate's state does."""
        entry: S | None = self.entries.get(name)
        return entry

    def put_expiring(self, name: str, entry: msgspec.Struct, *, queue: str, new: bool) -> None:
        """Store an entry, as the gate's state does. Expired entries are dropped from time to time."""
        self.entries[name] = entry
        if len(self.entries) > self._prune_at_count:
            self.entries = {key: kept for key, kept in self.entries.items() if kept.forget_at_ms > self.state.at_ms}
            self._prune_at_count = 2 * len(self.entries) + _ENTRIES_UNPRUNED_MAX


class LevelOverride(msgspec.Struct, frozen=True):
    """An autonomy level to try for an agent, in a domain."""

    agent_id: str
    level: int
    domain: str = ""


class PolicyReplay:
    """One policy, applied to the past of many agents."""

    def __init__(self, policy: CompiledPolicy, keys: Keyring | None = None) -> None:
        """``keys`` decrypts the sessions of intents."""
        self.policy = policy
        self._keys = NoKeyring() if keys is None else keys
        self._agents: defaultdict[str, _AgentHistory] = defaultdict(_AgentHistory)

    def judge(
        self,
        intent: Intent,
        payload: Any,
        at_ms: int,
        level: int | None = None,
        recorded_facts: Sequence[Fact] = (),
    ) -> Judgement | str:
        """Return the decision on an intent, or why it would be refused.

        ``level`` is the level that the agent had earned; by default its initial level in the policy. Each agent is
        judged alone, so facts about the jobs of others are taken from ``recorded_facts``, the facts of the real
        decision.
        """
        job = self.rebuild_job(intent, payload, at_ms, level, recorded_facts)
        return _NOT_ENROLLED if job is None else self.policy.judge(job.subject)

    def rebuild_job(
        self, intent: Intent, payload: Any, at_ms: int, level: int | None, recorded_facts: Sequence[Fact]
    ) -> PastJob | None:
        """Return the job with the facts that `judge` would use, or None if the policy does not list the agent."""
        policy = self.policy
        if policy.agents and policy.get_agent(intent.agent_id) is None:
            return None
        session = open_session(policy, self._keys, intent, at_ms)
        subject = self.build_subject(intent, payload, at_ms, session, level)
        names = policy.get_cross_agent_facts(intent.topic) & subject.facts.keys()
        shared_facts = {
            fact.name: bool(fact.value) if fact.name == DONE_BEFORE else fact.value
            for fact in recorded_facts
            if fact.name in names
        }
        subject = msgspec.structs.replace(subject, facts={**subject.facts, **shared_facts})
        return PastJob.from_intent(intent, payload, session, subject, at_ms)

    def build_subject(
        self, intent: Intent, payload: Any, at_ms: int, session: Session, level: int | None = None
    ) -> Subject:
        """Return an intent as the gate would judge it, and add it to its agent's past."""
        agent = self._agents[intent.agent_id]
        job = agent.jobs.setdefault(intent.job_id, FactFields())
        history = agent.advance_to(self.policy, at_ms, level, session)
        subject = collect_facts(history, intent, job, payload).subject
        history.remember_files(intent, job, history.hash_file_marks(intent, subject))
        return subject

    def learn(self, result: Result, at_ms: int) -> None:
        """Learn from a finished job, as the gate did."""
        agent = self._agents[result.agent_id]
        job = agent.jobs.get(result.job_id)
        if job is not None:
            clean = result.output_safety_decision in CLEAN_DECISIONS
            past = agent.advance_to(self.policy, at_ms)
            update_baseline(past, result.topic, job, clean=clean, succeeded=result.succeeded)
            remember_marks(past, result.mark_contexts)

    def learn_outcome(self, intent: Intent, at_ms: int, *, clean: bool, succeeded: bool) -> None:
        """Learn from a job that was judged here and has no recorded result."""
        agent = self._agents[intent.agent_id]
        past = agent.advance_to(self.policy, at_ms)
        update_baseline(past, intent.topic, agent.jobs[intent.job_id], clean=clean, succeeded=succeeded)

    def forget(self, agent_id: str, job_id: str) -> None:
        """Forget a job that has ended, so that its id can be used again."""
        self._agents[agent_id].jobs.pop(job_id, None)


# --- from the log


def compute_history_ms(policy: CompiledPolicy) -> int | None:
    """Return how far back an agent's earlier jobs can change a decision of this policy; None if there is no limit."""
    if "anomaly_score" in policy.used_facts:
        return None
    spans_ms = [MARKS_RETENTION_MS, *(window.length_ms + window.slice_ms for window in policy.windows)]
    if "first_time_action" in policy.used_facts:
        spans_ms.append(PROFILE_RETENTION_MS)
    return max(spans_ms)


def compute_log_impact(
    records: Iterable[Record],
    codec: Codec,
    policy: CompiledPolicy,
    since_ms: int = 0,
    keys: Keyring | None = None,
    override: LevelOverride | None = None,
    progress: Progress | None = None,
) -> ImpactReport:
    """Report what a policy would have done with the intents since a time. Earlier ones are only learned from.

    With ``override``: what another autonomy level of one agent would have changed. ``keys`` decrypts payloads. The log
    is trusted here; `verify` checks it. Raises Unavailable if the key store cannot be read.
    """
    log = _LogIndex(codec, records, NoKeyring() if keys is None else keys)
    journals = _JournalPass(log, PolicyReplay(policy, keys), since_ms, override)
    journals.run(progress or Progress())
    return build_impact_report(journals.in_period, policy, journals.skipped)


def visit_past_jobs(
    records: Iterable[Record],
    codec: Codec,
    policy: CompiledPolicy,
    keys: Keyring | None,
    on_job: Callable[[Decision, PastJob | None], None],
    progress: Progress,
) -> None:
    """Call ``on_job`` with each job's first decision, and the job as a policy sees it (None if it is unreadable)."""
    log = _LogIndex(codec, records, NoKeyring() if keys is None else keys)
    _JournalPass(log, PolicyReplay(policy, keys), _NEVER_MS, on_job=on_job).run(progress)


class _LogIndex:
    """The records that a replay needs: each agent's journal in order, and the other records indexed for look-up."""

    def __init__(self, codec: Codec, records: Iterable[Record], keys: Keyring) -> None:
        self._codec, self._keys = codec, keys
        self._records = store_records(records)
        self.requests: DiskDict[str, RequestEnding] = DiskDict(str, RequestEnding)
        self.reviews: dict[tuple[str, str], RequestEnding] = {}
        self.break_glass: dict[str, BreakGlass] = {}
        self.level_changed_ms: dict[str, int] = {}
        """When an agent's level first changed from its initial one."""
        for record in self._records.iter_records(RESOLUTIONS, AUTONOMY, COMMANDS):
            event = self._codec.decode_or_none(record.value)
            if record.topic == RESOLUTIONS and isinstance(event, Resolution) and event.origin == "gate":
                self.requests[event.request_id] = _to_ending(event)
                if event.kind == "break_glass":
                    self.reviews[event.agent_id, event.job_id] = event.outcome
            elif record.topic == AUTONOMY and isinstance(event, LevelChanged) and event.change != "requested":
                self.level_changed_ms.setdefault(event.agent_id, event.at_ms)
            elif record.topic == COMMANDS and isinstance(event, Command) and event.kind == "break_glass":
                self.break_glass[event.command_id] = BreakGlass(event.by, event.reason or "")

    def iter_journals(self, agent_id: str | None, progress: Progress) -> Iterator[Any]:
        """Yield the gate's events about the jobs of one agent, or of all. Each agent's events are in order."""
        progress.begin("judging the log again", self._records.count_topics(DECISIONS))
        wanted_key = None if agent_id is None else agent_id.encode()
        for record in progress.count(self._records.iter_records(DECISIONS)):
            event = self._codec.decode_or_none(record.value) if wanted_key in (None, record.key) else None
            if isinstance(event, (Decision, Held, Compared, Closed, IncidentRecorded)):
                yield event

    def _get_input(self, cause: Cause | None, topic: str) -> Record | None:
        if cause is None or cause.topic != topic:
            return None
        return self._records.get_record((topic, cause.partition, cause.offset))

    def find_intent(self, cause: Cause | None) -> tuple[Intent, Any] | str:
        """Return the intent at an offset and its payload, or why it cannot be used."""
        record = self._get_input(cause, INTENTS)
        if record is None:
            return INTENT_DELETED_REASON
        event = self._codec.decode_or_none(record.value)
        if not isinstance(event, Intent):
            return UNREADABLE
        try:
            return event, parse_strict(self._keys.open(event.payload)[0])
        except KeyErased:
            return ERASED
        except SealingError:
            return SEALED
        except BadPayload:
            return UNREADABLE

    def find_result(self, cause: Cause) -> Result | None:
        """Return the result at an offset, or None."""
        record = self._get_input(cause, RESULTS)
        event = None if record is None else self._codec.decode_or_none(record.value)
        return event if isinstance(event, Result) else None


def _to_ending(event: Resolution) -> RequestEnding:
    if event.is_passed_on:  # as for any other job that goes to the agent's user
        return "nobody_asked"
    is_by_model = any(verdict.approver_id.startswith(BY_MODEL) for verdict in event.verdicts)
    return "not_counted" if is_by_model or event.is_unreliable else event.outcome


class _JournalPass:
    """One pass through the gate's events. Jobs are known by agent and id."""

    def __init__(
        self,
        log: _LogIndex,
        replay: PolicyReplay,
        since_ms: int,
        override: LevelOverride | None = None,
        on_job: Callable[[Decision, PastJob | None], None] = lambda _decision, _job: None,
    ) -> None:
        self._on_job = on_job
        self._log = log
        self._replay = replay
        self._since_ms = since_ms
        self._override = override
        self._intent_causes: dict[tuple[str, str], Cause] = {}
        self._decided: set[tuple[str, str]] = set()
        self._entries: defaultdict[str, dict[str, JudgedIntent]] = defaultdict(dict)
        self._decisions: dict[str, PolicyDecision] = {}
        self.skipped: Counter[str] = Counter()
        self.in_period: list[JudgedIntent] = []
        """The jobs that were judged in the period, each once."""

    def run(self, progress: Progress) -> None:
        """Go through the events of all agents, or only of the agent whose level is overridden."""
        agent_id = None if self._override is None else self._override.agent_id
        for event in self._log.iter_journals(agent_id, progress):
            if isinstance(event, Held):
                self._on_held(event)
            elif isinstance(event, Compared):
                if event.cause.topic == INTENTS:
                    self._intent_causes[event.agent_id, event.job_id] = event.cause
            elif isinstance(event, Decision):
                self._on_decision(event)
            elif isinstance(event, Closed):
                self._on_closed(event)
            elif entry := self._entries[event.agent_id].get(event.job_id):  # an `IncidentRecorded`
                entry.incident = True

    def _on_held(self, event: Held) -> None:
        job = (event.agent_id, event.job_id)
        if event.cause.topic == INTENTS:
            self._intent_causes[job] = event.cause
        if event.scope == _OPEN_REQUESTS_SCOPE and job not in self._decided:
            # The agent has too many open requests, so the decision is deferred. The gate has nevertheless judged the
            # job and added it to the agent's history at this time.
            opened = self._log.find_intent(self._intent_causes.get(job))
            if not isinstance(opened, str):
                self._replay.judge(*opened, event.at_ms)

    def _on_decision(self, event: Decision) -> None:
        job = (event.agent_id, event.job_id)
        if job not in self._decided:  # otherwise it was judged again, after an approval or a lapse
            self._decided.add(job)
            self._judge_again(event, event.cause if event.cause.topic == INTENTS else self._intent_causes.get(job))
        if event.decision == "DENY":
            self._forget_job(*job)

    def _judge_again(self, event: Decision, intent_cause: Cause | None) -> None:
        opened = self._log.find_intent(intent_cause)
        in_period = event.at_ms >= self._since_ms
        if isinstance(opened, str):
            if in_period:
                self.skipped[opened] += 1
            self._on_job(event, None)
            return
        intent, payload = opened
        job = self._replay.rebuild_job(intent, payload, event.at_ms, self._get_level(event), event.facts)
        self._on_job(event, job)
        if not in_period or event.rules == [DENIED_BEFORE]:  # no policy changes what a reviewer has denied
            return
        after = _NOT_ENROLLED if job is None else self._replay.policy.judge(job.subject)
        entry = _build_judged_intent(event, intent, after)
        # A period can have a million jobs, but has only a few different decisions, agents and topics.
        entry.before, entry.after = self._share(entry.before), self._share(entry.after)
        entry.agent_id, entry.topic = sys.intern(entry.agent_id), sys.intern(entry.topic)
        self._add_review_outcomes(event, entry)
        self._entries[entry.agent_id][entry.job_id] = entry
        self.in_period.append(entry)

    def _share(self, decision: PolicyDecision) -> PolicyDecision:
        """Return one object for all equal decisions."""
        return self._decisions.setdefault(repr(decision), decision)

    def _get_level(self, event: Decision) -> int | None:
        """Return the level that the agent had at that time, or None if it still had its initial one."""
        if self._override is not None and self._replay.policy.get_domain(event.topic) == self._override.domain:
            return self._override.level
        changed_ms = self._log.level_changed_ms.get(event.agent_id)
        return None if changed_ms is None or changed_ms > event.at_ms else event.level

    def _add_review_outcomes(self, event: Decision, entry: JudgedIntent) -> None:
        if event.request_id is not None:
            entry.request_outcome = self._log.requests.get(event.request_id, "open")
        if event.break_glass is not None:
            entry.break_glass = self._log.break_glass.get(
                event.break_glass, BreakGlass("unknown", "the command is not in the log any more")
            )
            entry.review = self._log.reviews.get((event.agent_id, event.job_id), "open")

    def _on_closed(self, event: Closed) -> None:
        entry = self._entries[event.agent_id].get(event.job_id)
        if entry is not None:
            entry.failed = event.outcome == "failed"
        if event.cause.topic == RESULTS:
            result = self._log.find_result(event.cause)
            if result is not None:
                self._replay.learn(result, event.at_ms)
        self._forget_job(event.agent_id, event.job_id)

    def _forget_job(self, agent_id: str, job_id: str) -> None:
        self._decided.discard((agent_id, job_id))
        self._intent_causes.pop((agent_id, job_id), None)
        self._replay.forget(agent_id, job_id)


def _to_recorded_decision(event: Decision, intent: Intent) -> PolicyDecision:
    observed = event.observed
    if observed is None:
        return PolicyDecision(event.decision, format_rules(event.rules), json.loads(event.constraints))
    constraints = json.loads(observed.constraints)
    judgement = Judgement(observed.decision, tuple(observed.rules), constraints, (), (), observed.reason)
    return _to_policy_decision(intent, judgement)


# --- decisions for the report


def _build_judged_intent(event: Decision, intent: Intent, after: Judgement | str) -> JudgedIntent:
    """Pair an intent with both decisions. If the old policy only observed, use the new observed decision too."""
    before_observed, only_observed = event.observed is not None, False
    if isinstance(after, str):
        decision = PolicyDecision("REFUSED", why=after)
    else:
        observed = after.observed
        decision = _to_policy_decision(intent, observed if before_observed and observed is not None else after)
        allowing = ("ALLOW", "ALLOW_WITH_CONSTRAINTS")
        only_observed = observed is not None and observed.decision not in allowing and after.decision in allowing
    return JudgedIntent(
        agent_id=intent.agent_id,
        job_id=intent.job_id,
        topic=intent.topic,
        at_ms=event.at_ms,
        before=_to_recorded_decision(event, intent),
        after=decision,
        only_observed=only_observed,
    )


def _to_policy_decision(intent: Intent, judgement: Judgement) -> PolicyDecision:
    effective, rules = add_requested_approval(intent, judgement)
    return PolicyDecision(effective.decision, format_rules(rules), effective.constraints)
