"""Watches the grants that no worker has taken yet, so that a job whose pool has no worker still ends.

Normally a worker reports that a grant has lapsed. Only the worker can be sure that it has not started the job, so a
timer must not end the attempt at the grant's start-by time: the worker's `Started` may be in the log and not read yet.
But Kafka deletes a grant after seven days, and from then on no worker will ever report anything about it.

A timer for each grant would keep a week of jobs in the timer service. Instead, a grant is listed here from its arrival
until a worker takes it, and each agent has one timer, which is set for the oldest listed grant.

`step.py` uses the list like this:

    watch(ctx, "job-1", "grant-1", give_up_at_ms)   # the gate grants two jobs
    watch(ctx, "job-2", "grant-2", give_up_at_ms)
    forget(ctx, "job-1")                            # a worker starts the first job
    pop_due(ctx)                                    # when the timer fires: [("job-2", "grant-2")]
"""

from __future__ import annotations

import zlib
from typing import Final

import msgspec

from sluicegate.processors.outputs.state import OutputsContext

TIMER: Final = "untaken"
SHARDS: Final = 64
"""The list is split into this many state entries, so that a long backlog does not make every write large."""


class UntakenGrants(msgspec.Struct):
    """One shard of the list. Each job id maps to its grant's id and the time at which the grant is given up, in ms."""

    by_job: dict[str, tuple[str, int]] = {}


def watch(ctx: OutputsContext, job_id: str, grant_id: str, give_up_at_ms: int) -> None:
    """List a new grant. `pop_due` returns it at ``give_up_at_ms``, unless `forget` is called before."""
    name = _choose_shard(job_id)
    shard = ctx.get(name, UntakenGrants) or UntakenGrants()
    shard.by_job[job_id] = (grant_id, give_up_at_ms)
    ctx.put(name, shard)
    _wake_by(ctx, give_up_at_ms)


def forget(ctx: OutputsContext, job_id: str) -> None:
    """Remove a job's grant from the list, because a worker has started it or has reported that it will not."""
    name = _choose_shard(job_id)
    shard = ctx.get(name, UntakenGrants)
    if shard is not None and shard.by_job.pop(job_id, None) is not None:
        _save(ctx, name, shard)


def pop_due(ctx: OutputsContext) -> list[tuple[str, str]]:
    """Remove the grants whose time has come and return their job ids and grant ids. Sets the timer for the others."""
    due: list[tuple[str, str]] = []
    later_ms: list[int] = []
    for name in map(_get_shard_name, range(SHARDS)):
        if (shard := ctx.get(name, UntakenGrants)) is None:
            continue
        for job_id, (grant_id, give_up_at_ms) in list(shard.by_job.items()):
            if give_up_at_ms <= ctx.at_ms:
                due.append((job_id, grant_id))
                del shard.by_job[job_id]
            else:
                later_ms.append(give_up_at_ms)
        _save(ctx, name, shard)
    ctx.state.untaken_check_ms = 0
    if later_ms:
        _wake_by(ctx, min(later_ms))
    return due


def _wake_by(ctx: OutputsContext, at_ms: int) -> None:
    """Make sure that the agent's timer fires no later than ``at_ms``."""
    has_timer = ctx.state.untaken_check_ms != 0
    if not has_timer or at_ms < ctx.state.untaken_check_ms:
        ctx.state.untaken_check_ms = at_ms
        ctx.set_timer(TIMER, at_ms)


def _save(ctx: OutputsContext, name: str, shard: UntakenGrants) -> None:
    if shard.by_job:
        ctx.put(name, shard)
    else:
        ctx.delete(name)


def _choose_shard(job_id: str) -> str:
    return _get_shard_name(zlib.crc32(job_id.encode()) % SHARDS)


def _get_shard_name(number: int) -> str:
    return f"{TIMER}/{number}"
