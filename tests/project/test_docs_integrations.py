"""The examples in the pages on integrations and workers that run without Kafka."""

from __future__ import annotations

import asyncio
import base64
import re
from typing import Any

import pytest

from sluicegate.processors.notify import channels
from sluicegate.processors.notify.notifications import Notification
from sluicegate.processors.notify.settings_file import SecretEntry, WebhookEntry
from sluicegate.schemas.events import Cause
from sluicegate.testing import Gate
from tests.support.project_sources import ROOT


def read_page(name: str) -> str:
    return (ROOT / "docs" / name).read_text("utf-8")


def find_file(page: str, name: str) -> str:
    """The block of a page whose first line names this file."""
    (block,) = re.findall(rf"```\w+\n# {re.escape(name)}\n(.*?)```", page, re.DOTALL)
    return str(block)


def test_the_rules_of_the_overview_decide_as_its_table_says() -> None:
    """One amount is allowed, one is held and one is denied."""
    page = read_page("integrations/README.md")
    policies = {name: find_file(page, f"policies/{name}") for name in ("actions.yaml", "rules.yaml")}
    rows = re.findall(r"^\| (\d+) \| `(\w+)` \|", page, re.MULTILINE)
    with Gate(policies, agents=["my-agent"], reviewers=["me"]) as gate:
        decisions = [gate.submit("job.refund.pay", {"order": "o-1", "amount": int(usd)}).decision for usd, _ in rows]
    assert decisions == [decision for _, decision in rows] == ["ALLOW", "REQUIRE_APPROVAL", "DENY"]


def test_the_budget_example_prints_what_the_page_shows(capsys: pytest.CaptureFixture[str]) -> None:
    """The second job exceeds its budget."""
    page = read_page("guides/workers.md")
    exec(find_file(page, "budget.py"), {})  # noqa: S102
    assert f"```text\n{capsys.readouterr().out}```" in page


def test_the_signature_check_accepts_only_what_was_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    """The page's function checks a webhook that the notifier has signed."""
    secret, sent = "whsec_" + base64.b64encode(bytes(32)).decode(), list[Any]()

    async def post(_url: str, body: bytes, headers: dict[str, str]) -> channels.HttpResult:
        sent.extend((headers, body))
        return channels.HttpResult(204)

    monkeypatch.setenv("HOOK_SECRET", secret)
    monkeypatch.setattr(channels, "post", post)
    entry = WebhookEntry(url="https://example.com/hook", secret=SecretEntry(env="HOOK_SECRET"))
    alarm = Notification(subject="alarm", cause=Cause(topic="approval.events", partition=0, offset=7), title="Alarm")
    asyncio.run(channels.WebhookChannel(entry, "pager").send(alarm, "notice-1", None))
    example: dict[str, Any] = {}
    exec(find_file(read_page("integrations/webhooks.md"), "verify.py"), example)  # noqa: S102
    headers, body = sent
    assert [example["is_authentic"](secret, headers, given) for given in (body, body + b" ")] == [True, False]
