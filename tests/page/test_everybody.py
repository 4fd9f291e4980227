"""Parts, languages, time zones, keyboard and screen reader."""

from __future__ import annotations

from pathlib import Path

import web_world
from browsing import Enter, address, faults_of
from playwright.sync_api import expect


def test_the_shared_pages_meet_wcag(shown: Enter, tmp_path: Path) -> None:
    """Light, dark and on a phone; in German, whose words are longer."""
    page = shown("rosa", locale="de-DE")
    assert faults_of([(page, path) for path in ("/parts", "/settings", "/control", "/me")], tmp_path) == []


def test_language_colours_and_times_are_the_readers(shown: Enter, world: web_world.Page) -> None:
    """Those of the device, until the reader chooses."""
    page = shown("ken", locale="de-DE", timezone_id="Asia/Kathmandu")
    world.world.clock = lambda: 60_000
    page.goto(f"{address(page)}/parts")
    expect(page.locator("time").first).to_have_text("1. Jan., 05:31")
    page.goto(f"{address(page)}/settings")
    page.get_by_role("combobox", name="Sprache").select_option("English")
    page.get_by_role("combobox", name="Farben").select_option("dunkel")
    page.get_by_role("button", name="Speichern").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Settings")
    expect(page.locator("body")).to_have_css("background-color", "rgb(17, 24, 26)")
