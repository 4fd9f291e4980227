"""The web UI in Chromium: on a real `make play` (`log_in`), or on constructed events (`world` and `log_in_offline`)."""

from __future__ import annotations

import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, Final, Literal

import pytest
from playwright.sync_api import Browser, BrowserContext, Page, expect, sync_playwright

from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.demo.playground import OPEN_REQUESTS
from sluicegate.streams.settings import Settings
from sluicegate.web.login_link import create_login_link
from tests.support.project_sources import ROOT
from tests.support.waiting import until
from tests.support.web import web_world

AXE: Final = (ROOT / "tests" / "vendor" / "axe-core-4.14.1" / "axe.min.js").read_text("utf-8")
CHROMIUM: Final = shutil.which("chromium") or shutil.which("google-chrome")
HEADLESS_CHROMIUM: Final = shutil.which("chromium-headless-shell") or CHROMIUM
"""The same engine without the browser's own interface, which costs more CPU time in each window than most tests."""
PICTURES: Final = "SLUICEGATE_PICTURES"
"""Names a folder in which the screenshots are kept, those of dark screens and phones, too."""
WAIT_MS: Final = 20_000
WHOLE: Final = {"resultTypes": ["violations"], "preload": False, "rules": {"target-size": {"enabled": True}}}
CONTRAST: Final = {"resultTypes": ["violations"], "preload": False, "runOnly": ["color-contrast"]}
"""What differs between light and dark."""
SCHEMES: Final[tuple[tuple[Literal["light", "dark"], dict[str, Any]], ...]] = (("light", WHOLE), ("dark", CONTRAST))


@pytest.fixture(scope="package")
def play(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Settings]:
    """Run `make play` as a user does. At the end, interrupt it and check that it shuts down cleanly."""
    folder = tmp_path_factory.mktemp("play")
    command = [sys.executable, "-u", "-m", "sluicegate", "demo", "--play", "--run-dir", str(folder)]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        output = "".join(itertools.takewhile(lambda line: "Ctrl-C" not in line, process.stdout))
        try:
            waiting = re.search(r"(\d+) requests wait", output)
            assert waiting, output
            assert int(waiting[1]) >= OPEN_REQUESTS  # more jobs may just have been sampled for an audit
            assert output.count("/login?code=") == 2
            yield Settings(run_dir=folder, pools=("default", "deploy"))
        finally:
            process.send_signal(signal.SIGINT)
            rest = process.stdout.read()
    assert (process.returncode, rest.strip()) == (0, "ended")


@pytest.fixture(scope="package")
def deployer(play: Settings) -> Iterator[Agent]:
    """An agent that submits more jobs while the pages are open."""
    with Agent(play, "deployer") as agent:
        yield agent


@pytest.fixture(scope="package")
def chromium() -> Iterator[Browser]:
    assert CHROMIUM, "the tests of the page need chromium; run `make browser`"
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=HEADLESS_CHROMIUM, args=["--no-sandbox"] if os.geteuid() == 0 else []
        )
        yield browser
        browser.close()


LogIn = Callable[..., Page]


@pytest.fixture
def new_tab(chromium: Browser) -> Iterator[LogIn]:
    """Opens a browser of its own, with options of Playwright's contexts. No script may fail or break the CSP."""
    opened: list[BrowserContext] = []
    errors: list[str] = []
    expect.set_options(timeout=WAIT_MS)

    def open_one(**how: Any) -> Page:
        usual = {"viewport": {"width": 1280, "height": 900}, "reduced_motion": "reduce", "service_workers": "block"}
        context = chromium.new_context(**{**usual, **how})
        context.set_default_timeout(WAIT_MS)
        opened.append(context)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on(
            "console",
            lambda message: errors.append(message.text) if "Content Security Policy" in message.text else None,
        )
        return page

    yield open_one
    for context in opened:
        context.close()
    assert errors == []


def logged_in(page: Page) -> Page:
    page.locator("main button.main").click()
    expect(page.locator("#queue")).to_be_attached()
    return page


@pytest.fixture
def log_in(play: Settings, new_tab: LogIn) -> LogIn:
    """Logs a person in to `make play`."""

    def let_in(person: str, **how: Any) -> Page:
        page = new_tab(**how)
        page.goto(create_login_link(play, person))
        return logged_in(page)

    return let_in


@pytest.fixture
def world(tmp_path: Path) -> Iterator[web_world.WebUi]:
    """A web UI that is served without Kafka; the test supplies the events."""
    with web_world.serve_offline(tmp_path) as web_ui:
        yield web_ui


@pytest.fixture
def log_in_offline(world: web_world.WebUi, new_tab: LogIn) -> LogIn:
    """Logs a person in to `world`."""

    def let_in(person: str, **how: Any) -> Page:
        page = new_tab(**how)
        page.goto(f"{world.app_state.web_url}/login")
        if "timezone_id" in how:
            until(page.context.cookies)  # the server has learnt the zone
        page.locator("[name=secret]").fill(f"token-{person}")
        return logged_in(page)

    return let_in


def ask(deployer: Agent, job_id: str, topic: str = "job.deploy.web") -> str:
    """Submit a job that needs approval and return the id of its request."""
    judged = deployer.submit(topic, {"service": job_id, "version": "2"}, job_id=job_id).decision()
    assert isinstance(judged, Judged)
    assert judged.request_id
    return judged.request_id


def outcome(deployer: Agent, job_id: str) -> Any:
    return deployer.find(job_id).result()


def address(page: Page) -> str:
    return page.url.split("/", 3)[0] + "//" + page.url.split("/", 3)[2]


def expect_new_page(page: Page) -> AbstractContextManager[object]:
    """Wait, at the end of a `with` block, until the browser has loaded another document.

    Playwright's `expect_navigation` is not enough. It also returns for `history.replaceState`, which our pages call
    whenever they have scrolled, so a test would continue while its form is still being sent.
    """
    return page.expect_event("load")


def session_headers(page: Page) -> dict[str, str]:
    """Return what `page.request` must send besides the browser's cookies to be logged in."""
    return {"x-form-token": page.evaluate("localStorage.token")}


def find_accessibility_faults(pages: list[tuple[Page, str]], tmp_path: Path) -> list[tuple[str, ...]]:
    """What axe-core finds on these screens, light and dark, and whether one is wider than a phone."""
    folder = Path(os.environ.get(PICTURES) or tmp_path)
    faults: list[tuple[str, ...]] = []
    for who, path in pages:
        who.goto(address(who) + path)
        name = "-".join([who.evaluate("document.documentElement.lang"), *re.findall(r"\w+", path)])[:60]
        who.evaluate(AXE)
        for scheme, rules in SCHEMES:
            who.emulate_media(color_scheme=scheme)
            if PICTURES in os.environ:
                who.screenshot(path=folder / f"{name}-{scheme}.png", full_page=True, caret="initial")
            reply = who.evaluate("rules => axe.run(document, rules)", rules)
            faults += [
                (path, scheme, violation["id"], violation["nodes"][0]["html"][:200])
                for violation in reply["violations"]
            ]
        who.emulate_media(color_scheme="light")
        who.set_viewport_size({"width": 390, "height": 800})
        if PICTURES in os.environ:
            who.screenshot(path=folder / f"{name}-phone.png", full_page=True, caret="initial")
        who.set_viewport_size({"width": 320, "height": 800})  # WCAG 1.4.10: a desktop at 400 % zoom
        if who.evaluate("document.documentElement.scrollWidth > innerWidth"):
            faults.append((path, "phone", "wider than the window", ""))
        who.set_viewport_size({"width": 1280, "height": 900})
    return faults
