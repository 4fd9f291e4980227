"""Verifies a growing log, in full or from a checkpoint, and compares ClickHouse with it."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.admin.reporter import Reporter
from sluicegate.clients.auditor import Auditor
from sluicegate.processors.verify.checkpoint import Checkpoint, compare_chains, decode_checkpoint, encode_checkpoint
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.rows import PartitionOffsets, RowReport, RowVerifier, list_columns
from sluicegate.processors.verify.verifier import PROCESSORS, WRITTEN_BY_STEPS, Verifier
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.seeds import SeedKeyring, create_auditor_keyring
from sluicegate.streams.keys.store import KeyStore
from sluicegate.streams.log.reading import (
    REFERENCE_TOPIC,
    Log,
    PartitionId,
    fetch_offset_ranges,
    list_log_topics,
    read_into,
    read_with_archive,
)
from sluicegate.streams.log.scratch import StoredRecords
from sluicegate.streams.settings import Settings

if TYPE_CHECKING:
    from sluicegate.schemas.sealing import Keyring


READS_MAX: Final = 3
"""How many times a growing log is read while it shows faults."""
RETRY_SEC: Final = 0.5
PAGE_ROWS: Final = 2_000
CATCH_UP_SEC: Final = 10.0
"""How long to wait for the projector; what it has not written by then is counted, not a fault."""


def build_verifier(
    settings: Settings,
    tenant: str,
    partitions: int,
    start_offsets: dict[PartitionId, int],
    key_store: Path | None = None,
) -> Verifier:
    """A verifier with the keys of the run folder, for one run. Raises BadInput where they are missing.

    ``key_store`` is a copy of the key store, to use instead of the key service.
    """
    operators = keys.load_trusted_operators(settings)
    if not operators:
        raise BadInput(
            f"`{keys.get_keys_dir(settings)}` trusts no operator; copy `operators.json` and `agents.master` of "
            "the gate there"
        )
    return Verifier(
        Codec(get_registry(settings.registry_url)),
        tenant,
        partitions,
        keys.load_master(settings),
        operators,
        start_offsets,
        keys.load_trusted_monitors(settings),
        keys.load_trusted_services(settings),
        create_auditor_keyring(settings) if key_store is None else SeedKeyring(KeyStore(key_store).seed, tenant),
        audit_master=keys.load_audit_master(settings) if keys.has_audit_master(settings) else None,
    )


def run_timed(run: Callable[[], VerifyReport]) -> VerifyReport:
    """Call ``run``, and record in its report how long it took."""
    began = time.perf_counter()
    report = run()
    report.elapsed_sec = time.perf_counter() - began
    return report


def verify_whole(settings: Settings, out: Reporter) -> tuple[VerifyReport, Log[StoredRecords]]:
    """Verify the whole log on the broker; also returns what was read."""

    def verify_once() -> tuple[VerifyReport, Log[StoredRecords]]:
        with out.show_status("reading the log"):
            log = read_into(StoredRecords, settings)
        with out.show_status("recomputing"):
            return run_timed(
                lambda: build_verifier(settings, log.tenant, log.partitions, log.starts).run(log.records)
            ), log

    return _confirm_faults(verify_once)


def verify_since(
    settings: Settings, path: Path, whole: bool, out: Reporter
) -> tuple[VerifyReport, Log[StoredRecords] | None]:
    """Verify what is new since the checkpoint in a file, and write the next checkpoint when all is clean.

    Without a file, with ``whole``, and when anything new does not match, the whole log is verified and also returned:
    its running hashes show what was changed before the checkpoint. Raises BadInput for an unusable checkpoint.

    A mismatch alone is no fault, because after an erasure a replay may need records from before the checkpoint.
    """
    master = keys.load_master(settings)
    previous = _read_checkpoint(settings, path, master)
    checkpoints: list[Checkpoint] = []

    def verify_once(since: Checkpoint | None = None) -> tuple[VerifyReport, Log[StoredRecords]]:
        with out.show_status("reading the log"):
            log = _read_since(settings, since)
        with out.show_status("recomputing"):
            verifier = build_verifier(settings, log.tenant, log.partitions, log.starts)
            report = run_timed(lambda: verifier.run(log.records, log.ends, since))
        if report.clean:
            checkpoints.append(verifier.checkpoint())
        return report, log

    log: Log[StoredRecords] | None = None
    report = verify_once(previous)[0] if previous is not None and not whole else None
    if report is None or not report.clean:
        if report is not None:
            out.note("what is new does not match the checkpoint; reading the whole log")
        report, log = _confirm_faults(verify_once)
        if previous is not None:
            compare_chains(previous, log.records, log.starts, report)
    if report.clean and checkpoints:
        _write_checkpoint(path, encode_checkpoint(checkpoints[-1], master))
    elif report.clean:
        out.note("the log grew while it was read, so no checkpoint was written; try again")
    return report, log


def _confirm_faults(
    verify_once: Callable[[], tuple[VerifyReport, Log[StoredRecords]]],
) -> tuple[VerifyReport, Log[StoredRecords]]:
    """Verify repeatedly, until the log is clean or `READS_MAX` reads are done; keep the faults of the last two reads.

    The ends of many partitions are not read at one moment: under load a decision may have been read, but not the grant
    that was committed with it. Such a fault disappears at the next read; a real one does not. A real one that only the
    last read shows is newer than the start of this run, and the next run reports it.
    """
    previous = VerifyReport()
    report, log = verify_once()
    for _ in range(READS_MAX - 1):
        if report.clean:
            break
        time.sleep(RETRY_SEC)
        previous, (report, log) = report, verify_once()
    repeated = [fault for fault in report.faults if fault in previous.faults]
    unlisted_count = report.faults_count - len(report.faults)
    return msgspec.structs.replace(report, faults=repeated, faults_count=len(repeated) + unlisted_count), log


def _read_since(settings: Settings, since: Checkpoint | None) -> Log[StoredRecords]:
    """Read the records that a growing log holds after a checkpoint.

    End offsets are fetched for what steps write first, then their journals, then their inputs. So nothing is read that
    the journal does not mention yet. The control topics are short, and always read whole.
    """
    topics = list_log_topics(settings)
    partition_ids = [(topic, partition) for topic, count in topics.items() for partition in range(count)]
    journals = {processor.journal_topic for processor in PROCESSORS}
    output_partitions = {
        partition_id
        for partition_id in partition_ids
        if partition_id[0].startswith(WRITTEN_BY_STEPS) and partition_id[0] not in journals
    }
    journal_partitions = {partition_id for partition_id in partition_ids if partition_id[0] in journals}
    start_offsets: dict[PartitionId, int] = {}
    end_offsets: dict[PartitionId, int] = {}
    for group in (output_partitions, journal_partitions, set(partition_ids) - output_partitions - journal_partitions):
        lows, highs = fetch_offset_ranges(settings, group, committed=True)
        start_offsets |= lows
        end_offsets |= highs
    begin = (
        {}
        if since is None
        else {
            partition_id: end
            for partition_id, end in since.ends.items()
            if partition_id[0] not in (COMMANDS, SNAPSHOTS)
        }
    )
    reached, records = read_with_archive(settings, begin, start_offsets, end_offsets)
    return Log(settings.tenant, topics[REFERENCE_TOPIC], reached, end_offsets, StoredRecords(records))


def _read_checkpoint(settings: Settings, path: Path, master: bytes) -> Checkpoint | None:
    try:
        checkpoint = decode_checkpoint(path.read_bytes(), master)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise BadInput(f"checkpoint `{path}` cannot be read ({error.strerror}); give another file") from None
    if checkpoint.tenant != settings.tenant:
        raise BadInput(f"checkpoint `{path}` belongs to tenant `{checkpoint.tenant}`; give another file")
    return checkpoint


def _write_checkpoint(path: Path, content: bytes) -> None:
    try:
        keys.write_private(path, content, replace=True)
    except OSError as error:
        raise BadInput(f"checkpoint `{path}` cannot be written ({error.strerror}); give another file") from None


def verify_audit_store(
    auditor: Auditor,
    codec: Codec,
    log: Log[Any],
    ends_now: Callable[[], PartitionOffsets],
    report: VerifyReport,
    retention_days: int = 0,
) -> RowReport:
    """Compare every row in ClickHouse with the log; faults go into ``report``.

    ``ends_now`` returns the ends of the log after the rows were read. Raises Unavailable without an answer.
    ``retention_days`` is the verifier's own setting: whoever can delete rows can also change what the tables say.
    """
    verifier = RowVerifier(codec, log.records, (log.starts, log.ends), _fetch_projected_offsets(auditor), report)
    count_sql = " UNION ALL ".join([f"SELECT '{name}', count() FROM {name}" for name in verifier.tables])  # noqa: S608  # our own names
    non_empty = {name for name, count in auditor.query(count_sql, raw=True).rows if int(count)}
    for table in [name for name in verifier.tables if name in non_empty]:
        for rows in _read_pages(auditor, table):
            verifier.compare_rows(table, rows)
    retained_from_ms = int(time.time() - retention_days * 86_400) * 1000 if retention_days else 0
    return verifier.finish(ends_now(), retained_from_ms)


def _fetch_projected_offsets(auditor: Auditor) -> dict[tuple[str, int], int]:
    try:
        coverage = auditor.coverage(CATCH_UP_SEC)
    except Unavailable:
        coverage = auditor.coverage()
    return {(row["topic"], row["partition"]): row["projected_to"] for row in coverage.dicts()}


def _read_pages(auditor: Auditor, table: str) -> Iterator[list[list[Any]]]:
    """All rows of a table in the order of the log, fewer at a time if they are too large for one answer."""
    columns = list_columns(table)
    topics, partitions, offsets = columns[:3]
    order_by = f"{topics}, {partitions}, {offsets}"
    select_list = ", ".join(
        [
            f"toUnixTimestamp64Milli({columns[3]}) AS appended_ms" if index == 3 else f"`{name}`"
            for index, name in enumerate(columns)
        ]
    )
    where, size = "", PAGE_ROWS
    while True:
        sql = f"SELECT {select_list} FROM {table} {where}ORDER BY {order_by} LIMIT {size} WITH TIES"  # noqa: S608  # our own names, and a quoted topic
        try:
            rows = auditor.query(sql, raw=True).rows
        except BadInput:
            if size == 1:
                raise
            size = max(1, size // 8)
            continue
        if rows:
            yield rows
        if len(rows) < size:
            return
        topic, partition, offset = max((str(row[0]), int(row[1]), int(row[2])) for row in rows)
        # Written out, because ClickHouse uses its index for this, but not for a comparison of tuples.
        later_in_topic = f"{partitions} > {partition} OR ({partitions} = {partition} AND {offsets} > {offset})"
        where = f"WHERE {topics} >= {_quote_sql(topic)} AND ({topics} > {_quote_sql(topic)} OR {later_in_topic}) "


def _quote_sql(text: str) -> str:
    return "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"


def open_keyring(settings: Settings, out: Reporter) -> Keyring:
    """Return a keyring for the key service. Without the auditor's key, sealed payloads are counted as skipped."""
    from sluicegate.schemas.sealing import NoKeyring
    from sluicegate.streams.keys.seeds import create_auditor_keyring

    try:
        return create_auditor_keyring(settings)
    except BadInput as error:
        out.note(f"sealed payloads are skipped: {error}")
        return NoKeyring()
