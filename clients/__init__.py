"""The clients: `Agent`, `Worker`, `Reviewer` and `Monitor`, with asyncio forms. They need neither Quix nor Faust."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from sluicegate.schemas.extras import is_light, needs_extra

if is_light():
    raise ModuleNotFoundError(f"{needs_extra(__name__)}, or use `sluicegate.adapters`")

if TYPE_CHECKING:
    from sluicegate.clients.agent import Agent, AsyncAgent
    from sluicegate.clients.handler.stopping import Stopped
    from sluicegate.clients.monitor import Monitor
    from sluicegate.clients.reviewer import AsyncReviewer, Reviewer
    from sluicegate.clients.worker import Worker

__all__ = ["Agent", "AsyncAgent", "AsyncReviewer", "Monitor", "Reviewer", "Stopped", "Worker"]
_HOMES: Final = {
    "Agent": "agent",
    "AsyncAgent": "agent",
    "AsyncReviewer": "reviewer",
    "Monitor": "monitor",
    "Reviewer": "reviewer",
    "Stopped": "handler.stopping",
}


def __getattr__(name: str) -> Any:
    """Import a client on first use, so that a worker does not load the code for reviewers."""
    if name not in __all__:
        raise AttributeError(name)
    return getattr(import_module(f"sluicegate.clients.{_HOMES.get(name, 'worker')}"), name)
