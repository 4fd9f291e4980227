"""Compute facts from an agent's history: first actions, retries, sums over time windows, the anomaly score. Pure.

The gate remembers only what a rule of the active snapshot uses:

- The agent's card holds the windows and the rate, which count at once. It is written with every intent anyway.
- An entry per topic holds what is normal, learned from finished jobs. It is written when a result comes.

`Memory` is where entries are kept: the gate's state, or a replay under another snapshot (`policy impact`).
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any, Final, Protocol, TypeVar

import msgspec

from sluicegate.policies.output.marks import CONTEXTS_MAX, has_mark
from sluicegate.policies.rules.actions import Action
from sluicegate.policies.rules.anomaly import Sketch, bins_of, score
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.rules.features import Observation, shape_of, target_of
from sluicegate.policies.rules.windows import COUNT, Slices, Window, add, oldest_of, sum_of
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.subject import declared_facts, in_window, own_share, subject_of
from sluicegate.processors.gate.others import facts_of_others
from sluicegate.processors.gate.state import Counted, GateCard, GateTurn, Profile, Tries
from sluicegate.schemas.events import Fact, Intent
from sluicegate.schemas.files.tool_definitions import definition_hash
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.paths import MISSING, read_path

WINDOWS_MAX: Final = 64
"""How many windows an agent's card holds. Further ones of the same length share one, so they may count too much."""
RETRY_MS: Final = 3_600_000
"""After an hour without another try, a retry counts as a new action."""
RATE_MS: Final = 600_000
"""The time span over which an agent's rate is measured."""
PROFILE_REMEMBERED_MS: Final = 90 * 86_400_000
"""After this time without a result, a topic counts as new for the agent."""
MARKS_REMEMBERED_MS: Final = 7 * 86_400_000
"""How long an agent may still have a redacted output in its conversation."""
MARKS: Final = "marks"
TRIES: Final = "tries"
TOPICS: Final = "topics"
S = TypeVar("S", bound=msgspec.Struct)
FactValues = Mapping[str, FactValue]


class Memory(Protocol):
    """Keeps entries between an agent's inputs."""

    def get(self, name: str, cls: type[S]) -> S | None:
        """The entry of this name, even an expired one, or None."""

    def keep(self, name: str, entry: msgspec.Struct, *, queue: str, new: bool) -> None:
        """Write an entry that is deleted after its ``forget_at_ms``."""


class Marks(msgspec.Struct):
    """The contexts of the redaction marks that an agent was given last, each with the time when it is forgotten."""

    until_ms: dict[int, int]
    forget_at_ms: int


class Past(msgspec.Struct, frozen=True):
    """An agent's history at the time of an input, and the policy whose rules use it."""

    policy: CompiledPolicy
    card: GateCard
    at_ms: int
    memory: Memory
    level: int | None = None
    """The agent's level; None for its initial one."""

    def profile(self, topic: str) -> Profile | None:
        """What is normal for the agent on a topic; None before its first result and after 90 days without one."""
        found = self.memory.get(_profile_name(topic), Profile)
        return None if found is None or found.forget_at_ms <= self.at_ms else found

    def mark_contexts(self) -> dict[int, int]:
        """The contexts that are still remembered, as in `Marks`."""
        marks = self.memory.get(MARKS, Marks)
        return {} if marks is None else {context: end for context, end in marks.until_ms.items() if end > self.at_ms}

    # Only these methods read the payload. `verify` overrides them for an erased one.

    def declared(self, action: Action, payload: Any) -> dict[str, FactValue]:
        """The facts that the topic declares."""
        return declared_facts(action, payload)

    def shape_and_target(self, action: Action, payload: Any) -> tuple[int, int | None]:
        """Hashes of the payload's shape and of its target, if the topic names one."""
        target = MISSING if action.target is None else read_path(payload, action.target)
        return shape_of(payload), None if target is MISSING else target_of(target)

    def retry_count(self, intent: Intent, job: Counted, payload: Any, action: Action) -> int:
        """How often the same action was tried since its last success, each try within an hour of the one before.

        Each action has its own entry, because an agent could flood a table of limited size until it forgets.
        """
        if not job.retry_key:
            job.retry_key = action.identity(intent.topic, payload)
        name = _tries_name(job.retry_key)
        known = self.memory.get(name, Tries)
        count = known.count if known is not None and known.forget_at_ms > self.at_ms else 0
        if job.tries >= 0:  # judged again: it counts once and keeps its number
            return max(job.tries, count - 1)
        job.tries = count
        self.memory.keep(name, Tries(count + 1, self.at_ms + RETRY_MS), queue=TRIES, new=known is None)
        return count

    def subject(self, intent: Intent, payload: Any, declared: FactValues, computed: dict[str, FactValue]) -> Subject:
        """What policy judges: topic, tags, facts and level."""
        subject = subject_of(
            self.policy,
            topic=intent.topic,
            agent_id=intent.agent_id,
            risk_tags=intent.risk_tags,
            payload=payload,
            confidence=intent.confidence,
            level=self.level,
            declared=declared,
            computed=computed,
        )
        action = self.policy.action(intent.topic)
        # A workflow passes on what its author chose, and has no model that could edit around a mark.
        may_write = not action.only_reads and not intent.agent_id.startswith(WORKFLOW)
        writes_mark = may_write and has_mark(payload, self.mark_contexts)
        recorded, current = action.tool_definition, intent.tool_hash
        has_changed = recorded is not None and current not in (None, definition_hash(recorded))
        return msgspec.structs.replace(subject, writes_mark=writes_mark, changed_tool=current if has_changed else None)


