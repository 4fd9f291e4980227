from __future__ import annotations

import asyncio
import base64
import json
import re
import time
from collections.abc import Mapping
from pathlib import Path
from unittest.mock import ANY

import pytest
from starlette.testclient import TestClient

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.schemas.events import Threshold
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.schemas.records import Sealed
from sluicegate.web.access.logins import FAILURES_MAX, LINK_SEC_MAX, create_link_code, get_links_dir
from sluicegate.web.access.middleware import BODY_BYTES_MAX
from sluicegate.web.access.sessions import SESSION_SEC_MAX
from sluicegate.web.app import HTML_ROUTES, make_app
from sluicegate.web.pages.json_api import API_ROUTES
from sluicegate.web.site.app_state import SlackReply
from tests.support.project_sources import ROOT
from tests.support.web.app import HOSTILE, send, token_of, web_ui
from tests.support.web.web_world import WebUi, policy

__all__ = ["web_ui"]


# --- who gets in


def test_nobody_sees_anything_without_a_login(web_ui: WebUi) -> None:
    """Pages redirect to the login and back afterwards. The JSON API and the event stream return an error."""
    web_ui.desk.ask("r1")
    answer = web_ui.browser().get("/requests/r1")
    assert answer.url.path == "/login"
    assert answer.url.params["next"] == "/requests/r1"
    assert "job.deploy.web" not in answer.text
    assert web_ui.browser().get("/api/requests").status_code == 401
    assert web_ui.browser().get("/events").status_code == 403


def test_wrong_tokens_are_refused_and_rate_limited(web_ui: WebUi) -> None:
    """Guessing is slowed down, and the answer says for how long. It locks out nobody at another address."""
    browser = web_ui.browser()
    answers = [browser.post("/login", data={"secret": f"guess-{number}"}) for number in range(FAILURES_MAX + 1)]
    assert [answer.status_code for answer in answers] == [403] * FAILURES_MAX + [429]
    assert int(answers[-1].headers["retry-after"]) > 0
    elsewhere = TestClient(browser.app, str(browser.base_url), headers=dict(browser.headers), client=("10.0.0.2", 1))
    assert elsewhere.post("/login", data={"secret": "guess"}).status_code == 403


