"""The command `sluicegate erase`, which makes the data of a job or an agent unreadable forever.

    sluicegate erase --agent support --job refund-17 --reason 'the customer asked for it'

No record is removed from the log. Instead, the key service deletes the keys that the data is encrypted with, so the log
still verifies. `REMAINING_TEXTS` lists what an erasure does not reach.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any, Final, NamedTuple

from typer import Option

from sluicegate.cli.configuration import load_settings
from sluicegate.cli.jobs.runs import RUN_PREFIX
from sluicegate.cli.options import AsOperator, JsonOption, ReasonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, NoSuchJob, SluicegateError
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.job_keys import JobKeys
    from sluicegate.streams.keys.request import ErasedUnit, Erasure
    from sluicegate.streams.settings import Settings

ERASED_TEXT: Final = (
    "payload, context, raw output and result, in every copy: the encrypted bytes remain, but nobody can read them"
)
REMAINING_TEXTS: Final = (
    "hashes, decisions, facts, verdicts and resolutions, from which `sluicegate verify` still checks every decision",
    "the names of the fields that review redacted or a reviewer edited",
    "changes that a handler made in other systems, and copies that an agent or a person has made",
    "copies of the key store in backups: delete them, because an old copy makes the data readable again",
    "titles in notifications that were sent, and in evidence that was written",
    "keys in the memory of running clients, for up to 60 s, and seeds that an agent with `key_seeds` has kept",
)
_NOTHING_ERASED: Final = "nothing was erased: "
UNITS_PER_REQUEST_MAX: Final = 30
"""So many agents and months fit into one request to the key service, even with the longest ids."""


def erase(
    agent: Annotated[
        str | None,
        Option(help="The agent whose data is erased. Without --job, this covers all its jobs and workflow runs."),
    ] = None,
    job: Annotated[
        str | None,
        Option(
            help="The job to erase, or `run:ID` for a workflow run with all its steps. Without --agent, it is "
            "erased for every agent that has used this id."
        ),
    ] = None,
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

    With --job, the command searches the log for the id, and fails if there is no such job. If you give both --agent and
    --month, it erases the id there even if the log has no such job.

    Example:
        sluicegate erase --job job-1234 --reason "customer request 88"
    """
    agent, job = _check_subject(agent, job)
    if not reason.strip():
        raise BadInput("--reason is empty; say why the data is erased")
    out = Output(as_json)
    settings = load_settings()
    from sluicegate.streams.keys.request import Erasure

    plans, notes = _plan_erasures(out, settings, operator, Erasure(agent, job, sorted(set(month or ())), reason))
    target = ", and for ".join(plan.target for plan in plans)
    if not yes:
        if out.can_ask:
            for note in notes:
                out.note(f"note: {note}")
        off_terminal = "this cannot be undone; confirm it on a terminal, or give --yes"
        out.confirm("erase", f"erase the data of {target}", "nothing was erased", off_terminal)
    results = [_erase_and_record(out, settings, operator, plan.erasure, plan.target) for plan in plans]
    (_, command_id), first = results[0], plans[0]
    fields = {"scope": first.erasure.scope, "by": f"operator/{operator}", "reason": reason, "command_id": command_id}
    _print_result(out, target, fields, tuple(unit for units, _ in results for unit in units), notes)


class _Plan(NamedTuple):
    erasure: Erasure
    is_run: bool

    @property
    def target(self) -> str:
        return _describe_target(self.erasure, is_run=self.is_run)


def _plan_erasures(out: Output, settings: Settings, operator: str, given: Erasure) -> tuple[list[_Plan], list[str]]:
    """Return what the options name, and notes for the operator. Raises as `_find_units` does.

    Agents choose their job ids, so `run:ID` can be the id of a job too. The command then erases both the run and that
    job. If it preferred one of them, an agent could keep the other from being erased.
    """
    import msgspec

    if not given.job_id:
        return [_Plan(given, is_run=False)], []
    meanings = [_Plan(given, is_run=False)]
    if given.job_id.startswith(RUN_PREFIX):
        meanings.insert(0, _Plan(msgspec.structs.replace(given, job_id=given.job_id.removeprefix(RUN_PREFIX)), True))
    plans, notes, errors = [], [], []
    for plan in meanings:
        try:
            plan.erasure.units, own_notes = _find_units(
                out, settings, operator, plan.erasure, is_run=plan.is_run, must_exist=plan is not meanings[0]
            )
        except BadInput as error:
            errors.append(error)
        else:
            plans.append(plan)
            notes += [note for note in own_notes if note not in notes]
    if not plans:
        raise errors[0]
    obstacles = [error for error in errors if not isinstance(error, NoSuchJob)]
    return plans, notes + [str(error).removeprefix(_NOTHING_ERASED) for error in obstacles]


