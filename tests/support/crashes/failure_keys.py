"""The failures of the key service and of its PostgreSQL in the campaign of `failure_rounds.py`."""

from __future__ import annotations

import secrets
import time
from typing import Final

from sluicegate.schemas.errors import KeyErased, Unavailable
from sluicegate.schemas.key_ids import KeyId, job_key
from sluicegate.streams.contract.wall_clock import now_ms
from tests.support.crashes.failure_load import REVIEWING
from tests.support.crashes.failure_world import KEY_PORTS, FailureWorld
from tests.support.waiting import until

OUTAGE_SEC: Final = 5
"""For how long jobs must wait for PostgreSQL before it is started again."""
JOB: Final = "private"


def kill_key_replica(world: FailureWorld) -> None:
    """Each replica is killed in turn, because the clients may all be using the same one."""
    for name in KEY_PORTS:
        with world.kept[name].killed():
            world.load.await_flow()
        world.await_key_replicas()


def erase_beside_frozen_replica(world: FailureWorld) -> None:
    """A replica serves a key, sleeps through its erasure, and is asked for the key as soon as it wakes up."""
    for name in KEY_PORTS:
        key_id, _ = _make_new_keys(world)
        with world.kept[name].frozen():
            _erase(world, key_id)
            world.load.await_flow()
        answer = world.ask_for_key(name, key_id)
        assert isinstance(answer, KeyErased | Unavailable), f"{name} served an erased key"
        world.await_key_replicas()
        assert isinstance(world.ask_for_key(name, key_id), KeyErased)


def crash_postgres(world: FailureWorld) -> None:
    """No replica issues a key, the error names the database, and the jobs that have waited end afterwards."""
    key_id, key = _make_new_keys(world)
    with REVIEWING:
        world.postgres.crash()
        crashed_at = time.monotonic()
        for name in KEY_PORTS:
            answer = world.ask_for_key(name, key_id)
            assert isinstance(answer, Unavailable), f"{name} answered without its database"
            assert "check PostgreSQL" in str(answer), answer
        until(lambda: world.load.jobs[-1].began > crashed_at + OUTAGE_SEC)
        world.postgres.start()
        world.await_key_replicas()
    assert [world.ask_for_key(name, key_id) for name in KEY_PORTS] == [key, key]


def restore_old_database(world: FailureWorld) -> None:
    """The backup has a key that was erased since, and lacks keys that were made since. Then a newer one is restored."""
    erased_id, _ = _make_new_keys(world)
    with REVIEWING:
        old = world.postgres.back_up()
        world.await_key_replicas()
        _erase(world, erased_id)
        lost_id, lost_key = _make_new_keys(world)
        new = world.postgres.back_up()
        world.postgres.restore(old)
        world.await_key_replicas()
        for name in KEY_PORTS:
            assert isinstance(world.ask_for_key(name, erased_id), KeyErased), f"{name} served an erased key"
            assert "lacks the keys" in str(world.ask_for_key(name, lost_id, create=True)), f"{name} made a key again"
        check = world.run_command("keys", "check")
        assert (check.returncode, lost_id.agent_id in check.stdout) == (1, True), check
        world.postgres.restore(new)
        world.await_key_replicas()
    assert [world.ask_for_key(name, lost_id) for name in KEY_PORTS] == [lost_key, lost_key]


def _make_new_keys(world: FailureWorld) -> tuple[KeyId, bytes]:
    """Make the keys of a workflow that has no jobs, and return one key, which every replica has served."""
    key_id = job_key(world.settings.tenant, f"workflow/spare-{secrets.token_hex(4)}", now_ms(), JOB)
    (key,) = {world.ask_for_key(name, key_id, create=True) for name in KEY_PORTS}
    assert isinstance(key, bytes), key
    return key_id, key


def _erase(world: FailureWorld, key_id: KeyId) -> None:
    place = ("--agent", key_id.agent_id, "--month", key_id.month)
    erased = world.run_command("erase", "--job", JOB, *place, "--reason", "asked to", "--yes")
    assert not erased.returncode, erased.stderr


KEY_FAILURES: Final = (kill_key_replica, erase_beside_frozen_replica, crash_postgres, restore_old_database)
