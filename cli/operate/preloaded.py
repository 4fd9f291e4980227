"""What the fork server imports before it forks processors: see `sluicegate.infra.forks`.

No import of these may start a thread or open a connection, because a fork would not have it.
"""

from __future__ import annotations

import gc
from importlib import import_module
from typing import Final

IMPORTED: Final = (
    "cli.main",
    "cli.operate.door_process",
    "cli.operate.web_process",
    "infra.clickhouse",
    "processors.clickhouse.service",
    "processors.clock.oversight",
    "processors.clock.watch",
    "processors.desk.step",
    "processors.gate.step",
    "processors.key_process",
    "processors.notify.process",
    "processors.outputs.step",
    "processors.run",
    "processors.workflows.step",
    "streams.engines.quix",
    "streams.process.health",
    "streams.process.logs",
)

for name in IMPORTED:
    import_module(f"sluicegate.{name}")
gc.collect()
gc.freeze()  # the garbage collector no longer touches this memory, so forks can share it
