"""Reads a log that is still growing and verifies it, as a whole or from a checkpoint on, and ClickHouse against it."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.admin.reporter import Reporter
from sluicegate.clients.auditor import Auditor
from sluicegate.processors.verify.checkpoint import Checkpoint, compare_chains, opened, sealed
from sluicegate.processors.verify.report import Report
from sluicegate.processors.verify.rows import RoomReport, RoomVerifier, Spans, columns_of
from sluicegate.processors.verify.verifier import PROCESSORS, WRITTEN_BY_STEPS, Verifier
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.seeds import SeedKeyring, auditor_keyring
from sluicegate.streams.keys.store import KeyStore
from sluicegate.streams.log.reading import KEYED, Log, Place, log_topics, read_into, read_joined, spans
from sluicegate.streams.log.scratch import StoredRecords
from sluicegate.streams.settings import Settings

if TYPE_CHECKING:
    from sluicegate.schemas.sealing import Keyring


CONFIRMED_BY: Final = 3
"""How many times a growing log is read before a fault is believed."""
AGAIN_SEC: Final = 0.5
PAGE_ROWS: Final = 2_000
CATCH_UP_SEC: Final = 10.0
"""How long to wait for the projector; what it has not written by then is counted, not a fault."""


def verifier_of(
    found: Settings, tenant: str, partitions: int, starts: dict[Place, int], key_store: Path | None = None
) -> Verifier:
    """A verifier with the keys of the run folder, for one run. Raises BadInput where they are missing.

    ``key_store`` is a copy of the key store, to use instead of the key service.
    """
    operators = keys.trusted_operators(found)
    if not operators:
        raise BadInput(
            f"`{keys.keys_dir(found)}` trusts no operator; copy `operators.json` and `agents.master` of the gate there"
        )
    return Verifier(
        Codec(registry_for(found.registry_url)),
        tenant,
        partitions,
        keys.load_master(found),
        operators,
        starts,
        keys.trusted_monitors(found),
        keys.trusted_services(found),
        auditor_keyring(found) if key_store is None else SeedKeyring(KeyStore(key_store).seed, tenant),
        audit_master=keys.load_audit_master(found) if keys.has_audit_master(found) else None,
    )


def timed(run: Callable[[], Report]) -> Report:
    """The report of a run, and how long it took."""
    began = time.perf_counter()
    report = run()
    report.elapsed_sec = time.perf_counter() - began
    return report


def verify_whole(found: Settings, out: Reporter) -> tuple[Report, Log[StoredRecords]]:
    """Verify the whole log on the broker; also returns what was read."""

    def look() -> tuple[Report, Log[StoredRecords]]:
        with out.working("reading the log"):
            log = read_into(StoredRecords, found)
        with out.working("recomputing"):
            return timed(lambda: verifier_of(found, log.tenant, log.partitions, log.starts).run(log.records)), log

    return _confirmed(look)


def verify_since(found: Settings, path: Path, whole: bool, out: Reporter) -> tuple[Report, Log[StoredRecords] | None]:
    """Verify what is new since the checkpoint in a file, and write the next checkpoint when all is clean.

    Without a file, with ``whole``, and when anything new does not match, the whole log is verified and also returned:
    its running hashes show what was changed before the checkpoint. Raises BadInput for an unusable checkpoint.
    """
    master = keys.load_master(found)
    before = _read(found, path, master)
    made: list[Checkpoint] = []

    def look(since: Checkpoint | None = None) -> tuple[Report, Log[StoredRecords]]:
        with out.working("reading the log"):
            log = _grown(found, since)
        with out.working("recomputing"):
            verifier = verifier_of(found, log.tenant, log.partitions, log.starts)
            report = timed(lambda: verifier.run(log.records, log.ends, since))
        if report.clean:
            made.append(verifier.checkpoint())
        return report, log

    log: Log[StoredRecords] | None = None
    report = look(before)[0] if before is not None and not whole else None
    if report is None or not report.clean:
        if report is not None:
            out.note("what is new does not match the checkpoint; reading the whole log")
        report, log = _confirmed(look)
        if before is not None:
            compare_chains(before, log.records, log.starts, report)
    if report.clean and made:
        _write(path, sealed(made[-1], master))
    elif report.clean:
        out.note("the log grew while it was read, so no checkpoint was written; try again")
    return report, log


def _confirmed(look: Callable[[], tuple[Report, Log[StoredRecords]]]) -> tuple[Report, Log[StoredRecords]]:
    """Look until nothing is wrong, or until every look has found the same faults.

    The ends of many partitions are not read at one moment: under load a decision may have been read, but not the grant
    that was committed with it. Such a fault disappears at the next look; a real one does not.
    """
    report, log = look()
    for _ in range(CONFIRMED_BY - 1):
        if report.clean:
            break
        time.sleep(AGAIN_SEC)
        again, log = look()
        kept = [fault for fault in again.faults if fault in report.faults]
        report = msgspec.structs.replace(again, faults=kept, faults_count=len(kept))
    return report, log


def _grown(found: Settings, since: Checkpoint | None) -> Log[StoredRecords]:
    """What a growing log holds after a checkpoint.

    The ends are taken of what steps write first, then of their journals, then of their inputs. So nothing is read that
    the journal does not mention yet. The control topics are short, and always read whole.
    """
    topics = log_topics(found)
    places = [(topic, partition) for topic, count in topics.items() for partition in range(count)]
    journals = {processor.journal_topic for processor in PROCESSORS}
    written = {place for place in places if place[0].startswith(WRITTEN_BY_STEPS) and place[0] not in journals}
    told = {place for place in places if place[0] in journals}
    starts: dict[Place, int] = {}
    ends: dict[Place, int] = {}
    for group in (written, told, set(places) - written - told):
        lows, highs = spans(found, group, committed=True)
        starts |= lows
        ends |= highs
    begin = {} if since is None else {at: end for at, end in since.ends.items() if at[0] not in (COMMANDS, SNAPSHOTS)}
    reached, records = read_joined(found, begin, starts, ends)
    return Log(found.tenant, topics[KEYED], reached, ends, StoredRecords(records))


def _read(found: Settings, path: Path, master: bytes) -> Checkpoint | None:
    try:
        checkpoint = opened(path.read_bytes(), master)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise BadInput(f"checkpoint `{path}` cannot be read ({error.strerror}); give another file") from None
    if checkpoint.tenant != found.tenant:
        raise BadInput(f"checkpoint `{path}` belongs to tenant `{checkpoint.tenant}`; give another file")
    return checkpoint


def _write(path: Path, content: bytes) -> None:
    try:
        keys.write_private(path, content, replace=True)
    except OSError as error:
        raise BadInput(f"checkpoint `{path}` cannot be written ({error.strerror}); give another file") from None


def verify_room(
    auditor: Auditor,
    codec: Codec,
    log: Log[Any],
    ends_now: Callable[[], Spans],
    report: Report,
    retention_days: int = 0,
) -> RoomReport:
    """Compare every row in ClickHouse with the log; faults go into ``report``.

    ``ends_now`` returns the ends of the log after the rows were read. Raises Unavailable without an answer.
    ``retention_days`` is the verifier's own setting: whoever can delete rows can also change what the tables say.
    """
    verifier = RoomVerifier(codec, log.records, (log.starts, log.ends), _covered(auditor), report)
    counts = " UNION ALL ".join([f"SELECT '{name}', count() FROM {name}" for name in verifier.tables])  # noqa: S608  # our own names
    filled = {name for name, count in auditor.query(counts).rows if int(count)}
    for table in [name for name in verifier.tables if name in filled]:
        for rows in _pages(auditor, table):
            verifier.take(table, rows)
    kept_from_ms = int(time.time() - retention_days * 86_400) * 1000 if retention_days else 0
    return verifier.finish(ends_now(), kept_from_ms)


def _covered(auditor: Auditor) -> dict[tuple[str, int], int]:
    try:
        found = auditor.coverage(CATCH_UP_SEC)
    except Unavailable:
        found = auditor.coverage()
    return {(row["topic"], row["partition"]): row["projected_to"] for row in found.dicts()}


def _pages(auditor: Auditor, table: str) -> Iterator[list[list[Any]]]:
    """All rows of a table in the order of the log, fewer at a time if they are too large for one answer."""
    columns = columns_of(table)
    topics, partitions, offsets = columns[:3]
    place = f"{topics}, {partitions}, {offsets}"
    wanted = ", ".join(
        [
            f"toUnixTimestamp64Milli({columns[3]}) AS appended_ms" if at == 3 else f"`{name}`"
            for at, name in enumerate(columns)
        ]
    )
    after, size = "", PAGE_ROWS
    while True:
        sql = f"SELECT {wanted} FROM {table} {after}ORDER BY {place} LIMIT {size} WITH TIES"  # noqa: S608  # our own names, and a quoted place
        try:
            rows = auditor.query(sql).rows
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
        further = f"{partitions} > {partition} OR ({partitions} = {partition} AND {offsets} > {offset})"
        after = f"WHERE {topics} >= {_quoted(topic)} AND ({topics} > {_quoted(topic)} OR {further}) "


def _quoted(text: str) -> str:
    return "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"


def open_keyring(found: Settings, out: Reporter) -> Keyring:
    """Keys from the key service; without the auditor's key, sealed payloads are counted as skipped."""
    from sluicegate.schemas.sealing import NoKeyring
    from sluicegate.streams.keys.seeds import auditor_keyring

    try:
        return auditor_keyring(found)
    except BadInput as error:
        out.note(f"sealed payloads are skipped: {error}")
        return NoKeyring()
