"""The commands that also work in a light install, which has no Kafka libraries."""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module
from typing import Final

INTERRUPTED: Final = 130
LIGHT_COMMANDS: Final = {
    "mcp": ("sluicegate.adapters.mcp.command", "Run a proxy that checks every tool call to an MCP server."),
    "hooks": ("sluicegate.integrations.claude_code.install", "Check Claude Code's tool calls through its hooks."),
}
"""For each command of a light install: the module with its `main(argv)`, and its line of help."""


def run_light(name: str, args: Sequence[str]) -> int:
    """Run a command of `LIGHT_COMMANDS` and return its exit code."""
    try:
        return int(import_module(LIGHT_COMMANDS[name][0]).main(list(args)))
    except KeyboardInterrupt:
        return INTERRUPTED


def format_version() -> str:
    """What `--version` prints."""
    from importlib.metadata import PackageNotFoundError, version

    try:
        return f"sluicegate {version('sluicegate')}"
    except PackageNotFoundError:
        return f"sluicegate {version('sluicegate-adapters')}"
