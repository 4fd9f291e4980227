"""The web UI shows corrected findings, and lets a reviewer send a correction."""

from __future__ import annotations

from sluicegate.schemas.events import Event
from sluicegate.web.index.agent_scores import estimate_agent_error_rate
from sluicegate.web.index.rules import query_rule_stats
from tests.support.policies.audits import build_corrected_world
from tests.support.web.app import send, web_ui
from tests.support.web.web_world import WebUi

__all__ = ["web_ui"]


def test_a_corrected_finding_replaces_the_mistaken_one_on_every_page(web_ui: WebUi) -> None:
    """The sample counts once, and its page has a form for another correction."""
    world = build_corrected_world()
    for topic in ("job.decisions", "approval.requests", "approval.events", "agent.audits"):
        web_ui.desk.apply(*world.events(topic, Event))
    url = f"/requests/{world.request('j1').request_id}"
    page = web_ui.browser("ken").get(url).text
    assert ("changed the finding to “Correct”" in page, f"{url}/change-finding" in page) == (True, True)
    assert "mia: correct" in web_ui.browser("ken").get("/jobs/j1").text.lower()
    estimate, _ = estimate_agent_error_rate(web_ui.index, "deployer", 0)
    (rule,) = query_rule_stats(web_ui.index, ["rules/rules/1"], world.log.clock_ms, ()).values()
    assert estimate is not None
    assert (estimate.judged, estimate.wrong, rule.judged, rule.agreed) == (1, 0, 1, 1)
    send(web_ui, "ken", f"{url}/change-finding", finding="wrong", reason="late", error_class="x", severity="low")
    assert [done[1] for done in web_ui.done] == ["correct_finding"]


def test_the_history_of_an_audit_names_the_finding(web_ui: WebUi) -> None:
    """Nobody has denied the job. The entries from before a correction keep the first finding."""
    world = build_corrected_world()
    for topic in ("job.decisions", "approval.requests", "approval.events", "agent.audits"):
        web_ui.desk.apply(*world.events(topic, Event))
    page = web_ui.browser("ken").get(f"/requests/{world.request('j1').request_id}").text
    history = page.partition('id="history"')[2].partition("<aside")[0]
    assert ("recorded the finding “Harmful”" in history, history.count("Harmful")) == (True, 2)
    assert "denied" not in history.lower()
