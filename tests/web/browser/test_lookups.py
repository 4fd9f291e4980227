"""Looked-up facts and marked findings, on the page of a request and among several requests."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.support.web.browsing import LogIn, find_accessibility_faults
from tests.support.web.lookup_requests import SCANNED_MAIL, submit_letter, submit_lie, with_letters
from tests.support.web.web_world import FakeReviewer, WebUi
from tests.support.worlds.lookup_world import LookupWorld


def test_a_reviewer_sees_the_facts_and_the_marks(
    world: WebUi, log_in_offline: LogIn, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The real gate has made the content. The requests are opened again, for a reviewer of this web UI."""
    steps = LookupWorld(tmp_path, mail=SCANNED_MAIL)
    monkeypatch.setattr(FakeReviewer, "keys", lambda *_: steps.keys)
    for name, job in (("r1", submit_lie(steps)), ("r2", submit_letter(steps))):
        real = steps.request(job)
        fields = {key: getattr(real, key) for key in ("topic", "reason", "facts", "looked_up", "findings")}
        world.desk.ask(name, json.loads(steps.keys.open(real.payload)[0]), tier="low", **fields)
    world.policy = with_letters(real.topic)
    page = log_in_offline("ken")
    assert find_accessibility_faults([(page, "/requests/r1"), (page, "/several?id=r1&id=r2")], tmp_path) == []
    expect(page.locator(".looked-up").first).to_contain_text("<b>gold")
    expect(page.locator(".letter mark")).to_have_text(["We guarantee", "Globex", "4111 1111 1111 1111"])
