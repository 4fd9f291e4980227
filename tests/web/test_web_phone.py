"""Push notifications, against a server that checks what RFC 8030 and RFC 8292 ask for."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from sluicegate.streams.process.loopback import Handler, LoopbackServer
from sluicegate.web.access.devices import PER_PERSON_MAX, SUBSCRIPTION_TTL_MS, Device
from sluicegate.web.phone.push import PUSH_GAP_MS, Pusher
from tests.support.web.app import send, token_of
from tests.support.web.web_world import WebUi, policy

CHROME = "https://fcm.googleapis.com/fcm/send/device"


class Phones:
    """A push service and three phones: those of Ken, of Rosa (the agent's owner) and of Ada (an auditor)."""

    def __init__(self, web_ui: WebUi) -> None:
        self.page, self.status, self._pusher = web_ui, 201, Pusher(web_ui.app_state)
        self._rang: list[str] = []
        point = base64.urlsafe_b64decode(web_ui.app_state.devices.public_key + "=")
        key, phones = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), point), self

        class Service(Handler):
            def do_POST(self) -> None:  # noqa: N802  # the base class names it so
                proof, named = self.headers["Authorization"].removeprefix("vapid t=").split(", k=")
                jwt.decode(proof, key, ["ES256"], {"require": ["exp", "sub"]}, audience=origin)
                assert (named, self.headers["Content-Length"]) == (web_ui.app_state.devices.public_key, "0")
                assert int(self.headers["TTL"]) > 0
                phones._rang.append(self.path[1:])
                self.answer(phones.status, b"", {})

        self.service = LoopbackServer(Service, 0, "")
        origin = f"http://127.0.0.1:{self.service.server_port}"
        for person in ("ken", "rosa", "ada"):
            login, _ = web_ui.app_state.sessions.begin(person, web_ui.policy.tokens[person], web_ui.app_state.clock())
            web_ui.app_state.devices.add(Device(f"{origin}/{person}", login))

    def notified_after(self, ms: int) -> list[str]:
        """Advance the clock by `ms`, run one round of pushes, and return who was notified."""
        now_ms, self._rang = self.page.app_state.clock() + ms, []
        self.page.app_state.clock = lambda: now_ms
        self._pusher.notify_devices()
        return self._rang


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        yield web_ui


@pytest.fixture
def phones(web_ui: WebUi) -> Iterator[Phones]:
    phones = Phones(web_ui)
    with phones.service:
        phones.service.start()
        web_ui.desk.ask("r1")
        yield phones


def test_a_phone_gets_one_push_for_what_its_person_may_decide(web_ui: WebUi, phones: Phones) -> None:
    """A request that arrives within a minute of a push is announced after that minute. A failed push is retried."""
    assert phones.notified_after(0) == ["ken"]
    web_ui.desk.ask("r2")
    assert phones.notified_after(PUSH_GAP_MS - 1) == []
    phones.status = 500
    assert phones.notified_after(1) == ["ken"]
    phones.status = 201
    assert phones.notified_after(PUSH_GAP_MS) == ["ken"]
    assert phones.notified_after(PUSH_GAP_MS) == []


@pytest.mark.parametrize("why", ["gone", "new token", "old"])
def test_a_phone_is_forgotten(web_ui: WebUi, phones: Phones, why: str) -> None:
    """If its service no longer knows it, its login was replaced, or nobody has logged in on it for long."""
    phones.status = 410 if why == "gone" else 201
    web_ui.policy = policy(ken="another") if why == "new token" else web_ui.policy
    phones.notified_after(2 * SUBSCRIPTION_TTL_MS if why == "old" else 0)
    assert "ken" not in [device.session.person for device in web_ui.app_state.devices.list_all()]


def test_the_page_pushes_to_push_services_only(web_ui: WebUi) -> None:
    """A subscription cannot make the web UI call any other address."""
    hosts = ("10.0.0.1", "fcm.googleapis.com.example.org", "fcm.googleapis.com@example.org", "x/.push.apple.com")
    for endpoint in (CHROME.replace("https", "http"), f"{CHROME}\nx", *(f"https://{host}/x" for host in hosts)):
        assert send(web_ui, "ken", "/settings/push", endpoint=endpoint).status_code == 400
    assert web_ui.app_state.devices.list_all() == []


def test_devices_are_limited_and_end_with_their_logout(web_ui: WebUi) -> None:
    """Those of other logins stay."""
    send(web_ui, "mei", "/settings/push", endpoint=CHROME)
    browser = web_ui.browser("ken")
    form = {"token": token_of(browser.get("/").text)}
    for number in range(PER_PERSON_MAX + 2):
        browser.post("/settings/push", data={**form, "endpoint": f"{CHROME}{number}"})
    assert len(web_ui.app_state.devices.list_all()) == 1 + PER_PERSON_MAX
    browser.post("/logout", data=form)
    assert [device.endpoint for device in web_ui.app_state.devices.list_all()] == [CHROME]


def test_only_static_files_are_compressed(web_ui: WebUi) -> None:
    """They are most of a first visit's bytes. Pages mix secrets with agents' text, so compression could leak them."""
    browser = web_ui.browser("ken")
    assert [browser.get(path).headers.get("content-encoding") for path in ("/static/page.css", "/")] == ["gzip", None]
