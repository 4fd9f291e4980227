"""Oversight at the desk: told once whatever was killed, moved by the desk's leave, revoked exactly once."""

from __future__ import annotations

import json
import time
from typing import Any

import pytest
from desk_day import ARTICLE, BEGAN_MS, PEOPLE, QUEUES, Day
from fixtures_kafka import TenantFactory
from test_oversight import OVERSIGHT
from world import CODEC, OPERATORS, TENANT, World, policy_files

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.oversight.desk import ANSWER_MS_MAX, EVENTS, RETRY_MS, DeskJournalReader, DeskOversight
from sluicegate.processors.oversight.service_levels import DAY_MS
from sluicegate.schemas.events import Alarm, Command, Event, Handling
from sluicegate.streams.contract.topics import COMMANDS, VERDICTS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.kafka.client import Publisher, build_event_headers
from sluicegate.streams.keys.identity import Ed25519Verifier

pytestmark = pytest.mark.kafka

TRUSTED = {**OPERATORS, OVERSIGHT.key_id: Ed25519Verifier(OVERSIGHT.public())}


class Overseen:
    """Oversight over a desk that a test writes; its commands go to a control log that everybody folds."""

    def __init__(self) -> None:
        contract = {**json.loads(ARTICLE.read_text()), "routing": {"default": "ops"}}
        people = json.dumps({"people": PEOPLE, "queues": QUEUES})
        files = {"reviewer-ops-contract.json": json.dumps(contract), "reviewers.yaml": people}
        self.world = World(policy_files(**files))
        self.world.fold = ControlFold(CODEC, TENANT, TRUSTED, load_snapshot_terms)
        self.world.log.clock_ms = BEGAN_MS
        self.day = Day()
        self.said: list[Alarm | Handling] = []
        self.commands = 0
        self.begin()

    def begin(self) -> None:
        """Start oversight anew: it reads the journal, and knows how far the desk's inputs reach."""
        self.oversight = DeskOversight(self.say, self.command, OVERSIGHT.key_id, len(self.said) - 1)
        self.seen = 0

    def say(self, event: Alarm | Handling, record_id: str) -> int:
        self.said.append(event)
        return len(self.said) - 1

    def command(self, command: Command) -> int:
        self.commands += 1
        return self.world.signed(OVERSIGHT, COMMANDS, command.scope, command).offset

    def answer(self, refused: str | None = None) -> None:
        """The desk answers what was said last."""
        self.day.answer(self.said[-1], len(self.said) - 1, refused)

    def look(self) -> list[str]:
        """One look: what is said in it."""
        for event in self.day.events[self.seen :]:
            self.oversight.apply(event)
        self.seen, before = len(self.day.events), len(self.said)
        self.world.log.clock_ms = self.day.now_ms
        self.oversight.tick(Control(self.world.state(), TENANT, None, TRUSTED), self.day.now_ms)
        return [event.code if isinstance(event, Alarm) else event.word for event in self.said[before:]]

    def revoked(self) -> bool:
        found = self.world.state().find_revocation(0, "deployer", "job.x", (), "job-r")
        return found is not None and found.by == OVERSIGHT.key_id


@pytest.fixture
def overseen() -> Overseen:
    return Overseen()


def late(day: Day) -> None:
    for number in range(5):
        day.end(f"late{number}", 1_000)


def test_a_breach_is_told_once_and_by_nobody_a_second_time(overseen: Overseen) -> None:
    """Killed after it spoke and before the desk answered, it waits for that answer."""
    late(overseen.day)
    assert overseen.look() == ["median_wait"]
    overseen.begin()
    assert overseen.look() == []
    overseen.answer()
    assert overseen.look() == []
    overseen.begin()
    assert overseen.look() == []


def test_a_desk_that_does_not_answer_is_told_again_after_a_while(overseen: Overseen) -> None:
    """Its journal may be gone, or its last input too old to be read back: that silences nobody for good."""
    late(overseen.day)
    overseen.look()
    overseen.begin()
    assert overseen.look() == []
    overseen.day.later(ANSWER_MS_MAX / 1000)
    assert overseen.look() == ["median_wait"]


