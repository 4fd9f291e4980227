"""Start a Sluicegate with the built-in demo policy, for the demo, the playground and the programs in `examples/`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import PreparedTenant, prepare
from sluicegate.infra.forks import start_fork_server
from sluicegate.infra.supervisor import PROCESSORS, Supervisor
from sluicegate.streams.settings import Settings


@contextmanager
def start_sluicegate(
    folder: Path, processors: tuple[str, ...] = PROCESSORS, ready_sec: float = 120.0, **overrides: Any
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
