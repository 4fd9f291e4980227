"""`sluicegate kafka plan` without a Kafka. The real tools read its texts in tests/infra/platform/test_own_kafka.py."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from sluicegate.admin.partitions import choose_partitions
from sluicegate.admin.reporter import LOG_REPORTER
from sluicegate.infra.acls import Right
from sluicegate.infra.admin import find_durability_drift
from sluicegate.infra.plan.desired import Plan, plan_quotas
from sluicegate.infra.plan.render import render_script, render_terraform
from sluicegate.streams.keys.folder import make_master
from sluicegate.streams.keys.logins import load_logins
from sluicegate.streams.settings import Settings
from tests.support.cli_runner import Cli


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Cli:
    for name, value in {"TENANT": "acme", "BOOTSTRAP": "nowhere:1", "REPLICATION": 3, "RUN_DIR": tmp_path}.items():
        monkeypatch.setenv(f"SLUICEGATE_{name}", str(value))
    return Cli(capsys)


def test_passwords_are_made_once_and_never_printed(cli: Cli, tmp_path: Path) -> None:
    """Every form of the plan can go into a ticket."""
    commands = cli("kafka", "plan")
    passwords = load_logins(tmp_path / "logins.json")
    terraform, value = cli("kafka", "plan", "--terraform"), cli("kafka", "plan", "--json")
    assert load_logins(tmp_path / "logins.json") == passwords
    assert passwords.keys() == value.json()["logins"].keys() > {"acme.gate", "acme.agent.deployer"}
    assert not [password for password in passwords.values() if password in str((commands, terraform, value))]
    for words in ("--replication-factor 3", "min.insync.replicas=2"):
        assert commands.out.count(words) == len(value.json()["topics"])


@pytest.mark.parametrize(
    ("words", "expected"), [("--only gat", "no login `gat`"), ("--only gate --terraform", "would remove")]
)
def test_an_invalid_only_option_is_refused(cli: Cli, words: str, expected: str) -> None:
    """Nothing is printed that somebody could apply."""
    answer = cli("kafka", "plan", *words.split())
    assert (answer.code, answer.out, expected in answer.err) == (2, "", True)


def test_names_in_the_plan_are_escaped(tmp_path: Path) -> None:
    """Kafka's admin runs the plan, and others choose the names in it."""
    name = "a'\n$(touch run)${file(1)}"
    plan = Plan({}, {name: plan_quotas(Settings(), name)}, [Right(name, "GROUP", "LITERAL", name, "READ")], "PLAIN")
    for tool in ("kafka-configs.sh", "kafka-acls.sh"):
        (tmp_path / tool).symlink_to("/bin/echo")
    given = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "BOOTSTRAP": "b", "COMMAND_CONFIG": "c"}
    assert (
        subprocess.check_output(["sh", "-c", render_script(plan)], env=given, cwd=tmp_path, text=True).count(name) == 3
    )
    assert render_terraform(plan).count("$${file") == 3


@pytest.mark.parametrize(
    ("wanted", "replicas", "in_sync", "unclean", "faults"),
    [
        (-1, 1, 1, "false", []),
        (2, 2, 1, "false", []),
        (3, 5, 3, "false", []),
        (3, 2, 2, "false", ["replicas"]),
        (-1, 3, 1, "false", ["min.insync.replicas"]),
        (3, 3, 2, "true", ["unclean.leader.election.enable"]),
    ],
)
def test_topic_settings_that_can_lose_a_decision_are_drift(
    wanted: int, replicas: int, in_sync: int, unclean: str, faults: list[str]
) -> None:
    """A topic may be safer than planned, and never less safe."""
    values = {"min.insync.replicas": str(in_sync), "unclean.leader.election.enable": unclean}
    assert [
        topic_difference.setting for topic_difference in find_durability_drift("topic", wanted, replicas, values)
    ] == faults


def count_planned_partitions(cli: Cli, *words: str) -> int:
    return int(cli("kafka", "plan", "--json", *words).json()["topics"]["acme.job.intents"]["partitions"])


def test_a_new_tenant_gets_its_partitions_from_the_expected_load_once(cli: Cli) -> None:
    """Later commands and services use the same number, and another load is refused instead of ignored."""
    assert "108 partitions" in cli("kafka", "plan", "--jobs-per-sec", "5000").err
    assert count_planned_partitions(cli) == Settings().partitions == 108
    refused = cli("kafka", "plan", "--jobs-per-sec", "10000")
    assert (refused.code, refused.out, "need 204 partitions, but this tenant has 108" in refused.err) == (2, "", True)


def test_the_default_number_of_partitions_is_generous(cli: Cli) -> None:
    """Somebody who names no load gets room for 1,000 jobs per second."""
    assert count_planned_partitions(cli) == 24


def test_an_existing_tenant_keeps_its_partitions(cli: Cli) -> None:
    """A tenant that has started without a recorded number has the default of 3."""
    make_master(Settings())
    assert choose_partitions(Settings(), None, LOG_REPORTER).partitions == Settings().partitions == 3


def test_a_run_folder_from_a_trial_does_not_limit_the_partitions_silently(
    cli: Cli, caplog: pytest.LogCaptureFixture
) -> None:
    """Somebody tries the embedded Kafka, and then names the company's Kafka in the same folder."""
    settings = Settings()
    make_master(settings)
    settings.endpoint_path.parent.mkdir()
    settings.endpoint_path.touch()
    with caplog.at_level("INFO"):
        choose_partitions(settings, None, LOG_REPORTER)
    assert "only 3 partitions" in caplog.text


def test_the_setting_overrides_the_choice_of_partitions(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """The recorded number is only a default."""
    assert count_planned_partitions(cli) == 24
    monkeypatch.setenv("SLUICEGATE_PARTITIONS", "6")
    assert count_planned_partitions(cli) == 6