def test_work_moves_with_the_next_answer(overseen: Overseen) -> None:
    """Signed in the name of the desk, with why; nothing more is proposed before the desk has spoken."""
    overseen.day.open("pay", "finance")
    overseen.day.duty("rest", "fay")
    assert overseen.look() == ["move"]
    (move,) = overseen.said
    assert isinstance(move, Handling)
    assert (move.request_id, move.to, move.note) == ("pay", "leads", "all reviewers of queue `finance` are busy")
    overseen.day.open("more", "finance")
    assert overseen.look() == []
    overseen.answer()
    assert overseen.look() == ["move"]


def disagree(day: Day, **more: Any) -> None:
    day.end("r", **{"by": "fin", "kind": "second_review", "outcome": "denied", **more})


def test_a_disagreement_revokes_the_job_once_and_is_told_once(overseen: Overseen) -> None:
    """Whenever oversight is killed: the command's id derives from the request, so one of them counts."""
    disagree(overseen.day)
    assert overseen.look() == ["disagreement"]
    assert overseen.revoked()
    overseen.answer()
    for _ in range(3):
        overseen.begin()
        assert overseen.look() == []
        overseen.day.later(3_600)
    assert overseen.commands == len(overseen.world.state().revocations) == 1


def test_two_who_revoke_at_once_revoke_once(overseen: Overseen) -> None:
    """The second command is refused as a copy of the first."""
    disagree(overseen.day)
    overseen.look()
    command = CODEC.decode(overseen.world.log.records(COMMANDS)[-1].value)
    assert isinstance(command, Command)
    overseen.command(command)
    state = overseen.world.state()
    assert state.last is not None
    assert (state.last.code, len(state.revocations)) == ("repeated", 1)


@pytest.mark.parametrize("more", [{"outcome": "approved"}, {"outcome": "expired", "by": None}, {"kind": "intent"}])
def test_only_a_second_persons_denial_revokes(overseen: Overseen, more: dict[str, Any]) -> None:
    """Neither their approval nor their silence, nor a first denial, which has granted nothing."""
    disagree(overseen.day, **more)
    assert (overseen.look(), overseen.commands) == ([], 0)


def test_an_old_disagreement_revokes_nothing(overseen: Overseen) -> None:
    """After a day nothing of the job can begin any more, while its id may come again."""
    disagree(overseen.day)
    overseen.day.later(DAY_MS / 1000)
    overseen.look()
    assert overseen.commands == 0


def test_a_revocation_that_does_not_count_is_tried_again_after_a_minute(overseen: Overseen) -> None:
    """Where nobody trusts oversight's key yet, say: no flood, and no end either."""
    overseen.world.fold = ControlFold(CODEC, TENANT, OPERATORS, load_snapshot_terms)
    disagree(overseen.day)
    for sec in (0, 1, RETRY_MS / 1000):
        overseen.day.later(sec)
        overseen.look()
    assert (overseen.commands, overseen.revoked()) == (2, False)


def test_the_journal_is_read_back_and_answered_to(tenant: TenantFactory) -> None:
    """With oversight's own login: what the desk said in the last days, where its inputs end, and a word to it."""
    settings = tenant(agents=("deployer",))
    day = Day()
    late(day)
    desk, oversight = Publisher(settings, "desk"), Publisher(settings, "oversight")
    try:
        for number, event in enumerate(day.events):
            headers = build_event_headers(event, "test", f"record-{number}")
            desk.publish(EVENTS, DEFAULT_DESK.encode(), CODEC.encode(event), headers)
        alarm = Alarm(alarm_id="a", desk=DEFAULT_DESK, code="median_wait", message="late")
        place = oversight.publish_signed(OVERSIGHT, CODEC, VERDICTS, DEFAULT_DESK.encode(), alarm, "a")
        journal = DeskJournalReader(settings, CODEC, "oversight", time.time_ns() // 1_000_000)
        try:
            assert journal.inputs_end == place.offset + 1 == 1
            assert not journal.caught_up
            found: list[Event] = []
            while not journal.caught_up:
                found += journal.read(1)
            assert found == day.events
            late(day)
            for event in day.events[5:]:
                desk.publish(
                    EVENTS, DEFAULT_DESK.encode(), CODEC.encode(event), build_event_headers(event, "test", "x")
                )
            while len(found) < len(day.events):
                found += journal.read(1)
        finally:
            journal.close()
    finally:
        desk.close()
        oversight.close()
    assert found == day.events
