"""Import the services' modules in the fork server, so that forked processes start quickly. See `infra/forks.py`.

These imports must not start a thread or open a connection, because neither is usable after a fork.
"""

from __future__ import annotations

import gc
from importlib import import_module
from typing import Final

PRELOADED_MODULES: Final = (
    "cli.main",
    "coding_agents.endpoints",
    "processors.clickhouse.on_demand",
    "processors.oversight.process",
    "processors.desk.step",
    "processors.gate.step",
    "processors.isolation.step",
    "processors.keys.process",
    "processors.outputs.step",
    "processors.run",
    "processors.workflows.step",
    "streams.engines.quix",
    "streams.process.health",
    "streams.process.logs",
)
"""The web UI and the timers are left out: only one process needs them, and the first job does not wait for it."""

gc.disable()
for name in PRELOADED_MODULES:
    import_module(f"sluicegate.{name}")
import_module("sluicegate.cli.main").build_command_tree()
import_module("sluicegate.policies.workflows.when").build_parser()
gc.collect()
gc.freeze()  # the garbage collector no longer touches this memory, so forks can share it
gc.enable()
