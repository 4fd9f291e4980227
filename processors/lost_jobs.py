"""List the jobs that may have run although the log, which has lost records, does not say so.

Nothing runs without a grant, and the gate's state has an entry for each recent job. So the list comes from the state
that the gate has kept as evidence. It has the jobs that were open, or that ended after the log's last result:

    support/refund-17 (last known state: succeeded)

The names also go into the log, because an agent that retries may submit a job whose intent was lost.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.files.atomic import write_atomically
from sluicegate.processors.gate.state import JobEntry, entry_name, get_job_state
from sluicegate.streams.contract.topics import RESULTS
from sluicegate.streams.control.scopes import format_job_scope
from sluicegate.streams.engines.quix import parse_state_entry
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.losses.check import report_jobs
from sluicegate.streams.losses.evidence import get_evidence_folder
from sluicegate.streams.losses.step_states import open_partitions
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from rocksdict import Rdict

    from sluicegate.streams.control.scopes import Loss
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

_JOB_PREFIX: Final = entry_name("")
_NOT_RUN: Final = ("denied", "expired", "withdrawn", "lapsed")


def write_job_list(settings: Settings, instance: str, loss: Loss, window_sec: int) -> None:
    """Report the jobs, and write `jobs.INSTANCE.txt` beside this gate's evidence. Do nothing if that file exists.

    ``window_sec`` is the idempotency window. An entry says when that window ends, and so when its job has ended.
    Raises Unavailable or OSError.
    """
    folder = get_evidence_folder(settings, loss)
    state, file = folder / "state" / "gate" / instance, folder / f"jobs.{instance}.txt"
    if file.exists() or not state.exists():
        return
    lines: set[str] = set()
    scopes: set[str] = set()
    for partition, store in open_partitions(state):
        known_until_ms = _fetch_last_result_ms(settings, partition, loss)
        try:
            for scope, job in _find_jobs(store, known_until_ms + window_sec * 1000):
                scopes.add(scope)
                lines.add(f"{escape_line(scope.removeprefix('job:'), 600)} (last known state: {get_job_state(job)})\n")
        except Exception:  # RocksDB raises plain exceptions, and damaged evidence must not stop the gate
            log.exception("the old state of partition %d cannot be read", partition)
            lines.add(f"(further jobs of partition {partition}, whose state is damaged)\n")
    report_jobs(settings, sorted(scopes))
    write_atomically(file, "".join(sorted(lines)).encode())
    log.error("the jobs that may have run are listed in `%s` (%d in all)", file, len(lines))


def _fetch_last_result_ms(settings: Settings, partition: int, loss: Loss) -> int:
    """Return the append time of the last record of `job.results` that has survived the loss; 0 if none has."""
    place = (RESULTS, partition)
    with closing(Tail(settings, "gate", (), start={}, once=True)) as tail:
        end = tail.offsets_at([place], loss.appended_at_ms).get(place)
        return next((records[0].timestamp_ms for records in tail.read_backwards(place, end) if records), 0)


def _find_jobs(store: Rdict, forgotten_after_ms: int) -> Iterator[tuple[str, JobEntry]]:
    for key, value in store.items():
        assert isinstance(key, bytes)
        agent, name, content = parse_state_entry(key, value)
        if not name.startswith(_JOB_PREFIX):
            continue
        job = msgspec.msgpack.decode(content, type=JobEntry)
        if job.phase != "closed" or (job.forget_at_ms > forgotten_after_ms and job.outcome not in _NOT_RUN):
            yield format_job_scope(agent.decode(errors="replace"), name.removeprefix(_JOB_PREFIX)), job
