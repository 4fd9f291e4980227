"""How the commands of reviewers open a client and print what the desk answered."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import typer

from sluicegate.cli import output
from sluicegate.cli.configuration import settings, speaker
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import when

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import VerdictAnswer
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.processors.turn.control import Control

_EXITS: Final = {"refused": output.NEGATIVE, "unanswered": output.UNDECIDED}


def reviewer_of(person: str) -> Reviewer:
    """The client of the named person, or of the only one with a key here."""
    found = settings()
    name = speaker(found, "person", person)
    from sluicegate.clients.reviewer import Reviewer

    return Reviewer(found, name, payload_fault=lambda topic, payload: _control().policy.action(topic).fault(payload))


def desk_terms() -> DeskTerms:
    """People, queues and limits of the active policy. Raises BadInput when none is active."""
    return _control().desk


def _control() -> Control:
    """The active policy and the logins. Raises BadInput when no policy is active."""
    from sluicegate.admin.active_policy import control_state
    from sluicegate.processors.turn.control import Control
    from sluicegate.streams.keys.folder import MASTER, has_secret, load_names_key

    found = settings()
    names_key = load_names_key(found) if found.enrolment is None and has_secret(found, MASTER) else None
    control = Control(control_state(found, "reviewer", logins=True), found.tenant, None, {}, names_key=names_key)
    if not control.ready:
        raise BadInput("no policy is active; publish one with `sluicegate policy publish`")
    return control


def report(out: Output, answers: Sequence[VerdictAnswer], said: str) -> None:
    """Print the desk's answers. Exits 1 when it refused one, 4 when it has not answered."""
    out.result(answers if len(answers) > 1 else answers[0])
    for answer in answers:
        _say(out, answer, said, f"{escape_line(answer.request_id)}: " if len(answers) > 1 else "")
    failed = [_EXITS[answer.status] for answer in answers if answer.status != "accepted"]
    if failed:
        raise typer.Exit(min(failed))


def _say(out: Output, answer: VerdictAnswer, said: str, about: str) -> None:
    if answer.status == "accepted":
        more = ", ".join([escape_line(rule) or "another person" for rule in answer.still_needed])
        out.say(f"{said} {escape_line(answer.request_id)}{f'; still needed: {more}' if more else ''}")
    elif answer.status == "unanswered":
        out.say(f"{about}{escape_line(answer.message or '')}")
    else:
        first = f"; {answer.winner} was first at {when(answer.winner_at_ms or 0)}" if answer.winner else ""
        out.say(
            f"{about}refused [{escape_line(answer.code or '')}]: {escape_line((answer.message or '') + first, 600)}"
        )
