"""`sluicegate erase`: delete the keys of a job or an agent, so that nobody can read its data any more."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, Final

from typer import Option

from sluicegate.cli.configuration import settings
from sluicegate.cli.options import AsOperator, JsonOption, ReasonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.keys.logins import OPERATOR

if TYPE_CHECKING:
    from sluicegate.streams.keys.request import ErasedUnit

GONE: Final = (
    "payload, context, raw output and result, in every copy: the encrypted bytes remain, but nobody can read them"
)
STAYS: Final = (
    "hashes, decisions, facts, verdicts and resolutions, from which `sluicegate verify` still checks every decision",
    "what a handler did outside, and what an agent or a person has read and written down",
    "copies of `keystore.db` in backups: delete them, because an old copy makes the data readable again",
    "titles in notifications that were sent, and in evidence that was written",
    "keys in the memory of running clients, for up to 60 s",
)


def erase(
    agent: Annotated[str, Option(help="The agent. Without --job: all its jobs.")] = "",
    job: Annotated[str, Option(help="The job.")] = "",
    month: Annotated[list[str] | None, Option(metavar="YYYY-MM", help="Only this month; repeatable.")] = None,
    reason: ReasonOption = "",
    *,
    yes: Annotated[bool, Option("--yes", help="Do not ask for confirmation.")] = False,
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Make the data of a job or an agent unreadable for ever.

    Hashes and decisions stay. The key service deletes the keys first, then it is recorded; if it fails in
    between, run it again.
    """
    from sluicegate.clients.operator import Operator
    from sluicegate.streams.keys.client import key_client
    from sluicegate.streams.keys.folder import operator_signer
    from sluicegate.streams.keys.request import Erased, Erasure

    if not agent and not job:
        raise BadInput("give --agent or --job, to say whose data is erased")
    if not reason.strip():
        raise BadInput("--reason is empty; say why the data is erased")
    out = Output(as_json)
    found = settings()
    scope = f"job:{job}" if job else f"agent:{agent}"
    months = sorted(set(month or ()))
    meant = _meant(agent, job, months)
    if not yes:
        off_terminal = "this cannot be undone; confirm it on a terminal, or give --yes"
        out.confirm("erase", f"erase the data of {meant}", "nothing was erased", off_terminal)
    with Operator(
        found, operator
    ) as speaking:  # opened first: without an operator who can record it, nothing is erased
        by = f"operator/{operator}"
        client = key_client(found, operator_signer(found, operator))
        units = client.ask(Erased, verb="erase", erasure=Erasure(agent, job, months, reason)).units
        try:
            command_id = speaking.command(
                "erase", scope, f"{reason} ({meant})" if months or (agent and job) else reason
            )
        except SluicegateError:
            out.note(
                f"error: the keys of {meant} are deleted, but this is not recorded yet; run the same command again"
            )
            raise
    _tell(out, meant, {"scope": scope, "by": by, "reason": reason, "command_id": command_id}, units)


def _meant(agent: str, job: str, months: list[str]) -> str:
    whose = (
        f"job {escape_line(job)}" + (f" of {escape_line(agent)}" if agent else "")
        if job
        else f"all of {escape_line(agent)}"
    )
    return f"{whose} in {', '.join([escape_line(each) for each in months])}" if months else whose


def _tell(out: Output, meant: str, said: dict[str, Any], units: tuple[ErasedUnit, ...]) -> None:
    out.result({"kind": "erase", **said, "units": units, "gone": GONE, "stays": STAYS})
    rows = [(unit.agent_id, unit.month, "before" if unit.before else "now") for unit in units]
    out.table(("agent", "month", "keys deleted"), rows)
    out.say(f"erased for {meant}: {GONE}")
    for line in STAYS:
        out.say(f"remains: {line}")
    out.next("sluicegate verify")
