"""Make Typer's `--help` read like the reference of commands: `TOPIC [PAYLOAD]`, `--tag TEXT`, and no type for flags."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

HELP_OPTIONS: Final = ["-h", "--help"]
_VALUE_NAMES: Final = {int: "N", float: "NUMBER", Path: "PATH"}


def tidy_help(command: Any) -> None:
    """Change the help of a command and of all its subcommands."""
    # Join the lines of each paragraph. Typer keeps a docstring's line breaks and adds its own.
    command.help = command.help and re.sub(r"(?<=\S)\n(?=\S)", " ", command.help)
    for parameter in command.get_params(command.context_class(command, help_option_names=HELP_OPTIONS)):
        if parameter.param_type_name == "argument":
            _tidy_argument(parameter)
        elif parameter.is_flag:
            parameter.metavar = ""
        elif parameter.metavar is None and not parameter.type_descriptor.is_choice:
            parameter.metavar = _VALUE_NAMES.get(parameter.type_descriptor.annotation, "TEXT")
    for subcommand in getattr(command, "commands", {}).values():
        tidy_help(subcommand)


def _tidy_argument(argument: Any) -> None:
    """Typer has no setting for the braces around a required argument or for its type, so replace the two methods."""
    argument.metavar = (argument.metavar or argument.name.upper()).strip("[.]")
    usage = (argument.metavar if argument.required else f"[{argument.metavar}]") + (
        "" if argument.nargs == 1 else "..."
    )
    argument.get_usage_pieces = lambda _: [usage]
    if not argument.type_descriptor.is_choice:
        argument.display_type_rich = lambda **_: None
