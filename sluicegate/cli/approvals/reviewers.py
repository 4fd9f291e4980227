"""`sluicegate reviewers`: who decides, whether they can keep up, and how they log in."""

from __future__ import annotations

import secrets
from collections import Counter
from fractions import Fraction
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer import Argument, Option

from sluicegate.cli.approvals.answers import desk_terms
from sluicegate.cli.approvals.staffing import SINCE, HandlingOption, PerHourOption, check_staff
from sluicegate.cli.configuration import settings
from sluicegate.cli.options import JsonOption, LogOption, PoliciesOption, SinceOption
from sluicegate.cli.output import Columns, Output
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import left
from sluicegate.streams.contract import wall_clock
from sluicegate.web.login_link import login_link

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.streams.views.reviewers import ReviewerRecord

app = typer.Typer(no_args_is_help=True, help="See who decides, and let reviewers log in to the page.")

TOKEN_BYTES: Final = 32
CONFIDENCE: Final = Fraction(95, 100)


@app.command("list")
def list_(
    check: Annotated[
        bool, Option("--check", help="Instead check whether the reviewers can keep up with the requests.")
    ] = False,
    per_hour: PerHourOption = None,
    handling_sec: HandlingOption = None,
    policies: PoliciesOption = None,
    since: SinceOption = SINCE,
    log: LogOption = None,
    as_json: JsonOption = False,
) -> None:
    """List the reviewers: queues, duty, claims, and how they have decided so far.

    `hurried` counts decisions made faster than anybody can read. `second look` counts how often a second reviewer
    disagreed, with an upper bound at 95 % confidence. With --check: exit code 1 when the targets for waiting times
    cannot be met; it measures the log, or works from the options alone when Kafka does not answer.
    """
    out = Output(as_json)
    if check:
        check_staff(out, policies, per_hour, handling_sec, since, log)
        return
    terms = desk_terms()
    from sluicegate.clients.desk.view import DeskView

    with DeskView(settings()) as view:
        view.refresh()
        holds = Counter([claim.person for request in view.requests() for claim in request.claims])
        records = {person.id: view.record(person.id) for person in terms.people}
    now_ms = wall_clock.now_ms()
    people = [_shown(terms, records[person.id], person.name, holds[person.id], now_ms) for person in terms.people]
    out.result(people)
    out.entries(people, PEOPLE, empty="nobody in `reviewers.yaml` has a key")


def _shown(terms: DeskTerms, record: ReviewerRecord, name: str, holds: int, now_ms: int) -> dict[str, Any]:
    """One person for JSON."""
    from sluicegate.policies.trust.statistics import upper_bound

    bound = upper_bound(record.disagreements, record.second_reviews, CONFIDENCE)
    deputy = terms.deputy_of(record.person, now_ms)
    return {
        "name": name,
        "queues": [queue for queue in terms.queues if terms.serves(record.person, queue)],
        "lead": terms.is_lead(record.person),
        "away": terms.is_away(record.person, now_ms),
        "deputies": [*([] if deputy is None else [deputy]), *[acting.person for acting in record.deputies]],
        "holds": holds,
        "record": record,
        "disagreement_at_most": float(bound),
    }


def _duty(person: dict[str, Any]) -> str:
    record: ReviewerRecord = person["record"]
    deputies = f", {', '.join(person['deputies'])} acts" if person["deputies"] else ""
    if person["away"]:
        return f"away{deputies}"
    if record.rests_until_ms is not None:
        return f"rests for {left(record.rests_until_ms)}{deputies}"
    return f"on duty{deputies}"


PEOPLE: Final[Columns] = {
    "person": lambda each: each["record"].person,
    "name": lambda each: each["name"],
    "queues": lambda each: ", ".join(each["queues"]) or "any without members",
    "duty": _duty,
    "claims": lambda each: each["holds"],
    "in a row": lambda each: each["record"].approvals_in_a_row,
    "decided": lambda each: each["record"].decisions,
    "median": lambda each: None if each["record"].median_ms is None else f"{each['record'].median_ms / 1000:.0f} s",
    "hurried": lambda each: f"{each['record'].hurried} of {each['record'].timed}",
    "second look": lambda each: f"{each['record'].disagreements} of {each['record'].second_reviews}",
    "at most": lambda each: f"{each['disagreement_at_most']:.0%}",
}


@app.command()
def login(
    person: Annotated[str, Argument(help="The person's id in `reviewers.yaml`.", show_default=False)],
    token: Annotated[bool, Option("--token", help="Create a lasting token instead of a link.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Print a link that logs a person in to the reviewers' page.

    The link works once, within 15 minutes, for whoever opens it. A token lasts: it is shown once, and its line for
    `reviewers.yaml` must be published.
    """
    out = Output(as_json)
    if not token:
        link = login_link(settings(), person)
        out.result({"person": person, "link": link})
        out.say(link)
        return
    from sluicegate.schemas.ids import token_sha256

    made = secrets.token_urlsafe(TOKEN_BYTES)
    digest = token_sha256(made)
    out.result({"person": person, "token": made, "login_sha256": digest})
    out.say(f"token of {escape_line(person)}, shown only now: {made}")
    out.say(
        "add this line to their entry under `people` in reviewers.yaml, and publish it; it replaces an older token:"
    )
    out.say(f"    login_sha256: {digest}")
    out.next("sluicegate policy publish")
