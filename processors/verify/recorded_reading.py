"""Give the gate's step its recorded `Reading`, when a replay cannot make all of that reading again. Pure.

For example, the payload ``{"amount": 45}`` is erased, but its `Decision` has recorded a reading with the amount 45. The
gate judges that reading again, so a decision that does not follow from it is still a mismatch. No more is taken from
the journal than necessary:

    the content is erased, or its key is withheld    the whole reading
    only the agents' master key is withheld          the keyed hashes
    other detectors made the reading                 their findings

What is taken goes through `restrict_reading`, so a value that no content could have given is a mismatch too.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, TypeVar

from msgspec.structs import replace

from sluicegate.policies.rules.conditions import is_condition_name
from sluicegate.policies.rules.facts import LOOKUP_FAILED
from sluicegate.policies.snapshot.compile import Action, CompiledPolicy
from sluicegate.processors.gate import lookups, read, read_outside
from sluicegate.processors.gate.facts import AgentHistory, to_recorded_facts
from sluicegate.processors.gate.read import Content, Unreadable
from sluicegate.processors.gate.state import LOST_ATTEMPT_SUFFIX, GateContext, Lookups
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import KeyWithheld
from sluicegate.schemas.sealing import Keyring, with_key_id

E = TypeVar("E", bound=ev.Event)
CONTENT_FAULTS: Final = ("malformed", "hash_mismatch")
"""The refusal codes for content that could be decrypted but is invalid."""
ERASED_PAYLOAD: Final = object()
"""Stands for a payload that cannot be decrypted. None cannot do this, because `null` is a valid payload."""


class RecordedReading:
    """What the journal events of one input say about a job's content."""

    def __init__(self, events: Sequence[ev.Event]) -> None:
        self._events = events
        readings = (event.reading for event in events if isinstance(event, ev.ReadingEvent | ev.Refused))
        self._reading = next(readings, None) or ev.Reading()
        self.used_recorded = False
        """Whether something was taken as recorded that does not follow from facts."""
        self.has_older_findings = False
        """Whether an earlier version of the detectors ran."""
        self.used_findings = False
        """Whether a finding of that earlier version was taken as recorded."""

    @property
    def call_hash(self) -> str:
        """The recorded hash that identical calls share."""
        return self._reading.call_hash

    def _iter_events(self, cls: type[E]) -> Iterator[E]:
        return (event for event in self._events if isinstance(event, cls))

    def use_recorded_findings(self) -> bool:
        """Return whether the detectors' findings must be taken from the journal, and note it in `used_findings`."""
        self.used_findings |= self.has_older_findings
        return self.has_older_findings

    def open_content(self, ctx: GateContext, intent: ev.Intent, approval: ev.Resolution | None) -> Content | Unreadable:
        """As `read.open_content`. Content without a key counts as valid, unless the journal says that it was not."""
        if (content := read.open_content(ctx, intent, approval)) != read.ERASED:
            return content
        for event in self._events:
            if isinstance(event, ev.Refused) and event.subject == "intent" and event.code in CONTENT_FAULTS:
                self.used_recorded = True
                return Unreadable(event.code, event.message)
            if isinstance(event, ev.Closed) and approval is not None and event.by == "gate" and event.reason:
                self.used_recorded = True
                return Unreadable("malformed", event.reason.removesuffix(LOST_ATTEMPT_SUFFIX))
        reading = self._reading
        has_findings = (
            reading.findings
            or reading.tags
            or reading.effects
            or reading.schema_violation
            or reading.has_redaction_mark
        )
        self.used_recorded |= bool(has_findings or reading.edited or reading.action_hash)
        if approval is not None and (edited := reading.edited) is not None:
            payload = replace(intent.payload, nonce=edited.payload.nonce, content=edited.payload.content)
            intent = replace(intent, payload=payload, job_hash=edited.job_hash)
        return Content(intent, ERASED_PAYLOAD, is_edited=approval is not None)

    def add_answers(self, ctx: GateContext, content: Content, answers: Lookups) -> Content | Unreadable:
        """As `lookups.add_answers`. If the texts cannot be decrypted, the job is treated like an erased one."""
        if (answered := lookups.add_answers(ctx, content, answers)) != read.ERASED:
            return answered
        looked_up = lookups.combine_answers(ctx, content.intent, answers, {})
        return content._replace(payload=ERASED_PAYLOAD, looked_up=looked_up)

    def read_content(self, history: AgentHistory, keys: Keyring, content: Content) -> ev.Reading:
        """As `read.read_content`, with the recorded value of each field that cannot be computed here."""
        action = history.policy.get_action(content.intent.topic)
        recorded = read.restrict_reading(history.policy, content, self._reading)
        if content.payload is ERASED_PAYLOAD:
            self.used_recorded |= action.reads_arguments
            return replace(recorded, facts=_take_numbers_from_answer(action, content, recorded.facts))
        taken: set[str] = set()

        def hash_if_possible(text: str) -> str:
            try:
                return history.hash_text(text)
            except KeyWithheld:
                taken.update(read.KEYED_FIELDS)
                return "0"

        tolerant = replace(history, hash_text=hash_if_possible)
        findings = read.inspect_content(tolerant, content)
        lacks_file_marks = bool(taken)  # the effects depend on files that only a keyed hash can look up
        reading = read.build_reading(tolerant, keys, content, findings)
        has_detected = any(getattr(one, name) for one in (reading, recorded) for name in read.DETECTED_FIELDS)
        if lacks_file_marks or (has_detected and self.use_recorded_findings()):
            self.used_recorded = True
            taken.update(read.DETECTED_FIELDS, ["title"] if action.effects else [])
        return replace(reading, **{name: getattr(recorded, name) for name in taken})

    def read_numbers(self, policy: CompiledPolicy, content: Content) -> list[ev.Fact]:
        """As `read_outside.read_numbers`, or the recorded numbers if the content is erased."""
        if content.payload is not ERASED_PAYLOAD:
            return read_outside.read_numbers(policy, content)
        recorded = read.restrict_reading(policy, content, self._reading)
        numbers = [fact for fact in recorded.facts if not is_condition_name(fact.name)]
        return _take_numbers_from_answer(policy.get_action(content.intent.topic), content, numbers)

    def disclose_subject(self, keys: Keyring, scope: ev.Scope) -> ev.Sealed | None:
        """As `read.disclose_subject`, or the envelope in the decision's offer if the key is missing."""
        if (disclosed := read.disclose_subject(keys, scope)) is not None or scope.subject is None:
            return disclosed
        offered = (one for decision in self._iter_events(ev.Decision) for one in decision.offered_scopes)
        return with_key_id(
            next((one.subject for one in offered if one.digest == scope.digest), None), scope.subject.key_id
        )


def _take_numbers_from_answer(action: Action, content: Content, recorded: list[ev.Fact]) -> list[ev.Fact]:
    """Return the recorded facts with the looked-up numbers of the signed answer, which no erasure removes."""
    if action.lookup is None:
        return recorded
    looked_up = content.looked_up
    has_failed = next((fact.typed_value for fact in recorded if fact.name == LOOKUP_FAILED), None)
    if looked_up is not None:  # only the journal still knows whether the texts were all there
        texts = {name: "" for name, kind in action.lookup.kinds.items() if kind == "text"}
        looked_up = looked_up._replace(
            values={**texts, **looked_up.values}, has_failed=looked_up.has_failed or has_failed is True
        )
    answered = {fact.name: fact for fact in to_recorded_facts(action.lookup.read_facts(looked_up), action)}
    return [answered.get(fact.name, fact) for fact in recorded]
