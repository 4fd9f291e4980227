"""What `verify` does with a long log (several processes, state in files) changes nothing in what it finds."""

from __future__ import annotations

import os
import signal
import sqlite3
import tempfile
import tracemalloc
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.processors.verify import parallel, payloads
from sluicegate.processors.verify.checkpoint import Checkpoint
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.verifier import Verifier
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.partitioner import choose_partition
from tests.support.worlds.world import CODEC, MASTER, OPERATORS, TENANT, World


@pytest.fixture(scope="module")
def world() -> World:
    world = World()
    for agent in ("reader", "deployer"):
        world.submit(agent, "job.crm.read", agent=agent)
        world.start(world.grants(agent)[0])
        world.finish(world.grants(agent)[0])
    world.submit("deploy", "job.deploy.web", confidence=0.5)
    world.decide("deploy", "approve")
    return world


def as_if_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1})
    monkeypatch.setattr(parallel, "RECORDS_PER_PROCESS_MIN", 1)
    monkeypatch.setattr(payloads, "CHANGES_BYTES_MAX", 0)


def verified(records: list[Record]) -> tuple[VerifyReport, Checkpoint]:
    verifier = Verifier(CODEC, TENANT, 3, MASTER, dict(OPERATORS), audit_master=World.audit_master)
    ends = {(record.topic, record.partition): record.offset + 1 for record in records}
    return verifier.run(records, ends), verifier.checkpoint()


def test_a_long_log_gives_the_same_report_and_checkpoint(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing is lost between processes, or between memory and files."""
    logs = [
        [record for record in world.records() if record.topic != gone]
        for gone in ("", "job.decisions", "job.grants.default")
    ]
    short = [verified(log) for log in logs]
    assert [report.clean for report, _ in short[:2]] == [True, False]
    as_if_long(monkeypatch)
    assert [verified(log) for log in logs] == short


def test_a_second_answer_on_another_partition_is_found(world: World) -> None:
    """Partitions are replayed apart only if none refers to another."""
    first = world.log.records("job.results")[0]
    key = next(key for key in (b"a", b"b", b"c", b"d") if choose_partition(key, 3) != first.partition)
    again = replace(first, key=key, partition=choose_partition(key, 3), offset=1_000)
    assert "twice" in {fault.kind for fault in world.verify([*world.records(), again]).faults}


def test_the_log_is_neither_kept_in_memory_nor_left_on_disk(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A log of 20 MB needs less than a quarter of that."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    records = (Record("job.intents", 0, offset, b"reader", b"x" * 100_000, (), 0) for offset in range(200))
    tracemalloc.start()
    try:
        assert Verifier(CODEC, TENANT, 3, MASTER, dict(OPERATORS)).run(records).pending == 200
        assert tracemalloc.get_traced_memory()[1] < 5_000_000
    finally:
        tracemalloc.stop()
    assert list(tmp_path.iterdir()) == []


def test_a_killed_process_gives_no_result(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """A part that was not verified never counts as clean."""
    as_if_long(monkeypatch)
    parent = os.getpid()

    def killed(*_: Any) -> None:
        assert os.getpid() != parent
        signal.raise_signal(signal.SIGKILL)

    monkeypatch.setattr(payloads.Replayer, "run", killed)
    with pytest.raises(Unavailable, match="was killed"):
        world.verify()


def test_a_full_disk_is_no_fault_of_the_log(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is an error that says what to do, also in the middle of a step."""
    as_if_long(monkeypatch)

    def full(*_: Any, **__: Any) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    def get(state: payloads.KeyState, name: str) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(sqlite3, "connect", full)
            state.set(name, b"")

    monkeypatch.setattr(payloads.KeyState, "get", get)
    with pytest.raises(Unavailable, match="TMPDIR"):
        world.verify()
