"""`sluicegate approvals`: list the open requests, show one, decide."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
import typer
from typer import Argument, Option

from sluicegate.cli import output
from sluicegate.cli.approvals.answers import desk_terms, report, reviewer_of
from sluicegate.cli.approvals.autonomy import preview_level, say_preview
from sluicegate.cli.approvals.request import say_block, say_request
from sluicegate.cli.operate.control import duration_sec
from sluicegate.cli.options import AsPerson, JsonOption, ReasonOption
from sluicegate.cli.output import Columns, Output
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.records import Severity, TierWord
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import left
from sluicegate.streams.contract import wall_clock

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import Request, VerdictAnswer
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.processors.reports.impact import Report
    from sluicegate.schemas.events import Permit

app = typer.Typer(no_args_is_help=True, help="List what waits for a person, and decide.")

TRIES_MAX: Final = 5
"""How many requests `--next` tries when other people claim them first."""
ENDS_SEARCH: Final = ("resting", "at_limit")
"""Refusals that concern the person: another request would be refused, too."""
FINDINGS: Final = ("correct", "wrong", "harmful")
OPEN: Final[Columns] = {
    "request": "request_id",
    "queue": "queue",
    "tier": "tier",
    "agent": "agent_id",
    "topic": "topic",
    "job": "job_id",
    "time left": lambda each: left(each.expires_at_ms),
    "claimed by": lambda each: ", ".join([claim.person for claim in each.claims]) or "nobody",
    "reason": "reason",
    "title": lambda each: "" if each.title is None else each.title.line,
}
RequestArgument = Annotated[str, Argument(metavar="REQUEST", help="The request's id.", show_default=False)]
RequestsArgument = Annotated[list[str], Argument(metavar="REQUEST...", help="The requests' ids.", show_default=False)]


@app.command("list")
def list_(
    queue: Annotated[str, Option(help="Only this queue.")] = "",
    mine: Annotated[bool, Option("--mine", help="Only what you have claimed.")] = False,
    tier: Annotated[TierWord | None, Option(help="Only this tier.")] = None,
    claim: Annotated[bool, Option("--next", help="Instead claim the most urgent request that you may decide.")] = False,
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """List the open requests, oldest first. With --next, claim one; exit code 1 when there is none."""
    out = Output(as_json)
    with reviewer_of(person) as reviewer:
        if claim:
            _claim_next(out, reviewer)
            return
        requests = [
            request
            for request in reviewer.requests(queue or None, texts=False)
            if (not mine or request.held_by(reviewer.person_id)) and tier in (None, request.tier)
        ]
        if as_json:
            requests = reviewer.with_texts(requests)
    out.result(requests)
    out.entries(requests, OPEN, empty="no request is open")
    if requests:
        out.next(f"sluicegate approvals show {requests[0].request_id}")


def _claim_next(out: Output, reviewer: Reviewer) -> None:
    from sluicegate.policies.people.offers import offered

    requests, person = reviewer.requests(texts=False), reviewer.person_id
    acts_for = reviewer.desk_view.record(person).acts_for
    answer: VerdictAnswer | None = None
    for request in offered(desk_terms(), requests, person, acts_for, wall_clock.now_ms())[:TRIES_MAX]:
        answer = reviewer.claim(request.request_id)
        if answer.status != "refused" or answer.code in ENDS_SEARCH:
            break
    if answer is None:
        out.result(None)
        out.say("no request is open that you may decide")
        raise typer.Exit(output.NEGATIVE)
    report(out, [answer], f"yours for {left(answer.until_ms or 0, 'a moment')}:")
    out.next(f"sluicegate approvals show {answer.request_id}")


@app.command()
def show(
    request: RequestArgument,
    unmasked: Annotated[
        bool, Option("--unmasked", help="Show a held output without its masks. This is recorded.")
    ] = False,
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Show a request: what would run, why it needs a person, its limits, and what the agent says."""
    out = Output(as_json)
    with reviewer_of(person) as reviewer:
        if unmasked:
            raw = reviewer.view(request)
            out.result({"request_id": request, "output": raw})
            say_block(out, "output, unmasked", raw)
            return
        found = reviewer.show(request)
    if found.outcome is None and found.kind == "level" and found.level is not None:
        ahead = _ahead(out, found, found.level + 1)
        out.result({**msgspec.to_builtins(found), "preview": ahead})
        say_request(out, found)
        if ahead is not None:
            say_preview(out, ahead, found.level + 1)
    else:
        out.result(found)
        say_request(out, found)
    if found.outcome is None:
        choice = f" --choice {found.choices[0]}" if found.choices else ""
        out.next(f"sluicegate approvals approve {request}{choice}, or deny {request} --reason '...'")
    else:
        level = f"sluicegate agents level {found.agent_id}"
        out.next(level if found.kind == "level" else f"sluicegate audit job {found.job_id}")


