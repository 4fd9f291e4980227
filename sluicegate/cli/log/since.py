"""Reads some topics of the log, from Kafka or from a copy in a file, and understands `--since`."""

from __future__ import annotations

import datetime
import re
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from sluicegate.cli.configuration import settings
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.engine import Record

_SPAN: Final = re.compile(r"([1-9][0-9]{0,4})([mhd])")
_UNIT_MS: Final = {"m": 60_000, "h": 3_600_000, "d": 86_400_000}


class Period(NamedTuple):
    """A part of the log in milliseconds, without ``to_ms``."""

    from_ms: int
    to_ms: int


def since_ms(text: str, newest_ms: int) -> int | None:
    """The time that `7d` or a date names; None for no text. Raises BadInput.

    `7d` reaches back from the newest record, not from now: a copy of the log gives the same answer every day.
    """
    if not text:
        return None
    span = _SPAN.fullmatch(text)
    if span is not None:
        return max(0, newest_ms - int(span[1]) * _UNIT_MS[span[2]])
    return _time_ms(text, f"--since `{text}` is not a time; write `7d` or `2026-11-01T08:00`")


def period_of(text: str, newest_ms: int) -> Period:
    """The part of the log that `30d`, a date or `from..to` names; all of it for no text. Raises BadInput.

    Everything but `from..to` includes the newest record.
    """
    begins, between, ends = text.partition("..")
    if not between:
        return Period(since_ms(text, newest_ms) or 0, newest_ms + 1)
    fault = f"--since `{text}` is not a period; write `30d` or `2026-11-01..2026-12-01`"
    found = Period(_time_ms(begins, fault), _time_ms(ends, fault))
    if found.from_ms >= found.to_ms:
        raise BadInput(f"--since `{text}` ends before it begins; write the later time last")
    return found


def _time_ms(text: str, fault: str) -> int:
    try:
        at = datetime.datetime.fromisoformat(text)
    except ValueError:
        raise BadInput(fault) from None
    at = at if at.tzinfo is not None else at.replace(tzinfo=datetime.UTC)
    return max(0, int(at.timestamp() * 1000))


def newest_of(records: Iterable[Record]) -> int:
    """The append time of the newest record, 0 where there is none."""
    return max((record.timestamp_ms for record in records), default=0)


def read_back(out: Output, log: Path | None, topics: Collection[str]) -> tuple[Codec, list[Record]]:
    """The records of some topics, and their codec.

    Raises BadInput for a file that is no copy; as `read_log` where there is no file.
    """
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import registry_for

    found = settings()
    codec = Codec(registry_for(found.registry_url))
    with out.working("reading the log"):
        if log is None:
            from sluicegate.streams.log.reading import read_log

            return codec, read_log(found, only=topics).records
        from sluicegate.streams.log.copy import read_head, read_records

        read_head(log)
        return codec, [record for record in read_records(log) if record.topic in topics]


def tenant_of(log: Path | None) -> str:
    """The tenant of the log or of its copy. Raises BadInput for a file that is no copy."""
    if log is None:
        return settings().tenant
    from sluicegate.streams.log.copy import read_head

    return read_head(log)[0]
