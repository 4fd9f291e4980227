"""The commands `sluicegate approvals ...`, with which a reviewer decides requests in the terminal.

    sluicegate approvals list
    sluicegate approvals show REQUEST
    sluicegate approvals approve REQUEST --constraint max_runtime_sec=60
    sluicegate approvals deny REQUEST --reason 'wrong customer'

A command only sends a signed verdict. The desk decides whether the verdict counts, and the command prints its answer.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import msgspec
import typer
from typer import Argument, Option

from sluicegate.cli import output
from sluicegate.cli.approvals.answers import load_desk_terms, open_reviewer, report_answers
from sluicegate.cli.approvals.autonomy import preview_level, print_preview
from sluicegate.cli.approvals.permits import ConversationOption, LimitsOption, RememberOption, choose_permit
from sluicegate.cli.approvals.request import format_job_id, print_block, print_request, print_trace
from sluicegate.cli.options import AsPerson, JsonOption, ReasonOption
from sluicegate.cli.output import Columns, Output, format_time_left
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.ids import BY_MODEL
from sluicegate.schemas.records import Permit, RiskTier, Severity
from sluicegate.streams.contract import wall_clock
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import Request, VerdictAnswer
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.processors.reports.impact import ImpactReport
    from sluicegate.streams.keys.traces import Trace

app = typer.Typer(no_args_is_help=True, help="List, approve and deny approval requests.")

TRIES_MAX: Final = 5
"""How many requests `--next` tries when other people claim them first."""
REVIEWER_REFUSALS: Final = ("resting", "at_limit")
"""Refusals that are about the reviewer and not the request, so `--next` need not try another request."""
FINDINGS: Final = ("correct", "wrong", "harmful")
REQUEST_COLUMNS: Final[Columns] = {
    "request": "request_id",
    "queue": "queue",
    "tier": "tier",
    "agent": "agent_id",
    "topic": "topic",
    "job": format_job_id,
    "time left": lambda request: format_time_left(request.expires_at_ms),
    "claimed by": lambda request: ", ".join([claim.person for claim in request.claims]) or "nobody",
    "reason": "reason",
    "title": lambda request: "" if request.title is None else request.title.line,
}
RequestArgument = Annotated[
    str,
    Argument(
        metavar="REQUEST", help="The id of the approval request, as `approvals list` shows it.", show_default=False
    ),
]
ErrorClassOption = Annotated[
    str, Option("--class", help="For a wrong or harmful job: the kind of error, such as `wrong-customer`.")
]
SeverityOption = Annotated[
    Severity | None, Option(metavar="LEVEL", help="For a wrong or harmful job: low, medium, high or critical.")
]
RequestsArgument = Annotated[
    list[str], Argument(metavar="REQUEST...", help="The ids of one or more approval requests.", show_default=False)
]
EditOption = Annotated[
    list[str] | None,
    Option(
        metavar="PATH=JSON",
        help="Change a payload value that the rule lists as `editable`. The gate judges the edited job again.",
    ),
]
ConstraintOption = Annotated[
    list[str] | None,
    Option(metavar="NAME=JSON", help="Tighten a constraint of the job, as in `max_runtime_sec=60`."),
]
_ERROR_FINDINGS = FINDINGS[1:]


@app.command("list")
def list_(
    queue: Annotated[str, Option(help="List only the requests in this queue.")] = "",
    mine: Annotated[bool, Option("--mine", help="List only the requests that you have claimed.")] = False,
    tier: Annotated[
        RiskTier | None, Option(metavar="TIER", help="List only the requests of this risk tier: high, medium or low.")
    ] = None,
    claim: Annotated[bool, Option("--next", help="Claim the most urgent request that you may decide.")] = False,
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """List the open approval requests, oldest first.

    With --next, the command claims the most urgent request for you instead, and exits with code 1 if there is none.

    Example:
        sluicegate approvals list --tier high --as ken
    """
    out = Output(as_json)
    with open_reviewer(person) as reviewer:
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
        _announce_probes(out, reviewer, requests)
    out.print_json(requests)
    out.print_entries(requests, REQUEST_COLUMNS, empty="no request is open")
    if requests:
        out.suggest(f"sluicegate approvals show {requests[0].request_id}")


def _announce_probes(out: Output, reviewer: Reviewer, requests: Sequence[Request]) -> None:
    """Say that probes are on if one of the open requests may be one, and warn a reviewer who is flagged."""
    if not any(request.may_be_probe and request.outcome is None for request in requests):
        return
    from sluicegate.clients.desk.request import FLAG_NOTICE, PROBES_NOTICE
    from sluicegate.clients.desk.scores import find_person_score

    own = find_person_score(reviewer.desk_view.scores(), reviewer.person_id)
    out.say(f"{PROBES_NOTICE} You have caught {own.caught} of {own.probes}." if own.probes else PROBES_NOTICE)
    if own.is_flagged:
        out.say(FLAG_NOTICE)


def _add_colleagues_result(reviewer: Reviewer, request: Request) -> Request:
    """Add the result to a probe that somebody else has decided, if the policy lets this reader see it."""
    if not request.was_probe or request.probe is not None:
        return request
    from sluicegate.clients.desk.scores import may_see_all_results

    if not may_see_all_results(load_desk_terms(), reviewer.person_id):
        return request
    return reviewer.desk_view.get_view_for(request.request_id).find(request.request_id, reviewer.keys) or request


def _claim_next(out: Output, reviewer: Reviewer) -> None:
    from sluicegate.policies.people.offers import list_claimable

    requests, person = reviewer.requests(texts=False), reviewer.person_id
    acts_for = reviewer.desk_view.record(person).acts_for
    answer: VerdictAnswer | None = None
    for request in list_claimable(load_desk_terms(), requests, person, acts_for, wall_clock.now_ms())[:TRIES_MAX]:
        answer = reviewer.claim(request.request_id)
        if answer.status != "refused" or answer.code in REVIEWER_REFUSALS:
            break
    if answer is None:
        out.print_json(None)
        out.say("no request is open that you may decide")
        raise typer.Exit(output.NEGATIVE)
    report_answers(out, [answer], f"yours for {format_time_left(answer.until_ms or 0, 'a moment')}:")
    out.suggest(f"sluicegate approvals show {answer.request_id}")


@app.command()
def show(
    request: RequestArgument,
    unmasked: Annotated[
        bool, Option("--unmasked", help="Show a held output without redactions. The log records that you viewed it.")
    ] = False,
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Show an approval request: what would run, why it needs approval, and what the agent says.

    Example:
        sluicegate approvals show REQUEST --as ken
    """
    out = Output(as_json)
    with open_reviewer(person) as reviewer:
        if unmasked:
            raw = reviewer.view(request)
            out.print_json({"request_id": request, "output": raw})
            print_block(out, "output, unmasked", raw)
            return
        approval_request = _add_colleagues_result(reviewer, reviewer.show(request))
        _announce_probes(out, reviewer, [approval_request])
        trace = _try_trace(out, reviewer, approval_request)
    next_queue = None
    if approval_request.on_timeout == "escalate" and not as_json:
        next_queue = load_desk_terms().get_next_queue(approval_request.queue, approval_request.escalations)
    if approval_request.outcome is None and approval_request.kind == "level" and approval_request.level is not None:
        preview = _try_preview(out, approval_request, approval_request.level + 1)
        out.print_json({**msgspec.to_builtins(approval_request), "preview": preview})
        print_request(out, approval_request, next_queue)
        if preview is not None:
            print_preview(out, preview, approval_request.level + 1)
    else:
        out.print_json({**msgspec.to_builtins(approval_request), "trace": trace})
        print_request(out, approval_request, next_queue)
        print_trace(out, trace)
    if approval_request.is_withheld:
        out.suggest("sluicegate approvals list --next")
    elif approval_request.outcome is None:
        # People paste this command, and the first choice for a held output would release its secret.
        choices = sorted(approval_request.choices, key=lambda choice: choice != "release_redacted")
        choice = f" --choice {choices[0]}" if choices else ""
        out.suggest(f"sluicegate approvals approve {request}{choice}, or deny {request} --reason '...'")
    elif approval_request.was_probe or approval_request.agent_id.startswith(BY_MODEL):
        out.suggest("sluicegate reviewers list")
    else:
        level = f"sluicegate agents level {approval_request.agent_id}"
        out.suggest(level if approval_request.kind == "level" else f"sluicegate audit job {approval_request.job_id}")


