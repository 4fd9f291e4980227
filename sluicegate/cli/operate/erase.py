"""The command `sluicegate erase`, which makes the data of a job or an agent unreadable forever.

    sluicegate erase --agent support --job refund-17 --reason 'the customer asked for it'

No record is removed from the log. Instead, the key service deletes the keys that the data is encrypted with, so the log
still verifies. `REMAINING_TEXTS` lists what an erasure does not reach.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, Final

from typer import Option

from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import AsOperator, JsonOption, ReasonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.keys.request import ErasedUnit

ERASED_TEXT: Final = (
    "payload, context, raw output and result, in every copy: the encrypted bytes remain, but nobody can read them"
)
REMAINING_TEXTS: Final = (
    "hashes, decisions, facts, verdicts and resolutions, from which `sluicegate verify` still checks every decision",
    "the names of the fields that review redacted or a reviewer edited",
    "changes that a handler made in other systems, and copies that an agent or a person has made",
    "copies of `keystore.db` in backups: delete them, because an old copy makes the data readable again",
    "titles in notifications that were sent, and in evidence that was written",
    "keys in the memory of running clients, for up to 60 s",
)


def erase(
    agent: Annotated[
        str, Option(help="The agent whose data is erased. Without --job, this covers all its jobs and workflow runs.")
    ] = "",
    job: Annotated[str, Option(help="The job to erase, or a workflow run with all its steps.")] = "",
    month: Annotated[
        list[str] | None,
        Option(metavar="YYYY-MM", help="Erase only the data of this month. Repeat the option for several."),
    ] = None,
    reason: ReasonOption = "",
    *,
    yes: Annotated[bool, Option("--yes", help="Do not ask for confirmation.")] = False,
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Make the data of a job or an agent unreadable forever, by deleting its encryption keys.

    Hashes and decisions stay in the log. The keys are deleted first, and then the erasure is recorded. If the command
    fails between these steps, run it again.

    Example:
        sluicegate erase --job job-1234 --reason "customer request 88"
    """
    from sluicegate.admin.erasure import list_steps_with_own_keys
    from sluicegate.clients.operator import Operator
    from sluicegate.streams.keys.client import create_key_client
    from sluicegate.streams.keys.folder import load_operator_signer
    from sluicegate.streams.keys.request import Erasure, ErasureResult

    if not agent and not job:
        raise BadInput("give --agent or --job, to say whose data is erased")
    if not reason.strip():
        raise BadInput("--reason is empty; say why the data is erased")
    out = Output(as_json)
    settings = load_settings()
    job = job.removeprefix("run:")
    months = sorted(set(month or ()))
    target = _describe_target(agent, job, months)
    if not yes:
        off_terminal = "this cannot be undone; confirm it on a terminal, or give --yes"
        out.confirm("erase", f"erase the data of {target}", "nothing was erased", off_terminal)
    # Opened first, so that nothing is erased unless an operator can log the erasure.
    with Operator(settings, operator) as operator_client:
        by = f"operator/{operator}"
        client = create_key_client(settings, load_operator_signer(settings, operator))

        def erase_and_record(erasure: Erasure, logged_reason: str) -> tuple[tuple[ErasedUnit, ...], str]:
            erased = client.request(ErasureResult, verb="erase", erasure=erasure).units
            try:
                return erased, operator_client.command("erase", erasure.scope, logged_reason)
            except SluicegateError:
                out.note(
                    f"error: the keys of {target} are deleted, but this is not recorded yet; run the same command again"
                )
                raise

        erasure = Erasure(agent, job, months, reason)
        units, command_id = erase_and_record(erasure, f"{reason} ({target})" if months or (agent and job) else reason)
        # The steps are read after the trigger is erased, so that no later step can still copy the trigger.
        steps = list_steps_with_own_keys(settings, erasure)
        for step in steps:
            erase_and_record(step, f"{reason} (a workflow step with a copy of {target})")
    if steps:
        target += ", and the steps of workflow runs from before `control upgrade`"
    _print_result(out, target, {"scope": erasure.scope, "by": by, "reason": reason, "command_id": command_id}, units)


def _describe_target(agent: str, job: str, months: list[str]) -> str:
    if not job:
        subject = f"all of {escape_line(agent)}"
    elif agent:
        subject = f"job {escape_line(job)} of {escape_line(agent)}"
    else:
        subject = f"job {escape_line(job)}"
    return f"{subject} in {', '.join([escape_line(month) for month in months])}" if months else subject


def _print_result(out: Output, target: str, fields: dict[str, Any], units: tuple[ErasedUnit, ...]) -> None:
    out.print_json({"kind": "erase", **fields, "units": units, "gone": ERASED_TEXT, "stays": REMAINING_TEXTS})
    rows = [(unit.agent_id, unit.month, "before" if unit.before else "now") for unit in units]
    is_one_job = fields["scope"].startswith("job:")
    out.print_table(("agent", "month", "keys of this job deleted" if is_one_job else "keys deleted"), rows)
    out.say(f"erased for {target}: {ERASED_TEXT}")
    for line in REMAINING_TEXTS:
        out.say(f"remains: {line}")
    out.suggest("sluicegate verify")
