"""The commands that a light install has, too."""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module
from typing import Final

INTERRUPTED: Final = 130
LIGHT: Final = {
    "mcp": ("sluicegate.adapters.mcp.command", "Put the gate before an MCP server."),
    "hooks": ("sluicegate.adapters.claude_code", "Put the gate before the tools of Claude Code."),
}
"""For each command of a light install: the module with its `main(argv)`, and its line of help."""


def run_light(name: str, words: Sequence[str]) -> int:
    """Run a command of `LIGHT`; its exit code."""
    try:
        return int(import_module(LIGHT[name][0]).main(list(words)))
    except KeyboardInterrupt:
        return INTERRUPTED


def version_line() -> str:
    """What `--version` prints."""
    from importlib.metadata import version

    return f"sluicegate {version('sluicegate')}"
