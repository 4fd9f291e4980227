"""`sluicegate reviewers login` checks the person against the active policy, if it can read that policy."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from sluicegate.cli.approvals import reviewers
from sluicegate.schemas.errors import Unavailable
from tests.support.cli_runner import Cli
from tests.support.web.web_world import POLICY


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Cli:
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(tmp_path))
    monkeypatch.setattr(reviewers, "create_login_link", lambda _settings, person: f"link for {person}")
    monkeypatch.setattr(reviewers, "load_desk_terms", lambda: POLICY.desk)
    return Cli(capsys)


def test_an_unknown_person_gets_no_link(cli: Cli) -> None:
    """The error lists the reviewers."""
    result = cli("reviewers", "login", "me")
    assert (result.code != 0, result.out) == (True, "")
    assert "`ken`, `mei`, `rosa`" in " ".join(result.err.split())


def test_an_auditor_without_a_key_gets_a_link_and_a_newcomer_a_token(cli: Cli) -> None:
    """A token is created before its person is added to the policy."""
    assert cli("reviewers", "login", "ada").out == "link for ada\n"
    assert cli("reviewers", "login", "newcomer", "--token").code == 0


def test_a_link_is_printed_if_the_policy_cannot_be_read(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """A link needs only the run folder."""

    def refuse() -> None:
        raise Unavailable("Kafka does not answer")

    monkeypatch.setattr(reviewers, "load_desk_terms", refuse)
    assert cli("reviewers", "login", "ken").out == "link for ken\n"


def test_a_link_does_not_wait_for_kafka_to_come_back(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """The check is given up after `POLICY_WAIT_SEC`."""
    is_back = threading.Event()
    monkeypatch.setattr(reviewers, "POLICY_WAIT_SEC", 0)
    monkeypatch.setattr(reviewers, "load_desk_terms", is_back.wait)
    result = cli("reviewers", "login", "ken")
    is_back.set()
    assert result.out == "link for ken\n"
