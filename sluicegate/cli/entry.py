"""The console script. It starts the adapters' commands itself: they must start quickly, and in a light install."""

from __future__ import annotations

import sys

from sluicegate.cli.light import LIGHT, run_light, version_line
from sluicegate.schemas.extras import is_light, needs_extra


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
