"""Keep an agent from asking the model again until it approves, and the model from overruling a person. Pure.

The model passes `git push origin fix` on, and the agent tries `git push -u origin fix`. The gate cannot tell which
calls mean the same. So the model gets a request only if all questions of that conversation in the last hour have got a
yes. The same holds for the questions about an identical call, in any conversation.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.processors.gate.identical_calls import get_conversation
from sluicegate.processors.gate.state import GateContext, JobEntry
from sluicegate.schemas.events import Intent

DURATION_MS: Final = 3_600_000
_OPEN_MAX: Final = 50


class _Questions(msgspec.Struct):
    """``open_until_ms`` says how long each unanswered question counts, by its job's `submission_seq`."""

    open_until_ms: dict[int, int] = {}
    refused_until_ms: int = 0
    forget_at_ms: int = 0


def record_question(ctx: GateContext, intent: Intent, job: JobEntry) -> bool:
    """Record that a job is asked about. Return whether an earlier question, open or refused, keeps it from a model."""
    if not ctx.control.policy.desk.models:
        return False
    scopes = {"conversation": get_conversation(intent), "call": job.call_hash}
    job.review.refusal_names = [f"refusal/{kind}/{value}" for kind, value in scopes.items() if value]
    needs_person = False
    for name, entry in _load(ctx, job):
        entry.open_until_ms = {seq: until_ms for seq, until_ms in entry.open_until_ms.items() if until_ms > ctx.at_ms}
        needs_person |= bool(entry.open_until_ms) or entry.refused_until_ms > ctx.at_ms
        if len(entry.open_until_ms) < _OPEN_MAX:
            entry.open_until_ms[job.submission_seq] = ctx.at_ms + DURATION_MS
        else:
            entry.refused_until_ms = ctx.at_ms + DURATION_MS
        _save(ctx, name, entry)
    return needs_person


def record_answer(ctx: GateContext, job: JobEntry, *, is_yes: bool) -> None:
    """Record how a question has ended. A withdrawal or a timeout is a no, and so is a later review that disagrees."""
    for name, entry in _load(ctx, job):
        entry.open_until_ms.pop(job.submission_seq, None)
        if not is_yes:
            entry.refused_until_ms = ctx.at_ms + DURATION_MS
        _save(ctx, name, entry)


def is_refused(ctx: GateContext, job: JobEntry) -> bool:
    """Return whether a question of the job's conversation, or about an identical call, has recently got a no."""
    return any(entry.refused_until_ms > ctx.at_ms for _, entry in _load(ctx, job))


def _load(ctx: GateContext, job: JobEntry) -> list[tuple[str, _Questions]]:
    return [(name, ctx.get(name, _Questions) or _Questions()) for name in job.review.refusal_names]


def _save(ctx: GateContext, name: str, entry: _Questions) -> None:
    is_new, entry.forget_at_ms = not entry.forget_at_ms, ctx.at_ms + DURATION_MS
    ctx.put_expiring(name, entry, queue="refusals", new=is_new)
