"""List the jobs that may have run although the log, which has lost records, does not say so.

Nothing runs without a grant, and the gate's state has an entry for each recent job. So the list comes from the state
that the gate has kept as evidence. It has the jobs that were open, or that ended after the log's last result:

    support/refund-17 (last known state: succeeded)

That state may be gone, or as old as the log. So the gate also reads the old index of a web UI in the same run folder.

The names also go into the log, because an agent that retries may submit a job whose intent was lost.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.processors.gate.state import JobEntry, entry_name, get_job_state
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import RESULTS
from sluicegate.streams.engines.quix import parse_state_entry
from sluicegate.streams.losses.check import report_jobs
from sluicegate.streams.losses.copies import find_written_ms
from sluicegate.streams.losses.evidence import get_evidence_folder
from sluicegate.streams.losses.lost_grants import GRANTED, LostJob, fetch_last_survivors_ms
from sluicegate.streams.losses.step_states import open_partitions

if TYPE_CHECKING:
    from rocksdict import Rdict

    from sluicegate.streams.control.scopes import Loss
    from sluicegate.streams.settings import Settings

_JOB_PREFIX: Final = entry_name("")
_NOT_RUN: Final = ("denied", "expired", "withdrawn", "lapsed")


def write_job_list(settings: Settings, instance: str, loss: Loss, window_sec: int) -> None:
    """Report the jobs that this gate can find, as `report_jobs` does. Raises Unavailable or OSError.

    ``window_sec`` is the idempotency window. An entry says when that window ends, and so when its job has ended.
    """
    folder = get_evidence_folder(settings, loss)
    if (state := folder / "state" / "gate" / instance).exists():
        report_jobs(settings, "gate", loss, instance, _find_in_state(settings, loss, state, window_sec))
    # The web UI moves its index to the evidence when it starts, which may be before or after this.
    if any(_list_old_indexes(settings, loss)):
        report_jobs(settings, "gate", loss, "web", _find_in_web_index(settings, loss))


def _find_in_state(settings: Settings, loss: Loss, state: Path, window_sec: int) -> Iterator[LostJob]:
    known_until_ms = fetch_last_survivors_ms(settings, "gate", RESULTS, loss)
    errors = []
    for partition, store in open_partitions(state):
        try:
            yield from _find_in_partition(store, known_until_ms[partition] + window_sec * 1000)
        except Exception as error:  # noqa: BLE001  # RocksDB raises plain exceptions; the other partitions still count
            errors.append(error)
    if errors:
        raise ExceptionGroup("some partitions of the gate's old state are damaged", errors)


def _find_in_partition(store: Rdict, forgotten_after_ms: int) -> Iterator[LostJob]:
    for key, value in store.items():
        assert isinstance(key, bytes)
        agent, name, content = parse_state_entry(key, value)
        if not name.startswith(_JOB_PREFIX):
            continue
        job = msgspec.msgpack.decode(content, type=JobEntry)
        if job.phase != "closed" or (job.forget_at_ms > forgotten_after_ms and job.outcome not in _NOT_RUN):
            yield LostJob(agent.decode(errors="replace"), name.removeprefix(_JOB_PREFIX), _describe(job))


def _describe(job: JobEntry) -> str:
    """The gate does not learn when a job starts, so its states `queued` and `waiting` would mislead."""
    if job.phase == "granted":
        return GRANTED
    return "started, and its worker was lost" if job.attempt.lost and not job.outcome else get_job_state(job)


def _list_old_indexes(settings: Settings, loss: Loss) -> Iterator[Path]:
    for folder in (settings.run_dir, get_evidence_folder(settings, loss)):
        for file in folder.glob("index/*.sqlite"):
            if folder != settings.run_dir or find_written_ms([file, Path(f"{file}-wal")]) < loss.appended_at_ms:
                yield file


def _find_in_web_index(settings: Settings, loss: Loss) -> Iterator[LostJob]:
    known_until_ms = fetch_last_survivors_ms(settings, "gate", RESULTS, loss)
    sql = "SELECT agent, job_id, outcome, ended_ms FROM jobs WHERE granted_ms IS NOT NULL"
    for file in _list_old_indexes(settings, loss):
        with closing(sqlite3.connect(f"{file.absolute().as_uri()}?mode=ro", uri=True)) as index:
            for agent, job_id, outcome, ended_ms in index.execute(sql):
                partition = choose_partition(agent.encode(), len(known_until_ms))
                if outcome not in _NOT_RUN and (ended_ms is None or ended_ms > known_until_ms[partition]):
                    yield LostJob(agent, job_id, outcome)