def _try_trace(out: Output, reviewer: Reviewer, request: Request) -> Trace | None:
    """Return a request's trace. Print a note and return None if it cannot be loaded."""
    from sluicegate.streams.keys.traces import Trace

    try:
        return reviewer.trace(request.request_id) if request.has_trace else Trace()
    except SluicegateError as error:
        out.note(f"the earlier calls cannot be shown: {escape_line(str(error), 600)}")
        return None


def _try_preview(out: Output, request: Request, level: int) -> ImpactReport | None:
    """Return what the requested level would have allowed. Print a note and return None if that cannot be computed."""
    try:
        return preview_level(out, request.agent_id, level, domain=request.domain or "")
    except SluicegateError as error:
        out.note(f"no preview of level {level}: {escape_line(str(error), 600)}")
        return None


@app.command()
def approve(
    requests: RequestsArgument,
    *,
    reason: ReasonOption = "",
    constraint: ConstraintOption = None,
    edit: EditOption = None,
    remember: RememberOption = None,
    limits: LimitsOption = "",
    conversation_only: ConversationOption = False,
    choice: Annotated[str, Option(help="Your answer to a request that offers choices.")] = "",
    error_class: ErrorClassOption = "",
    severity: SeverityOption = None,
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Approve one or more requests.

    Some requests need --choice. For a held output, choose `release` or `release_redacted`. For a job that was sampled
    for audit, choose `correct`, `wrong` or `harmful`; the last two also need --class, --severity and --reason. For a
    workflow step, `approvals show` lists the choices.

    With --this-conversation alone, the approval also covers what `approvals show` offers for the rest of the job's
    conversation. To let similar jobs run for longer, create a permit: pass --remember with a number from `approvals
    show`, and limit the permit with --permit.

    You can approve several requests at once if they have the same job topic and rule, and none is of the tier high. The
    exit code is 1 if your approval was refused, for example because somebody else decided first.

    Example:
        sluicegate approvals approve REQUEST --reason "tests are green" --as ken
        sluicegate approvals approve REQUEST --remember 1 --permit 20,7d --as ken
    """
    constraints = dict([_parse_assignment("constraint", text) for text in constraint or ()])
    edits = dict([_parse_assignment("edit", text) for text in edit or ()])
    out = Output(as_json)
    remembers = bool(remember or limits or conversation_only)
    if len(requests) > 1 and (constraints or edits or remembers or choice):
        raise BadInput("constraints, edits, permits and choices apply to one request; approve the others separately")
    if choice in _ERROR_FINDINGS and not (reason.strip() and error_class.strip() and severity is not None):
        raise BadInput(f"`{choice}` needs --class, --severity and --reason: the kind of error, how bad it is, and why")
    with open_reviewer(person) as reviewer:
        if len(requests) > 1:
            answers = reviewer.approve_many(requests, reason)
        elif choice in FINDINGS:
            answers = [
                reviewer.submit_finding(
                    requests[0],
                    choice,  # type: ignore[arg-type]  # one of the findings
                    reason or None,
                    error_class=error_class or None,
                    severity=severity,
                )
            ]
        else:
            permitted = None
            if remembers:
                request = reviewer.show(requests[0])
                permitted = _choose_permit(out, request, remember or (), limits, conversation_only=conversation_only)
            answers = [
                reviewer.approve(
                    requests[0], reason or None, constraints, edits=edits, permit=permitted, choice=choice or None
                )
            ]
        if not choice and not as_json:
            answers = [_explain_missing_choice(reviewer, answer) for answer in answers]
    report_answers(out, answers, f"recorded `{escape_line(choice)}` for" if choice else "approved")


def _choose_permit(
    out: Output, request: Request, remember: Sequence[int], limits: str, *, conversation_only: bool
) -> Permit:
    """Return the permit that the options describe. Without --remember, it is the offer for the conversation."""
    offer = request.agent_id, request.topic, request.offered_scopes, request.permit
    if conversation_only and not remember and (wide := request.conversation_permit) is not None:
        offer, remember = (request.agent_id, request.topic, request.conversation_scopes, wide), wide.scopes
    if any(threshold.approve > 1 for threshold in request.thresholds):
        out.note("if this request needs several approvals, the following holds only if all reviewers choose it")
    return choose_permit(out, offer, remember, limits, conversation_only=conversation_only)


def _explain_missing_choice(reviewer: Reviewer, answer: VerdictAnswer) -> VerdictAnswer:
    """Reword the desk's refusal of an approval without a choice, because the desk does not know about --choice."""
    if answer.code != "bad_choice":
        return answer
    request = reviewer.show(answer.request_id, texts=False)
    # A held output is destroyed with `approvals deny`.
    choices = [f"`{choice}`" for choice in request.choices if (request.kind, choice) != ("output", "destroy")]
    return msgspec.structs.replace(answer, message=f"--choice is required; choose one of {', '.join(choices)}")


def _parse_assignment(option: str, text: str) -> tuple[str, Any]:
    name, equals, value = text.partition("=")
    if not name or not equals:
        raise BadInput(f"{option} `{text}` is not NAME=JSON; write for example `max_runtime_sec=60`")
    try:
        return name, json.loads(value)
    except ValueError:
        raise BadInput(f"{option} `{text}`: `{value}` is not JSON; write text in double quotes") from None


@app.command()
def deny(
    requests: RequestsArgument,
    reason: Annotated[str, Option(help="Why you deny the request. The agent sees this text.", show_default=False)],
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Deny one or more requests.

    If the request is about a held output, the output is destroyed. The exit code is 1 if your denial was refused, for
    example because somebody else decided first.

    Example:
        sluicegate approvals deny REQUEST --reason "wrong version" --as ken
    """
    with open_reviewer(person) as reviewer:
        if len(requests) > 1:
            answers = reviewer.deny_many(requests, reason)
        else:
            is_held_output = "destroy" in reviewer.show(requests[0], texts=False).choices
            if is_held_output:
                answers = [reviewer.destroy(requests[0], reason)]
            else:
                answers = [reviewer.deny(requests[0], reason)]
    report_answers(Output(as_json), answers, "denied")


@app.command()
def correct(
    request: RequestArgument,
    finding: Annotated[
        Literal["correct", "wrong", "harmful"],
        Argument(metavar="FINDING", help="The right finding: correct, wrong or harmful.", show_default=False),
    ],
    *,
    reason: Annotated[str, Option(help="Why the earlier finding is mistaken.", show_default=False)],
    error_class: ErrorClassOption = "",
    severity: SeverityOption = None,
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Correct a mistaken audit finding from the last 30 days.

    A correction in the agent's favour applies only when a second person has run this command too. The exit code is 1 if
    your correction was refused.

    Example:
        sluicegate approvals correct REQUEST correct --reason "I mixed up two orders" --as ken
    """
    if finding in _ERROR_FINDINGS and not (error_class.strip() and severity is not None):
        raise BadInput(f"`{finding}` needs --class and --severity: the kind of error, and how bad it is")
    with open_reviewer(person) as reviewer:
        answer = reviewer.correct_finding(request, finding, reason, error_class=error_class or None, severity=severity)
    report_answers(Output(as_json), [answer], f"recorded the correction to `{finding}` for")
