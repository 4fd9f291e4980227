"""The web UI against a fake OIDC provider that tests control. tests/infra/platform has a real one."""

from __future__ import annotations

import base64
import hashlib
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx2
import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from starlette.testclient import TestClient

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import LoginChecked
from sluicegate.streams.keys.identity import derive_names_key
from sluicegate.streams.process.listening import open_web_socket
from sluicegate.streams.settings import Settings
from sluicegate.web.access.accounts import OidcSessions
from sluicegate.web.access.logins import create_link_code
from sluicegate.web.access.provider import OidcClient
from sluicegate.web.site.permissions import ActivePolicy
from tests.support.web.web_world import WebUi, keep_session
from tests.support.worlds.login_world import ISSUER, MEMBER, LoginWorld

KEY, OTHER_KEY = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
RECHECK_MS = 300_000


class OidcWorld(WebUi):
    """An enrolled web UI, its log and its provider."""

    def __init__(self, run_dir: Path) -> None:
        super().__init__(run_dir)
        self.company = company = LoginWorld()
        active = company.state().active
        assert active is not None
        policy = ActivePolicy(active.documents)
        self.app_state.policy = lambda: policy.with_logins(
            company.terms(), policy.compiled.get_web_entry(MEMBER, "page")
        )
        self.app_state.clock = lambda: company.log.clock_ms
        provider = OidcClient(httpx2.Client(transport=httpx2.MockTransport(self._answer)), "https://page.example/back")
        self.app_state.accounts = OidcSessions(provider, company.terms, self._write, derive_names_key(company.master))
        self.written: list[list[str]] = []
        self.claims: dict[str, Any] = {"sub": "u-1", "groups": ["ops", "choir"]}
        self.signing: tuple[Any, str] = (KEY, "ES256")
        self.published = KEY
        self.addresses = {name: f"{ISSUER}/{name}" for name in ("authorization_endpoint", "token_endpoint", "jwks_uri")}
        self.status = 200
        self._codes: dict[str, httpx2.QueryParams] = {}

    def _write(self, event: LoginChecked) -> None:
        assert self.company.report(event) is None
        self.written.append(event.groups)

    def _answer(self, request: httpx2.Request) -> httpx2.Response:
        if request.url.path == "/jwks_uri":
            key = jwt.algorithms.ECAlgorithm.to_jwk(self.published.public_key(), as_dict=True)
            return httpx2.Response(200, json={"keys": [key]})
        if request.url.path != "/token_endpoint":
            return httpx2.Response(200, json={"issuer": ISSUER, **self.addresses})
        form, status = httpx2.QueryParams(request.content), self.status
        claims = {"iss": ISSUER, "aud": "sluicegate", "iat": int(time.time()), "exp": int(time.time()) + 300}
        if form["grant_type"] == "authorization_code":
            asked = self._codes.pop(form["code"], httpx2.QueryParams())
            challenge = base64.urlsafe_b64encode(hashlib.sha256(form["code_verifier"].encode()).digest()).decode()
            claims["nonce"], status = (
                asked.get("nonce"),
                status if asked.get("code_challenge") == challenge[:-1] else 400,
            )
        token = jwt.encode({name: it for name, it in (claims | self.claims).items() if it is not None}, *self.signing)
        reply = {"id_token": token, "refresh_token": "r"} if status == 200 else {"error": "invalid_grant"}
        return httpx2.Response(status, json=reply)

    def leave(self, browser: TestClient, onward: str = "/api/me") -> dict[str, str]:
        """Go to the provider; returns what the browser brings back."""
        sent = browser.get("/login/oidc", params={"next": onward}, follow_redirects=False)
        code = self.company.new_id("code")
        self._codes[code] = httpx2.URL(sent.headers["location"]).params
        return {"code": code, "state": self._codes[code]["state"]}

    def log_in(self, status: int = 200) -> TestClient:
        """A new browser after the whole login, which ends with this status."""
        browser = self.browser()
        answer = browser.get("/login/callback", params=self.leave(browser))
        assert answer.status_code == status, (self.claims, answer.text)
        keep_session(browser, answer)
        return browser


@pytest.fixture
def oidc_world(tmp_path: Path) -> Iterator[OidcWorld]:
    oidc_world = OidcWorld(tmp_path)
    yield oidc_world
    oidc_world.close()


def me(browser: TestClient) -> Any:
    answer = browser.get("/api/me")
    return answer.json() if answer.is_success else answer.status_code


def test_only_the_subject_says_who_somebody_is(oidc_world: OidcWorld) -> None:
    """Claims that users can edit grant nothing. Only mapped groups reach the log."""
    oidc_world.claims |= {"name": "Ann", "preferred_username": "ann", "email": "u-ann", "roles": ["lead"]}
    actual = me(oidc_world.log_in())
    assert (actual["id"], actual["name"], actual["rights"]) == ("u-1", "Ann (u-1)", ["decide", "read"])
    assert oidc_world.written == [["ops"]]
    oidc_world.claims = {"sub": "u-ann", "name": "Bob"}
    assert me(oidc_world.log_in())["id"] == "ann"


