"""Parse the option --since, and read the topics that a report needs from Kafka or from a copy of the log.

A span such as `2h` counts back from the newest record and not from now, so a copy gives the same report every day:

    >>> hour_ms = 3_600_000
    >>> parse_since_ms("2h", newest_ms=10 * hour_ms) // hour_ms
    8
    >>> parse_period("1970-01-02..1970-01-03", newest_ms=0)
    Period(from_ms=86400000, to_ms=172800000)
"""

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
    from sluicegate.streams.log.scratch import StoredRecords

_SPAN: Final = re.compile(r"([1-9][0-9]{0,4})([mhd])")
_UNIT_MS: Final = {"m": 60_000, "h": 3_600_000, "d": 86_400_000}
LOOK_BACK_MS: Final = 30 * _UNIT_MS["d"]
"""How much of the log before its period a report reads, for the jobs and requests that had begun by then."""


class Period(NamedTuple):
    """A time range in milliseconds; ``to_ms`` is exclusive."""

    from_ms: int
    to_ms: int


def parse_since_ms(text: str, newest_ms: int) -> int | None:
    """Return the time that a span such as `7d` or a date names, or None for an empty text. Raises BadInput."""
    if not text:
        return None
    span = _SPAN.fullmatch(text)
    if span is not None:
        return max(0, newest_ms - int(span[1]) * _UNIT_MS[span[2]])
    return _parse_time_ms(text, f"--since `{text}` is not a time; write `7d` or `2026-11-01T08:00`")


def parse_period(text: str, newest_ms: int) -> Period:
    """Return the period that `30d`, a date or `from..to` names. An empty text names the whole log. Raises BadInput.

    Unless the text gives an end, the period includes the newest record.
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


def read_topics(
    out: Output, log: Path | None, topics: Collection[str], since: str = "", look_back_ms: int = LOOK_BACK_MS
) -> tuple[Codec, StoredRecords]:
    """Read the records of some topics from Kafka, or from the copy ``log``; return a codec and the records.

    The records are kept in a temporary file. With ``since``, the text of the option, Kafka's records are read only from
    ``look_back_ms`` before that time, so that a report on one week costs the same in a log of any age.

    Raises BadInput if ``log`` is not a copy of a log. Without ``log``, raises what `read_log` raises.
    """
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import get_registry
    from sluicegate.streams.log.scratch import StoredRecords

    settings = load_settings()
    with out.track("reading the log") as progress:
        if log is None:
            from sluicegate.streams.log.reading import fetch_newest_ms, read_into

            period_from_ms = parse_period(since, fetch_newest_ms(settings, topics)).from_ms if since else 0
            live = read_into(StoredRecords, settings, progress, topics, max(0, period_from_ms - look_back_ms))
            return Codec(get_registry(settings.registry_url)), live.records
        from sluicegate.streams.log.copy import read_records, read_registry

        # The copy may come from a tenant whose registry has given the schemas other ids.
        codec = Codec(read_registry(log))
        return codec, StoredRecords(record for record in progress.count(read_records(log)) if record.topic in topics)


def read_tenant(log: Path | None) -> str:
    """Return the tenant of the log or of its copy. Raises BadInput if ``log`` is not a copy of a log."""
    if log is None:
        return load_settings().tenant
    from sluicegate.streams.log.copy import read_header

    return read_header(log)[0]