class Computed(msgspec.Struct, frozen=True):
    """What policy judges, and the facts as the decision records them."""

    subject: Subject
    facts: list[Fact]
    features: list[int]
    level: int | None
    """The agent's level, if the policy has levels."""


def facts_of(past: Past, intent: Intent, job: Counted, payload: Any) -> Computed:
    """Compute the facts of an intent and remember it. A job that is judged again counts once."""
    policy = past.policy
    action = policy.action(intent.topic)
    declared = past.declared(action, payload)
    computed: dict[str, FactValue] = {}
    sources: dict[str, str] = {}
    asked = policy.facts_asked
    if "first_time_action" in asked or "anomaly_score" in asked:
        profile = past.profile(intent.topic)
        computed["first_time_action"] = profile is None
        if "anomaly_score" in asked:
            computed["anomaly_score"], sources["anomaly_score"] = _anomaly(
                past, intent, job, payload, declared, profile
            )
    if "retry_count" in asked:
        computed["retry_count"] = past.retry_count(intent, job, payload, action)
    if policy.windows:
        computed.update(_windows(past, job, action, declared))
    of_others, told = facts_of_others(policy, intent.topic, job, declared)
    computed.update(of_others)
    sources.update(told)
    computed.update({name: hours.hold(past.at_ms) for name, hours in policy.between.items() if name in asked})
    subject = past.subject(intent, payload, declared, computed)
    return Computed(subject, _recorded(subject.facts, action, computed, sources), job.features, past.level)


def learn(past: Past, topic: str, job: Counted, *, clean: bool, succeeded: bool) -> None:
    """Learn from a finished job: its topic is no longer new, and a clean output counts as normal behaviour."""
    if succeeded and clean and job.retry_key:
        tries = past.memory.get(_tries_name(job.retry_key), Tries)
        if tries is not None:
            tries.count = 0
            past.memory.keep(_tries_name(job.retry_key), tries, queue=TRIES, new=False)
    asked = past.policy.facts_asked
    if not ("first_time_action" in asked or "anomaly_score" in asked):
        return
    known = past.memory.get(_profile_name(topic), Profile)
    profile = past.profile(topic) or Profile()
    if job.features and clean:
        sketch = Sketch(profile.sketch) if profile.sketch else Sketch()
        sketch.learn(job.features)
        profile.sketch = sketch.to_bytes()
    profile.forget_at_ms = past.at_ms + PROFILE_REMEMBERED_MS
    past.memory.keep(_profile_name(topic), profile, queue=TOPICS, new=known is None)


def remember_marks(past: Past, contexts: Iterable[int]) -> None:
    """Remember the redaction marks of a result, so that the agent does not write them back."""
    until_ms = past.at_ms + MARKS_REMEMBERED_MS
    if given := dict.fromkeys(contexts, until_ms):
        # Our own marks stay longest: an output full of the same letters must not push them out.
        remembered = (past.mark_contexts() | given).items()
        latest = sorted(remembered, key=lambda pair: (pair[0] > 0, pair[1], pair[0]))[-2 * CONTEXTS_MAX :]
        is_new = past.memory.get(MARKS, Marks) is None
        past.memory.keep(MARKS, Marks(dict(latest), until_ms), queue=MARKS, new=is_new)


