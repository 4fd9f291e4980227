"""The options that several commands share, so that each has the same name and help text everywhere."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

from typer import Argument, Option

AsAgent = Annotated[
    str,
    Option(
        "--as",
        envvar="SLUICEGATE_AS_AGENT",
        help="The agent who acts. Default: the only one with a key in the run folder.",
    ),
]
AsPerson = Annotated[
    str,
    Option(
        "--as", envvar="SLUICEGATE_AS", help="The person who acts. Default: the only one with a key in the run folder."
    ),
]
AsOperator = Annotated[str, Option("--as", envvar="SLUICEGATE_AS_OPERATOR", help="The operator who acts.")]
JsonOption = Annotated[bool, Option("--json", help="Print one JSON document instead of text.")]
ReasonOption = Annotated[str, Option("--reason", help="The reason, recorded in the log.")]
WaitOption = Annotated[float, Option("--wait", min=0, metavar="SEC", help="Seconds to wait for an answer.")]
PoliciesOption = Annotated[
    list[Path] | None,
    Option(
        "--policies",
        metavar="PATH",
        help="A file or folder of policies; repeatable. Default: the policy folder that `up` uses.",
    ),
]
PathsArgument = Annotated[
    list[Path] | None,
    Argument(metavar="[PATH]...", help="Files or folders of policies. Default: the policy folder that `up` uses."),
]
PreferOption = Annotated[
    Literal["folder", "active"] | None,
    Option("--prefer", help="If the folder and the active policy differ: publish the folder, or keep the active one."),
]
SinceOption = Annotated[str, Option("--since", metavar="TIME", help="Only since then: `12h`, `7d`, or a UTC time.")]
LogOption = Annotated[
    Path | None, Option("--log", metavar="FILE", help="Read a file written by `verify --copy` instead of Kafka.")
]
