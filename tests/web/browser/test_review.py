from __future__ import annotations

import json
import os
import signal
from pathlib import Path
from typing import Final

import pytest
from playwright.sync_api import Page, expect

from sluicegate.clients.agent import Agent
from sluicegate.streams.settings import Settings
from sluicegate.web.services.presence import find_missing_services
from tests.support.web.browsing import WAIT_MS, LogIn, address, ask, find_accessibility_faults, outcome

SCREENS: Final = ("/", "/?several=yes", "/me", "/board", "/jobs/deploy-001", "/playground")


def test_the_queue_and_a_request_meet_wcag(log_in: LogIn, tmp_path: Path) -> None:
    """These are the most used pages. The campaign checks every screen."""
    page = log_in("mei")
    assert find_accessibility_faults([(page, "/"), (page, a_request(page))], tmp_path) == []


@pytest.mark.campaign
def test_every_screen_meets_wcag(log_in: LogIn, tmp_path: Path) -> None:
    """The operator's screens are included."""
    page, operator = log_in("mei"), log_in("rosa")
    first = a_request(page)
    pages = [(page, path) for path in (*SCREENS, first)] + [(operator, path) for path in ("/control", first)]
    assert find_accessibility_faults(pages, tmp_path) == []


def test_play_has_something_to_show_on_every_page(log_in: LogIn) -> None:
    """Levels, a pending promotion, audit samples and findings, a permit and a workflow."""
    page = log_in("mei")
    for path, text in (
        ("/agents", "Level 1"),
        ("/agents/apprentice", "The promotion to level 1 is waiting"),
        ("/agents/supporter", "Wrong: 1."),
        ("/?kind=audit", "Publish the article"),
        ("/permits", "2 of 20 uses"),
        ("/?words=workflow", "Refund order"),
    ):
        page.goto(address(page) + path)
        expect(page.locator("main")).to_contain_text(text)


def send_now(page: Page, output: str) -> None:
    page.get_by_role("button", name="Send now").click()
    expect(page.locator("#outbox")).to_contain_text(output)


def a_request(page: Page) -> str:
    """Return the path of an open request."""
    page.goto(f"{address(page)}/?words=deployer")
    return page.locator(".line", has_text="deployer").locator(".name").first.get_attribute("href") or ""


@pytest.mark.smoke
def test_a_reviewer_clears_a_request_with_the_keyboard_and_the_worker_runs_it(deployer: Agent, log_in: LogIn) -> None:
    """Log in, go to it, take it, tighten its limit, approve: the worker gets the tighter limit."""
    request_id = ask(deployer, "by-keys", "job.deploy.by-keys")
    page = log_in("ken")
    page.goto(f"{address(page)}/?words=by-keys")
    expect(page.locator(f"#open-{request_id}")).to_be_visible()  # it appears without a reload
    page.keyboard.press("j")
    page.keyboard.press("Enter")
    page.wait_for_url("**/requests/**")
    page.keyboard.press("c")
    expect(page.locator("#notice")).to_contain_text("Claimed")
    expect(page.get_by_text("You have claimed it")).to_be_visible(timeout=WAIT_MS)
    page.get_by_label("Maximum run time").fill("120")
    page.locator("#reason").fill("the window is open")
    page.locator("#reason").blur()
    page.keyboard.press("a")
    page.keyboard.press("Enter")
    send_now(page, "Approved.")
    assert outcome(deployer, "by-keys").value == {"done": True, "had_to_end_within_sec": 120}


@pytest.mark.campaign
def test_of_two_who_decide_at_once_the_loser_is_told(deployer: Agent, log_in: LogIn) -> None:
    """An onlooker's page shows the end without a reload.

    The late reviewer, without JavaScript, is told who was first.
    """
    request_id = ask(deployer, "race")
    ken, late, onlooker = log_in("ken"), log_in("mei", java_script_enabled=False), log_in("mei")
    for page in (ken, onlooker):
        page.goto(f"{address(page)}/requests/{request_id}")
    # Without JavaScript, the session's token is passed on in the address.
    late.goto(f"{address(late)}/requests/{request_id}?{late.url.partition('?')[2]}")
    ken.get_by_role("button", name="Approve").click()
    ken.close()  # the server sends it after its ten seconds
    expect(onlooker.get_by_role("heading", name="Closed")).to_be_visible(timeout=WAIT_MS)
    expect(onlooker.get_by_role("button", name="Approve")).to_be_hidden()
    late.get_by_role("button", name="Approve").click()
    expect(late.locator("#outbox")).to_contain_text("Ken Adeyemi decided first")


