"""The options that several commands share, so that each has the same name and help text everywhere."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any, Literal

from typer import Argument, Option

from sluicegate.files.local_paths import to_local_path
from sluicegate.schemas.errors import BadInput

AsAgent = Annotated[
    str,
    Option(
        "--as",
        envvar="SLUICEGATE_AS_AGENT",
        help="The agent to act as. You can leave this out if only one agent has a key in the run folder.",
    ),
]
AsPerson = Annotated[
    str,
    Option(
        "--as",
        envvar="SLUICEGATE_AS",
        help="The person to act as. You can leave this out if only one person has a key in the run folder.",
    ),
]
AsOperator = Annotated[
    str, Option("--as", envvar="SLUICEGATE_AS_OPERATOR", help="The operator whose key signs the command.")
]
JsonOption = Annotated[bool, Option("--json", help="Print one JSON document instead of text.")]
ReasonOption = Annotated[str, Option("--reason", help="Why you are doing this. The reason is recorded in the log.")]
WaitOption = Annotated[
    float, Option("--wait", min=0, metavar="SEC", help="Seconds to wait for the result before the command returns.")
]
PoliciesOption = Annotated[
    list[Path] | None,
    Option(
        "--policies",
        metavar="PATH",
        help="A policy file or folder. Repeat the option for several. Default: the policy folder that `up` uses.",
    ),
]
PathsArgument = Annotated[
    list[Path] | None,
    Argument(metavar="[PATH]...", help="Policy files or folders. Default: the policy folder that `up` uses."),
]
PreferOption = Annotated[
    Literal["folder", "active"] | None,
    Option(
        "--prefer",
        help="What to do if the policy folder and the active policy differ: `folder` publishes the folder, and "
        "`active` keeps the active policy.",
    ),
]
LoadOption = Annotated[
    int | None,
    Option(
        "--jobs-per-sec",
        min=1,
        max=49_000,
        help="The highest load that you ever expect. For a new tenant on your own Kafka, it determines the number of "
        "partitions, which cannot be changed later. Default: 1000.",
    ),
]
SinceOption = Annotated[
    str,
    Option(
        "--since",
        metavar="TIME",
        help="Use only what happened since this time. Give a duration such as `12h` or `7d`, or a UTC time.",
    ),
]
LogOption = Annotated[
    Path | None,
    Option("--log", metavar="FILE", help="Read the log from a file that `verify --copy` wrote, instead of from Kafka."),
]


def require_local_paths(command: Any) -> None:
    """Make a command and all its subcommands refuse a URL wherever they take a file or a folder."""
    for parameter in command.params:
        if parameter.type_descriptor.annotation is Path or parameter.metavar in ("FILE", "FOLDER"):
            parameter.callback = parameter.callback or _check_path
    for subcommand in getattr(command, "commands", {}).values():
        require_local_paths(subcommand)


def _check_path(context: Any, parameter: Any, value: Any) -> Any:
    if not isinstance(value, str | Path):
        return value
    try:
        return type(value)(to_local_path(value))
    except ValueError as error:
        raise BadInput(f"the value of `{parameter.opts[0]}` cannot be used: {error}") from None
