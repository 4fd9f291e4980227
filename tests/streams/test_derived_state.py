"""Damaged stores that need no Kafka: each gives the right answer or an error, is set aside, and is built again."""

from __future__ import annotations

import os
import resource
import shutil
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from quixstreams.state.base import PartitionTransactionCache
from quixstreams.state.rocksdb import RocksDBOptions, RocksDBStore
from rocksdict import WriteBatch

from sluicegate.api.jobs.index import JobIndex
from sluicegate.api.jobs.job import Entry
from sluicegate.processors.telemetry.jobs import Jobs, TracedJob
from sluicegate.processors.telemetry.store import JobsStore
from sluicegate.schemas.errors import DamagedState, Unavailable
from sluicegate.streams.contract.topics import DAY_MS, DECISIONS
from sluicegate.streams.engines.state_files import rebuild_damaged_partitions
from sluicegate.streams.process.derived_state import KEPT_SEC_MAX, delete_old_copies, set_aside
from sluicegate.streams.views.store import SqliteStore
from sluicegate.web.index.projections import PROJECTIONS
from sluicegate.web.index.search import load_jobs
from sluicegate.web.index.store import Index
from tests.support.crashes.damage import FILE_DAMAGES, Damage, damage_sqlite
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import CODEC, World

PLACE = (DECISIONS, 0)
SPANS = {PLACE: (0, 9)}


@pytest.fixture(scope="module")
def world() -> World:
    world = World()
    world.submit("j", "job.report.read")
    return world


def list_copies(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.rglob("*.damaged"))


def test_one_copy_of_a_store_is_kept_and_only_for_a_week(tmp_path: Path) -> None:
    """However often it is damaged. Nothing else in the run folder is deleted."""
    (tmp_path / "keystore.db.damaged").touch()
    stores = [tmp_path / "state" / "gate" / "0", tmp_path / "clickhouse", tmp_path / "index" / "0.sqlite"]
    for store in stores * 2:
        (store / "data").mkdir(parents=True)
        set_aside(store, "a test")
    os.utime(tmp_path / "clickhouse.damaged", (0, time.time() - KEPT_SEC_MAX))
    delete_old_copies(tmp_path)
    assert list_copies(tmp_path) == ["0.damaged", "0.sqlite.damaged", "keystore.db.damaged"]
    delete_old_copies(tmp_path, 0)
    assert list_copies(tmp_path) == ["keystore.db.damaged"]


@contextmanager
def unwritable_disk() -> Iterator[None]:
    """No file of this process can grow."""
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)


def test_a_full_disk_is_no_damage(tmp_path: Path) -> None:
    """Neither at a write nor at opening. When there is room again, the store has what it had."""
    with closing(SqliteStore(tmp_path, "CREATE TABLE t(x)", 1)) as store:
        store.resume("log", SPANS)
        with store.transaction({PLACE: 3}):
            pass
        with unwritable_disk(), pytest.raises(Unavailable, match="check the disk"), store.transaction({PLACE: 4}):
            pass
    with unwritable_disk(), pytest.raises(Unavailable, match="check the disk"):
        SqliteStore(tmp_path, "CREATE TABLE t(x)", 1)
    with closing(SqliteStore(tmp_path, "CREATE TABLE t(x)", 1)) as store:
        assert (store.resume("log", SPANS), list_copies(tmp_path)) == ({PLACE: 3}, [])


@pytest.mark.parametrize(
    "damage", [*FILE_DAMAGES[:3], "UPDATE entries SET record = x'00c1'", "UPDATE entries SET record = NULL"]
)
def test_the_api_index_never_calls_a_job_unknown(world: World, tmp_path: Path, damage: Damage | str) -> None:
    """Not when it finds the damage, and not while it is filled again."""
    entries = [Entry(record, CODEC.decode(record.value)) for record in world.log.records(DECISIONS)]
    with closing(JobIndex(tmp_path / "t.sqlite", CODEC)) as index:
        index.resume("log", SPANS)
        index.add([("deployer", "j", entry) for entry in entries], {PLACE: 9}, DAY_MS)
        damage_sqlite(index.path, damage)
        with index.connection() as db:
            db.execute("PRAGMA shrink_memory")  # as for a job that is too old to be cached
        with pytest.raises(DamagedState):
            index.get_entries("deployer", "j")
        assert (index.resume("log", SPANS), list_copies(tmp_path)) == ({PLACE: 0}, ["t.sqlite.damaged"])
        for lookup in (index.get_entries, index.find_last_started, index.list_open, index.list_started_by):
            with pytest.raises(DamagedState):
                lookup("deployer", "j")


@pytest.mark.parametrize("is_open", [True, False])
@pytest.mark.parametrize("damage", [*FILE_DAMAGES, "UPDATE jobs SET topic = CAST(x'ff' AS TEXT)"])
def test_the_web_index_begins_again(world: World, tmp_path: Path, damage: Damage | str, *, is_open: bool) -> None:
    """Whether the damage happens while it runs or between two runs."""
    events = [CODEC.decode(record.value) for record in world.log.records(DECISIONS)]
    index = Index(tmp_path, PROJECTIONS, lambda: 0)
    index.resume("log", SPANS)
    index.apply(events, {PLACE: 9})
    if not is_open:
        index.close()
    damage_sqlite(index.path, damage)
    with closing(index if is_open else Index(tmp_path, PROJECTIONS, lambda: 0)) as index:
        with suppress(DamagedState):
            assert load_jobs(index, [1]) == []
            assert not is_open  # a new file says that it is still reading the log
        assert (index.resume("log", SPANS), index.progress.as_of_ms) == ({PLACE: 0}, 0)
        index.apply(events, {PLACE: 9})
        assert [job.job_id for job in load_jobs(index, [1])] == ["j"]


