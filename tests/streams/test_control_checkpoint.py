"""A process starts from its local checkpoint of the control state, unless the checkpoint cannot be trusted."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from sluicegate.clients.operator import Operator
from sluicegate.schemas.events import Command
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.topics import COMMANDS, LOGINS
from sluicegate.streams.control import checkpoint
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.reader import ControlConfig, ControlReader
from sluicegate.streams.control.state import ControlState, Snapshot
from sluicegate.streams.control.terms import SnapshotTerms
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.logins import AUDITOR_LOGIN, OPERATOR, WEB, build_kafka_config
from sluicegate.streams.settings import Settings
from sluicegate.web.site.commands import CommandHistory
from tests.support.fixtures.clickhouse import sample
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until
from tests.support.worlds.control_log_world import CODEC, digest_of, documents_of, snapshot_name

pytestmark = pytest.mark.kafka


class CheckpointWorld:
    """A tenant that has had the policies `a`, `b` and `c`, with its own run folder."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        keys.create_operator_key(settings, OPERATOR)
        keys.create_service_key(settings, "desk")
        self.operator = Operator(settings)
        self.compiled: list[str] = []
        self.unusable = ""
        self._active: str | None = None
        for name in "abc":
            self.operator.publish_snapshot(snapshot(name), None, git_dirty=False)
            self.activate(name)

    def activate(self, name: str) -> None:
        self.operator.activate(snapshot(name), previous=self._active)
        self._active = snapshot_name(name)

    def terms_of(self, policy: Snapshot) -> SnapshotTerms | None:
        self.compiled.append(policy.name[0])
        return None if policy.name[0] == self.unusable else SnapshotTerms()

    def folding(self, user: str = WEB, history: CommandHistory | None = None) -> CheckpointedFold:
        self.compiled.clear()
        return CheckpointedFold(self.settings, user, CODEC, self.terms_of, logins=True, history=history)

    def read_as_process(
        self, history: CommandHistory | None = None, answered: list[Record] | None = None
    ) -> ControlState:
        """The state of a reader that starts, catches up and ends."""

        def acknowledge(state: ControlState, record: Record) -> OutputRecord | None:
            if answered is not None:
                answered.append(record)
            return None

        folding, connection = self.folding(history=history), build_kafka_config(self.settings, WEB)
        config = ControlConfig(connection, WEB, "0", self.settings.tenant, 2_000, topics=folding.topics)
        reader = ControlReader(config, folding.fold, ControlState(), acknowledge=acknowledge, checkpoints=folding)
        reader.start()
        try:
            state = reader.current()
            until(folding.path.exists)
            return state
        finally:
            reader.stop()


def snapshot(name: str) -> Snapshot:
    return Snapshot(snapshot_name(name), digest_of(name), documents_of(name), 0)


@pytest.fixture
def checkpoint_world(tenant: TenantFactory, kafka_dir: Path, tmp_path: Path) -> Iterator[CheckpointWorld]:
    settings = tenant(services=(OPERATOR, AUDITOR_LOGIN, WEB, "desk"))
    own = {"run_dir": tmp_path, "logins_file": kafka_dir / "logins.json", "bootstrap": settings.servers}
    prepared = CheckpointWorld(settings.model_copy(update=own))
    with prepared.operator:
        yield prepared


@pytest.mark.parametrize(
    "read", [lambda checkpoint_world: checkpoint_world.folding().read_current(), CheckpointWorld.read_as_process]
)
def test_a_restart_folds_only_what_is_new(
    checkpoint_world: CheckpointWorld, read: Callable[[CheckpointWorld], ControlState]
) -> None:
    """It has the same state as without a checkpoint, also after a rollback to a policy that it no longer holds."""
    read(checkpoint_world)
    assert set(checkpoint_world.compiled) == set("abc")
    checkpoint_world.operator.command("pause", "tag:prod", None)
    state = read(checkpoint_world)
    assert (state.pauses, set(checkpoint_world.compiled)) == (("tag:prod",), {"c"})
    assert [entry.documents for entry in state.snapshots.values()] == [None, None, documents_of("c")]
    checkpoint_world.activate("a")
    state = read(checkpoint_world)
    assert state.active is not None
    assert state.active.documents == documents_of("a")
    checkpoint_world.folding().path.unlink()
    assert read(checkpoint_world).without_earlier_documents() == state


