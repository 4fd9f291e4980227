"""Take the screenshots of the web UI that the documents show, most of them from a running `make play`.

    make play PLAY_FLAGS="--run-dir /tmp/play"                 # in one terminal
    .venv/bin/python scripts/take_screenshots.py /tmp/play     # in another, a few minutes later

The wait gives the board's charts more than one point. The pictures of a trace, a letter and a run show examples from
`tests/support/web`, which need no Kafka. Without a run folder, the script takes only these three.

The script needs Chromium (`make browser`), and replaces the files `docs/images/page-*.png`. If `pngquant` is installed,
the files are much smaller.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urljoin

import pytest
from playwright.sync_api import Browser, Page, sync_playwright

from sluicegate import Settings
from sluicegate.web.login_link import create_login_link
from tests.support.project_sources import ROOT
from tests.support.web import cases, letters, runs
from tests.support.web.web_world import WebUi, serve_offline

IMAGES: Final = ROOT / "docs" / "images"
WIDTH_PX: Final = 1280
TRACE_HEIGHT_PX: Final = 1100
TRACE_ZOOM: Final = 0.76
"""At this zoom the README's picture shows the whole case."""


class Screenshot(NamedTuple):
    """The top ``height_px`` of the page at ``path``, or of the page behind its first link that contains ``link``."""

    name: str
    path: str
    height_px: int
    link: str = ""


SCREENSHOTS: Final = (
    Screenshot("queue", "/", 842),
    Screenshot("request", "/?words=deployer", 900, link="1.4.2"),
    Screenshot("audit", "/?kind=audit", 960, link="Publish the article"),
    Screenshot("job", "/jobs?words=1.4.1", 780, link="1.4.1"),
    Screenshot("agents", "/agents", 670),
    Screenshot("agent", "/agents/supporter", 720),
    Screenshot("board", "/board", 1224),
)


def take_screenshot(page: Page, screenshot: Screenshot) -> None:
    """Save one screenshot in `IMAGES`."""
    page.set_viewport_size({"width": WIDTH_PX, "height": screenshot.height_px})
    page.goto(urljoin(page.url, screenshot.path))
    if screenshot.link:
        page.goto(urljoin(page.url, page.get_by_role("link", name=screenshot.link).first.get_attribute("href")))
    page.wait_for_timeout(3_000)  # scripts draw the charts and load the raw events
    save(screenshot.name, page.screenshot())


def save(name: str, picture: bytes) -> None:
    """Write a picture to `IMAGES`, and compress it."""
    path = IMAGES / f"page-{name}.png"
    path.write_bytes(picture)
    if pngquant := shutil.which("pngquant"):
        subprocess.run([pngquant, "--nofs", "--strip", "--force", "--output", path, path], check=True)


def open_page(browser: Browser, **options: Any) -> Page:
    """Open a page in a new browser context with these further options."""
    return browser.new_page(reduced_motion="reduce", service_workers="block", timezone_id="Europe/London", **options)


def log_in(page: Page) -> None:
    """Send the login form, and wait for the queue."""
    page.locator("main button.main").click()
    page.locator("#queue").wait_for(state="attached")


@contextmanager
def serve() -> Iterator[WebUi]:
    """Serve an empty web UI without Kafka during the block."""
    with tempfile.TemporaryDirectory() as folder, serve_offline(Path(folder)) as web_ui:
        yield web_ui


def open_example(browser: Browser, web_ui: WebUi, path: str, height_px: int, zoom: float = 1) -> Page:
    """Open a page of a web UI without Kafka as Mei."""
    viewport = {"width": round(WIDTH_PX / zoom), "height": round(height_px / zoom)}
    page = open_page(browser, viewport=viewport, device_scale_factor=zoom)
    page.goto(f"{web_ui.app_state.web_url}/login")
    page.locator("[name=secret]").fill("token-mei")
    log_in(page)
    page.goto(urljoin(page.url, path))
    page.locator("main h1").wait_for()
    return page


def take_example_screenshots(browser: Browser) -> None:
    """Save the pictures of a trace, a letter and a run."""
    with serve() as web_ui, pytest.MonkeyPatch.context() as monkeypatch:
        world, job = cases.submit_shop_refund(web_ui.run_dir)
        cases.show_case(world, web_ui, monkeypatch)
        path = f"/requests/{world.request(job).request_id}"
        with open_example(browser, web_ui, path, TRACE_HEIGHT_PX, TRACE_ZOOM) as page:
            save("trace", page.screenshot())
    with serve() as web_ui:
        letters.ask_about_letter(web_ui)
        with open_example(browser, web_ui, "/requests/r1", 1600) as page:
            page.get_by_text("Edit the letter", exact=True).click()
            page.locator("[name='edit.body']").fill(letters.EDITED)
            page.locator(".letter-body ins").wait_for()
            save("letter", page.locator(".panel:has(.letter)").screenshot())
    with serve() as web_ui:
        runs.show(runs.begin_refund(), web_ui)
        with open_example(browser, web_ui, "/runs/r", 730) as page:
            save("run", page.screenshot())


def main() -> None:
    """Take the screenshots as Mei, who may see all of these pages."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("run_dir", type=Path, nargs="?", help="the folder that `make play` was given as --run-dir")
    run_dir = parser.parse_args().run_dir
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=shutil.which("chromium") or shutil.which("google-chrome"),
            args=["--no-sandbox"] if os.geteuid() == 0 else [],
        )
        take_example_screenshots(browser)
        if run_dir is not None:
            page = open_page(browser)
            page.goto(create_login_link(Settings(run_dir=run_dir), "mei"))
            log_in(page)
            for screenshot in SCREENSHOTS:
                take_screenshot(page, screenshot)
        browser.close()


if __name__ == "__main__":
    main()
