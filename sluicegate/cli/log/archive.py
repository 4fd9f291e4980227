"""`sluicegate archive`: keeps the log beyond Kafka's retention, in files whose changes are detectable."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer
from typer import Option

from sluicegate.cli import output
from sluicegate.cli.configuration import settings
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line

SHOWN: Final = 20


def archive(
    to: Annotated[Path | None, Option(metavar="FOLDER", help="The folder. Default: the setting `archive_dir`.")] = None,
    check: Annotated[bool, Option("--check", help="Also compare the archive with Kafka, record by record.")] = False,
    since: Annotated[str, Option(metavar="HASH", help="Check that nothing up to this hash was changed.")] = "",
    as_json: JsonOption = False,
) -> None:
    """Copy new records from Kafka into a tamper-evident archive.

    The projector does this each day for the topics that Kafka deletes by age; this command copies all topics. `verify`
    and `audit` read from `archive_dir` what Kafka no longer has. The printed hash covers the whole archive: keep it
    elsewhere, and check it later with --since. Exit code 1: records were lost before this run, or any were changed.
    """
    out = Output(as_json)
    found = settings()
    folder = to or found.archive_path.parent
    from sluicegate.streams.log.archiving import seal
    from sluicegate.streams.log.segments import Segments

    try:
        with Segments.adding(folder / found.tenant) as segments, out.working("reading the log"):
            stands = segments.stands(since) if since else None
            done = seal(found, segments, check)
    except OSError as error:
        raise BadInput(f"`{folder}` cannot be written ({error.strerror}); give another folder") from None
    out.result({**msgspec.structs.asdict(done), "stands": stands})
    out.say(f"archived {done.records} records in {done.segments} segments; hash of the archive: {done.head}")
    if stands is not None:
        what = "unchanged since that run" if stands else "changed since that run"
        out.say(f"{escape_line(since)}: {what}")
    for text in done.lost[:SHOWN]:
        out.say(f"lost, because Kafka had deleted it: {escape_line(text)}")
    for text in done.differing[:SHOWN]:
        out.say(f"different in log and archive: {escape_line(text)}")
    if done.lost or done.differing or stands is False:
        raise typer.Exit(output.NEGATIVE)
    if to is not None and found.archive_dir is None:
        out.next(f"set `archive_dir: {folder}`, so that `verify` reads it")
