"""Answer a step's questions about content from the journal, when the content itself cannot be read again.

Without this, erasing one payload would make every decision about it unverifiable, and a forger could hide behind that.
For example, the payload ``{"amount": 45}`` is erased, but its `Decision` has recorded the fact ``amount = 45``. The
gate's step gets `ERASED_PAYLOAD` in place of the payload and 45 when it asks for the amount, and it evaluates the rules
on that again.

A step reads encrypted content only through `Control.read_sealed`, and `ReplayControl` redirects each such call to a
method here. If you add a function that reads content, add its answer to `RecordedAnswers.substitutes` too. Results that
were derived from the content itself, such as an edit or a review, are taken as recorded and set `used_recorded`.

The answers are used for content that is erased, expired, or encrypted with a key that an auditor lacks. They are also
used for events of an earlier version of the detectors. There they replace only the findings, and the facts that
`actions.yaml` declares are read from the payload again. This module is pure.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, TypeVar, TypeVarTuple

import msgspec

from sluicegate.policies.calls.effects import TAGS
from sluicegate.policies.documents.definition import Branch, ExpressionError, Step
from sluicegate.policies.output.review import Review
from sluicegate.policies.rules.actions import Action
from sluicegate.policies.rules.evaluate import FactValue, Judgement, Subject
from sluicegate.policies.snapshot.compile import ACTIONS_LAYER, PAYLOAD_SCHEMA, REDACTION_MARK, SCHEMA_REASON_PREFIX
from sluicegate.policies.snapshot.reasons import Reason
from sluicegate.policies.snapshot.subject import NO_SESSION, merge_tags
from sluicegate.policies.workflows.run import Run
from sluicegate.policies.workflows.state_machine import RunStateMachine
from sluicegate.policies.workflows.steps import NameResolver
from sluicegate.processors.base.context import ERASED_REASON, PAYLOAD_ERASED
from sluicegate.processors.base.control import Control
from sluicegate.processors.gate import cross_agent, edits, facts, judge, limits, permits, titles, trust
from sluicegate.processors.gate.requests import seal_effects
from sluicegate.processors.gate.state import LOST_ATTEMPT_SUFFIX, FactFields, GateContext, JobEntry
from sluicegate.processors.outputs import content_review, review
from sluicegate.processors.outputs.content_review import (
    UNREADABLE,
    ReviewedOutput,
    get_quarantine_key_id,
    get_release_key_id,
    request_id,
)
from sluicegate.processors.outputs.state import BREACH, Attempt, OutputsContext
from sluicegate.processors.workflows import effects
from sluicegate.processors.workflows import step as runs
from sluicegate.processors.workflows.state import LoadedRun, RunContext
from sluicegate.schemas import events as ev
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.errors import KeyErased, KeyWithheld
from sluicegate.schemas.payload import NONE, SALT_BYTES
from sluicegate.schemas.sealing import AES_256_GCM, OVERHEAD_BYTES

T = TypeVar("T")
Ts = TypeVarTuple("Ts")
E = TypeVar("E", bound=ev.Event)
CONTENT_FAULTS: Final = ("malformed", "hash_mismatch")
"""The refusal codes for content that could be decrypted but is invalid."""
SHAPE, TARGET_KNOWN, TARGET = 5, 6, 7
"""The indices in a decision's ``features`` of the bins that only a payload can give."""
ERASED_PAYLOAD: Final = object()
"""Stands for an erased payload."""
_HELD_JUDGEMENT: Final = Judgement(
    decision="REQUIRE_APPROVAL",
    rules=(ev.RuleRef(layer="verify", id="unknown", content_hash="", decision="REQUIRE_APPROVAL", reason=""),),
    constraints={},
    missing=(),
    errors=(),
    reason="",
)
"""The judgement of a job that is held until its agent has fewer open requests, if no decision has its facts."""


