"""Shared code of the reviewers' commands: open a `Reviewer` client, and print the desk's answers to its verdicts."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import typer

from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings, resolve_actor
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.text.formatting import format_time
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import VerdictAnswer
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.processors.base.control import Control

_EXIT_CODES: Final = {"refused": output.NEGATIVE, "unanswered": output.UNDECIDED}


def open_reviewer(person: str) -> Reviewer:
    """Return the client of the named person, or of the only person who has a key on this host."""
    settings = load_settings()
    name = resolve_actor(settings, "person", person)
    from sluicegate.clients.reviewer import Reviewer

    return Reviewer(
        settings,
        name,
        payload_fault=lambda topic, payload: load_control().policy.get_action(topic).find_schema_violation(payload),
    )


def load_desk_terms() -> DeskTerms:
    """People, queues and limits of the active policy. Raises BadInput when none is active."""
    return load_control().desk


def load_control() -> Control:
    """The active policy and the logins. Raises BadInput when no policy is active."""
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.processors.base.control import Control
    from sluicegate.streams.keys.folder import MASTER, has_secret, load_names_key

    settings = load_settings()
    names_key = load_names_key(settings) if settings.enrolment is None and has_secret(settings, MASTER) else None
    control = Control(
        load_control_state(settings, "reviewer", logins=True), settings.tenant, None, {}, names_key=names_key
    )
    if not control.is_ready:
        raise BadInput("no policy is active; publish one with `sluicegate policy publish`")
    return control


def report_answers(out: Output, answers: Sequence[VerdictAnswer], success_text: str) -> None:
    """Print the desk's answers. Exits 1 when it refused one, 4 when it has not answered."""
    out.print_json(answers if len(answers) > 1 else answers[0])
    for answer in answers:
        _print_answer(out, answer, success_text, f"{escape_line(answer.request_id)}: " if len(answers) > 1 else "")
    exit_codes = [_EXIT_CODES[answer.status] for answer in answers if answer.status != "accepted"]
    if exit_codes:
        raise typer.Exit(min(exit_codes))


def _print_answer(out: Output, answer: VerdictAnswer, success_text: str, prefix: str) -> None:
    from sluicegate.clients.desk.request import describe_probe_result

    if answer.probe is not None:
        for line in describe_probe_result(answer.probe):
            out.say(f"{prefix}{escape_line(line, 2_000)}")
    elif answer.status == "accepted":
        needed = ", ".join([escape_line(rule) or "another person" for rule in answer.still_needed])
        out.say(f"{success_text} {escape_line(answer.request_id)}{f'; still needed: {needed}' if needed else ''}")
    elif answer.status == "unanswered":
        out.say(f"{prefix}{escape_line(answer.message or '')}")
    else:
        first = f"; {answer.winner} was first at {format_time(answer.winner_at_ms or 0)}" if answer.winner else ""
        out.say(
            f"{prefix}refused [{escape_line(answer.code or '')}]: {escape_line((answer.message or '') + first, 600)}"
        )
