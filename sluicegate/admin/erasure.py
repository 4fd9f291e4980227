"""Finds the workflow steps that are not erased together with their run's trigger.

A step holds a copy of its run's trigger. Since logic version 2 the step's key depends on the trigger's key, so erasing
the trigger is enough (`schemas/key_ids.py`). Steps from before `control upgrade` have keys of their own, and must be
erased one by one. Only that old part of `workflow.runs` is read, so the search does not get slower as the log grows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Final

from sluicegate.processors.workflows.state import request_id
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
    months_by_run: dict[str, set[str]] = {}
    run_by_step: dict[str, str] = {}
    for event in events:
        if event.logic_version >= DEPENDENT_KEYS_SINCE:
            continue
        if isinstance(event, RunStarted) and _is_trigger_erased(event, erasure):
            months_by_run[event.run_id] = {to_month(event.at_ms)}
        elif isinstance(event, StepChanged) and event.run_id in months_by_run:
            months_by_run[event.run_id].add(to_month(event.at_ms))
            if event.job_id and event.attempt:
                run_by_step[event.job_id] = event.run_id
            if event.word in ("requested", "escalated"):  # the event names only some of these requests
                run_by_step[request_id(event.run_id, event.step, event.attempt)] = event.run_id
    return [
        Erasure(WORKFLOW, step_id, sorted(months_by_run[run_id]), erasure.reason)
        for step_id, run_id in run_by_step.items()
    ]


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
