"""Reads some topics of the log, from Kafka or from a copy in a file, and parses `--since`."""

from __future__ import annotations

import datetime
import re
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from sluicegate.cli.configuration import load_settings
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.engine import Record

_SPAN: Final = re.compile(r"([1-9][0-9]{0,4})([mhd])")
_UNIT_MS: Final = {"m": 60_000, "h": 3_600_000, "d": 86_400_000}


class Period(NamedTuple):
    """A time range in milliseconds; ``to_ms`` is exclusive."""

    from_ms: int
    to_ms: int


def parse_since_ms(text: str, newest_ms: int) -> int | None:
    """The time that `7d` or a date names; None for no text. Raises BadInput.

    `7d` reaches back from the newest record, not from now: a copy of the log gives the same answer every day.
    """
    if not text:
        return None
    span = _SPAN.fullmatch(text)
    if span is not None:
        return max(0, newest_ms - int(span[1]) * _UNIT_MS[span[2]])
    return _parse_time_ms(text, f"--since `{text}` is not a time; write `7d` or `2026-11-01T08:00`")


def parse_period(text: str, newest_ms: int) -> Period:
    """The part of the log that `30d`, a date or `from..to` names; all of it for no text. Raises BadInput.

    Everything but `from..to` includes the newest record.
    """
    begins, separator, ends = text.partition("..")
    if not separator:
        return Period(parse_since_ms(text, newest_ms) or 0, newest_ms + 1)
    fault = f"--since `{text}` is not a period; write `30d` or `2026-11-01..2026-12-01`"
    period = Period(_parse_time_ms(begins, fault), _parse_time_ms(ends, fault))
    if period.from_ms >= period.to_ms:
        raise BadInput(f"--since `{text}` ends before it begins; write the later time last")
    return period


def _parse_time_ms(text: str, fault: str) -> int:
    try:
        moment = datetime.datetime.fromisoformat(text)
    except ValueError:
        raise BadInput(fault) from None
    moment = moment if moment.tzinfo is not None else moment.replace(tzinfo=datetime.UTC)
    return max(0, int(moment.timestamp() * 1000))


def find_newest_ms(records: Iterable[Record]) -> int:
    """The append time of the newest record, 0 where there is none."""
    return max((record.timestamp_ms for record in records), default=0)


def read_topics(out: Output, log: Path | None, topics: Collection[str]) -> tuple[Codec, list[Record]]:
    """Read the records of some topics from Kafka, or from the copy ``log``; return a codec and the records.

    Raises BadInput if ``log`` is not a copy of a log. Without ``log``, raises what `read_log` raises.
    """
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import get_registry

    settings = load_settings()
    codec = Codec(get_registry(settings.registry_url))
    with out.show_status("reading the log"):
        if log is None:
            from sluicegate.streams.log.reading import read_log

            return codec, read_log(settings, only=topics).records
        from sluicegate.streams.log.copy import read_header, read_records

        read_header(log)
        return codec, [record for record in read_records(log) if record.topic in topics]


def read_tenant(log: Path | None) -> str:
    """Return the tenant of the log or of its copy. Raises BadInput if ``log`` is not a copy of a log."""
    if log is None:
        return load_settings().tenant
    from sluicegate.streams.log.copy import read_header

    return read_header(log)[0]
