"""Judge past intents again under a new policy, with the facts that the gate would have had. Pure.

A decision can depend on the agent's past. For example, a rule that limits the sum of refunds per day may allow the
first refund and hold the fifth, so the fifth cannot be judged alone. This module goes through each agent's events in
order, and gives them to the gate's own code in a `DryGate`:

    the first Decision of a job    read and judge the intent again, and find out who would be asked
    a later Decision of that job   do not judge it again
    what people answered           give and end permits, and remember denials (`past_answers.py`)
    Closed                         learn from the job's result, as the gate did at that point

Time windows, retries, the anomaly score and permits therefore work as they do in the gate. Intents that are missing or
cannot be decrypted are skipped and counted; the recorded reading of an erased job still counts in its agent's history.
The log is kept in a temporary file, so memory grows only with the number of jobs in the report's period.

Start at `compute_log_impact`. `impact.py` builds the report.
"""

from __future__ import annotations

import json
import sys
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from sluicegate.policies.rules.evaluate import Judgement
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.suggestions.history import PastJob
from sluicegate.processors.base.chains import Chain
from sluicegate.processors.base.context import PAYLOAD_ERASED, decode_key
from sluicegate.processors.gate import identical_calls, permit_store, permits
from sluicegate.processors.gate.facts import (
    MARKS_RETENTION_MS,
    PROFILE_RETENTION_MS,
    get_history,
    renew_amounts,
)
from sluicegate.processors.gate.judge import UNKNOWN_PARENT, Ruling, add_requested_approval, is_only_observed
from sluicegate.processors.gate.lookups import derive_lookup_id
from sluicegate.processors.gate.private_facts import restore_private_facts
from sluicegate.processors.gate.read import Content, Unreadable, open_content
from sluicegate.processors.gate.state import (
    NOT_RUN,
    REQUEST_LIMIT_SCOPE,
    create_job,
    entry_name,
    release_amounts,
    save_job,
)
from sluicegate.processors.gate.step import learn_from_result
from sluicegate.processors.reports import past_answers
from sluicegate.processors.reports.dry_run import DryGate, UnknownFiles
from sluicegate.processors.reports.impact import (
    BreakGlass,
    ImpactReport,
    JudgedIntent,
    PolicyDecision,
    RequestEnding,
    build_impact_report,
    format_rules,
)
from sluicegate.processors.reports.past_answers import ReplayedJob
from sluicegate.processors.reports.past_lookups import NOT_LOOKED_UP, add_recorded_answers
from sluicegate.schemas.codec import Codec, from_json
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.errors import KeyErased, SealingError
from sluicegate.schemas.events import (
    Ancestor,
    Cause,
    Closed,
    Command,
    ConfirmationRecorded,
    ConversationEnded,
    CorrectionForwarded,
    Decision,
    Event,
    Granted,
    Held,
    IncidentRecorded,
    Intent,
    Journal,
    LevelChanged,
    LookupAnswer,
    LookupAwaited,
    Noted,
    PermitEnded,
    PermitEvent,
    PermitGiven,
    PrivateFacts,
    Reading,
    ReadingEvent,
    Refused,
    Resolution,
    Result,
    SubmissionEvent,
)
from sluicegate.schemas.ids import BY_DEVELOPER, BY_MODEL
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.engine import Position, Record
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import (
    AUTONOMY,
    COMMANDS,
    DECISIONS,
    FACTS,
    INCIDENTS,
    INTENTS,
    PERMITS,
    RESOLUTIONS,
    RESULTS,
)
from sluicegate.streams.log.scratch import DiskDict, DiskLists, store_records
from sluicegate.text.progress import Progress

REQUIRED_TOPICS: Final = (
    INTENTS,
    DECISIONS,
    RESULTS,
    AUTONOMY,
    RESOLUTIONS,
    COMMANDS,
    PERMITS,
    FACTS,
)
"""The topics whose records a replay of the log needs."""
INTENT_DELETED_REASON: Final = "the intent is not in the log any more, or is long before the period"
SEALED: Final = "there is no key to decrypt the payload"
ERASED: Final = "the key of the payload was erased"
DENIED_BEFORE: Final = "a reviewer had denied an identical call, which no policy changes"
UNKNOWN_FILES: Final = "the decision depends on the files that an unreadable job has written"
UNREAD: Final = "the gate could not read the payload"
_NOT_ENROLLED: Final = "the policy does not list the agent"
_NEVER_MS: Final = 2**63


