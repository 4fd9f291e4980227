"""List the jobs that may have run although the log, which has lost records, does not say so.

Nothing runs without a grant, and the gate's state has an entry for each recent job. So the list comes from the state
that the gate has kept as evidence. It has the jobs that were open, or that ended after the log's last result:

    support/refund-17 (last known state: succeeded)

That state may be gone, or as old as the log. So the gate also reads the old indexes of the web UI and the agent API in
its run folder, and the projector reads the archive and the embedded ClickHouse.

The names also go into the log, because an agent that retries may submit a job whose intent was lost.
"""

from __future__ import annotations

import math
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.processors.gate.state import NOT_RUN, JobEntry, entry_name, get_job_state
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Granted
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import DECISIONS, RESULTS
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.engines.quix import parse_state_entry
from sluicegate.streams.losses.check import report_jobs
from sluicegate.streams.losses.copies import ANY, find_written_ms
from sluicegate.streams.losses.evidence import ARCHIVE, get_evidence_folder
from sluicegate.streams.losses.lost_grants import (
    GRANTED,
    LostJob,
    fetch_last_survivors_ms,
    find_archived_grants,
    find_listed_earlier,
)
from sluicegate.streams.losses.step_states import open_partitions
from sluicegate.streams.views.store import CHECKSUM_BYTES

if TYPE_CHECKING:
    from rocksdict import Rdict

    from sluicegate.streams.control.scopes import Loss
    from sluicegate.streams.settings import Settings

_JOB_PREFIX: Final = entry_name("")
_WEB_INDEXES: Final = "index/*.sqlite"
_API_INDEXES: Final = "state/api/*/{tenant}.*.sqlite"


def write_job_lists(settings: Settings, login: str, instance: str, loss: Loss) -> None:
    """Report the jobs that this gate or projector can find, as `report_jobs` does. Raises Unavailable or OSError."""
    folder, report = get_evidence_folder(settings, loss), partial(report_jobs, settings, login, loss)
    if login == "gate":
        if (state := folder / "state" / "gate" / instance).exists():
            report(instance, _find_in_state(settings, loss, state))
        elif not loss.is_resumed:
            list_open_jobs(settings, loss, instance)
        if any(_list_old_indexes(settings, loss, _WEB_INDEXES)):
            report("web", _find_in_web_index(settings, loss))
        if any(_list_old_indexes(settings, loss, _API_INDEXES)):
            report("api", _find_in_api_index(settings, loss))
    else:
        from sluicegate.processors.clickhouse.process import FOLDER, find_grants_in_evidence

        if (folder / ARCHIVE).exists():
            report(ARCHIVE, find_archived_grants(settings, loss, folder / ARCHIVE))
        if (folder / FOLDER).exists():
            report(FOLDER, find_grants_in_evidence(settings, loss, folder / FOLDER))
    if forgotten := list(find_listed_earlier(settings, login, loss)):
        report("earlier", forgotten)


def list_open_jobs(settings: Settings, loss: Loss, instance: str = ANY) -> None:
    """Report the jobs that were open at a loss, from the current state of the gates in this run folder.

    That is all that is known if an operator has reported the loss, because every disk was restored. The gates may be
    running. Raises Unavailable or OSError.
    """
    for state in settings.run_dir.glob(f"state/gate/{instance}"):
        jobs = _find_in_state(settings, loss, state, before_offset=loss.offset)
        report_jobs(settings, "gate", loss, f"open.{state.name}", jobs)


