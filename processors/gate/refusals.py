"""Keep a model from approving what a person has just refused. Pure.

A reviewer denies `git push origin fix`, and the agent tries `git push -u origin fix`. The gate cannot tell which calls
mean the same, so for an hour, people decide all requests of that conversation, and the identical call in any other.

A question that ends without an answer counts as a refusal too. Otherwise an agent could withdraw a request that the
model has passed on, and try again.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.processors.gate.identical_calls import get_conversation_id
from sluicegate.processors.gate.state import GateContext, JobEntry
from sluicegate.schemas.events import Intent

DURATION_MS: Final = 3_600_000
_KEPT_MAX: Final = 50


class _Refusals(msgspec.Struct):
    """``until_ms`` has the end of each of the latest refusals, by its job's `submission_seq`."""

    until_ms: dict[int, int]
    forget_at_ms: int


def track(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Note in a job that is asked about what its refusal would cover. A closed job no longer has its intent."""
    if ctx.control.policy.desk.models and ctx.logic_version >= 2:
        scopes = {"conversation": get_conversation_id(intent), "call": intent.call_hash}
        job.refusal_names = [f"refusal/{kind}/{value}" for kind, value in scopes.items() if value]


def applies(ctx: GateContext, job: JobEntry) -> bool:
    """Return whether an earlier refusal keeps a tracked job from the model."""
    entries = filter(None, (ctx.get(name, _Refusals) for name in job.refusal_names))
    return any(until_ms > ctx.at_ms for entry in entries for until_ms in entry.until_ms.values())


def record(ctx: GateContext, job: JobEntry) -> None:
    """Record that a question about a job has got no yes, or that a later review has found the job wrong."""
    for name in job.refusal_names:
        entry, until_ms = ctx.get(name, _Refusals), ctx.at_ms + DURATION_MS
        earlier = [] if entry is None else sorted(entry.until_ms.items(), key=lambda item: item[1])[-_KEPT_MAX:]
        new = _Refusals({**dict(earlier), job.submission_seq: until_ms}, until_ms)
        ctx.put_expiring(name, new, queue="refusals", new=entry is None)


def lift(ctx: GateContext, job: JobEntry) -> None:
    """Take a job's refusal back. A coding agent reports only a yes, so its prompt counts as a refusal until then."""
    for name in job.refusal_names:
        if (entry := ctx.get(name, _Refusals)) is not None and entry.until_ms.pop(job.submission_seq, None):
            ctx.put(name, entry)
