"""The command `sluicegate policy new`, which asks five questions about an agent and writes a first policy folder.

Each "yes" adds one pattern of oversight. The questions are in `policies/authoring/advice.py`, and the templates are in
`policies/advice`.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from typer import Argument, Option

from sluicegate.admin.policy_folder import get_built_in_folder, quote_path, write_texts
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.policies.authoring.advice import Question


def new(
    to: Annotated[
        Path | None, Argument(metavar="[FOLDER]", help="The folder to write to. It must be new or empty.")
    ] = None,
    irreversible: Annotated[bool | None, Option(help="The agent's actions cannot be undone.")] = None,
    routine: Annotated[bool | None, Option(help="Most of the agent's work is routine.")] = None,
    is_new: Annotated[bool | None, Option("--new/--no-new", help="The agent is new, or new to this work.")] = None,
    high_volume: Annotated[bool | None, Option(help="The agent runs more jobs than people can review.")] = None,
    sensitive: Annotated[bool | None, Option(help="The agent's results may be confidential.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Create a commented policy folder from five questions about your agent. This needs no Kafka.

    You can answer the questions with the options. On a terminal, the command asks the remaining questions.

    Example:
        sluicegate policy new my-policies
    """
    from sluicegate.policies.authoring.advice import list_cautions, select_affirmed_questions

    out = Output(as_json)
    options = {
        "irreversible": irreversible,
        "routine": routine,
        "new": is_new,
        "high_volume": high_volume,
        "sensitive": sensitive,
    }
    if to is not None:
        _check_empty(to)
    answers, folder = _complete_answers(options, to)
    files = _write_policies(folder, answers)
    patterns, notes = select_affirmed_questions(answers), list_cautions(answers)
    quoted_folder = quote_path(folder)
    next_steps = {
        f"sluicegate policy check {quoted_folder}": "check the files and run their cases",
        f"grep -rn yours: {quoted_folder}": "find the lines to change: your topics, agents and people",
        f"sluicegate up --policies {quoted_folder}": "start everything with these policies",
    }
    out.print_json(
        {
            "answers": answers,
            "patterns": [
                {"number": pattern.number, "name": pattern.pattern, "reason": pattern.reason} for pattern in patterns
            ],
            "notes": notes,
            "folder": str(folder),
            "files": list(files),
            "next": list(next_steps),
        }
    )
    out.say(f"your answers call for {len(patterns) or 'none'} of the five patterns{':' if patterns else ''}")
    for pattern in patterns:
        out.say(f"  {pattern.number} {pattern.pattern}: {pattern.reason}")
    for note in notes:
        out.say(f"note: {note}")
    out.say(f"\nwrote to {escape_line(str(folder))}:")
    _print_pairs(out, files)
    out.say("\nwhat to do next:")
    _print_pairs(out, next_steps)


def _complete_answers(options: Mapping[str, bool | None], folder: Path | None) -> tuple[dict[str, bool], Path]:
    """Every answer and the folder; asks for what is missing. Raises BadInput without a terminal."""
    from sluicegate.policies.authoring.advice import QUESTIONS, format_option

    missing = [
        f"`{format_option(name, True)}` or `{format_option(name, False)}`" for name in options if options[name] is None
    ]
    if folder is None:
        missing.append("`FOLDER`")
    if missing and not sys.stdin.isatty():
        raise BadInput(f"missing: {', '.join(missing)}; give each, or run this on a terminal")
    if None in options.values():
        typer.echo("Five questions about your agent. Each yes adds one kind of oversight.", err=True)
    answers = {}
    for question in QUESTIONS:
        answer = options[question.name]
        answers[question.name] = _ask(question) if answer is None else answer
    while folder is None:
        folder = _accept_if_empty(Path(typer.prompt("\nFolder for the policies", default="my-policies", err=True)))
    return answers, folder


def _ask(question: Question) -> bool:
    typer.echo(f"\n{question.number}. {question.text}", err=True)
    return typer.confirm(f"   For example: {question.examples}", default=None, err=True)


def _accept_if_empty(folder: Path) -> Path | None:
    """The folder, or None after printing why it cannot be used."""
    try:
        _check_empty(folder)
    except BadInput as error:
        typer.echo(escape_line(str(error)), err=True)
        return None
    return folder


def _check_empty(folder: Path) -> None:
    """Raises BadInput for anything but a new or an empty folder."""
    if folder.is_dir() and not any(folder.iterdir()):
        return
    if folder.exists():
        raise BadInput(f"`{folder}` already exists and is not overwritten; name a new folder")


def _write_policies(folder: Path, answers: Mapping[str, bool]) -> dict[str, str]:
    """Write the policies; returns each file with its description. Raises BadInput when the folder is not writable."""
    from sluicegate.policies.authoring.advice import extract_summary, render_documents
    from sluicegate.policies.snapshot.load import OUTPUT_POLICY_FILE, read_folder

    package = get_built_in_folder().parent.parent
    templates = read_folder(package / "advice")
    templates |= {f"cases/{name}": text for name, text in read_folder(package / "advice" / "cases").items()}
    texts = render_documents(answers, templates, read_folder(package / OUTPUT_POLICY_FILE)[OUTPUT_POLICY_FILE])
    write_texts(folder, texts)
    return {name: extract_summary(text) for name, text in texts.items()}


def _print_pairs(out: Output, pairs: Mapping[str, str]) -> None:
    width = max(map(len, pairs))
    for left, right in pairs.items():
        out.say(f"  {escape_line(left):<{width}}  {right}")
