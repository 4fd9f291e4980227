"""The HTTP client of the agent API, and adapters for agent frameworks. Nothing here needs Kafka."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from sluicegate.adapters.client import AsyncClient, Client, Failed, Status, constraints
    from sluicegate.adapters.conversations import conversation
    from sluicegate.adapters.function import gated

__all__ = ["AsyncClient", "Client", "Failed", "Status", "constraints", "conversation", "gated"]
_MODULES: Final = {"conversation": "conversations", "gated": "function"}


def __getattr__(name: str) -> Any:
    """Import on first use, so that a command which only drafts a policy loads no HTTP client."""
    if name not in __all__:
        raise AttributeError(name)
    return getattr(import_module(f"sluicegate.adapters.{_MODULES.get(name, 'client')}"), name)
