"""Run a turn again although its payload is erased: recorded facts take the place of the content.

A step reads sealed content only through `Control.read`. Here is a control that has an answer from the journal for each
function that a step reads with. The facts of a decision are in the journal, so the rules are evaluated again on them.
What was made of the payload itself (an edit, a review, a fault of its content) is taken as recorded, and ``taken`` then
says so. A new function that reads content needs an answer in `Recalled.answers`, too. Pure.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final, TypeVar, TypeVarTuple

import msgspec

from sluicegate.policies.documents.definition import Branch, Step, Unclear
from sluicegate.policies.output.review import Review
from sluicegate.policies.rules.actions import Action
from sluicegate.policies.rules.evaluate import FactValue, Judgement, Subject
from sluicegate.policies.snapshot.compile import ACTIONS_LAYER, PAYLOAD_SCHEMA, REDACTION_MARK, SCHEMA_SAID
from sluicegate.policies.workflows.course import Course
from sluicegate.policies.workflows.run import Run
from sluicegate.policies.workflows.steps import Names
from sluicegate.processors.gate import edits, facts, judge, limits, others, permits, titles, trust
from sluicegate.processors.gate.state import LOST_SAID, Counted, GateTurn, Job
from sluicegate.processors.outputs import review, reviewed
from sluicegate.processors.outputs.reviewed import UNREADABLE, Reviewed, held_key, request_id
from sluicegate.processors.outputs.state import BREACH, Attempt, OutputsTurn
from sluicegate.processors.turn.control import Control
from sluicegate.processors.turn.turn import ERASED
from sluicegate.processors.workflows import effects
from sluicegate.processors.workflows import step as runs
from sluicegate.processors.workflows.state import Known, RunTurn
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.sealing import AES_256_GCM, OVERHEAD_BYTES

T = TypeVar("T")
Ts = TypeVarTuple("Ts")
E = TypeVar("E", bound=ev.Event)
CONTENT_FAULTS: Final = ("malformed", "hash_mismatch")
"""The codes of what is wrong with a content that could be opened."""
SHAPE, TARGET_KNOWN, TARGET = 5, 6, 7
"""The places in a decision's ``features`` of the bins that only a payload can give."""
GONE: Final = object()
"""Stands for an erased payload."""
_WAITS: Final = Judgement(
    decision="REQUIRE_APPROVAL",
    rules=(ev.RuleRef(layer="verify", id="unknown", content_hash="", decision="REQUIRE_APPROVAL", reason=""),),
    constraints={},
    missing=(),
    errors=(),
    reason="",
)
"""The judgement of a job that is held until its agent has fewer open requests, if no decision has its facts."""


class Drawn(msgspec.Struct, array_like=True):
    """A recorded draw: the number of its epoch, and whether it was taken."""

    epoch: int
    drawn: bool


class Replayed(Control):
    """The control of one turn that is run again. ``drawn`` returns the draw that the log has for it."""

    def __init__(self, control: Control, drawn: Callable[[], Drawn | None]) -> None:
        vars(self).update(vars(control))
        self.drawn = drawn
        self.recalled: Recalled | None = None

    def read(self, function: Callable[[*Ts], T], *args: *Ts) -> T:
        """As `Control.read`, but with the journal's answer, if there is one."""
        if self.recalled is None:
            return function(*args)
        found: T = self.recalled.answers.get(function, function)(*args)
        return found

    def draw(self, kind: str, name: str, probability: Decimal) -> tuple[int, Decimal, bool]:
        """As `Control.draw`, but as recorded if the epoch's key is not known here."""
        epoch, drawn = self.state.epoch, self.drawn()
        if drawn is None or epoch is None or (drawn.epoch and self.epoch_key(epoch) is not None):
            return super().draw(kind, name, probability)
        return (epoch.number, probability, drawn.drawn) if drawn.epoch == epoch.number else (0, Decimal(1), True)


