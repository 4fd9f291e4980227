"""The first five minutes: `sluicegate dev`, a real browser, and an agent in each of three frameworks.

The tests share one project, and the last one ends it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.support.fixtures.dev import WAIT_SEC, Program, Project

pytestmark = [pytest.mark.kafka]

TOOL: Final = '''
def TOOL(order_id: str) -> str:
    """Do something with an order."""
    with open("TOOL.txt", "a") as ledger:
        print(order_id, file=ledger)
    return "done"
'''
AGENTS: Final = {
    "get_order": """
from langchain.agents import create_agent
from langchain_core.language_models import FakeMessagesListChatModel
from langchain_core.messages import AIMessage
from sluicegate.adapters.langchain import Sluicegate
class Scripted(FakeMessagesListChatModel):
    def bind_tools(self, *args, **options):
        return self
call = AIMessage("", tool_calls=[{"id": "1", "name": "TOOL", "args": {"order_id": "o-1"}}])
model = Scripted(responses=[call, AIMessage("")])
agent = create_agent(model, [TOOL], middleware=[Sluicegate("shop", wait_sec=600)])
print(agent.invoke({"messages": "Where is my lamp?"})["messages"][-2].text)
""",
    "find_order": """
import secrets
from agents import Agent, Runner, function_tool, set_tracing_disabled
from agents.testing import ScriptedModel, assistant_message, function_call
from sluicegate.adapters.openai_agents import Sluicegate
set_tracing_disabled(True)
call = function_call("TOOL", {"order_id": "o-1"}, call_id=secrets.token_hex())
model = ScriptedModel([[call], [assistant_message("")]])
agent = Sluicegate("shop", wait_sec=600).gated(Agent("helper", model=model, tools=[function_tool(TOOL)]))
Runner.run_sync(agent, "Where is my lamp?")
""",
    "show_order": """
