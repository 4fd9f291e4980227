"""Compute the facts that depend on an agent's history: first actions, retries, sums and the anomaly score. Pure.

These facts let rules see what a single intent does not show. Suppose that an agent splits a refund into three parts:

    intent   amount_usd   amount_usd_24h
    job-1    40           40
    job-2    40           80
    job-3    40           120              a rule with `amount_usd_24h_above: 100` matches

`collect_facts` computes the facts of an intent and adds the intent to the history. `update_baseline` learns from a
finished job. Both store only what a rule of the active policy uses:

- Sums over time windows and the agent's rate are part of `GateState`, which every intent writes anyway.
- Each topic has a `Profile` entry with the agent's normal behaviour. It is written when a result arrives.
- Each action has a `RetryCounter` entry.
- Each conversation that writes files has a `FileMarks` entry.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache
from typing import Final

import msgspec

from sluicegate.policies.calls.conversation_files import CREATED, WRITTEN, HasMark, list_marks
from sluicegate.policies.output.marks import CONTEXTS_MAX
from sluicegate.policies.parsing.hours import Hours
from sluicegate.policies.rules.actions import Action
from sluicegate.policies.rules.anomaly import Sketch, compute_anomaly_score, compute_bins
from sluicegate.policies.rules.conditions import is_condition_name
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.rules.features import Observation
from sluicegate.policies.rules.windows import COUNT, Slices, Window, get_oldest_slice, parse_window, sum_window
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.subject import (
    Findings,
    assemble_subject,
    compute_window_share,
    compute_window_value,
)
from sluicegate.processors.base.chains import qualify_name
from sluicegate.processors.base.shares import count_share, list_amounts
from sluicegate.processors.gate.state import Counted, GateContext, GateState, Profile, RetryCounter, window_name
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.events import Fact, Intent, Reading, Share
from sluicegate.schemas.tool_definitions import definition_hash

WINDOWS_MAX: Final = 64
"""The most windows that an agent's state keeps apart. Further groups share one sum per window, which can overcount."""
RETRY_WINDOW_MS: Final = 3_600_000
"""After an hour without another try, a retry counts as a new action."""
RATE_WINDOW_MS: Final = 600_000
"""The time span over which an agent's rate is measured."""
PROFILE_RETENTION_MS: Final = 90 * 86_400_000
"""After this time without a result, a topic counts as new for the agent."""
MARKS_RETENTION_MS: Final = 7 * 86_400_000
"""How long an agent may still have a redacted output in its conversation."""
MARKS_ENTRY: Final = "marks"
FILES_RETENTION_MS: Final = 7 * 86_400_000
"""How long after its last write the gate remembers the files that a conversation has written."""
FILE_MARKS_MAX: Final = 4_000
"""How many marks the gate keeps for one conversation. A file has one or two."""
CALL_MARKS_MAX: Final = 200
"""How many marks one decision records."""
TOO_MANY_MARKS: Final = 0
"""Stands for the marks that exceed one of these limits."""
TRIES_QUEUE: Final = "tries"
TOPICS_QUEUE: Final = "topics"
ENTRY_PREFIXES: Final = {"first_time_action": "topic/", "retry_count": "tries/"}
"""How the names of the entries begin from which these facts are computed."""
FactValues = Mapping[str, FactValue]


class RedactionMarks(msgspec.Struct):
    """The contexts of the redaction marks most recently returned to an agent, each with its expiry time."""

    until_ms: dict[int, int]
    forget_at_ms: int


class FileMarks(msgspec.Struct, array_like=True):
    """Hashes of the marks that `policies/calls/conversation_files.py` describes, for one conversation."""

    hashes: list[int]
    forget_at_ms: int


