"""A real small model behind llama.cpp, from another host. This shows that the parts fit, and nothing about accuracy."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from sluicegate.schemas.events import ModelAnswered, ProbeRevealed
from sluicegate.streams.contract.services import get_ready_path
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.model_tenant import running_model_tenant
from tests.support.fixtures.up import SLUICEGATE, run_outside
from tests.support.servers.model_provider import running_small_model
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system, pytest.mark.campaign]


@pytest.mark.timeout(600)
def test_two_enrolled_instances_let_a_real_model_answer_a_request_and_its_probe(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """`up` has no API key, so it warns and runs without the model. Each request gets one answer."""
    (host := tmp_path / "host").mkdir()
    with running_model_tenant(broker, kafka_dir, tmp_path, None, 120) as site, ExitStack() as stack:
        assert "OPENAI_API_KEY" in capfd.readouterr().err
        assert "model.0" not in site.tenant.ready["processes"]
        site.tenant.run("enrol", "model", "screener", "--out", str(host / "screener.yaml"))
        refused = run_outside(host, "run", "model", config="screener.yaml")
        assert (refused.returncode, "OPENAI_API_KEY" in refused.stderr) == (2, True), refused.stderr
        (host / "run").mkdir(mode=0o700)
        shutil.copy(site.settings.run_dir / "keys-endpoint", host / "run")  # in place of `keys_url`, which needs TLS
        environment = os.environ | {
            "SLUICEGATE_CONFIG": "screener.yaml",
            "SLUICEGATE_RUN_DIR": str(host / "run"),
            "OPENAI_BASE_URL": stack.enter_context(running_small_model()),
        }
        for name in "ab":
            process = subprocess.Popen([*SLUICEGATE, "run", "model", "--instance", name], cwd=host, env=environment)
            stack.callback(stack.enter_context(process).terminate)
        files = [get_ready_path(host / "run", "model", name) for name in "ab"]
        until(lambda: all(file.exists() and '"ready": true' in file.read_text() for file in files))
        answered = site.await_answer(site.submit())
        assert answered.answer in ("approve", "pass")
        assert site.ken.approve(answered.request_id, "right").status == "accepted"
        (probe,) = until(lambda: site.events(ProbeRevealed), wait_sec=180)
        assert probe.model_caught is not None
        assert [event.fingerprint for event in site.events(ModelAnswered)] == [answered.fingerprint] * 2
        site.tenant.run("verify")
