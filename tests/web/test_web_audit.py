"""An auditor's export of a list of jobs, and the audit report in the browser."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NoReturn

import pytest

from sluicegate.admin.report_html import render_report
from sluicegate.schemas.errors import Unavailable
from sluicegate.web.jobs import export
from sluicegate.web.services.reports import ReportRunner
from sluicegate.web.site.publishing import AuditPeriod
from tests.bench.page.history import History
from tests.support.waiting import until
from tests.support.web.audit_reports import add_audit_reports
from tests.support.web.web_world import WebUi

DAYS = "from=2020-01-01&to=2039-12-31"


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        yield web_ui


def add_jobs(web_ui: WebUi, *job_ids: str, scenario: str = "allowed") -> None:
    history = History()
    for number, job_id in enumerate(job_ids):
        web_ui.desk.apply(*history.job(job_id, scenario=scenario, at_ms=web_ui.index_ms - 60_000 + number))


def read_csv(web_ui: WebUi, query: str = "", person: str = "ada") -> list[dict[str, str]]:
    response = web_ui.browser(person).get(f"/jobs.csv?{query}")
    assert response.status_code == 200, response.text
    return list(csv.DictReader(io.StringIO(response.content.decode("utf-8-sig"))))


def test_an_export_has_every_page_of_the_filtered_list(web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    """A list that is too long is refused, and not cut off."""
    monkeypatch.setattr(export, "COUNTED_MAX", 2)
    monkeypatch.setattr(export, "EXPORTED_MAX", 5)
    add_jobs(web_ui, *"abcde")
    add_jobs(web_ui, "no", scenario="denied")
    assert [row["job_id"] for row in read_csv(web_ui, "outcome=succeeded&sort=oldest")] == [*"abcde"]
    browser = web_ui.browser("ada")
    assert 'href="/jobs.csv?outcome=denied"' in browser.get("/jobs?outcome=denied").text
    assert "More than 5 jobs match" in browser.get("/jobs.csv").text


def test_an_export_has_no_formula_and_no_hidden_character(web_ui: WebUi) -> None:
    """An agent chooses the id of its job."""
    add_jobs(web_ui, '=HYPERLINK("x")', "a;@SUM(1)", "\t+1", "ü\u202e")
    ids = [row["job_id"] for row in read_csv(web_ui, "sort=oldest")]
    assert ids == ['\'=HYPERLINK("x")', "a;'@SUM(1)", "\\u0009+1", "ü\\u202e"]


def test_an_export_leaves_out_what_the_list_hides(web_ui: WebUi) -> None:
    """A lead could still give the second review. An ordinary reviewer cannot export at all."""
    add_jobs(web_ui, "job-r1")
    web_ui.desk.ask("r1", agent_id=read_csv(web_ui)[0]["agent"])
    web_ui.desk.open_second_review("r1", "second", "ken", "fine")
    assert (len(read_csv(web_ui)), read_csv(web_ui, person="mei")) == (1, [])
    assert web_ui.browser("ken").get("/jobs.csv").status_code == 403


def test_no_export_is_made_from_an_index_that_is_behind(web_ui: WebUi) -> None:
    """The file could not say that jobs are missing."""
    web_ui.index_ms += 60_000
    assert web_ui.browser("ada").get("/jobs.csv").status_code == 503


def test_an_auditor_gets_the_report_of_the_command(web_ui: WebUi) -> None:
    """The page has no inline style, which its security policy forbids. Nobody who decides may open the report."""
    build_report = add_audit_reports(web_ui)
    browser = web_ui.browser("ada")
    until(lambda: "Open the report" in browser.get(f"/audit?{DAYS}").text)
    expected = build_report(AuditPeriod(1_577_836_800_000, 2_208_988_800_000, None))
    assert expected.whole.jobs
    assert browser.get(f"/audit/report?{DAYS}&as=file").text == render_report(expected, source="the log", tenant="")
    page = browser.get(f"/audit/report?{DAYS}").text
    assert (f"Of {expected.whole.jobs} finished jobs" in page, "<style" in page) == (True, False)
    until(lambda: "No audited job finished" in browser.get(f"/audit?{DAYS}&agent=<nobody>").text)
    assert "agent &lt;nobody&gt; only" in browser.get(f"/audit/report?{DAYS}&agent=<nobody>").text
    assert {web_ui.browser("mei").get(f"{path}?{DAYS}").status_code for path in ("/audit", "/audit/report")} == {403}


def test_without_a_report_the_page_gives_the_command(web_ui: WebUi) -> None:
    """An enrolled web UI makes no reports, and a report can fail."""

    def fail(period: AuditPeriod) -> NoReturn:
        raise Unavailable("no Kafka")

    browser = web_ui.browser("ada")
    assert "audit report --since 2020-01-01..2040-01-01 --html" in browser.get(f"/audit/report?{DAYS}").text
    web_ui.app_state.audit_reports = ReportRunner(fail, lambda period: period)
    until(lambda: "No Kafka" in browser.get(f"/audit?{DAYS}").text)


@pytest.mark.parametrize("query", ["from=soon", "from=2026-02-02&to=2026-02-01", "to=9999-12-31", "from=1969-01-01"])
def test_a_bad_period_is_refused(web_ui: WebUi, query: str) -> None:
    """A report covers whole days from 1970 on, in their order."""
    assert web_ui.browser("ada").get(f"/audit?{query}").status_code == 400
