"""Tell the user of a removed option what to use instead. Click would only say that there is no such option."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sluicegate.schemas.errors import BadInput

_REMOVED: Final = {
    "reviewers list": (
        ("--check", "--arrivals-per-hour", "--handling-sec", "--policies", "--since", "--log"),
        "there is no staffing forecast any more, so see the real waiting times on the board in the web UI",
    ),
    "policy check": (
        ("--workers",),
        "leave the option out, because a worker still refuses any job with a constraint that it cannot enforce",
    ),
    "policy impact": (
        ("--intents", "--against"),
        "use --traces for recorded runs of an agent, or --log for a copy of the log",
    ),
}
"""The removed options of each command, and the advice for their users."""


def refuse_removed_options(args: Sequence[str]) -> None:
    """Raise BadInput if a command line, without the program's name, has an option that no longer exists."""
    command = " ".join(args[:2])
    options, advice = _REMOVED.get(command, ((), ""))
    for word in args[2:]:
        option = word.partition("=")[0]
        if option in options:
            raise BadInput(f"`{command} {option}` was removed in version 0.5.0; {advice}")
