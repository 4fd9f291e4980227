"""A Hypothesis state machine that checks the desk's invariants under any order of reviewer actions.

A reference model reads only the journal and checks it against a simple second implementation of the rules.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from sluicegate.schemas.events import (
    ApprovalRequest,
    DutyChanged,
    Handled,
    RequestEscalated,
    RequestOpened,
    Resolution,
    Resolved,
    SecondReviewDrawn,
    Threshold,
    VerdictAccepted,
)
from tests.support.worlds.desk_world import CONTRACT, NAMES, OVERSIGHT, RULE, Desk, contract_with, people
from tests.support.worlds.world import CODEC

LIMIT = 2
TIRED_AFTER = 2
QUEUES = ("ops-approvers", "finance-approvers", "security-approvers", "leads")
WAYS: tuple[list[Threshold], ...] = (
    [],
    [Threshold(layer="safety", rule="hold", approve=2)],
    [Threshold(layer="safety", rule="hold", groups=["lead"])],
)
PERSON = st.sampled_from(["ann", "ann", "bob", "bob", "cleo", "dan", "eva"])
PICK = st.integers(0, 30)


class ReferenceModel:
    """Checks the journal against the rules."""

    def __init__(self, desk: Desk) -> None:
        self.desk = desk
        self.asked: dict[str, ApprovalRequest] = {}
        self.holds: dict[str, dict[str, int]] = defaultdict(dict)
        self.rests: dict[str, int] = {}
        self.said: dict[str, list[VerdictAccepted]] = defaultdict(list)
        self.deadline: dict[str, int] = {}
        self.second: set[str] = set()
        self.ended: dict[str, Resolved] = {}
        self.read = 0

    def check(self) -> None:
        """Check each new event against the state before it."""
        records = self.desk.log.records("approval.events")
        for record in records[self.read :]:
            self._see(CODEC.decode(record.value))
        self.read = len(records)

    def _see(self, event: Any) -> None:
        if isinstance(event, (RequestOpened, RequestEscalated)):
            self.deadline[event.request_id] = event.expires_at_ms
        elif isinstance(event, Handled):
            self._handled(event)
        elif isinstance(event, DutyChanged) and event.action == "rest" and event.by is None:
            self.rests[event.person] = event.until_ms or 0
        elif isinstance(event, SecondReviewDrawn) and event.before_grant and event.drawn:
            self.second.add(event.request_id)
        elif isinstance(event, VerdictAccepted):
            self._accepted(event)
        elif isinstance(event, Resolved):
            assert event.request_id not in self.ended, "one resolution per request"
            self.ended[event.request_id] = event
            for held in self.holds.values():
                held.pop(event.request_id, None)
            self._resolved(event)

    def _handled(self, event: Handled) -> None:
        who = event.by.removeprefix("person/")
        if event.action in ("claim", "hand_over"):
            taker = who if event.action == "claim" else event.to or ""
            if event.action == "hand_over":
                for name, held in self.holds.items():
                    if name != taker:
                        held.pop(event.request_id, None)
            renewed = self.holds[taker].get(event.request_id, 0) > event.at_ms
            self.holds[taker][event.request_id] = event.until_ms or 0
            live = [until for until in self.holds[taker].values() if until > event.at_ms]
            assert len(live) <= LIMIT, f"{taker} holds {len(live)}"
            assert renewed or self.rests.get(taker, 0) <= event.at_ms, f"{taker} rests and took something new"
        elif event.action in ("release", "snooze"):
            self.holds[event.to or who].pop(event.request_id, None)
        elif event.action == "escalate":
            self.holds[who].pop(event.request_id, None)  # it is another queue's now
        elif event.action == "extend":
            self.deadline[event.request_id] = event.until_ms or 0

    def _accepted(self, event: VerdictAccepted) -> None:
        asked = self.desk.asked.get(event.request_id)
        appended = self.desk.log.records("approval.verdicts")
        verdict = next(record for record in appended if (record.partition, record.offset) == get_cause_position(event))
        if asked is not None:
            late = verdict.timestamp_ms >= self.deadline[event.request_id]
            spared = event.verdict == "deny" and asked.on_timeout == "approve"  # a timeout would approve it
            assert not late or spared or asked.on_timeout == "escalate", "a verdict counts before the deadline"
            assert event.approver_id not in (asked.agent_owner, asked.on_behalf_of, *asked.excluded)
        members = {
            name
            for verdict_accepted in self.said[event.request_id]
            for name in (verdict_accepted.approver_id, verdict_accepted.acting_for)
        }
        assert event.approver_id not in members, "nobody counts twice"
        held = self.holds[event.approver_id].pop(event.request_id, 0) > event.at_ms
        if event.verdict == "approve":
            assert held or self.rests.get(event.approver_id, 0) <= event.at_ms, "who rests approves only what they hold"
        self.said[event.request_id].append(event)

    def _resolved(self, event: Resolved) -> None:
        verdict_accepted_events = self.said[event.request_id]
        approvers = {
            verdict_accepted.acting_for or verdict_accepted.approver_id
            for verdict_accepted in verdict_accepted_events
            if verdict_accepted.verdict == "approve"
        }
        asked = self.desk.asked.get(event.request_id)
        if event.outcome == "approved" and (event.by or "").startswith("policy:"):
            assert asked is not None
            assert asked.on_timeout == "approve"
            assert (verdict_accepted_events, event.at_ms >= self.deadline[event.request_id]) == ([], True)
        elif event.outcome == "approved":
            needed = max([threshold.approve for threshold in asked.thresholds] if asked else [], default=1)
            assert len(approvers) >= needed + (event.request_id in self.second), "enough different people agree"
        elif event.outcome == "denied":
            assert verdict_accepted_events[-1].verdict == "deny"
        elif event.outcome == "expired":
            assert event.at_ms >= self.deadline[event.request_id], "nothing expires early"


def get_cause_position(event: Any) -> tuple[int, int]:
    """Return the partition and offset of an event's cause."""
    return event.cause.partition, event.cause.offset