class ReadingHistory(msgspec.Struct, frozen=True):
    """The part of an agent's history that reading a job depends on."""

    policy: CompiledPolicy
    hash_text: Callable[[str], str]
    """Hashes a text as hex digits. The hash has a key, because the journal records the result."""

    def get_mark_contexts(self) -> Collection[int]:
        """Return the contexts of the redaction marks that the agent has received."""
        raise NotImplementedError

    def list_file_marks(self, intent: Intent) -> list[int]:
        """Return the hashes of the marks that a job's conversation has left."""
        raise NotImplementedError

    def hash_mark(self, intent: Intent, mark: str) -> int:
        """Return the keyed hash under which a conversation keeps one mark."""
        conversation = _files_entry_name(intent)
        if mark.startswith(CREATED):  # only this mark allows more, so the others count for every user
            conversation = qualify_name(intent, conversation)
        text = json.dumps([intent.agent_id, conversation, mark])
        return (int(self.hash_text(text)[:12], 16) + 1) * (-1 if mark.startswith(CREATED) else 1)

    def hash_file_marks(self, intent: Intent, effects: Iterable[Effect]) -> list[int]:
        """Return the hashes of the marks that a job leaves for later jobs of its conversation.

        The hash of a mark that counts only after the job has succeeded is negative.
        """
        marks = list_marks(effects)
        return [self.hash_mark(intent, mark) for mark in marks[:CALL_MARKS_MAX]] + [TOO_MANY_MARKS] * (
            len(marks) > CALL_MARKS_MAX
        )

    def build_mark_test(self, intent: Intent) -> HasMark:
        """Return the test for the marks of a job's conversation. With too many marks, every file counts as written."""
        load_hashes = cache(lambda: frozenset(self.list_file_marks(intent)))  # most calls need none

        def has_file_mark(mark: str) -> bool:
            hashes = load_hashes()
            if TOO_MANY_MARKS in hashes and mark.startswith(WRITTEN):
                return True
            return bool(hashes) and self.hash_mark(intent, mark) in hashes

        return has_file_mark


class AgentHistory(ReadingHistory, frozen=True):
    """An agent's history at the time of an input, and the policy whose rules use it."""

    state: GateState
    at_ms: int
    store: GateContext
    is_within: Callable[[str, Hours, int], bool | None]
    """Computes the facts of the policy's `between`; see `Control.is_within`."""

    def get_profile(self, topic: str) -> Profile | None:
        """Return the agent's baseline for a topic; None before its first result and after 90 days without one.

        Only a result counts. Otherwise an agent could end `first_time_action` by asking once, even if it is denied.
        """
        profile = self.store.get(_profile_entry_name(topic), Profile)
        return None if profile is None or profile.forget_at_ms <= self.at_ms else profile

    def get_mark_contexts(self) -> dict[int, int]:
        """Return the unexpired redaction mark contexts, as in `RedactionMarks`."""
        marks = self.store.get(MARKS_ENTRY, RedactionMarks)
        return {} if marks is None else {context: end for context, end in marks.until_ms.items() if end > self.at_ms}

    def _get_file_marks(self, name: str) -> list[int]:
        marks = self.store.get(name, FileMarks)
        return [] if marks is None or marks.forget_at_ms <= self.at_ms else marks.hashes

    def list_file_marks(self, intent: Intent) -> list[int]:
        """Return the hashes of the marks that a job's conversation has left."""
        return self._get_file_marks(_files_entry_name(intent))

    def remember_files(self, intent: Intent, counted: Counted, hashes: Collection[int]) -> None:
        """Add hashes from `hash_file_marks` to the history of a job's conversation, or keep them for the job's end.

        A write that is denied or fails must not make somebody else's file count as the conversation's own.
        """
        if hashes and intent.correlation_id:
            name, created = _files_entry_name(intent), [one for one in hashes if one < 0]
            counted.created_files = (name, created) if created else None
            self.add_file_marks(name, [one for one in hashes if one >= 0])

    def add_file_marks(self, name: str, hashes: Collection[int]) -> None:
        """Add hashes to the `FileMarks` entry with this name."""
        merged = [*dict.fromkeys([*self._get_file_marks(name), *hashes])]
        if len(merged) > FILE_MARKS_MAX:
            merged = [*merged[: FILE_MARKS_MAX - 1], TOO_MANY_MARKS]
        entry = FileMarks(merged, self.at_ms + FILES_RETENTION_MS)
        self.store.put_expiring(name, entry, queue="files", new=self.store.get(name, FileMarks) is None)

    def count_retry(self, counted: Counted, retry_key: str) -> int:
        """Count this try, and return how many tries of the same action came before it.

        The count starts again after a success, and after an hour without a try. Each action has its own entry, because
        an agent could flood a table of limited size to evict its earlier tries.
        """
        if not counted.retry_key:
            counted.retry_key = retry_key
        name = _tries_entry_name(counted.retry_key)
        tries = self.store.get(name, RetryCounter)
        count = tries.count if tries is not None and tries.forget_at_ms > self.at_ms else 0
        if counted.earlier_tries >= 0:  # the job is being judged again, and was counted the first time
            return max(counted.earlier_tries, count - 1)
        counted.earlier_tries = count
        self.store.put_expiring(
            name, RetryCounter(count + 1, self.at_ms + RETRY_WINDOW_MS), queue=TRIES_QUEUE, new=tries is None
        )
        return count


