"""Oversight begins, ends and reveals the epochs of sampled audit on schedule, despite crashes and races."""

from __future__ import annotations

from collections import Counter
from typing import Any

import msgspec
import pytest

from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.oversight import process as oversight
from sluicegate.processors.oversight.process import (
    MARGIN_MS,
    RETRY_MS,
    DueCommand,
    EpochScheduler,
    count_strata,
    find_due_command,
)
from sluicegate.schemas.events import AuditDrawn, Cause, Command
from sluicegate.streams.contract.topics import AUDITS, TOPICS
from sluicegate.streams.control.epochs import (
    ABANDONED_AFTER_MS,
    REVEAL_AFTER_MS,
    UNREVEALED_MAX,
    Epoch,
    apply_epoch_command,
    compute_commitment,
    derive_epoch_key,
)
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher, build_event_headers
from sluicegate.streams.keys.identity import Ed25519Verifier
from tests.support.fixtures.kafka import TenantFactory
from tests.support.policies.audits import AUDIT, begin_epoch, files, run
from tests.support.worlds.audit_world import OVERSIGHT
from tests.support.worlds.world import CODEC, OPERATORS, World

pytestmark = [pytest.mark.kafka, pytest.mark.smoke]

MASTER = b"a" * 32
DAY = 86_400


def epoch(number: int, began: int, ended: int = 0, master: bytes = MASTER) -> Epoch:
    return Epoch(number, compute_commitment(derive_epoch_key(master, number)), "1", began, ended)


@pytest.mark.parametrize(
    ("epochs", "now_ms", "expected"),
    [
        ((), 0, DueCommand(start_epoch=1)),
        ((epoch(1, 0),), 1_000, None),
        ((epoch(1, 0),), DAY * 1_000 - 1, None),
        ((epoch(1, 0),), DAY * 1_000, DueCommand(start_epoch=2)),
        ((epoch(4, 0, master=b"x" * 32),), 1_000, DueCommand(start_epoch=5)),
        ((epoch(1, 0, 1_000), epoch(2, 1_000)), 1_000 + REVEAL_AFTER_MS, None),
        ((epoch(1, 0, 1_000), epoch(2, 1_000)), 1_000 + REVEAL_AFTER_MS + MARGIN_MS, DueCommand(reveal_epoch=1)),
        ((epoch(1, 0, 1_000, b"x" * 32), epoch(2, 1_000)), 500_000, None),
        ((epoch(1, 0, 9), epoch(2, 9, 99), epoch(3, 99)), 500_000, DueCommand(reveal_epoch=1)),
    ],
)
def test_what_is_due_follows_from_the_log(epochs: tuple[Epoch, ...], now_ms: int, expected: DueCommand | None) -> None:
    """An epoch begins if there is none, or the current one is due or has a foreign key.

    Ended epochs are revealed later.
    """
    assert find_due_command(ControlState(epochs=epochs), now_ms, DAY, MASTER) == expected


