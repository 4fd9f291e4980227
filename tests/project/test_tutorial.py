"""docs/getting-started/tutorial.md, block by block as a reader follows it."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import httpx2
import pytest

from sluicegate.clients.auditor import Auditor
from sluicegate.streams.settings import Settings
from tests.support.fixtures.dev import WAIT_SEC, Program, Project
from tests.support.page_examples import Example
from tests.support.project_sources import ROOT
from tests.support.waiting import until
from tests.support.web.app import token_of
from tests.support.web.web_world import keep_session

pytestmark = [pytest.mark.kafka, pytest.mark.system]

PAGE: Final = (ROOT / "docs/getting-started/tutorial.md").read_text("utf-8")


def list_blocks(language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", PAGE, re.DOTALL)


class Browser:
    """A person who has opened their link."""

    def __init__(self, project: Project, link: str) -> None:
        base_url, _, code = link.partition("#")[0].partition("/login?code=")
        self._client = project.enter_context(httpx2.Client(base_url=base_url, follow_redirects=True, timeout=WAIT_SEC))
        keep_session(self._client, page := self._client.post("/login", data={"code": code}))
        self._token = token_of(page.text)

    def open_request(self) -> tuple[str, str]:
        """Wait for a request, and return its path and its page."""

        def find_open() -> set[str]:
            queue = self._client.get("/").text.partition("</main>")[0]  # the tray below it links to a decided request
            return {*re.findall(r'href="(/requests/[\w-]+)', queue)}

        (path,) = until(find_open)
        return path, self._client.get(path).text

    def approve(self, path: str) -> None:
        page = self._client.post(f"{path}/approve", data={"token": self._token})
        self._client.post(re.findall(r"/outbox/\w+/send", page.text)[0], data={"token": self._token})

    def apply(self) -> None:
        (shown,) = re.findall(r'name="shown" value="([^"]+)"', self._client.get("/project").text)
        assert "is active" in self._client.post("/project/apply", data={"token": self._token, "shown": shown}).text


def assert_prints(program: Program, shown: str) -> None:
    example = Example("", 0, re.sub("[ \t]+", " ", program.finish()), re.sub(" +", " ", shown))
    assert example.is_as_shown, example.printed


def test_the_tutorial_works_as_printed(tmp_path: Path) -> None:
    """The ledger has exactly the refunds that the page says were paid, and the log verifies."""
    for text in list_blocks("python"):
        (tmp_path / text.split()[1]).write_text(text)
    start, first, lie, worker, lie_again, login, old_order, query, verify = list_blocks("sh")
    small_refunds, with_worker, mei = (text.partition("\n")[2] for text in list_blocks("yaml"))
    shown = iter(list_blocks("text")[1:])
    with Project(tmp_path) as project:
        dev = project.start(start)
        ann = Browser(project, dev.wait_for(r"web UI: (\S+)")[1])

        def change_policy(pattern: str, new: str) -> None:
            project.edit_policy(re.findall(pattern, project.policy.read_text(), re.DOTALL)[0], new)
            dev.wait_for("waits for your click")
            ann.apply()

        agent = project.start(first)
        ann.approve(ann.open_request()[0])
        assert_prints(agent, next(shown))
        change_policy(r"\nactions:.*(?=\nagents:)", f"\n{small_refunds}")
        assert_prints(project.start(lie), next(shown))
        change_policy(r"\nactions:.*(?=\nagents:)", f"\n{with_worker}")
        project.start(worker)
        assert_prints(project.start(lie_again), next(shown))
        change_policy("\npeople:\n", f"\npeople:\n{mei}")
        colleague = Browser(project, project.start(login).wait_for(r"http\S+")[0])
        agent = project.start(old_order)
        assert "Add a second person" in ann.open_request()[1]
        colleague.approve(colleague.open_request()[0])
        assert_prints(agent, next(shown))
        assert (tmp_path / "refunds.txt").read_text().split() == ["o-1", "15.0", "o-2", "99.0", "o-2", "20.0"]
        Auditor(Settings(run_dir=tmp_path / ".sluicegate")).coverage(WAIT_SEC)
        assert_prints(project.start(query), next(shown))
        assert_prints(project.start(verify), next(shown))