class ComputedFacts(msgspec.Struct, frozen=True):
    """The subject that the policy judges, and the facts as the decision records them."""

    subject: Subject
    facts: list[Fact]
    features: list[int]
    level: int | None
    """The agent's level, if the policy has levels."""


def get_read_facts(policy: CompiledPolicy, topic: str, reading: Reading) -> dict[str, FactValue]:
    """Return the declared facts and the conditions of a job topic, with their values in a reading."""
    values = {fact.name: fact.typed_value for fact in reading.facts}
    facts: dict[str, FactValue] = {name: values.get(name) for name in policy.get_action(topic).fact_names}
    for condition in policy.get_conditions(topic):
        value = values.get(condition.name, False)  # a reading leaves out the conditions that are false
        facts[condition.name] = None if value is None else value == 1
    return facts


def collect_facts(
    history: AgentHistory,
    intent: Intent,
    counted: Counted,
    reading: Reading,
    level: int | None,
    supplied: Sequence[Fact],
) -> ComputedFacts:
    """Compute the facts of an intent and add it to the agent's history. A job that is judged again counts once.

    ``level`` is the agent's autonomy level, or None for its initial one. ``supplied`` are the facts that came from
    outside the gate, such as the desk's sums over all agents.
    """
    policy = history.policy
    action = policy.get_action(intent.topic)
    declared = get_read_facts(policy, intent.topic, reading)
    computed: dict[str, FactValue] = {}
    sources = {fact.name: fact.source for fact in supplied}
    used_facts = policy.used_facts
    if "first_time_action" in used_facts or "anomaly_score" in used_facts:
        profile = history.get_profile(intent.topic)
        computed["first_time_action"] = profile is None
        if "anomaly_score" in used_facts:
            of_payload = {name: declared[name] for name in action.facts}  # agents can read the score's features
            computed["anomaly_score"], sources["anomaly_score"] = _score_anomaly(
                history, intent, counted, reading, of_payload, profile
            )
    if "retry_count" in used_facts:
        computed["retry_count"] = history.count_retry(counted, reading.retry_key) if reading.retry_key else None
    if policy.windows:
        computed.update(_update_windows(history, counted, action, declared))
    computed.update({fact.name: fact.typed_value for fact in supplied})
    for name, hours in policy.between.items():
        if name in used_facts:
            computed[name] = history.is_within(name, hours, history.at_ms)
    subject = assemble_subject(
        policy,
        Findings(declared, tuple(reading.tags), reading.schema_violation, outbound=tuple(reading.findings)),
        topic=intent.topic,
        agent_id=intent.agent_id,
        risk_tags=intent.risk_tags,
        confidence=intent.confidence,
        level=level,
        computed=computed,
    )
    definition = action.tool_definition
    has_tool_changed = definition is not None and intent.tool_hash not in (None, definition_hash(definition))
    changed_tool = intent.tool_hash if has_tool_changed else None
    subject = msgspec.structs.replace(
        subject, has_redaction_mark=reading.has_redaction_mark, changed_tool=changed_tool, is_unread=reading.is_unread
    )
    recorded = to_recorded_facts(subject.facts, action, dict.fromkeys(computed, "computed") | sources)
    return ComputedFacts(subject, recorded, counted.features, level)