class LevelOverride(msgspec.Struct, frozen=True):
    """An autonomy level to try for an agent, in a domain."""

    agent_id: str
    level: int
    domain: str = ""


# --- from the log


def compute_history_ms(policy: CompiledPolicy) -> int | None:
    """Return how far back an agent's earlier jobs can change a decision of this policy; None if there is no limit."""
    if "anomaly_score" in policy.used_facts:
        return None
    spans_ms = [MARKS_RETENTION_MS, permits.DENIAL_RETENTION_MS, int(policy.permit_sec_max * 1000)]
    spans_ms += [window.length_ms + window.slice_ms for window in policy.windows]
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
    journals = LogReplay(records, codec, keys, lambda _: policy, since_ms, override)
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
    LogReplay(records, codec, keys, lambda _: policy, _NEVER_MS, on_job=on_job).run(progress)


class _LogIndex:
    """The records that a replay needs: each agent's journal in order, and the other records indexed for look-up."""

    def __init__(self, codec: Codec, records: Iterable[Record]) -> None:
        self._codec = codec
        self._records = store_records(records)
        self.requests: DiskDict[str, RequestEnding] = DiskDict(str, RequestEnding)
        self.reviews: dict[tuple[str, str], RequestEnding] = {}
        self.break_glass: dict[str, BreakGlass] = {}
        self.level_changed_ms: dict[str, int] = {}
        """When an agent's level first changed from its initial one."""
        self._settings: dict[str | None, list[tuple[int, StepSettings]]] = {}
        self._permit_events: DiskLists[Position, bytes] = DiskLists(Position, bytes)
        self._private_facts: DiskDict[tuple[str, int], PrivateFacts] = DiskDict(tuple[str, int], PrivateFacts)
        self._has_private_facts = bool(self._records.count_topics(FACTS))
        for record in self._records.iter_records(RESOLUTIONS, AUTONOMY, COMMANDS, PERMITS, FACTS):
            event = self._codec.decode_or_none(record.value)
            if record.topic == FACTS and isinstance(event, PrivateFacts):
                self._private_facts[event.agent_id, event.event_seq] = event
            elif record.topic == RESOLUTIONS and isinstance(event, Resolution) and event.origin == "gate":
                self.requests[event.request_id] = _to_ending(event)
                if event.kind == "break_glass":
                    self.reviews[event.agent_id, event.job_id] = event.outcome
            elif record.topic == PERMITS and isinstance(event, PermitEvent):
                self._permit_events.append(_to_position(event.cause), record.value)
            elif record.topic == AUTONOMY and isinstance(event, LevelChanged) and event.change != "requested":
                self.level_changed_ms.setdefault(event.agent_id, event.at_ms)
            elif record.topic == COMMANDS and isinstance(event, Command) and event.kind == "break_glass":
                self.break_glass[event.command_id] = BreakGlass(event.by, event.reason or "")
            elif record.topic == COMMANDS and isinstance(event, Command) and event.kind == "activate":
                with suppress(msgspec.DecodeError):  # the gate has refused such a command
                    settings = from_json(event.settings, StepSettings)
                    self._settings.setdefault(event.policy_digest, []).append((record.offset, settings))

    def find_settings(self, decision: Decision) -> StepSettings | None:
        """Return the settings with which the policy of a decision was activated; None if the log lacks them."""
        activations = self._settings.get(decision.policy_digest, [])
        count = bisect_right(activations, decision.control_offset, key=lambda activation: activation[0])
        return activations[count - 1][1] if count else None

    def iter_journals(self, agent_id: str | None, progress: Progress) -> Iterator[tuple[str, Journal]]:
        """Yield the gate's events of one agent, or of all, each after its key. Each agent's events are in order."""
        progress.begin("judging the log again", self._records.count_topics(DECISIONS))
        wanted_key = None if agent_id is None else agent_id.encode()
        for record in progress.count(self._records.iter_records(DECISIONS)):
            event = self._codec.decode_or_none(record.value) if wanted_key in (None, record.key) else None
            if self._has_private_facts and isinstance(event, ReadingEvent):
                event = restore_private_facts(event, self._private_facts.get((event.agent_id, event.seq)))
            if isinstance(event, Journal):
                yield decode_key(record.key), event

    def find_input(self, cause: Cause) -> Event | None:
        """Return the input of a step; None if the log does not have it."""
        record = self._records.get_record(_to_position(cause))
        return None if record is None else self._codec.decode_or_none(record.value)

    def list_permit_events(self, cause: Cause) -> list[PermitEvent]:
        """Return the events about permits that the gate wrote for one input, in order."""
        events = map(self._codec.decode, self._permit_events.iter_values(_to_position(cause)))
        return [event for event in events if isinstance(event, PermitEvent)]


