"""A real server on another port of the same host gets the browser's cookies. They must be of no use to it."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import httpx2
import pytest
from playwright.sync_api import Page, expect

from sluicegate.web.access.logins import create_link_code
from tests.support.web.browsing import LogIn, address, logged_in
from tests.support.web.reviewing import advance, refund, verdicts
from tests.support.web.web_world import WebUi

PATHS = ("/", "/requests/r1", "/jobs", "/login", "/settings", "/api/requests", "/events", "/nothing", "/worker.js")


class DevServer:
    """Serves ``script`` at every path, and keeps everything that it is sent."""

    def __init__(self) -> None:
        self.heard, self.cookies, self.script = list[str](), set[str](), ""
        dev = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                dev.heard.append(f"{self.path}\n{self.headers}")
                dev.cookies.add(self.headers.get("cookie", ""))
                self.send_response(200)
                self.send_header("content-type", "text/html")
                self.end_headers()
                self.wfile.write(f"<body><script>{dev.script}</script>".encode())

            def log_message(self, *_: Any, **__: Any) -> None:
                """Suppress the access log."""

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"


@pytest.fixture
def dev(world: WebUi) -> Iterator[DevServer]:
    advance(world)
    refund(world, 1)
    dev = DevServer()
    threading.Thread(target=dev.server.serve_forever, args=(0.02,), daemon=True).start()
    yield dev
    dev.server.shutdown()
    dev.server.server_close()


def shows_request(page: Page) -> None:
    expect(page.locator("#approve")).to_be_visible()


@pytest.mark.parametrize("javascript", [True, False])
def test_what_another_port_receives_reads_and_decides_nothing(
    world: WebUi, dev: DevServer, log_in_offline: LogIn, javascript: bool
) -> None:
    """The reviewer leaves for the dev server, which then tries every cookie that it got, also as a browser would."""
    page = log_in_offline("ken", java_script_enabled=javascript, service_workers="allow")
    token, origin = page.locator(".user-menu [name=token]").input_value(), address(page)
    page.locator("#queue a.name").click()
    shows_request(page)
    page.evaluate("url => { document.querySelector('.brand').href = url }", dev.url)
    page.locator(".brand").click()
    page.wait_for_url(f"{dev.url}/")
    for path in PATHS:
        page.goto(dev.url + path)
    assert any("sluicegate_" + origin.rpartition(":")[2] in cookie for cookie in dev.cookies)
    assert token not in str(dev.heard)
    for cookie in dev.cookies:
        for accept in ("text/html", "*/*"):
            headers = {"cookie": cookie, "accept": accept, "origin": origin, "referer": f"{origin}/"}
            with httpx2.Client(base_url=origin, headers=headers, trust_env=False) as thief:
                for path in PATHS:
                    with thief.stream("GET", path) as answer:
                        assert answer.status_code != 200 or path in ("/login", "/worker.js"), path
                        text = f"{answer.headers} {answer.read().decode()}"
                    assert not any(secret in text for secret in (token, "Ken", "refund")), path
                for path in ("/requests/r1/approve", "/api/requests/r1/approve", "/settings/push"):
                    assert thief.post(path).status_code in (401, 403), path
                thief.post("/logout")
    assert (verdicts(world), world.app_state.outbox.list_entries("ken")) == ([], [])
    page.goto(f"{origin}/requests/r1?token={token}")
    shows_request(page)


def test_a_page_on_another_port_cannot_use_the_browser(world: WebUi, dev: DevServer, log_in_offline: LogIn) -> None:
    """It fetches, frames, opens, posts a form and plants a token. It learns nothing, and the reviewer stays in."""
    page = log_in_offline("ken")
    token, origin = page.locator(".user-menu [name=token]").input_value(), address(page)
    dev.script = f"""
        const attempt = async (work) => {{ try {{ return String(await work()); }} catch {{ return "refused"; }} }};
        const ui = "{origin}", frame = document.body.appendChild(document.createElement("iframe"));
        const steal = async () => [
            await attempt(() => JSON.stringify(localStorage) + document.cookie),
            await attempt(async () => (await fetch(ui + "/api/requests", {{ credentials: "include" }})).text()),
            await attempt(() => fetch(ui + "/requests/r1/approve", {{ method: "POST", credentials: "include" }})),
            await attempt(async () => {{
                await new Promise((done) => {{ frame.onload = done; frame.src = ui + "/requests/r1"; }});
                return frame.contentWindow.location.href;
            }}),
            await attempt(() => window.opened.location.href),
            await attempt(() => JSON.stringify([performance.getEntries(), navigation.entries().map((it) => it.url)])),
        ];"""
    page = page.context.new_page()  # the first tab fails the test if the CSP has to refuse something
    page.goto(dev.url)
    with page.context.expect_page() as opened:
        page.evaluate("() => { window.opened = open(ui + '/requests/r1') }")
    shows_request(opened.value)
    loot = str(page.evaluate("steal()"))
    assert not any(secret in loot + str(dev.heard) for secret in (token, "refund"))
    for path in ("/?token=planted", f"/login?next={dev.url}", f"/login?next=/%5C{dev.url.removeprefix('http://')}"):
        page.goto(origin + path)
        expect(page.get_by_label("Your token")).to_be_visible()
    page.get_by_label("Your token").fill("token-ken")
    assert address(logged_in(page)) == origin
    assert (verdicts(world), world.app_state.outbox.list_entries("ken")) == ([], [])


def test_links_work_and_never_show_the_token(world: WebUi, dev: DevServer, new_tab: LogIn) -> None:
    """A login link, a link from elsewhere, a new tab, a reload and the JSON API. Any address is safe to share."""
    page, origin = new_tab(), world.app_state.web_url
    page.goto(f"{origin}/login?code={create_link_code(world.run_dir, 'ken', world.app_state.clock())}")
    expect(logged_in(page)).to_have_url(f"{origin}/")
    link = page.locator("#queue a.name")
    with page.context.expect_page() as opened:
        link.click(button="middle")
    shows_request(opened.value)
    expect(opened.value).to_have_url(f"{origin}/requests/r1")
    expect(link).to_have_attribute("href", "/requests/r1")
    page.goto(dev.url)
    page.evaluate("url => { location = url }", f"{origin}/requests/r1#decide")
    shows_request(page)
    page.reload()
    shows_request(page)
    expect(page).to_have_url(f"{origin}/requests/r1#decide")
    page.goto(f"{origin}/api/requests")
    expect(page.locator("pre")).to_contain_text('"request_id":"r1"')
    expect(page).to_have_url(f"{origin}/api/requests")
    page.goto(f"{origin}/login")
    expect(page.locator("#queue")).to_be_attached()


@pytest.mark.usefixtures("dev")
def test_going_back_keeps_the_scroll_position(log_in_offline: LogIn) -> None:
    """The page is loaded again with the token, which the browser takes for a new page."""
    page = log_in_offline("ken", viewport={"width": 1280, "height": 200})
    page.wait_for_load_state()
    page.evaluate("() => new Promise((done) => { addEventListener('scrollend', done); scrollTo(0, 100); })")
    page.goto(f"{address(page)}/requests/r1")
    page.evaluate("history.back()")
    expect(page.locator("#queue")).to_be_attached()
    page.wait_for_load_state()
    assert page.evaluate("scrollY") == 100


@pytest.mark.parametrize("loss", ["localStorage.clear()", "localStorage.token = 'of an earlier login'", None])
@pytest.mark.usefixtures("dev")
def test_a_browser_without_the_token_logs_in_again(log_in_offline: LogIn, loss: str | None) -> None:
    """Its storage was cleared, is out of date, or cannot be used without JavaScript. It then reaches the page."""
    page = log_in_offline("ken", java_script_enabled=loss is not None)
    if loss:
        page.evaluate(loss)
    page.goto(f"{address(page)}/requests/r1")
    page.get_by_label("Your token").fill("token-ken")
    page.get_by_role("button", name="Log in").click()
    shows_request(page)
