"""The commands `sluicegate reviewers list`, which shows each reviewer's duty and record, and `reviewers login`."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from fractions import Fraction
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer import Argument, Option

from sluicegate.cli.approvals.answers import load_control, load_desk_terms
from sluicegate.cli.approvals.request import BOUND_CAVEAT
from sluicegate.cli.configuration import load_settings, resolve_actor
from sluicegate.cli.options import AsPerson, JsonOption
from sluicegate.cli.output import Columns, Output, format_time_left
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.process.threads import start_thread
from sluicegate.text.safe_text import escape_line
from sluicegate.web.login_link import create_login_link

if TYPE_CHECKING:
    from sluicegate.clients.desk.scores import Scoreboard
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.streams.views.reviewers import ReviewerRecord

app = typer.Typer(no_args_is_help=True, help="List the reviewers, and let them log in to the web UI.")

CONFIDENCE: Final = Fraction(95, 100)
POLICY_WAIT_SEC: Final = 5.0
"""How long `login` waits for the active policy before it prints a link without checking the person."""
LISTED_PEOPLE_MAX: Final = 20


@app.command("list")
def list_(
    reader: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """List the reviewers with their queues, their availability and their decisions so far.

    The column `hurried` counts decisions that were made too quickly to have read the request. The column `second look`
    shows how often a second reviewer disagreed, with an upper bound at 95 % confidence.

    While probes are on, the command also shows how many of them you have caught. Auditors see everybody's results. If a
    model reviews first, the command shows its status under each rule.
    """
    out = Output(as_json)
    control = load_control()
    terms = control.desk
    from sluicegate.clients.desk.scores import build_scoreboard
    from sluicegate.clients.desk.view import DeskView

    with DeskView(load_settings()) as view:
        view.refresh()
        claim_count = Counter([claim.person for request in view.requests() for claim in request.claims])
        records = {person.id: view.record(person.id) for person in terms.people}
        scores = build_scoreboard(view.scores(), control.policy, terms, _identify_reader(reader))
    now_ms = wall_clock.now_ms()
    people = [
        _summarize_reviewer(terms, records[person.id], person.name, claim_count[person.id], now_ms)
        for person in terms.people
    ]
    if terms.probes.rate:
        results = {score.person: score for score in scores.people}
        people = [person | {"probes": results.get(person["record"].person)} for person in people]
    out.print_json([*people, *({"name": score.model_id, "model": score} for score in scores.models)])
    out.print_entries(people, REVIEWER_COLUMNS, empty="nobody in `reviewers.yaml` has a key")
    _print_scores(out, scores, terms)


def _identify_reader(name_option: str) -> str:
    """Return who asks for the results of probes; empty if that is not known. Raises BadInput."""
    settings = load_settings()
    subject = "" if settings.enrolment is None else settings.enrolment.subject
    if subject and name_option not in ("", subject):
        raise BadInput(f"this host is enrolled for `{subject}`; leave out --as")
    with suppress(BadInput):
        return resolve_actor(settings, "person", name_option)
    return ""


def _print_scores(out: Output, scores: Scoreboard, terms: DeskTerms) -> None:
    if terms.probes.rate:
        out.say("")
        out.say(f"Probes are on. A reviewer must catch at least {terms.probes.catch_rate_min * 100:g} % of them.")
        out.print_entries(scores.people, PROBE_COLUMNS, empty="to see your results, pass --as with your id")
    if scores.models:
        out.say("")
        out.print_entries(scores.models, MODEL_COLUMNS)
        for score in scores.models:
            if score.varied_needed:
                out.say(
                    f"Under {score.rule}, {score.model_id} must catch other kinds of probe: "
                    f"{score.varied_needed} more. If this number does not fall, write cases in probes.yaml."
                )
        out.say(BOUND_CAVEAT)


def _format_progress(good: int, total: int, needed: int | None) -> str:
    return f"{good} of {total}, needs {needed} more" if needed else f"{good} of {total}"


def _summarize_reviewer(
    terms: DeskTerms, record: ReviewerRecord, name: str, claim_count: int, now_ms: int
) -> dict[str, Any]:
    """Return one reviewer's entry for the table and for --json."""
    from sluicegate.policies.trust.statistics import compute_upper_bound

    bound = compute_upper_bound(record.disagreements, record.second_reviews, CONFIDENCE)
    deputy = terms.get_deputy(record.person, now_ms)
    return {
        "name": name,
        "queues": [queue for queue in terms.queues if terms.can_serve(record.person, queue)],
        "lead": terms.is_lead(record.person),
        "away": terms.is_away(record.person, now_ms),
        "deputies": [*([] if deputy is None else [deputy]), *[delegation.person for delegation in record.deputies]],
        "holds": claim_count,
        "record": record,
        "disagreement_at_most": float(bound),
    }