def _to_position(cause: Cause) -> Position:
    return cause.topic, cause.partition, cause.offset


def _to_ending(event: Resolution) -> RequestEnding:
    if event.is_passed_on:  # as for any other job that goes to the agent's user
        return "nobody_asked"
    is_unproven = any(verdict.approver_id.startswith((BY_MODEL, BY_DEVELOPER)) for verdict in event.verdicts)
    return "not_counted" if is_unproven or event.is_unreliable else event.outcome


class LogReplay:
    """One pass through the gate's journal. ``get_policy`` returns the policy to try at a control offset.

    The other arguments are those of `compute_log_impact` and `visit_past_jobs`.
    """

    def __init__(
        self,
        records: Iterable[Record],
        codec: Codec,
        keys: Keyring | None,
        get_policy: Callable[[int], CompiledPolicy],
        since_ms: int = 0,
        override: LevelOverride | None = None,
        on_job: Callable[[Decision, PastJob | None], None] = lambda _decision, _job: None,
    ) -> None:
        self._log = _LogIndex(codec, records)
        self._keys, self._get_policy, self._on_job = keys, get_policy, on_job
        self._since_ms, self._override = since_ms, override
        self._gates: dict[str, DryGate] = {}
        self._fact_starts: defaultdict[str, past_answers.FactStarts] = defaultdict(past_answers.FactStarts)
        self._jobs: dict[tuple[str, str], ReplayedJob] = {}
        self._without_intent: set[tuple[str, int]] = set()
        self._entries: defaultdict[str, dict[str, JudgedIntent]] = defaultdict(dict)
        self._decisions: dict[str, PolicyDecision] = {}
        self.skipped: Counter[str] = Counter()
        self.in_period: list[JudgedIntent] = []
        """The jobs that were judged in the period, each once."""

    def run(self, progress: Progress) -> None:
        """Go through the events of all agents, or only of the agent whose level is overridden."""
        only_agent = None if self._override is None else self._override.agent_id
        for agent_id, event in self._log.iter_journals(only_agent, progress):
            if isinstance(event, Refused):  # anybody can cause one, under any key
                continue
            policy = self._get_policy(event.control_offset)
            if agent_id not in self._gates:
                self._gates[agent_id] = DryGate(agent_id, policy, self._keys)
            gate = self._gates[agent_id]
            settings = self._log.find_settings(event) if isinstance(event, Decision) else None
            gate.advance(event.at_ms, policy, settings or gate.control.settings)
            if event.cause != gate.cause:
                gate.cause = event.cause
                self._on_input(gate, event)
            if isinstance(event, SubmissionEvent):
                self._on_job_event(gate, event)
            elif isinstance(event, IncidentRecorded) and (entry := self._entries[agent_id].get(event.job_id or "")):
                entry.incident = True

    def _on_input(self, gate: DryGate, first: Journal) -> None:
        """Apply what people did with one input of the gate. ``first`` is the first event that answers that input."""
        for event in self._log.list_permit_events(first.cause):
            if isinstance(event, PermitGiven):
                past_answers.add_permit(gate, event, self._jobs.get((gate.key, event.job_id)))
            elif isinstance(event, PermitEnded) and event.end != "used_up":  # the tried policy counts its own uses
                permit_store.end_permits(gate, [event.permit_id], event.end)
        if first.cause.topic == INCIDENTS:
            permit_store.end_permits(gate, permit_store.list_permit_ids(gate), "incident")
        elif first.cause.topic == RESOLUTIONS or isinstance(first, Noted):
            source = self._log.find_input(first.cause)
            if isinstance(source, Resolution):
                past_answers.follow_resolution(gate, self._jobs.get((gate.key, source.job_id)), source)
            elif isinstance(source, CorrectionForwarded):
                past_answers.follow_finding(gate, source.job_id, source.finding)
            elif isinstance(source, ConversationEnded):
                permit_store.end_with_conversation(gate, source)

    def _on_job_event(self, gate: DryGate, event: SubmissionEvent) -> None:
        key = event.agent_id, event.job_id
        if event.seq == event.submission_seq and isinstance(intent := self._log.find_input(event.cause), Intent):
            self._jobs[key] = ReplayedJob(intent, create_job(gate, intent, event.submission_seq))
        job = self._jobs.get(key)
        if job is not None:
            self._follow_lookup(job, event)
        if isinstance(event, Decision):
            self._on_decision(gate, job, event)
        elif job is None:
            return
        elif isinstance(event, Held) and event.scope == REQUEST_LIMIT_SCOPE and job.decision is None:
            # The decision is deferred, but the gate has judged the job and added it to the history at this time.
            gate.judge(job.intent, job.entry, _read_again(gate, job, event).reading)
        elif isinstance(event, Granted):
            renew_amounts(get_history(gate), job.entry.counted)
        elif isinstance(event, ConfirmationRecorded):
            past_answers.follow_confirmation(gate, job, event.answer)
            save_job(gate, event.job_id, job.entry)  # the gate looks here for prompts that are still open
        elif isinstance(event, Closed):
            if event.outcome in NOT_RUN or event.is_refused:
                release_amounts(gate, event.job_id, job.entry.counted, event.outcome)
            self._on_closed(gate, job, event)

    def _follow_lookup(self, job: ReplayedJob, event: SubmissionEvent) -> None:
        """Keep the answer of a job's lookup, which is the input of one of the job's next events."""
        answer = self._log.find_input(event.cause) if job.lookup_id else None
        if isinstance(answer, LookupAnswer) and answer.lookup_id == job.lookup_id:
            job.lookup_id, job.answer = "", answer
        if isinstance(event, LookupAwaited) and event.reading is not None:
            job.lookup_id, job.answer = derive_lookup_id(event.agent_id, event.job_id, event.seq), None

    def _on_decision(self, gate: DryGate, job: ReplayedJob | None, event: Decision) -> None:
        if job is not None and job.decision is None:
            self._judge_again(gate, job, event)
        else:
            past_answers.count_uses(gate, self._log.list_permit_events(event.cause))
            if job is not None and event.submitted_hash is not None and event.reading is not None:
                gate.judge(job.intent, job.entry, event.reading)  # an edit may have added to the agent's sums
            elif job is not None:
                renew_amounts(get_history(gate), job.entry.counted)
        if job is None and (event.agent_id, event.submission_seq) not in self._without_intent:
            self._without_intent.add((event.agent_id, event.submission_seq))
            self._skip(event, INTENT_DELETED_REASON)
        if job is not None and event.request_id is not None:
            shown = identical_calls.list_for_reviewer(gate, job.intent, job.entry)
            job.entry.approval.shown_denials = identical_calls.list_denials(shown)
        if event.decision == "DENY":
            if job is not None and not event.after_lost_attempt:
                release_amounts(gate, event.job_id, job.entry.counted, "denied")
            gate.delete(entry_name(event.job_id))
            self._jobs.pop((event.agent_id, event.job_id), None)

    def _skip(self, event: Decision, why: str) -> None:
        if event.at_ms >= self._since_ms:
            self.skipped[why] += 1
        self._on_job(event, None)

    def _judge_again(self, gate: DryGate, job: ReplayedJob, event: Decision) -> None:
        policy, intent = gate.control.policy, job.intent
        job.decision, job.has_other_policy = event, event.policy_digest != policy.snapshot_digest
        content, reading, effects = _read_again(gate, job, event)
        # No policy changes what a reviewer has denied, so the log says whether such a denial ends this job.
        was_denied_before = event.rules in ([identical_calls.DENIED_BEFORE], [identical_calls.ASK_AFTER_DENIAL])
        job.entry.chain = self._rebuild_chain(policy, event)
        job.entry.call_hash = reading.call_hash
        if identical_calls.is_denied_at_once(gate, intent, job.entry):
            job.entry.call_hash, reading = "", replace(reading, call_hash="")
        # Each agent is replayed alone, so facts about the jobs of others are those of the real decision.
        supplied = [fact for fact in event.facts if fact.name in policy.get_cross_agent_facts(intent.topic)]
        level = self._get_level(policy, event)
        self._fact_starts[gate.key].follow(gate, event)
        ruling = gate.judge(intent, job.entry, reading, level, supplied, as_enforced=event.observed is not None)
        self._fact_starts[gate.key].add_replayed(ruling.computed.facts)
        if not was_denied_before:
            choice = gate.ask(intent, job.entry, ruling)
            if event.observed is None:  # as in the recorded decision, the constraints include those of permits
                ruling = ruling._replace(judgement=replace(ruling.judgement, constraints=choice.constraints))
            job.would_ask = choice.asks if event.break_glass is None else "nobody"
            past_answers.follow_decision(gate, job, event)
        if isinstance(content, str):
            self._skip(event, content)
            return
        is_listed = not policy.agents or policy.get_agent(intent.agent_id) is not None
        subject = replace(ruling.computed.subject, effects=effects)
        past_job = PastJob.from_intent(intent, content.payload, content.session, subject, event.at_ms)
        self._on_job(event, past_job if is_listed else None)
        if event.at_ms >= self._since_ms and was_denied_before:
            self.skipped[DENIED_BEFORE] += 1
        elif event.at_ms >= self._since_ms:
            self._report(policy, job, event, ruling if is_listed else None)

    def _report(self, policy: CompiledPolicy, job: ReplayedJob, event: Decision, ruling: Ruling | None) -> None:
        """Add a job to `in_period`. ``ruling`` is None if the tried policy does not list its agent."""
        after, only_observed = PolicyDecision("REFUSED", why=_NOT_ENROLLED), False
        if ruling is not None:
            judgement, asks = ruling.judgement, job.would_ask != "nobody"
            after = PolicyDecision(judgement.decision, format_rules(ruling.rules), judgement.constraints, asks=asks)
            enforced = policy.judge(ruling.computed.subject)
            only_observed = is_only_observed(enforced) and enforced.decision != "REQUIRE_APPROVAL"
        # A period can have a million jobs, but has only a few different decisions, agents and topics.
        entry = JudgedIntent(
            agent_id=sys.intern(event.agent_id),
            job_id=event.job_id,
            topic=sys.intern(event.topic),
            at_ms=event.at_ms,
            before=self._share(_to_recorded_decision(event, job.intent, after)),
            after=self._share(after),
            only_observed=only_observed,
        )
        self._add_review_outcomes(event, entry)
        self._entries[entry.agent_id][entry.job_id] = entry
        self.in_period.append(entry)

    def _share(self, decision: PolicyDecision) -> PolicyDecision:
        """Return one object for all equal decisions."""
        return self._decisions.setdefault(repr(decision), decision)

    def _get_level(self, policy: CompiledPolicy, event: Decision) -> int | None:
        """Return the level that the agent had at that time, or None if it still had its initial one."""
        if self._override is not None and policy.get_domain(event.topic) == self._override.domain:
            return self._override.level
        changed_ms = self._log.level_changed_ms.get(event.agent_id)
        return None if changed_ms is None or changed_ms > event.at_ms else event.level

    def _rebuild_chain(self, policy: CompiledPolicy, event: Decision) -> Chain:
        """Return the earlier agents of a decision. One whose level had not changed gets that of the tried policy."""
        levels = {}
        for agent in event.earlier_agents:
            has_changed = self._log.level_changed_ms.get(agent.agent_id, event.at_ms + 1) <= event.at_ms
            initial = policy.get_initial_level(agent.agent_id, policy.get_domain(event.topic))
            levels[agent.agent_id] = agent.level if has_changed else initial
        fault = next((rule.reason for rule in event.rules if rule.key == UNKNOWN_PARENT.key), None)
        return Chain(tuple(Ancestor(agent_id=agent_id) for agent_id in levels), levels=levels, fault=fault)

    def _add_review_outcomes(self, event: Decision, entry: JudgedIntent) -> None:
        if event.request_id is not None:
            entry.request_outcome = self._log.requests.get(event.request_id, "open")
        if event.break_glass is not None:
            entry.break_glass = self._log.break_glass.get(
                event.break_glass, BreakGlass("unknown", "the command is not in the log any more")
            )
            entry.review = self._log.reviews.get((event.agent_id, event.job_id), "open")

    def _on_closed(self, gate: DryGate, job: ReplayedJob, event: Closed) -> None:
        if (entry := self._entries[event.agent_id].get(event.job_id)) is not None:
            entry.failed = event.outcome == "failed"
        if event.cause.topic == RESULTS and isinstance(result := self._log.find_input(event.cause), Result):
            learn_from_result(gate, job.intent, job.entry, result)
        gate.delete(entry_name(event.job_id))
        if event.outcome == "unknown":  # a late report may still come, and needs no content
            payload = replace(job.intent.payload, content=b"")
            job.intent = replace(job.intent, payload=payload, context=None, session=None)
        else:
            del self._jobs[event.agent_id, event.job_id]


