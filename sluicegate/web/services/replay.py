"""The child process in which the web UI computes a report of `policy impact`, `policy suggest` or `audit report`.

`reports.py` starts it like this, with the policy's documents as JSON on standard input:

    python -m sluicegate.web.services.replay PARENT_PID ImpactReport

For an `AuditReport`, the input is an `AuditPeriod` instead. The process prints the report as JSON. Unlike the commands,
it limits how much of the log it replays (`RECORDS_MAX`, `BYTES_MAX`). It exits when the web UI does.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from collections.abc import Collection
from typing import Any, Final

import msgspec

from sluicegate.admin.reporter import LOG_REPORTER
from sluicegate.admin.verify_log import open_keyring
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_documents
from sluicegate.policies.suggestions.evaluate import SuggestionReport
from sluicegate.processors.reports import opinions, samples
from sluicegate.processors.reports.audit import AuditReport, build_audit_report
from sluicegate.processors.reports.replay import REQUIRED_TOPICS, compute_log_impact
from sluicegate.schemas.codec import Codec, from_json
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import AUTONOMY, DAY_MS
from sluicegate.streams.keys.folder import load_trusted_operators
from sluicegate.streams.log.reading import fetch_offset_ranges, list_log_topics, read_into, read_with_archive
from sluicegate.streams.log.scratch import StoredRecords
from sluicegate.streams.settings import Settings
from sluicegate.web.site.publishing import AuditPeriod

RECORDS_MAX: Final = 200_000
BYTES_MAX: Final = 256 * 1024 * 1024
SPAN_MS: Final = 30 * DAY_MS
"""The period that a report covers. The same length of time before it is read too, but is not counted."""


def build_report(
    settings: Settings, policy: CompiledPolicy, keys: Keyring, records_max: int = RECORDS_MAX
) -> dict[str, Any]:
    """Report what a policy would have decided in the last 30 days. Raises Unavailable, and as `read_log`.

    If the log has more than ``records_max`` records, only the newest part is read, and `cut` is true. The first half of
    the time that is read is not counted: it only warms up each agent's sums and first-seen times.
    """
    records, since_ms, is_cut = _read_newest(settings, REQUIRED_TOPICS, records_max)
    impact = compute_log_impact(records, Codec(get_registry(settings.registry_url)), policy, since_ms, keys)
    return {**msgspec.structs.asdict(impact), "cut": is_cut}


def build_suggestions(settings: Settings, bundle: Bundle, keys: Keyring) -> SuggestionReport:
    """Return the changes that the last 30 days suggest, reading the log as `build_report` does.

    Objections count even if they are in the warm-up period.
    """
    records, since_ms, is_cut = _read_newest(settings, opinions.REQUIRED_TOPICS, RECORDS_MAX)
    report = opinions.suggest_from_log(records, Codec(get_registry(settings.registry_url)), bundle, since_ms, keys)
    return msgspec.structs.replace(report, is_cut=is_cut)


def build_audit(settings: Settings, period: AuditPeriod) -> AuditReport:
    """Return the audit report of a period, with the records kept in a temporary file. Raises as `read_log`."""
    operators = load_trusted_operators(settings)
    if not operators:  # the report would miss all emergency access
        raise Unavailable("this host lists no trusted operator; make the report on the command line")
    log = read_into(StoredRecords, settings, None, samples.REQUIRED_TOPICS, max(0, period.from_ms - SPAN_MS))
    codec, span = Codec(get_registry(settings.registry_url)), (period.from_ms, period.to_ms)
    return build_audit_report(log.records, codec, settings.tenant, operators, span, period.agent_id)


def _build_from_input(settings: Settings, kind: str, content: bytes) -> Any:
    if kind == AuditReport.__name__:
        return build_audit(settings, from_json(content, AuditPeriod))
    bundle, keys = parse_documents(json.loads(content)), open_keyring(settings, LOG_REPORTER)
    if kind == SuggestionReport.__name__:
        return build_suggestions(settings, bundle, keys)
    return build_report(settings, compile_bundle(bundle), keys)


def _read_newest(settings: Settings, topics: Collection[str], records_max: int) -> tuple[list[Record], int, bool]:
    """Return the records, the time from which they count, and whether that is less than 30 days ago."""
    partitions = [
        (topic, number)
        for topic, count in list_log_topics(settings).items()
        if topic in topics
        for number in range(count)
    ]
    now_ms = wall_clock.now_ms()
    span_ms = 2 * SPAN_MS
    start_offsets, end_offsets = fetch_offset_ranges(settings, partitions)
    # The Kafka topic of autonomy levels is always read from its beginning: an agent may have earned its level long ago.
    from_offsets = {partition: 0 for partition in partitions if partition[0] != AUTONOMY}
    while span_ms:
        record_count = sum(max(0, end_offsets[partition] - offset) for partition, offset in from_offsets.items())
        if record_count <= records_max:
            break
        span_ms //= 2
        from_offsets = fetch_offset_ranges(settings, from_offsets, since_ms=now_ms - span_ms)[0]
    records, size = [], 0
    for record in read_with_archive(settings, from_offsets, start_offsets, end_offsets)[1]:
        records.append(record)
        size += len(record.value)
        if size > BYTES_MAX:
            raise Unavailable("the jobs are too large for a report in the web UI; make it on the command line")
    return records, now_ms - span_ms // 2, span_ms <= SPAN_MS


def _exit_with_parent(parent_pid: int) -> None:
    while os.getppid() == parent_pid:
        time.sleep(0.5)
    os._exit(1)


def main() -> int:
    """Print the report as JSON, or print an error and return 1.

    The arguments are the parent's process id and the name of the report's class.
    """
    os.nice(5)
    threading.Thread(target=_exit_with_parent, args=(int(sys.argv[1]),), daemon=True).start()
    try:
        report = _build_from_input(Settings(), sys.argv[2], sys.stdin.buffer.read())
        sys.stdout.buffer.write(msgspec.json.encode(report))
    except SluicegateError as error:
        sys.stdout.write(str(error))
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
