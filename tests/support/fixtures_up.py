"""`sluicegate up` as a user runs it, on the broker of the test run: a process of its own with all its processors."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from fixtures_kafka import RunningBroker

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.streams.settings import Settings

SLUICEGATE: Final = (sys.executable, "-m", "sluicegate.cli.main")
WAIT_SEC: Final = 180


class Tenant(NamedTuple):
    """A tenant that `sluicegate up` runs: its ready message, and the environment that connects to it."""

    process: subprocess.Popen[str]
    ready: dict[str, Any]
    environment: dict[str, str]
    policies: Path

    def settings(self) -> Settings:
        """The settings of this tenant."""
        found = {name.removeprefix("SLUICEGATE_").lower(): value for name, value in self.environment.items()}
        return Settings(**found)

    def run(self, *args: str) -> str:
        """Run a command of this tenant, which must succeed, and return its output."""
        done = subprocess.run(
            [*SLUICEGATE, *args],
            cwd=self.policies.parent,
            env=os.environ | self.environment,
            capture_output=True,
            text=True,
            timeout=WAIT_SEC,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@contextmanager
def running_up(
    broker: RunningBroker, kafka_dir: Path, folder: Path, name: str, change: Callable[[Path], None] = lambda _: None
) -> Iterator[Tenant]:
    """`sluicegate up --json` in ``folder`` for a tenant of this name, until the block ends.

    ``change`` alters the copy of the shipped policies before they are published.
    """
    policies = folder / "policies"
    if not policies.exists():  # else this is a restart
        shutil.copytree(get_built_in_folder(), policies)
        change(policies)
    environment = {
        "SLUICEGATE_TENANT": name,
        "SLUICEGATE_RUN_DIR": str(folder / "run"),
        "SLUICEGATE_POLICIES": str(policies),
        "SLUICEGATE_BOOTSTRAP": broker.bootstrap,
        "SLUICEGATE_LOGINS_FILE": str(kafka_dir / "logins.json"),
        "SLUICEGATE_CONTROL_AGE_MS_MAX": "2000",
        "SLUICEGATE_REQUEST_TIMEOUT_SEC": "600",
    }
    process = subprocess.Popen(
        [*SLUICEGATE, "up", "--json"],
        cwd=folder,
        env={**os.environ, **environment},
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    try:
        line = process.stdout.readline()
        assert line, "`up` ended before it was ready; its errors stand above"
        yield Tenant(process, json.loads(line), environment, policies)
    finally:
        if process.poll() is None:
            process.send_signal(signal.SIGTERM)
            process.wait(60)
        process.stdout.close()
