"""Whoever decides about a run sees how it came to that: who began it, what each step brought, what is next."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from test_web_app import HOSTILE
from web_world import Page, journal
from workflow_world import Flow

from sluicegate.cli.approvals.request import print_request
from sluicegate.cli.output import Output
from sluicegate.clients.desk.request import Request
from sluicegate.schemas.events import ApprovalRequest, RequestOpened
from sluicegate.schemas.payload import seal
from sluicegate.schemas.records import RuleRef
from sluicegate.schemas.sealing import NoKeyring

CHAIN: Final = {
    "workflow": "refund",
    "run": "r1",
    "step": "human-review",
    "began_by": "supporter",
    "began_with": {"order": "A-17"},
    "steps_before": [{"step": "analyze", "result": {"amount": 1400, "notes": ["late", "lost"]}}],
}
SIGN_OFF: Final = """
name: sign-off
trigger: release.wanted
steps:
  test: {type: action, topic: job.support.test}
  agreed: {type: approval, reason: goes out, depends_on: [test]}
"""


@pytest.fixture
def page(tmp_path: Path) -> Iterator[Page]:
    found = Page(tmp_path)
    yield found
    found.close()


def asked(page: Page, context: Any, **more: Any) -> Request:
    """A request with this context, as its reviewer gets it."""
    values = {"agent_id": "workflow/refund", "context": seal(json.dumps(context).encode(), b"s" * 16), **more}
    found = page.desk.find(page.desk.ask("r1", **values), lambda _: NoKeyring())
    assert found is not None
    return found


def printed(request: Request, capsys: pytest.CaptureFixture[str]) -> str:
    """What `approvals show` prints of it."""
    print_request(Output(False), request)
    said = capsys.readouterr()
    return said.out + said.err


def shown(page: Page) -> str:
    """The words of the request's page."""
    text = page.browser("ken").get("/requests/r1").text
    return " ".join(re.sub(r"<[^>]*>", " ", text).split())


def test_the_chain_is_told_in_its_order(page: Page, capsys: pytest.CaptureFixture[str]) -> None:
    """On the terminal and on the page: who began with what, each step and its result, what is next."""
    said = printed(asked(page, CHAIN), capsys)
    for text in (said, shown(page)):
        places = [text.index(word) for word in ("supporter", "A-17", "analyze", "1400", "human-review")]
        assert places == sorted(places)
        assert '["late", "lost"]' in text.replace("&#34;", '"')
        assert "from the agent" not in text
        assert "the agent says" not in text
        assert "1.4.2" in text, "what would run stands there as ever"


def test_what_the_workflow_says_stands_beside_the_gates_own_reason(
    page: Page, capsys: pytest.CaptureFixture[str]
) -> None:
    """One request for both, and whoever decides reads both."""
    rules = [
        RuleRef(layer=layer, id="ask", content_hash="c", decision="REQUIRE_APPROVAL", reason=reason)
        for layer, reason in (("safety", "A refund is large"), ("ask", "More than a routine refund"))
    ]
    said = printed(asked(page, CHAIN, rules=rules, reason="A refund is large"), capsys)
    for text in (said, shown(page)):
        assert (text.count("A refund is large"), text.count("More than a routine refund")) == (1, 1)


def test_what_is_no_whole_chain_is_shown_as_it_is(page: Page, capsys: pytest.CaptureFixture[str]) -> None:
    """One more word than the form knows, and the whole text stands there raw."""
    for context in ({**CHAIN, "also": "more"}, {**CHAIN, "steps_before": [{"step": "a", "result": 1, "by": "more"}]}):
        request = asked(page, context)
        assert request.chain is None
        assert "more" in printed(request, capsys)
        assert "more" in shown(page)


def test_an_agent_cannot_tell_a_chain_of_its_own(page: Page, capsys: pytest.CaptureFixture[str]) -> None:
    """The same words from anybody but a workflow are shown as what the agent says."""
    request = asked(page, CHAIN, agent_id="deployer")
    assert request.chain is None
    assert "what the agent says (not verified)" in printed(request, capsys)
    assert "Context from the agent not verified" in shown(page)


def test_a_result_adds_no_line_of_its_own(page: Page, capsys: pytest.CaptureFixture[str]) -> None:
    """Markup, line ends and hidden signs in names and values are spelt out; nothing looks like another step."""
    forged = "45\n    next: nothing"
    result = {HOSTILE: HOSTILE, "amount": forged, "a: 1, b": 2}
    request = asked(page, {**CHAIN, "began_with": HOSTILE, "steps_before": [{"step": HOSTILE, "result": result}]})
    text, html = printed(request, capsys), page.browser("ken").get("/requests/r1").text
    assert request.chain is not None
    assert [line for line in text.splitlines() if line.startswith("    next: ")] == ["    next: human-review"]
    assert '"a: 1, b": 2' in text
    for each in (text, html):
        assert not set(each) & {"\u202e", "\u200b", "\x1b"}
    assert "<script>alert" not in html


def test_the_engine_writes_what_is_told(page: Page, capsys: pytest.CaptureFixture[str]) -> None:
    """Both where an intent asks and where the run itself does, whose payload is the chain."""
    flow = Flow({"sign-off.yaml": SIGN_OFF})
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 1400, "prior_refunds": 0})
    flow.begin("r2", "release.wanted", {"version": "7"})
    flow.work("r2", "test", {"passed": 312})
    requests = flow.events("approval.requests", ApprovalRequest)
    assert [request.kind for request in requests] == ["intent", "step"]
    for event, word in zip(requests, ("1400", "312"), strict=True):
        names = "request_id kind queue job_id agent_id topic reason expires_at_ms tier".split()
        page.desk.see(
            event, RequestOpened(**journal(event.created_at_ms), **{name: getattr(event, name) for name in names})
        )
        found = page.desk.find(event.request_id, lambda _: flow.keys)
        assert found is not None
        assert found.chain is not None
        assert found.chain.began_by == "deployer"
        text = printed(found, capsys)
        assert word in text.partition("returned")[2]
        assert ("payload:" in text) == (event.kind == "intent")