def update_baseline(history: AgentHistory, topic: str, counted: Counted, *, clean: bool, succeeded: bool) -> None:
    """Update the history with a finished job: its topic is no longer new, and a clean output counts as normal."""
    if succeeded and counted.created_files is not None:
        history.add_file_marks(*counted.created_files)
    if succeeded and clean and counted.retry_key:
        tries = history.store.get(_tries_entry_name(counted.retry_key), RetryCounter)
        if tries is not None:
            tries.count = 0
            history.store.put_expiring(_tries_entry_name(counted.retry_key), tries, queue=TRIES_QUEUE, new=False)
    used_facts = history.policy.used_facts
    if not ("first_time_action" in used_facts or "anomaly_score" in used_facts):
        return
    stored = history.store.get(_profile_entry_name(topic), Profile)
    profile = history.get_profile(topic) or Profile()
    if counted.features and clean:
        sketch = Sketch(profile.sketch) if profile.sketch else Sketch()
        sketch.add_event(counted.features)
        profile.sketch = sketch.to_bytes()
    profile.forget_at_ms = history.at_ms + PROFILE_RETENTION_MS
    history.store.put_expiring(_profile_entry_name(topic), profile, queue=TOPICS_QUEUE, new=stored is None)


def remember_marks(history: AgentHistory, contexts: Iterable[int]) -> None:
    """Remember the redaction marks of a result, so that the agent does not write them back."""
    until_ms = history.at_ms + MARKS_RETENTION_MS
    if new_marks := dict.fromkeys(contexts, until_ms):
        # Marks that review inserted have positive contexts and are evicted last, so that an output full of
        # look-alike text cannot push them out.
        remembered = (history.get_mark_contexts() | new_marks).items()
        latest = sorted(remembered, key=lambda pair: (pair[0] > 0, pair[1], pair[0]))[-2 * CONTEXTS_MAX :]
        is_new = history.store.get(MARKS_ENTRY, RedactionMarks) is None
        history.store.put_expiring(MARKS_ENTRY, RedactionMarks(dict(latest), until_ms), queue=MARKS_ENTRY, new=is_new)


def get_history(ctx: GateContext) -> AgentHistory:
    """Return the history of the current agent."""
    control = ctx.control
    return AgentHistory(control.policy, control.keyed_hash, ctx.state, ctx.state.at_ms, ctx, control.is_within)


def _files_entry_name(intent: Intent) -> str:
    return f"files/{intent.conversation_id or intent.correlation_id}"


def _profile_entry_name(topic: str) -> str:
    return ENTRY_PREFIXES["first_time_action"] + topic


def _tries_entry_name(key: str) -> str:
    return ENTRY_PREFIXES["retry_count"] + key


def _score_anomaly(
    history: AgentHistory,
    intent: Intent,
    counted: Counted,
    reading: Reading,
    facts: Mapping[str, FactValue],
    profile: Profile | None,
) -> tuple[float, str]:
    """Return how unusual an intent is, and the source of that score. A job's features are computed only once."""
    policy = history.policy
    agent_sketch = Sketch(profile.sketch) if profile is not None and profile.sketch else None
    if not counted.features:
        observation = Observation(
            at_ms=history.at_ms,
            recent_count=_count_recent(history.state, history.at_ms),
            amount_usd=_to_float(facts.get("amount_usd")),
            affected_users=_to_float(facts.get("affected_users")),
            payload_bytes=len(intent.payload.content),
            shape=reading.shape_bin or 0,
            target=reading.target_bin,
        )
        counted.features = list(compute_bins(agent_sketch, observation))
    anomaly = compute_anomaly_score(agent_sketch, policy.get_baseline(intent.topic), counted.features)
    return anomaly.value, anomaly.source