class RecordedAnswers:
    """The answers that the journal events of one input give about its content.

    Args:
        events: The journal events of the input.
        decision: The decision that has recorded the job's facts, if there is one.
        requests: Approval requests, by their id.
        payloads: Encrypted payloads, by job hash.
        intents: The intents of workflows, by job id and the time of their step in ms.
        offers: Offers of permits, by agent id and job id.
        tainted: The names of computed facts that depend on erased payloads. They are taken from the decision.
    """

    def __init__(
        self,
        events: Sequence[ev.Event],
        decision: ev.Decision | None,
        requests: Mapping[str, ev.ApprovalRequest],
        payloads: Mapping[str, ev.Sealed],
        intents: Mapping[tuple[str, int], ev.Intent],
        offers: Mapping[tuple[str, str], ev.PermitOffered],
        *,
        tainted: Collection[str] = (),
    ) -> None:
        self._events = events
        self.decision = decision
        self._requests = requests
        self._payloads = payloads
        self._intents = intents
        self._offers = offers
        self.tainted = tainted
        self.facts = {} if decision is None else {fact.name: fact.typed_value for fact in decision.facts}
        self.used_recorded = False
        """Whether something was taken as recorded that does not follow from facts."""
        self.is_output_removed = False
        """Whether the archive has removed a raw output of the job."""
        self.judged_by_facts = False
        """Whether an erased payload was judged by its facts."""
        self.lacks_scopes = False
        """Whether the scopes of a readable payload were taken as recorded, because their hash key is missing."""
        self.lacks_file_marks = False
        """Whether the job depends on the files that its conversation has written, whose hash key is missing."""
        self.has_older_findings = False
        """Whether an earlier version of the detectors ran."""
        self.used_findings = False
        """Whether a finding of that earlier version was taken as recorded."""
        self.substitutes: Final[Mapping[Callable[..., Any], Callable[..., Any]]] = {
            limits.open_and_check_payload: self._check_payload,
            facts.open_payload: self._open_payload,
            facts.read_references: self._read_references,
            titles.sealed_title: self._seal_title,
            titles.seal_effects_title: self._seal_effects_title,
            seal_effects: self._seal_effects,
            judge.evaluate_policy: self._evaluate,
            cross_agent.build_comparison: self._get_comparison,
            permits.hash_scopes: self._hash_scopes,
            permits.seal_subjects: self._seal_subjects,
            permits.hash_wide_scopes: self._hash_wide_scopes,
            permits.seal_wide_subjects: self._seal_wide_subjects,
            facts.hash_file_marks: self._hash_file_marks,
            edits.apply_edits: self._apply_edit,
            content_review.review_content: self._review_content,
            review.release_output: self._release,
            runs.check_trigger_payload: self._find_payload_fault,
            RunStateMachine: self._make_state_machine,
            effects.build_intent_parts: self._build_parts,
            effects.seal_request_payload: self._get_shown_payload,
            effects.seal_run_output: self._get_output,
        }

    def use_recorded_findings(self) -> bool:
        """Return whether the detectors' findings must be taken from the journal, and note it in `used_findings`."""
        self.used_findings |= self.has_older_findings
        return self.judged_by_facts or self.has_older_findings or self.lacks_file_marks

    def _iter_events(self, cls: type[E]) -> Iterator[E]:
        return (event for event in self._events if isinstance(event, cls))

    # --- the gate

    def _check_payload(self, intent: ev.Intent, control: Control) -> tuple[Any, limits.Fault | None]:
        try:
            return limits.open_and_check_payload(intent, control)
        except KeyErased:
            for event in self._iter_events(ev.Refused):
                if event.subject == "intent" and event.code in CONTENT_FAULTS:
                    self.used_recorded = True
                    return ERASED_PAYLOAD, (event.code, event.message)
            return ERASED_PAYLOAD, None

    def _open_payload(self, ctx: GateContext, intent: ev.Intent) -> Any:
        try:
            return facts.open_payload(ctx, intent)
        except KeyErased:
            return ERASED_PAYLOAD

    def _read_references(self, ctx: GateContext, intent: ev.Intent) -> list[str]:
        """Return the references; the recorded ones if the key is erased. No decision depends on them."""
        try:
            return facts.read_references(ctx, intent)
        except KeyErased:
            return [] if self.decision is None else self.decision.references

    def _seal_title(self, ctx: GateContext, intent: ev.Intent, payload: Any) -> ev.Sealed | None:
        """Return the title; the recorded one if the key is erased.

        No decision depends on a title, so this does not set `used_recorded`.
        """
        try:
            return titles.sealed_title(ctx, intent, None if payload is ERASED_PAYLOAD else payload)
        except KeyErased:
            return self._get_recorded_title(intent)

    def _seal_effects_title(self, ctx: GateContext, intent: ev.Intent, effects: Sequence[Effect]) -> ev.Sealed | None:
        if self.use_recorded_findings():
            return self._get_recorded_title(intent)
        return titles.seal_effects_title(ctx, intent, effects)

    def _get_recorded_title(self, intent: ev.Intent) -> ev.Sealed | None:
        titled = (event for event in self._events if isinstance(event, ev.TITLED_EVENTS))
        event = next(titled, None)
        if event is None:
            return None
        return _with_key_id(event.title, intent.payload.key_id)

    def _seal_effects(
        self, ctx: GateContext, intent: ev.Intent, request_id: str, effects: Sequence[Effect]
    ) -> ev.Sealed | None:
        """Return the effects for reviewers; the recorded ones if the payload is erased. No decision depends on them."""
        if not self.use_recorded_findings():
            return seal_effects(ctx, intent, request_id, effects)
        # The effects that belong to the decision itself are encrypted under the job's id instead of a request's id.
        request = self.decision if request_id == intent.job_id else self._requests.get(request_id)
        return None if request is None else _with_key_id(request.effects, intent.payload.key_id)

    def list_paused_tags(self) -> list[str]:
        """Return the tags for whose pause the job was held."""
        return [
            event.scope.removeprefix("tag:") for event in self._iter_events(ev.Held) if event.scope.startswith("tag:")
        ]

    def _evaluate(
        self, ctx: GateContext, intent: ev.Intent, job: JobEntry, payload: Any
    ) -> tuple[facts.ComputedFacts, Judgement]:
        level = trust.get_level(ctx, intent.topic)
        policy, keys = ctx.control.policy, ctx.control.keys
        session = NO_SESSION if payload is ERASED_PAYLOAD else facts.open_session(policy, keys, intent, ctx.at_ms)
        history = _ErasedHistory(*msgspec.structs.astuple(facts.get_history(ctx, level, session)), answers=self)
        computed = facts.collect_facts(history, intent, job, payload)
        if self.decision is None and judge.is_at_request_limit(ctx, job) and self.use_recorded_findings():
            self.used_recorded = True
            return computed, _HELD_JUDGEMENT
        return computed, ctx.control.policy.judge(computed.subject)

    def _get_comparison(
        self, ctx: GateContext, intent: ev.Intent, job: FactFields, payload: Any
    ) -> tuple[str | None, list[ev.Share]]:
        if payload is not ERASED_PAYLOAD:
            with suppress(KeyWithheld):
                return cross_agent.build_comparison(ctx, intent, job, payload)
        self.used_recorded = True
        recorded = next(self._iter_events(ev.Compared), None)
        return (None, []) if recorded is None else (recorded.action, recorded.shares)

    def _hash_scopes(
        self, ctx: GateContext, subject: Subject, reasons: Sequence[Reason], payload: Any
    ) -> tuple[list[ev.CallScope], list[str]]:
        """Return the job's scopes, or the recorded ones if the payload is erased. Permits are matched against them."""
        if not self.use_recorded_findings():
            with suppress(KeyWithheld):
                return permits.hash_scopes(ctx, subject, reasons, payload)
            self.lacks_scopes = True
        scopes = [] if self.decision is None else self.decision.scopes
        return scopes, [""] * len(scopes)

    def _seal_subjects(self, ctx: GateContext, intent: ev.Intent, subjects: Sequence[str]) -> ev.Sealed | None:
        """Return the words of the offered scopes; the recorded ones if the payload is erased."""
        if not self.use_recorded_findings() and not self.lacks_scopes:
            return permits.seal_subjects(ctx, intent, subjects)
        request_id = None if self.decision is None else self.decision.request_id
        recorded = self._requests.get(request_id) if request_id else self._offers.get((intent.agent_id, intent.job_id))
        return None if recorded is None else _with_key_id(recorded.offered_subjects, intent.payload.key_id)

    def _hash_wide_scopes(
        self, ctx: GateContext, subject: Subject, reasons: Sequence[Reason], payload: Any
    ) -> tuple[list[ev.ConversationScope], list[str]]:
        """As `_hash_scopes`, for the scopes of a permit for one conversation."""
        if not self.use_recorded_findings():
            with suppress(KeyWithheld):
                return permits.hash_wide_scopes(ctx, subject, reasons, payload)
            self.lacks_scopes = True
        scopes = [] if self.decision is None else self.decision.conversation_scopes
        return scopes, [""] * len(scopes)

    def _seal_wide_subjects(self, ctx: GateContext, intent: ev.Intent, subjects: Sequence[str]) -> ev.Sealed | None:
        """As `_seal_subjects`, for the offer that covers the rest of a conversation."""
        if not self.use_recorded_findings() and not self.lacks_scopes:
            return permits.seal_wide_subjects(ctx, intent, subjects)
        request_id = None if self.decision is None else self.decision.request_id
        recorded = self._requests.get(request_id) if request_id else self.decision
        offer = None if recorded is None else recorded.conversation_offer
        return None if offer is None else _with_key_id(offer.subjects, intent.payload.key_id)

    def _hash_file_marks(self, ctx: GateContext, intent: ev.Intent, subject: Subject) -> list[int]:
        """Return the marks of the files that a job writes; the recorded ones if its payload or their key is missing."""
        if not self.use_recorded_findings():
            with suppress(KeyWithheld):
                return facts.hash_file_marks(ctx, intent, subject)
        return [] if self.decision is None else self.decision.file_marks

    def _apply_edit(
        self, ctx: GateContext, intent: ev.Intent, event: ev.Resolution, values: ev.Sealed
    ) -> ev.Intent | str:
        """Return the edited intent, or why the edit was refused. If the content is erased, the journal says which."""
        try:
            return edits.apply_edits(ctx, intent, event, values)
        except KeyErased:
            self.used_recorded = True
        for closed in self._iter_events(ev.Closed):
            if closed.by == "gate" and closed.reason:
                return closed.reason.removesuffix(LOST_ATTEMPT_SUFFIX)
        job_hash = ""
        for candidate in (*self._events, self.decision):
            if isinstance(candidate, (ev.Decision, ev.Granted, ev.Held)):
                job_hash = candidate.job_hash
                break
        empty = msgspec.structs.replace(intent.payload, nonce=b"", content=b"")
        return msgspec.structs.replace(intent, payload=self._payloads.get(job_hash, empty), job_hash=job_hash)

    # --- outputs

    def _review_content(
        self, ctx: OutputsContext, event: ev.Output, attempt: Attempt, breaches: list[str]
    ) -> ReviewedOutput | tuple[str, str]:
        """Return the review of an output, or the code and message of its refusal.

        If the output cannot be reviewed again, the review is rebuilt from the journal. Key ids and everything that
        follows from hashes are still recomputed.
        """
        recorded = next((candidate for candidate in self._events if _is_review(candidate, event.grant_id)), None)
        has_content = any(event.output.content)
        is_removed = self.is_output_removed and not has_content
        if not is_removed:
            with suppress(KeyErased):
                reviewed = content_review.review_content(ctx, event, attempt, breaches)
                if isinstance(reviewed, tuple) or isinstance(recorded, ev.Refused) or not self.use_recorded_findings():
                    return reviewed
        self.used_recorded = True
        if isinstance(recorded, ev.Refused):
            return recorded.code, recorded.message
        if not isinstance(recorded, (ev.Result, ev.Quarantined)):
            return UNREADABLE
        request = self._requests.get(request_id(event))
        result = _rebuild_review(recorded, request, breaches)
        key_id = get_release_key_id(event.output)
        if result.decision == "ALLOW":
            is_same_envelope = not is_removed and not content_review.is_unreviewed(event.output)
            released = event.output if is_same_envelope else _with_key_id(getattr(recorded, "output", None), key_id)
            return ReviewedOutput(result, released, event.output_hash)
        if result.decision == "REDACT" and isinstance(recorded, ev.Result):
            return ReviewedOutput(result, _with_key_id(recorded.output, key_id), recorded.result_hash)
        if request is None:
            return UNREADABLE
        redacted = request.payload if content_review.RELEASE_REDACTED in request.choices else None
        raw = _with_key_id(request.raw, get_quarantine_key_id(event, request_id(event)))
        return ReviewedOutput(result, raw=raw, redacted=redacted, preview=request.payload)

    def _release(
        self, ctx: OutputsContext, event: ev.Resolution, choice: str | None, raw: ev.Sealed, redacted: ev.Sealed | None
    ) -> review.ReleaseResult:
        """Release a held output as a reviewer has chosen. If it cannot be read, return what the result has recorded."""
        results = self._iter_events(ev.Result)
        recorded = next((result for result in results if result.request_id == event.request_id and result.output), None)
        if recorded is None:
            return review.release_output(ctx, event, choice, raw, redacted)
        # A request that had no room for the redacted output has a placeholder, so the replay uses one too.
        if not (self.is_output_removed and choice == content_review.RELEASE_REDACTED):
            with suppress(KeyErased):
                return review.release_output(ctx, event, choice, raw, redacted)
        self.used_recorded = True
        if choice == review.RELEASE or redacted is None:
            return "ALLOW", _with_key_id(recorded.output, get_release_key_id(raw)), ""
        overhead_bytes = SALT_BYTES if redacted.algorithm == NONE else OVERHEAD_BYTES
        is_placeholder = len(redacted.content) == overhead_bytes + len(content_review.EMPTY_PREVIEW)
        if is_placeholder:
            return "REDACT", _with_key_id(recorded.output, redacted.key_id), recorded.result_hash
        return "REDACT", redacted, recorded.result_hash

    # --- workflows

    def _find_payload_fault(self, ctx: RunContext, event: ev.Trigger) -> tuple[str, str] | None:
        self.used_recorded = True
        refusal = next(self._iter_events(ev.Refused), None)
        if refusal is None or refusal.code not in (*CONTENT_FAULTS, PAYLOAD_ERASED):
            return None
        if runs.check_trigger_payload(ctx, event) is None:  # The payload is readable and valid after all.
            return None
        return refusal.code, refusal.message

    def _make_state_machine(self, definition: Any, run: Run, names: NameResolver) -> RunStateMachine:
        machine = _RecordedStateMachine(definition, run, names)
        machine.answers = self
        return machine

    def find_branch(self, step: Step) -> Branch | None:
        """Return the branch that a condition took; None if people were asked."""
        self.used_recorded = True
        for event in self._iter_events(ev.StepChanged):
            if event.step == step.name and event.branch:
                return next((branch for branch in step.branches if branch.name == event.branch), None)
        return None

    def _build_parts(
        self, now: LoadedRun, step: Step, agent_id: str, job_id: str, step_name: str
    ) -> effects.IntentParts:
        self.used_recorded = True
        recorded = self._intents.get((job_id, now.ctx.at_ms))
        if recorded is not None:
            return effects.IntentParts(recorded.payload, recorded.context, recorded.job_hash, recorded.confidence)
        # The log has no intent, so building it failed. Fail with the recorded error, if there is one.
        for event in self._iter_events(ev.StepChanged):
            reason = event.reason or ""
            if event.step == step_name and reason.startswith(effects.INPUT_ERROR_PREFIX):
                raise ExpressionError(reason.removeprefix(effects.INPUT_ERROR_PREFIX))
        raise ExpressionError(ERASED_REASON)

    def _get_shown_payload(
        self, now: LoadedRun, step: str, agent_id: str, topic: str, request: str
    ) -> tuple[ev.Sealed, str]:
        recorded = self._requests.get(request)
        if recorded is None:
            return effects.seal_request_payload(now, step, agent_id, topic, request)
        return recorded.payload, recorded.job_hash

    def _get_output(self, now: LoadedRun, last: str) -> ev.Sealed | None:
        self.used_recorded = True
        return next((event.output for event in self._iter_events(ev.RunEnded)), None)