def test_an_untrusted_checkpoint_is_ignored(checkpoint_world: CheckpointWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """An attacker who can write the run folder, but lacks this host's secrets, cannot lift a pause."""
    checkpoint_world.operator.command("pause", "everything", None)
    state = checkpoint_world.folding().read_current()
    path, last = checkpoint_world.folding().path, checkpoint_world.folding().load()[1]
    genuine, forged = path.read_bytes(), msgspec.structs.replace(state, pauses=())

    def assert_ignored() -> None:
        assert checkpoint_world.folding().read_current() == state
        assert "a" in checkpoint_world.compiled

    for content in (b"", genuine[:-1], genuine.replace(b"everything", b"tag:unused")):
        path.write_bytes(content)
        assert_ignored()
    for name, other in (
        ("read_password", lambda *_: "guessed"),
        ("get_format_stamp", lambda: b"newer 9.9"),
        ("load_trusted_operators", lambda _: {}),
    ):
        with monkeypatch.context() as patched:
            patched.setattr(checkpoint, name, other)
            checkpoint_world.folding().save(forged, last)
        assert_ignored()
    for of_another_log in ({"timestamp_ms": 1}, {"offset": 4}, {"offset": 99}):
        checkpoint_world.folding().save(
            forged, {**last, COMMANDS: msgspec.structs.replace(last[COMMANDS], **of_another_log)}
        )
        assert_ignored()
    checkpoint_world.folding().save(forged, last)
    assert checkpoint_world.folding().read_current() == forged  # so each case above was ignored for its own reason


def test_a_fault_of_this_host_does_not_outlast_a_restart(checkpoint_world: CheckpointWorld) -> None:
    """A policy that only this host could not compile would otherwise stay refused here, and nowhere else."""
    checkpoint_world.unusable = "c"
    before = checkpoint_world.folding().read_current()
    assert checkpoint_world.folding().read_current() == before
    assert checkpoint_world.compiled == ["c"]
    checkpoint_world.unusable = ""
    assert (before.activated[-1], checkpoint_world.folding().read_current().activated[-1]) == (
        digest_of("b"),
        digest_of("c"),
    )


def test_a_run_folder_that_cannot_be_written_is_only_slower(checkpoint_world: CheckpointWorld) -> None:
    """The state is the same."""
    (checkpoint_world.settings.run_dir / checkpoint.FOLDER).touch()
    assert checkpoint_world.folding().read_current().offset == 2


def test_a_restart_keeps_the_history_and_answers_the_last_command(checkpoint_world: CheckpointWorld) -> None:
    """The web UI still shows who paused. A gate that exited before its acknowledgement was logged writes it now."""
    command_id = checkpoint_world.operator.command("pause", "everything", "a drill")
    checkpoint_world.read_as_process(CommandHistory())
    history, answered = CommandHistory(), list[Record]()
    checkpoint_world.read_as_process(history, answered)
    assert [command.reason for command in history.list_latest()] == ["a drill"]
    (event,) = [CODEC.decode(record.value) for record in answered]
    assert isinstance(event, Command)
    assert event.command_id == command_id


def test_a_reader_has_every_login_that_the_desk_has_written(checkpoint_world: CheckpointWorld) -> None:
    """It has them in its first state, and also after a restart."""
    signer = keys.load_service_signer(checkpoint_world.settings, "desk")
    with closing(Publisher(checkpoint_world.settings, "desk")) as publisher:
        for count, subject in enumerate(("u-1", "u-2"), 1):
            login = sample("LoginAccepted", subject=subject, valid_from_ms=2**60)
            publisher.publish_signed(signer, CODEC, LOGINS, b"desk", login, subject)
            assert len(checkpoint_world.read_as_process().logins) == count
    assert list(checkpoint_world.folding(AUDITOR_LOGIN).read_current().logins) == ["u-1", "u-2"]
