"""Read the live log for `sluicegate verify`, and pass it to the verifier in `processors/verify`.

    verify_whole          verifies every record
    verify_since          verifies only the records after an earlier run's checkpoint file, and updates the file
    verify_audit_store    compares the rows in ClickHouse with the log

The log keeps growing while it is read, so one read can show a mismatch ("fault") that does not exist. The log is then
read again, and `_confirm_faults` keeps only the mismatches that repeat.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.admin.reporter import Reporter
from sluicegate.clients.auditor import Auditor
from sluicegate.processors.verify.checkpoint import Checkpoint, decode_checkpoint, encode_checkpoint
from sluicegate.processors.verify.job_rows import verify_job_table
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.rows import PartitionOffsets, RowReport, RowVerifier, list_columns
from sluicegate.processors.verify.tree import check_expiry, compare_unsigned, find_listed_keys
from sluicegate.processors.verify.verifier import PROCESSORS, READ_WHOLE, WRITTEN_BY_STEPS, Verifier
from sluicegate.schemas.codec import Codec, Registry
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import TREE
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.identity import LOG_KEY_ID, Ed25519Verifier, parse_public_key
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.streams.keys.seeds import SeedKeyring, create_auditor_keyring
from sluicegate.streams.keys.store import KeyStore
from sluicegate.streams.log.notes import NoteKey, list_log_keys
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
from sluicegate.streams.losses.check import find_ahead
from sluicegate.streams.losses.copies import find_copies
from sluicegate.streams.settings import Settings
from sluicegate.text.progress import Progress
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.schemas.sealing import Keyring


READS_MAX: Final = 3
"""How many times a growing log is read while it shows faults."""
RETRY_SEC: Final = 0.5
PAGE_ROWS: Final = 2_000
CATCH_UP_SEC: Final = 10.0
"""How long to wait for the projector; what it has not written by then is counted, not a fault."""


class Trust(msgspec.Struct, frozen=True):
    """The inputs that a verification trusts in addition to the log.

    ``log_keys`` are public keys of the log. If they are given, no file of the run folder and no secret is used.
    ``earlier`` are signed checkpoints that were kept elsewhere. ``key_store`` is a copy of the key store, to use
    instead of the key service.
    """

    log_keys: Sequence[NoteKey] = ()
    earlier: Sequence[str] = ()
    key_store: Path | None = None


DEFAULT_TRUST: Final = Trust()


def build_verifier(
    settings: Settings, log: Log[StoredRecords], trust: Trust = DEFAULT_TRUST, registry: Registry | None = None
) -> Verifier:
    """A verifier for one run over a log, with the secrets that this host has. Raises BadInput without public keys."""
    if not trust.log_keys and log.tenant != settings.tenant:
        raise BadInput(
            f"this log is of tenant `{escape_line(log.tenant)}`, and the keys here are of `{settings.tenant}`; "
            "give its public key with --key"
        )
    codec = Codec(registry or get_registry(settings.registry_url))
    public = _read_listed_keys(codec, log, trust.log_keys) if trust.log_keys else keys.load_public_keys(settings)

    def select(*kinds: str) -> dict[str, Ed25519Verifier]:
        return {key_id: key for key_id, key in public.items() if key_id.partition("/")[0] in kinds}

    def has(name: str) -> bool:
        # An operator who tries an auditor's file beside the run folder must see what the auditor will.
        return not trust.log_keys and not settings.is_auditor and keys.has_secret(settings, name)

    keyring: Keyring | None = None
    if trust.key_store is not None:
        keyring = SeedKeyring(KeyStore(trust.key_store).seed, log.tenant)
    elif has(f"{AUDITOR_LOGIN}.{AUDITOR_LOGIN}.key"):
        keyring = create_auditor_keyring(settings)
    return Verifier(
        codec,
        log.tenant,
        log.partitions,
        keys.load_master(settings) if has(keys.MASTER) else None,
        select("operator", keys.OVERSIGHT),
        log.starts,
        select("monitor"),
        select("pool", *keys.SIGNING_SERVICES),
        keyring,
        audit_master=keys.load_audit_master(settings) if has(keys.AUDIT_MASTER) else None,
        former_masters=keys.load_former_masters(settings, keys.MASTER) if has(keys.MASTER) else (),
        log_keys=list_log_keys(log.tenant, public),
        earlier=trust.earlier,
    )


def _read_listed_keys(codec: Codec, log: Log[StoredRecords], log_keys: Sequence[NoteKey]) -> dict[str, Ed25519Verifier]:
    """Return the public keys that the log lists in a record signed with one of ``log_keys``. Raises BadInput."""
    own_keys = [key for key in log_keys if key.tenant == log.tenant]
    key, listed = find_listed_keys(codec, log.records.iter_records(TREE), own_keys) or (None, None)
    public = {} if listed is None else {key_id: parse_public_key(text) for key_id, text in listed.keys.items()}
    if LOG_KEY_ID not in public or list_log_keys(log.tenant, public)[-1] != key:
        raise BadInput(
            "nothing in this log is signed with that key: it is another log, a copy from before the keys were renewed, "
            "or its Merkle tree was removed or rebuilt"
        )
    return public


def verify_with_clock(run: Callable[[], VerifyReport]) -> VerifyReport:
    """Call ``run``, and add to its report what needs a clock: how long it took, and records that expired too soon."""
    began = time.perf_counter()
    report = run()
    check_expiry(report, now_ms())
    report.elapsed_sec = time.perf_counter() - began
    return report


def verify_whole(
    settings: Settings, out: Reporter, trust: Trust = DEFAULT_TRUST
) -> tuple[VerifyReport, Log[StoredRecords]]:
    """Verify the whole log on the broker; also returns what was read."""

    def verify_once() -> tuple[VerifyReport, Log[StoredRecords]]:
        with out.track("reading the log") as progress:
            log = read_into(StoredRecords, settings, progress)
            report = verify_with_clock(lambda: build_verifier(settings, log, trust).run(log.records, progress=progress))
        return report, log

    return _confirm_faults(verify_once)


def verify_since(
    settings: Settings, path: Path, whole: bool, out: Reporter, trust: Trust = DEFAULT_TRUST
) -> tuple[VerifyReport, Log[StoredRecords] | None]:
    """Verify the records after the checkpoint in a file, and write the next checkpoint if everything matches.

    The whole log is verified and returned instead if the file does not exist, with ``whole``, with earlier checkpoints
    in ``trust``, or if a new record does not match. The signed checkpoint in the file then reveals changes to older
    records. A mismatch among the new records is not reported by itself, because after an erasure a replay may need
    records from before the checkpoint. Raises BadInput for an unusable checkpoint file.
    """
    secret = _load_own_secret(settings)
    previous = _read_checkpoint(settings, path, secret)
    signed = [previous.tree.state.checkpoint] if previous is not None and previous.tree.state.checkpoint else []
    checkpoints: list[Checkpoint] = []

    def verify_once(since: Checkpoint | None = None) -> tuple[VerifyReport, Log[StoredRecords]]:
        with out.track("reading the log") as progress:
            log = _read_since(settings, since, progress)
            earlier = () if since is not None else [*trust.earlier, *signed]
            verifier = build_verifier(settings, log, msgspec.structs.replace(trust, earlier=earlier))
            report = verify_with_clock(lambda: verifier.run(log.records, log.ends, since, progress))
        for place, end in previous.ends.items() if previous is not None else ():
            if log.ends.get(place, end) < end:
                message = f"an earlier run read {end} offsets of partition {place[1]}, which now has {log.ends[place]}"
                report.add_fault("shortened", (*place, -1), message)
        if report.clean:
            checkpoints.append(verifier.checkpoint())
        return report, log

    log: Log[StoredRecords] | None = None
    can_resume = previous is not None and not whole and not trust.earlier
    report = verify_once(previous)[0] if can_resume else None
    if report is None or not report.clean:
        if report is not None:
            out.note("the new records do not match the checkpoint; reading the whole log")
        report, log = _confirm_faults(verify_once)
        if previous is not None:
            compare_unsigned(previous.tree, log.records, log.starts, report)
    if report.clean and checkpoints:
        _write_checkpoint(path, encode_checkpoint(checkpoints[-1], secret))
    elif report.clean:
        out.note("the log grew while it was read, so no checkpoint was written; try again")
    return report, log


def compare_with_copies(settings: Settings, report: VerifyReport) -> None:
    """Add a fault for each checkpoint or index in the run folder that shows a loss which the log does not record."""
    copies = [copy for copy in find_copies(settings) if copy.written_ms > report.lost_at_ms]
    for finding in find_ahead(settings, AUDITOR_LOGIN, copies):
        report.add_fault("shortened", (TREE, 0, -1), f"the log has lost records: {finding.text}")


def _load_own_secret(settings: Settings) -> bytes:
    """Return the secret that authenticates this host's checkpoint files. The first master key survives a renewal."""
    if settings.enrolment is not None:
        return settings.enrolment.password.encode()
    return [*keys.load_former_masters(settings, keys.MASTER), keys.load_master(settings)][0]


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
        previous = report
        report, log = verify_once()
    repeated = [fault for fault in report.faults if fault in previous.faults]
    unlisted_count = report.faults_count - len(report.faults)
    return msgspec.structs.replace(report, faults=repeated, faults_count=len(repeated) + unlisted_count), log