class _ErasedHistory(facts.AgentHistory, frozen=True, kw_only=True):
    """An agent's history that takes recorded values in place of erased payloads."""

    answers: RecordedAnswers

    def extract_declared_facts(self, action: Action, payload: Any) -> dict[str, FactValue]:
        if payload is not ERASED_PAYLOAD:
            return super().extract_declared_facts(action, payload)
        self.answers.judged_by_facts = True
        return {name: self.answers.facts.get(name) for name in action.facts}

    def evaluate_conditions(self, intent: ev.Intent, payload: Any) -> dict[str, FactValue]:
        if payload is not ERASED_PAYLOAD:
            return super().evaluate_conditions(intent, payload)
        recorded = {
            compiled.name: self.answers.facts.get(compiled.name, 0)
            for compiled in self.policy.get_conditions(intent.topic)
        }
        return {name: None if value is None else value == 1 for name, value in recorded.items()}

    def hash_shape_and_target(self, action: Action, payload: Any) -> tuple[int, int | None]:
        if payload is not ERASED_PAYLOAD:
            return super().hash_shape_and_target(action, payload)
        decision = self.answers.decision
        if decision is None or not decision.features:
            return 0, None
        # These values are already bins, and binning them again does not change them.
        features = decision.features
        shape = features[SHAPE]
        target = features[TARGET] if features[TARGET_KNOWN] else None
        return shape, target

    def has_file_mark(self, intent: ev.Intent, hashes: Collection[int], mark: str) -> bool:
        try:
            return super().has_file_mark(intent, hashes, mark)
        except KeyWithheld:
            self.answers.lacks_file_marks = True
            return False

    def count_retry(self, intent: ev.Intent, job: FactFields, payload: Any, action: Action) -> int:
        if payload is not ERASED_PAYLOAD:
            return super().count_retry(intent, job, payload, action)
        job.earlier_tries = int(self.answers.facts.get("retry_count") or 0)
        return job.earlier_tries

    def build_subject(
        self, intent: ev.Intent, payload: Any, declared: facts.FactValues, computed: dict[str, FactValue]
    ) -> Subject:
        recorded = self.answers.facts
        for name in computed:
            if name in self.answers.tainted and name in recorded:
                computed[name] = recorded[name]
        base = super().build_subject(intent, payload, declared, computed)
        action, decision = self.policy.get_action(intent.topic), self.answers.decision
        reasons = {} if decision is None else _collect_check_reasons(decision)
        has_redaction_mark = REDACTION_MARK in reasons
        has_findings = action.reads_arguments or action.phrases or has_redaction_mark or base.has_redaction_mark
        if payload is not ERASED_PAYLOAD and not (has_findings and self.answers.use_recorded_findings()):
            return base
        # Only tags that a detector can find in this action's payload are taken as recorded. The others are recomputed.
        derivable: set[str] = set()
        if action.phrases:
            derivable.update(self.policy.output_policy.phrase_classes)
        if action.reads_arguments:
            derivable.update(TAGS)
        recorded_tags = set(self.answers.list_paused_tags())
        if decision is not None:
            recorded_tags.update(decision.risk_tags)
        tags = derivable & recorded_tags

        if payload is not ERASED_PAYLOAD:
            fault = base.fault
        elif PAYLOAD_SCHEMA in reasons:
            fault = reasons[PAYLOAD_SCHEMA].removeprefix(SCHEMA_REASON_PREFIX)
        else:
            fault = None
        risk_tags = tuple(sorted({*merge_tags(action, intent.risk_tags), *tags}))
        self.answers.used_recorded |= action.reads_arguments or bool(tags) or fault is not None or has_redaction_mark
        return msgspec.structs.replace(base, fault=fault, has_redaction_mark=has_redaction_mark, risk_tags=risk_tags)


