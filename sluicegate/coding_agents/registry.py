"""The coding agents that Sluicegate gates through a command hook. This is the only place that names them all.

Claude Code is not among them. It has hooks of type `http` and a mod, and so its own endpoints and installer.
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import Final

from sluicegate.coding_agents.common.agent import CodingAgent

NAMES: Final[tuple[str, ...]] = ("codex", "gemini", "copilot", "opencode")
"""Each name is that of a package beside this module, which defines `AGENT`."""


@cache
def load_agents() -> dict[str, CodingAgent]:
    """Return the description of each agent, by its name."""
    return {name: import_module(f"sluicegate.coding_agents.{name}").AGENT for name in NAMES}
