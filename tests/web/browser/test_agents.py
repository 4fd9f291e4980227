"""Agents and the board in Chromium."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import Locator, Page, expect

from tests.bench.page.history import DAY_MS, History
from tests.support.web import web_world
from tests.support.web.agents_world import simulate_month
from tests.support.web.browsing import LogIn, address, find_accessibility_faults

PAINTED = """async () => {
  const chart = document.querySelector("[aria-labelledby=quarantines]");
  for (let frame = 0; frame < 600; frame++) {
    await new Promise(requestAnimationFrame);
    const [r, g, b] = getComputedStyle(chart.querySelector("svg")).color.match(/\\d+/g).map(Number);
    const canvas = chart.querySelector("canvas");
    const all = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height).data;
    if (all.some((_, at) => all[at] === r && all[at + 1] === g && all[at + 2] === b)) return true;
  }
}"""
"""Waits until the line has the colour of its legend. `wait_for_function` may need `eval`, which the CSP forbids."""


def quarantines(world: web_world.WebUi, page: Page) -> Locator:
    """The chart of a week with one quarantine three days ago, and one a day later."""
    now_ms, history = world.app_state.clock(), History()
    world.app_state.clock = lambda: now_ms  # so that midnight does not move the days
    for name, days in (("earlier", 3), ("later", 2)):
        world.desk.apply(*history.job(name, scenario="quarantined", at_ms=(now_ms // DAY_MS - days) * DAY_MS))
    page.goto(f"{address(page)}/board?period=week")
    assert page.evaluate(PAINTED)
    return page.get_by_role("region", name="Quarantines")


def test_an_owner_finds_in_two_clicks_why_the_agent_was_stopped(world: web_world.WebUi, log_in_offline: LogIn) -> None:
    """The timeline shows who stopped it, why, and what led to it."""
    simulate_month(world, 30)
    page = log_in_offline("rosa")
    page.get_by_role("link", name="Agents", exact=True).click()
    page.get_by_role("link", name="apprentice", exact=True).click()
    lines = ["Rosa Lindqvist: Until its prompt leaves out names", "Demoted from level 1 to 0", "named a customer"]
    expect(page.locator(".timeline > li")).to_contain_text(lines)
    assert page.evaluate("typeof uPlot") == "undefined"


def test_an_agent_is_paused_and_resumed_for_real(log_in: LogIn) -> None:
    """The gate confirms both, and the history has them from the log."""
    page = log_in("rosa")
    page.goto(f"{address(page)}/agents/cleaner")
    for button, reason, state in (("Pause", "Checking its list", "Paused"), ("Resume", "It is fine", "Not paused")):
        page.get_by_label("Reason").fill(reason)
        page.get_by_role("button", name=button, exact=True).click()
        expect(page.locator("h1")).to_contain_text(state)
        expect(page.locator("#notice")).to_contain_text("Every gate process confirmed it")
        expect(page.locator(".timeline")).to_contain_text(f"Rosa Lindqvist (operator/rosa): {reason}")


def test_the_keyboard_selects_a_chart_point_and_a_live_update_keeps_it(
    world: web_world.WebUi, log_in_offline: LogIn
) -> None:
    """Arrow keys choose the day, and its figure is read out. Dark mode is drawn at once."""
    page = log_in_offline("mei", timezone_id="UTC")
    plot = quarantines(world, page).get_by_role("slider")
    page.emulate_media(color_scheme="dark")
    assert page.evaluate(PAINTED)
    plot.press("ArrowLeft")
    assert (plot.get_attribute("aria-valuetext") or "").endswith("Quarantined results 1")
    world.desk.ask("new", queue="night-shift")
    expect(page.locator("#workload")).to_contain_text("night-shift")
    expect(page.locator("h1")).to_have_text("1 open request")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(page.locator("main .item")).to_contain_text(["earlier"])
    expect(page.locator("main .item")).to_have_count(1)


def test_touch_and_mouse_select_a_chart_point(world: web_world.WebUi, log_in_offline: LogIn) -> None:
    """A tap chooses the day and a second one its jobs; a click on the point goes there at once."""
    page = log_in_offline("mei", timezone_id="UTC", has_touch=True, viewport={"width": 390, "height": 800})
    chart = quarantines(world, page)
    area = chart.locator(".u-over")
    area.tap()
    chart.locator(".legend a").tap()
    expect(page.locator("main .item")).to_contain_text(["earlier"])
    page.go_back()
    assert page.evaluate(PAINTED)
    area.click(position={"x": area.evaluate("area => area.clientWidth / 2"), "y": 12})
    expect(page.locator("main .item")).to_contain_text(["earlier"])


def test_agents_and_board_meet_wcag(world: web_world.WebUi, log_in_offline: LogIn, tmp_path: Path) -> None:
    """Light, dark and on a phone; in German, whose words are longer."""
    simulate_month(world)
    rosa, mei = log_in_offline("rosa", locale="de-DE"), log_in_offline("mei", locale="de-DE")
    pages = [(rosa, "/agents"), (rosa, "/agents/apprentice"), (mei, "/board"), (mei, "/board/jobs?which=quarantined")]
    assert find_accessibility_faults(pages, tmp_path) == []