def test_a_login_link_works_once_and_survives_a_preview(web_ui: WebUi) -> None:
    """A GET does not use the link up; pressing its button does."""
    code = create_link_code(web_ui.run_dir, "ken", time.time_ns() // 1_000_000)
    assert [path.stat().st_mode & 0o777 for path in get_links_dir(web_ui.run_dir).iterdir()] == [0o600]
    assert "Ken Adeyemi" in web_ui.browser().get(f"/login?code={code}").text
    assert web_ui.browser().post("/login", data={"code": code}).url.path == "/"
    again = web_ui.browser().post("/login", data={"code": code})
    assert again.status_code == 403
    assert "already used" in again.text


def test_an_old_link_lets_nobody_in(web_ui: WebUi) -> None:
    """An unused link expires after `LINK_SEC_MAX`."""
    code = create_link_code(web_ui.run_dir, "ken", time.time_ns() // 1_000_000 - LINK_SEC_MAX * 1000)
    assert web_ui.browser().post("/login", data={"code": code}).status_code == 403


def test_a_session_ends_on_expiry_token_change_or_logout(web_ui: WebUi) -> None:
    """A copied cookie is then invalid too."""
    browser = web_ui.browser("ken")
    cookies = dict(browser.cookies)
    web_ui.app_state.clock = lambda: time.time_ns() // 1_000_000 + SESSION_SEC_MAX * 1000
    assert browser.get("/").url.path == "/login"
    del web_ui.app_state.clock
    web_ui.app_state.clock = lambda: time.time_ns() // 1_000_000
    assert browser.get("/").url.path == "/"
    web_ui.policy, before = policy(ken="another token"), web_ui.policy
    assert browser.get("/").url.path == "/login"
    web_ui.policy = before
    browser.post("/logout")
    browser.cookies.update(cookies)
    assert browser.get("/").url.path == "/login"


def test_a_logout_outlasts_a_restart(web_ui: WebUi, tmp_path: Path) -> None:
    """A cookie that was copied before stays useless, and other sessions go on."""
    browsers = [web_ui.browser("ken"), web_ui.browser("ken")]
    cookies = [dict(browser.cookies) for browser in browsers]
    browsers[0].post("/logout")
    restarted = WebUi(tmp_path).browser()
    for browser, copied, path in zip(browsers, cookies, ("/login", "/"), strict=True):
        restarted.cookies.update(copied)
        assert restarted.get("/", headers={"referer": browser.headers["referer"]}).url.path == path


def test_a_logout_that_cannot_be_stored_still_counts(web_ui: WebUi, tmp_path: Path) -> None:
    """A broken disk must not keep anybody logged in."""
    browser = web_ui.browser("ken")
    cookies = dict(browser.cookies)
    (tmp_path / "logouts").touch()
    browser.post("/logout")
    browser.cookies.update(cookies)
    assert browser.get("/").url.path == "/login"


def test_the_cookie_is_out_of_reach_of_scripts_and_of_other_sites(web_ui: WebUi) -> None:
    """HttpOnly and SameSite."""
    answer = web_ui.browser().post("/login", data={"secret": "token-ken"}, follow_redirects=False)
    assert "httponly" in answer.headers["set-cookie"].lower()
    assert "samesite=lax" in answer.headers["set-cookie"].lower()


def test_the_cookie_and_the_token_are_useless_without_each_other(web_ui: WebUi) -> None:
    """Another port of the host gets the cookies. It can read nothing in them, and nothing with them."""
    web_ui.desk.ask("r1")
    ken, thief, other = web_ui.browser("ken"), web_ui.browser(), web_ui.browser("ken")
    token, other_token = token_of(ken.get("/").text), token_of(other.get("/").text)
    assert thief.get("/api/requests", headers={"x-form-token": token}).status_code == 401
    ken.get("/next?after=r1", follow_redirects=False)  # this sets the cookie with a notice
    assert len(ken.cookies) == 2
    assert not re.search(
        rb'"person"|"text"', b"".join(base64.urlsafe_b64decode(f"{it}==") for it in ken.cookies.values())
    )
    thief.cookies.update(ken.cookies)
    for route in (*HTML_ROUTES, *API_ROUTES):
        path = re.sub(r"\{.*?\}", "r1", route.path)
        for headers in ({"accept": "text/html"}, {"x-form-token": other_token}):
            thief.cookies.update(ken.cookies)
            answer = thief.request(route.method, path, headers=headers, follow_redirects=False)
            assert token not in f"{answer.headers}{answer.text}", route.path
            if route.required_right is not None:
                assert answer.status_code in (401, 403) or answer.headers["location"].startswith("/login"), route.path
    assert (web_ui.done, ken.get("/api/requests").status_code) == ([], 200)


def test_two_web_uis_on_one_machine_do_not_log_each_other_out(web_ui: WebUi) -> None:
    """A browser sends cookies to every port of a machine, so the cookie's name includes the port."""
    answer = web_ui.browser().post("/login", data={"secret": "token-ken"}, follow_redirects=False)
    assert answer.headers["set-cookie"].startswith("sluicegate_8000=")


@pytest.mark.parametrize("onward", ["//evil.example", "https://evil.example/", "/\\evil.example", "javascript:x"])
def test_a_login_does_not_redirect_to_another_site(web_ui: WebUi, onward: str) -> None:
    """An external `next` address is replaced by the queue."""
    answer = web_ui.browser().post("/login", data={"secret": "token-ken", "next": onward}, follow_redirects=False)
    assert re.fullmatch(r"/\?token=\w+", answer.headers["location"])


# --- who may do what


@pytest.mark.parametrize(
    ("person", "path", "status"),
    [
        ("ken", "/board", 403),
        ("mei", "/board", 200),
        ("ada", "/board", 200),
        ("ken", "/control", 403),
        ("rosa", "/control", 200),
        ("ada", "/me", 403),
        ("ada", "/", 200),
        ("ada", "/playground", 200),
    ],
)
def test_roles_open_pages(web_ui: WebUi, person: str, path: str, status: int) -> None:
    """Leads and auditors see everybody's figures, operators the control page; auditors decide nothing."""
    assert web_ui.browser(person).get(path).status_code == status


def test_an_auditor_reads_and_decides_nothing(web_ui: WebUi) -> None:
    """Both the form and the JSON API refuse an auditor's verdict."""
    web_ui.desk.ask("r1")
    assert send(web_ui, "ada", "/requests/r1/approve").status_code == 403
    answer = web_ui.browser().post("/api/requests/r1/approve", headers={"authorization": "Bearer token-ada"})
    assert answer.status_code == 403
    assert web_ui.done == []


def test_the_owner_is_told_why_somebody_else_decides(web_ui: WebUi) -> None:
    """The page shows no button whose verdict the desk would refuse."""
    web_ui.desk.ask("r1", agent_owner="rosa")
    text = web_ui.browser("rosa").get("/requests/r1").text
    assert "You own this agent, so somebody else must decide." in text
    assert 'id="approve"' not in text


def test_a_member_of_the_queue_is_told_whom_the_rules_ask_for(web_ui: WebUi) -> None:
    """The page said that they do not serve their own queue."""
    web_ui.desk.ask(
        "r1", thresholds=[Threshold(layer="safety", rule="hold", approve=1, deny=1, groups=["cfo"])], rules=[]
    )
    assert "The rules require a reviewer from cfo." in web_ui.browser("ken").get("/requests/r1").text


# --- requests from other sites


def test_cross_site_forms_are_refused(web_ui: WebUi) -> None:
    """Without the session's own token, with that of another login, or sent from elsewhere: nothing is done."""
    web_ui.desk.ask("r1")
    browser, other = web_ui.browser("ken"), web_ui.browser("mei")
    foreign = token_of(other.get("/").text)
    own = token_of(browser.get("/").text)
    assert browser.post("/requests/r1/approve", data={}).status_code == 403
    assert browser.post("/requests/r1/approve", data={"token": foreign}).status_code == 403
    for origin in ("https://evil.example", "http://["):
        assert browser.post("/requests/r1/approve", data={"token": own}, headers={"origin": origin}).status_code == 403
    assert web_ui.done == []


def test_an_unknown_host_header_is_refused(web_ui: WebUi) -> None:
    """This prevents DNS rebinding: the web UI answers only to the names of this machine."""
    assert web_ui.browser("ken").get("/", headers={"host": "evil.example"}).status_code == 421


def test_every_response_has_a_strict_csp(web_ui: WebUi) -> None:
    """It forbids inline scripts and styles, other origins and framing, also on error pages."""
    browser = web_ui.browser("ken")
    for path in ("/", "/login", "/no/such/page", "/static/page.js", "/api/openapi.json"):
        policy = browser.get(path).headers["content-security-policy"]
        assert "default-src 'none'" in policy
        assert "unsafe" not in policy
        assert "frame-ancestors 'none'" in policy


def test_no_template_needs_what_the_csp_forbids() -> None:
    """Templates contain no inline script, style or event handler."""
    for path in (ROOT / "sluicegate/web" / "templates").iterdir():
        text = path.read_text("utf-8")
        assert re.findall(r"<script(?! src=)|<style| style=| on[a-z]+=", text) == [], path.name


def test_a_click_in_slack_needs_no_login_and_its_own_signature(tmp_path: Path) -> None:
    """If Slack is set up, the web UI forwards the headers and exact body. Otherwise the route does not exist."""
    asked: list[tuple[str | None, bytes]] = []

    class Clicks:
        """A fake Slack handler that records its input."""

        def handle(self, headers: Mapping[str, str], body: bytes) -> SlackReply:
            asked.append((headers.get("x-slack-signature"), body))
            return SlackReply(401, {"error": "not signed"})

    web_ui = WebUi(tmp_path)
    try:
        assert web_ui.browser().post("/slack/actions", content=b"payload=1").status_code == 405
        web_ui.app_state.slack_clicks = Clicks()
        app = TestClient(make_app(web_ui.app_state, web_ui.changes), base_url="http://127.0.0.1:8000")
        answer = app.post("/slack/actions", content=b"payload=1", headers={"x-slack-signature": "v0=ab"})
        assert (answer.status_code, answer.json(), asked) == (401, {"error": "not signed"}, [("v0=ab", b"payload=1")])
    finally:
        web_ui.close()


def test_an_oversized_body_is_refused(web_ui: WebUi) -> None:
    """The limit is `BODY_BYTES_MAX`."""
    answer = web_ui.browser("ken").post("/login", content=b"x" * (BODY_BYTES_MAX + 1))
    assert answer.status_code == 413


# --- what people see


def test_what_agents_write_changes_nothing_of_the_page(web_ui: WebUi) -> None:
    """Markup is text, and what could hide or reorder others is spelt out, in every place an agent can write to."""
    web_ui.desk.ask(
        "r1",
        {HOSTILE: HOSTILE},
        agent_id=HOSTILE,
        topic=HOSTILE,
        reason=HOSTILE,
        risk_tags=[HOSTILE],
        context=wrap_unencrypted(json.dumps(HOSTILE).encode(), b"s" * 16),
    )
    browser = web_ui.browser("ken")
    for path in ("/", "/requests/r1"):
        text = browser.get(path).text
        assert "<script>alert" not in text
        assert 'onclick="x' not in text
        assert not set(text) & {"\u202e", "\u200b", "\x1b"}
        assert "\\u202e" in text


def test_what_cannot_be_shown_whole_cannot_be_approved(web_ui: WebUi) -> None:
    """The button is off and says why; posting the form anyway is refused; a denial stays possible."""
    sealed = Sealed(algorithm="AES-256-GCM", key_id="gone", nonce=b"n" * 12, content=b"?")
    web_ui.desk.ask("r1", context=sealed)
    text = web_ui.browser("ken").get("/requests/r1").text
    assert re.search(r'<button[^>]*id="approve"[^>]* disabled', text)
    assert "You cannot see the whole request, so you cannot approve it." in text
    refused = send(web_ui, "ken", "/requests/r1/approve")
    assert refused.status_code == 400
    assert "cannot be approved" in refused.text
    assert send(web_ui, "ken", "/requests/r1/deny", reason="cannot be read").url.path == "/"
    assert [done[1] for done in web_ui.done] == ["claim", "deny"]


def test_a_payload_is_compared_with_the_last_approved_of_its_kind(web_ui: WebUi) -> None:
    """What is new and what is gone stand out, not by colour alone."""
    web_ui.desk.ask("old", {"service": "web", "version": "1"})
    web_ui.desk.decide("old", "mei")
    web_ui.desk.ask("r1", {"service": "web", "version": "2"})
    text = web_ui.browser("ken").get("/requests/r1").text
    assert re.search(r'(?s)<dt>version</dt>.*class="gone".*before: .*<mark>1</mark>', text)
    assert re.search(r'class="new".*new: .*<mark>2</mark>', text)


def test_a_changed_policy_is_pointed_out(web_ui: WebUi) -> None:
    """A job is judged again if the policy has changed between its request and its approval."""
    web_ui.desk.ask("r1", policy_snapshot="v0:000000")
    assert "The policy has changed since this was requested" in web_ui.browser("ken").get("/requests/r1").text


# --- what people do, without any script


def test_an_approval_may_only_tighten(web_ui: WebUi) -> None:
    """Only changed limits go to the desk. A wider limit returns the form with an error and all that was typed."""
    web_ui.desk.ask("r1")
    wider = send(web_ui, "ken", "/requests/r1/approve", reason="now", **{"limit.max_runtime_sec": "901"})
    assert wider.status_code == 400
    assert "Limits can only be tightened" in wider.text
    assert ">now</textarea>" in wider.text
    same = send(web_ui, "ken", "/requests/r1/approve", **{"limit.max_runtime_sec": "900", "limit.max_amount_usd": ""})
    assert same.url.path == "/"
    tighter = send(web_ui, "ken", "/requests/r1/approve", reason="now", **{"limit.max_runtime_sec": "60"})
    assert re.search(r"Approved\.</b>\s*<a [^>]*><code>job.deploy.web", tighter.text)
    done = [item for item in web_ui.done if item[1] == "approve"]
    assert [item[4] for item in done] == [{}, {"max_runtime_sec": 60}]
    assert done[1][:4] == ("ken", "approve", "r1", "now")


def test_hosts_can_be_taken_from_a_list_and_none_added(web_ui: WebUi) -> None:
    """A browser sends only what is ticked."""
    web_ui.desk.ask("r1", constraints='{"network_allowlist":["a.example","b.example"]}')
    ticked = {"listed": "network_allowlist", "limit.network_allowlist": ["b.example", "evil.example"]}
    send(web_ui, "ken", "/requests/r1/approve", **ticked)
    send(web_ui, "ken", "/requests/r1/approve", listed="network_allowlist")
    constraints = [item[4] for item in web_ui.done if item[1] == "approve"]
    assert constraints == [{"network_allowlist": ["b.example"]}, {"network_allowlist": []}]


def test_edits_go_with_an_approval(web_ui: WebUi) -> None:
    """Where the rule allows them."""
    web_ui.desk.ask("r1", editable=["version"])
    send(web_ui, "ken", "/requests/r1/approve", **{"edit.version": "1.4.3"})
    assert next(item for item in web_ui.done if item[1] == "approve")[6] == {"version": "1.4.3"}


def test_the_loser_of_two_is_told_who_was_first(web_ui: WebUi) -> None:
    """A late reviewer must not believe that their own verdict decided the request."""
    web_ui.desk.ask("r1")
    web_ui.desk.decide("r1", "mei")
    web_ui.answer = VerdictAnswer(
        request_id="r1", verdict_id="v", status="refused", code="already_resolved", winner="person/mei", winner_at_ms=1
    )
    assert "Mei Tanaka decided first" in send(web_ui, "ken", "/requests/r1/approve").text


def test_several_are_answered_at_once_each_with_its_reason(web_ui: WebUi) -> None:
    """What was ticked, and nothing else; without a reason nothing is sent."""
    for name in ("r1", "r2", "r3"):
        web_ui.desk.ask(name)
    assert web_ui.browser("ken").get("/?several=yes").text.count('name="id"') == 3
    assert "Enter a reason" in send(web_ui, "ken", "/several", id=["r1"], word="deny").text
    assert "Denied." in send(web_ui, "ken", "/several", id=["r1", "r3"], word="deny", reason="a storm").text
    assert web_ui.done == [
        ("ken", "claim", "r1", ANY),
        ("ken", "claim", "r3", ANY),
        ("ken", "deny_many", ["r1", "r3"], "a storm"),
    ]


def test_people_take_breaks_and_delegate_on_the_page(web_ui: WebUi) -> None:
    """Everybody for themselves, in one queue or in all; a lead starts the break of somebody else on the board."""
    send(web_ui, "ken", "/me/delegate", to="rosa", queue="ops-approvers", minutes="60")
    send(web_ui, "ken", "/me/rest", minutes="15")
    assert 'name="person" value="ken"' in web_ui.browser("mei").get("/board").text
    lead = web_ui.browser("mei")
    form = {"token": token_of(lead.get("/board").text), "person": "ken", "minutes": "60"}
    assert lead.post("/me/rest", data=form).url.path == "/board"
    assert [(done[0], done[1]) for done in web_ui.done] == [
        ("ken", "delegate"),
        ("ken", "start_break"),
        ("mei", "start_break"),
    ]
    assert (web_ui.done[0][2], web_ui.done[0][4], web_ui.done[2][4]) == ("rosa", ("ops-approvers",), "ken")


def test_every_kind_has_answers_of_its_own(web_ui: WebUi) -> None:
    """An output is released or kept back, a finished job is found right or wrong."""
    web_ui.desk.ask("out", kind="output", choices=["release_redacted", "destroy"], constraints="{}")
    web_ui.desk.ask("job", kind="audit", constraints="{}", ended="succeeded")
    browser = web_ui.browser("ken")
    output, audit = browser.get("/requests/out").text, browser.get("/requests/job").text
    assert "Release redacted" in output
    assert "Release in full" not in output
    assert "Harmful" in audit
    send(web_ui, "ken", "/requests/out/release-redacted", reason="fine")
    bare = send(web_ui, "ken", "/requests/job/wrong", reason="old price")
    assert bare.status_code == 400
    send(web_ui, "ken", "/requests/job/wrong", reason="old price", error_class="outdated", severity="low")
    assert [done[1] for done in web_ui.done] == ["release", "submit_finding"]


def test_masked_content_is_shown_on_request_and_the_view_is_recorded(web_ui: WebUi) -> None:
    """It is unmasked for one response only, and masked again on the next load."""
    web_ui.desk.ask("out", {"token": "[REDACTED]"}, kind="output", constraints="{}")
    assert "unmasked" in send(web_ui, "ken", "/requests/out/view").text
    assert web_ui.done == [("ken", "view", "out")]
    assert "unmasked" not in web_ui.browser("ken").get("/requests/out").text


def test_that_a_request_was_opened_is_put_on_record(web_ui: WebUi) -> None:
    """It is recorded once per page load, not for each refreshed fragment. The viewing time is recorded too."""
    web_ui.desk.ask("r1")
    browser = web_ui.browser("ken")
    text = browser.get("/requests/r1").text
    browser.get("/requests/r1", headers={"hx-request": "true"})
    browser.post("/requests/r1/look", data={"token": token_of(text), "shown_ms": "4100"})
    looks = {web_ui.looks.get(timeout=5) for _ in range(2)}
    assert looks == {("ken", "r1", None), ("ken", "r1", 4100)}
    assert web_ui.looks.empty()


def test_a_command_is_sent_only_after_its_reach_was_shown(web_ui: WebUi) -> None:
    """The first response counts the jobs in the scope. The second sends the command as the logged-in person."""
    web_ui.desk.ask("r1")
    web_ui.auditor.columns = ["job_id", "agent_id", "topic", "tags", "started", "ended"]
    web_ui.auditor.rows = [["job-9", "deployer", "job.deploy.web", ["prod"], 1, 0]]
    fields = {"word": "pause", "scope": "agent:deployer", "reason": "it repeats itself"}
    shown = send(web_ui, "rosa", "/control", **fields)
    assert "<b>1</b> waiting for approval" in shown.text
    assert "job-9" in shown.text
    assert web_ui.control_client.sent_commands == []
    send(web_ui, "rosa", "/control", sure="yes", **fields)
    assert web_ui.control_client.sent_commands == [("rosa", "pause", "agent:deployer", "it repeats itself")]


def test_the_playground_says_what_a_rule_would_do(web_ui: WebUi) -> None:
    """The rule is tried together with the active layers. An invalid rule gives an error with its line."""
    intent = 'job_id: x\nagent_id: supporter\ntopic: job.support.refund\npayload: {order: {id: "1", total_usd: 60}}\n'
    rule = "rules:\n  - match: {topics: [job.support.refund]}\n    decision: deny\n    reason: none today\n"
    assert "<h2>Denied</h2>" in send(web_ui, "ken", "/playground", rules=rule, intent=intent).text
    wrong = send(web_ui, "ken", "/playground", rules=rule.replace("deny", "denny"), intent=intent)
    assert wrong.status_code == 400
    assert "line 3" in wrong.text


# --- the JSON API


def test_the_json_api_has_the_same_rights_and_describes_itself(web_ui: WebUi) -> None:
    """A token has its person's rights, and the OpenAPI document lists the routes and schemas."""
    web_ui.desk.ask("r1")
    browser = web_ui.browser()
    ken = {"authorization": "Bearer token-ken"}
    assert [item["request_id"] for item in browser.get("/api/requests", headers=ken).json()] == ["r1"]
    response = browser.post("/api/requests/r1/approve", headers=ken, json={"constraints": {"max_runtime_sec": 901}})
    assert (response.status_code, "tightened" in response.json()["error"]) == (400, True)
    assert browser.post("/api/requests/r1/approve", headers=ken, json={"reason": "x"}).json()["status"] == "accepted"
    assert browser.get("/api/board", headers=ken).status_code == 403
    assert browser.get("/api/board", headers={"authorization": "Bearer token-mei"}).json()["waiting"] == 1
    document = browser.get("/api/openapi.json").json()
    assert "/api/requests/{request_id}/approve" in document["paths"]
    assert "Request" in document["components"]["schemas"]


def test_the_event_stream_reports_changes(web_ui: WebUi) -> None:
    """It sends one event on connect, and one for each change at the desk."""

    async def listen() -> list[str]:
        stream = aiter(web_ui.changes.open_stream().body_iterator)
        first = await anext(stream)
        web_ui.desk.ask("r1")
        second = await anext(stream)
        return [str(first), str(second)]

    lines = asyncio.run(listen())
    assert ["event: changed" in item for item in lines] == [True, True]
