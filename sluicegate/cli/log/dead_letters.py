"""`sluicegate dead-letters`: records that could not be processed: list them, show one, put it back."""

from __future__ import annotations

import datetime
from contextlib import closing
from operator import itemgetter
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer import Argument, Option

from sluicegate.cli import output
from sluicegate.cli.configuration import settings
from sluicegate.cli.log.since import read_back
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.contract.topics import OURS, spec_of

if TYPE_CHECKING:
    from sluicegate.schemas.events import DeadLetter

TOPIC = "dead.letters"
PREVIEW_BYTES = 512


def dead_letters(
    letter: Annotated[
        str, Argument(metavar="[LETTER]", help="PARTITION/OFFSET from the list. Default: list all.")
    ] = "",
    replay: Annotated[bool, Option("--replay", help="Put the record back on its topic.")] = False,
    yes: Annotated[bool, Option("--yes", help="With --replay: do not ask for confirmation.")] = False,
    as_json: JsonOption = False,
) -> None:
    """List records that could not be processed, or put one back.

    A replay writes the same bytes, headers and signature again, which needs the login `admin`. The record is judged
    like any other: a signature older than 24 hours is refused.
    """
    out = Output(as_json)
    if not letter:
        if replay:
            raise BadInput("--replay needs a letter; copy PARTITION/OFFSET from `sluicegate dead-letters`")
        _list(out, _letters(out))
    elif replay:
        _replay(out, letter, asks=not yes and not as_json and out.on_terminal)
    else:
        _show(out, letter, _letter(out, letter))


def _list(out: Output, letters: dict[str, DeadLetter]) -> None:
    found = [_brief(place, letter) for place, letter in letters.items()]
    out.result(found)
    columns = {
        name: itemgetter(name) for name in ("letter", "appended_at", "application", "cause", "reason", "message")
    }
    out.entries(found, columns, empty="no dead letters")
    if letters:
        out.next(f"sluicegate dead-letters {next(iter(letters))}")


def _show(out: Output, place: str, letter: DeadLetter) -> None:
    content = _content(letter)
    headers = {name: value.decode("utf-8", "backslashreplace") for name, value in letter.headers.items()}
    size = {"size_bytes": len(content), "hex": content[:PREVIEW_BYTES].hex()}
    shown = {**_brief(place, letter), "headers": headers, **size}
    out.result(shown)
    for name, value in shown.items():
        out.say(f"{name:13}{escape_line(value if isinstance(value, str) else output.json_text(value), 1200)}")
    out.next(f"sluicegate dead-letters {place} --replay")


def _replay(out: Output, place: str, *, asks: bool) -> None:
    letter = _letter(out, place)
    topic = letter.cause.topic
    if spec_of(topic).writers <= OURS:  # `verify` would report a record that was put back there
        raise BadInput(f"only processors write to `{topic}`; fix the cause of the record instead")
    if asks:
        typer.confirm(f"write {_cause(letter)} to `{topic}` again?", abort=True)
    from sluicegate.streams.kafka.client import Publisher
    from sluicegate.streams.keys.logins import ADMIN

    with closing(Publisher(settings(), ADMIN)) as publisher:
        written = publisher.publish(topic, letter.key, _content(letter), tuple(letter.headers.items()))
    out.result({"letter": place, "topic": topic, "partition": written.partition, "offset": written.offset})
    out.say(f"written to {topic}/{written.partition}/{written.offset}")
    out.next("sluicegate tail")


def _letters(out: Output) -> dict[str, DeadLetter]:
    """The dead letters by PARTITION/OFFSET, oldest first."""
    from sluicegate.schemas.events import DeadLetter

    codec, records = read_back(out, None, (TOPIC,))
    found = {
        f"{record.partition}/{record.offset}": codec.decode_or_none(record.value)
        for record in sorted(records, key=lambda each: (each.timestamp_ms, each.partition, each.offset))
    }
    return {place: event for place, event in found.items() if isinstance(event, DeadLetter)}


def _letter(out: Output, place: str) -> DeadLetter:
    letter = _letters(out).get(place)
    if letter is None:
        raise BadInput(f"no dead letter `{place}`; copy PARTITION/OFFSET from `sluicegate dead-letters`")
    return letter


def _content(letter: DeadLetter) -> bytes:
    from sluicegate.schemas.payload import unseal

    return unseal(letter.value)[0]


def _cause(letter: DeadLetter) -> str:
    return f"{letter.cause.topic}/{letter.cause.partition}/{letter.cause.offset}"


def _brief(place: str, letter: DeadLetter) -> dict[str, Any]:
    appended_at = datetime.datetime.fromtimestamp(letter.appended_at_ms / 1000, datetime.UTC)
    return {
        "letter": place,
        "application": letter.application,
        "cause": _cause(letter),
        "appended_at": appended_at.isoformat(timespec="seconds"),
        "key": letter.key.decode("utf-8", "backslashreplace"),
        "reason": letter.reason,
        "message": letter.message,
    }
