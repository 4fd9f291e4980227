"""Reviewing in Chromium, and the faults that pages get. The server's clock stands still unless a test moves it."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any

import msgspec
import pytest
from playwright.sync_api import Locator, Page, Route, expect

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.web.review.delivery import UNDO_MS
from tests.support.web.browsing import LogIn, address, find_accessibility_faults, logged_in
from tests.support.web.reviewing import advance, offer_conversation, refund, rich, verdicts
from tests.support.web.web_world import WebUi as World

UNCOVERED = """it => {
    const box = it.getBoundingClientRect();
    return it.contains(document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2));
}"""


@pytest.fixture(autouse=True)
def _open_three_requests(world: World) -> None:
    advance(world)
    for number in (1, 2, 3):
        refund(world, number)


def at(page: Page, path: str) -> Page:
    page.goto(address(page) + path)
    return page


def tab(page: Page, path: str) -> Page:
    other = page.context.new_page()
    other.goto(address(page) + path)
    return other


def keys(page: Page, names: str, leads_to: str = "") -> None:
    for name in names.split():
        page.keyboard.press(name)
    if leads_to:
        page.wait_for_url(f"**{leads_to}")


def button(page: Page, name: str) -> Locator:
    return page.get_by_role("button", name=name, exact=True)


def says(page: Page, text: str) -> None:
    expect(page.locator("#outbox")).to_contain_text(text)


def drafts(page: Page) -> Any:
    return page.evaluate("Object.keys(localStorage).filter(key => key.startsWith('draft/'))")


def test_decisions_flow_by_keys_and_the_last_is_undone(world: World, log_in_offline: LogIn) -> None:
    """Each decision takes three keys. It is sent after ten seconds, even if the tab is closed."""
    page = at(log_in_offline("ken"), "/")
    expect(page.locator("#row-r1 h3")).to_have_text("1,201.50 USD Refund order A-1 to Acme Ltd")
    keys(page, "n", "/r1")
    keys(page, "a Enter")
    expect(page.locator("#next")).to_be_focused()
    keys(page, "Enter", "/r2")
    keys(page, "d n o Escape d Enter")
    expect(page.locator("#announcer")).to_contain_text("Your denial will be sent in")
    assert drafts(page) == []
    advance(world, UNDO_MS - 1)
    keys(page, "z", "/r2")
    expect(page.locator("#reason")).to_have_value("no")
    assert verdicts(world) == []
    other = tab(page, "/me")
    page.close()
    advance(world, 1)
    says(other, "Approved. Refund order A-1")
    assert verdicts(world) == [("approve", "r1", None)]


def test_keys_approve_for_a_conversation(world: World, log_in_offline: LogIn) -> None:
    """The script sends which button was pressed, also after an error, and the typed reason survives that error."""
    offer = offer_conversation()
    page = at(log_in_offline("ken"), f"/requests/{refund(world, 4, **offer, editable=['order'])}")
    page.get_by_text("Edit before you approve").click()
    page.locator("[name='edit.order']").fill("A-5")
    keys(page, "Escape r o k Escape v Enter")
    expect(page.get_by_text("An edited job cannot be approved for its conversation")).to_be_visible()
    page.locator("[name='edit.order']").fill("A-4")
    keys(page, "Escape v Enter")
    button(page, "Send now").click()
    says(page, "Approved")
    assert [(item[3], item[7]["permit"]) for item in world.done if item[1] == "approve"] == [
        ("ok", offer["conversation_permit"])
    ]


def test_keys_search_go_to_pages_and_can_be_turned_off(world: World, log_in_offline: LogIn) -> None:
    """WCAG 2.1.4. The search finds words of titles."""
    refund(world, 4, customer="Zenith")
    page = at(log_in_offline("ken"), "/")
    keys(page, "/ z e n Escape")
    expect(page.locator(".line")).to_have_count(1)
    keys(page, "g m", "/me")
    keys(page, "? Space Escape")
    keys(at(page, "/"), "j ?")
    assert page.evaluate("document.activeElement === document.body")
    button(page, "Keyboard shortcuts").click()
    keys(page, "Space Escape j j k")
    expect(page.locator("#open-r1")).to_be_focused()


def test_code_tables_and_images_are_shown_as_such(world: World, log_in_offline: LogIn, tmp_path: Path) -> None:
    """Changes come first, then all of it; the exact text is one key away. In German, with a decision that waits."""
    page = at(log_in_offline("ken", locale="de-DE"), "/requests/r1")
    photo = page.screenshot(type="jpeg", clip={"x": 0, "y": 0, "width": 200, "height": 60}, caret="initial")
    button(page, "Genehmigen").click()
    says(page, "Ihre Genehmigung")
    world.desk.decide(refund(world, 4, rich(1)), "mei", reason="The parcel was lost")
    refund(world, 5, {**rich(2), "photo": base64.b64encode(photo).decode()})
    assert find_accessibility_faults([(page, "/several?id=r2&id=r3"), (page, "/requests/r5")], tmp_path) == []
    expect(page.locator(".excerpt .new")).to_contain_text("held = 2 WHERE id = 12")
    expect(page.locator("dd > .numbered li:not(.gone):visible")).to_have_count(20)
    expect(page.locator("tr.new td")).to_have_text(['"CHAIR-7"', "2", "310"])
    assert page.locator(".fields img").evaluate_all("all => all.map(each => each.naturalWidth)") == [240, 200]
    keys(page, "t")
    expect(page.get_by_text("data:image/png;base64")).to_be_visible()


def test_what_an_agent_writes_is_escaped(world: World, log_in_offline: LogIn) -> None:
    """In titles, names, code and cells, also in a row that the script adds."""
    hostile = "<img src=x class=planted>\u202egnp.exe"
    page = log_in_offline("ken")
    refund(world, 4, {hostile: f"a\n{hostile}", "rows": [{hostile: hostile}] * 2}, customer=hostile)

    def is_text() -> bool:
        expect(page.locator("main")).to_contain_text("<img src=x class=planted>\\u202egnp.exe")
        return page.locator(".planted").count() == 0 and "\u202e" not in page.content()

    assert is_text()
    at(page, "/requests/r4")
    assert is_text()


def test_several_are_each_shown_ticked_and_recorded(world: World, log_in_offline: LogIn) -> None:
    """What was shown but not ticked stays open. They share the time on the screen."""
    page = at(log_in_offline("ken"), "/?several=yes")
    keys(page, "j x j x j x a Enter")
    expect(page.locator("article .fields")).to_contain_text(["A-1", "A-2", "A-3"])
    advance(world, 9_000)
    keys(page, "j x j j x r o k Enter Escape a Enter")
    button(page, "Send now").click()
    says(page, "Approved. 2 requests")
    assert world.done == [("ken", "approve_many", ["r1", "r3"], "ok", {"summary_only": False})]
    looks = {world.looks.get(timeout=20)[1:] for _ in range(6)}
    assert looks == {(name, shown_ms) for name in ("r1", "r2", "r3") for shown_ms in (None, 3_000)}


def test_two_tabs_share_a_draft_and_a_decision(log_in_offline: LogIn) -> None:
    """A draft, with its constraints, outlives its tab. Going back after a decision shows that it is decided."""
    first = at(log_in_offline("ken"), "/requests/r1")
    first.get_by_label("Maximum run time").fill("60")
    page = tab(first, "/requests/r1")
    first.locator("#reason").fill("half a thought")
    expect(page.locator("#reason")).to_have_value("half a thought")
    first.close()
    other = tab(page, "/requests/r1")
    expect(other.get_by_label("Maximum run time")).to_have_value("60")
    button(page, "Approve").click()
    says(page, "Your approval")
    page.evaluate("history.back()")
    for item in (page, other):
        expect(item.get_by_role("heading", name="You have just decided this")).to_be_visible()
        expect(button(item, "Approve")).to_be_hidden()


def test_drafts_are_bounded_personal_and_end_with_the_logout(log_in_offline: LogIn) -> None:
    """Fifty are kept."""
    page = log_in_offline("ken")
    page.evaluate("""() => {
        const keep = (key, age) => localStorage[key] = JSON.stringify({at: Date.now() - age, iv: "", sealed: "eA=="});
        for (let n = 10; n < 70; n++) keep(`draft/ken/r${n}/answer`, 60000);
        keep("draft/mei/r1/answer", 0);
    }""")
    expect(at(page, "/requests/r1").locator("#reason")).to_have_value("")
    assert len(drafts(page)) == 50
    button(page, "Log out").click()
    page.wait_for_url("**/login")
    assert drafts(page) == ["draft/mei/r1/answer"]


def test_a_draft_is_encrypted_and_unreadable_after_an_erasure(
    world: World, log_in_offline: LogIn, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its key derives from the payload. An unencrypted draft of an older version is removed."""
    refund(world, 4, editable=["order"])
    page = log_in_offline("ken")
    page.evaluate("localStorage['draft/ken/r1/answer'] = JSON.stringify({at: Date.now(), values: {reason: 'Maria'}})")
    at(page, "/requests/r4").locator("#reason").fill("ask Maria")
    page.get_by_text("Edit before you approve").click()
    page.locator("[name='edit.order']").fill("für Maria")
    expect(tab(page, "/requests/r4").locator("[name='edit.order']")).to_have_value("für Maria")
    assert drafts(page) == ["draft/ken/r4/answer"]
    sealed = page.evaluate("JSON.parse(localStorage['draft/ken/r4/answer']).sealed")
    assert "Maria" not in page.evaluate("JSON.stringify(localStorage)") + str(base64.b64decode(sealed))
    secret = page.locator("#answer").get_attribute("data-draft-secret")
    erased = msgspec.structs.replace(world.desk.find("r4"), payload="", whole=False)  # type: ignore[type-var]  # it exists
    monkeypatch.setattr(world.desk, "find", lambda *_, **__: erased)
    expect(at(page, "/requests/r4").locator("#reason")).to_have_value("")
    assert str(secret) not in page.content()