class _ReadAgain(NamedTuple):
    content: Content | str
    """A text says why the job cannot be read."""
    reading: Reading
    effects: tuple[Effect, ...] = ()


def _read_again(gate: DryGate, job: ReplayedJob, event: ReadingEvent) -> _ReadAgain:
    """Read a job under the tried policy. If its content cannot be decrypted, the reading is the recorded one."""
    intent = job.intent
    content, recorded = open_content(gate, intent), event.reading or Reading()
    if isinstance(content, Unreadable):
        return _ReadAgain(ERASED if content.code == PAYLOAD_ERASED else SEALED, gate.adopt_reading(intent, recorded))
    if recorded.is_unread:  # it might crash this process too
        return _ReadAgain(UNREAD, recorded)
    try:
        if (answered := add_recorded_answers(gate, content, job.answer, recorded)) is None:
            return _ReadAgain(NOT_LOOKED_UP, gate.adopt_reading(intent, recorded))
        reading, effects = gate.read(answered)
    except KeyErased:
        return _ReadAgain(ERASED, gate.adopt_reading(intent, recorded))
    except SealingError:
        return _ReadAgain(SEALED, gate.adopt_reading(intent, recorded))
    except UnknownFiles:
        return _ReadAgain(UNKNOWN_FILES, gate.adopt_reading(intent, recorded))
    reading.call_hash = recorded.call_hash
    past_answers.adopt_retry_key(gate, reading, recorded)
    past_answers.adopt_recorded_digests(reading, recorded)
    return _ReadAgain(content, reading, effects)


def _to_recorded_decision(event: Decision, intent: Intent, after: PolicyDecision) -> PolicyDecision:
    """Return the decision in the log or, if rules in observe mode would have changed it, the observed one."""
    observed, asks = event.observed, event.asks != "nobody"
    if observed is None:
        return PolicyDecision(event.decision, format_rules(event.rules), json.loads(event.constraints), asks=asks)
    constraints = json.loads(observed.constraints)
    judgement = Judgement(observed.decision, tuple(observed.rules), constraints, (), (), observed.reason)
    judgement, rules = add_requested_approval(intent, judgement)
    if judgement.decision != event.decision or rules != event.rules:
        # These rules have asked nobody, so they are assumed to have had the same permits as the tried ones.
        is_covered = after.decision == "REQUIRE_APPROVAL" and not after.asks
        asks = judgement.decision == "REQUIRE_APPROVAL" and not is_covered
    return PolicyDecision(judgement.decision, format_rules(rules), constraints, asks=asks)
