"""How the board shows a missed target. The demo's targets are 10 minutes for the median, and 30 for 95 %."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.web.web_world import WebUi


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        yield web_ui


@pytest.mark.parametrize(("waited_sec", "missed"), [(500, 0), (700, 1), (1900, 2)])
def test_each_waiting_time_above_its_target_is_marked(web_ui: WebUi, waited_sec: int, missed: int) -> None:
    """The median and the 95th percentile each have their own target."""
    web_ui.desk.decide(web_ui.desk.ask("r1", age_sec=waited_sec), "ken")
    assert web_ui.browser("mei").get("/board").text.count("Target missed") == missed


@pytest.mark.parametrize(
    ("kind", "age_sec", "is_late"), [("intent", 1900, True), ("intent", 1700, False), ("audit", 1900, False)]
)
def test_a_queue_is_marked_while_nobody_decides(web_ui: WebUi, kind: str, age_sec: int, is_late: bool) -> None:
    """No job waits for an audit sample."""
    web_ui.desk.ask("r1", kind=kind, age_sec=age_sec)
    page = web_ui.browser("mei").get("/board").text
    texts = ("Requests wait longer than the target", "1 open request has waited longer", '<tr class="missed">')
    assert [text in page for text in texts] == [is_late] * 3
