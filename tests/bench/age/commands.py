"""The list of the commands' checks. It must cover the command reference, so a new command needs a check.

A check is registered with the commands that it runs, and fails if it does not run them. `reading.py` has the checks
that leave the tenant unchanged, and `changing.py` the others.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Literal

from sluicegate.schemas.errors import InvariantBroken
from tests.bench.age.checking import Check, Subject, expect
from tests.support.project_sources import ROOT

NOT_ABOUT_THE_LOG: Final = {
    "mcp": "a client of the agent API",
    "setup": "creates a tenant of its own",
    "dev": "creates a tenant of its own",
    "demo": "creates a tenant of its own",
    "status": "a client of the agent API",
    "hooks install": "writes the files of a project",
    "hooks remove": "writes the files of a project",
    "kafka asyncapi": "describes the topic table",
    "clickhouse plan": "describes the tables and rights",
    "workflow simulate": "reads only files",
    "policy new": "writes only files",
    "policy draft": "writes only files",
    "policy check": "reads only files",
    "policy explain": "reads only files",
    "policy schema": "describes the policy's keys",
    "keys new-store": "creates an empty file",
    "keys certificate": "writes only files",
}
CHECKED_BY_THE_RESTARTS: Final = ("up",)
Phase = Literal["reading", "changing", "stopped"]
"""When a check runs: before anything is changed, afterwards, or when `up` has stopped."""


@dataclass(frozen=True)
class CommandCheck:
    """A check, and the commands that it covers."""

    phase: Phase
    commands: tuple[str, ...]
    check: Check

    def __call__(self, subject: Subject) -> None:
        subject.commands_run.clear()
        self.check(subject)
        expect("the commands that were not run", sorted({*self.commands} - {*subject.commands_run}), [])


class CommandChecks(list[CommandCheck]):
    """Checks in the order in which they run."""

    def add(self, phase: Phase, *commands: str) -> Callable[[Check], Check]:
        """Return a decorator that registers a check."""

        def register(check: Check) -> Check:
            self.append(CommandCheck(phase, commands, check))
            return check

        return register


def list_documented_commands() -> set[str]:
    """Return the commands of the generated reference, without the groups of commands."""
    names = re.findall(r"^### sluicegate (.+)$", (ROOT / "docs/reference/commands.md").read_text("utf-8"), re.MULTILINE)
    return {name for name in names if not any(other.startswith(f"{name} ") for other in names)}


def name_command_checks(checks: list[CommandCheck]) -> dict[str, CommandCheck]:
    """Return the checks by name. Raises InvariantBroken unless they and the exceptions equal the reference."""
    covered = {command for check in checks for command in check.commands}
    if differing := list_documented_commands() ^ {*covered, *NOT_ABOUT_THE_LOG, *CHECKED_BY_THE_RESTARTS}:
        raise InvariantBroken(f"these commands have no check, or do not exist: {sorted(differing)}; see {__name__}")
    return {f"{', '.join(check.commands)} ({check.check.__name__.removeprefix('check_')})": check for check in checks}
