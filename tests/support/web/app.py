"""The web UI's application on constructed events, and helpers that send its forms."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.web.web_world import WebUi

HOSTILE = '</code><script>alert(1)</script>\u202egnp.exe\u200b\x1b[2J" onclick="x'


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    web_ui = WebUi(tmp_path)
    yield web_ui
    web_ui.close()


def token_of(text: str) -> str:
    match = re.search(r'name="token" value="(\w+)"', text)
    assert match is not None
    return match[1]


def send(web_ui: WebUi, person: str, path: str, **fields: Any) -> Any:
    """Send a form, and press "Send now" if it was a decision."""
    browser = web_ui.browser(person)
    token = token_of(browser.get("/").text)
    answer = browser.post(path, data={"token": token, **fields})
    now = re.search(r"/outbox/\w+/send", answer.text)
    return answer if now is None else browser.post(now[0], data={"token": token})
