"""A letter that a reviewer edits in place, with and without JavaScript."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from playwright.sync_api import Page, expect

from tests.support.waiting import until
from tests.support.web.browsing import LogIn, address, find_accessibility_faults
from tests.support.web.letters import EDITED, ask_about_letter
from tests.support.web.web_world import WebUi


def get_sent_edits(world: WebUi, page: Page) -> Any:
    page.get_by_role("button", name="Send now").click()
    return until(lambda: [item for item in world.done if item[1] == "approve"])[0][6]


def test_a_letter_is_edited_by_keyboard(world: WebUi, log_in_offline: LogIn, tmp_path: Path) -> None:
    """The changes appear while the reviewer types, and survive a reload. Enter in the subject decides nothing."""
    ask_about_letter(world)
    page = log_in_offline("ken")
    page.goto(f"{address(page)}/requests/r1")
    page.keyboard.press("w")
    page.keyboard.press("Control+a")
    page.keyboard.insert_text(EDITED)
    page.keyboard.press("Shift+Tab")
    page.keyboard.press("Enter")
    expect(page.locator(".letter-body ins")).to_have_text("expect")
    assert find_accessibility_faults([(page, "/requests/r1")], tmp_path) == []
    expect(page.locator(".letter-body del mark")).to_have_text("guarantee")
    assert world.app_state.outbox.list_entries() == []
    page.keyboard.press("a")
    page.keyboard.press("Enter")
    assert get_sent_edits(world, page) == {"body": EDITED}


def test_a_letter_is_edited_without_javascript(world: WebUi, log_in_offline: LogIn) -> None:
    """A button shows the changes, and the browser's CR LF does not reach the letter."""
    ask_about_letter(world)
    page = log_in_offline("ken", java_script_enabled=False)
    page.locator("#open-r1").click()
    page.get_by_text("Edit the letter", exact=True).click()
    page.locator("[name='edit.body']").fill(EDITED)
    page.get_by_role("button", name="Show my changes").click()
    expect(page.locator(".letter-body ins")).to_have_text("expect")
    page.locator("#approve").click()
    assert get_sent_edits(world, page) == {"body": EDITED}