def test_a_lost_session_loses_no_reason(world: World, log_in_offline: LogIn) -> None:
    """The web UI says so, and goes on after a login in another tab."""
    page = at(log_in_offline("ken"), "/requests/r1")
    page.locator("#reason").fill("half a thought")
    page.context.clear_cookies()
    with page.expect_response("**/deny"):
        button(page, "Deny").click()
    expect(page.locator("#logged-out")).to_be_visible()
    other = tab(page, "/login")
    other.locator("[name=secret]").fill("token-ken")
    logged_in(other).close()
    refund(world, 4)
    expect(page.locator("#logged-out")).to_be_hidden()
    button(page, "Deny").click()
    button(page, "Send now").click()
    says(page, "Denied.")
    assert verdicts(world) == [("deny", "r1", "half a thought")]


def test_a_verdict_that_comes_too_late_is_reported(world: World, log_in_offline: LogIn) -> None:
    """Somebody else decides during the undo window, or while the reviewer types. The typed reason is kept."""
    page = at(log_in_offline("ken"), "/requests/r1")
    page.locator("#reason").fill("my words")
    button(page, "Approve").click()
    says(page, "Your approval")
    world.desk.decide("r1", "mei", "deny")
    world.answer = VerdictAnswer(request_id="r1", verdict_id="", status="refused", code="already_resolved")
    advance(world, UNDO_MS)
    says(page, "Your approval did not count. Mei Tanaka decided first.")
    expect(at(page, "/requests/r1").get_by_label("What you typed")).to_have_value("my words")
    at(page, "/requests/r2").locator("#reason").fill("more words")
    world.desk.decide("r2", "mei")
    expect(button(page, "Approve")).to_be_hidden()
    expect(page.locator("#reason:visible")).to_have_value("more words")


