"""The command `sluicegate archive`, which copies the log into files, so that records outlast Kafka's retention."""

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
from sluicegate.text.safe_text import escape_line

LINES_SHOWN: Final = 20


def archive(
    to: Annotated[
        Path | None, Option(metavar="FOLDER", help="The folder of the archive. Default: the setting `archive_dir`.")
    ] = None,
    check: Annotated[
        bool,
        Option(
            "--check",
            help="Also compare the archive with Kafka, record by record. This is not read-only: the command still "
            "archives all new records, including the content of raw outputs.",
        ),
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """Copy new records from Kafka into the archive.

    Each day, the projector archives the Kafka topics whose records expire, but leaves out the content of raw outputs.
    This command copies all new records, with or without --check. That includes the content of raw outputs, which then
    stays in the archive after Kafka has deleted it.

    `verify` and `audit` read records that Kafka has deleted from `archive_dir`, and `verify` detects changes to those
    records. Use --check for the records that Kafka still has. The exit code is 1 if records were lost before they could
    be archived or differ from those in Kafka, and 2 if a file of the archive is damaged.
    """
    out = Output(as_json)
    settings = load_settings()
    folder = to or settings.archive_path.parent
    from sluicegate.streams.log.archiving import archive_log
    from sluicegate.streams.log.segments import SegmentArchive

    try:
        with SegmentArchive.open_for_append(folder / settings.tenant) as segments, out.track("archiving") as progress:
            result = archive_log(settings, segments, check, progress=progress)
    except OSError as error:
        raise BadInput(f"`{folder}` cannot be written ({error.strerror}); give another folder") from None
    out.print_json(msgspec.structs.asdict(result))
    out.say(f"archived {result.records} records in {result.segments} segments")
    if check and result.compared:
        verdict = f"{len(result.differing)} different" if result.differing else "all match"
        out.say(f"compared {result.compared} records of earlier runs with Kafka: {verdict}")
    elif check:
        out.say("compared nothing, because the archive had no record that Kafka still has")
    for text in result.lost[:LINES_SHOWN]:
        out.say(f"lost, because Kafka had deleted it: {escape_line(text)}")
    for text in result.differing[:LINES_SHOWN]:
        out.say(f"different in log and archive: {escape_line(text)}")
    if result.lost or result.differing:
        raise typer.Exit(output.NEGATIVE)
    if to is not None and settings.archive_dir is None:
        out.suggest(f"set `archive_dir: {folder}`, so that `verify` reads it")
