"""What the guide promises of a running `up`: keys can be renewed, and nothing is ready without Kafka."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import prepare
from sluicegate.infra.supervisor import PROCESSORS, WEB, Supervisor
from sluicegate.schemas.errors import LoginRefused
from sluicegate.streams.kafka.connection import await_broker
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.logins import API_LOGIN, build_kafka_config, load_logins, save_logins
from sluicegate.streams.settings import Settings
from tests.bench.checkout import Checkout
from tests.support.cli_runner import Cli
from tests.support.project_sources import ROOT
from tests.support.waiting import until

pytestmark = pytest.mark.campaign

NOTIFY = """
channels:
  pager: {webhook: {url: "http://127.0.0.1:1/", secret: {env: HOOK_SECRET}}, tell: [{kinds: [resolved]}]}
"""


def test_renewed_keys_work_and_the_old_ones_do_not(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rows of "Renew keys" that delete something. What was signed with an old key still verifies."""
    monkeypatch.chdir(tmp_path)
    shutil.copytree(get_built_in_folder(), "policies")
    cli, settings = Cli(capsys), Settings()
    files = [settings.run_dir / name for name in ("keys/person.ken.key", "keys/audit.token", "web/sessions.key")]
    with Checkout(str(ROOT)).running(tmp_path, "sluicegate", "up", "--json"):
        assert cli("approvals", "deny", cli.submit_held_job()[1], "--as", "ken", "--reason", "before").code == 0
        waiting, old_login = cli.submit_held_job()[1], build_kafka_config(settings, "gate")
    old = [file.read_bytes() for file in files]
    for file in files:
        file.unlink()
    kept = {name: password for name, password in load_logins(settings.logins_path).items() if name != "gate"}
    save_logins(settings.logins_path, kept)
    assert cli("init", "--policies", "policies").code == 0
    with Checkout(str(ROOT)).running(tmp_path, "sluicegate", "up", "--json"):
        assert not set(old) & {file.read_bytes() for file in files}
        with pytest.raises(LoginRefused):
            await_broker(old_login)
        assert cli("approvals", "deny", waiting, "--as", "ken", "--reason", "after").code == 0
        write_private(files[0], old[0], replace=True)
        assert cli("approvals", "deny", cli.submit_held_job()[1], "--as", "ken", "--reason", "stolen").code != 0
        assert cli("verify", "--json").json()["faults"] == []


def test_no_process_is_ready_while_kafka_is_away(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """And all are ready again when it is back."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOOK_SECRET", "whsec_" + "s" * 32)
    prepared, names = prepare(Settings(), get_built_in_folder()), (*PROCESSORS, WEB, API_LOGIN, "notify")
    run_dir, broker = prepared.settings.run_dir, prepared.broker
    assert broker is not None
    (run_dir / "notify.yaml").write_text(NOTIFY)

    def ready() -> list[str]:
        return [process_state.name for process_state in supervisor.status() if process_state.state == "ready"]

    with broker, Supervisor(prepared.settings, names) as supervisor:
        supervisor.start()
        supervisor.wait_ready()
        broker.stop()
        until(lambda: not ready(), ready)
        broker.start()
        supervisor.wait_ready()
