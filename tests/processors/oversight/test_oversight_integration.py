"""Oversight and the real desk together, in memory: each handles the other's events, and a restart repeats nothing."""

from __future__ import annotations

from sluicegate.processors.base.control import Control
from sluicegate.processors.oversight.desk import EVENTS, DeskOversight
from sluicegate.schemas.events import Alarm, Alarmed, Command, Handled, Handling, Refused, RequestOpened
from sluicegate.streams.contract.topics import COMMANDS, VERDICTS
from tests.support.worlds.desk_world import CONTRACT, OVERSIGHT, Desk, contract_with
from tests.support.worlds.world import CODEC, TENANT


class OversightHarness:
    """Oversight over a desk; `begin` starts it again."""

    def __init__(self, desk: Desk) -> None:
        self.desk = desk
        self.begin()

    def begin(self) -> None:
        inputs = self.desk.log.records(VERDICTS)
        self.oversight = DeskOversight(self.send, self.command, OVERSIGHT.key_id, inputs[-1].offset if inputs else -1)
        self.read = 0

    def send(self, event: Alarm | Handling, record_id: str) -> int:
        return self.desk.signed(OVERSIGHT, VERDICTS, "desk", event).offset

    def command(self, command: Command) -> int:
        return self.desk.signed(OVERSIGHT, COMMANDS, command.scope, command).offset

    def run_cycle(self) -> int:
        """Run one cycle, let the desk answer, and return the number of records written."""
        desk = self.desk
        before = len(desk.log.records(VERDICTS)) + len(desk.log.records(COMMANDS))
        journal = desk.log.records(EVENTS)
        for record in journal[self.read :]:
            self.oversight.apply(CODEC.decode(record.value))
        self.read = len(journal)
        control = Control(desk.state(), TENANT, None, dict(desk.trusted))
        self.oversight.tick(control, desk.log.clock_ms)
        desk.run()
        return len(desk.log.records(VERDICTS)) + len(desk.log.records(COMMANDS)) - before


def test_the_desk_moves_what_oversight_proposes() -> None:
    """All reviewers of a queue are resting, so each waiting request moves once to reviewers with capacity."""
    desk = Desk()
    harness = OversightHarness(desk)
    for name in ("r1", "r2"):
        desk.open_request(name)
    assert harness.run_cycle() == 0
    for name in ("ann", "bob", "cleo"):
        assert desk.duty("rest", name, until_ms=desk.log.clock_ms + 600_000) is None
    assert harness.run_cycle() == 2
    moved = [event for event in desk.events(EVENTS, Handled) if event.action == "move"]
    assert [(event.request_id, event.to) for event in moved] == [
        ("r1", "finance-approvers"),
        ("r2", "security-approvers"),
    ]
    assert {event.by for event in moved} == {OVERSIGHT.key_id}
    assert desk.events(EVENTS, Refused) == []
    harness.begin()
    assert [harness.run_cycle() for _ in range(3)] == [0, 0, 0]
    assert desk.send_verdict("r1", "approve", "dan") is None


def test_late_decisions_are_an_alarm_in_the_journal() -> None:
    """The waits are those that the desk itself has measured."""
    desk = Desk(contract_with(CONTRACT, escalate_after_sec=None, sampled_second_review_rate=0))
    harness = OversightHarness(desk)
    for number in range(5):
        desk.open_request(f"r{number}")
    desk.advance(1_200)
    for number in range(5):
        assert desk.send_verdict(f"r{number}", "approve", "ann") is None
    assert harness.run_cycle() == 1
    (alarm,) = desk.events(EVENTS, Alarmed)
    assert (alarm.code, alarm.queue, alarm.measured_sec, alarm.target_sec) == (
        "median_wait",
        "ops-approvers",
        1_200,
        900,
    )
    harness.begin()
    assert harness.run_cycle() == 0


def test_a_second_persons_denial_revokes_the_job() -> None:
    """The desk draws a second review, an independent reviewer denies it, and the job's grant is revoked."""
    desk = Desk(contract_with(CONTRACT, sampled_second_review_rate=1))
    harness = OversightHarness(desk)
    desk.open_request("r1")
    assert desk.send_verdict("r1", "approve", "ann") is None
    second = desk.last(EVENTS, RequestOpened)
    assert second.kind == "second_review"
    granted_under = desk.state().offset
    assert desk.send_verdict(second.request_id, "deny", "bob") is None
    assert harness.run_cycle() == 2
    revocation = desk.state().find_revocation(granted_under, "deployer", "job.crm.update", (), "job-r1")
    assert revocation is not None
    assert revocation.by == OVERSIGHT.key_id
    assert [alarm.code for alarm in desk.events(EVENTS, Alarmed)] == ["disagreement"]
    harness.begin()
    assert [harness.run_cycle() for _ in range(2)] == [0, 0]