def test_an_invalid_token_logs_nobody_in(oidc_world: OidcWorld) -> None:
    """It writes nothing to the log either. A new key of the provider is accepted at once."""
    good, soon = oidc_world.claims, time.time() + 3_600
    wrong: dict[str, list[Any]] = {
        "iss": [f"{ISSUER}.evil.example", ISSUER[:-1], None],
        "aud": ["other", ["sluicegate", "other"], None],
        "azp": ["other"],
        "exp": [time.time() - 3_600, None],
        "iat": [soon],
        "nbf": [soon],
        "nonce": ["other", None],
        "sub": ["", 7, "u\n1", "bob", None],
        "groups": [["choir"], "devops", {"ops": 1}, None],
        "_claim_names": [{"groups": "elsewhere"}],
    }
    for name, values in wrong.items():
        for value in values:
            oidc_world.claims = {**good, name: value}
            assert me(oidc_world.log_in(403)) == 401
    oidc_world.claims = good
    for oidc_world.signing in ((None, "none"), (b"s" * 32, "HS256"), (OTHER_KEY, "ES256")):
        assert me(oidc_world.log_in(403)) == 401
    assert oidc_world.written == []
    oidc_world.published = OTHER_KEY
    oidc_world.log_in()


def test_a_login_ends_in_the_browser_in_which_it_began(oidc_world: OidcWorld) -> None:
    """Planted, stolen and late codes are refused, as are another provider's. The login redirects to no other site."""
    victim, thief = oidc_world.browser(), oidc_world.browser()
    assert victim.get("/login/callback", params=oidc_world.leave(thief)).status_code == 403
    for change in (
        {"state": "x"},
        {"code": oidc_world.leave(victim)["code"]},
        {"code": ""},
        {"iss": "https://evil.example"},
    ):
        assert thief.get("/login/callback", params=oidc_world.leave(thief) | change).status_code == 403
    late = oidc_world.leave(victim)
    oidc_world.company.log.advance(600_000)
    assert victim.get("/login/callback", params=late).status_code == 403
    assert (me(victim), me(thief)) == (401, 401)
    back = victim.get("/login/callback", params=oidc_world.leave(victim, "//evil.example"), follow_redirects=False)
    assert re.fullmatch(r"/\?token=\w+", back.headers["location"])


def test_the_page_follows_no_provider_to_an_unsafe_address(oidc_world: OidcWorld) -> None:
    """Its configuration must name the policy's issuer, and TLS everywhere."""
    good = oidc_world.addresses
    for change in ({"issuer": "https://evil.example"}, {"token_endpoint": "http://id.example.com/token"}):
        oidc_world.addresses = good | change
        assert oidc_world.browser().get("/login/oidc", follow_redirects=False).status_code == 503


def test_a_session_follows_the_groups_within_recheck_sec(oidc_world: OidcWorld) -> None:
    """The log gets a record when they change, and before the last one expires; no others."""
    browser = oidc_world.log_in()
    for groups, after_ms, queues in (
        (["ops"], RECHECK_MS, ["ops-approvers"]),
        (["treasury"], RECHECK_MS - 1, ["ops-approvers"]),
        (["treasury"], 1, ["finance-approvers"]),
        (["treasury"], 4 * 3_600_000, ["finance-approvers"]),
    ):
        oidc_world.claims["groups"] = groups
        oidc_world.company.log.advance(after_ms)
        assert me(browser)["queues"] == queues
    oidc_world.claims["groups"] = None
    oidc_world.company.log.advance(RECHECK_MS)
    assert me(browser) == 401
    assert oidc_world.written == [["ops"], ["treasury"], ["treasury"], []]


def test_a_session_needs_the_providers_confirmation(oidc_world: OidcWorld) -> None:
    """It survives an outage, but ends after a refusal or a token for another subject."""
    browser, second = oidc_world.log_in(), oidc_world.log_in()
    for oidc_world.status, status in ((502, 503), (200, 200), (400, 401), (200, 401)):
        oidc_world.company.log.advance(RECHECK_MS)
        assert browser.get("/api/me").status_code == status
    oidc_world.claims["sub"] = "u-ann"
    assert me(second) == 401


def test_a_link_is_no_way_around_the_provider(oidc_world: OidcWorld) -> None:
    """In an enrolled web UI, links work only for the people that `pages` gives it."""
    oidc_world.log_in()
    for person, status in (("ann", 403), ("u-1", 403), ("cleo", 403), ("bob", 200)):
        code = create_link_code(oidc_world.run_dir, person, oidc_world.app_state.clock())
        assert oidc_world.browser().post("/login", data={"code": code}).status_code == status


def test_the_page_does_not_leave_loopback_without_tls(tmp_path: Path) -> None:
    """It needs its own certificate, or a proxy that has one."""
    with pytest.raises(BadInput, match="unencrypted"):
        open_web_socket(Settings(run_dir=tmp_path, web_host="192.0.2.1", web_url="http://page.example"))