class DeskMachine(RuleBasedStateMachine):
    """Opens requests, takes arbitrary reviewer actions and advances time."""

    @initialize(rate=st.sampled_from([0.0, 0.5, 1.0]), balanced=st.booleans())
    def begin(self, rate: float, balanced: bool) -> None:
        """A desk whose limits are reached soon."""
        contract = contract_with(
            CONTRACT,
            max_open_requests_per_reviewer=LIMIT,
            cooldown_after_approvals=TIRED_AFTER,
            cooldown_sec=60,
            sampled_second_review_rate=rate,
            auto_rebalance=balanced,
        )
        self.desk = Desk(contract, people())
        self.account = ReferenceModel(self.desk)
        self.ids: list[str] = []
        for number in range(10):
            ways, silence = WAYS[number % 5 == 4], (None, "escalate", "approve")[number % 3]
            self.ask("ops-approvers", ("medium", "high", "low")[number % 3], silence, ways, None, 3600)

    def _one(self, pick: int) -> str:
        """Mostly a request that is open; now and then one that is not."""
        opened = [event.request_id for event in self.desk.events("approval.events", RequestOpened)]
        still = [item for item in opened if item not in self.account.ended]
        ids = still if still and pick % 8 else opened
        return ids[pick % len(ids)]

    @rule(
        queue=st.sampled_from(QUEUES),
        tier=st.sampled_from(["high", "medium", "low"]),
        silence=st.sampled_from([None, "deny", "escalate", "approve"]),
        ways=st.sampled_from(WAYS),
        owner=st.sampled_from([None, *NAMES]),
        due_sec=st.sampled_from([60, 900, 3600]),
    )
    def ask(self, queue: str, tier: Any, silence: Any, ways: Any, owner: Any, due_sec: int) -> None:
        """Open a request."""
        number = f"r{len(self.ids)}"
        self.desk.open_request(
            number,
            queue=queue,
            tier=tier,
            on_timeout=silence,
            thresholds=ways,
            agent_owner=owner,
            due_sec=due_sec,
            extension_sec=600,
            rules=[RULE],
        )
        self.ids.append(number)

    @rule(picks=st.lists(PICK, min_size=1, max_size=4), person=PERSON, word=st.sampled_from(["approve"] * 5 + ["deny"]))
    def decide(self, picks: list[int], person: str, word: str) -> None:
        """A reviewer decides a few requests."""
        for pick in picks:
            self.desk.send_verdict(self._one(pick), word, person)
            self.account.check()

    @rule(picks=st.lists(PICK, min_size=1, max_size=4), person=PERSON)
    def claim(self, picks: list[int], person: str) -> None:
        """A reviewer claims a few requests."""
        for pick in picks:
            self.desk.send_handling("claim", self._one(pick), person)

    @rule(
        pick=PICK,
        person=PERSON,
        other=PERSON,
        word=st.sampled_from(["release", "hand_over", "hand_over", "snooze", "extend", "escalate", "ask", "look"]),
        later_sec=st.sampled_from([10, 400, 1000]),
    )
    def handle(self, pick: int, person: str, other: str, word: Any, later_sec: int) -> None:
        """Somebody does something short of deciding."""
        request_id = self._one(pick)
        to = other if word == "hand_over" else None
        until_ms = self.desk.log.clock_ms + later_sec * 1000 if word in ("snooze", "extend") else None
        self.desk.send_handling(word, request_id, person, to=to, until_ms=until_ms, note="so")

    @rule(person=PERSON, other=PERSON, word=st.sampled_from(["rest", "back", "delegate", "undelegate"]))
    def duty(self, person: str, other: str, word: Any) -> None:
        """A reviewer starts or ends a break or a delegation."""
        until_ms = self.desk.log.clock_ms + (20_000 if word == "rest" else 600_000)
        self.desk.duty(word, person, to=other if word.endswith("delegate") else None, until_ms=until_ms)

    @rule(pick=PICK, queue=st.sampled_from(QUEUES))
    def move(self, pick: int, queue: str) -> None:
        """Oversight moves a request to another queue."""
        self.desk.send_program_handling(OVERSIGHT, "move", self._one(pick), to=queue)

    @rule(sec=st.sampled_from([1, 20, 20, 60, 60, 300, 900]), watched=st.sampled_from([True, True, False]))
    def wait(self, sec: int, watched: bool) -> None:
        """Time passes; the timer service fires what is due, or is down."""
        if watched:
            self.desk.advance(sec)
        else:
            self.desk.log.advance(sec * 1000)

    @invariant()
    def holds(self) -> None:
        """The reference model agrees after every step."""
        if hasattr(self, "account"):
            self.account.check()

    def teardown(self) -> None:
        """In the end every request has ended, each by one resolution."""
        if not hasattr(self, "account"):
            return
        for _ in range(12):
            self.desk.advance(4 * 3600)
        self.account.check()
        opened = {event.request_id for event in self.desk.events("approval.events", RequestOpened)}
        resolutions = [event.request_id for event in self.desk.events("approval.resolutions", Resolution)]
        assert sorted(opened) == sorted(resolutions)


def machine_settings(examples: int, steps: int) -> settings:
    """Return the Hypothesis settings. They are seeded, so that failures are reproducible."""
    return settings(
        max_examples=examples,
        stateful_step_count=steps,
        deadline=None,
        derandomize=True,
        suppress_health_check=list(HealthCheck),
    )
