"""Applies a new policy to past intents from the log or a file, with the facts that the gate would have had. Pure.

Each agent's events are processed in order. The first decision of each job is made again. Results are learned at the
same points as in the gate, so time windows, retries, first-time actions and the anomaly score are the same as online.
Intents that are missing or cannot be decrypted are skipped and counted.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, Final, TypeVar

import msgspec
import rfc8785

from sluicegate.policies.authoring.recorded import RecordedIntent
from sluicegate.policies.rules.evaluate import Judgement
from sluicegate.policies.rules.facts import DONE_BEFORE
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.gate.facts import Past, facts_of, learn, remember_marks
from sluicegate.processors.gate.judge import with_ask
from sluicegate.processors.gate.state import Counted, GateCard
from sluicegate.processors.gate.step import CLEAN
from sluicegate.processors.reports.impact import BreakGlass, Ending, Judged, Report, Said, names_of, report_of
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadPayload, KeyErased, SealingError
from sluicegate.schemas.events import (
    Cause,
    Closed,
    Command,
    Compared,
    Decision,
    Fact,
    Held,
    IncidentRecorded,
    Intent,
    LevelChanged,
    Resolution,
    Result,
)
from sluicegate.schemas.payload import SALT_BYTES, parse_strict, seal
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.streams.contract.engine import Record

NEEDED: Final = (
    "job.intents",
    "job.decisions",
    "job.results",
    "agent.autonomy",
    "approval.resolutions",
    "control.commands",
)
"""The topics that this needs."""
GONE: Final = "the intent is not in the log any more"
SEALED: Final = "there is no key to decrypt the payload"
ERASED: Final = "the key of the payload was erased"
UNREADABLE: Final = "the intent cannot be read"
NO_TIME: Final = "the time is unknown"
_NOT_ENROLLED: Final = "the policy does not list the agent"
_NO_ROOM: Final = "open_requests_max"


S = TypeVar("S")


class _Agent:
    """The past of one agent under the new policy."""

    __slots__ = ("card", "entries", "jobs")

    def __init__(self) -> None:
        self.card = GateCard()
        self.entries: dict[str, Any] = {}
        self.jobs: dict[str, Counted] = {}

    def past(self, policy: CompiledPolicy, at_ms: int, level: int | None = None) -> Past:
        self.card.at_ms = max(self.card.at_ms, at_ms)
        return Past(policy, self.card, self.card.at_ms, self, level)

    def get(self, name: str, cls: type[S]) -> S | None:
        """Like the gate's state."""
        found: S | None = self.entries.get(name)
        return found

    def keep(self, name: str, entry: msgspec.Struct, *, queue: str, new: bool) -> None:
        """Like the gate's state, but nothing is ever deleted."""
        self.entries[name] = entry


class Ahead(msgspec.Struct, frozen=True):
    """An autonomy level to try for an agent, in a domain."""

    agent_id: str
    level: int
    domain: str = ""


class Replay:
    """One policy, applied to the past of many agents."""

    def __init__(self, policy: CompiledPolicy) -> None:
        self.policy = policy
        self._agents: defaultdict[str, _Agent] = defaultdict(_Agent)

    def judge(
        self, intent: Intent, payload: Any, at_ms: int | None, level: int | None = None, then: Sequence[Fact] = ()
    ) -> Judgement | str:
        """The decision on an intent, or why it would be refused. Without a time, the agent has no past.

        ``level`` is the level that the agent had earned; by default its initial level in the policy. Each agent is
        judged alone, so facts about the jobs of others are taken from ``then``, the facts of the real decision.
        """
        policy = self.policy
        if policy.agents and policy.agent(intent.agent_id) is None:
            return _NOT_ENROLLED
        agent = _Agent() if at_ms is None else self._agents[intent.agent_id]
        job = agent.jobs.setdefault(intent.job_id, Counted())
        subject = facts_of(agent.past(policy, at_ms or 0, level), intent, job, payload).subject
        names = policy.facts_of_others(intent.topic) & subject.facts.keys()
        known = {f.name: bool(f.value) if f.name == DONE_BEFORE else f.value for f in then if f.name in names}
        return policy.judge(msgspec.structs.replace(subject, facts={**subject.facts, **known}) if known else subject)

    def learn(self, result: Result, at_ms: int) -> None:
        """Learn from a finished job, as the gate did."""
        agent = self._agents[result.agent_id]
        job = agent.jobs.get(result.job_id)
        if job is not None:
            clean = result.output_safety_decision in CLEAN
            past = agent.past(self.policy, at_ms)
            learn(past, result.topic, job, clean=clean, succeeded=result.succeeded)
            remember_marks(past, result.mark_contexts)

    def forget(self, agent_id: str, job_id: str) -> None:
        """A job has ended; its id may be used again."""
        self._agents[agent_id].jobs.pop(job_id, None)


# --- from the log