from pydantic_ai import Agent
from pydantic_ai.models.test import TestModel
from sluicegate.adapters.pydantic_ai import Sluicegate
Agent(TestModel(), tools=[TOOL], capabilities=[Sluicegate("shop", wait_sec=600)]).run_sync("Where is my lamp?")
""",
}
"""A program in LangChain, the OpenAI Agents SDK and Pydantic AI, by the name of its tool."""


class Session(NamedTuple):
    """A running `dev`, and the browser that it has logged in."""

    project: Project
    dev: Program
    page: Page
    url: str

    def start_agent(self, tool: str, framework: str = "get_order") -> Program:
        (self.project.folder / "my_agent.py").write_text((TOOL + AGENTS[framework]).replace("TOOL", tool))
        return self.project.start("python my_agent.py")

    def count_runs(self, tool: str) -> int:
        ledger = self.project.folder / f"{tool}.txt"
        return len(ledger.read_text().splitlines()) if ledger.exists() else 0

    def open_request(self) -> None:
        """Wait on the queue until a request appears by itself, and open it."""
        self.page.get_by_role("link", name="Requests", exact=True).click()
        self.page.locator("#queue a[href^='/requests/']").first.click()

    def confirm(self) -> None:
        self.page.get_by_role("button", name="Confirm", exact=True).click()
        self.page.get_by_role("button", name="Send now").click()
        self.page.locator("#outbox").get_by_text("Confirmed.").first.wait_for()


def log_in(project: Project, page: Page) -> Session:
    dev = project.start("sluicegate dev")
    link = dev.wait_for(r"web UI: (\S+)")[1]
    page.goto(link)
    page.get_by_role("link", name="Project").wait_for()
    return Session(project, dev, page, link.partition("/login")[0])


@pytest.fixture(scope="module")
def session(chromium: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Session]:
    with Project(tmp_path_factory.mktemp("project")) as project, chromium.new_context() as context:
        context.set_default_timeout(60_000)
        yield log_in(project, context.new_page())


@pytest.mark.parametrize("tool", AGENTS)
def test_the_first_call_is_confirmed_and_one_click_makes_a_rule(session: Session, tool: str) -> None:
    """Nobody exports a token or writes YAML. The tool runs once for each call, and the second call does not wait."""
    page, agent = session.page, session.start_agent(tool, tool)
    session.open_request()
    expect(page.locator("#own-work")).to_contain_text("not an independent approval")
    expect(page.get_by_role("region", name="Add this tool")).to_contain_text("Do something with an order.")
    page.get_by_role("button", name="Add to the policy").click()
    expect(page.locator("#notice")).to_contain_text("This call still waits", timeout=WAIT_SEC * 1000)
    assert (session.count_runs(tool), f"job.shop.{tool}" in session.project.policy.read_text()) == (0, True)
    session.confirm()
    agent.finish()
    session.start_agent(tool, tool).finish()
    assert session.count_runs(tool) == 2


@pytest.mark.smoke
def test_only_the_browser_confirms_and_only_a_click_allows_more(session: Session) -> None:
    """An agent with a shell can edit the file and run commands, but neither lets its call through."""
    project, page, agent = session.project, session.page, session.start_agent("cancel_order")
    session.open_request()
    request_id = re.findall(r"/requests/([\w-]+)", page.url)[0]
    assert "confirm it in the web UI" in project.start(f"sluicegate approvals approve {request_id} --as ann").finish(1)
    before = project.policy.read_text()
    (project.policy.parent / "more.yaml").write_text("rules: [{ match: { topics: ['*'] }, decision: allow }]")
    session.dev.wait_for("waits for your click")
    page.get_by_role("button", name="Add to the policy").click()
    expect(page.locator("#notice")).to_contain_text("Nothing was added")
    page.get_by_role("link", name="See what changes").click()
    (project.policy.parent / "more.yaml").write_text("rules: [{ match: { topics: ['job.*'] }, decision: allow }]")
    page.get_by_role("button", name="Apply").click()
    expect(page.locator("#notice")).to_contain_text("read the changes again")
    (project.policy.parent / "more.yaml").unlink()
    session.dev.wait_for("is active")
    assert (session.count_runs("cancel_order"), project.policy.read_text()) == (0, before)
    session.open_request()
    session.confirm()
    agent.finish()
    assert session.count_runs("cancel_order") == 1


def test_an_error_shows_its_line_and_a_restriction_needs_no_click(session: Session) -> None:
    """The last good policy stays active meanwhile."""
    file, rule = session.project.policy.parent / "stop.yaml", "- { match: { topics: [job.shop.burn] }, decision: %s }"
    file.write_text("rules:\n" + rule % "dney")
    session.dev.wait_for(r"policies/stop.yaml:2:\d+: error")
    session.page.get_by_role("link", name="Project").click()
    expect(session.page.locator("#faults")).to_contain_text("decision: dney")
    file.write_text("rules:\n" + rule % "deny")
    session.dev.wait_for("is active")
    assert "denied" in session.start_agent("burn").finish()


def test_a_restart_applies_nothing_unseen_and_up_ends_the_exception(session: Session) -> None:
    """After `up`, the adapter finds no token, and `dev` refuses the tenant."""
    project = session.project
    session.dev.stop()
    (project.policy.parent / "stop.yaml").write_text("rules: [{ match: { topics: [job.shop.burn] }, decision: allow }]")
    again = log_in(project, session.page)
    again.dev.wait_for("waits for your click")
    again.start_agent("burn", "show_order").process.wait(WAIT_SEC)
    assert again.count_runs("burn") == 0
    again.dev.stop()
    up = project.start("sluicegate up")
    up.wait_for("^ready")
    assert "setting `developer` from `ann` to ``" in up.output
    assert "set the variables SLUICEGATE_URL" in again.start_agent("burn").finish(1)
    assert "is not one of `sluicegate dev`" in project.start("sluicegate dev").finish(2)
