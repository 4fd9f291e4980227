"""The entry point of the console script `sluicegate`.

`sluicegate mcp` and `sluicegate hooks` are dispatched here, before `main.py` is imported. They must start quickly, and
must work in an installation without extras. All other commands go to `main.py`.
"""

from __future__ import annotations

import gc
import sys

from sluicegate.cli.adapter_commands import ADAPTER_COMMANDS, format_version, run_adapter_command
from sluicegate.extras import format_install_advice, format_missing_extra, lacks_kafka_extra


def _run_without_extras(name: str) -> int:
    if name == "--version":
        sys.stdout.write(f"{format_version()}\n")
    elif name in ("-h", "--help"):
        commands = "".join(f"  {command:7}{text}\n" for command, (_, text) in ADAPTER_COMMANDS.items())
        others = f"The other commands need packages that are not installed; {format_install_advice('all')}"
        sys.stdout.write(f"Usage: sluicegate COMMAND [--help]\n\n{commands}\n{others}\n")
    else:
        sys.stderr.write(f"error: {format_missing_extra(f'sluicegate {name}', 'all')}\n")
        return 2
    return 0


def main() -> None:
    """Run the command line of this process, and exit."""
    name, *args = sys.argv[1:] or ["--help"]
    if name in ADAPTER_COMMANDS:
        sys.exit(run_adapter_command(name, args))
    if lacks_kafka_extra():
        sys.exit(_run_without_extras(name))
    if name == "up" and {"--detach", "--help", "-h"}.isdisjoint(args):
        from sluicegate.infra.forks import start_fork_server

        start_fork_server()  # start it first, so that both processes import their modules in parallel
    gc.disable()  # imported objects are never freed, so collecting among them only takes time
    from sluicegate.cli.main import run

    gc.freeze()
    gc.enable()
    sys.exit(run())
