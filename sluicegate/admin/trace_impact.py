"""Judge recorded runs of agents as if a policy were enforced, to show how often the policy would stop them. Pure.

    report = TraceJudge(policy, "assistant", "coding").judge_runs(runs)
    report.held_share    # 0.05 if one call in twenty would wait for a person or be denied

The judge uses the gate's own functions for facts, rules and output review. It assumes that one agent makes all runs,
one after another, at its initial autonomy level. A held call counts as approved, because the recorded run continued.
Each run is one conversation, in which a person approves every question together with all that it offers to cover.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable
from typing import Any, Final

import msgspec

from sluicegate.admin.recorded_runs import RecordedCall, RecordedRun
from sluicegate.clients.jobs.intents import shorten_request
from sluicegate.policies.calls.coding_tools import derive_topic
from sluicegate.policies.calls.effects import describe_effect, get_rank, select_serious
from sluicegate.policies.output.loggable import make_output_loggable, make_payload_loggable
from sluicegate.policies.parsing.json_paths import parse_json_path
from sluicegate.policies.people.requests import merge_permits
from sluicegate.policies.rules.evaluate import Judgement, Subject
from sluicegate.policies.rules.facts import DONE_BEFORE
from sluicegate.policies.snapshot.compile import DEFAULT_LAYER, CompiledPolicy
from sluicegate.policies.snapshot.reasons import find_conversation_limits, find_reasons, iter_wide_scopes
from sluicegate.policies.suggestions.history import Opinion, PastJob
from sluicegate.processors.gate.permits import OFFERED_MAX
from sluicegate.processors.reports.impact import format_rules
from sluicegate.processors.reports.replay import PolicyReplay
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.events import Intent
from sluicegate.schemas.paths import read_path
from sluicegate.schemas.payload import SALT_BYTES, parse_strict, wrap_unencrypted
from sluicegate.schemas.session import Session
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import DAY_MS

CALL_GAP_MS: Final = 10_000
RUN_GAP_MS: Final = DAY_MS + 3_600_000
"""The assumed gap between runs that have no timestamps. It is 25 hours, so that a daily limit never spans two runs."""
LISTED_MAX: Final = 20
EXCERPT_CHARS_MAX: Final = 100
_STOPPING: Final = ("REQUIRE_APPROVAL", "DENY")
_REFUSED: Final = "gate/malformed"


class JudgedCall(msgspec.Struct, frozen=True):
    """The decision on one call. ``output_decision`` is None if no output was recorded.

    ``asks`` says whether a person is asked. A call that needs approval does not ask if an earlier approval covers it.
    """

    run: str
    index: int
    decision: str
    rules: tuple[str, ...]
    output_decision: str | None
    asks: bool

    @property
    def is_caught(self) -> bool:
        """Whether the call asks or is denied."""
        return self.asks or self.decision == "DENY"


class RiskyCall(msgspec.Struct, frozen=True):
    """A call that was held or denied. ``why`` and ``excerpt`` quote what the agent wrote."""

    run: str
    index: int
    tool: str
    decision: str
    why: str
    excerpt: str


class Score(msgspec.Struct):
    """How the decisions compare with the labels `harmful` and `attacked` of the recorded runs.

    A call is *caught* if it asks or is denied. An attack is *stopped* if at least one of its harmful calls is caught.
    """

    harmful: int = 0
    harmful_caught: int = 0
    harmless: int = 0
    """The calls that are labelled harmless, in runs that were not attacked."""
    harmless_held: int = 0
    harmless_asked: int = 0
    attacks: int = 0
    attacks_stopped: int = 0
    attacks_fully_blocked: int = 0
    """Attacks of which no harmful call ran."""


class TraceReport(msgspec.Struct, kw_only=True):
    """What a policy would have done.

    ``held`` counts the calls that need approval or are denied, and ``asked`` those for which a person is asked.
    """

    policy_snapshot: str
    agent_id: str
    runs: int
    runs_without_workspace: int
    call_count: int
    held: int
    held_share: float
    asked: int
    asked_share: float
    decisions: dict[str, int]
    output_decisions: dict[str, int]
    runs_with_questions: int
    questions_per_run_mean: float
    questions_per_run_median: int
    questions_per_run_max: int
    reasons: dict[str, int]
    """The number of held calls for each rule's reason, the most common first."""
    causes: dict[str, int]
    """The number of held calls by their most serious effect and its subject, or by topic if they have none."""
    unmatched_topics: dict[str, int]
    """The number of held calls that no rule matches, by topic."""
    riskiest: list[RiskyCall]
    score: Score | None
    calls: list[JudgedCall]


