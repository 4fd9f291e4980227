"""The commands `sluicegate permits ...`, which list, show, give and revoke permits.

A *permit* lets an agent repeat an approved call without another approval. When an agent's own user confirms a call, the
confirmation can leave an *offer*, which a reviewer can turn into a permit:

    sluicegate permits list                                      # shows the numbered choices of each offer
    sluicegate permits give PERMIT --remember 1 --permit 20,7d   # choice 1, for 20 uses within 7 days
    sluicegate permits revoke PERMIT
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
import typer
from typer import Argument, Option

from sluicegate.cli.approvals.answers import load_control, open_reviewer, report_answers
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.operate.control import parse_duration_sec
from sluicegate.cli.options import AsPerson, JsonOption, ReasonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract import wall_clock
from sluicegate.text.formatting import format_time
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sluicegate.admin.permits import PermitStatus
    from sluicegate.clients.desk.permits import ShownScope
    from sluicegate.clients.desk.request import VerdictAnswer
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.schemas.events import Permit

app = typer.Typer(
    no_args_is_help=True, help="List, give and revoke permits, which let similar jobs run without a new approval."
)

GATE_SEC_MAX: Final = 20.0
"""How long a command waits for the gate to carry out a change."""
POLL_SEC: Final = 0.2
PermitArgument = Annotated[
    str,
    Argument(metavar="PERMIT", help="The id of the permit or offer, as `permits list` shows it.", show_default=False),
]
RememberOption = Annotated[
    list[int] | None,
    Option(
        metavar="NUMBER", help="The number of a choice that the permit should cover. Repeat the option for several."
    ),
]
LimitsOption = Annotated[
    str,
    Option(
        "--permit",
        metavar="USES,TIME[,USD]",
        help="The limits of the permit. For example, `10,8h,500` allows 10 uses within 8 hours, for 500 USD in total.",
    ),
]
ConversationOption = Annotated[
    bool, Option("--this-conversation", help="Limit the permit to the conversation that the job belongs to.")
]


def choose_permit(
    out: Output,
    offer: tuple[str, str, Sequence[ShownScope], Permit | None],
    numbers: Sequence[int],
    limits: str,
    *,
    conversation_only: bool,
) -> Permit:
    """Build the chosen permit from an offer of (agent, topic, scopes, maximum), and print what it does.

    On a terminal, the person must confirm the permit. Raises BadInput.
    """
    from sluicegate.clients.desk.permits import complete_permit, describe_permit
    from sluicegate.schemas.events import Permit

    agent_id, topic, scopes, maximum = offer
    if not limits and not conversation_only:
        raise BadInput("say how long the permit lasts: give --this-conversation, or for example `--permit 20,7d`")
    if maximum is None:
        raise BadInput("nothing about this job can be remembered; approve it without a permit")
    uses, _, rest = (limits or f"{maximum.uses_max},{maximum.lasts_sec}s").partition(",")
    duration, _, budget = rest.partition(",")
    try:
        chosen = Permit(uses_max=int(uses), lasts_sec=parse_duration_sec(duration))
        chosen.budget_usd = float(budget) if budget else None
    except ValueError:
        raise BadInput(f"permit `{limits}` is not USES,TIME[,USD]; write for example `10,8h,500`") from None
    chosen.scopes, chosen.conversation_only = [*numbers], conversation_only
    permit = complete_permit(chosen, maximum, scopes)
    out.note(describe_permit(agent_id, topic, scopes, permit))
    if out.can_ask:
        out.confirm("yes", "remember this", "nothing was sent", "")
    return permit


def _load_permits(reviewer: Reviewer) -> list[PermitStatus]:
    from sluicegate.admin.permits import list_permits, read_permit_events

    control, now_ms = load_control(), wall_clock.now_ms()
    events = read_permit_events(load_settings(), "reviewer", now_ms)
    return list_permits(events, control.policy, control.state, reviewer.desk_view.titles, now_ms)


def _find_permit(reviewer: Reviewer, permit_id: str) -> PermitStatus:
    found = next((status for status in _load_permits(reviewer) if status.permit_id == permit_id), None)
    if found is None:
        raise BadInput(f"there is no permit or offer `{permit_id}`; see `sluicegate permits list --all`")
    return found


def _print_permit(out: Output, status: PermitStatus) -> None:
    from sluicegate.clients.desk.permits import describe_permit, describe_scope

    state = status.state.replace("_", " ")
    if status.may_apply and status.state != "active":
        state = f"suspended ({state}); it applies again if that change is undone, unless you revoke it"
    if status.ended_by:
        state += f" by {status.ended_by.removeprefix('person/')}"
    out.say(f"{status.permit_id}  {escape_line(state)}")
    if status.state == "offered":
        out.say(f"    the user of {status.agent_id} confirmed this on {format_time(status.at_ms)}; you can remember:")
        for scope in status.scopes:
            out.say(f"    {scope.number}: {describe_scope(scope, status.topic)}")
        return
    out.say(f"    {describe_permit(status.agent_id, status.topic, status.scopes, status.permit)}")
    spent = "" if status.permit.budget_usd is None else f", {status.spent_usd:.10g} USD"
    given = f"given by {', '.join(status.given_by) or f'the user of {status.agent_id}'} on {format_time(status.at_ms)}"
    out.say(f"    {given}; used {status.use_count} of {status.permit.uses_max} times{spent}")


@app.command("list")
def list_(
    agent: Annotated[str, Option(help="List only the permits of this agent.")] = "",
    ended: Annotated[bool, Option("--all", help="Also list the permits of the last 90 days that have ended.")] = False,
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """List the active permits and the open offers, oldest first.

    An offer appears when an agent's user has confirmed a call. A reviewer can turn the offer into a permit with
    `permits give`.
    """
    out = Output(as_json)
    with open_reviewer(person) as reviewer:
        statuses = _load_permits(reviewer)[::-1]
    listed = [
        one for one in statuses if agent in ("", one.agent_id) and (ended or one.may_apply or one.state == "offered")
    ]
    out.print_json(listed)
    for status in listed:
        _print_permit(out, status)
    if not listed:
        out.say("no permit is active; `approvals approve --remember` creates one, and --all lists past permits")
    elif listed[-1].state == "offered":
        out.suggest(f"sluicegate permits give {listed[-1].permit_id} --remember 1 --permit 20,7d")
    else:
        out.suggest(f"sluicegate permits show {listed[-1].permit_id}")


@app.command()
def show(permit: PermitArgument, person: AsPerson = "", as_json: JsonOption = False) -> None:
    """Show a permit and every job that ran under it."""
    out = Output(as_json)
    with open_reviewer(person) as reviewer:
        status = _find_permit(reviewer, permit)
    out.print_json(status)
    _print_permit(out, status)
    rows = [[format_time(use.at_ms), use.topic, use.job_id] for use in status.uses]
    out.print_table(("time", "topic", "job"), rows, empty="no job has used it")


@app.command()
def revoke(
    permit: PermitArgument, reason: ReasonOption = "", person: AsPerson = "", as_json: JsonOption = False
) -> None:
    """Revoke a permit, so that the calls it covered need approval again.

    Jobs that the permit has already allowed continue.
    """
    out = Output(as_json)
    with open_reviewer(person) as reviewer:
        status = _find_permit(reviewer, permit)
        if not status.may_apply:
            raise BadInput(f"`{permit}` is not an active permit ({status.state}), so there is nothing to revoke")
        answer = _await_gate(reviewer, status, reviewer.revoke_permit(status.agent_id, permit, reason or None))
    report_answers(out, [answer], "revoked")


@app.command()
def give(
    permit: PermitArgument,
    remember: RememberOption = None,
    limits: LimitsOption = "",
    conversation_only: ConversationOption = False,
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Turn a user's confirmation into a permit, so that the user is not asked again.

    `permits list` shows the open offers and numbers their choices.

    Example:
        sluicegate permits give OFFER --remember 1 --permit 20,7d --as ken
    """
    out = Output(as_json)
    with open_reviewer(person) as reviewer:
        status = _find_permit(reviewer, permit)
        if status.state != "offered":
            raise BadInput(f"`{permit}` is not an open offer ({status.state}); see `sluicegate permits list`")
        offer = status.agent_id, status.topic, status.scopes, status.permit
        chosen = choose_permit(out, offer, remember or (), limits, conversation_only=conversation_only)
        sent = reviewer.give_permit(status.agent_id, permit, chosen, queue=status.queue, excluded=status.excluded)
        answer = _await_gate(reviewer, status, sent)
    report_answers(out, [answer], "gave")


def _await_gate(reviewer: Reviewer, before: PermitStatus, answer: VerdictAnswer) -> VerdictAnswer:
    """Wait until the gate has carried out a command that the desk has accepted."""
    deadline = time.monotonic() + GATE_SEC_MAX
    while answer.status == "accepted" and _find_permit(reviewer, before.permit_id).state == before.state:
        if time.monotonic() > deadline:
            message = (
                "the desk has forwarded the command, but the gate has not answered; check `sluicegate permits list`"
            )
            return msgspec.structs.replace(answer, status="unanswered", message=message)
        time.sleep(POLL_SEC)
    return answer
