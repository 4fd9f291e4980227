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
from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.policies.documents.desk import ReviewersDocument
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.schemas.records import Fact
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


def test_a_missing_choice_is_named(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """The refusal names the option, and only the choices that go with `approve`."""
    refusal = VerdictAnswer(request_id="r1", verdict_id="v1", status="refused", code="bad_choice", message="``")
    request = SimpleNamespace(kind="output", choices=("release", "release_redacted", "destroy"))
    reviewer = SimpleNamespace(approve=lambda *_, **__: refusal, show=lambda *_, **__: request)
    monkeypatch.setattr(approvals, "open_reviewer", lambda _: nullcontext(reviewer))
    assert run(["approvals", "approve", "r1"]) == 1
    assert capsys.readouterr().out.endswith("--choice is required; choose one of `release`, `release_redacted`\n")


def test_a_fact_that_is_true_or_false_is_not_shown_as_a_number(show: Show) -> None:
    """The log stores every fact as a number, but rules and `policy explain` say `true` and `false`."""
    values = {"done_before": False, "first_time_action": True, "retry_count": 1}
    facts = [
        Fact(name=name, value=float(one), source="computed", is_boolean=isinstance(one, bool))
        for name, one in values.items()
    ]
    text = show(facts=facts).replace(" (from the gate)", " (*)")
    assert "done_before false (*), first_time_action true (*), retry_count 1 (*)" in text


def test_the_version_of_an_agent_is_labelled(show: Show) -> None:
    """A bare `1` would read like a part of the agent's name."""
    assert ", version 1, owned by " in show(agent_version="1")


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
