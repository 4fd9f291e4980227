"""The pages of leads and auditors: a run, a level, an incident, a missed target, the export and the audit report."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import Page, expect

from sluicegate.processors.reports.audit import AuditReport
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.settings import Settings
from sluicegate.web.services.reports import run_report_process
from sluicegate.web.site.publishing import AuditPeriod
from tests.support.waiting import until
from tests.support.web.audit_reports import add_audit_reports
from tests.support.web.browsing import LogIn, address, find_accessibility_faults
from tests.support.web.runs import begin_refund, show
from tests.support.web.web_world import WebUi

DAYS = "from=2020-01-01&to=2039-12-31"


def press(page: Page, *keys: str) -> None:
    for key in keys:
        page.keyboard.press(key)


def test_a_leads_pages_meet_wcag(world: WebUi, log_in_offline: LogIn, tmp_path: Path) -> None:
    """A run, and a board with missed targets, are accessible and fit a phone."""
    show(begin_refund(), world)
    world.desk.decide(world.desk.ask("slow", age_sec=900), "ken")
    world.desk.ask("late", age_sec=2_400)
    page = log_in_offline("mei")
    assert find_accessibility_faults([(page, path) for path in ("/runs/r", "/board")], tmp_path) == []


def test_an_auditor_exports_a_list_and_opens_the_report(world: WebUi, log_in_offline: LogIn, tmp_path: Path) -> None:
    """The report's address has no token, which a printout would show."""
    show(begin_refund(), world)
    add_audit_reports(world)
    page = log_in_offline("ada")
    page.goto(f"{address(page)}/jobs")
    with page.expect_download() as download:
        page.get_by_role("link", name="Export as CSV").press("Enter")
    assert "r/analyze/1" in download.value.path().read_text("utf-8")
    page.get_by_role("link", name="Audit report").first.press("Enter")
    page.locator("[name=from]").fill("2020-01-01")
    page.locator("[name=to]").fill("2039-12-31")
    page.locator("[name=agent]").press("Enter")
    page.get_by_role("link", name="Open the report").press("Enter")
    expect(page.locator("h1")).to_have_css("font-size", "26px")
    assert "token" not in page.url
    assert find_accessibility_faults([(page, f"/audit?{DAYS}"), (page, f"/audit/report?{DAYS}")], tmp_path) == []


def test_a_lead_sets_a_level_and_reports_an_incident_for_real(log_in: LogIn) -> None:
    """By keyboard. The real gate accepts both, and the agent ends at the level at which it began."""
    page = log_in("mei")
    page.goto(f"{address(page)}/agents/researcher")
    page.get_by_text("Set the level", exact=True).press("Enter")
    press(page, "Tab", "1", "Tab", *"trial", "Enter")
    expect(page.locator("#notice")).to_contain_text("Level 1 applies")
    expect(page.locator(".timeline")).to_contain_text("A lead set level 1")
    page.get_by_text("Report an incident", exact=True).press("Enter")
    press(page, "Tab", *"leak", "Tab", "Enter")
    expect(page.locator("#notice")).to_contain_text("The incident is in the log")
    demotion = page.locator(".timeline li", has_text="Demoted from level 1 to 0")
    until(lambda: page.goto(f"{address(page)}/agents/researcher") and demotion.count())
    expect(demotion).to_contain_text("Mei")


def test_the_report_and_a_run_come_from_kafka(play: Settings, log_in: LogIn) -> None:
    """The child process reads the real log, and the index follows the Kafka topic of runs."""
    assert run_report_process(play, AuditReport, AuditPeriod(0, now_ms(), None)).whole.jobs
    page = log_in("mei")
    page.goto(f"{address(page)}/runs/refund-45")
    expect(page.locator("#run .jobs-bar")).to_contain_text("Completed")
