"""The page of a workflow run, from the events of the real steps."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.web.index.retention import delete_expired
from tests.support.web.runs import begin_refund, show
from tests.support.web.web_world import WebUi
from tests.support.worlds.workflow_world import WorkflowWorld

PROCESS = "r/process/1"


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        yield web_ui


@pytest.fixture
def world() -> WorkflowWorld:
    return begin_refund()


def read(web_ui: WebUi, person: str = "ken", path: str = "/runs/r") -> str:
    page = web_ui.browser(person).get(path).text
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", page[page.index("<main") : page.index("</main>")])).split())


def test_a_waiting_run_shows_its_steps_and_no_content(web_ui: WebUi, world: WorkflowWorld) -> None:
    """The run links to its jobs and requests, and both link back."""
    show(world, web_ui)
    steps = "analyze Completed .* decide Completed .* needs_review.* human-review Waiting .* process Waiting"
    assert re.search(steps, read(web_ui))
    browser = web_ui.browser("ken")
    page = browser.get("/runs/r").text
    assert [text for text in ("A-17", "prior_refunds") if text in page] == []
    links = re.findall(r'class="name" href="([^"]+)"', page)
    assert [link.split("?")[0] for link in links] == [
        "/jobs/r%2Fanalyze%2F1",
        "/jobs/r%2Fprocess%2F1",
        f"/requests/{world.request(PROCESS).request_id}",
    ]
    for link in links:
        (back,) = re.findall(r'href="(/runs/[^"]+)"', browser.get(html.unescape(link)).text)
        assert re.search(steps, read(web_ui, path=back))


def test_a_run_shows_how_it_ended_and_who_steered_it(web_ui: WebUi, world: WorkflowWorld) -> None:
    """An ended run leaves the index after the retention period."""
    world.send_run_command("r", "pause", reason="<b>wait")
    world.send_run_command("r", "resume")
    world.decide(PROCESS, "deny")
    show(world, web_ui)
    text = read(web_ui)
    assert re.search("customer-refund Denied .* human-review Denied .* Paused .* operator/olga <b>wait Resumed", text)
    delete_expired(web_ui.index, world.log.clock_ms + 1)
    assert web_ui.browser("ken").get("/runs/r").status_code == 404
    assert web_ui.index.rows("SELECT * FROM run_events") == []


def test_a_retried_run_is_in_progress_again(web_ui: WebUi) -> None:
    """Both attempts of the step are listed."""
    world = WorkflowWorld()
    world.begin("r")
    world.work("r", "analyze", {}, succeeded=False)
    world.send_run_command("r", "retry", step="analyze")
    show(world, web_ui)
    assert re.search("refund In progress .* Attempt 2.* Failed .* In progress .* process Not started", read(web_ui))


def test_a_second_reviewer_does_not_learn_the_first_verdict(web_ui: WebUi, world: WorkflowWorld) -> None:
    """The first reviewer and an auditor still see the steps."""
    show(world, web_ui)
    web_ui.desk.open_second_review(world.request(PROCESS).request_id, "second", "mei", "fine")
    texts = {person: read(web_ui, person) for person in ("ken", "mei", "ada")}
    assert {person for person, text in texts.items() if "Approved" in text or "analyze" in text} == {"mei", "ada"}
    assert "waiting for a second review" in texts["ken"]


def test_a_job_that_could_give_a_probe_away_is_left_out(
    web_ui: WebUi, world: WorkflowWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The step's request is still listed, as it is in the queue."""
    show(world, web_ui)
    monkeypatch.setattr(web_ui.desk, "possible_probes", lambda _: {("workflow/customer-refund", PROCESS)})
    page = web_ui.browser("ken").get("/runs/r").text
    assert ("r%2Fprocess" in page, world.request(PROCESS).request_id in page) == (False, True)
