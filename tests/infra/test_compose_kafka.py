"""The start script of the Kafka in `compose.yaml`, with the real Kafka but without a container."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

import pytest
import yaml

from sluicegate.infra.jars import ensure_kafka_jars
from sluicegate.infra.java import find_java
from sluicegate.infra.properties import render_controller_properties, render_format_arguments, render_server_properties
from sluicegate.streams.keys.logins import ADMIN, BROKER, CONTROLLER
from sluicegate.streams.process.ports import find_free_port
from tests.support.waiting import until

COMPOSE = Path(__file__).parents[2] / "infra" / "deploy" / "compose" / "compose.yaml"


def install_kafka(folder: Path) -> list[str]:
    """Put the files of the container into a folder, and return the entry point for that folder."""
    passwords, port = dict.fromkeys((ADMIN, BROKER, CONTROLLER), "secret"), find_free_port()
    properties = render_server_properties(
        host="127.0.0.1", client_port=find_free_port(), controller_port=port, data_dir="data", passwords=passwords
    )
    java = f"#!/bin/sh\nexec {find_java().path} -XX:TieredStopAtLevel=1 -cp {':'.join(map(str, ensure_kafka_jars()))}"
    files = {
        "server.properties": properties,
        "controller.properties": render_controller_properties(properties),
        "format.txt": render_format_arguments(
            cluster_id="a" * 22, properties_path="server.properties", passwords=passwords
        ),
        "kafka-storage.sh": f'{java} kafka.tools.StorageTool "$@"',
        "kafka-server-start.sh": f'{java} kafka.Kafka "$@"',
    }
    for name, text in files.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o700)
    *shell, script = yaml.safe_load(COMPOSE.read_text())["services"]["kafka"]["entrypoint"]
    script = script.replace("kafka/9093", f"127.0.0.1/{port}").replace("/opt/kafka/bin/", "./").replace("/kafka/", "")
    return [*shell, script]


@pytest.mark.campaign
def test_a_killed_broker_is_fenced_before_it_starts_again(tmp_path: Path) -> None:
    """A broker that is fenced while it completes transactions leaves their records invisible."""
    command, log = install_kafka(tmp_path), tmp_path / "log"
    for _ in range(2):
        with (
            log.open("w") as file,
            subprocess.Popen(command, cwd=tmp_path, stdout=file, stderr=file, process_group=0) as kafka,
        ):
            try:
                until(lambda: "Transitioning from RECOVERY to RUNNING" in log.read_text(), log.read_text, 300)
            finally:
                os.killpg(kafka.pid, signal.SIGKILL)
    assert log.read_text().index("Fencing broker") < log.read_text().index("Starting broker")