class Running:
    """Runs the epoch scheduler against an in-memory `World`."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.oversight = EpochScheduler(self.control, MASTER, DAY, self.write, self.mix, "operator/olga")

    def control(self) -> Control:
        return Control(self.world.state(), "default", None, OPERATORS)

    def write(self, command: Command) -> int:
        fields = {name: getattr(command, name) for name in ("epoch", "commitment", "scale", "revealed")}
        self.world.command(command.kind, **fields)
        return self.world.log.records("control.commands")[-1].offset

    def mix(self, of: Epoch) -> Counter[str]:
        return count_strata(self.world.events("agent.audits", AuditDrawn), of.number)

    def tick(self) -> str | None:
        now_ms = self.world.log.clock_ms
        self.oversight.back_off_if_refused(self.world.state(), now_ms)
        command = self.oversight.tick(now_ms)
        return None if command is None else f"{command.kind} {command.epoch}"


def test_epochs_begin_end_and_are_revealed() -> None:
    """Each command is sent once, in order. Afterwards the draws verify without any key."""
    world = World(files())
    running = Running(world)
    assert [running.tick() for _ in range(3)] == ["epoch 1", None, None]
    assert running.oversight.ready
    run(world, "a")
    world.log.advance(DAY * 1_000)
    assert [running.tick() for _ in range(3)] == ["epoch 2", None, None]
    world.log.advance(REVEAL_AFTER_MS + MARGIN_MS)
    assert [running.tick() for _ in range(2)] == ["reveal 1", None]
    world.audit_master = None  # type: ignore[assignment]  # a verifier has no master key
    report = world.verify()
    assert report.clean
    assert (report.recomputed["AuditDrawn"], report.as_recorded) == (1, {})


def test_a_restarted_scheduler_continues_from_the_log() -> None:
    """A second or restarted scheduler repeats no command that is already in the log."""
    world = World(files())
    assert Running(world).tick() == "epoch 1"
    assert Running(world).tick() is None


def test_a_refused_command_is_not_retried_at_once() -> None:
    """The scheduler backs off for a minute."""
    world = World(files())
    running = Running(world)
    looked = running.control()
    begin_epoch(world)  # somebody else begins the epoch between the read and the write
    running.oversight._control = lambda: looked
    assert running.tick() == "epoch 1"
    running.oversight._control = running.control
    world.log.advance(DAY * 1_000)
    assert running.tick() is None
    world.log.advance(RETRY_MS)
    assert running.tick() == "epoch 2"


def test_the_next_scale_comes_from_what_the_last_epoch_has_seen() -> None:
    """The scale keeps the rate for the observed mix: 4 jobs of weight 3, 2 of weight 1/2.

    Mandatory audits are left out.
    """
    normal = AUDIT.replace("strategy:", "normalise: true, strategy:").replace("rate: 0.5", "rate: 0.1")
    world = World(files(**{"audit-policy.yaml": normal}))
    running = Running(world)
    running.tick()
    for number in range(6):
        run(world, f"d{number}", "job.deploy" if number % 3 else "job.crm.read")
    run(world, "m", "job.pay.bill", payload=b'{"amount":6000}')
    world.log.advance(DAY * 1_000)
    running.tick()
    epoch = world.state().epoch
    assert epoch is not None
    scale = float(epoch.scale)
    assert (4 * 0.3 * scale + 2 * 0.05 * scale) / 6 == pytest.approx(0.1, abs=1e-6)


EPOCH: dict[str, Any] = {"epoch": 1, "commitment": "0" * 64, "scale": "1"}


@pytest.mark.parametrize(
    ("kind", "scope", "code"),
    [
        ("epoch", "everything", None),
        ("revoke", "job:a/j1", None),
        ("revoke", "job:", "bad_scope"),
        ("revoke", "everything", "wrong_signer"),
        ("revoke", "agent:deployer", "wrong_signer"),
        ("revoke", "topic:job.*", "wrong_signer"),
        ("revoke", "tag:prod", "wrong_signer"),
        ("stop", "job:a/j1", "wrong_signer"),
        ("pause", "job:a/j1", "wrong_signer"),
        ("resume", "job:a/j1", "wrong_signer"),
        ("activate", "everything", "wrong_signer"),
        ("break_glass", "topic:job.*", "wrong_signer"),
        ("sign_off", "everything", "wrong_signer"),
        ("erase", "job:j1", "wrong_signer"),
        ("set_level", "agent:deployer", "wrong_signer"),
    ],
)
def test_oversight_gives_epochs_and_revokes_single_jobs_and_nothing_else(
    kind: Any, scope: str, code: str | None
) -> None:
    """Its key is valid for no other command, both for readers that load bundles and for workers, which do not."""
    world = World(files())
    command = Command(command_id=kind, kind=kind, scope=scope, by=OVERSIGHT.key_id, level=3, reason="x", **EPOCH)
    record = world.signed(OVERSIGHT, "control.commands", scope, command)
    trusted = {**OPERATORS, OVERSIGHT.key_id: Ed25519Verifier(OVERSIGHT.public())}
    for terms_of in (load_snapshot_terms, None):
        state = ControlFold(CODEC, "default", trusted, terms_of)(ControlState(), record)
        assert state.last_result is not None
        assert state.last_result.code == code
        assert [revocation.scope for revocation in state.revocations] == (
            ["job:a/j1"] if (kind, code) == ("revoke", None) else []
        )
        assert (state.pauses, state.stops, state.levels) == ((), (), {})


def test_at_the_limit_no_secret_epoch_is_dropped_and_the_next_is_refused() -> None:
    """Each can still be revealed. The limit never holds up another signer, nor anybody for more than 30 days."""
    world = World(files())
    for number in range(1, UNREVEALED_MAX + 2):
        begin_epoch(world, number, master=b"x" * 32)
    state = world.state()
    assert state.last_result is not None
    assert (state.last_result.code, state.epochs[0].number, len(state.epochs)) == ("too_many_epochs", 1, UNREVEALED_MAX)
    assert find_due_command(state, 0, DAY, MASTER) == DueCommand(start_epoch=UNREVEALED_MAX + 1)
    fields: dict[str, Any] = {"epoch": UNREVEALED_MAX + 1, "commitment": "0" * 64, "scale": "1"}
    command = Command(command_id="c", kind="epoch", scope="everything", by=OVERSIGHT.key_id, **fields)
    assert len(apply_epoch_command(state.epochs, command, OVERSIGHT.key_id, state.at_ms)) == UNREVEALED_MAX + 1
    world.log.advance(ABANDONED_AFTER_MS)
    begin_epoch(world, UNREVEALED_MAX + 1)
    assert [epoch.number for epoch in world.state().epochs] == list(range(2, UNREVEALED_MAX + 2))


def test_the_mix_is_read_from_the_log(tenant: TenantFactory) -> None:
    """Over all partitions, from a time on, as the login that the table names."""
    settings = tenant(agents=("deployer",))
    drawn = AuditDrawn(
        cause=Cause(topic="job.results", partition=0, offset=0),
        at_ms=1,
        number=1,
        control_offset=0,
        logic_version=5,
        agent_id="deployer",
        agent_version="1",
        job_id="j",
        topic="job.x",
        outcome="succeeded",
        stratum="read",
        probability="0.5",
        mandatory=False,
        drawn=False,
        epoch=1,
        policy_snapshot="v1:000000",
    )
    publisher = Publisher(settings, "gate")
    try:
        for number in range(20):
            event = msgspec.structs.replace(drawn, job_id=f"j{number}", stratum="read" if number % 4 else "prod")
            headers = build_event_headers(event, "test", f"record-{number}")
            publisher.publish(AUDITS, f"agent-{number}".encode(), CODEC.encode(event), headers)
    finally:
        publisher.close()
    actual = count_strata(oversight._read_audit_events(settings, CODEC, 0), 1)
    assert actual == {"read": 15, "prod": 5}
    spec = next(spec for spec in TOPICS if spec.name == AUDITS)
    assert "oversight" in spec.readers
