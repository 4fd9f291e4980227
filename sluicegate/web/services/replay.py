"""`policy impact --since 30d` within limits, as a process: a policy's documents in, the report out, both as JSON."""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from typing import Any, Final

import msgspec

from sluicegate.admin.reporter import LOG_REPORTER
from sluicegate.admin.verify_log import open_keyring
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.processors.reports.replay import NEEDED, impact_of_log
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.contract.topics import AUTONOMY, DAY_MS
from sluicegate.streams.log.reading import log_topics, read_joined, spans
from sluicegate.streams.settings import Settings

RECORDS_MAX: Final = 200_000
BYTES_MAX: Final = 256 * 1024 * 1024
SPAN_MS: Final = 30 * DAY_MS
WHOLE: Final = AUTONOMY
"""Always read from its beginning: an agent may have earned its level long ago."""


def report(settings: Settings, policy: CompiledPolicy, keys: Keyring, records_max: int = RECORDS_MAX) -> dict[str, Any]:
    """The report on the last 30 days, and whether the log was `cut`. Raises Unavailable, and as `read_log`.

    Of a longer log than ``records_max`` only the newest part is read. Its first half is not counted: from that, the
    sums and first times of each agent are learned.
    """
    places = [(topic, at) for topic, count in log_topics(settings).items() if topic in NEEDED for at in range(count)]
    now_ms, span_ms = wall_clock.now_ms(), 2 * SPAN_MS
    starts, ends = spans(settings, places)
    since = {place: 0 for place in places if place[0] != WHOLE}
    while span_ms and sum(max(0, ends[place] - at) for place, at in since.items()) > records_max:
        span_ms //= 2
        since = spans(settings, since, since_ms=now_ms - span_ms)[0]
    records, size = [], 0
    for record in read_joined(settings, since, starts, ends)[1]:
        records.append(record)
        size += len(record.value)
        if size > BYTES_MAX:
            raise Unavailable("the jobs are too large for a report on the page; make it on the command line")
    found = impact_of_log(records, Codec(registry_for(settings.registry_url)), policy, now_ms - span_ms // 2, keys)
    return {**msgspec.structs.asdict(found), "cut": span_ms <= SPAN_MS}


def _end_with(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(0.5)
    os._exit(1)


def main() -> int:
    """Print the report, or with exit code 1 what went wrong. The argument is the process id of the page."""
    os.nice(5)
    threading.Thread(target=_end_with, args=(int(sys.argv[1]),), daemon=True).start()
    try:
        policy = compile_bundle(parse_documents(json.load(sys.stdin.buffer)))
        sys.stdout.buffer.write(msgspec.json.encode(report(Settings(), policy, open_keyring(Settings(), LOG_REPORTER))))
    except SluicegateError as error:
        sys.stdout.write(str(error))
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