def _ahead(out: Output, found: Request, level: int) -> Report | None:
    """What the requested level would have allowed, if the log can be read from here."""
    try:
        return preview_level(out, found.agent_id, level, domain=found.domain or "")
    except SluicegateError as error:
        out.note(f"no preview of level {level}: {escape_line(str(error), 600)}")
        return None


@app.command()
def approve(
    requests: RequestsArgument,
    *,
    reason: ReasonOption = "",
    constraint: Annotated[
        list[str] | None, Option(metavar="NAME=JSON", help="Tighten a limit: `max_runtime_sec=60`.")
    ] = None,
    edit: Annotated[list[str] | None, Option(metavar="PATH=JSON", help="Change an editable value.")] = None,
    permit: Annotated[str, Option(metavar="USES,TIME[,USD]", help="Also allow the same again: `10,8h,500`.")] = "",
    choice: Annotated[str, Option(help="What to choose where a request offers choices, see below.")] = "",
    error_class: Annotated[str, Option("--class", help="The kind of error, such as `wrong-customer`.")] = "",
    severity: Annotated[Severity | None, Option(help="How bad the error is.")] = None,
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Approve one or several requests.

    Choices are `release` and `release_redacted` for a held output; `correct`, `wrong` and `harmful` for a sampled job,
    where an error needs --class, --severity and --reason; and the ways in which a workflow's step can continue.

    An edited job is judged again before it runs. Several requests must have the same topic and rule, and none may be of
    tier high. Exit code 1: the desk refused, for example because somebody else decided first.
    """
    constraints = dict([_pair("constraint", each) for each in constraint or ()])
    edits = dict([_pair("edit", each) for each in edit or ()])
    permitted = _permit(permit) if permit else None
    if len(requests) > 1 and (constraints or edits or permitted or choice):
        raise BadInput("constraints, edits, permits and choices apply to one request; approve the others separately")
    if choice in FINDINGS[1:] and not (reason.strip() and error_class.strip() and severity is not None):
        raise BadInput(f"`{choice}` needs --class, --severity and --reason: the kind of error, how bad it is, and why")
    with reviewer_of(person) as reviewer:
        if len(requests) > 1:
            answers = reviewer.approve_many(requests, reason)
        elif choice in FINDINGS:
            answers = [
                reviewer.find(
                    requests[0],
                    choice,  # type: ignore[arg-type]  # one of the findings
                    reason or None,
                    error_class=error_class or None,
                    severity=severity,
                )
            ]
        else:
            answers = [
                reviewer.approve(
                    requests[0], reason or None, constraints, edits=edits, permit=permitted, choice=choice or None
                )
            ]
    report(Output(as_json), answers, f"recorded `{escape_line(choice)}` for" if choice else "approved")


def _permit(text: str) -> Permit:
    from sluicegate.schemas.events import Permit

    uses, _, rest = text.partition(",")
    lasts, _, budget = rest.partition(",")
    try:
        return Permit(uses_max=int(uses), lasts_sec=duration_sec(lasts), budget_usd=float(budget) if budget else None)
    except ValueError:
        raise BadInput(f"permit `{text}` is not USES,TIME[,USD]; write for example `10,8h,500`") from None


def _pair(what: str, text: str) -> tuple[str, Any]:
    name, equals, value = text.partition("=")
    if not name or not equals:
        raise BadInput(f"{what} `{text}` is not NAME=JSON; write for example `max_runtime_sec=60`")
    try:
        return name, json.loads(value)
    except ValueError:
        raise BadInput(f"{what} `{text}`: `{value}` is not JSON; write text in double quotes") from None


@app.command()
def deny(
    requests: RequestsArgument,
    reason: Annotated[str, Option(help="Why. The agent is told.", show_default=False)],
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Deny one or several requests. A held output is destroyed.

    Exit code 1: the desk refused, for example because somebody else decided first.
    """
    with reviewer_of(person) as reviewer:
        if len(requests) > 1:
            answers = reviewer.deny_many(requests, reason)
        else:
            held = "destroy" in reviewer.show(requests[0], texts=False).choices
            answers = [(reviewer.destroy if held else reviewer.deny)(requests[0], reason)]
    report(Output(as_json), answers, "denied")
