"""Match the scope of a command against jobs, and store stops, revocations and emergency access. Pure.

A scope says which jobs a command applies to: `everything`, `agent:ID`, `topic:GLOB`, `tag:TAG` or `job:AGENT/ID`.

    >>> job = {"agent_id": "helper", "topic": "job.support.refund", "tags": ["money"], "job_id": "j1"}
    >>> is_covered("topic:job.support.*", **job), is_covered("agent:deployer", **job)
    (True, False)
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from fnmatch import fnmatchcase
from typing import Final

import msgspec

from sluicegate.streams.contract.topics import DAY_MS

EVERYTHING: Final = "everything"
SCOPES: Final = ("agent", "topic", "tag", "job")
STOPS_RETENTION_MS: Final = 2 * DAY_MS
STOPS_MAX: Final = 1_000
"""Maximum number of stops that are kept; see `add_stop`."""
REVOCATIONS_RETENTION_MS: Final = 91 * DAY_MS
"""How long a revocation keeps its own scope, before `compact_revocations` widens the scope to `everything`.

This is a day longer than a permit can last. Widening the scope any sooner would end permits that are still valid.
"""
LOST_RECORDS_MESSAGE: Final = "this job may have run, but its records were lost; ask an operator about it"
REVOCATIONS_MAX: Final = 1_000
"""Maximum number of revocations that are kept unchanged; see `compact_revocations` for the others."""
BREAK_GLASS_MAX: Final = 100
"""Maximum number of open emergency access commands; another one is refused."""


class ScopedCommand(msgspec.Struct, frozen=True):
    """The fields of a scoped command that the control state keeps."""

    command_id: str
    scope: str
    offset: int
    appended_at_ms: int
    by: str
    reason: str | None


class Stop(ScopedCommand, frozen=True):
    """A command to stop running jobs in a scope. It applies to attempts that started before it."""


class Revocation(ScopedCommand, frozen=True):
    """A command that makes all earlier grants of a scope invalid."""


class Loss(ScopedCommand, frozen=True):
    """A report that the log has lost records. Any job from before it may have run, whatever the log says."""

    is_resumed: bool = False
    jobs: frozenset[int] = frozenset()
    """`hash_job_scope` of each job that may have run according to a gate's old state, though the log may lack it."""
    forget_jobs_at_ms: int = 0
    """When the ids of these jobs become free: one idempotency window after the resume or the last list."""

    def remembers_jobs(self, at_ms: int) -> bool:
        """Return whether ``jobs`` still applies at this time."""
        return not self.is_resumed or at_ms < self.forget_jobs_at_ms

    def lists(self, job_scope: str, at_ms: int) -> bool:
        """Return whether a job with this id must not start, because it may have run."""
        return self.remembers_jobs(at_ms) and hash_job_scope(job_scope) in self.jobs


class BreakGlass(msgspec.Struct, frozen=True):
    """Emergency access: until ``until_ms``, jobs in this scope run without approval and are reviewed afterwards."""

    command_id: str
    scope: str
    offset: int
    appended_at_ms: int
    until_ms: int
    by: str
    reason: str


def format_job_scope(agent_id: str, job_id: str) -> str:
    """The scope of one job. Agents choose job ids, so two agents may use the same one."""
    return f"job:{agent_id}/{job_id}"


def hash_job_scope(job_scope: str) -> int:
    """Shorten a job's scope to 64 bits, because every process keeps `Loss.jobs` in memory."""
    return int.from_bytes(hashlib.sha256(job_scope.encode()).digest()[:8])


def is_covered(
    scope: str, agent_id: str, topic: str, tags: Collection[str], job_id: str, earlier_agents: Collection[str] = ()
) -> bool:
    """Whether a scope covers a job. A scope that forbids also covers the jobs that ``earlier_agents`` have handed on.

    For a scope that forbids (pause, stop, revoke) ``tags`` are all risk tags of the job, including those that the agent
    added. For emergency access they are only those of the action, because agents choose the ones they add. Agents also
    choose job ids, so emergency access cannot name a job (`find_break_glass_scope_fault`).
    """
    kind, _, value = scope.partition(":")
    return (
        scope == EVERYTHING
        or (kind == "agent" and (value == agent_id or value in earlier_agents))
        or (kind == "topic" and fnmatchcase(topic, value))
        or (kind == "tag" and value in tags)
        or (kind == "job" and scope == format_job_scope(agent_id, job_id))
    )


def find_scope_fault(scope: str) -> str | None:
    """Return an error message if the scope is invalid, else None."""
    if scope == EVERYTHING:
        return None
    kind, _, value = scope.partition(":")
    if kind not in SCOPES or not value:
        return f"scope `{scope}` is not valid; use `everything`, `agent:ID`, `topic:GLOB`, `tag:TAG` or `job:AGENT/ID`"
    if kind == "job" and "/" not in value.strip("/"):
        return f"scope `{scope}` does not say whose job it is; write `job:AGENT/{value.strip('/')}`"
    if kind == "topic" and any(char in value for char in "?["):
        return f"scope `{scope}` contains `?` or `[`; the only wildcard is `*`"
    return None


def find_erase_scope_fault(scope: str) -> str | None:
    """Return an error message if an erasure's scope is invalid, else None.

    Unlike other commands, an erasure may name a job without its agent, because the keys are found by the job id.
    """
    kind, _, value = scope.partition(":")
    return None if kind in ("agent", "job") and value else f"scope `{scope}` is not valid; use `agent:ID` or `job:ID`"


def find_break_glass_scope_fault(scope: str) -> str | None:
    """Why a valid scope cannot be used for emergency access, or None."""
    if scope.startswith("job:"):
        return f"`{scope}` names a job id, which the agent chooses; use `agent:`, `topic:`, `tag:` or `everything`"
    return None


def prune_stops(stops: tuple[Stop, ...], at_ms: int) -> tuple[Stop, ...]:
    """Keep the stops that a running attempt may still have to answer: those of the last 48 hours."""
    return tuple(stop for stop in stops if stop.appended_at_ms + STOPS_RETENTION_MS >= at_ms)


def add_stop(stops: tuple[Stop, ...], stop: Stop) -> tuple[Stop, ...] | None:
    """Return the stops plus a new one, or None if that would be more than `STOPS_MAX`.

    No stop is dropped just for being the oldest, because a worker may read many stops at once. At the limit, a new stop
    replaces the stops of the same scope, and a stop of everything replaces all stops. The new stop covers every attempt
    that the replaced stops covered.
    """
    if len(stops) < STOPS_MAX:
        return (*stops, stop)
    remaining = () if stop.scope == EVERYTHING else tuple(older for older in stops if older.scope != stop.scope)
    return (*remaining, stop) if len(remaining) < STOPS_MAX else None


def compact_revocations(revocations: tuple[Revocation, ...], at_ms: int) -> tuple[Revocation, ...]:
    """Compact the revocations to at most `REVOCATIONS_MAX` + 1 entries.

    Older ones are not forgotten, because a grant may still start. They are merged into one revocation of everything,
    which makes more grants invalid, never fewer.
    """
    expired_count = sum(revocation.appended_at_ms + REVOCATIONS_RETENTION_MS < at_ms for revocation in revocations)
    cut = max(expired_count, len(revocations) - REVOCATIONS_MAX)
    if cut <= 0:
        return revocations
    return (msgspec.structs.replace(revocations[cut - 1], scope=EVERYTHING), *revocations[cut:])