def _find_in_state(settings: Settings, loss: Loss, state: Path, before_offset: float = math.inf) -> Iterator[LostJob]:
    """Search a gate's state for jobs that arrived before a control offset.

    An entry says when its idempotency window ends, and so when its job has ended.
    """
    control = CheckpointedFold(settings, "gate", Codec(get_registry(settings.registry_url))).read_current()
    window_sec = control.settings.idempotency_window_sec
    known_until_ms = fetch_last_survivors_ms(settings, "gate", RESULTS, loss)
    errors = []
    for partition, store in open_partitions(state):
        try:
            yield from _find_in_partition(store, known_until_ms[partition] + window_sec * 1000, before_offset)
        except Exception as error:  # noqa: BLE001  # RocksDB raises plain exceptions; the other partitions still count
            errors.append(error)
    if errors:
        raise ExceptionGroup("some partitions of the gate's old state are damaged", errors)


def _find_in_partition(store: Rdict, forgotten_after_ms: int, before_offset: float) -> Iterator[LostJob]:
    for key, value in store.items():
        assert isinstance(key, bytes)
        agent, name, content = parse_state_entry(key, value)
        if not name.startswith(_JOB_PREFIX):
            continue
        job = msgspec.msgpack.decode(content, type=JobEntry)
        if job.control_offset >= before_offset:
            continue
        if job.phase != "closed" or (job.forget_at_ms > forgotten_after_ms and job.outcome not in NOT_RUN):
            yield LostJob(agent.decode(errors="replace"), name.removeprefix(_JOB_PREFIX), _describe(job))


def _describe(job: JobEntry) -> str:
    """The gate does not learn when a job starts, so its states `queued` and `waiting` would mislead."""
    if job.phase == "granted":
        return GRANTED
    return "started, and its worker was lost" if job.attempt.lost and not job.outcome else get_job_state(job)


def _list_old_indexes(settings: Settings, loss: Loss, pattern: str) -> Iterator[Path]:
    """A service moves its index to the evidence when it starts, which may be before or after the gate does."""
    for folder in (settings.run_dir, get_evidence_folder(settings, loss)):
        for file in folder.glob(pattern.format(tenant=settings.tenant)):
            if folder != settings.run_dir or find_written_ms([file, Path(f"{file}-wal")]) < loss.appended_at_ms:
                yield file


def _find_in_web_index(settings: Settings, loss: Loss) -> Iterator[LostJob]:
    known_until_ms = fetch_last_survivors_ms(settings, "gate", RESULTS, loss)
    sql = "SELECT agent, job_id, outcome, ended_ms FROM jobs WHERE granted_ms IS NOT NULL"
    for agent, job_id, outcome, ended_ms in _query_old_indexes(settings, loss, _WEB_INDEXES, sql):
        partition = choose_partition(agent.encode(), len(known_until_ms))
        if outcome not in NOT_RUN and (ended_ms is None or ended_ms > known_until_ms[partition]):
            yield LostJob(agent, job_id, outcome)


def _find_in_api_index(settings: Settings, loss: Loss) -> Iterator[LostJob]:
    known_until_ms = fetch_last_survivors_ms(settings, "gate", RESULTS, loss)
    codec = Codec(get_registry(settings.registry_url))
    sql, values = "SELECT record FROM entries WHERE topic = ? AND at_ms > ?", (DECISIONS, min(known_until_ms.values()))
    for (row,) in _query_old_indexes(settings, loss, _API_INDEXES, sql, *values):
        record = msgspec.msgpack.decode(row[CHECKSUM_BYTES:], type=Record)
        event = codec.decode_or_none(record.value)
        if isinstance(event, Granted) and record.timestamp_ms > known_until_ms[record.partition]:
            yield LostJob(event.agent_id, event.job_id)


def _query_old_indexes(settings: Settings, loss: Loss, pattern: str, sql: str, *values: object) -> Iterator[Any]:
    for file in _list_old_indexes(settings, loss, pattern):
        try:
            with closing(sqlite3.connect(f"{file.absolute().as_uri()}?mode=ro", uri=True)) as index:
                yield from index.execute(sql, values)
        except sqlite3.Error:
            # If its service has just moved the file, it is found again among the evidence.
            if file in _list_old_indexes(settings, loss, pattern):
                raise
