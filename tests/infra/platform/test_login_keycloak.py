"""docs/operations/login.md with a real Keycloak, Kafka and Chromium. The web UI has only its own files."""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, NamedTuple

import httpx2
import pytest
import yaml
from mcp import Client
from mcp.client.oauth import ClientCredentialsAuth
from playwright.sync_api import Browser, Page, sync_playwright

from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.clients.operator import read_control_state
from sluicegate.streams.keys.folder import OIDC_CA, OIDC_SECRET, get_keys_dir, write_private
from sluicegate.streams.process.listening import read_web_address
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import SLUICEGATE, Tenant, running_up
from tests.support.project_sources import ROOT
from tests.support.servers.keycloak import PASSWORD, Keycloak, certificate, free_port_on, starting_keycloak
from tests.support.waiting import until
from tests.support.web.browsing import HEADLESS_CHROMIUM, session_headers

SECRET: Final = "with+odd/signs:%20"
KEYS_HOST: Final = "127.0.7.2"
WAIT_SEC: Final = 120
USERS: Final = {"rosa": ["/reviewers"], "noor": [], "omar": ["/on-call"]}


class Company(NamedTuple):
    """Everything that runs. ``host`` is the environment of the web UI."""

    tenant: Tenant
    keycloak: Keycloak
    chromium: Browser
    url: str
    host: dict[str, str]

    def open(self, url: str) -> Page:
        """Open a URL in a new browser page."""
        page = self.chromium.new_page(ignore_https_errors=True, viewport={"width": 1100, "height": 700})
        page.set_default_timeout(WAIT_SEC * 1000)
        page.goto(url)
        return page

    def log_in(self, user: str, path: str = "/") -> Page:
        """Log in through Keycloak in a new browser page."""
        page = self.open(self.url + path)
        picture(page, "login")
        page.get_by_role("link", name="company account").click()
        page.locator("#username").fill(user)
        page.locator("#password").fill(PASSWORD)
        page.locator("#kc-login").click()
        page.wait_for_url(f"{self.url}/**")
        return page

    def ask(self, job_id: str) -> str:
        """Submit a job as Rosa's agent and return the path of its approval request."""
        with Agent(self.tenant.settings(), "deployer") as agent:
            judged = agent.submit("job.deploy.web", {"service": job_id, "version": "2"}, job_id=job_id).decision()
        assert isinstance(judged, Judged)
        return f"/requests/{judged.request_id}"

    def get(self, page: Page, path: str) -> int:
        """The status of a call to the JSON interface."""
        return page.request.get(f"{self.url}/api{path}", headers=session_headers(page)).status

    def post(self, page: Page, path: str, **body: str) -> Any:
        """The answer of the JSON interface."""
        page.goto(f"{self.url}/me")
        headers = {"x-form-token": page.locator("[name=token]").first.input_value()}
        return page.request.post(f"{self.url}/api{path}", data=body, headers=headers).json()


def picture(page: Page, name: str) -> None:
    if folder := os.environ.get("SLUICEGATE_PICTURES"):
        page.screenshot(path=Path(folder) / f"oidc-{name}.png")


def run(environment: dict[str, str], *args: str) -> str:
    done = subprocess.run(
        [*SLUICEGATE, *args],
        env=os.environ | environment,
        capture_output=True,
        text=True,
        timeout=WAIT_SEC,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def configure_as_in_the_guide(policies: Path, issuer: str) -> None:
    guide = yaml.safe_load((ROOT / "docs/operations/login.md").read_text().split("```yaml\n")[2].partition("```")[0])
    guide["oidc"] |= {"issuer": issuer, "recheck_sec": 1}
    for person in guide["people"]:
        person["subject"] = "none" if person["subject"] == "none" else f"id-of-{person['id']}"
    path = policies / "reviewers.yaml"
    path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | guide))
    path = policies / "agents.yaml"
    agents = yaml.safe_load(path.read_text()) | {"oidc": {"issuer": issuer, "subject_claim": "azp"}}
    agents["agents"][0]["subjects"] = ["bot", "bot-for-others", "bot-in-a-hurry"]
    path.write_text(yaml.safe_dump(agents))


