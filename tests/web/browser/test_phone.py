"""The web UI on a phone: one-handed use, installation, notifications and offline mode."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from playwright.sync_api import Browser, expect

from tests.support.waiting import until
from tests.support.web import web_world
from tests.support.web.browsing import CHROMIUM, WAIT_MS, LogIn, logged_in

PHONE: dict[str, Any] = {"viewport": {"width": 360, "height": 740}, "has_touch": True, "is_mobile": True}
ENDPOINT = "https://fcm.googleapis.com/fcm/send/device"
NOTIFICATIONS = "async () => (await (await navigator.serviceWorker.ready).getNotifications()).map(each => each.body)"


def test_one_thumb_reaches_every_page_and_pauses_everything(log_in_offline: LogIn, world: web_world.WebUi) -> None:
    """Each link is whole, large enough, and in the lower half of the screen."""
    page = log_in_offline("rosa", **PHONE)
    pages = page.get_by_role("navigation", name="Pages")
    pages.get_by_role("button", name="More").tap()
    links = pages.get_by_role("link").all()
    assert len(links) == len({locator.get_attribute("href") for locator in pages.locator("a").all()})
    for box in (link.bounding_box() for link in links):
        assert box is not None
        assert min(box["width"], box["height"]) >= 44
        assert 0 <= box["x"] <= 360 - box["width"]
        assert 370 <= box["y"] <= 740 - box["height"]
    pages.get_by_role("link", name="Control").tap()
    page.get_by_role("radio", name="Pause").tap()
    page.get_by_label("Scope", exact=True).fill("everything")
    page.get_by_label("Reason").fill("at night")
    page.get_by_role("button", name="Show what this affects").tap()
    page.get_by_role("button", name="Pause").tap()
    expect(page.locator("#notice")).to_contain_text("Paused")
    assert world.control_client.sent_commands == [("rosa", "pause", "everything", "at night")]


def test_the_app_can_be_installed_and_shows_push_notifications(
    chromium: Browser, world: web_world.WebUi, tmp_path: Path
) -> None:
    """No push service is reachable here, so the test fakes the subscription and the debugger delivers the push."""
    # With a profile, because Chromium installs nothing in a private window.
    launch = chromium.browser_type.launch_persistent_context
    with launch(tmp_path / "profile", executable_path=CHROMIUM, permissions=["notifications"], **PHONE) as phone:
        page, origin = phone.new_page(), world.app_state.web_url
        page.add_init_script(f"PushManager.prototype.subscribe = async () => ({{endpoint: '{ENDPOINT}'}})")
        page.goto(f"{origin}/login")
        page.get_by_label("Your token").fill("token-ken")
        logged_in(page).goto(f"{origin}/settings")
        page.get_by_label("Tell me when").tap()
        expect(page.locator("#push")).to_contain_text("On.", timeout=WAIT_MS)
        assert [device.endpoint for device in world.app_state.devices.list_all()] == [ENDPOINT]

        debugger, workers = phone.new_cdp_session(page), list[Any]()
        assert debugger.send("Page.getInstallabilityErrors")["installabilityErrors"] == []
        debugger.on("ServiceWorker.workerRegistrationUpdated", lambda reply: workers.extend(reply["registrations"]))
        debugger.send("ServiceWorker.enable")
        until(lambda: page.title() and origin in str(workers))
        ours = next(worker for worker in workers if worker["scopeURL"].startswith(origin))

        def pushed() -> list[str]:
            push = {"origin": origin, "registrationId": ours["registrationId"], "data": ""}
            found: list[str] = page.evaluate(NOTIFICATIONS)
            debugger.send("ServiceWorker.deliverPushMessage", push)
            return found

        assert until(pushed) == ["A request needs your decision."]
        page.get_by_label("Tell me when").tap()
        expect(page.locator("#push")).to_contain_text("Off.", timeout=WAIT_MS)
        assert world.app_state.devices.list_all() == []

        phone.set_offline(True)
        page.goto(origin)
        expect(page.get_by_role("heading")).to_have_text("No connection")