class _RecordedStateMachine(RunStateMachine):
    """A run whose conditions take the branch that was recorded."""

    answers: RecordedAnswers

    def select_branch(self, step: Step) -> Branch | None:
        return self.answers.find_branch(step)


def _rebuild_review(
    recorded: ev.Result | ev.Quarantined, request: ev.ApprovalRequest | None, breaches: list[str]
) -> Review:
    """Return the review that led to a recorded event. ``request`` is the request to release a held output."""
    # Breaches do not depend on the content, so a recorded breach is not believed unless the replay finds one too.
    is_false_breach = recorded.rule == BREACH and not breaches
    result = Review(
        decision="QUARANTINE" if isinstance(recorded, ev.Quarantined) else recorded.output_safety_decision,
        rule="" if is_false_breach else recorded.rule,
        details=tuple(recorded.redaction_details),
        redacted_details=() if request is None else tuple(request.redaction_details),
        classes=tuple(recorded.classes),
        reason=recorded.reason or "",
        mark_contexts=tuple(recorded.mark_contexts),
    )
    if isinstance(recorded, ev.Result) and recorded.observed_decision is not None:
        observed = Review(
            decision=recorded.observed_decision, rule=recorded.rule, details=tuple(recorded.observed_details)
        )
        result = msgspec.structs.replace(result, observed=observed)
    if breaches:
        held = content_review.hold_if_breached(result, breaches)
        result = msgspec.structs.replace(held, details=result.details, redacted_details=result.redacted_details)
    return result


def _collect_check_reasons(decision: ev.Decision) -> dict[str, str]:
    """Return what the built-in checks of a payload have found, by the name of the check."""
    rules = list(decision.rules)
    if decision.observed is not None:
        rules += decision.observed.rules
    return {rule.id: rule.reason or "" for rule in rules if rule.layer == ACTIONS_LAYER}


def _is_review(event: ev.Event, grant_id: str) -> bool:
    """Return whether an event records the review of this grant's output, or the refusal of its content."""
    if isinstance(event, ev.Refused):
        return event.ref == grant_id and event.code in CONTENT_FAULTS
    return isinstance(event, (ev.Result, ev.Quarantined)) and event.grant_id == grant_id


def _with_key_id(sealed: ev.Sealed | None, key_id: str) -> ev.Sealed | None:
    """Return an envelope from the log with the key id and algorithm that it must have.

    The ciphertext cannot be recomputed, but these two fields can. If the log has other values, the comparison fails.
    """
    algorithm = AES_256_GCM if key_id else NONE
    return None if sealed is None else msgspec.structs.replace(sealed, key_id=key_id, algorithm=algorithm)
