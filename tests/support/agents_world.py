"""A month of a tenant in the web UI, in which the apprentice was demoted, stopped, resumed and promoted."""

from __future__ import annotations

from typing import Any

from web_world import NUMBERS, Page, journal

from bench.page.history import DAY_MS, History, generate_history
from sluicegate.schemas.events import Command, IncidentRecorded, LevelChanged


def command(page: Page, kind: Any, scope: str, reason: str, ago_ms: int = 0, **more: Any) -> None:
    """Rosa has given a command, and it took effect."""
    given = Command(command_id="c", kind=kind, scope=scope, reason=reason, by="person/rosa", **more)
    page.world.commands.accept(given, next(NUMBERS), page.world.clock() - ago_ms)


def level_changed(at_ms: int, change: Any, level: int, reason: str, **more: Any) -> LevelChanged:
    """The apprentice goes from level 0 to 1, or back."""
    stamp = journal(at_ms)
    stamp["number"] = stamp.pop("seq")
    stamp.update({f"{name}_count": 0 for name in ("successes", "errors", "labelled_correct", "labelled_wrong")})
    stamp.update({"agent_id": "apprentice", "agent_version": "0.1", "policy_snapshot": "v1", **more})
    return LevelChanged(**stamp, change=change, level=level, level_before=1 - level, reason=reason)


def month(page: Page, jobs: int = 200) -> None:
    """Let it happen."""
    now_ms, history = page.world.clock(), History()
    page.desk.see(*generate_history(jobs, now_ms=now_ms, history=history))
    said = "privacy: an article named a customer"
    page.desk.see(
        IncidentRecorded(**journal(now_ms - DAY_MS), agent_id="apprentice", detail=said),
        level_changed(now_ms - DAY_MS, "demoted", 0, "safety incident", by="monitor/scanner"),
        level_changed(now_ms - DAY_MS // 8, "promoted", 1, "signed off", by="person/ken"),
    )
    command(page, "stop", "agent:apprentice", "Until its prompt leaves out names", DAY_MS - 300_000)
    command(page, "resume", "agent:apprentice", "The prompt is mended", DAY_MS // 2)
    command(page, "pause", "topic:job.crm.*", "The CRM is being moved", 600_000)
    for fate in ("allowed", "approved", "failed", "quarantined", "denied"):
        page.desk.see(*history.job(fate, agent="apprentice", topic="job.kb.publish", fate=fate, at_ms=now_ms - 60_000))
