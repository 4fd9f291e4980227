"""Attacks on the web UI, and how it refuses them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
from starlette.testclient import TestClient

from sluicegate.schemas.ids import AGENT_POOL, NOT_ENFORCED, RUN_BY_AGENT
from sluicegate.web.access.middleware import BODY_BYTES_MAX
from sluicegate.web.app import make_app
from sluicegate.web.site.app_state import SlackReply
from tests.support.web.app import send
from tests.support.web.web_world import WebUi


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    web_ui = WebUi(tmp_path)
    yield web_ui
    web_ui.close()


def test_an_oversized_slack_request_is_refused(web_ui: WebUi) -> None:
    """The sender is not authenticated yet, and may send no `Content-Length`."""
    taken: list[int] = []

    class Clicks:
        """Counts what it is given."""

        def handle(self, headers: Mapping[str, str], body: bytes) -> SlackReply:
            taken.append(len(body))
            return SlackReply(200)

    web_ui.app_state.slack_clicks = Clicks()
    app = TestClient(make_app(web_ui.app_state, web_ui.changes), base_url="http://127.0.0.1:8000")
    answer = app.post("/slack/actions", content=iter([b"x" * BODY_BYTES_MAX] * 3))
    assert (answer.status_code, taken) == (413, [])


def test_a_second_person_is_not_told_the_first_verdict(web_ui: WebUi) -> None:
    """During a second review, neither the job's timeline nor the JSON API says who approved it, or why."""
    web_ui.desk.ask("r1", tier="medium")
    web_ui.desk.open_second_review("r1", "s1", "ken", "because it looks right")
    web_ui.auditor.rows = [
        ["", "approval.events", 0, 1, "VerdictAccepted", "r1", "approve", "ken", "it looks right", "{}"]
    ]
    browser = web_ui.browser("mei")
    assert "s1" in browser.get("/").text
    for path in ("/requests/s1", "/requests/r1", "/jobs/job-r1"):
        assert "looks right" not in browser.get(path).text
    for path in ("/requests", "/requests/s1", "/requests/r1", "/jobs/job-r1/timeline"):
        assert "ken" not in browser.get(f"/api{path}").text
    assert "looks right" in web_ui.browser("ken").get("/jobs/job-r1").text


def test_a_request_too_long_to_show_cannot_be_approved_in_bulk(web_ui: WebUi) -> None:
    """It must be approved outside the web UI. A bulk denial still works."""
    web_ui.desk.ask("r1", tier="medium")
    web_ui.desk.ask("r2", {"text": "x" * 300_001}, tier="medium")
    assert "cannot be approved" in send(web_ui, "ken", "/several", id=["r1", "r2"], word="approve", reason="fine").text
    assert web_ui.done == []
    assert "Denied." in send(web_ui, "ken", "/several", id=["r1", "r2"], word="deny", reason="too long").text
    assert web_ui.done[-1] == ("ken", "deny_many", ["r1", "r2"], "too long")


@pytest.mark.parametrize("own", [True, False])
def test_no_page_promises_limits_that_nobody_enforces(web_ui: WebUi, own: bool) -> None:
    """If the agent runs the job itself, the request page and the job page say that limits are not enforced."""
    web_ui.desk.ask("r1", facts=[RUN_BY_AGENT] * own)
    body = f'{{"pool": "{AGENT_POOL if own else "default"}"}}'
    web_ui.auditor.rows = [["", "job.decisions", 0, 1, "Decision", "r1", "REQUIRE_APPROVAL", "", "", body]]
    request, job = (web_ui.browser("ken").get(path).text for path in ("/requests/r1", "/jobs/job-r1"))
    assert (NOT_ENFORCED in request, NOT_ENFORCED in job, "A worker starts" not in request) == (own, own, own)


def test_a_text_comes_back_as_it_was_typed(web_ui: WebUi) -> None:
    """Browsers send each line break as CR LF. The CR used to come back escaped, so a second try failed."""
    assert "a: 1\nb: 2</textarea>" in send(web_ui, "ken", "/playground", intent="a: 1\r\nb: 2").text
