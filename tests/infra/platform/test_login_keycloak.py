"""docs/login.md with a real Keycloak, Kafka and Chromium. The web UI has its one file and its certificate."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest
import yaml
from fixtures_kafka import RunningBroker
from fixtures_up import Tenant, running_up
from keycloak import PASSWORD, Keycloak, certificate, free_port_on, starting_keycloak
from playwright.sync_api import Browser, Page, sync_playwright
from project_sources import ROOT
from waiting import until

from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.clients.operator import read_control_state
from sluicegate.streams.keys.folder import OIDC_CA, OIDC_SECRET, get_keys_dir, write_private
from sluicegate.streams.process.listening import read_web_address

SLUICEGATE: Final = (sys.executable, "-m", "sluicegate.cli.main")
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
        return page.request.get(f"{self.url}/api{path}").status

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
    guide = yaml.safe_load((ROOT / "docs" / "login.md").read_text().split("```yaml\n")[2].partition("```")[0])
    guide["oidc"] |= {"issuer": issuer, "recheck_sec": 1}
    for person in guide["people"]:
        person["subject"] = "none" if person["subject"] == "none" else f"id-of-{person['id']}"
    path = policies / "reviewers.yaml"
    path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | guide))


def realm(url: str) -> dict[str, Any]:
    client = json.loads((ROOT / "docs" / "keycloak-client.json").read_text().replace("https://review.example.com", url))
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
        chromium = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-proxy-server"])
        stack.callback(chromium.close)
        yield Company(tenant, keycloak, chromium, url, host)


def test_a_group_member_can_review_until_removed_from_the_group(company: Company, tmp_path: Path) -> None:
    """This needs no policy change. The evidence says who signed, and `verify` agrees."""
    request, membership = company.ask("by-noor"), "/acme/users/id-of-noor/groups/reviewers"
    page = company.log_in("noor")
    assert "no group that may review" in page.get_by_role("alert").inner_text()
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
    run(company.tenant.environment, "audit", "job", "by-noor", "--evidence", str(tmp_path / "case"))
    (evidence,) = [path.read_text() for path in (tmp_path / "case").glob("*.html")]
    assert "by the page page1 for id-of-noor" in evidence
    assert "knows id-of-noor, in the groups /reviewers" in evidence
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
