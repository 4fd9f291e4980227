"""The Python clients that talk to Kafka directly. They need the Kafka extra, but neither Quix Streams nor Faust.

Each client acts in one role, and signs what it writes. Start reading at `agent`.

- Agents: `agent` submits jobs, `pending` waits for them, and `runs` starts workflows. `jobs/` has their parts.
- Reviewers: `reviewer` decides requests, and `desk_actions` has their other actions. `desk/` reads the requests.
- Others: `operator` sends commands, `stops` collects the workers' answers to a stop command, `monitor` reports
  incidents, and `auditor` queries the audit service over HTTP.

`signing` has the base classes. `Worker` is exported here too, but lives in `sluicegate.worker`. An agent without access
to Kafka uses `sluicegate.adapters` instead.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from sluicegate.extras import format_missing_extra, lacks_kafka_extra

if lacks_kafka_extra():
    raise ModuleNotFoundError(f"{format_missing_extra(__name__)}, or use `sluicegate.adapters`")

if TYPE_CHECKING:
    from sluicegate.clients.agent import Agent, AsyncAgent
    from sluicegate.clients.monitor import Monitor
    from sluicegate.clients.reviewer import AsyncReviewer, Reviewer
    from sluicegate.schemas.session import Session
    from sluicegate.streams.settings import Settings
    from sluicegate.worker.handler.call import Call
    from sluicegate.worker.handler.stopping import Stopped
    from sluicegate.worker.runtime import Worker

__all__ = [
    "Agent",
    "AsyncAgent",
    "AsyncReviewer",
    "Call",
    "Monitor",
    "Reviewer",
    "Session",
    "Settings",
    "Stopped",
    "Worker",
]
_MODULES: Final = {
    "Agent": "clients.agent",
    "AsyncAgent": "clients.agent",
    "AsyncReviewer": "clients.reviewer",
    "Call": "worker.handler.call",
    "Monitor": "clients.monitor",
    "Reviewer": "clients.reviewer",
    "Session": "schemas.session",
    "Settings": "streams.settings",
    "Stopped": "worker.handler.stopping",
    "Worker": "worker.runtime",
}


def __getattr__(name: str) -> Any:
    """Import a client on first use, so that a worker does not load the code for reviewers."""
    if name not in __all__:
        raise AttributeError(name)
    return getattr(import_module(f"sluicegate.{_MODULES[name]}"), name)
