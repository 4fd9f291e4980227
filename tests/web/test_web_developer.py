"""Who is offered the confirmation of their own agent's job. `browser/test_dev.py` follows the whole path."""

from __future__ import annotations

from pathlib import Path

from tests.support.web.app import web_ui
from tests.support.web.web_world import WebUi

__all__ = ["web_ui"]


def test_a_personal_token_cannot_confirm(web_ui: WebUi, tmp_path: Path) -> None:
    """Neither for one request nor for several. It can still deny."""
    web_ui.app_state.project_folder = tmp_path
    request_id = web_ui.desk.ask("own", agent_owner="mei", confirmer="mei", tier="low")
    script, headers = web_ui.browser(), {"authorization": "Bearer token-mei"}
    for path, body in (
        (f"/api/requests/{request_id}/approve", {}),
        ("/api/several", {"word": "approve", "ids": [request_id], "reason": "fine"}),
    ):
        assert "only in a browser" in script.post(path, json=body, headers=headers).text
    assert web_ui.done == []
    assert script.post(f"/api/requests/{request_id}/deny", json={"reason": "no"}, headers=headers).status_code == 200


def test_nothing_is_offered_after_dev_has_ended(web_ui: WebUi, tmp_path: Path) -> None:
    """The request was opened before, so it still names its confirmer."""
    path = f"/requests/{web_ui.desk.ask('own', agent_owner='mei', confirmer='mei')}"
    assert "You own this agent" in web_ui.browser("mei").get(path).text
    web_ui.app_state.project_folder = tmp_path
    assert "You are confirming your own" in web_ui.browser("mei").get(path).text
