"""A reviewer of a workflow request sees the run's history: who started it, each step's result, the next step."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from sluicegate.cli.approvals.request import print_request
from sluicegate.cli.output import Output
from sluicegate.clients.desk.request import Request
from sluicegate.schemas.events import ApprovalRequest, RequestOpened
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.schemas.records import RuleRef
from sluicegate.schemas.sealing import NoKeyring
from tests.support.web.app import HOSTILE
from tests.support.web.web_world import WebUi, journal
from tests.support.worlds.workflow_world import WorkflowWorld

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
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    web_ui = WebUi(tmp_path)
    yield web_ui
    web_ui.close()


def asked(web_ui: WebUi, context: Any, **overrides: Any) -> Request:
    """A request with this context, as its reviewer gets it."""
    values = {
        "agent_id": "workflow/refund",
        "context": wrap_unencrypted(json.dumps(context).encode(), b"s" * 16),
        **overrides,
    }
    request = web_ui.desk.find(web_ui.desk.ask("r1", **values), lambda _: NoKeyring())
    assert request is not None
    return request


def printed(request: Request, capsys: pytest.CaptureFixture[str]) -> str:
    """What `approvals show` prints of it."""
    print_request(Output(False), request)
    reply = capsys.readouterr()
    return reply.out + reply.err


def get_page_text(web_ui: WebUi) -> str:
    """The words of the request's page."""
    text = web_ui.browser("ken").get("/requests/r1").text
    return " ".join(re.sub(r"<[^>]*>", " ", text).split())


def test_the_chain_is_shown_in_order(web_ui: WebUi, capsys: pytest.CaptureFixture[str]) -> None:
    """The terminal and the web UI show who started the run with what, each step's result, and the next step."""
    output = printed(asked(web_ui, CHAIN), capsys)
    for text in (output, get_page_text(web_ui)):
        places = [text.index(word) for word in ("supporter", "A-17", "analyze", "1400", "human-review")]
        assert places == sorted(places)
        assert '["late", "lost"]' in text.replace("&#34;", '"')
        assert "from the agent" not in text
        assert "the agent says" not in text
        assert "1.4.2" in text, "what would run stands there as ever"


def test_the_workflows_reason_is_shown_beside_the_gates(web_ui: WebUi, capsys: pytest.CaptureFixture[str]) -> None:
    """One request covers both reasons, and the reviewer sees each once."""
    rules = [
        RuleRef(layer=layer, id="ask", content_hash="c", decision="REQUIRE_APPROVAL", reason=reason)
        for layer, reason in (("safety", "A refund is large"), ("ask", "More than a routine refund"))
    ]
    output = printed(asked(web_ui, CHAIN, rules=rules, reason="A refund is large"), capsys)
    for text in (output, get_page_text(web_ui)):
        assert (text.count("A refund is large"), text.count("More than a routine refund")) == (1, 1)


def test_a_context_that_is_not_a_valid_chain_is_shown_raw(web_ui: WebUi, capsys: pytest.CaptureFixture[str]) -> None:
    """One unknown key is enough."""
    for context in ({**CHAIN, "also": "more"}, {**CHAIN, "steps_before": [{"step": "a", "result": 1, "by": "more"}]}):
        request = asked(web_ui, context)
        assert request.chain is None
        assert "more" in printed(request, capsys)
        assert "more" in get_page_text(web_ui)


def test_an_agent_cannot_forge_a_chain(web_ui: WebUi, capsys: pytest.CaptureFixture[str]) -> None:
    """The same context from anything but a workflow is shown as the agent's unverified text."""
    request = asked(web_ui, CHAIN, agent_id="deployer")
    assert request.chain is None
    assert "what the agent says (not verified)" in printed(request, capsys)
    assert "Context from the agent not verified" in get_page_text(web_ui)


def test_a_result_adds_no_line_of_its_own(web_ui: WebUi, capsys: pytest.CaptureFixture[str]) -> None:
    """Markup, line breaks and invisible characters in names and values are escaped, so nothing looks like a step."""
    forged = "45\n    next: nothing"
    result = {HOSTILE: HOSTILE, "amount": forged, "a: 1, b": 2}
    request = asked(web_ui, {**CHAIN, "began_with": HOSTILE, "steps_before": [{"step": HOSTILE, "result": result}]})
    text, html = printed(request, capsys), web_ui.browser("ken").get("/requests/r1").text
    assert request.chain is not None
    assert [line for line in text.splitlines() if line.startswith("    next: ")] == ["    next: human-review"]
    assert '"a: 1, b": 2' in text
    for item in (text, html):
        assert not set(item) & {"\u202e", "\u200b", "\x1b"}
    assert "<script>alert" not in html


def test_the_workflow_engine_writes_a_valid_chain(web_ui: WebUi, capsys: pytest.CaptureFixture[str]) -> None:
    """It does so for a request about an intent, and for a request about a step, whose payload is the chain."""
    flow = WorkflowWorld({"sign-off.yaml": SIGN_OFF})
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 1400, "prior_refunds": 0})
    flow.begin("r2", "release.wanted", {"version": "7"})
    flow.work("r2", "test", {"passed": 312})
    requests = flow.events("approval.requests", ApprovalRequest)
    assert [request.kind for request in requests] == ["intent", "step"]
    for event, word in zip(requests, ("1400", "312"), strict=True):
        names = "request_id kind queue job_id agent_id topic reason expires_at_ms tier".split()
        web_ui.desk.apply(
            event, RequestOpened(**journal(event.created_at_ms), **{name: getattr(event, name) for name in names})
        )
        request = web_ui.desk.find(event.request_id, lambda _: flow.keys)
        assert request is not None
        assert request.chain is not None
        assert request.chain.began_by == "deployer"
        text = printed(request, capsys)
        assert word in text.partition("returned")[2]
        assert ("payload:" in text) == (event.kind == "intent")
