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
from sluicegate.admin.policy_folder import shipped_policies
from sluicegate.admin.prepare import Prepared, prepare
from sluicegate.infra.forks import warm
from sluicegate.infra.supervisor import PROCESSORS, Supervisor, ready_file

READY_SEC: Final = 120.0


@contextmanager
def running() -> Iterator[Settings]:
    """The settings of the `sluicegate up` that runs in this folder, or of a temporary one that ends with the block."""
    settings = Settings()
    if _is_up(settings):
        yield settings
        return
    with tempfile.TemporaryDirectory(prefix="sluicegate-example-") as folder, started(Path(folder)) as prepared:
        yield prepared.settings


def _is_up(settings: Settings) -> bool:
    with suppress(OSError, ValueError):
        os.kill(json.loads(ready_file(settings.run_dir, "gate", "0").read_text())["pid"], 0)
        return True
    return False


@contextmanager
def started(
    folder: Path, processors: tuple[str, ...] = PROCESSORS, ready_sec: float = READY_SEC, **settings: Any
) -> Iterator[Prepared]:
    """An embedded Kafka with the shipped policies and these processors, all data in ``folder``, until the block ends.

    Raises Unavailable if they are not ready in time.
    """
    print("starting an embedded Kafka with users and access lists, publishing the policies", flush=True)
    own = Settings(run_dir=folder, bootstrap="", control_age_ms_max=2_000, **settings)
    warm()
    prepared = prepare(own, shipped_policies())
    assert prepared.broker is not None, "an empty `bootstrap` is an embedded Kafka"
    try:
        with Supervisor(prepared.settings, processors) as supervisor:
            print(f"policy {prepared.activated.snapshot} is active; starting {', '.join(processors)}", flush=True)
            supervisor.start()
            supervisor.wait_ready(ready_sec)
            yield prepared
    finally:
        prepared.broker.stop()
