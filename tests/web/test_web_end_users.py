"""A conversation in the web UI belongs to one end user, but an agent cannot hide a call by claiming another user."""

from __future__ import annotations

import html
import re

import pytest

from sluicegate.schemas.end_users import NO_USER, EndUser
from sluicegate.schemas.events import Event
from sluicegate.web.slack.interactions import list_earlier_calls
from tests.support.web.app import web_ui
from tests.support.web.web_world import WebUi
from tests.support.worlds.user_world import ANN, BOB, UserWorld
from tests.support.worlds.world import policy_files
from tests.support.worlds.world_traces import WorldTraces

__all__ = ["web_ui"]

USERS = {"ann": ANN, "bob": BOB, "claimed-ann": EndUser("ann"), "claimed-eve": EndUser("eve"), "nobody": NO_USER}
"""The user of each earlier job, by the job's id."""


def find_users(page: str) -> dict[str, str]:
    """Return the user with which each of the earlier jobs on a page is marked; empty if it has no mark."""
    rows = re.findall(r'href="/jobs/([\w-]+)\?.*?<p>(.*?)</p>', page, re.DOTALL)
    texts = {name: re.sub("<.*?>", "", row) for name, row in rows if name in USERS}
    return {name: text.partition("On behalf of ")[2].partition(" · ")[0].strip() for name, text in texts.items()}


@pytest.mark.parametrize(
    ("user", "marks"),
    [
        (ANN, {"ann": "", "claimed-ann": "ann (claimed)", "claimed-eve": "eve (claimed)", "nobody": ""}),
        (EndUser("eve"), {"ann": "ann", "bob": "bob", "claimed-ann": "ann (claimed)", "claimed-eve": "", "nobody": ""}),
    ],
)
def test_a_call_is_left_out_only_if_it_is_certainly_another_users(
    web_ui: WebUi, user: EndUser, marks: dict[str, str]
) -> None:
    """The request's page, Slack and the links to the whole conversation agree, and mark the calls of other users."""
    world = UserWorld(policy_files())
    web_ui.traces = WorldTraces(world, web_ui.run_dir)
    for job_id, owner in (USERS | {"last": user}).items():
        world.acting_for(owner).submit(job_id, "job.deploy.web", correlation_id="room")
    for topic in ("job.decisions", "approval.requests", "approval.events"):
        web_ui.desk.apply(*world.events(topic, Event))
    browser, request = web_ui.browser("ken"), web_ui.desk.find(world.request("last").request_id)
    assert request is not None
    page = browser.get(f"/requests/{request.request_id}").text
    calls = re.findall(r'<summary>(\s*<span class="what".*?)</summary>.*?href="/jobs\?job=([\w-]+)', page, re.DOTALL)
    texts = {
        name: re.sub("<.*?>", "", summary).partition("On behalf of ")[2].partition(" · ")[0] for summary, name in calls
    }
    assert {
        name: text.replace(" authenticated", "").replace("claimed", "(claimed)") for name, text in texts.items()
    } == marks
    lines = list_earlier_calls(web_ui.app_state.reviewer_for("ken"), request)
    assert ["".join(re.findall(r", for (.*): job", line)) for line in lines] == [*marks.values()]
    for source in (page, browser.get("/jobs/last").text):
        (link,) = re.findall(r'href="(/jobs\?conversation=[^"]*)"', source)
        listed = find_users(browser.get(html.unescape(link)).text)
        assert (listed.keys(), listed["claimed-eve"]) == (marks.keys(), "eve (claimed)")