def _read_since(settings: Settings, since: Checkpoint | None, progress: Progress) -> Log[StoredRecords]:
    """Read the records that a growing log holds after a checkpoint.

    The end offsets are fetched in this order: the tree, the steps' outputs, their journals, and their inputs. That way
    no output is read without its journal entry, and no leaf of the tree without its record.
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
    inputs = set(partition_ids) - output_partitions - journal_partitions - {(TREE, 0)}
    for group in ({(TREE, 0)}, output_partitions, journal_partitions, inputs):
        lows, highs = fetch_offset_ranges(settings, group, committed=True)
        start_offsets |= lows
        end_offsets |= highs
    begin: dict[PartitionId, int] = {}
    if since is not None:
        begin = {partition_id: end for partition_id, end in since.ends.items() if partition_id[0] not in READ_WHOLE}
    reached, records = read_with_archive(settings, begin, start_offsets, end_offsets, progress)
    return Log(settings.tenant, topics[REFERENCE_TOPIC], reached, end_offsets, StoredRecords(records))


def _read_checkpoint(settings: Settings, path: Path, secret: bytes) -> Checkpoint | None:
    try:
        checkpoint = decode_checkpoint(path.read_bytes(), secret)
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
    progress: Progress | None = None,
) -> RowReport:
    """Compare every row in ClickHouse with the log; faults go into ``report``.

    ``ends_now`` returns the ends of the log after the rows were read. Raises Unavailable without an answer.
    ``retention_days`` must not come from ClickHouse, because whoever can delete rows can also change a table's TTL.
    """
    covered, faults_before = _fetch_projected_offsets(auditor), report.faults_count
    verifier = RowVerifier(codec, log.records, (log.starts, log.ends), covered, report, progress)
    count_sql = " UNION ALL ".join([f"SELECT '{name}', count() FROM {name}" for name in verifier.tables])  # noqa: S608  # our own names
    row_counts = {name: int(count) for name, count in auditor.query(count_sql, raw=True).rows}
    progress = progress or Progress()
    progress.begin("comparing ClickHouse", sum(row_counts.values()))
    for table in [name for name in verifier.tables if row_counts.get(name)]:
        for rows in _read_pages(auditor, table):
            verifier.compare_rows(table, rows)
            progress.advance(len(rows))
    retained_from_ms = int(time.time() - retention_days * 86_400) * 1000 if retention_days else 0
    counts = verifier.finish(ends_now(), retained_from_ms)
    if report.faults_count == faults_before:  # the jobs are compared with the tables of events, so those must be right
        verify_job_table(lambda sql: auditor.query(sql, raw=True).rows, covered, retained_from_ms, report)
    return counts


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
