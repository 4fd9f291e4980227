"""The jobs pages in Chromium."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from playwright.sync_api import expect

from sluicegate.clients.agent import Agent
from sluicegate.processors.verify.proof import check_proof, parse_proof
from sluicegate.streams.keys.folder import load_public_keys
from sluicegate.streams.log.notes import list_log_keys
from sluicegate.streams.settings import Settings
from tests.bench.page.history import History, generate_history
from tests.support.waiting import until
from tests.support.web import web_world
from tests.support.web.browsing import LogIn, address, find_accessibility_faults, session_headers

AUDIT_WAIT_MS = 180_000
"""The first query starts ClickHouse, which must then copy the whole history of `make play`."""


def test_an_auditor_finds_large_payments_that_nobody_approved(world: web_world.WebUi, log_in_offline: LogIn) -> None:
    """With three clicks after the login; the address keeps the search."""
    for scenario, amount in (("timeout", 7_200), ("approved", 8_000), ("denied", 9_000), ("allowed", 40)):
        world.index.apply(History().job(scenario, scenario=scenario, amount_usd=amount))
    page = log_in_offline("ada")
    page.get_by_role("link", name="Jobs", exact=True).click()
    page.get_by_role("link", name="Payments that nobody approved").click()
    page.wait_for_url("**/jobs?approved=*")
    page.get_by_label("Above (USD)").fill("5,000")
    expect(page.locator("#job-announcer")).to_have_text("1 job")
    page.reload()
    expect(page.locator("#jobs .item")).to_contain_text("7,200 USD")


def test_new_jobs_appear_but_move_nothing_under_a_reader(world: web_world.WebUi, log_in_offline: LogIn) -> None:
    """And a list that cannot be updated says so."""
    page = log_in_offline("ken")
    page.goto(f"{address(page)}/jobs")
    page.mouse.move(0, 0)
    world.index.apply(History().job("first"))
    page.locator("#jobs .name").focus()
    world.index.apply(History().job("second"))
    expect(page.locator("#job-news")).to_be_visible()
    expect(page.locator("#jobs .name")).to_be_focused()
    page.locator("#job-news").click()
    expect(page.locator("#jobs .name")).to_have_count(2)
    page.route("**/jobs?*", lambda route: route.abort())
    page.get_by_label("Title or id").fill("first")
    expect(page.locator("#job-stale")).to_be_visible()


def test_the_jobs_pages_meet_wcag(world: web_world.WebUi, log_in_offline: LogIn, tmp_path: Path) -> None:
    """In German, whose words are longer."""
    world.index.apply(
        [*generate_history(10, 1), *History().job("paid", scenario="approved", amount_usd=7_200, title="Refund |o-7|")]
    )
    page = log_in_offline("ada", locale="de-DE")
    paths = ("/jobs?sort=amount", "/jobs/paid?events=yes")
    assert find_accessibility_faults([(page, path) for path in paths], tmp_path) == []


def test_a_real_job_is_found_by_its_title_until_it_is_erased(play: Settings, deployer: Agent, log_in: LogIn) -> None:
    """Its proof can be downloaded and checked, and its title is never readable on disk."""
    job = deployer.submit("job.deploy.web", {"service": "Zanzibar", "version": "2"}, job_id="jobs-1")
    job.decision()
    job.cancel()
    page = log_in("mei")
    search = f"{address(page)}/api/jobs?words=zanzibar&outcome=withdrawn"
    until(lambda: page.request.get(search, headers=session_headers(page)).json()["jobs"])
    page.mouse.move(0, 0)  # a list is not updated under the pointer
    page.goto(search.replace("/api", ""))
    page.get_by_role("link", name="Zanzibar").click()
    expect(page.locator("#job summary")).to_contain_text("raw events", timeout=AUDIT_WAIT_MS)
    with page.expect_download(timeout=AUDIT_WAIT_MS) as download:
        page.get_by_role("link", name="Download the proof").click()
    key = list_log_keys(play.tenant, load_public_keys(play))[-1]
    report = check_proof(parse_proof(download.value.path().read_bytes(), "download"), [key])
    assert report.faults == []
    assert {"Intent", "Decision", "RequestOpened", "Closed"} <= {type(event).__name__ for _, event in report.entries}
    stored = b"".join(file.read_bytes() for file in (play.run_dir / "index").iterdir()).lower()
    assert (b"jobs-1" in stored, b"zanzibar" in stored) == (True, False)

    erase = [str(Path(sys.executable).with_name("sluicegate")), "erase", "--agent=deployer", "--job=jobs-1", "--yes"]
    environment = {"SLUICEGATE_RUN_DIR": str(play.run_dir)}
    subprocess.run([*erase, "--reason=asked"], env=environment, cwd=play.run_dir, check=True, timeout=60)
    page.reload()
    expect(page.locator("h1")).to_have_text("job.deploy.web")
    until(lambda: not page.request.get(search, headers=session_headers(page)).json()["jobs"])
