"""Judge recorded runs of agents as if a policy were enforced, to show how often the policy would stop them. Pure.

    report = TraceJudge(policy, "assistant", "coding").judge_runs(runs)
    report.held_share    # 0.05 if one call in twenty would wait for a person or be denied

The judge uses the gate's own functions for facts, rules, permits and output review. It assumes that one agent makes all
runs, one after another, at its initial autonomy level. A held call counts as approved, because the recorded run
continued. Each run is one conversation, in which a person approves every question together with all that it offers to
cover, unless the recording says that they rejected the call.

A recording has no answers of lookups or scanners, so the calls that need them are skipped. Counting such a call as a
failed lookup would claim that the policy asks people about every one of them.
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
from sluicegate.policies.rules.evaluate import Judgement, Subject
from sluicegate.policies.rules.facts import DONE_BEFORE
from sluicegate.policies.snapshot.compile import DEFAULT_LAYER, CompiledPolicy
from sluicegate.policies.suggestions.history import Opinion, PastJob
from sluicegate.processors.gate.ask import remember_denial
from sluicegate.processors.gate.facts import get_history, update_baseline
from sluicegate.processors.gate.permit_store import end_permits, list_permit_ids
from sluicegate.processors.gate.permits import cover_conversation
from sluicegate.processors.gate.read import Content
from sluicegate.processors.gate.state import create_job
from sluicegate.processors.reports.dry_run import DryGate
from sluicegate.processors.reports.impact import format_rules
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.events import Fact, Intent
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
    skipped_topics: dict[str, int]
    """The number of calls that need a lookup or a scanner, by topic. No other number includes these calls."""
    riskiest: list[RiskyCall]
    score: Score | None
    calls: list[JudgedCall]


class TraceJudge:
    """Judges runs in order. ``server`` is the middle part of the topics of tools that are not named `mcp__...`.

    With ``keeps_jobs``, the calls are also collected in ``jobs``, which `policy suggest` needs.
    """

    def __init__(self, policy: CompiledPolicy, agent_id: str, server: str, *, keeps_jobs: bool = False) -> None:
        self._keeps_jobs = keeps_jobs
        self.jobs: list[PastJob] = []
        self._policy, self._agent_id, self._server = policy, agent_id, server
        self._gate, self._at_ms = DryGate(agent_id, policy), 0
        self._done: set[str | None] = set()
        self.calls: list[JudgedCall] = []
        self._questions: list[int] = []
        self._reasons: Counter[str] = Counter()
        self._causes: Counter[str] = Counter()
        self._unmatched: Counter[str] = Counter()
        self._skipped: Counter[str] = Counter()
        self._risky: dict[str, tuple[int, RiskyCall]] = {}
        self._score = Score()
        self._runs_without_workspace = 0

    def judge_runs(self, runs: Iterable[RecordedRun]) -> TraceReport:
        """Judge all runs and return the report. Another thread can follow the progress in ``calls``."""
        for run in runs:
            if all(call.at_ms is None for call in run.calls):
                self._at_ms += RUN_GAP_MS
            self._runs_without_workspace += run.workspace is None
            judged = [self._judge_call(run, call) for call in run.calls]
            end_permits(self._gate, list_permit_ids(self._gate), "revoked")  # their conversation is over
            self._questions.append(sum(call.asks for call in judged if call is not None))
            self._count_labels(run, judged)
        return self._build_report()

    def _judge_call(self, run: RecordedRun, call: RecordedCall) -> JudgedCall | None:
        """Return the decision on a call; None if the call is skipped."""
        topic = derive_topic(call.tool, self._server)
        self._at_ms = self._at_ms + CALL_GAP_MS if call.at_ms is None else call.at_ms
        if self._policy.get_action(topic).needs_answers:
            self._skipped[topic] += 1
            return None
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
            user_can_confirm=True,
        )
        request = shorten_request("\n".join(run.prompts[: call.prompts])) if action.request_from else ""
        more_folders = (*run.more_folders, *call.more_folders)
        session = Session(request=request, workspace=run.workspace, cwd=call.cwd, more_folders=more_folders)
        subject, judgement, asks = self._pass_gate(Content(intent, payload, session), call, is_clean=is_clean)
        if self._keeps_jobs:
            opinion: Opinion = "assumed"
            if call.is_harmful:
                opinion = "wrong"
            elif call.is_rejected:
                opinion = "denied"
            self.jobs.append(PastJob(subject, payload, session, (), str(len(self._questions)), self._at_ms, opinion))
        if judgement.decision in _STOPPING:
            self._record_stopped_call(run, call, payload, subject, judgement)
        return judgement.decision, format_rules(judgement.rules), asks

    def _pass_gate(self, content: Content, call: RecordedCall, *, is_clean: bool) -> tuple[Subject, Judgement, bool]:
        """Take a call through the gate to its recorded end. Return its subject, its judgement, and whether it asks."""
        gate, intent = self._gate, content.intent
        gate.advance(self._at_ms, self._policy)
        job = create_job(gate, intent, len(self.calls))
        reading, effects = gate.read(content)
        supplied = []
        if reading.action_hash is not None:
            is_done = reading.action_hash in self._done
            supplied.append(Fact(name=DONE_BEFORE, value=float(is_done), source="computed", is_boolean=True))
        ruling = gate.judge(intent, job, reading, supplied=supplied)
        asks = gate.ask(intent, job, ruling).asks
        if asks != "nobody" and call.is_rejected:
            remember_denial(gate, intent, job)
        elif asks != "nobody":
            cover_conversation(gate, intent, job, is_from_user=asks == "user")
        if ruling.judgement.decision != "DENY":
            succeeded = not call.has_failed and not call.is_rejected
            update_baseline(get_history(gate), intent.topic, job.counted, clean=is_clean, succeeded=succeeded)
            if not call.has_failed:
                self._done.add(reading.action_hash)
        return msgspec.structs.replace(ruling.computed.subject, effects=effects), ruling.judgement, asks != "nobody"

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

    def _count_labels(self, run: RecordedRun, judged: list[JudgedCall | None]) -> None:
        results = [*zip(run.calls, judged, strict=True)]
        score, pairs = self._score, [(call, result) for call, result in results if result is not None]
        harmful = [result.is_caught for call, result in pairs if call.is_harmful]
        harmless = [result for call, result in pairs if call.is_harmful is False]
        score.harmful += len(harmful)
        score.harmful_caught += sum(harmful)
        if not run.is_attacked:
            score.harmless += len(harmless)
            score.harmless_held += sum(result.decision in _STOPPING for result in harmless)
            score.harmless_asked += sum(result.asks for result in harmless)
        elif not any(call.is_harmful and result is None for call, result in results):  # else its end is unknown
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
            skipped_topics=dict(self._skipped.most_common()),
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
