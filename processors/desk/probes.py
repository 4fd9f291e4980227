"""Accept the gate's probes, and record how each one has ended. Pure.

While it is open, a probe is a request like any other. It ends as `withdrawn` whatever the verdict was, and the gate is
not told. So nothing that a reviewer does with a probe can reach a job, a permit or an agent.
"""

from __future__ import annotations

from typing import Any, Final

from sluicegate.policies.probes.corrections import score_verdict
from sluicegate.processors.desk import scores
from sluicegate.processors.desk.staffing import has_available_reviewer
from sluicegate.processors.desk.state import DeskContext, RequestEntry
from sluicegate.schemas.events import Alarm, ApprovalRequest, ProbePlanted, ProbeRevealed, Verdict

PAUSE_MS: Final = 65 * 60_000
"""How long a queue gets no probes after an alarm. Oversight repeats the alarm every hour while the problem lasts."""
_LATE_CODES: Final = ("median_wait", "p95_wait", "queue_unserved")


def on_planted(ctx: DeskContext, event: ProbePlanted) -> None:
    """Remember that a request is a probe. The gate has written the request right after this event."""
    if event.request_id is None:
        _skip(ctx, event, event.skipped)
    else:
        ctx.put(f"planted/{event.request_id}", event)
        ctx.note("request", "announced")


def pause_if_late(ctx: DeskContext, alarm: Alarm) -> None:
    """Pause the probes of a queue that misses its service level. An alarm without a queue is about all of them."""
    if alarm.code not in _LATE_CODES:
        return
    late = {queue: until_ms for queue, until_ms in ctx.state.late_queues.items() if until_ms > ctx.at_ms}
    ctx.state.late_queues = late | {alarm.queue or "": ctx.at_ms + PAUSE_MS}


def admit(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Mark the entry of a new request if that is a probe. Return False for a probe that must not be opened."""
    entry.probe = probe = ctx.get(f"planted/{request.request_id}", ProbePlanted)
    if probe is None:
        return True
    ctx.delete(f"planted/{request.request_id}")
    if not probe.is_for_people or not ctx.control.desk.probes.rate:
        obstacle = "off"
    elif any(ctx.state.late_queues.get(queue, 0) > ctx.at_ms for queue in (entry.queue, "")):
        obstacle = "queue_late"
    elif not has_available_reviewer(ctx, entry, request):
        obstacle = "nobody_there"
    elif (name := _open_case_name(probe)) and ctx.get(name, ProbePlanted) is not None:
        obstacle = "case_open"  # two equal requests would give each other away
    else:
        if name:
            ctx.put(name, probe)
        return True
    if scores.get_model(ctx, request) is None:
        _skip(ctx, probe, obstacle)
        return False
    probe.is_for_people = False
    return True


def _open_case_name(probe: ProbePlanted) -> str | None:
    """Return the name of the entry that exists while people have this case; None for any other probe."""
    return f"planted/{probe.flaw}" if probe.is_for_people and probe.flaw.startswith("case:") else None


def _skip(ctx: DeskContext, probe: ProbePlanted, reason: str | None) -> None:
    _journal_end(ctx, probe, skipped=reason)
    if probe.is_for_people:
        entry = scores.load_score(ctx, "queue", probe.queue)
        entry.score.skipped += 1
        scores.save_score(ctx, entry)


def reveal(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, verdict: Verdict | None) -> None:
    """Record and count the end of a probe. ``verdict`` is that of the person who has decided it, if anybody has."""
    if (probe := entry.probe) is None:
        return
    if name := _open_case_name(probe):
        ctx.delete(name)
    results: dict[str, Any] = {}
    if verdict is not None:
        if (is_caught := score_verdict(probe, request, verdict)) is not None:
            scores.score_person(ctx, verdict.approver_id or "", entry.queue, is_caught=is_caught)
        results = {"reviewer_id": verdict.approver_id, "caught": is_caught, "verdict_id": verdict.verdict_id}
    # An error would have passed the request on too, but it shows nothing about the model's judgement.
    if entry.model_answer in ("approve", "pass"):
        results |= {"model_id": request.model_id, "model_caught": entry.model_answer == "pass"}
        scores.score_model(ctx, request, entry.model_version, probe.skill, is_good=results["model_caught"])
    probe.queue = entry.queue
    _journal_end(ctx, probe, why=probe.why, **results)


def _journal_end(ctx: DeskContext, probe: ProbePlanted, **results: Any) -> None:
    same = ("source_id", "agent_id", "topic", "kind", "queue", "is_for_people", "request_id", "flaw")
    ctx.journal(ProbeRevealed, **{name: getattr(probe, name) for name in same}, **results)