class Recalled:
    """The answers that the journal events of one input give about its content."""

    def __init__(
        self,
        events: Sequence[ev.Event],
        decision: ev.Decision | None,
        requests: Mapping[str, ev.ApprovalRequest],
        payloads: Mapping[str, ev.Sealed],
        intents: Mapping[str, ev.Intent],
        *,
        unsure: Collection[str] = (),
        truths: Collection[str] = (),
    ) -> None:
        """``decision`` has the facts. ``requests`` are by id, ``payloads`` by job hash, ``intents`` by job id.

        ``unsure`` names computed facts that depend on erased payloads: they are taken from the decision. ``truths`` are
        facts whose recorded 0 or 1 was false or true.
        """
        self._events = events
        self.decision = decision
        self._requests = requests
        self._payloads = payloads
        self._intents = intents
        self.unsure = unsure
        self.truths = truths
        self.facts = {} if decision is None else {fact.name: fact.value for fact in decision.facts}
        self.taken = False
        """Whether something was taken as recorded that does not follow from facts."""
        self.judged = False
        """Whether an erased payload was judged by its facts."""
        self.answers: Final[Mapping[Callable[..., Any], Callable[..., Any]]] = {
            limits.checked_payload: self._checked_payload,
            facts.payload_of: self._payload_of,
            titles.sealed_title: self._sealed_title,
            judge.weigh: self._weigh,
            others.compared_by: self._compared_by,
            permits.has_form: self._has_form,
            edits.applied: self._applied,
            reviewed.review_content: self._review_content,
            review.released: self._released,
            runs.payload_fault: self._payload_fault,
            Course: self._course,
            effects.parts_of: self._parts_of,
            effects.shown: self._shown,
            effects.output_of: self._output_of,
        }

    def _all(self, cls: type[E]) -> Iterator[E]:
        return (event for event in self._events if isinstance(event, cls))

    # --- the gate

    def _checked_payload(self, intent: ev.Intent, control: Control) -> tuple[Any, limits.Fault | None]:
        try:
            return limits.checked_payload(intent, control)
        except KeyErased:
            for event in self._all(ev.Refused):
                if event.subject == "intent" and event.code in CONTENT_FAULTS:
                    self.taken = True
                    return GONE, (event.code, event.message)
            return GONE, None

    def _payload_of(self, turn: GateTurn, intent: ev.Intent) -> Any:
        try:
            return facts.payload_of(turn, intent)
        except KeyErased:
            return GONE

    def _sealed_title(self, turn: GateTurn, intent: ev.Intent, payload: Any) -> ev.Sealed | None:
        """No decision depends on a title, so this does not set ``taken``."""
        try:
            return titles.sealed_title(turn, intent, None if payload is GONE else payload)
        except KeyErased:
            titled = (event for event in self._events if isinstance(event, ev.TITLED_EVENTS))
            return next((_under(event.title, intent.payload.key_id) for event in titled), None)

    def _weigh(self, turn: GateTurn, intent: ev.Intent, job: Job, payload: Any) -> tuple[facts.Computed, Judgement]:
        level = trust.level(turn, intent.topic)
        past = _Past(turn.control.policy, turn.card, turn.at_ms, turn, level, recalled=self)
        computed = facts.facts_of(past, intent, job, payload)
        if self.judged and self.decision is None and judge.no_room(turn, job):
            self.taken = True
            return computed, _WAITS
        return computed, turn.control.policy.judge(computed.subject)

    def _compared_by(
        self, turn: GateTurn, intent: ev.Intent, job: Counted, payload: Any
    ) -> tuple[str | None, list[ev.Share]]:
        if payload is not GONE:
            return others.compared_by(turn, intent, job, payload)
        self.taken = True
        said = next(self._all(ev.Compared), None)
        return (None, []) if said is None else (said.action, said.shares)

    def _has_form(self, payload: Any, permit: permits.Given) -> bool:
        if payload is not GONE and permit.form != permits.ERASED_FORM:
            return permits.has_form(payload, permit)
        self.taken = True
        return self.decision is not None and self.decision.permit_id == permit.request_id

    def _applied(self, turn: GateTurn, intent: ev.Intent, event: ev.Resolution, values: ev.Sealed) -> ev.Intent | str:
        try:
            return edits.applied(turn, intent, event, values)
        except KeyErased:
            self.taken = True
        for closed in self._all(ev.Closed):
            if closed.by == "gate" and closed.reason:
                return closed.reason.removesuffix(LOST_SAID)
        found = next(
            (each.job_hash for each in self._events if isinstance(each, (ev.Decision, ev.Granted, ev.Held))), ""
        )
        empty = msgspec.structs.replace(intent.payload, nonce=b"", content=b"")
        return msgspec.structs.replace(intent, payload=self._payloads.get(found, empty), job_hash=found)

    # --- outputs

    def _review_content(
        self, turn: OutputsTurn, event: ev.Output, attempt: Attempt, broken: list[str]
    ) -> Reviewed | tuple[str, str]:
        """The recorded review. What follows from hashes is computed again."""
        try:
            return reviewed.review_content(turn, event, attempt, broken)
        except KeyErased:
            self.taken = True
        said = next((each for each in self._events if _is_review(each, event.grant_id)), None)
        if isinstance(said, ev.Refused):
            return said.code, said.message
        if not isinstance(said, (ev.Result, ev.Quarantined)):
            return UNREADABLE
        asked = self._requests.get(request_id(event))
        found = Review(
            decision="QUARANTINE" if isinstance(said, ev.Quarantined) else said.output_safety_decision,
            rule=said.rule if said.rule != BREACH or broken else "",
            details=tuple(said.redaction_details),
            redacted_details=() if asked is None else tuple(asked.redaction_details),
            classes=tuple(said.classes),
            reason=said.reason or "",
            mark_contexts=tuple(said.mark_contexts),
        )
        if isinstance(said, ev.Result) and said.observed_decision is not None:
            observed = Review(decision=said.observed_decision, rule=said.rule, details=tuple(said.observed_details))
            found = msgspec.structs.replace(found, observed=observed)
        if broken:
            held = reviewed.held_if_broken(found, broken)
            found = msgspec.structs.replace(held, details=found.details, redacted_details=found.redacted_details)
        if found.decision == "ALLOW":
            return Reviewed(found, event.output, event.output_hash)
        if found.decision == "REDACT" and isinstance(said, ev.Result):
            return Reviewed(found, _under(said.output, event.output.key_id), said.result_hash)
        if asked is None:
            return UNREADABLE
        redacted = asked.payload if reviewed.RELEASE_REDACTED in asked.choices else None
        raw = _under(asked.raw, held_key(event, request_id(event)))
        return Reviewed(found, raw=raw, redacted=redacted, shown=asked.payload)

    def _released(
        self, turn: OutputsTurn, event: ev.Resolution, choice: str | None, raw: ev.Sealed, redacted: ev.Sealed | None
    ) -> review.Released:
        try:
            return review.released(turn, event, choice, raw, redacted)
        except KeyErased:
            found = (each for each in self._all(ev.Result) if each.request_id == event.request_id and each.output)
            said = next(found, None)
            if said is None:
                raise
        self.taken = True
        if choice == review.RELEASE or redacted is None:
            return "ALLOW", _under(said.output, review.released_key(raw)), ""
        stand_in = len(redacted.content) == OVERHEAD_BYTES + len(reviewed.NOTHING_SHOWN)
        return "REDACT", _under(said.output, redacted.key_id) if stand_in else redacted, said.result_hash

    # --- workflows

    def _payload_fault(self, turn: RunTurn, event: ev.Trigger) -> tuple[str, str] | None:
        self.taken = True
        return None if any(self._all(ev.RunStarted)) else runs.payload_fault(turn, event)

    def _course(self, definition: Any, run: Run, names: Names) -> Course:
        course = _Course(definition, run, names)
        course.recalled = self
        return course

    def branch(self, step: Step) -> Branch | None:
        """The branch that a condition took; None if people were asked."""
        self.taken = True
        names = [event.branch for event in self._all(ev.StepChanged) if event.step == step.name and event.branch]
        return next((branch for branch in step.branches if branch.name in names[:1]), None)

    def _parts_of(self, now: Known, step: Step, agent_id: str, job: str, asked: str) -> effects.Parts:
        self.taken = True
        said = self._intents.get(job)
        if said is not None:
            return effects.Parts(said.payload, said.context, said.job_hash, said.confidence)
        reasons = [event.reason or "" for event in self._all(ev.StepChanged) if event.step == asked]
        unmade = (reason.removeprefix(effects.UNMADE) for reason in reasons if reason.startswith(effects.UNMADE))
        raise Unclear(next(unmade, ERASED))

    def _shown(self, now: Known, step: str, agent_id: str, topic: str, request: str) -> tuple[ev.Sealed, str]:
        said = self._requests.get(request)
        return effects.shown(now, step, agent_id, topic, request) if said is None else (said.payload, said.job_hash)

    def _output_of(self, now: Known, last: str) -> ev.Sealed | None:
        self.taken = True
        return next((event.output for event in self._all(ev.RunEnded)), None)


