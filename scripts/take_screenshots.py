"""Take the screenshots of the web UI that the documents show, from a running `make play`.

    make play PLAY_FLAGS="--run-dir /tmp/play"                 # in one terminal
    .venv/bin/python scripts/take_screenshots.py /tmp/play     # in another, a few minutes later

The wait gives the board's charts more than one point. The script needs Chromium (`make browser`), and replaces the
files `docs/images/page-*.png`. If `pngquant` is installed, the files are much smaller.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urljoin

from playwright.sync_api import Page, sync_playwright

from sluicegate import Settings
from sluicegate.web.login_link import create_login_link

IMAGES: Final = Path(__file__).resolve().parent.parent / "docs" / "images"
WIDTH_PX: Final = 1280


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
    path = IMAGES / f"page-{screenshot.name}.png"
    page.screenshot(path=path)
    if pngquant := shutil.which("pngquant"):
        subprocess.run([pngquant, "--nofs", "--strip", "--force", "--output", path, path], check=True)


def main() -> None:
    """Log in as Mei, who may see all of these pages, and take every screenshot."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("run_dir", type=Path, help="the folder that `make play` was given as --run-dir")
    settings = Settings(run_dir=parser.parse_args().run_dir)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=shutil.which("chromium") or shutil.which("google-chrome"),
            args=["--no-sandbox"] if os.geteuid() == 0 else [],
        )
        page = browser.new_page(reduced_motion="reduce", service_workers="block", timezone_id="Europe/London")
        page.goto(create_login_link(settings, "mei"))
        page.locator("main button.main").click()
        page.locator("#queue").wait_for(state="attached")
        for screenshot in SCREENSHOTS:
            take_screenshot(page, screenshot)
        browser.close()


if __name__ == "__main__":
    main()
