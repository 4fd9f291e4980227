"""What `approvals show` and the web UI tell a reviewer about a request's deadline and its answers. No Kafka."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from sluicegate.cli.approvals import approvals
from sluicegate.cli.main import run
from sluicegate.policies.documents.desk import ReviewersDocument
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.schemas.sealing import NoKeyring
from tests.support.web.web_world import WebUi

QUEUES = {"first": {"members": [], "escalates_to": "last"}, "last": {"members": []}}
Show = Callable[..., str]


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    web_ui = WebUi(tmp_path)
    yield web_ui
    web_ui.close()


@pytest.fixture
def show(web_ui: WebUi, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Show:
    """Open a request with the given fields, and return what `approvals show` prints on a terminal."""
    terms = DeskTerms(None, ReviewersDocument.model_validate({"people": [], "queues": QUEUES}))
    reviewer = SimpleNamespace(show=lambda request_id: web_ui.desk.find(request_id, lambda _: NoKeyring()))
    monkeypatch.setattr(approvals, "open_reviewer", lambda _: nullcontext(reviewer))
    monkeypatch.setattr(approvals, "load_desk_terms", lambda: terms)

    def show(**fields: Any) -> str:
        monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
        assert run(["approvals", "show", web_ui.desk.ask("r1", **fields)]) == 0
        return capsys.readouterr().out

    return show


def test_the_suggested_answer_keeps_a_secret_masked(show: Show) -> None:
    """People paste the suggested command, and `release` would deliver the secret."""
    text = show(kind="output", choices=["release", "release_redacted", "destroy"])
    assert "approve r1 --choice release_redacted," in text


@pytest.mark.parametrize(("queue", "effect"), [("first", "it escalates to queue last"), ("last", "it expires")])
def test_a_request_escalates_only_if_there_is_a_next_queue(show: Show, queue: str, effect: str) -> None:
    """Without a next queue the request expires, and the reviewer must not count on somebody else."""
    assert f"if nobody decides in time, {effect}\n" in show(queue=queue, on_timeout="escalate")


@pytest.mark.parametrize(("queue", "effect"), [("ops-approvers", "it goes to"), ("leads", "the request expires")])
def test_the_web_ui_promises_a_next_queue_only_if_there_is_one(web_ui: WebUi, queue: str, effect: str) -> None:
    """The request's page says the same as the command."""
    web_ui.desk.ask("r1", queue=queue, on_timeout="escalate")
    assert f"in time, {effect}" in web_ui.browser("ken").get("/requests/r1").text


def test_the_web_ui_promises_no_demotion_for_a_harmful_job(web_ui: WebUi) -> None:
    """The gate counts the finding as one error. Only a reported incident fires the trigger `safety_incident`."""
    web_ui.desk.ask("r1", kind="audit", constraints="{}", ended="succeeded")
    page = web_ui.browser("ken").get("/requests/r1").text
    assert "Counts as one error against the agent" in page
    assert "loses its level" not in page
