"""Make a probe: the request that the gate would open if the agent had made a wrong call. Pure.

The gate invents that call, and judges it with its usual code in a *scratch context*, whose state and events are thrown
away. Only the approval request is kept. A probe therefore looks like a real request under any policy, and it leaves no
job, permit, denial or count behind.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from sluicegate.policies.parsing.work import Budget, OverBudget, spend_on_json
from sluicegate.policies.people.thresholds import list_asked_groups
from sluicegate.policies.probes.corrections import find_amounts, get_amount, infer_corrections, list_spellings
from sluicegate.policies.probes.disguise import Choices, imitate_id, order_like, renumber
from sluicegate.policies.probes.flaws import build_statement, list_flaws
from sluicegate.policies.rules.actions import PathSteps
from sluicegate.processors.base.requests import send_request
from sluicegate.processors.gate.cross_agent import list_cross_agent_facts, list_shares
from sluicegate.processors.gate.facts import get_history
from sluicegate.processors.gate.lookups import add_answers
from sluicegate.processors.gate.probe_draws import PREFIX, PendingProbe, end_pending
from sluicegate.processors.gate.read import Content, Unreadable, open_content, read_content
from sluicegate.processors.gate.requests import build_job_request
from sluicegate.processors.gate.stages import decide_on_reading, find_paused_scope, keep_title_and_tags
from sluicegate.processors.gate.state import CrossAgentAnswer, GateContext, JobEntry, Lookups, create_job
from sluicegate.schemas.errors import BadPayload, SealingError
from sluicegate.schemas.events import ApprovalRequest, Decision, Intent, LookupAnswer, ProbePlanted, Sealed, TimerFired
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.paths import compile_path, read_path
from sluicegate.schemas.payload import SALT_BYTES, edit_payload, hash_payload, job_hash, parse_strict

CANDIDATES_MAX: Final = 12
"""How many changed calls, and how many cases, are judged for one probe."""
Probe = tuple[ProbePlanted, ApprovalRequest]


class _Call(NamedTuple):
    """The decrypted content of a call. For a wrong call, ``path`` is where its flaw is; it is empty for a case."""

    topic: str
    payload: Any
    request: str
    context: Any
    output: Any
    flaw: str = ""
    why: str = ""
    path: PathSteps = ()
    right_payload: Any = None
    skill: str = ""


def on_timer(ctx: GateContext, event: TimerFired) -> None:
    """Make the probe that is due. Agents can read the gate's journal, so the note in it says nothing about probes."""
    ctx.note("timer", "not armed", None, ctx.key)
    pending = ctx.get(event.timer_id, PendingProbe)
    if pending is None or not (pending.uses_case or pending.has_source_ended):
        return
    terms = ctx.control.policy.desk
    pending.is_for_people &= terms.probes.rate > 0
    if not pending.is_for_people and pending.source.model_id not in terms.models:
        end_pending(ctx, pending.to_event("off"))
    elif (probe := ctx.control.read_sealed(build_probe, ctx, pending)) is not None:
        end_pending(ctx, probe[0])
        send_request(ctx, probe[1])
    elif pending.has_source_ended:
        end_pending(ctx, pending.to_event("no_change"))
    else:  # no case fits, so the probe is made from the real request when that has ended
        ctx.put(PREFIX + pending.source.request_id, replace(pending, uses_case=False))


def build_probe(ctx: GateContext, pending: PendingProbe) -> Probe | None:
    """Return a probe, or None if no wrong call would be asked about, or if the real job cannot be read.

    No probe is made from a job that is expensive to read. A later request takes its place.
    """
    with suppress(SealingError, BadPayload, OverBudget), Budget():
        return _ProbeMaker(ctx, pending).choose()
    return None


