"""Finds the workflow steps that are not erased together with their run's trigger.

A step holds a copy of its run's trigger. Since logic version 2 the step's key depends on the trigger's key, so erasing
the trigger is enough (`schemas/key_ids.py`). Steps from before `control upgrade` have keys of their own, and must be
erased one by one. Only that old part of `workflow.runs` is read, so the search does not get slower as the log grows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Final

from sluicegate.processors.workflows.state import job_id, request_id
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Journal, RunStarted, StepChanged
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.key_ids import to_month
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import RUNS
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.identity import STALE_AFTER_MS
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.streams.keys.request import Erasure

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

DEPENDENT_KEYS_SINCE: Final = 2
"""The first logic version in which the key of a step depends on the key of its run's trigger."""
UPGRADE_SPREAD_MS: Final = 600_000
"""How long after the first step under a new logic version another process may still have used the old one."""


def list_steps_with_own_keys(settings: Settings, erasure: Erasure) -> list[Erasure]:
    """Return one erasure for each old workflow step that has a copy of a trigger which ``erasure`` erases.

    Raises:
        SluicegateError: Kafka cannot be read.
    """
    return select_steps(_read_events_before_upgrade(settings, erasure.job_id), erasure)


def select_steps(events: Iterable[Journal], erasure: Erasure) -> list[Erasure]:
    """As `list_steps_with_own_keys`, for these events of `workflow.runs`. Each run's events must be in order."""
    runs: dict[str, _OldRun] = {}
    for event in events:
        if event.logic_version >= DEPENDENT_KEYS_SINCE:
            continue
        if isinstance(event, RunStarted) and _is_trigger_erased(event, erasure):
            runs[event.run_id] = _OldRun(event)
        elif isinstance(event, StepChanged) and event.run_id in runs:
            runs[event.run_id].add(event)
    return [
        Erasure(WORKFLOW, step_id, sorted(run.months), erasure.reason)
        for run in runs.values()
        for step_id in run.list_step_ids()
    ]


class _OldRun:
    """Works out from a run's events which jobs and approval requests it can have made, and in which months."""

    def __init__(self, started: RunStarted) -> None:
        self.months = {to_month(started.at_ms)}
        self._started = started
        self._last_attempts: dict[str, int] = {}
        self._request_ids: set[str] = set()
        self._unnamed_jobs = 0

    def add(self, event: StepChanged) -> None:
        self.months.add(to_month(event.at_ms))
        if event.job_id:
            self._last_attempts[event.step] = max(event.attempt, self._last_attempts.get(event.step, 0))
        if event.word in ("requested", "escalated"):  # the event names only some of these requests
            self._request_ids.add(request_id(event.run_id, event.step, event.attempt))
        if event.word == "requested" and event.request_id is None:
            # An approval directly before an action is asked for by that action's job, and the event names neither.
            self._unnamed_jobs += 1

    def list_step_ids(self) -> list[str]:
        """Return the ids. Some may never have been used: erasing too many keys is harmless, and too few is a leak."""
        job_ids = [
            job_id(self._started.run_id, step, attempt)
            for step in dict.fromkeys([*self._started.steps, *self._last_attempts])
            for attempt in range(1, self._last_attempts.get(step, 0) + self._unnamed_jobs + 1)
        ]
        return job_ids + sorted(self._request_ids)


def _is_trigger_erased(run: RunStarted, erasure: Erasure) -> bool:
    # The trigger's key is of the month in which the agent sent it, which may be the month before the run began.
    trigger_months = {to_month(run.at_ms), to_month(run.at_ms - STALE_AFTER_MS)}
    is_in_months = not erasure.months or not trigger_months.isdisjoint(erasure.months)
    return is_in_months and erasure.agent_id in ("", run.agent_id) and erasure.job_id in ("", run.run_id)


def _read_events_before_upgrade(settings: Settings, run_id: str) -> Iterator[Journal]:
    """Yield the events of `workflow.runs` until shortly after the upgrade; with a ``run_id``, only its partition."""
    codec = Codec(get_registry(settings.registry_url))
    with closing(Tail(settings, AUDITOR_LOGIN, (), start={}, once=True)) as tail:
        for partition in tail.list_partitions((RUNS,), run_id.encode() or None):
            first, end = tail.fetch_offset_range(*partition)
            tail.assign({partition: first})
            upgraded_at_ms = None
            for record in tail.read_before({partition: end}):
                if upgraded_at_ms is not None and record.timestamp_ms > upgraded_at_ms + UPGRADE_SPREAD_MS:
                    break
                event = codec.decode_known_fields(record.value, record.headers)
                if not isinstance(event, Journal):
                    continue
                if upgraded_at_ms is None and event.logic_version >= DEPENDENT_KEYS_SINCE:
                    upgraded_at_ms = record.timestamp_ms
                yield event
