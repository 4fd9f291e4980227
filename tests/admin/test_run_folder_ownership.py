"""Only the run folder that has created a tenant, or a restored backup of that folder, can operate the tenant."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from sluicegate.admin.policy_folder import get_built_in_folder, resolve_policy_folder
from sluicegate.admin.tokens import resolve_api_url
from sluicegate.infra.supervisor import Supervisor
from sluicegate.streams.contract.log_format import FORMAT_FILE, get_format_stamp
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.logins import ADMIN, load_logins, save_logins
from sluicegate.streams.settings import Settings, get_partitions_path
from tests.support.cli_runner import Cli
from tests.support.fixtures.kafka import RunningBroker


def test_the_embedded_log_gets_no_new_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """New keys would invalidate every earlier pause, and would be in the way of `restore`."""
    monkeypatch.chdir(tmp_path)
    keys.write_private(Path(".sluicegate/kafka", FORMAT_FILE), get_format_stamp())
    keys.write_private(Path(".sluicegate/kafka/data/policy.snapshots-0/0.log"), b"a record")
    result = Cli(capsys)("init")
    assert (result.code, "already exists" in result.err, Path(".sluicegate/keys").exists()) == (2, True, False)


@pytest.mark.kafka
@pytest.mark.system
def test_only_a_restored_folder_can_take_over(
    broker: RunningBroker,
    kafka_dir: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """A second `init` changes nothing, a backup has all that is needed, and a refused pause is never shown."""
    cli = Cli(capsys)
    monkeypatch.chdir(tmp_path)
    Path("sluicegate.yaml").write_text(f"tenant: owned\nbootstrap: {broker.bootstrap}\ncontrol_age_ms_max: 2000\n")
    shutil.copytree(get_built_in_folder().parent / "first-agent", "rules")
    for name in ("first", "second"):
        save_logins(Path(name, "logins.json"), {ADMIN: load_logins(kafka_dir / "logins.json")[ADMIN]})
    get_partitions_path(Path("first"), "owned").write_text("1\n")
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", "first")
    assert cli("init", "--policies", "rules").code == 0
    first, api_url = Settings(), resolve_api_url(Settings())

    monkeypatch.setenv("SLUICEGATE_RUN_DIR", "second")
    assert "already exists" in cli("init").err
    assert list(Path("second").iterdir()) == [Path("second/logins.json")]
    shutil.copytree("first/keys", "second/keys", ignore=shutil.ignore_patterns("operator*"))
    keys.create_operator_key(Settings(), "operator")
    assert "already exists" in cli("init").err
    assert list(load_logins(Path("second/logins.json"))) == [ADMIN]

    monkeypatch.setenv("SLUICEGATE_RUN_DIR", "first")
    with Supervisor(first, ("gate", "keys")) as services:
        services.start()
        services.wait_ready()
        with monkeypatch.context() as patch:
            patch.setenv("SLUICEGATE_HANDLERS_MAX", "2")
            assert cli("backup", "backup.zip").code == 0
        monkeypatch.setenv("SLUICEGATE_RUN_DIR", "restored")
        assert "changed since the backup: handlers_max;" in cli("restore", "backup.zip").err
        assert (resolve_api_url(Settings()), resolve_policy_folder(Settings())) == (api_url, Path("rules"))
        assert (cli("init").code, cli("control", "pause", "tag:a").code) == (0, 0)
        shown = cli("control", "show", "--json")
        assert (shown.json()["paused"], shown.err) == (["tag:a"], "")

        keys.create_operator_key(Settings(), "stranger")  # only this folder trusts the key
        assert cli("control", "pause", "everything", "--as", "stranger").code == 1
        assert cli("control", "resume", "tag:a").code == 0
        shown = cli("control", "show")
        assert (shown.code, shown.out, "has not accepted the same commands" in shown.err) == (2, "", True)