def _count_recent(state: GateState, at_ms: int) -> int:
    """Count this intent, and estimate how many the agent has sent in the last 10 minutes.

    The state has only two counters, for the current and the previous fixed span of 10 minutes. The previous span counts
    in proportion to how much of it lies within the last 10 minutes.
    """
    span = at_ms // RATE_WINDOW_MS
    if span != state.rate_window:
        state.rate_previous_count = state.rate_current_count if span == state.rate_window + 1 else 0
        state.rate_window, state.rate_current_count = span, 0
    state.rate_current_count += 1
    overlap_ms = RATE_WINDOW_MS - at_ms % RATE_WINDOW_MS
    return state.rate_current_count + state.rate_previous_count * overlap_ms // RATE_WINDOW_MS


def _update_windows(
    history: AgentHistory, counted: Counted, action: Action, facts: Mapping[str, FactValue]
) -> dict[str, FactValue]:
    """Add this intent to the agent's time windows and return their sums. An unknown amount gives an unknown sum."""
    at_ms = history.at_ms
    windows = [window for window in history.policy.windows if window.over == "agent"]
    stored: dict[str, Slices] = history.state.windows
    _prune_windows(history.state, windows, at_ms)
    sums: dict[str, FactValue] = {}
    for window in windows:
        if window.fact != COUNT and window.fact not in facts:
            continue
        share = compute_window_share(window.fact, facts)
        if share is None:
            sums[window.name] = None
            continue
        group = action.window_groups.get(window.fact, "")
        if f"{group}/{window.name}" not in stored and len(stored) >= WINDOWS_MAX:
            group = "*"
        slices = _count_own_share(history, counted, window, Share(window=window.name, group=group, amount=share))
        sums[window.name] = compute_window_value(window.fact, facts, sum_window(slices, window, at_ms))
    return sums


def _count_own_share(history: AgentHistory, counted: Counted, window: Window, share: Share) -> Slices:
    name, stored = window_name(share), history.state.windows
    slices, own = count_share(stored.get(name, {}), window, history.at_ms, share, counted.own_shares.values())
    stored[name], counted.own_shares[name] = slices, own
    return slices


def renew_amounts(history: AgentHistory, counted: Counted) -> None:
    """Let the amounts of a job that has waited stay in its agent's sums for a whole window from now."""
    for share, window in list_amounts(counted.own_shares.values()):
        if window in history.policy.windows:
            _count_own_share(history, counted, window, share)


def _prune_windows(state: GateState, windows: Iterable[Window], at_ms: int) -> None:
    """Delete windows that no rule uses any more, and those whose whole content is too old."""
    by_name = {window.name: window for window in windows}
    for name in list(state.windows):
        window = by_name.get(name.rpartition("/")[2])
        if window is None or max(state.windows[name]) < get_oldest_slice(window, at_ms):
            del state.windows[name]


def _to_float(value: FactValue) -> float | None:
    return None if value is None or isinstance(value, bool) else float(value)


def to_recorded_facts(facts: FactValues, action: Action, sources: Mapping[str, str] | None = None) -> list[Fact]:
    """Return facts as the journal records them. ``sources`` names the computed facts that a rule uses."""
    recorded = []
    for name, value in facts.items():
        if sources and name in sources:
            source = sources[name]
        elif name in action.facts:
            source = "payload"
        elif action.lookup is not None and action.is_looked_up(name) and parse_window(name) is None:
            if is_condition_name(name) and value is False:
                continue
            source = action.lookup.source
        elif name == "confidence":
            source = "claimed"
        elif is_condition_name(name) and value is not False:
            source = "condition"
        else:
            continue
        number = None if value is None else float(value)
        recorded.append(Fact(name=name, value=number, source=source, is_boolean=isinstance(value, bool)))
    return recorded