def test_an_offline_page_keeps_the_input_and_claims_no_success(deployer: Agent, log_in: LogIn) -> None:
    """The web UI says that the server does not answer, keeps what was typed, and recovers with the connection."""
    request_id = ask(deployer, "tunnel")
    page = log_in("ken")
    page.goto(f"{address(page)}/requests/{request_id}")
    page.locator("#reason").fill("not today")
    page.context.set_offline(True)
    expect(page.locator("#offline")).to_be_visible(timeout=WAIT_MS)
    page.get_by_role("button", name="Deny").click()
    expect(page.locator("#no-answer")).to_be_visible(timeout=WAIT_MS)
    expect(page.locator("#reason")).to_have_value("not today")
    page.context.set_offline(False)
    expect(page.locator("#offline")).to_be_hidden(timeout=WAIT_MS)
    page.get_by_role("button", name="Deny").click()
    send_now(page, "Denied.")
    assert outcome(deployer, "tunnel").reason == "not today"


def test_an_operator_previews_a_pause_and_sends_it(deployer: Agent, log_in: LogIn) -> None:
    """The logged-in person signs the pause, every gate confirms it, and the web UI shows it until the resume."""
    ask(deployer, "held-here")
    page = log_in("rosa")
    page.goto(f"{address(page)}/control")
    page.get_by_label("Pause").check()
    page.get_by_role("textbox", name="Scope").fill("job:deployer/held-here")
    page.get_by_role("textbox", name="Reason").fill("a rehearsal")
    page.get_by_role("button", name="Show what this affects").click()
    expect(page.get_by_text("1 waiting for approval")).to_be_visible(timeout=WAIT_MS)
    expect(page.get_by_text("running now")).to_be_visible()
    page.get_by_role("button", name="Pause").click()
    expect(page.locator("#notice")).to_contain_text("Every gate process confirmed it", timeout=WAIT_MS)
    page.get_by_role("button", name="Resume").click()
    page.get_by_role("region", name="Resume").get_by_role("button", name="Resume").click()
    expect(page.get_by_role("heading", name="Nothing is paused")).to_be_visible(timeout=WAIT_MS)


@pytest.mark.campaign
def test_a_killed_web_ui_restarts_without_losing_anything(play: Settings, deployer: Agent, log_in: LogIn) -> None:
    """The address, the sessions and the typed text survive, and the verdict is accepted."""
    request_id = ask(deployer, "killed")
    page = log_in("ken")
    page.goto(f"{address(page)}/requests/{request_id}")
    page.locator("#reason").fill("after all")
    os.kill(json.loads((play.run_dir / "run" / "web.0.json").read_text())["pid"], signal.SIGKILL)
    expect(page.locator("#offline")).to_be_visible(timeout=WAIT_MS)
    expect(page.locator("#offline")).to_be_hidden(timeout=3 * WAIT_MS)
    page.get_by_role("button", name="Deny").click()
    send_now(page, "Denied.")
    assert outcome(deployer, "killed").reason == "after all"


def test_the_page_may_ask_kafka_whether_gate_and_desk_run(play: Settings) -> None:
    """The web UI's own Kafka login is enough."""
    assert find_missing_services(play) == ()


@pytest.mark.campaign
@pytest.mark.parametrize("name", ["gate", "desk"])
def test_a_frozen_processor_is_reported_until_it_is_back(play: Settings, log_in: LogIn, name: str) -> None:
    """Kafka drops it from its group, and open pages show that without a reload."""
    message = log_in("ken").locator("#outbox").get_by_text(f"The {name} is not running")
    pid = json.loads((play.run_dir / "run" / f"{name}.0.json").read_text())["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        expect(message).to_be_visible(timeout=3 * WAIT_MS)
    finally:
        os.kill(pid, signal.SIGCONT)
    expect(message).to_be_hidden(timeout=3 * WAIT_MS)
