"""A month of a tenant in the web UI, in which the apprentice was demoted, stopped, resumed and promoted."""

from __future__ import annotations

from typing import Any

from sluicegate.schemas.events import Command, IncidentRecorded, LevelChanged
from tests.bench.page.history import DAY_MS, History, generate_history
from tests.support.web.web_world import NUMBERS, WebUi, journal


def record_command(web_ui: WebUi, kind: Any, scope: str, reason: str, ago_ms: int = 0, **overrides: Any) -> None:
    """Record an accepted command from Rosa."""
    command = Command(command_id="c", kind=kind, scope=scope, reason=reason, by="person/rosa", **overrides)
    web_ui.app_state.commands.accept(command, next(NUMBERS), web_ui.app_state.clock() - ago_ms)


def level_changed(at_ms: int, change: Any, level: int, reason: str, **overrides: Any) -> LevelChanged:
    """The apprentice goes from level 0 to 1, or back."""
    stamp = journal(at_ms)
    stamp["number"] = stamp.pop("seq")
    stamp.update({f"{name}_count": 0 for name in ("successes", "errors", "labelled_correct", "labelled_wrong")})
    stamp.update({"agent_id": "apprentice", "agent_version": "0.1", "policy_snapshot": "v1", **overrides})
    return LevelChanged(**stamp, change=change, level=level, level_before=1 - level, reason=reason)


def simulate_month(web_ui: WebUi, jobs: int = 200) -> None:
    """Apply the month's events and commands to the web UI."""
    now_ms, history = web_ui.app_state.clock(), History()
    web_ui.desk.apply(*generate_history(jobs, now_ms=now_ms, history=history))
    output = "privacy: an article named a customer"
    web_ui.desk.apply(
        IncidentRecorded(**journal(now_ms - DAY_MS), agent_id="apprentice", detail=output),
        level_changed(now_ms - DAY_MS, "demoted", 0, "safety incident", by="monitor/scanner"),
        level_changed(now_ms - DAY_MS // 8, "promoted", 1, "signed off", by="person/ken"),
    )
    record_command(web_ui, "stop", "agent:apprentice", "Until its prompt leaves out names", DAY_MS - 300_000)
    record_command(web_ui, "resume", "agent:apprentice", "The prompt is mended", DAY_MS // 2)
    record_command(web_ui, "pause", "topic:job.crm.*", "The CRM is being moved", 600_000)
    for scenario in ("allowed", "approved", "failed", "quarantined", "denied"):
        web_ui.desk.apply(
            *history.job(scenario, agent="apprentice", topic="job.kb.publish", scenario=scenario, at_ms=now_ms - 60_000)
        )
