"""The command `sluicegate dead-letters`. A *dead letter* holds a record that a processor could not process.

For example:

    sluicegate dead-letters                  # list them, each with its PARTITION/OFFSET
    sluicegate dead-letters 0/12             # show one
    sluicegate dead-letters 0/12 --replay    # write the record to its original topic again
"""

from __future__ import annotations

import datetime
import heapq
from collections.abc import Iterable, Iterator
from contextlib import closing
from operator import itemgetter
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer import Argument, Option

from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.log.since import read_topics
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.topics import DEAD_LETTERS, get_topic_spec
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.schemas.events import DeadLetter
    from sluicegate.streams.control.state import ControlState

TOPIC = DEAD_LETTERS
PREVIEW_BYTES = 512


def dead_letters(
    letter: Annotated[
        str, Argument(metavar="[LETTER]", help="The record to show or replay, as PARTITION/OFFSET from the list.")
    ] = "",
    replay: Annotated[bool, Option("--replay", help="Write the record to its original Kafka topic again.")] = False,
    yes: Annotated[bool, Option("--yes", help="With --replay: do not ask for confirmation.")] = False,
    as_json: JsonOption = False,
) -> None:
    """List the records that could not be processed, or show or replay one of them.

    A replay writes the record to its Kafka topic again, with the same bytes, headers and signature. This needs the
    Kafka login `admin`. The record is then checked like any other, so it is refused if its signature is older than 24
    hours.
    """
    out = Output(as_json)
    if not letter:
        if replay:
            raise BadInput("--replay needs a dead letter; copy PARTITION/OFFSET from `sluicegate dead-letters`")
        _print_list(out, _read_dead_letters(out))
    elif replay:
        _replay(out, letter, confirm=not yes and not as_json and out.on_terminal)
    else:
        _print_dead_letter(out, letter, _find_dead_letter(out, letter))


def _print_list(out: Output, dead_letters: Iterable[tuple[str, DeadLetter]]) -> None:
    summaries = [_summarize(position, dead_letter) for position, dead_letter in dead_letters]
    out.print_json(summaries)
    columns = {
        name: itemgetter(name) for name in ("letter", "appended_at", "application", "cause", "reason", "message")
    }
    out.print_entries(summaries, columns, empty="no dead letters")
    if summaries:
        out.suggest(f"sluicegate dead-letters {summaries[0]['letter']}")


def _print_dead_letter(out: Output, position: str, dead_letter: DeadLetter) -> None:
    content = _unseal_value(dead_letter)
    headers = {name: value.decode("utf-8", "backslashreplace") for name, value in dead_letter.headers.items()}
    size = {"size_bytes": len(content), "hex": content[:PREVIEW_BYTES].hex()}
    fields = {**_summarize(position, dead_letter), "headers": headers, **size}
    out.print_json(fields)
    for name, value in fields.items():
        out.say(f"{name:13}{escape_line(value if isinstance(value, str) else output.to_json(value), 1200)}")
    out.suggest(f"sluicegate dead-letters {position} --replay")


def _replay(out: Output, position: str, *, confirm: bool) -> None:
    dead_letter = _find_dead_letter(out, position)
    topic = dead_letter.cause.topic
    if get_topic_spec(topic).is_internal:  # `verify` would report a replayed record there
        raise BadInput(f"only processors write to `{topic}`; fix the cause of the record instead")
    if confirm:
        typer.confirm(f"write {_format_cause(dead_letter)} to `{topic}` again?", abort=True)
    from sluicegate.streams.kafka.client import Publisher
    from sluicegate.streams.keys.logins import ADMIN

    with closing(Publisher(load_settings(), ADMIN)) as publisher:
        written = publisher.publish(
            topic, dead_letter.key, _unseal_value(dead_letter), tuple(dead_letter.headers.items())
        )
    out.print_json({"letter": position, "topic": topic, "partition": written.partition, "offset": written.offset})
    out.say(f"written to {topic}/{written.partition}/{written.offset}")
    out.suggest("sluicegate tail")


def _read_dead_letters(out: Output) -> Iterator[tuple[str, DeadLetter]]:
    """Yield the dead letters with their PARTITION/OFFSET, oldest first. Each may have a megabyte, so none is kept."""
    from sluicegate.schemas.events import DeadLetter

    codec, records = read_topics(out, None, (TOPIC,))
    partitions = [records.iter_records(TOPIC, partition=number) for number in records.partitions.get(TOPIC, ())]
    for record in heapq.merge(*partitions, key=lambda record: record.timestamp_ms):
        event = codec.decode_or_none(record.value)
        if isinstance(event, DeadLetter):
            yield f"{record.partition}/{record.offset}", event


def list_paused_by_gate(out: Output, state: ControlState) -> dict[str, str]:
    """Return the scopes that the gate has paused by itself, each with the position of the dead letter that says why."""
    paused = {}
    for position, dead_letter in _read_dead_letters(out):
        agent_id, offset = dead_letter.key.decode(errors="replace"), dead_letter.paused_at_offset
        if offset is not None and not state.is_resumed_after(agent_id, offset):
            paused[f"agent:{agent_id}"] = position
    return paused


def _find_dead_letter(out: Output, position: str) -> DeadLetter:
    dead_letter = next((letter for found, letter in _read_dead_letters(out) if found == position), None)
    if dead_letter is None:
        raise BadInput(f"no dead letter `{position}`; copy PARTITION/OFFSET from `sluicegate dead-letters`")
    return dead_letter


def _unseal_value(dead_letter: DeadLetter) -> bytes:
    from sluicegate.schemas.payload import unwrap_unencrypted

    return unwrap_unencrypted(dead_letter.value)[0]


def _format_cause(dead_letter: DeadLetter) -> str:
    return f"{dead_letter.cause.topic}/{dead_letter.cause.partition}/{dead_letter.cause.offset}"


def _summarize(position: str, dead_letter: DeadLetter) -> dict[str, Any]:
    appended_at = datetime.datetime.fromtimestamp(dead_letter.appended_at_ms / 1000, datetime.UTC)
    return {
        "letter": position,
        "application": dead_letter.application,
        "cause": _format_cause(dead_letter),
        "appended_at": appended_at.isoformat(timespec="seconds"),
        "key": dead_letter.key.decode("utf-8", "backslashreplace"),
        "reason": dead_letter.reason,
        "message": dead_letter.message,
    }