def realm(url: str) -> dict[str, Any]:
    client = json.loads(
        (ROOT / "examples/files/keycloak-client.json").read_text().replace("https://review.example.com", url)
    )
    same = {"lastName": "Test", "enabled": True, "credentials": [{"type": "password", "value": PASSWORD}]}
    return {
        "realm": "acme",
        "enabled": True,
        "revokeRefreshToken": True,  # each works once
        "clients": [client | {"secret": SECRET}],
        "groups": [{"id": name, "name": name} for name in ("reviewers", "on-call")],
        "users": [
            {"id": f"id-of-{name}", "username": name, "firstName": name.title(), "email": f"{name}@example.com"}
            | {"groups": groups, **same}
            for name, groups in USERS.items()
        ],
    }


@pytest.fixture(scope="module")
def company(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Company]:
    folder, own = tmp_path_factory.mktemp("login"), tmp_path_factory.mktemp("page")
    cert, key = certificate(own)
    with ExitStack() as stack:
        keycloak = stack.enter_context(starting_keycloak(folder, cert, key))
        port = free_port_on(KEYS_HOST)
        (folder / "sluicegate.yaml").write_text(f"keys_host: {KEYS_HOST}\nkeys_port: {port}\n")
        up = running_up(broker, kafka_dir, folder, "login", lambda at: configure_as_in_the_guide(at, keycloak.issuer))
        tenant = stack.enter_context(up)
        for name, content in ((OIDC_SECRET, SECRET.encode()), (OIDC_CA, cert.read_bytes())):
            write_private(get_keys_dir(tenant.settings()) / name, content)
        keys = {"SLUICEGATE_KEYS_URL": f"https://{KEYS_HOST}:{port}"}
        run(tenant.environment | keys, "enrol", "web", "page1", "--out", str(own / "page1.yaml"))
        paths = {"CONFIG": own / "page1.yaml", "RUN_DIR": own / "run", "WEB_TLS_CERT": cert, "WEB_TLS_KEY": key}
        host = {f"SLUICEGATE_{name}": str(value) for name, value in paths.items()} | {"no_proxy": "*"}
        process = stack.enter_context(subprocess.Popen([*SLUICEGATE, "run", "web"], cwd=own, env=os.environ | host))
        stack.callback(process.kill)
        url = until(lambda: read_web_address(own / "run") or "", wait_sec=WAIT_SEC)
        keycloak.admin("POST", "", realm(url))
        playwright = stack.enter_context(sync_playwright())
        chromium = playwright.chromium.launch(executable_path=HEADLESS_CHROMIUM, args=["--no-proxy-server"])
        stack.callback(chromium.close)
        yield Company(tenant, keycloak, chromium, url, host)


def test_a_group_member_can_review_until_removed_from_the_group(company: Company, tmp_path: Path) -> None:
    """This needs no policy change. The proof says who signed, and `verify` agrees."""
    request, membership = company.ask("by-noor"), "/acme/users/id-of-noor/groups/reviewers"
    page = company.log_in("noor")
    assert "not in a group that may review" in page.get_by_role("alert").inner_text()
    picture(page, "refused")
    company.keycloak.admin("PUT", membership)
    page.get_by_role("link", name="company account").click()
    page.locator(f"a[href='{request}']").first.click()
    page.get_by_role("button", name="Approve").first.wait_for()
    picture(page, "request")
    assert all(cookie["secure"] and cookie["httpOnly"] for cookie in page.context.cookies(company.url))
    page.get_by_role("button", name="Approve").first.click()
    page.locator("#outbox", has_text="Approved.").wait_for()  # after the ten seconds for an undo
    company.keycloak.admin("DELETE", membership)
    until(lambda: company.get(page, "/me") == 401)
    proof, key, environment = tmp_path / "proof.json", tmp_path / "key", company.tenant.environment
    run(environment, "audit", "job", "by-noor", "--proof", str(proof))
    key.write_text(run(environment, "keys", "public"))
    story = run(environment, "verify", "--proof", str(proof), "--key", str(key))
    assert "signed by the enrolled web page1, for id-of-noor" in story
    assert "login of id-of-noor, in the groups /reviewers" in story
    run(company.tenant.environment, "verify")


