"""`sluicegate archive`: keeps the log beyond Kafka's retention, in files whose changes are detectable."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer
from typer import Option

from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line

LINES_SHOWN: Final = 20


def archive(
    to: Annotated[Path | None, Option(metavar="FOLDER", help="The folder. Default: the setting `archive_dir`.")] = None,
    check: Annotated[bool, Option("--check", help="Also compare the archive with Kafka, record by record.")] = False,
    since: Annotated[
        str,
        Option(
            metavar="HASH", help="A hash that an earlier run printed: check that the archive up to it is unchanged."
        ),
    ] = "",
    as_json: JsonOption = False,
) -> None:
    """Copy new records from Kafka into a tamper-evident archive.

    The projector does this each day for the topics that Kafka deletes by age, without the content of raw outputs; this
    command copies everything. `verify` and `audit` read from `archive_dir` what Kafka no longer has. The printed hash
    covers the whole archive: keep it elsewhere, and check it later with --since. Exit code 1: records were lost before
    this run, or archived records were changed.
    """
    out = Output(as_json)
    settings = load_settings()
    folder = to or settings.archive_path.parent
    from sluicegate.streams.log.archiving import archive_log
    from sluicegate.streams.log.segments import SegmentArchive

    try:
        with SegmentArchive.open_for_append(folder / settings.tenant) as segments, out.show_status("reading the log"):
            is_unchanged = segments.verify_head(since) if since else None
            result = archive_log(settings, segments, check)
    except OSError as error:
        raise BadInput(f"`{folder}` cannot be written ({error.strerror}); give another folder") from None
    out.print_json({**msgspec.structs.asdict(result), "stands": is_unchanged})
    out.say(f"archived {result.records} records in {result.segments} segments; hash of the archive: {result.head}")
    if is_unchanged is not None:
        status_text = "unchanged since that run" if is_unchanged else "changed since that run"
        out.say(f"{escape_line(since)}: {status_text}")
    for text in result.lost[:LINES_SHOWN]:
        out.say(f"lost, because Kafka had deleted it: {escape_line(text)}")
    for text in result.differing[:LINES_SHOWN]:
        out.say(f"different in log and archive: {escape_line(text)}")
    if result.lost or result.differing or is_unchanged is False:
        raise typer.Exit(output.NEGATIVE)
    if to is not None and settings.archive_dir is None:
        out.suggest(f"set `archive_dir: {folder}`, so that `verify` reads it")