def impact_of_log(
    records: Iterable[Record],
    codec: Codec,
    policy: CompiledPolicy,
    since_ms: int = 0,
    keys: Keyring | None = None,
    ahead: Ahead | None = None,
) -> Report:
    """What a policy would have done with the intents since a time. Earlier ones are learned from, but not counted.

    With ``ahead``: what another autonomy level of one agent would have changed. ``keys`` decrypts payloads. The log is
    trusted here; `verify` checks it. Raises Unavailable if the key store cannot be read.
    """
    log = _Log(codec, records, NoKeyring() if keys is None else keys)
    skipped: Counter[str] = Counter()
    judged: list[Judged] = []
    for key, events in log.journals:
        if ahead is None or key == ahead.agent_id.encode():
            judged += _Journal(log, Replay(policy), skipped, since_ms, ahead).run(events)
    return report_of(judged, policy, skipped)


class _Log:
    """The records, indexed."""

    def __init__(self, codec: Codec, records: Iterable[Record], keys: Keyring) -> None:
        self._codec, self._keys = codec, keys
        self._inputs: dict[tuple[str, int, int], Record] = {}
        self.requests: dict[str, Ending] = {}
        self.reviews: dict[tuple[str, str], Ending] = {}
        self.glasses: dict[str, BreakGlass] = {}
        self.moved_ms: dict[str, int] = {}
        """When an agent's level first changed from its initial one."""
        journals: defaultdict[bytes, list[Any]] = defaultdict(list)
        for record in records:
            if record.topic in ("job.intents", "job.results"):
                self._inputs[record.topic, record.partition, record.offset] = record
            elif record.topic == "job.decisions":
                event = self._codec.decode_or_none(record.value)
                if isinstance(event, (Decision, Held, Compared, Closed, IncidentRecorded)):
                    journals[record.key].append(event)
            elif record.topic == "approval.resolutions":
                event = self._codec.decode_or_none(record.value)
                if isinstance(event, Resolution) and event.origin == "gate":
                    self.requests[event.request_id] = event.outcome
                    if event.kind == "break_glass":
                        self.reviews[event.agent_id, event.job_id] = event.outcome
            elif record.topic == "agent.autonomy":
                event = self._codec.decode_or_none(record.value)
                if isinstance(event, LevelChanged) and event.change != "requested":
                    self.moved_ms.setdefault(event.agent_id, event.at_ms)
            elif record.topic == "control.commands":
                event = self._codec.decode_or_none(record.value)
                if isinstance(event, Command) and event.kind == "break_glass":
                    self.glasses[event.command_id] = BreakGlass(event.by, event.reason or "")
        self.journals = [(key, sorted(events, key=lambda event: event.seq)) for key, events in sorted(journals.items())]

    def intent(self, cause: Cause | None) -> tuple[Intent, Any] | str:
        """The intent at an offset and its payload, or why it cannot be used."""
        record = None if cause is None else self._inputs.get((cause.topic, cause.partition, cause.offset))
        if record is None:
            return GONE
        event = self._codec.decode_or_none(record.value)
        if not isinstance(event, Intent):
            return UNREADABLE
        try:
            return event, parse_strict(self._keys.open(event.payload)[0])
        except KeyErased:
            return ERASED
        except SealingError:
            return SEALED
        except BadPayload:
            return UNREADABLE

    def result(self, cause: Cause) -> Result | None:
        """The result at an offset, or None."""
        record = self._inputs.get((cause.topic, cause.partition, cause.offset))
        event = None if record is None else self._codec.decode_or_none(record.value)
        return event if isinstance(event, Result) else None