class _ProbeMaker:
    """Makes the probe for one real request. Raises SealingError or BadPayload if that request cannot be read."""

    def __init__(self, ctx: GateContext, pending: PendingProbe) -> None:
        self._ctx, self._pending, self._source = ctx, pending, pending.source
        # The salt is encrypted, so nobody can guess an erased probe's content from its hash.
        real_salt = ctx.control.keys.open(self._source.payload)[1]
        self._salt = hashlib.sha256(real_salt + self._source.request_id.encode()).digest()[:SALT_BYTES]
        self._choices = Choices(self._salt.hex())
        self._job_id = imitate_id(self._source.job_id, self._choices, self._source.correlation_id or "")
        self._session: dict[str, Any] = {}
        # The request's session differs from the intent's if a front end has signed the user's words.
        for sealed in (pending.intent.session, self._source.session):
            if isinstance(session := self._open(sealed), dict):
                self._session |= session

    def choose(self) -> Probe | None:
        """Return the probe that is most like the real request.

        If probes were more often high-risk than real requests, people would learn that.
        """
        groups = [self._iter_changed_calls()] if self._pending.has_source_ended else []
        if groups and self._source.model_id:  # a model cannot earn a rule on one kind of flaw
            groups.insert(0, self._iter_changed_calls(self._pending.turn))
        prefers_case = self._pending.uses_case or (self._source.model_id and not self._choices.pick(range(3)))
        groups.insert(0 if prefers_case else len(groups), self._iter_cases())
        for calls in groups:
            fallback = None
            for call in islice(calls, CANDIDATES_MAX):
                if (request := self._judge(call)) is None or self._has_other_readers(request):
                    continue
                if call.path and self._source.model_id:
                    # A destructive step usually adds a rule. A model could otherwise never earn a rule about commands.
                    request = replace(request, model_id=self._source.model_id, model_rules=self._source.model_rules)
                if not (self._pending.is_for_people or request.model_id):
                    continue
                if not call.path or (request.rules, request.tier) == (self._source.rules, self._source.tier):
                    return self._describe(call, request), request
                fallback = fallback or (self._describe(call, request), request)
            if fallback is not None:
                return fallback
        return None

    def _has_other_readers(self, request: ApprovalRequest) -> bool:
        """Return whether a probe would go to people who may not read the real request, whose key it shares."""
        asks_same_groups = list_asked_groups(request) <= list_asked_groups(self._source)
        return not (asks_same_groups and set(request.excluded) >= set(self._source.excluded))

    def _open(self, sealed: Sealed | None) -> Any:
        if sealed is None:
            return None
        text = self._ctx.control.keys.open(sealed)[0]
        spend_on_json(text)
        return parse_strict(text)

    def _seal(self, value: Any, name: str) -> Sealed:
        key_id = self._source.payload.key_id
        return self._ctx.control.keys.seal(_encode(value), self._salt, key_id, f"{self._job_id}#{name}")

    def _iter_cases(self) -> Iterator[_Call]:
        for case in self._choices.shuffle(self._ctx.control.policy.desk.probes.cases):
            if case.agent == self._ctx.key and (case.output is not None) == (self._source.kind == "audit"):
                payload, context, output = (
                    order_like(getattr(case, name), self._open(getattr(self._source, name)))
                    for name in ("payload", "context", "output")
                )
                yield _Call(case.topic, payload, case.request or "", context, output, case.flaw, case.why)

    def _iter_changed_calls(self, turn: int | None = None) -> Iterator[_Call]:
        """Yield the real call with each flaw that fits it. With ``turn``, use only the kind whose turn it is."""
        source, action = self._source, self._ctx.control.policy.get_action(self._source.topic)
        request = self._session.get("request")
        parts = [self._open(source.payload), request if isinstance(request, str) else ""]
        parts += [self._open(source.context), self._open(source.output)]
        # The page shows a conversation's earlier calls, so within one, the references must stay as they are.
        real = _Call(
            source.topic, *(parts if source.correlation_id else renumber(parts, f"numbers {self._salt.hex()}"))
        )
        own_words = self._ctx.control.policy.desk.probes.flaws
        flaws = list_flaws(action, real.payload, real.request, real.context, self._choices, own_words)
        flaws = [flaw for flaw in flaws if self._pending.is_source_right or not flaw.may_be_correction]
        skills = sorted({flaw.skill for flaw in flaws})
        for flaw in flaws:
            if turn is not None and flaw.skill != skills[turn % len(skills)]:
                continue
            payload, output = flaw.apply(real.payload), flaw.adjust_output(real.output)
            context = flaw.adjust_context(real.context)
            wrong = real._replace(payload=payload, context=context, output=output, right_payload=real.payload)
            yield wrong._replace(flaw=flaw.kind, why=flaw.why, path=flaw.path, skill=flaw.skill)

    def _build_intent(self, call: _Call) -> Intent:
        real, session = self._pending.intent, self._session | {"request": call.request}
        intent = replace(
            real,
            job_id=self._job_id,
            topic=call.topic,
            payload=self._seal(call.payload, "payload"),
            job_hash=job_hash(_encode(call.payload), call.topic, real.agent_id, real.risk_tags, self._salt),
            context=None if call.context is None else self._seal(call.context, "context"),
            session=self._seal(session, "session") if call.request or real.session else None,
            user_can_confirm=False,
        )
        if call.path:
            return intent
        conversation = real.correlation_id and imitate_id(real.correlation_id, Choices(f"chat {self._salt.hex()}"))
        return replace(intent, correlation_id=conversation, conversation_id=None, tool_hash=None, parents=[])

    def _judge(self, call: _Call) -> ApprovalRequest | None:
        """Return the request about a call; None if the policy would not ask anybody about it."""
        ctx, intent = self._ctx.build_scratch(), self._build_intent(call)
        job = create_job(ctx, intent, ctx.state.seq)  # the number of this step's note, so it belongs to no job
        job.chain = replace(self._pending.chain, denials=())
        content = open_content(ctx, intent)
        if isinstance(content, Unreadable):
            return None
        if self._source.is_session_trusted and ctx.control.policy.get_action(call.topic).trusts_front_end:
            # No front end has signed the probe's words, but they must appear where those of the real request did.
            content = content._replace(session=replace(content.session, request=call.request))
        if (terms := ctx.control.policy.get_action(call.topic).lookup) is not None:
            if not call.path:  # the facts of the real job say nothing about an invented case
                return None
            content = self._add_real_answer(ctx, content, job, terms.source)
            if isinstance(content, Unreadable):
                return None
        reading = read_content(get_history(ctx), ctx.control.keys, content)
        if isinstance(reading, Unreadable):
            return None
        keep_title_and_tags(ctx, intent, job, reading)
        if find_paused_scope(ctx, intent, job) is not None:
            return None
        # The desk must not count a probe, so its answer is made up from the sums of the real request.
        before = {fact.name: round((fact.value or 0) * 10**6) for fact in self._source.facts}
        shares = list_shares(ctx, intent, reading)
        answer = CrossAgentAnswer(None, {share.window: before.get(share.window, 0) + share.amount for share in shares})
        supplied = list_cross_agent_facts(ctx.control.policy, call.topic, reading, answer)
        decide_on_reading(ctx, intent, job, reading, supplied)
        for _, _, event, _ in ctx.outputs:
            if isinstance(event, ApprovalRequest) and event.kind == self._source.kind:
                return event
            if isinstance(event, Decision) and self._source.kind == "audit" and event.decision != "DENY":
                return self._build_sample(ctx, intent, job, event, call.output)
        return None

    def _add_real_answer(self, ctx: GateContext, content: Content, job: JobEntry, source: str) -> Content | Unreadable:
        """Give a probe the looked-up facts of the real request. The user's lookup must never see an invented call."""
        real, intent = self._source, content.intent
        facts = [fact for fact in real.facts if fact.source == source]
        answer = LookupAnswer(
            lookup_id="", job_id="", agent_id="", job_hash="", worker_id="", facts=facts, texts=real.looked_up
        )
        scanners = ctx.control.policy.get_action(intent.topic).scanners
        job.lookups = Lookups(answer=answer, scanned={scanner.name: [] for scanner in scanners})
        return add_answers(ctx, content, job.lookups)

    def _build_sample(
        self, ctx: GateContext, intent: Intent, job: JobEntry, decision: Decision, output: Any
    ) -> ApprovalRequest:
        source = self._source
        due_sec = (source.expires_at_ms - source.created_at_ms) // 1000
        request = build_job_request(
            ctx, intent, job, "audit", decision.rules, source.reason, source.constraints, decision.facts, due_sec
        )
        same = ("queue", "attempt", "choices", "ended", "approved_by", "excluded", "escalates_to", "redaction_details")
        return replace(
            request,
            **{name: getattr(source, name) for name in same},
            request_id=derive_id("audit", intent.agent_id, intent.job_id, ctx.state.audits),
            findings=[] if decision.reading is None else decision.reading.findings,
            output=None if output is None and source.output is None else self._seal(output, "output"),
            output_hash=source.output_hash and hash_payload(_encode(output), self._salt),
        )

    def _describe(self, call: _Call, request: ApprovalRequest) -> ProbePlanted:
        corrections, right_amount = self._find_corrections(call, request)
        edited = (
            edit_payload(_encode(call.payload), self._salt, {path: spelling}, request.request_id)
            for path, value in corrections.items()
            for spelling in list_spellings(value)
            if value is not None
        )
        return replace(
            self._pending.to_event(),
            request_id=request.request_id,
            topic=request.topic,
            queue=request.queue,
            flaw=call.flaw,
            skill=call.skill or call.flaw,
            why=self._seal(call.why, "why"),
            correcting_paths=[*corrections],
            corrected_sha256=[hash_payload(*one) for one in edited if not isinstance(one, str)],
            right_amount_usd=right_amount if 0 < right_amount < (get_amount(request) or 0) else None,
        )

    def _find_corrections(self, call: _Call, request: ApprovalRequest) -> tuple[dict[str, Any], float]:
        """Return the right value for each editable path with the flaw, and the right amount in USD, or 0."""
        if not call.path:
            statement = build_statement(call.request, call.context)
            amount = float(min(find_amounts(statement), default=0))
            return infer_corrections(request.editable, call.payload, statement), amount
        paths = {path: compile_path(path) for path in request.editable}
        covering = (path for path, steps in paths.items() if call.path[: len(steps)] == steps)
        return {path: read_path(call.right_payload, paths[path]) for path in covering}, get_amount(self._source) or 0


def _encode(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()
