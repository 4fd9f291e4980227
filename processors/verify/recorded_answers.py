"""Answer the questions of output review and workflows from the log, when content cannot be read again. Pure.

For example, an output was redacted and later erased. The replay takes the findings from the recorded `Result`, and
still recomputes the key ids, the hashes and all that follows from the findings.

A step reads encrypted content only through `Control.read_sealed`, and `ReplayControl` redirects each such call to its
entry in `RecordedAnswers.substitutes`. The gate needs no answers here, because its journal has all that it has read
(`recorded_reading.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from sluicegate.policies.documents.definition import Branch, ExpressionError, Step
from sluicegate.policies.output.review import Review
from sluicegate.policies.workflows.run import Run
from sluicegate.policies.workflows.state_machine import RunStateMachine
from sluicegate.policies.workflows.steps import NameResolver
from sluicegate.processors.base.context import ERASED_REASON, PAYLOAD_ERASED
from sluicegate.processors.gate import lookups, read, read_outside
from sluicegate.processors.outputs import content_review, review
from sluicegate.processors.outputs.content_review import (
    UNREADABLE,
    ReviewedOutput,
    get_quarantine_key_id,
    get_release_key_id,
    request_id,
)
from sluicegate.processors.outputs.state import BREACH, Attempt, OutputsContext
from sluicegate.processors.verify.recorded_reading import CONTENT_FAULTS, RecordedReading
from sluicegate.processors.workflows import effects, returns
from sluicegate.processors.workflows import step as runs
from sluicegate.processors.workflows.state import LoadedRun, RunContext
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.payload import NONE, SALT_BYTES
from sluicegate.schemas.sealing import OVERHEAD_BYTES, with_key_id


class RecordedAnswers(RecordedReading):
    """The answers that the journal events of one input give about its content.

    Args:
        events: The journal events of the input.
        requests: Approval requests, by their id.
        intents: The intents of workflows, by job id and the time of their step in ms.
        run_outputs: What runs have sent to output review, by run id and the time of their step in ms.
    """

    def __init__(
        self,
        events: Sequence[ev.Event],
        requests: Mapping[str, ev.ApprovalRequest],
        intents: Mapping[tuple[str, int], ev.Intent],
        run_outputs: Mapping[tuple[str, int], ev.RunOutput],
    ) -> None:
        super().__init__(events)
        self._requests = requests
        self._intents = intents
        self._run_outputs = run_outputs
        self.is_output_removed = False
        """Whether the archive has removed a raw output of the job."""
        self.substitutes: Final[Mapping[Callable[..., Any], Callable[..., Any]]] = {
            read.open_content: self.open_content,
            lookups.add_answers: self.add_answers,
            read.read_content: self.read_content,
            read_outside.read_numbers: self.read_numbers,
            read.disclose_subject: self.disclose_subject,
            content_review.review_content: self._review_content,
            review.release_output: self._release,
            runs.check_trigger_payload: self._find_payload_fault,
            RunStateMachine: self._make_state_machine,
            effects.build_intent_parts: self._build_parts,
            effects.seal_request_payload: self._get_shown_payload,
            effects.list_unlocked: self._list_unlocked,
            returns.seal_result: self._get_result,
            returns.seal_output: self._get_output,
        }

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
            released = event.output if is_same_envelope else with_key_id(getattr(recorded, "output", None), key_id)
            return ReviewedOutput(result, released, event.output_hash)
        if result.decision == "REDACT" and isinstance(recorded, ev.Result):
            return ReviewedOutput(result, with_key_id(recorded.output, key_id), recorded.result_hash)
        if request is None:
            return UNREADABLE
        redacted = request.payload if content_review.RELEASE_REDACTED in request.choices else None
        raw = with_key_id(request.raw, get_quarantine_key_id(event, request_id(event)))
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
            return "ALLOW", with_key_id(recorded.output, get_release_key_id(raw)), ""
        overhead_bytes = SALT_BYTES if redacted.algorithm == NONE else OVERHEAD_BYTES
        is_placeholder = len(redacted.content) == overhead_bytes + len(content_review.EMPTY_PREVIEW)
        if is_placeholder:
            return "REDACT", with_key_id(recorded.output, redacted.key_id), recorded.result_hash
        return "REDACT", redacted, recorded.result_hash

    # --- workflows

    def _find_payload_fault(self, ctx: RunContext, payload: ev.Sealed) -> tuple[str, str] | None:
        self.used_recorded = True
        refusal = next(self._iter_events(ev.Refused), None)
        if refusal is None or refusal.code not in (*CONTENT_FAULTS, PAYLOAD_ERASED):
            return None
        if runs.check_trigger_payload(ctx, payload) is None:  # The payload is readable and valid after all.
            return None
        return refusal.code, refusal.message

    def _make_state_machine(self, definition: Any, run: Run, names: NameResolver) -> RunStateMachine:
        machine = _RecordedStateMachine(definition, run, names)
        machine.answers = self
        return machine

    def find_branch(self, step: Step) -> Branch | None:
        """Return the branch that a condition took; None if it was unclear."""
        self.used_recorded = True
        for event in self._iter_events(ev.StepChanged):
            if event.step == step.name and event.branch and not event.is_unclear:
                return next((branch for branch in step.branches if branch.name == event.branch), None)
        return None

    def _build_parts(
        self, now: LoadedRun, step: Step, agent_id: str, job_id: str, step_name: str
    ) -> effects.IntentParts:
        self.used_recorded = True
        recorded = self._intents.get((job_id, now.ctx.at_ms))
        if recorded is not None:
            return effects.IntentParts(
                recorded.payload, recorded.context, recorded.job_hash, recorded.confidence, recorded.session
            )
        # The log has no intent, so building it failed. Fail with the recorded error, if there is one.
        for event in self._iter_events(ev.StepChanged):
            reason = event.reason or ""
            if event.step == step_name and reason.startswith(effects.INPUT_ERROR_PREFIX):
                raise ExpressionError(reason.removeprefix(effects.INPUT_ERROR_PREFIX))
        raise ExpressionError(ERASED_REASON)

    def _list_unlocked(self, now: LoadedRun, step: Step, ask: ev.Ask, carrier_id: str) -> list[ev.UnlockedAction]:
        """Return the recorded people of the unlocked actions, because they can depend on erased values."""
        intent = self._intents.get((carrier_id, now.ctx.at_ms))
        recorded = self._requests.get(carrier_id) if intent is None else intent.ask
        self.used_recorded = True
        if recorded is None:
            return effects.list_unlocked(now, step, ask, carrier_id)
        # `add_owed_approvals` adds entries about the job itself, and needs no content for them.
        return [one for one in recorded.unlocks if now.run.steps[one.step].phase == "waiting"]

    def _get_shown_payload(
        self, now: LoadedRun, step: str, agent_id: str, topic: str, request: str
    ) -> tuple[ev.Sealed, str]:
        recorded = self._requests.get(request)
        if recorded is None:
            return effects.seal_request_payload(now, step, agent_id, topic, request)
        return recorded.payload, recorded.job_hash

    def _get_result(self, now: LoadedRun, last: str) -> returns.SealedOutput | None:
        recorded = self._find_run_output(now.ctx)
        return recorded if recorded is not None and recorded.is_result else None

    def _get_output(self, ctx: RunContext, payload: ev.Sealed, value: Any) -> returns.SealedOutput:
        return self._find_run_output(ctx) or returns.seal_output(ctx, payload, value)

    def _find_run_output(self, ctx: RunContext) -> returns.SealedOutput | None:
        self.used_recorded = True
        if (sent := self._run_outputs.get((ctx.key, ctx.at_ms))) is None:
            return None
        return returns.SealedOutput(sent.output, sent.output_hash, sent.output_size_bytes, sent.reviewed_as is not None)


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


def _is_review(event: ev.Event, grant_id: str) -> bool:
    """Return whether an event records the review of this grant's output, or the refusal of its content."""
    if isinstance(event, ev.Refused):
        return event.ref == grant_id and event.code in CONTENT_FAULTS
    return isinstance(event, (ev.Result, ev.Quarantined)) and event.grant_id == grant_id