def _format_duty(person: dict[str, Any]) -> str:
    record: ReviewerRecord = person["record"]
    deputies = f", {', '.join(person['deputies'])} acts" if person["deputies"] else ""
    if person["away"]:
        return f"away{deputies}"
    if record.rests_until_ms is not None:
        return f"rests for {format_time_left(record.rests_until_ms)}{deputies}"
    return f"on duty{deputies}"


REVIEWER_COLUMNS: Final[Columns] = {
    "person": lambda person: person["record"].person,
    "name": lambda person: person["name"],
    "queues": lambda person: ", ".join(person["queues"]) or "any without members",
    "duty": _format_duty,
    "claims": lambda person: person["holds"],
    "in a row": lambda person: person["record"].approvals_in_a_row,
    "decided": lambda person: person["record"].decisions,
    "median": lambda person: (
        None if person["record"].median_ms is None else f"{person['record'].median_ms / 1000:.0f} s"
    ),
    "hurried": lambda person: f"{person['record'].hurried} of {person['record'].timed}",
    "second look": lambda person: f"{person['record'].disagreements} of {person['record'].second_reviews}",
    "at most": lambda person: f"{person['disagreement_at_most']:.0%}",
}
PROBE_COLUMNS: Final[Columns] = {
    "person": "person",
    "probes caught": lambda score: f"{score.caught} of {score.probes}",
    "catch rate": lambda score: f"{score.caught / score.probes:.0%}" if score.probes else None,
    "flagged": lambda score: "yes" if score.is_flagged else "no",
}
MODEL_COLUMNS: Final[Columns] = {
    "model": "model_id",
    "rule": lambda score: score.rule or "not asked yet",
    "status": lambda score: "waits for sign-off" if score.status == "earned" else score.status,
    "probes caught": lambda score: _format_progress(score.caught, score.probes, score.catches_needed),
    "people agreed": lambda score: _format_progress(score.agreed, score.compared, score.agreements_needed),
    "failures in a row": "failures",
    "questions saved": "saved",
    "misses at most": lambda score: f"{score.miss_rate_at_most:.1%}",
}


@app.command()
def login(
    person: Annotated[str, Argument(help="The person's id in `reviewers.yaml`.", show_default=False)],
    token: Annotated[bool, Option("--token", help="Create a reusable login token instead of a one-time link.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Print a link that logs a person in to the web UI.

    The link works once, within 15 minutes, for anyone who opens it. With --token, the command prints a reusable token
    instead. The token is shown only once, and works after you add the printed line to `reviewers.yaml` and publish the
    policy.

    Example:
        sluicegate reviewers login ken
    """
    out = Output(as_json)
    if not token:
        settings = load_settings()
        _check_person(person)
        link = create_login_link(settings, person)
        out.print_json({"person": person, "link": link})
        out.say(link)
        return
    from sluicegate.schemas.ids import token_sha256
    from sluicegate.streams.keys.randomness import generate_token

    new_token = generate_token()
    digest = token_sha256(new_token)
    out.print_json({"person": person, "token": new_token, "login_sha256": digest})
    out.say(f"token of {escape_line(person)}, shown only now: {new_token}")
    out.say(
        "add this line to the person's entry under `people` in reviewers.yaml, replacing any older token, and "
        "publish the policy:"
    )
    out.say(f"    login_sha256: {digest}")
    out.suggest("sluicegate policy publish")


def _check_person(person: str) -> None:
    """Raise BadInput if the active policy can be read and does not have this person."""
    terms = _try_load_desk_terms()
    if terms is None or terms.get_person(person) is not None:
        return
    names = sorted(f"`{escape_line(entry.id)}`" for entry in terms.people)
    listing = ", ".join(names[:LISTED_PEOPLE_MAX]) + (", ..." if len(names) > LISTED_PEOPLE_MAX else "")
    advice = "add the person to `reviewers.yaml` and publish the policy"
    if names:
        advice = f"use one of {listing}, or {advice}"
    raise BadInput(f"`{escape_line(person)}` is not a person in the active policy; {advice}")


def _try_load_desk_terms() -> DeskTerms | None:
    """Return the active policy's people; None if this host cannot read them within `POLICY_WAIT_SEC`.

    A link needs only the run folder, and the web UI checks the person again. So a Kafka outage must not hold it up.
    """
    loaded: list[DeskTerms] = []

    def load() -> None:
        with suppress(SluicegateError, OSError):
            loaded.append(load_desk_terms())

    reader = start_thread("read-policy", load)
    reader.join(POLICY_WAIT_SEC)
    return loaded[0] if loaded else None
