"""`sluicegate policy new`: five questions, and a folder of policies to start from."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from typer import Argument, Option

from sluicegate.admin.policy_folder import quote_path, shipped_policies, write_texts
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.policies.authoring.advice import Question


def new(
    to: Annotated[Path | None, Argument(metavar="[FOLDER]", help="The folder to write: new or empty.")] = None,
    irreversible: Annotated[bool | None, Option(help="What it does cannot be undone.")] = None,
    routine: Annotated[bool | None, Option(help="Most of its work is routine.")] = None,
    is_new: Annotated[bool | None, Option("--new/--no-new", help="The agent is new, or new to this work.")] = None,
    high_volume: Annotated[bool | None, Option(help="It does more than people can check.")] = None,
    sensitive: Annotated[bool | None, Option(help="Its results may be confidential.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Write a folder of commented policies that fit your agent, from five questions. Needs no Kafka.

    On a terminal it asks what the options do not answer.
    """
    from sluicegate.policies.authoring.advice import called_for, cautions

    out = Output(as_json)
    given = {
        "irreversible": irreversible,
        "routine": routine,
        "new": is_new,
        "high_volume": high_volume,
        "sensitive": sensitive,
    }
    if to is not None:
        _check_free(to)
    answers, folder = _completed(given, to)
    files = _written(folder, answers)
    patterns, notes = called_for(answers), cautions(answers)
    place = quote_path(folder)
    following = {
        f"sluicegate policy check {place}": "check the files and run their cases",
        f"grep -rn yours: {place}": "find the lines to change: your topics, agents and people",
        f"sluicegate up --policies {place}": "start everything with these policies",
    }
    out.result(
        {
            "answers": answers,
            "patterns": [{"number": each.number, "name": each.pattern, "reason": each.reason} for each in patterns],
            "notes": notes,
            "folder": str(folder),
            "files": list(files),
            "next": list(following),
        }
    )
    out.say(f"your answers call for {len(patterns) or 'none'} of the five patterns{':' if patterns else ''}")
    for each in patterns:
        out.say(f"  {each.number} {each.pattern}: {each.reason}")
    for note in notes:
        out.say(f"note: {note}")
    out.say(f"\nwrote to {escape_line(str(folder))}:")
    _say_pairs(out, files)
    out.say("\nwhat to do next:")
    _say_pairs(out, following)


def _completed(given: Mapping[str, bool | None], to: Path | None) -> tuple[dict[str, bool], Path]:
    """Every answer and the folder; asks for what is missing. Raises BadInput without a terminal."""
    from sluicegate.policies.authoring.advice import QUESTIONS, option_of

    missing = [f"`{option_of(name, True)}` or `{option_of(name, False)}`" for name in given if given[name] is None]
    missing += ["`FOLDER`"] if to is None else []
    if missing and not sys.stdin.isatty():
        raise BadInput(f"missing: {', '.join(missing)}; give each, or run this on a terminal")
    if None in given.values():
        typer.echo("Five questions about your agent. Each yes adds one kind of oversight.", err=True)
    answers = {}
    for question in QUESTIONS:
        answer = given[question.name]
        answers[question.name] = _asked(question) if answer is None else answer
    while to is None:
        to = _free(Path(typer.prompt("\nFolder for the policies", default="my-policies", err=True)))
    return answers, to


def _asked(question: Question) -> bool:
    typer.echo(f"\n{question.number}. {question.text}", err=True)
    return typer.confirm(f"   For example: {question.examples}", default=None, err=True)


def _free(folder: Path) -> Path | None:
    """The folder, or None after printing why it cannot be used."""
    try:
        _check_free(folder)
    except BadInput as problem:
        typer.echo(escape_line(str(problem)), err=True)
        return None
    return folder


def _check_free(folder: Path) -> None:
    """Raises BadInput for anything but a new or an empty folder."""
    if folder.is_dir() and not any(folder.iterdir()):
        return
    if folder.exists():
        raise BadInput(f"`{folder}` already exists and is not overwritten; name a new folder")


def _written(folder: Path, answers: Mapping[str, bool]) -> dict[str, str]:
    """Write the policies; returns each file with its description. Raises BadInput when the folder is not writable."""
    from sluicegate.policies.authoring.advice import documents, opening_words
    from sluicegate.policies.snapshot.load import OUTPUT_POLICY_FILE, read_folder

    package = shipped_policies().parent.parent
    templates = read_folder(package / "advice")
    templates |= {f"cases/{name}": text for name, text in read_folder(package / "advice" / "cases").items()}
    texts = documents(answers, templates, read_folder(package / OUTPUT_POLICY_FILE)[OUTPUT_POLICY_FILE])
    write_texts(folder, texts)
    return {name: opening_words(text) for name, text in texts.items()}


def _say_pairs(out: Output, pairs: Mapping[str, str]) -> None:
    width = max(map(len, pairs))
    for left, right in pairs.items():
        out.say(f"  {escape_line(left):<{width}}  {right}")
