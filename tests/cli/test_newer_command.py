"""A real gate and a worker's reader meet a command of a later version."""

from __future__ import annotations

import time
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import prepare
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.grants.control import start_control_reader
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import NewerVersion
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.control.state import IGNORE_UNKNOWN
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.folder import load_operator_signer
from sluicegate.streams.keys.identity import sign_record
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.streams.settings import Settings, settings_to_env
from tests.bench.bench_cluster import running
from tests.support.cli_runner import Cli
from tests.support.fixtures.kafka import RunningBroker
from tests.support.waiting import until

pytestmark = pytest.mark.campaign


def test_the_gate_ends_and_the_job_waits(
    broker: RunningBroker,
    kafka_dir: Path,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The gate exits with code 2, so that it is not restarted. The remedy in its error message works."""
    logins = kafka_dir / "logins.json"
    given = Settings(tenant="newer", bootstrap=broker.bootstrap, logins_file=logins, run_dir=tmp_path, sealing="none")
    settings = prepare(given, get_built_in_folder().parent / "first-agent").settings
    for name, text in settings_to_env(settings).items():
        monkeypatch.setenv(name, text)
    value, signer = b"\0\0\0\0\1", load_operator_signer(settings, OPERATOR)
    headers = sign_record(signer, f"newer.{COMMANDS}", "id", int(time.time() * 1000), b"everything", value)
    with Agent(settings, "my-agent") as agent, closing(Publisher(settings, OPERATOR)) as publisher:
        with running(settings, "gate") as gate:
            publisher.publish(COMMANDS, b"everything", value, headers)
            until(lambda: gate.status()[0].state != "ready")
            pending = agent.submit("job.refund.card", {})
            until(lambda: gate.status()[0].exit_code is not None)
            assert gate.status()[0].exit_code == 2
        reader = start_control_reader(settings, "worker.default", "0", Codec(get_registry("")))
        with pytest.raises(NewerVersion):
            reader.current()
        reader.stop()
        Cli(capsys)("control", "pause", "everything")
        Cli(capsys)("control", "resume", "everything", "--reason", IGNORE_UNKNOWN)
        with running(settings, "gate"):
            assert isinstance(pending.decision(60), Judged)
