"""The earlier calls of a request in a browser."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.support.web.browsing import LogIn, address, find_accessibility_faults
from tests.support.web.cases import show_case, submit_sofa_case
from tests.support.web.web_world import WebUi


def test_a_call_is_unfolded_by_keyboard(
    world: WebUi, log_in_offline: LogIn, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The pages of the request and of its job are accessible, also at the width of a phone."""
    shop, job = submit_sofa_case(tmp_path)
    show_case(shop, world, monkeypatch)
    page, path = log_in_offline("carl"), f"/requests/{shop.request(job).request_id}"
    page.goto(address(page) + path)
    expect(page.get_by_role("cell", name="rug")).to_be_hidden()
    page.locator(".trace summary").first.focus()
    page.keyboard.press("Enter")
    expect(page.get_by_role("cell", name="rug")).to_be_visible()
    assert find_accessibility_faults([(page, path), (page, f"/jobs/{job}")], tmp_path) == []