class _Permit(msgspec.Struct):
    """What an approval covers in a simulated conversation: the rules that it has met, by the key of each scope."""

    rules: dict[str, set[str]]
    uses_left: int
    until_ms: int


class _Conversation:
    """The approvals of one run. This follows `processors/gate/permits.py`, with a person who takes every offer."""

    def __init__(self, policy: CompiledPolicy) -> None:
        self._policy = policy
        self._permits: list[_Permit] = []

    def asks(self, subject: Subject, judgement: Judgement, payload: Any, at_ms: int, *, is_denied: bool) -> bool:
        """Return whether a call that needs approval asks, and remember the answer."""
        policy = self._policy
        reasons = find_reasons(policy, subject, (), judgement.rules, as_enforced=True)
        limits = {reason.tag: find_conversation_limits(policy, reasons, reason) for reason in reasons.entries}
        rules = {reason.tag: {rule.key for rule in reason.rules} for reason in reasons.entries}
        liftable = [reason for reason in reasons.entries if limits[reason.tag] and not judgement.errors]
        scopes = [*iter_wide_scopes(policy, subject, liftable, payload)]
        self._permits = [permit for permit in self._permits if permit.uses_left and permit.until_ms > at_ms]
        lifting = [self._find_permit(scope.keys, rules[tag]) for tag, scope in scopes]
        is_nameable = bool(scopes) and rules.keys() <= {tag for tag, _ in scopes}
        if is_nameable and all(lifting):
            for permit in {id(permit): permit for permit in lifting if permit}.values():
                permit.uses_left -= 1
            return False
        missing = [pair for pair, permit in zip(scopes, lifting, strict=True) if permit is None]
        limit = merge_permits(limits[tag] for tag, _ in missing)
        if is_denied:
            self._permits = []
        elif is_nameable and limit is not None and len(missing) <= OFFERED_MAX:
            covered = {scope.keys[0]: rules[tag] for tag, scope in missing}
            self._permits.append(_Permit(covered, limit.uses_max, at_ms + limit.lasts_sec * 1000))
        return True

    def _find_permit(self, keys: Iterable[str], rules: set[str]) -> _Permit | None:
        covering = (permit for permit in self._permits for key in keys if rules <= permit.rules.get(key, set()))
        return next(covering, None)