@pytest.mark.parametrize(
    "damage",
    [
        *FILE_DAMAGES,
        "UPDATE state SET content = x'00'",
        "UPDATE tiles SET hashes = zeroblob(length(hashes))",
        "DELETE FROM tiles",
        "UPDATE ranges SET offsets = 7",
    ],
)
def test_a_damaged_tree_signs_nothing_else_and_proves_again(world: World, damage: Damage | str) -> None:
    """A wrong hash in the store would make a checkpoint or a proof look forged."""
    with closing(SignedLog(world)) as log:
        checkpoint, count = log.writer.state.checkpoint, len(log.records)
        damage_sqlite(log.writer.store.path, damage)
        with suppress(DamagedState):
            log.writer.store.load_state()
            assert log.check("j").faults == []
        log.close()
        log.writer = log.start_writer()
        log.writer.update()
        assert (log.writer.state.checkpoint, len(log.records), log.check("j").faults) == (checkpoint, count, [])


@pytest.mark.parametrize("damage", [*FILE_DAMAGES, "UPDATE jobs SET state = x'c1'"])
def test_the_store_of_metrics_is_written_again(tmp_path: Path, damage: Damage | str) -> None:
    """It used to be given up until the next start, or to fail at each start."""

    def run_with_job(job_id: str) -> list[str]:
        jobs = Jobs()
        with closing(JobsStore(tmp_path, jobs)) as store:
            store.restore("log", SPANS)
            restored = [name for _, name in jobs.open]
            jobs.open["a", job_id] = TracedJob("a", job_id, "", 0, 0)
            jobs.changed.add(("a", job_id))
            store.save({PLACE: int(job_id)})
        return restored

    run_with_job("1")
    damage_sqlite(tmp_path / "0.sqlite", damage)
    assert (run_with_job("2"), run_with_job("3")) == ([], ["2"])


def shortened(count: int, path: Path) -> None:
    """Without its last records, a manifest can still have all column families, but lack a file of the entries."""
    os.truncate(path, max(0, path.stat().st_size - count))


@pytest.mark.slow
@pytest.mark.parametrize("damage", [*FILE_DAMAGES, *(partial(shortened, count) for count in (40, 80, 120))])
def test_a_state_store_never_claims_an_offset_whose_writes_it_has_lost(tmp_path: Path, damage: Damage) -> None:
    """RocksDB opens without a word if its manifest is shortened. The gate would forget jobs, and grant them again."""

    def open_store(name: str) -> Any:
        options = RocksDBOptions(on_corrupted_recreate=False, open_max_retries=0)
        store = RocksDBStore("s", None, str(tmp_path / name), Mock(), options)
        rebuild_damaged_partitions(store)
        return closing(store.create_new_partition(0))

    for offset in range(3):
        with open_store("closed") as files:
            assert files.get_changelog_offset() == (offset - 1 if offset else None)
            batch = WriteBatch(raw_mode=True)
            batch.put(b"%d" % offset, b"\xfe")
            files.write(PartitionTransactionCache(), offset, batch)
            if offset == 2:
                shutil.copytree(tmp_path / "closed", tmp_path / "killed")
    for source in (tmp_path / "closed", tmp_path / "killed"):
        for path in [path for path in source.rglob("*") if path.is_file() and not path.name.startswith(("LO", "OPT"))]:
            shutil.copytree(source, tmp_path / "copy")
            damage(tmp_path / "copy" / path.relative_to(source))
            with open_store("copy") as files:
                last = files.get_changelog_offset()
                assert all(files.exists(b"%d" % at) for at in range(0 if last is None else last + 1)), path.name
            shutil.rmtree(tmp_path / "copy")


@pytest.mark.parametrize("entries", [[], [b"job"]])
def test_a_state_store_without_any_marker_is_rebuilt(tmp_path: Path, entries: list[bytes]) -> None:
    """A store that has an offset but has lost all its markers is damaged."""
    with closing(RocksDBStore("s", None, str(tmp_path), Mock()).create_new_partition(0)) as files:
        batch = WriteBatch(raw_mode=True)
        for key in entries:
            batch.put(key, b"\xfe")
        files.write(PartitionTransactionCache(), 7, batch)
    store = RocksDBStore("s", None, str(tmp_path), Mock())
    rebuild_damaged_partitions(store)
    with closing(store.create_new_partition(0)) as files:
        assert (files.get_changelog_offset(), files.exists(b"job")) == (None, False)
    assert list(tmp_path.rglob("*.damaged"))


def test_the_store_of_metrics_catches_up_after_a_full_disk(tmp_path: Path) -> None:
    """The changes that could not be written are written with the next ones."""
    jobs, restored = Jobs(), Jobs()
    with closing(JobsStore(tmp_path, jobs)) as store:
        store.restore("log", SPANS)
        jobs.open["a", "j"] = TracedJob("a", "j", "", 0, 0)
        jobs.changed.add(("a", "j"))
        with unwritable_disk():
            store.save({PLACE: 1})
        store.save({PLACE: 2})
    with closing(JobsStore(tmp_path, restored)) as store:
        assert (store.restore("log", SPANS), list(restored.open)) == ({PLACE: 2}, [("a", "j")])