@pytest.mark.parametrize("aim", ["hover", "focus"])
def test_no_row_moves_while_the_queue_changes(world: World, log_in_offline: LogIn, aim: str) -> None:
    """New requests come at the end and closed ones keep their place, until the reader asks for the new order."""
    page = at(log_in_offline("ken"), "/")
    page.mouse.move(0, 0)
    row = page.locator("#open-r2")
    getattr(row, aim)()
    place = row.bounding_box()
    world.desk.decide("r3", "mei")
    refund(world, 0)
    expect(page.locator("#arrived #row-r0")).to_be_visible()
    expect(page.locator("#row-r3[data-gone]")).to_be_visible()
    assert row.bounding_box() == place
    keys(page, ".")
    expect(page.locator(".open .name")).to_contain_text(["A-0", "A-1", "A-2"])
    expect(row).to_be_focused() if aim == "focus" else expect(page.locator(".line")).to_have_count(3)


@pytest.mark.parametrize(("width", "height"), [(390, 780), (640, 400)], ids=["phone", "zoom of 200 %"])
def test_one_thumb_decides_on_a_small_screen(log_in_offline: LogIn, width: int, height: int) -> None:
    """Without scrolling, each button is in sight and uncovered; on a phone, below the top two fifths."""
    page = at(log_in_offline("ken", viewport={"width": width, "height": height}, has_touch=True), "/")
    for name in ("#next", ".jump", "#approve", "[data-key=z]"):
        expect(page.locator(name)).to_be_in_viewport(ratio=0.99)
        page.wait_for_load_state()
        box = page.locator(name).bounding_box()
        assert box is not None
        assert box["height"] >= 44
        assert width > height or box["y"] > height * 0.4
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
        assert page.locator(name).evaluate(UNCOVERED)
        page.locator(name).tap()
    page.wait_for_url("**/r1")