def test_an_owner_is_recognised_and_a_disabled_account_is_logged_out(company: Company) -> None:
    """The desk refuses Rosa, who owns the agent. Mei has no account and logs in with a link from the web UI's host."""
    request = company.ask("by-mei")
    rosa = company.log_in("rosa")
    until(lambda: company.get(rosa, request) == 200)
    assert company.post(rosa, f"{request}/approve", reason="mine")["code"] == "own_agent"
    company.keycloak.admin("PUT", "/acme/users/id-of-rosa", {"enabled": False})
    until(lambda: company.get(rosa, "/me") == 401)
    mei = company.open(run(company.host, "reviewers", "login", "mei").strip())
    mei.get_by_role("button", name="Log in").click()
    mei.locator("#queue").wait_for()
    assert company.post(mei, f"{request}/approve", reason="fine")["status"] == "accepted"


def test_an_enrolled_web_ui_pauses_and_resumes(company: Company) -> None:
    """The web UI has no operator's key or password. A process that reads no policy also applies the pause."""
    page = company.log_in("omar", "/control")
    assert page.url == f"{company.url}/control"
    for word, paused in (("pause", ("tag:test",)), ("resume", ())):
        assert company.post(page, "/control", word=word, scope="tag:test", reason="a drill")["refused"] == ""
        assert read_control_state(company.tenant.settings()).pauses == paused


def add_machine_client(company: Company, name: str, audience: str, lifespan_sec: int = 300) -> None:
    mapper = {"name": "audience", "protocol": "openid-connect", "protocolMapper": "oidc-audience-mapper"}
    client = {
        "clientId": name,
        "secret": PASSWORD,
        "serviceAccountsEnabled": True,
        "attributes": {"access.token.lifespan": str(lifespan_sec)},
        "protocolMappers": [mapper | {"config": {"included.custom.audience": audience, "access.token.claim": "true"}}],
    }
    company.keycloak.admin("POST", "/acme/clients", client)


def trust_keycloak(company: Company) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=company.host["SLUICEGATE_WEB_TLS_CERT"])


def test_the_official_mcp_client_gets_its_token_from_keycloak(company: Company) -> None:
    """A client without a token is told where to get one."""
    url, issuer = f"{company.tenant.ready['api']}/mcp", company.keycloak.issuer
    add_machine_client(company, "bot", url)
    with httpx2.Client(trust_env=False) as http:
        challenge = http.post(url, json={}).headers["WWW-Authenticate"]
        described = http.get(challenge.split('"')[1]).json()
    assert (described["resource"], described["authorization_servers"]) == (url, [issuer])

    async def list_tools() -> list[str]:
        auth = ClientCredentialsAuth(
            url,
            issuer=issuer,
            client_id="bot",
            client_secret=PASSWORD,
            scopes=[],
            http_client_factory=lambda: httpx2.AsyncClient(verify=trust_keycloak(company), trust_env=False),
        )
        async with Client(url, auth=auth) as client:
            return [tool.name for tool in (await client.list_tools()).tools]

    with ThreadPoolExecutor() as thread:  # Playwright has this thread's event loop
        assert "sluicegate_result" in thread.submit(asyncio.run, list_tools()).result(WAIT_SEC)


@pytest.mark.parametrize(
    ("name", "path", "lifespan_sec", "status", "words"),
    [
        ("bot-for-others", "/other", 300, 401, "another audience"),
        ("bot-in-a-hurry", "/mcp", 1, 401, "has expired"),
        ("stranger", "/mcp", 300, 403, "no agent has the `azp` `stranger`"),
    ],
)
def test_other_tokens_of_keycloak_are_refused(
    company: Company, name: str, path: str, lifespan_sec: int, status: int, words: str
) -> None:
    """At `/mcp` and at the rest of the agent API."""
    api = company.tenant.ready["api"]
    add_machine_client(company, name, api + path, lifespan_sec)
    with httpx2.Client(verify=trust_keycloak(company), trust_env=False) as http:
        form = {"grant_type": "client_credentials", "client_id": name, "client_secret": PASSWORD}
        token = http.post(f"{company.keycloak.issuer}/protocol/openid-connect/token", data=form).json()["access_token"]
        http.headers["Authorization"] = f"Bearer {token}"
        until(lambda: words in http.get(f"{api}/v1/tools").text)
        refused = http.post(f"{api}/mcp", json={})
    assert (refused.status_code, words in refused.text) == (status, True)
    assert ('error="invalid_token"' in refused.headers.get("WWW-Authenticate", "")) == (status == 401)