class _Journal:
    """One pass through the events of one agent."""

    def __init__(
        self, log: _Log, replay: Replay, skipped: Counter[str], since_ms: int, ahead: Ahead | None = None
    ) -> None:
        self._log = log
        self._replay = replay
        self._skipped = skipped
        self._since_ms = since_ms
        self._ahead = ahead
        self._came: dict[str, Cause] = {}
        self._decided: set[str] = set()
        self._entries: dict[str, Judged] = {}
        self._found: list[Judged] = []

    def run(self, events: Sequence[Any]) -> list[Judged]:
        """The jobs that were judged in the period, each once."""
        for event in events:
            if isinstance(event, Held):
                self._held(event)
            elif isinstance(event, Compared):
                if event.cause.topic == "job.intents":
                    self._came[event.job_id] = event.cause
            elif isinstance(event, Decision):
                self._decision(event)
            elif isinstance(event, Closed):
                self._closed(event)
            elif event.job_id in self._entries:
                self._entries[event.job_id].incident = True
        return self._found

    def _held(self, event: Held) -> None:
        if event.cause.topic == "job.intents":
            self._came[event.job_id] = event.cause
        if event.scope == _NO_ROOM and event.job_id not in self._decided:
            # It was judged and counted, although the decision waits for a free place in the queue.
            found = self._log.intent(self._came.get(event.job_id))
            if not isinstance(found, str):
                self._replay.judge(*found, event.at_ms)

    def _decision(self, event: Decision) -> None:
        if event.job_id not in self._decided:  # otherwise it was judged again, after an approval or a lapse
            self._decided.add(event.job_id)
            self._first(event)
        if event.decision == "DENY":
            self._over(event.agent_id, event.job_id)

    def _first(self, event: Decision) -> None:
        came = event.cause if event.cause.topic == "job.intents" else self._came.get(event.job_id)
        found = self._log.intent(came)
        since = event.at_ms >= self._since_ms
        if isinstance(found, str):
            self._skipped[found] += since
            return
        intent, payload = found
        after = self._replay.judge(intent, payload, event.at_ms, self._level(event), event.facts)
        entry = _judged(event.at_ms, intent, after, event.observed is not None)
        entry.before = _before(event, intent)
        self._people(event, entry)
        self._entries[event.job_id] = entry
        if since:
            self._found.append(entry)

    def _level(self, event: Decision) -> int | None:
        """The level that the agent had at that time, or None if it still had its initial one."""
        if self._ahead is not None and self._replay.policy.domain(event.topic) == self._ahead.domain:
            return self._ahead.level
        moved_ms = self._log.moved_ms.get(event.agent_id)
        return None if moved_ms is None or moved_ms > event.at_ms else event.level

    def _people(self, event: Decision, entry: Judged) -> None:
        if event.request_id is not None:
            entry.asked = self._log.requests.get(event.request_id, "open")
        if event.break_glass is not None:
            entry.glass = self._log.glasses.get(
                event.break_glass, BreakGlass("unknown", "the command is not in the log any more")
            )
            entry.review = self._log.reviews.get((event.agent_id, event.job_id), "open")

    def _closed(self, event: Closed) -> None:
        entry = self._entries.get(event.job_id)
        if entry is not None:
            entry.failed = event.outcome == "failed"
        if event.cause.topic == "job.results":
            result = self._log.result(event.cause)
            if result is not None:
                self._replay.learn(result, event.at_ms)
        self._over(event.agent_id, event.job_id)

    def _over(self, agent_id: str, job_id: str) -> None:
        self._decided.discard(job_id)
        self._came.pop(job_id, None)
        self._replay.forget(agent_id, job_id)


def _before(event: Decision, intent: Intent) -> Said:
    observed = event.observed
    if observed is None:
        return Said(event.decision, names_of(event.rules), json.loads(event.constraints))
    constraints = json.loads(observed.constraints)
    judgement = Judgement(observed.decision, tuple(observed.rules), constraints, (), (), observed.reason)
    return _said(intent, judgement)


# --- from a file


def impact_of_intents(
    intents: Iterable[RecordedIntent],
    policy: CompiledPolicy,
    against: CompiledPolicy | None,
    since_ms: int | None = None,
) -> Report:
    """What a policy would decide about recorded intents, in order of time, optionally compared with another one.

    There are no results to learn from, so every action counts as a first one. An intent without a time is judged alone.
    """
    new = Replay(policy)
    old = None if against is None else Replay(against)
    skipped: Counter[str] = Counter()
    judged: list[Judged] = []
    for recorded in sorted(intents, key=lambda each: each.at_ms or 0):
        if recorded.at_ms is None and since_ms is not None:
            skipped[NO_TIME] += 1
            continue
        intent = _intent(recorded)
        before = None if old is None else old.judge(intent, recorded.payload, recorded.at_ms)
        after = new.judge(intent, recorded.payload, recorded.at_ms)
        # Without an earlier decision, show what a policy in observe mode would enforce.
        observed = before is None or (isinstance(before, Judgement) and before.observed is not None)
        entry = _judged(recorded.at_ms, intent, after, observed)
        if isinstance(before, Judgement):
            entry.before = _said(intent, before.observed or before)
        elif before is not None:
            entry.before = Said("REFUSED", why=before)
        if since_ms is None or (recorded.at_ms or 0) >= since_ms:
            judged.append(entry)
    return report_of(judged, policy, skipped)


def _intent(recorded: RecordedIntent) -> Intent:
    return Intent(
        job_id=recorded.job_id,
        agent_id=recorded.agent_id,
        agent_version="",
        topic=recorded.topic,
        risk_tags=recorded.risk_tags,
        payload=seal(rfc8785.dumps(recorded.payload), bytes(SALT_BYTES)),
        job_hash="",
        confidence=recorded.confidence,
        tenant="",
    )


# --- what is said


def _judged(at_ms: int | None, intent: Intent, after: Judgement | str, before_observed: bool) -> Judged:
    """An intent with the new decision, to be compared as in `impact`."""
    only_observed = False
    if isinstance(after, str):
        said = Said("REFUSED", why=after)
    else:
        whole = after.observed
        said = _said(intent, whole if before_observed and whole is not None else after)
        acts = ("ALLOW", "ALLOW_WITH_CONSTRAINTS")
        only_observed = whole is not None and whole.decision not in acts and after.decision in acts
    return Judged(
        agent_id=intent.agent_id,
        job_id=intent.job_id,
        topic=intent.topic,
        at_ms=at_ms,
        before=None,
        after=said,
        only_observed=only_observed,
    )


def _said(intent: Intent, judgement: Judgement) -> Said:
    asked, rules = with_ask(intent, judgement)
    return Said(asked.decision, names_of(rules), asked.constraints)