class _Past(facts.Past, frozen=True, kw_only=True):
    """An agent's past where payloads are erased."""

    recalled: Recalled

    def declared(self, action: Action, payload: Any) -> dict[str, FactValue]:
        if payload is not GONE:
            return super().declared(action, payload)
        self.recalled.judged = True
        known, truths = self.recalled.facts, self.recalled.truths
        return {name: known[name] == 1 if name in truths else known.get(name) for name in action.facts}

    def shape_and_target(self, action: Action, payload: Any) -> tuple[int, int | None]:
        if payload is not GONE:
            return super().shape_and_target(action, payload)
        decision = self.recalled.decision
        features = [] if decision is None else decision.features
        # These are bins already. The bin of a bin is the same.
        return (features[SHAPE], features[TARGET] if features[TARGET_KNOWN] else None) if features else (0, None)

    def retry_count(self, intent: ev.Intent, job: Counted, payload: Any, action: Action) -> int:
        if payload is not GONE:
            return super().retry_count(intent, job, payload, action)
        job.tries = int(self.recalled.facts.get("retry_count") or 0)
        return job.tries

    def subject(
        self, intent: ev.Intent, payload: Any, declared: facts.FactValues, computed: dict[str, FactValue]
    ) -> Subject:
        known = self.recalled.facts
        computed.update({name: known[name] for name in computed if name in self.recalled.unsure and name in known})
        found = super().subject(intent, payload, declared, computed)
        decision = self.recalled.decision
        if payload is not GONE:
            return found
        classes = self.policy.output_policy.phrase_classes if self.policy.action(intent.topic).phrases else ()
        tags = set() if decision is None else {tag for tag in decision.risk_tags if tag in classes}
        reasons = {} if decision is None else _reasons_of_checks(decision)
        fault = reasons[PAYLOAD_SCHEMA].removeprefix(SCHEMA_SAID) if PAYLOAD_SCHEMA in reasons else None
        writes_mark, risk_tags = REDACTION_MARK in reasons, tuple(sorted({*found.risk_tags, *tags}))
        self.recalled.taken = self.recalled.taken or bool(tags) or fault is not None or writes_mark
        return msgspec.structs.replace(found, fault=fault, writes_mark=writes_mark, risk_tags=risk_tags)


class _Course(Course):
    """A run whose conditions take the branch that was recorded."""

    recalled: Recalled

    def holding(self, step: Step) -> Branch | None:
        return self.recalled.branch(step)


def _reasons_of_checks(decision: ev.Decision) -> dict[str, str]:
    """What the built-in checks of a payload have found, by the name of the check."""
    rules = [*decision.rules, *([] if decision.observed is None else decision.observed.rules)]
    return {rule.id: rule.reason or "" for rule in rules if rule.layer == ACTIONS_LAYER}


def _is_review(event: ev.Event, grant_id: str) -> bool:
    if isinstance(event, ev.Refused):
        return event.ref == grant_id and event.code == "hash_mismatch"
    return isinstance(event, (ev.Result, ev.Quarantined)) and event.grant_id == grant_id


def _under(sealed: ev.Sealed | None, key_id: str) -> ev.Sealed | None:
    """An envelope of the log, with the key that it must have."""
    return None if sealed is None else msgspec.structs.replace(sealed, key_id=key_id, algorithm=AES_256_GCM)