def test_a_slow_connection_is_reported_and_sends_nothing_twice(world: World, log_in_offline: LogIn) -> None:
    """The network is throttled to 3G. A missing response and a failed undo are reported too."""
    page = at(log_in_offline("ken"), "/requests/r1")
    line = {"offline": False, "latency": 300, "downloadThroughput": 90_000, "uploadThroughput": 30_000}
    page.context.new_cdp_session(page).send("Network.emulateNetworkConditions", line)
    held: list[Route] = []
    page.route("**/deny", lambda route: held.append(route), times=1)  # noqa: PLW0108  # it takes no built-in
    page.route("**/undo", lambda route: route.abort())
    page.locator("#reason").fill("not today")
    with page.expect_request("**/deny"):
        button(page, "Deny").dblclick()
    expect(page.locator("#busy")).to_be_visible()
    held[0].abort()
    expect(page.locator("#no-answer")).to_be_visible()
    assert world.app_state.outbox.list_entries() == []
    button(page, "Deny").click()
    button(page, "Undo").click()
    expect(page.locator("#no-answer")).to_be_visible()
    assert [outbox_entry.given["reason"] for outbox_entry in world.app_state.outbox.list_entries()] == ["not today"]


def test_a_machine_without_a_network_can_still_decide(world: World, log_in_offline: LogIn) -> None:
    """The browser says that it is offline, but the server on 127.0.0.1 answers, and only that counts."""
    page = log_in_offline("ken")
    page.add_init_script("Object.defineProperty(navigator, 'onLine', { get: () => false })")
    at(page, "/requests/r1")
    page.evaluate("dispatchEvent(new Event('offline'))")
    world.desk.claim("r1", "ken")
    expect(page.locator("#history")).to_contain_text("claimed it")  # the page is listening again
    expect(page.locator("#offline")).to_be_hidden()
    button(page, "Approve").click()
    button(page, "Send now").click()
    says(page, "Approved.")


def test_a_gate_or_desk_that_is_down_is_reported(world: World, log_in_offline: LogIn) -> None:
    """A decision is shown as unconfirmed until the desk is back and has accepted it."""
    page = at(log_in_offline("ken"), "/requests/r1")
    world.app_state.get_down_services = lambda: ("gate", "desk")
    world.answer = VerdictAnswer(request_id="r1", verdict_id="", status="unanswered")
    says(page, "The gate is not running")
    says(page, "The desk is not running")
    button(page, "Approve").click()
    button(page, "Send now").click()
    says(page, "Your approval is not confirmed")
    world.app_state.get_down_services = tuple
    world.desk.decide("r1", "ken")
    says(page, "Approved.")
    expect(page.locator("#outbox")).not_to_contain_text("not running")