def _erase_and_record(
    out: Output, settings: Settings, operator: str, erasure: Erasure, target: str
) -> tuple[tuple[ErasedUnit, ...], str]:
    """Delete the keys and record that. Return the erased units and the command's id."""
    from sluicegate.clients.operator import Operator
    from sluicegate.streams.keys.client import create_key_client
    from sluicegate.streams.keys.folder import load_operator_signer
    from sluicegate.streams.keys.request import ErasureResult

    agent, job, months, reason = erasure.agent_id, erasure.job_id, list(erasure.months), erasure.reason
    # Opened first, so that nothing is erased unless an operator can log the erasure.
    with Operator(settings, operator) as operator_client:
        client = create_key_client(settings, load_operator_signer(settings, operator))
        if months or (agent and job):
            reason = f"{reason} ({_describe_logged_target(agent, job, months)})"
        erased: tuple[ErasedUnit, ...] = ()
        try:
            for piece in _split(erasure):
                erased += client.request(ErasureResult, verb="erase", erasure=piece).units
            if erasure.units and not erased:
                raise BadInput(f"nothing was erased: {target} names only keys that never existed")
            return erased, operator_client.command("erase", erasure.scope, reason)
        except SluicegateError:
            if erased:
                out.note(f"error: keys of {target} are deleted, but this is not recorded yet; run the command again")
            raise


def _check_subject(agent: str | None, job: str | None) -> tuple[str, str]:
    """Return the agent and the job, each empty if its option was left out. Raises BadInput."""
    if agent is None and job is None:
        raise BadInput("give --agent or --job, to say whose data is erased")
    # An unset shell variable, as in `--job "$ID"`, must not widen the erasure to all jobs or all agents.
    if agent == "":
        raise BadInput("--agent is empty, so nothing was erased; give the agent's id")
    if job in ("", RUN_PREFIX):
        raise BadInput("--job is empty, so nothing was erased; give the id of a job or a run")
    return agent or "", job or ""


def _find_units(
    out: Output, settings: Settings, operator: str, erasure: Erasure, *, is_run: bool, must_exist: bool = False
) -> tuple[list[tuple[str, str]], list[str]]:
    """Return the agents and months in which a job has keys, and notes for the operator.

    Without any agent and month, the key service erases the id wherever the options allow. Raises NoSuchJob, and
    BadInput if the job cannot be erased or the search cannot be sure. If the erasure names both the agent and months,
    these errors become notes, unless ``must_exist``.
    """
    from sluicegate.admin.job_keys import find_job_keys
    from sluicegate.streams.keys.folder import load_operator_signer
    from sluicegate.streams.keys.store import check_erasure

    check_erasure(erasure.reason, erasure.months)
    load_operator_signer(settings, operator)  # fail before a search that may take long
    found = find_job_keys(settings, erasure.job_id, is_run=is_run, tell=out.note)
    if must_exist or not (erasure.agent_id and erasure.months):
        return _choose_units(settings, erasure, found, is_run=is_run)
    try:
        return [], _choose_units(settings, erasure, found, is_run=is_run)[1]
    except BadInput as error:
        problem = str(error).removeprefix(_NOTHING_ERASED)
        return [], [f"the id is erased where --agent and --month say, but this may erase no content: {problem}"]