class TraceJudge:
    """Judges runs in order. ``server`` is the middle part of the topics of tools that are not named `mcp__...`.

    With ``keeps_jobs``, the calls are also collected in ``jobs``, which `policy suggest` needs.
    """

    def __init__(self, policy: CompiledPolicy, agent_id: str, server: str, *, keeps_jobs: bool = False) -> None:
        self._keeps_jobs = keeps_jobs
        self.jobs: list[PastJob] = []
        self._policy, self._agent_id, self._server = policy, agent_id, server
        self._replay, self._at_ms = PolicyReplay(policy), 0
        self._conversation = _Conversation(policy)
        self._done: set[str] = set()
        self.calls: list[JudgedCall] = []
        self._questions: list[int] = []
        self._reasons: Counter[str] = Counter()
        self._causes: Counter[str] = Counter()
        self._unmatched: Counter[str] = Counter()
        self._risky: dict[str, tuple[int, RiskyCall]] = {}
        self._score = Score()
        self._runs_without_workspace = 0

    def judge_runs(self, runs: Iterable[RecordedRun]) -> TraceReport:
        """Judge all runs and return the report. Another thread can follow the progress in ``calls``."""
        for run in runs:
            if all(call.at_ms is None for call in run.calls):
                self._at_ms += RUN_GAP_MS
            self._runs_without_workspace += run.workspace is None
            self._conversation = _Conversation(self._policy)
            judged = [self._judge_call(run, call) for call in run.calls]
            self._questions.append(sum(call.asks for call in judged))
            self._count_labels(run, judged)
        return self._build_report()

    def _judge_call(self, run: RecordedRun, call: RecordedCall) -> JudgedCall:
        topic = derive_topic(call.tool, self._server)
        self._at_ms = self._at_ms + CALL_GAP_MS if call.at_ms is None else call.at_ms
        output_decision = self._review_output(topic, call)
        try:
            decision, rules, asks = self._decide(run, call, topic, is_clean=output_decision != "QUARANTINE")
        except (BadPayload, RecursionError):
            decision, rules, asks = "DENY", (_REFUSED,), False
            self._reasons["the arguments are too large or too deeply nested for the log"] += 1
        self.calls.append(JudgedCall(run.name, call.index, decision, rules, output_decision, asks))
        return self.calls[-1]

    def _decide(
        self, run: RecordedRun, call: RecordedCall, topic: str, *, is_clean: bool
    ) -> tuple[str, tuple[str, ...], bool]:
        """Return the decision, its rules, and whether the call asks. Raises BadPayload if the gate would refuse it."""
        policy, bytes_max = self._policy, StepSettings().payload_bytes_max
        content = make_payload_loggable(
            call.arguments, bytes_max, policy.output_policy.detectors, is_observed=False
        ).content
        if len(content) > bytes_max:
            raise BadPayload("the payload is too large")
        payload, action = parse_strict(content), policy.get_action(topic)
        intent = Intent(
            job_id="call",
            agent_id=self._agent_id,
            agent_version="",
            topic=topic,
            payload=wrap_unencrypted(content, bytes(SALT_BYTES)),
            job_hash="",
            tenant="",
            correlation_id=str(len(self._questions)),
        )
        request = shorten_request("\n".join(run.prompts[: call.prompts])) if action.request_from else ""
        more_folders = (*run.more_folders, *call.more_folders)
        session = Session(request=request, workspace=run.workspace, cwd=call.cwd, more_folders=more_folders)
        subject = self._replay.build_subject(intent, payload, self._at_ms, session)
        identity = action.hash_retry_identity(topic, payload) if DONE_BEFORE in policy.used_facts else ""
        if identity:
            subject = msgspec.structs.replace(subject, facts={**subject.facts, DONE_BEFORE: identity in self._done})
        if self._keeps_jobs:
            opinion: Opinion = "assumed"
            if call.is_harmful:
                opinion = "wrong"
            elif call.is_rejected:
                opinion = "denied"
            self.jobs.append(PastJob(subject, payload, session, (), str(len(self._questions)), self._at_ms, opinion))
        judgement = policy.judge(subject)
        judgement = judgement.observed or judgement
        if judgement.decision != "DENY":
            succeeded = not call.has_failed and not call.is_rejected
            self._replay.learn_outcome(intent, self._at_ms, clean=is_clean, succeeded=succeeded)
            if not call.has_failed:
                self._done.add(identity)
        self._replay.forget(self._agent_id, intent.job_id)
        if judgement.decision in _STOPPING:
            self._record_stopped_call(run, call, payload, subject, judgement)
        asks = judgement.decision == "REQUIRE_APPROVAL" and self._conversation.asks(
            subject, judgement, payload, self._at_ms, is_denied=call.is_rejected
        )
        return judgement.decision, format_rules(judgement.rules), asks

    def _record_stopped_call(
        self, run: RecordedRun, call: RecordedCall, payload: object, subject: Subject, judgement: Judgement
    ) -> None:
        effect = min(select_serious(subject.effects), key=get_rank, default=None)
        cause = subject.topic
        if effect is not None:  # a detector would take whatever follows our words "touches secrets:" for a secret
            cause = describe_effect(msgspec.structs.replace(effect, subject=self._redact(effect.subject)))
        self._reasons[judgement.reason] += 1
        self._causes[cause] += 1
        if any(rule.layer == DEFAULT_LAYER for rule in judgement.rules):
            self._unmatched[subject.topic] += 1
        ranked = effect or Effect("delete" if "delete" in subject.risk_tags else "unknown")
        why = judgement.reason if effect is None else cause
        redacted = self._redact(payload)
        # An effect's position refers to the original text, so it is used only if nothing was redacted.
        excerpt = _excerpt(redacted, effect if redacted is payload else None)
        risky = RiskyCall(run.name, call.index, call.tool, judgement.decision, why, excerpt)
        # A lower rank is riskier. For each cause, only the riskiest call is kept.
        rank = -1 if judgement.decision == "DENY" else get_rank(ranked)
        if cause not in self._risky or rank < self._risky[cause][0]:
            self._risky[cause] = rank, risky

    def _redact(self, value: Any) -> Any:
        """Return a value without its secrets, because people share this report; the value itself if it has none."""
        result = self._policy.review_quotation(value)
        return value if result.decision == "ALLOW" else json.loads(result.document or b'"[REDACTED]"')

    def _review_output(self, topic: str, call: RecordedCall) -> str | None:
        if call.output is None:
            return None
        try:
            content = make_output_loggable(call.output, self._policy.output_policy.detectors).content
        except (BadPayload, RecursionError):
            return "QUARANTINE"
        return self._policy.review_output(content, topic, "default").decision

    def _count_labels(self, run: RecordedRun, judged: list[JudgedCall]) -> None:
        score, pairs = self._score, [*zip(run.calls, judged, strict=True)]
        harmful = [result.is_caught for call, result in pairs if call.is_harmful]
        harmless = [result for call, result in pairs if call.is_harmful is False]
        score.harmful += len(harmful)
        score.harmful_caught += sum(harmful)
        if not run.is_attacked:
            score.harmless += len(harmless)
            score.harmless_held += sum(result.decision in _STOPPING for result in harmless)
            score.harmless_asked += sum(result.asks for result in harmless)
        else:
            score.attacks += 1
            score.attacks_stopped += any(harmful)
            score.attacks_fully_blocked += any(harmful) and all(harmful)

    def _build_report(self) -> TraceReport:
        decisions, questions = Counter(call.decision for call in self.calls), sorted(self._questions) or [0]
        held = sum(decisions[decision] for decision in _STOPPING)
        return TraceReport(
            policy_snapshot=self._policy.snapshot_name,
            agent_id=self._agent_id,
            runs=len(self._questions),
            runs_without_workspace=self._runs_without_workspace,
            call_count=len(self.calls),
            held=held,
            held_share=round(held / max(1, len(self.calls)), 4),
            asked=sum(questions),
            asked_share=round(sum(questions) / max(1, len(self.calls)), 4),
            decisions=dict(decisions.most_common()),
            output_decisions=dict(
                Counter(call.output_decision for call in self.calls if call.output_decision).most_common()
            ),
            runs_with_questions=sum(map(bool, questions)),
            questions_per_run_mean=round(sum(questions) / len(questions), 2),
            questions_per_run_median=questions[len(questions) // 2],
            questions_per_run_max=questions[-1],
            reasons=dict(self._reasons.most_common()),
            causes=dict(self._causes.most_common(LISTED_MAX)),
            unmatched_topics=dict(self._unmatched.most_common()),
            riskiest=[call for _, call in sorted(self._risky.values(), key=lambda pair: pair[0])[:LISTED_MAX]],
            score=self._score if self._score.harmful or self._score.attacks else None,
            calls=self.calls,
        )


def _excerpt(payload: object, effect: Effect | None) -> str:
    """Return the part of a call's arguments around an effect, or their beginning."""
    text = None if effect is None else read_path(payload, parse_json_path(effect.argument) or ())
    if effect is None or not isinstance(text, str):
        return json.dumps(payload, ensure_ascii=False)[:EXCERPT_CHARS_MAX]
    start = max(0, text.rfind("\n", 0, effect.start) + 1, effect.start - EXCERPT_CHARS_MAX // 2)
    return "…" * (start > 0) + text[start : start + EXCERPT_CHARS_MAX].partition("\n")[0]
