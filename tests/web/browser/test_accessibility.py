"""Accessibility of the shared pages: components, languages, time zones, keyboard and screen reader."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import expect

from sluicegate.web.access.url_token import add_token
from tests.bench.page.history import generate_history
from tests.support.web import web_world
from tests.support.web.browsing import LogIn, address, find_accessibility_faults

CONTROLS = {"link", "button", "textbox", "searchbox", "combobox", "checkbox", "radio", "spinbutton", "image"}
STOPS_MAX = 200
FOCUS = """() => {
  const at = document.activeElement, name = at.outerHTML.slice(0, 90);
  if (at === document.body || window.first === at) return "out";
  window.first ??= at;
  const ringed = [at, at.closest("li")].some(each => each && getComputedStyle(each).outlineStyle !== "none");
  const seen = [...at.getClientRects()].some(box => [0.1, 0.5, 0.9].some(share =>
    at.contains(document.elementFromPoint(box.x + box.width / 2, box.y + box.height * share))));
  return !seen ? `covered: ${name}` : ringed || at.type === "date" ? "" : `no ring: ${name}`;
}"""
"""What is wrong with the focus (WCAG 2.4.7 and 2.4.11). The browser marks the parts of a date by itself."""


def test_the_shared_pages_meet_wcag(log_in_offline: LogIn, tmp_path: Path) -> None:
    """Light, dark and on a phone; in German, whose words are longer."""
    page = log_in_offline("rosa", locale="de-DE")
    assert (
        find_accessibility_faults([(page, path) for path in ("/parts", "/settings", "/control", "/me")], tmp_path) == []
    )


def test_language_colours_and_times_are_the_readers(log_in_offline: LogIn, world: web_world.WebUi) -> None:
    """The device's settings apply until the user chooses others."""
    page = log_in_offline("ken", locale="de-DE", timezone_id="Asia/Kathmandu")
    world.app_state.clock = lambda: 60_000
    page.goto(f"{address(page)}/parts")
    expect(page.locator("time").first).to_have_text("1. Jan., 05:31")
    page.goto(f"{address(page)}/settings")
    page.get_by_role("combobox", name="Sprache").select_option("English")
    page.get_by_role("combobox", name="Farben").select_option("dunkel")
    page.get_by_role("button", name="Speichern").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Settings")
    expect(page.locator("body")).to_have_css("background-color", "rgb(17, 24, 26)")


def test_keyboard_and_screen_reader_reach_everything(log_in_offline: LogIn, world: web_world.WebUi) -> None:
    """Each page has one main heading and names for all controls. The focus is visible and never trapped."""
    world.desk.apply(*generate_history(jobs=6, waiting=1, agents=2, now_ms=world.app_state.clock()))
    world.desk.ask("r1")
    page = log_in_offline("mei", viewport={"width": 640, "height": 450})  # a desktop at 200 % zoom
    debugger, faults = page.context.new_cdp_session(page), []
    for path in ("/", "/requests/r1", "/jobs", "/agents", "/agents/deployer", "/policy", "/board", "/me", "/settings"):
        answer = page.goto(add_token(address(page) + path, page.evaluate("localStorage.token")))
        assert answer is not None
        assert answer.ok, path
        expect(page.get_by_role("main").get_by_role("heading", level=1)).to_have_count(1)
        tree = [node for node in debugger.send("Accessibility.getFullAXTree")["nodes"] if not node["ignored"]]
        controls = [node for node in tree if node["role"]["value"] in CONTROLS]
        faults += [(path, f"no name: {node['role']['value']}") for node in controls if not node["name"]["value"]]
        for _ in range(STOPS_MAX):
            page.keyboard.press("Tab")
            if (actual := page.evaluate(FOCUS)) == "out":
                break
            faults += [(path, actual)] if actual else []
        else:
            faults.append((path, "Tab never leaves the page"))
    assert faults == []


def test_one_key_searches_from_any_page(log_in_offline: LogIn) -> None:
    """A page without a search of its own leads to that of the jobs."""
    page = log_in_offline("ken")
    page.goto(f"{address(page)}/settings")
    page.keyboard.press("/")
    expect(page.get_by_label("Title or id")).to_be_focused()
