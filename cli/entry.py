"""The console script. It starts the adapters' commands itself: they must start quickly, and in a light install."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from typing import Final

from sluicegate.schemas.extras import is_light, needs_extra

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


def _without_kafka(name: str) -> int:
    if name == "--version":
        sys.stdout.write(f"{version_line()}\n")
    elif name in ("-h", "--help"):
        commands = "".join(f"  {each:7}{text}\n" for each, (_, text) in LIGHT.items())
        others = "This is the light install. For all other commands: pip install 'sluicegate[all]'"
        sys.stdout.write(f"Usage: sluicegate COMMAND [--help]\n\n{commands}\n{others}\n")
    else:
        sys.stderr.write(f"error: {needs_extra(f'sluicegate {name}', 'all')}\n")
        return 2
    return 0


def main() -> None:
    """Run the command line of this process, and exit."""
    name, *words = sys.argv[1:] or ["--help"]
    if name in LIGHT:
        sys.exit(run_light(name, words))
    if is_light():
        sys.exit(_without_kafka(name))
    from sluicegate.cli.main import run

    sys.exit(run())
