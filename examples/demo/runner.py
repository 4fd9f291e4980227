"""The demo's runner: it holds the agents and reviewers, reads the whole log, and prints only what it read there.

An event that was expected and does not appear is printed as "DID NOT HAPPEN", and the demo then fails.
"""

from __future__ import annotations

import json
import time
from contextlib import ExitStack
from typing import Any, Final, Self, TypeVar

from sluicegate import Agent, Reviewer, Settings
from sluicegate.clients.pending import Pending
from sluicegate.processors.reports.sentences import describe_event
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import ApprovalRequest, VerdictAccepted
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.log.reading import list_log_topics

POLL_SEC: Final = 0.1
EXPECT_SEC: Final = 20.0
CONTROL_TOPICS: Final = ("control.commands", "policy.snapshots")
T = TypeVar("T")


class DemoRunner:
    """Holds the records read so far and the missing events. Closes its clients at the end of a `with` block."""

    def __init__(self, settings: Settings, expect_sec: float = EXPECT_SEC) -> None:
        self.settings, self.expect_sec = settings, expect_sec
        self.codec = Codec(get_registry(settings.registry_url))
        self.failures: list[str] = []
        self._records: list[tuple[Record, Any]] = []
        self._clients: dict[str, Any] = {}
        self._stack = ExitStack()
        self._started_at = time.monotonic()
        topics = [name for name in list_log_topics(settings) if name not in CONTROL_TOPICS]
        self._tail = Tail(settings, "auditor", topics, start="beginning")
        self._stack.callback(self._tail.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def agent(self, name: str) -> Agent:
        """The client of this agent, made at the first call."""
        if name not in self._clients:
            self._clients[name] = self._stack.enter_context(Agent(self.settings, name))
        client: Agent = self._clients[name]
        return client

    def reviewer(self, name: str) -> Reviewer:
        """The client of this person, made at the first call."""
        if name not in self._clients:
            self._clients[name] = self._stack.enter_context(Reviewer(self.settings, name))
        client: Reviewer = self._clients[name]
        return client

    # --- printing

    def print_title(self, text: str) -> None:
        """Print a heading, the only text that does not come from a log."""
        print(f"\n{text}", flush=True)

    def print_line(self, source: str, text: str) -> None:
        """Print one line of output with its source."""
        print(f"  {time.monotonic() - self._started_at:6.1f} s  {source:<28} {text}", flush=True)

    def report_missing(self, description: str) -> None:
        """Report that an expected event did not happen, which fails the demo."""
        self.failures.append(description)
        print(f"  {'':6}    DID NOT HAPPEN: {description}", flush=True)

    # --- reading

    def expect(self, cls: type[T], *, longer_sec: float = 0, **fields: Any) -> T | None:
        """Wait for the first event of this class with these field values and print it; None if it does not appear."""
        found = self.find(cls, longer_sec=longer_sec, **fields)
        if found is None:
            return None
        record, event = found
        self.print_line(f"{record.topic}/{record.partition}/{record.offset}", describe_event(event))  # type: ignore[arg-type]
        return event

    def find(self, cls: type[T], *, longer_sec: float = 0, **fields: Any) -> tuple[Record, T] | None:
        """As `expect`, with the event's record and without printing it."""
        deadline = time.monotonic() + self.expect_sec + longer_sec
        checked = 0
        while True:
            matches = self._filter_events(cls, fields, checked)
            if matches:
                return matches[0]
            checked = len(self._records)
            if time.monotonic() > deadline:
                description = " and ".join(f"{name} `{value}`" for name, value in fields.items())
                self.report_missing(f"{cls.__name__} with {description}")
                return None
            self._read()

    def find_all(self, cls: type[T], **fields: Any) -> list[tuple[Record, T]]:
        """All such records that were read so far."""
        return self._filter_events(cls, fields, 0)

    def _filter_events(self, cls: type[T], fields: dict[str, Any], begin: int) -> list[tuple[Record, T]]:
        return [
            (record, event)
            for record, event in self._records[begin:]
            if isinstance(event, cls) and all(getattr(event, name) == value for name, value in fields.items())
        ]

    def _read(self) -> None:
        for record in self._tail.poll(POLL_SEC):
            try:
                self._records.append((record, self.codec.decode(record.value)))
            except Undecodable:
                continue

    # --- helpers for scenes

    def expect_request(self, job_id: str, kind: str = "intent") -> str:
        """Wait for the approval request about this job and print it; its id, empty if it does not appear."""
        event = self.expect(ApprovalRequest, job_id=job_id, kind=kind)
        return "" if event is None else event.request_id

    def approve(self, person: str, job_id: str, reason: str, **options: Any) -> None:
        """Wait for the request about this job, approve it, and print the verdict."""
        request_id = self.expect_request(job_id)
        if request_id:
            self.reviewer(person).approve(request_id, reason=reason, timeout_sec=self.expect_sec, **options)
        self.expect(VerdictAccepted, request_id=request_id, approver_id=person)

    def expect_result(self, pending: Pending) -> Any:
        """Print what the agent got back for its job, and return it; None if it got no result."""
        outcome = pending.result(self.expect_sec)
        value = getattr(outcome, "value", None)
        if value is None:
            self.report_missing(f"the agent of `{pending.job_id}` got no result")
        else:
            self.print_line("read by the agent", f"{pending.job_id}: {json.dumps(value)}")
        return value
