"""A running Sluicegate for the examples: yours, or one that is started for them and removed afterwards."""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from sluicegate import Settings
from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import PreparedTenant, prepare
from sluicegate.infra.forks import start_fork_server
from sluicegate.infra.supervisor import PROCESSORS, Supervisor
from sluicegate.streams.contract.services import get_ready_path

READY_SEC: Final = 120.0


@contextmanager
def use_sluicegate() -> Iterator[Settings]:
    """The settings of the `sluicegate up` that runs in this folder, or of a temporary one that ends with the block."""
    settings = Settings()
    if _is_up(settings):
        yield settings
        return
    with (
        tempfile.TemporaryDirectory(prefix="sluicegate-example-") as folder,
        start_sluicegate(Path(folder)) as prepared,
    ):
        yield prepared.settings


def _is_up(settings: Settings) -> bool:
    with suppress(OSError, ValueError):
        os.kill(json.loads(get_ready_path(settings.run_dir, "gate", "0").read_text())["pid"], 0)
        return True
    return False


@contextmanager
def start_sluicegate(
    folder: Path, processors: tuple[str, ...] = PROCESSORS, ready_sec: float = READY_SEC, **overrides: Any
) -> Iterator[PreparedTenant]:
    """An embedded Kafka with the shipped policies and these processors, all data in ``folder``, until the block ends.

    Raises Unavailable if they are not ready in time.
    """
    print("starting an embedded Kafka with users and access lists, publishing the policies", flush=True)
    settings = Settings(run_dir=folder, bootstrap="", control_age_ms_max=2_000, **overrides)
    start_fork_server()
    prepared = prepare(settings, get_built_in_folder())
    assert prepared.broker is not None, "an empty `bootstrap` is an embedded Kafka"
    try:
        with Supervisor(prepared.settings, processors) as supervisor:
            print(f"policy {prepared.activated.snapshot} is active; starting {', '.join(processors)}", flush=True)
            supervisor.start()
            supervisor.wait_ready(ready_sec)
            yield prepared
    finally:
        prepared.broker.stop()
