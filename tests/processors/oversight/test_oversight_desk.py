"""Oversight and the desk: alarms and revocations happen once despite crashes, and the desk confirms each move."""

from __future__ import annotations

import json
import time
from typing import Any

import pytest

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.oversight.desk import ANSWER_MS_MAX, EVENTS, RETRY_MS, DeskJournalReader, DeskOversight
from sluicegate.processors.oversight.service_levels import DAY_MS
from sluicegate.schemas.events import Alarm, Command, Event, Handling
from sluicegate.streams.contract.topics import COMMANDS, VERDICTS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.kafka.client import Publisher, build_event_headers
from sluicegate.streams.keys.identity import Ed25519Verifier
from tests.support.fixtures.kafka import TenantFactory
from tests.support.worlds.audit_world import OVERSIGHT
from tests.support.worlds.desk_journal import ARTICLE, BEGAN_MS, PEOPLE, QUEUES, DeskJournal
from tests.support.worlds.world import CODEC, OPERATORS, TENANT, World, policy_files

pytestmark = pytest.mark.kafka

TRUSTED = {**OPERATORS, OVERSIGHT.key_id: Ed25519Verifier(OVERSIGHT.public())}


class OversightHarness:
    """Runs oversight against a scripted desk journal and a real control log."""

    def __init__(self) -> None:
        contract = {**json.loads(ARTICLE.read_text()), "routing": {"default": "ops"}}
        people = json.dumps({"people": PEOPLE, "queues": QUEUES})
        files = {"reviewer-ops-contract.json": json.dumps(contract), "reviewers.yaml": people}
        self.world = World(policy_files(**files))
        self.world.fold = ControlFold(CODEC, TENANT, TRUSTED, load_snapshot_terms)
        self.world.log.clock_ms = BEGAN_MS
        self.day = DeskJournal()
        self.said: list[Alarm | Handling] = []
        self.commands = 0
        self.begin()

    def begin(self) -> None:
        """Restart oversight. It rereads the journal and knows the last offset of the desk's inputs."""
        self.oversight = DeskOversight(self.send, self.command, OVERSIGHT.key_id, len(self.said) - 1)
        self.seen = 0

    def send(self, event: Alarm | Handling, record_id: str) -> int:
        self.said.append(event)
        return len(self.said) - 1

    def command(self, command: Command) -> int:
        self.commands += 1
        return self.world.signed(OVERSIGHT, COMMANDS, command.scope, command).offset

    def answer(self, refused: str | None = None) -> None:
        """Let the desk answer the last alarm or move."""
        self.day.answer(self.said[-1], len(self.said) - 1, refused)

    def run_cycle(self) -> list[str]:
        """Run one cycle and return the alarm codes and moves that oversight sent."""
        for event in self.day.events[self.seen :]:
            self.oversight.apply(event)
        self.seen, before = len(self.day.events), len(self.said)
        self.world.log.clock_ms = self.day.now_ms
        self.oversight.tick(Control(self.world.state(), TENANT, None, TRUSTED), self.day.now_ms)
        return [event.code if isinstance(event, Alarm) else event.action for event in self.said[before:]]

    def revoked(self) -> bool:
        revocation = self.world.state().find_revocation(0, "deployer", "job.x", (), "job-r")
        return revocation is not None and revocation.by == OVERSIGHT.key_id


@pytest.fixture
def harness() -> OversightHarness:
    return OversightHarness()


def late(journal: DeskJournal) -> None:
    for number in range(5):
        journal.end(f"late{number}", 1_000)


def test_an_alarm_is_sent_once_despite_restarts(harness: OversightHarness) -> None:
    """If oversight restarts before the desk has answered, it waits for that answer."""
    late(harness.day)
    assert harness.run_cycle() == ["median_wait"]
    harness.begin()
    assert harness.run_cycle() == []
    harness.answer()
    assert harness.run_cycle() == []
    harness.begin()
    assert harness.run_cycle() == []


def test_an_unanswered_alarm_is_sent_again_after_a_timeout(harness: OversightHarness) -> None:
    """The desk's journal may be gone, or its last input too old to read. That must not silence oversight forever."""
    late(harness.day)
    harness.run_cycle()
    harness.begin()
    assert harness.run_cycle() == []
    harness.day.advance(ANSWER_MS_MAX / 1000)
    assert harness.run_cycle() == ["median_wait"]