def _choose_units(
    settings: Settings, erasure: Erasure, found: JobKeys, *, is_run: bool
) -> tuple[list[tuple[str, str]], list[str]]:
    """Narrow what a search has found to the erasure's agent and months. Returns and raises as `_find_units`."""
    agent, months, noun = erasure.agent_id, erasure.months, "run" if is_run else "job"
    if not found.is_complete:
        gap = f"old records are in neither Kafka, ClickHouse nor `{settings.archive_path}`"
        if not agent:
            raise BadInput(f"{_NOTHING_ERASED}{gap}, so the {noun} could be missed; give --agent, or the archive")
        return [], [] if months else [f"the id is erased in all months of this agent, because {gap}"]

    def is_chosen(agent_id: str) -> bool:
        return agent in ("", agent_id) or (agent == WORKFLOW and agent_id.startswith(WORKFLOW))

    units = sorted(unit for unit in found.units if is_chosen(unit[0]) and (not months or unit[1] in months))
    name = f"{noun} `{escape_line(erasure.job_id)}`"
    notes = [
        f"`{escape_line(agent_id)}` has sent content of {name} without the {noun}'s own key, and that content stays"
        for agent_id in sorted(filter(is_chosen, found.unerasable))
    ]
    if units:
        return units, notes + _list_surprises(erasure.job_id, units, found, is_run=is_run)
    if notes:
        raise BadInput(f"{_NOTHING_ERASED}{notes[0]}")
    if found.units:
        places = ", ".join(f"`{escape_line(agent_id)}` in {month}" for agent_id, month in sorted(found.units)[:10])
        raise NoSuchJob(f"{_NOTHING_ERASED}{name} was used only by {places}; check --agent and --month")
    raise NoSuchJob(f"{_NOTHING_ERASED}the log has no {name}; check the id")


def _list_surprises(job_id: str, units: list[tuple[str, str]], found: JobKeys, *, is_run: bool) -> list[str]:
    """Return notes about what erasing these units covers, or leaves, against the operator's likely expectation."""
    text = (
        "`{agent}` has also used `{id}` for a job in {month}; that job has the run's key, so it is erased too"
        if is_run
        else "`{agent}` has used `{id}` for a workflow run in {month}; the run and all its steps are erased"
    )
    notes = [
        text.format(agent=escape_line(agent_id), id=escape_line(job_id), month=month)
        for agent_id, month in sorted(found.shared_units.intersection(units))
    ]
    if not is_run and any(agent_id.startswith(WORKFLOW) for agent_id, _ in units):
        notes.append(
            "this job is a step of a workflow run, and the run's trigger, its result and its other steps keep their "
            "own copies of the data; to erase those too, give the run's id as `--job run:ID`"
        )
    return notes


def _split(erasure: Erasure) -> list[Erasure]:
    """Split an erasure into parts that each fit into one request."""
    import msgspec

    starts = range(0, len(erasure.units), UNITS_PER_REQUEST_MAX)
    parts = [erasure.units[start : start + UNITS_PER_REQUEST_MAX] for start in starts]
    return [msgspec.structs.replace(erasure, units=units) for units in parts] or [erasure]


def _describe_target(erasure: Erasure, *, is_run: bool) -> str:
    """Say what is erased, for the prompt and the output."""
    job, months = erasure.job_id, erasure.months
    owner = escape_line(", ".join(dict.fromkeys(agent_id for agent_id, _ in erasure.units)) or erasure.agent_id)
    if not job:
        subject = f"all of {owner}"
    elif is_run:
        subject = f"workflow run {escape_line(job)} of {owner} and all its steps"
    else:
        subject = f"job {escape_line(job)} of {owner}"
    return _add_months(subject, months)


def _describe_logged_target(agent: str, job: str, months: list[str]) -> str:
    """Say what is erased, for the reason in the log."""
    if not job:
        subject = f"all of {escape_line(agent)}"
    elif agent:
        subject = f"job {escape_line(job)} of {escape_line(agent)}"
    else:
        subject = f"job {escape_line(job)}"
    return _add_months(subject, months)


def _add_months(subject: str, months: list[str]) -> str:
    return f"{subject} in {', '.join([escape_line(month) for month in months])}" if months else subject


def _print_result(
    out: Output, target: str, fields: dict[str, Any], units: tuple[ErasedUnit, ...], notes: Sequence[str] = ()
) -> None:
    out.print_json(
        {"kind": "erase", **fields, "units": units, "gone": ERASED_TEXT, "stays": REMAINING_TEXTS, "notes": notes}
    )
    rows = [(unit.agent_id, unit.month, "before" if unit.before else "now") for unit in units]
    is_one_job = fields["scope"].startswith("job:")
    out.print_table(("agent", "month", "keys of this job deleted" if is_one_job else "keys deleted"), rows)
    out.say(f"erased for {target}: {ERASED_TEXT}")
    for note in notes:
        out.say(f"note: {note}")
    for line in REMAINING_TEXTS:
        out.say(f"remains: {line}")
    out.suggest("sluicegate verify")