def payload_of(turn: GateTurn, intent: Intent) -> Any:
    """The payload of an intent that was checked when it came. Raises KeyErased."""
    return json.loads(turn.control.keys.open(intent.payload)[0])


def past_of(turn: GateTurn, level: int | None = None) -> Past:
    """The history of the agent of this turn."""
    return Past(turn.control.policy, turn.card, turn.at_ms, turn, level)


def _profile_name(topic: str) -> str:
    return f"topic/{topic}"


def _tries_name(key: str) -> str:
    return f"tries/{key}"


def _anomaly(
    past: Past, intent: Intent, job: Counted, payload: Any, facts: Mapping[str, FactValue], profile: Profile | None
) -> tuple[float, str]:
    policy = past.policy
    own = Sketch(profile.sketch) if profile is not None and profile.sketch else None
    if not job.features:
        action = policy.action(intent.topic)
        shape, target = past.shape_and_target(action, payload)
        observation = Observation(
            at_ms=past.at_ms,
            recent_count=_recent(past.card, past.at_ms),
            amount_usd=_number(facts.get("amount_usd")),
            affected_users=_number(facts.get("affected_users")),
            payload_bytes=len(intent.payload.content),
            shape=shape,
            target=target,
        )
        job.features = list(bins_of(own, observation))
    found = score(own, policy.baseline(intent.topic), job.features)
    return found.value, found.source


def _recent(card: GateCard, at_ms: int) -> int:
    """Count this intent and estimate how many the agent sent in the last 10 minutes, from two counted spans."""
    span = at_ms // RATE_MS
    if span != card.rate_span:
        card.rate_before = card.rate_now if span == card.rate_span + 1 else 0
        card.rate_span, card.rate_now = span, 0
    card.rate_now += 1
    return card.rate_now + card.rate_before * (RATE_MS - at_ms % RATE_MS) // RATE_MS


def _windows(past: Past, job: Counted, action: Action, facts: Mapping[str, FactValue]) -> dict[str, FactValue]:
    """The sums over all time windows, including this intent. If its own amount is unknown, so is the sum.

    A job that is judged again counts once in a window, and once more if the window has moved past it.
    """
    at_ms, windows = past.at_ms, [window for window in past.policy.windows if window.over == "agent"]
    kept: dict[str, Slices] = past.card.windows
    _forget_windows(past.card, windows, at_ms)
    found: dict[str, FactValue] = {}
    for window in windows:
        if window.fact != COUNT and window.fact not in facts:
            continue
        share = own_share(window.fact, facts)
        if share is None:
            found[window.name] = None
            continue
        name = f"{action.groups.get(window.fact, '')}/{window.name}"
        if name not in kept and len(kept) >= WINDOWS_MAX:
            name = f"*/{window.name}"
        slices = kept.get(name, {})
        if job.windowed.get(window.name, -1) < oldest_of(window, at_ms):
            slices = kept[name] = add(slices, window, at_ms, share)
            job.windowed[window.name] = at_ms // window.slice_ms
        found[window.name] = in_window(window.fact, facts, sum_of(slices, window, at_ms))
    return found


def _forget_windows(card: GateCard, windows: Iterable[Window], at_ms: int) -> None:
    """Delete windows that no rule uses any more, and those whose whole content is too old."""
    asked = {window.name: window for window in windows}
    for name in list(card.windows):
        window = asked.get(name.rpartition("/")[2])
        if window is None or max(card.windows[name]) < oldest_of(window, at_ms):
            del card.windows[name]


def _number(value: FactValue) -> float | None:
    return None if value is None or isinstance(value, bool) else float(value)


def _recorded(
    facts: Mapping[str, FactValue], action: Action, computed: Mapping[str, FactValue], sources: Mapping[str, str]
) -> list[Fact]:
    """The facts as the decision records them. Computed ones are recorded only if a rule uses them."""
    found = []
    for name, value in facts.items():
        if name in computed:
            source = sources.get(name, "computed")
        elif name in action.facts:
            source = "payload"
        elif name == "confidence":
            source = "claimed"
        else:
            continue
        found.append(Fact(name=name, value=None if value is None else float(value), source=source))
    return found
