"""What every scene works with: the agents and people, the log, and the lines that most scenes print.

A scene acts through the ordinary clients, `Agent` and `Reviewer`. It then waits for the events that must follow, and
prints what those events say. If an event does not appear, `DidNotHappen` ends the scene and the demo fails.
"""

from __future__ import annotations

import json
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final, Self, TypeVar

from sluicegate import Agent, Reviewer, Settings
from sluicegate.clients.pending import Pending
from sluicegate.demo.screen import Screen
from sluicegate.processors.reports.sentences import describe_event, format_constraints
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import ApprovalRequest, Closed, Decision, Event, Resolution, Sealed, VerdictAccepted
from sluicegate.schemas.titles import KeyringTitleReader
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.seeds import create_auditor_keyring
from sluicegate.streams.log.reading import list_log_topics

POLL_SEC: Final = 0.1
DECISIONS: Final = {
    "ALLOW": "allows it",
    "ALLOW_WITH_CONSTRAINTS": "allows it within limits",
    "REQUIRE_APPROVAL": "asks a person",
    "DENY": "denies it",
}
VERDICTS: Final = {
    "approve": "approves",
    "deny": "denies it",
    "release_redacted": "releases the output, redacted",
    "destroy": "destroys the output",
}
"""The words for a person's verdict, or for their choice about a held output."""
E = TypeVar("E", bound=Event)


class DidNotHappen(Exception):
    """Something that a scene expects did not happen. The message says what was expected."""


def require(condition: object, expected: str) -> None:
    """Raise DidNotHappen unless the condition is true."""
    if not condition:
        raise DidNotHappen(expected)


class DemoRunner:
    """Holds the clients and the events that were read so far. Closes its clients at the end of a `with` block."""

    def __init__(self, settings: Settings, screen: Screen, broker_log: Path, expect_sec: float) -> None:
        self.settings, self.screen, self.broker_log, self.expect_sec = settings, screen, broker_log, expect_sec
        self.codec = Codec(get_registry(settings.registry_url))
        self._records: list[tuple[Record, Any]] = []
        self._printed_places: set[str] = set()
        self._agents: dict[str, Agent] = {}
        self._reviewers: dict[str, Reviewer] = {}
        self._stack = ExitStack()
        # The demo reads as an auditor, who may read every topic and decrypt what agents sent.
        self._keys = create_auditor_keyring(settings)
        topics = [name for name in list_log_topics(settings) if name != "policy.snapshots"]
        self._tail = Tail(settings, "auditor", topics, start="beginning")
        self._stack.callback(self._tail.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    # --- acting

    def agent(self, name: str) -> Agent:
        """The client of this agent, made at the first call."""
        if name not in self._agents:
            self._agents[name] = self._stack.enter_context(Agent(self.settings, name))
        return self._agents[name]

    def reviewer(self, name: str) -> Reviewer:
        """The client of this person, made at the first call."""
        if name not in self._reviewers:
            self._reviewers[name] = self._stack.enter_context(Reviewer(self.settings, name))
        return self._reviewers[name]

    def approve(self, person: str, job_id: str, reason: str, constraints: dict[str, Any] | None = None) -> None:
        """Let a person approve a job that waits, optionally with tighter limits, and print the verdict."""
        request_id = self.expect_request(job_id)
        self.reviewer(person).approve(request_id, reason, constraints, self.expect_sec)
        self.show_verdict(request_id, with_limits=constraints is not None)

    def deny(self, person: str, job_id: str, reason: str) -> None:
        """Let a person deny a job that waits, and print the verdict."""
        request_id = self.expect_request(job_id)
        self.reviewer(person).deny(request_id, reason, self.expect_sec)
        self.show_verdict(request_id)

    # --- reading the log

    def expect(self, cls: type[E], *, longer_sec: float = 0, **fields: Any) -> E:
        """Wait for the first event of this class with these field values. With --verbose, print it and its offset."""
        deadline = time.monotonic() + self.expect_sec + longer_sec
        while not (found := self.find_all(cls, **fields)):
            values = " and ".join(f"{name} `{value}`" for name, value in fields.items())
            require(time.monotonic() < deadline, f"{cls.__name__} with {values}")
            self._read()
        record, event = found[0]
        place = f"{record.topic}/{record.partition}/{record.offset}"
        if place not in self._printed_places:
            self._printed_places.add(place)
            self.screen.detail(f"{place:<26} {describe_event(event)}")
        return event

    def expect_request(self, job_id: str, kind: str = "intent") -> str:
        """Wait for the approval request about this job, and return the request's id."""
        return self.expect(ApprovalRequest, job_id=job_id, kind=kind).request_id

    def find_all(self, cls: type[E], **fields: Any) -> list[tuple[Record, E]]:
        """All such events that were read so far, each with its Kafka record."""
        return [
            (record, event)
            for record, event in self._records
            if isinstance(event, cls) and all(getattr(event, name) == value for name, value in fields.items())
        ]

    def decrypt(self, sealed: Sealed | None) -> Any:
        """The JSON value in an encrypted field of an event, such as a payload; None if the field is empty."""
        return None if sealed is None else json.loads(self._keys.open(sealed)[0])

    def read_title(self, job_id: str) -> str:
        """What a job does in words, such as "Deploy web 1.4.2". The gate writes this title into its decision."""
        decision = self.expect(Decision, job_id=job_id)
        title = KeyringTitleReader(self._keys).open([decision.title])[0] if decision.title else None
        return title.text if title else decision.topic

    def _read(self) -> None:
        for record in self._tail.poll(POLL_SEC):
            with suppress(Undecodable):
                self._records.append((record, self.codec.decode(record.value)))

    # --- the lines of a scene

    def show_decision(self, job_id: str, expected: str, note: str = "") -> Decision:
        """Print what the agent asked for, with a note in brackets, and then what the gate decided and why."""
        decision = self.expect(Decision, job_id=job_id, decision=expected)
        self.screen.say("Agent", f"{decision.agent_id} asks: {self.read_title(job_id)}" + (note and f" ({note})"))
        self.screen.say("Gate", f"{DECISIONS[decision.decision]}: {decision.reason}")
        return decision

    def show_verdict(self, request_id: str, *, with_limits: bool = False) -> None:
        """Print what a person decided about a request, and why."""
        verdict = self.expect(VerdictAccepted, request_id=request_id)
        resolution = self.expect(Resolution, request_id=request_id)
        limits = f" with {format_constraints(resolution.constraints)}" if with_limits else ""
        words = VERDICTS[verdict.choice or verdict.verdict]
        self.screen.say("Person", f'{verdict.approver_id} {words}{limits}: "{verdict.reason}"')

    def show_result(self, pending: Pending) -> Any:
        """Print the output that the agent got for a job that succeeded, and return it."""
        closed = self.expect(Closed, job_id=pending.job_id, outcome="succeeded")
        value = getattr(pending.result(self.expect_sec), "value", None)
        require(value is not None, f"the agent gets the result of `{pending.job_id}`")
        self.screen.say("Result", f"{closed.outcome}: {json.dumps(value)}")
        return value

    def show_end(self, job_id: str, outcome: str, longer_sec: float = 0) -> None:
        """Print how a job ended that has no output, and the reason that its agent is given."""
        closed = self.expect(Closed, job_id=job_id, outcome=outcome, longer_sec=longer_sec)
        ran = "" if closed.attempt else ", and nothing ran"
        reason = f'; the agent is told "{closed.reason}"' if closed.reason else ""
        self.screen.say("Result", f"{closed.outcome}{ran}{reason}")
