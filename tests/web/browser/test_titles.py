"""One title through the real processes: page, shell and Slack, until it is erased."""

from __future__ import annotations

from pathlib import Path

import pytest

from sluicegate.cli.main import run
from sluicegate.clients.agent import Agent
from sluicegate.streams.settings import Settings
from tests.support.servers.notify_process import running_notify
from tests.support.servers.notify_world import CHANNEL
from tests.support.servers.notify_world import world as outside_world
from tests.support.waiting import until
from tests.support.web.browsing import LogIn, address, ask, session_headers

JOB, SERVICE = "with-title", "zebra-checkout"
LINE = f"Deploy “{SERVICE}” “2.4” (“production”)"


def test_a_title_is_shown_until_its_job_is_erased(
    play: Settings,
    deployer: Agent,
    log_in: LogIn,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The running web UI drops the title from its list of jobs, and the request leaves the queue."""
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(play.run_dir))
    monkeypatch.chdir(tmp_path)
    payload = {"service": SERVICE, "version": "2.4", "environment": "production"}
    deployer.submit("job.deploy.web", payload, job_id=JOB)
    page = log_in("ken")

    def cli(*args: str) -> str:
        run(list(args))
        return capsys.readouterr().out

    def listed(path: str = "api/requests") -> str:
        return page.request.get(f"{address(page)}/{path}", headers=session_headers(page)).text()

    until(lambda: SERVICE in listed() and SERVICE in listed("jobs"))
    assert LINE in cli("approvals", "list", "--as", "ken")
    assert LINE in cli("job", "status", JOB, "--as", "deployer")
    assert "erased for" in cli("erase", "--agent", "deployer", "--job", JOB, "--reason", "asked to", "--yes")
    until(lambda: SERVICE not in (found := listed("jobs")) and JOB in found)
    until(lambda: SERVICE not in (found := listed()) and JOB not in found)


def test_only_a_channel_that_asks_gets_titles(play: Settings, deployer: Agent, tmp_path: Path) -> None:
    """Notify gets their keys from the key service."""
    with outside_world(tmp_path) as outside:
        tell = [{"kinds": ["opened"], "queues": ["security-approvers"]}]
        outside.write(ops={"slack": CHANNEL, "titles": True, "tell": tell}, all={"mail": ["a@b.example"], "tell": tell})
        with running_notify(play.model_copy(update={"notify_file": tmp_path / "notify.yaml"}), tmp_path):
            request = ask(deployer, "told")
            until(lambda: any(item["text"] == "Approval needed: Deploy “told” “2”" for item in outside.slack.posted))
            (mail,) = until(lambda: [mail for mail in outside.mail.mails if request in mail])
    assert "Subject: Approval needed: job.deploy.web" in mail
    assert "Job:" not in mail
    deployer.find("told").cancel()