def test_the_next_move_waits_for_the_desks_answer(harness: OversightHarness) -> None:
    """A move names the request, the target queue and the reason."""
    harness.day.open("pay", "finance")
    harness.day.duty("rest", "fay")
    assert harness.run_cycle() == ["move"]
    (move,) = harness.said
    assert isinstance(move, Handling)
    assert (move.request_id, move.to, move.note) == ("pay", "leads", "all reviewers of queue `finance` are busy")
    harness.day.open("more", "finance")
    assert harness.run_cycle() == []
    harness.answer()
    assert harness.run_cycle() == ["move"]


def disagree(journal: DeskJournal, **overrides: Any) -> None:
    journal.end("r", **{"by": "fin", "kind": "second_review", "outcome": "denied", **overrides})


def test_a_disagreement_causes_one_revocation_and_one_alarm(harness: OversightHarness) -> None:
    """The command's id derives from the request, so a restart does not repeat it."""
    disagree(harness.day)
    assert harness.run_cycle() == ["disagreement"]
    assert harness.revoked()
    harness.answer()
    for _ in range(3):
        harness.begin()
        assert harness.run_cycle() == []
        harness.day.advance(3_600)
    assert harness.commands == len(harness.world.state().revocations) == 1


def test_concurrent_revocations_count_once(harness: OversightHarness) -> None:
    """The second command is refused as a duplicate."""
    disagree(harness.day)
    harness.run_cycle()
    command = CODEC.decode(harness.world.log.records(COMMANDS)[-1].value)
    assert isinstance(command, Command)
    harness.command(command)
    state = harness.world.state()
    assert state.last_result is not None
    assert (state.last_result.code, len(state.revocations)) == ("repeated", 1)


@pytest.mark.parametrize("more", [{"outcome": "approved"}, {"outcome": "expired", "by": None}, {"kind": "intent"}])
def test_only_a_second_persons_denial_revokes(harness: OversightHarness, more: dict[str, Any]) -> None:
    """An approval or an expiry does not revoke. Nor does a first denial, since nothing was granted."""
    disagree(harness.day, **more)
    assert (harness.run_cycle(), harness.commands) == ([], 0)


def test_an_old_disagreement_revokes_nothing(harness: OversightHarness) -> None:
    """After a day the job can no longer start, and its id may be reused."""
    disagree(harness.day)
    harness.day.advance(DAY_MS / 1000)
    harness.run_cycle()
    assert harness.commands == 0


def test_a_refused_revocation_is_retried_after_a_minute(harness: OversightHarness) -> None:
    """For example, oversight's key may not be trusted yet."""
    harness.world.fold = ControlFold(CODEC, TENANT, OPERATORS, load_snapshot_terms)
    disagree(harness.day)
    for sec in (0, 1, RETRY_MS / 1000):
        harness.day.advance(sec)
        harness.run_cycle()
    assert (harness.commands, harness.revoked()) == (2, False)


def test_the_journal_is_read_back_and_answered_to(tenant: TenantFactory) -> None:
    """With its own login, oversight reads the journal and the end of the desk's inputs, and writes an alarm."""
    settings = tenant(agents=("deployer",))
    desk_journal = DeskJournal()
    late(desk_journal)
    desk, oversight = Publisher(settings, "desk"), Publisher(settings, "oversight")
    try:
        for number, event in enumerate(desk_journal.events):
            headers = build_event_headers(event, "test", f"record-{number}")
            desk.publish(EVENTS, DEFAULT_DESK.encode(), CODEC.encode(event), headers)
        alarm = Alarm(alarm_id="a", desk=DEFAULT_DESK, code="median_wait", message="late")
        place = oversight.publish_signed(OVERSIGHT, CODEC, VERDICTS, DEFAULT_DESK.encode(), alarm, "a")
        journal = DeskJournalReader(settings, CODEC, "oversight", time.time_ns() // 1_000_000)
        try:
            assert journal.inputs_end == place.offset + 1 == 1
            assert not journal.caught_up
            events: list[Event] = []
            while not journal.caught_up:
                events += journal.read(1)
            assert events == desk_journal.events
            late(desk_journal)
            for event in desk_journal.events[5:]:
                desk.publish(
                    EVENTS, DEFAULT_DESK.encode(), CODEC.encode(event), build_event_headers(event, "test", "x")
                )
            while len(events) < len(desk_journal.events):
                events += journal.read(1)
        finally:
            journal.close()
    finally:
        desk.close()
        oversight.close()
    assert events == desk_journal.events
