"""Human oversight of AI agents: a gate outside the model, on Kafka.

`gated` and `conversation` work in an install without extras. The other names need the extra `kafka`.

Example:
    ```python
    from sluicegate import Agent, Settings

    with Agent(Settings(), "supporter") as agent:
        print(agent.submit("job.support.refund", {"order": {"id": "o-1", "total_usd": 60}}).result())
    ```
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from sluicegate.adapters.conversations import conversation
    from sluicegate.adapters.function import gated
    from sluicegate.clients import (
        Agent,
        AsyncAgent,
        AsyncReviewer,
        Call,
        Monitor,
        Reviewer,
        Session,
        Settings,
        Stopped,
        Worker,
    )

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
    "conversation",
    "gated",
]
_ADAPTER_NAMES: Final = ("conversation", "gated")


def __getattr__(name: str) -> Any:
    """Import on first use: every command loads this module, and the Kafka client may not be installed."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module("sluicegate.adapters" if name in _ADAPTER_NAMES else "sluicegate.clients"), name)
