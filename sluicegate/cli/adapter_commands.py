"""The commands `mcp` and `hooks`, which also work in an installation without extras, and so without a Kafka client."""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module
from typing import Final

INTERRUPTED: Final = 130
ADAPTER_COMMANDS: Final = {
    "mcp": ("sluicegate.adapters.mcp.command", "Run a proxy that checks every tool call to an MCP server."),
    "hooks": ("sluicegate.coding_agents.command", "Check a coding agent's tool calls through its hooks."),
}
"""For each of these commands: the module with its `main(argv)`, and its line of help."""


def run_adapter_command(name: str, args: Sequence[str]) -> int:
    """Run a command of `ADAPTER_COMMANDS` and return its exit code."""
    try:
        return int(import_module(ADAPTER_COMMANDS[name][0]).main(list(args)))
    except KeyboardInterrupt:
        return INTERRUPTED


def format_version() -> str:
    """What `--version` prints."""
    from importlib.metadata import version

    return f"sluicegate {version('sluicegate')}"
