"""The key store: a small database outside Kafka. Erasing a key makes everything that it encrypted unreadable.

The log keeps its records, so this is how a job's payload is erased:

    store = KeyStore(path, make=True)
    key_id = job_key("default", "helper", now_ms, "refund-17").text
    store.leaf(key_id, create=True)   # the job's key, 32 bytes
    store.erase_job("default", "helper", "refund-17", reason="the customer asked", by="ken")
    store.leaf(key_id)                # raises KeyErased; the agent's other jobs keep their keys

The code uses these terms (see also `schemas/key_ids.py` and `schemas/key_tree.py`):

- A *unit* is all keys of one tenant, agent and month.
- A unit has one tree of keys for each *class*: `job`, and `quarantine` for held outputs.
- A *seed* is a node of a tree. All keys below the node are derived from it. A new tree stores only its root seed.
- A *leaf* is the key of one job. The job's *digits*, ten hex digits of the hash of its id, are the path to the leaf.
- To *puncture* a tree is to replace a seed with seeds that give every key except the erased one.

The store is the SQLite file ``keystore.db`` (mode 0600) in the run folder, or a schema in PostgreSQL (`database.py`).
Several processes may share it. No seed is cached, so each process sees the changes of the others at its next call.

The store also remembers how far it agrees with the topic `key.events`, and which of its rows are not in that topic yet.
`processors/keys/ledger.py` uses this to keep both in agreement without ever reading either of them in full.
"""

from __future__ import annotations

import contextlib
import datetime
import secrets
import threading
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from sluicegate.schemas.errors import BadInput, InvariantBroken, NoSuchKey, Unavailable
from sluicegate.schemas.events import KeysErased, KeysMade
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.key_ids import CLASSES, QUARANTINE, KeyId, job_digits, parse_key_id, validate_month
from sluicegate.schemas.key_tree import ROOT, SEED_BYTES, prefixes, puncture
from sluicegate.schemas.sealing import LeafKeyring
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys.database import Connection, Database
from sluicegate.streams.keys.file import KeyFile
from sluicegate.streams.keys.kms import open_kms
from sluicegate.streams.keys.request import ErasedUnit, Seed, StoreStatus, derive_key
from sluicegate.streams.keys.wrapping import DataKey, SeedLocation, SeedWrapper

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

FILE: Final = "keystore.db"
PUNCTURES_MAX: Final = 2_000
"""Maximum number of single jobs erased in one unit; each leaves up to 150 seeds, so this is about 15 MB."""
UNITS_MAX: Final = 1_000
"""Maximum number of units in one erasure."""
ROWS_PER_PAGE: Final = 500
"""How many rows are handled at a time by work that may concern very many."""
MISSING_LISTED_MAX: Final = 100
"""How many missing units a status names."""
REASON_CHARS_MAX: Final = 1_000
BUSY_SEC_MAX: Final = 10.0
"""How long a thread waits while other threads use the connection."""

KeyEvent = KeysMade | KeysErased
UnitState = Literal["new", "logged", "missing", "erased"]
"""What the log says about a unit: nothing yet, that it is this one, that it is one the store lacks, or erased."""

# The eleven prefixes are those on the path to one leaf: the root, and one for each of the ten digits.
_NODE: Final = "SELECT prefix, seed FROM seeds WHERE unit = ? AND class = ? AND prefix IN (?,?,?,?,?,?,?,?,?,?,?)"
_LOOK_UP: Final = """SELECT (SELECT next_offset FROM log_position WHERE tenant = ?), units.id, state, prefix, seed, kms,
encrypted FROM units LEFT JOIN seeds ON unit = units.id AND class = ? AND prefix IN (?,?,?,?,?,?,?,?,?,?,?)
LEFT JOIN data_key ON data_key.id = 1 WHERE tenant = ? AND agent = ? AND month = ?"""
"""Everything that a request for a key needs. It is one statement, so that all its parts are from the same moment."""
_PROGRESS: Final = """SELECT next_offset, proof, erased_offset,
(SELECT count(*) FROM units WHERE tenant = ? AND state = 'missing'),
EXISTS(SELECT 1 FROM units WHERE tenant = ? AND state = 'new' AND month <= ?)
OR EXISTS(SELECT 1 FROM erased WHERE is_logged = 0 AND (SELECT tenant FROM units WHERE id = unit) = ?)
FROM (SELECT 1) AS one LEFT JOIN log_position ON tenant = ?"""
_UNITS: Final = "SELECT id, agent, month, created_at_ms, state FROM units WHERE tenant = ?"
_UNLOGGED_ERASURES: Final = """SELECT agent, month, class, job, reason, by_whom, at_ms FROM erased CROSS JOIN units
WHERE is_logged = 0 AND id = unit AND tenant = ? ORDER BY at_ms LIMIT ?"""
"""`CROSS JOIN` makes SQLite begin with the few erasures that are not logged, instead of with all units."""
_FIRST_ERASURE: Final = """SELECT at_ms, by_whom, reason, job FROM erased WHERE unit = ? AND (job IS NULL OR job = ?)
AND (class IS NULL OR class = ?) ORDER BY at_ms LIMIT 1"""
_SAME_ERASURE: Final = "unit = ? AND coalesce(class, '') = ? AND coalesce(job, '') = ?"
_SAVE_POSITION: Final = """INSERT INTO log_position(tenant, next_offset, proof, erased_offset) VALUES(?,?,?,?)
ON CONFLICT(tenant) DO UPDATE SET next_offset = excluded.next_offset, proof = excluded.proof,
erased_offset = excluded.erased_offset"""
_AFTER_WORKFLOWS: Final = WORKFLOW[:-1] + chr(ord(WORKFLOW[-1]) + 1)
"""The first text that sorts after the agent ids of all workflows."""


class KeysMissing(Unavailable):
    """The log names keys that the store lacks. They come back only with a newer backup."""


class Unit(NamedTuple):
    """A row of the table `units`. A unit that only the log has named has no seeds, and 0 as its time."""

    id: int
    agent_id: str
    month: str
    created_at_ms: int
    state: UnitState


class Lookup(NamedTuple):
    """What the store has for a key. ``seed`` is None if the unit is missing. The other fields are as in `Progress`."""

    state: UnitState
    seed: Seed | None
    connection_number: int
    next_offset: int


class Progress(NamedTuple):
    """How far the store agrees with `key.events`.

    Attributes:
        connection_number: Grows whenever this process has connected again, perhaps to a restored database.
        next_offset: All events before this offset are applied.
        proof: The proof of the last applied event, which shows whether the log is still the same log.
        erased_offset: The offset after the last applied erasure.
        missing_units: How many units the log names but the store lacks.
        has_unlogged: Whether the store has units or erasures that belong in the log, but are not there yet.
    """

    connection_number: int
    next_offset: int
    proof: str
    erased_offset: int
    missing_units: int
    has_unlogged: bool


def get_key_store_path(settings: Settings) -> Path:
    """Path of the key store in this run folder."""
    return Path(settings.run_dir) / FILE


class KeyStore:
    """The key store in a file or in another database; opened at the first call. Safe to share between threads.

    Raises BadInput if the file is missing (unless ``make``) or if other users can read it. Raises Unavailable if the
    database cannot be reached, if another process locks it for about 10 s, or if it is damaged.
    """

    def __init__(self, place: Path | Database, *, make: bool = False) -> None:
        self._database: Database = KeyFile(place, make=make) if isinstance(place, Path) else place
        self._lock = threading.Lock()
        self._wrapping = SeedWrapper()
        self._last_connection: Connection | None = None
        self._connection_number = 0

    def close(self) -> None:
        """Close the connection; the next call opens it again."""
        with self._lock:
            self._database.close()

    def check(self) -> None:
        """Check that the store can be used. Raises the same errors as any other call."""
        with self._open():
            pass

    def copy(self) -> bytes:
        """The whole store as an SQLite file, as it is between two transactions."""
        return self._database.copy()

    # --- keys

    def leaf(self, key_id: str, create: bool = False) -> bytes:
        """Return the key with this id, 32 bytes. With ``create``, a missing unit is created.

        Raises KeyErased, which says when, by whom and why the key was erased. Raises NoSuchKey for a missing unit.
        """
        return derive_key(parse_key_id(key_id), self.seed, create)

    def seed(self, key_id: KeyId, create: bool = False) -> Seed:
        """The node of the key tree above a key. Raises NoSuchKey for an unknown unit, unless ``create`` makes it."""
        found = self.look_up(key_id)
        if found is None and create:
            self.make_units(key_id.tenant, [(key_id.agent_id, key_id.month)])
            found = self.look_up(key_id)
        if found is None:
            raise make_missing_key_error(key_id)
        if found.seed is None:
            raise KeysMissing(describe_missing(key_id.agent_id, key_id.month))
        return found.seed

    def look_up(self, key_id: KeyId) -> Lookup | None:
        """Return what the store has for a key, or None if it does not know the key's unit."""
        tenant, key_class = key_id.tenant, key_id.key_class
        with self._open() as connection:
            path = prefixes(key_id.job)
            rows = connection.query(_LOOK_UP, tenant, key_class, *path, tenant, key_id.agent_id, key_id.month)
            if not rows:
                return None
            next_offset, unit_id, state, prefix, stored, kms, encrypted = rows[0]
            if state == "missing":
                seed = None
            elif stored is None:
                seed = self._read_erased_seed(connection, unit_id, key_id)
            else:
                data_key = None if kms is None else DataKey(kms, encrypted)
                seed = Seed(prefix, self._wrapping.unwrap(data_key, (unit_id, key_class, prefix), stored))
            return Lookup(state, seed, self._connection_number, next_offset or 0)

    def make_units(self, tenant: str, units: Sequence[tuple[str, str]]) -> None:
        """Make the keys for each pair of an agent and a month, unless the store already knows that unit."""
        for start in range(0, len(units), ROWS_PER_PAGE):
            with self._write() as connection:
                seeds: dict[SeedLocation, bytes] = {}
                for agent_id, month in units[start : start + ROWS_PER_PAGE]:
                    if _find_unit(connection, tenant, agent_id, month) is None:  # else another process was faster
                        unit = _add_unit(connection, tenant, agent_id, month, wall_clock.now_ms(), "new")
                        seeds |= {(unit.id, key_class, ROOT): secrets.token_bytes(SEED_BYTES) for key_class in CLASSES}
                connection.insert("seeds", self._wrapping.build_rows(_read_data_key(connection), seeds))

    def wrap(self, kms: str) -> None:
        """Encrypt the seeds under the newest version of the KMS key ``kms``, unless they already are, and unlock them.

        If ``kms`` is empty, the KMS key that the store already uses is meant, if the store has one.

        Raises Unavailable if the KMS does not answer or refuses; then nothing has changed.
        """
        with self._open() as connection:
            old_key = _read_data_key(connection)
            if old_key is not None:
                self._wrapping.unlock(old_key)
                kms = kms or old_key.kms
                if kms == old_key.kms and open_kms(kms).is_current(old_key.encrypted):
                    return
        if not kms:
            return
        # The data key is replaced too. Otherwise the new KMS key would still open the seeds in older backups.
        new_wrapping = SeedWrapper()
        new_key = new_wrapping.generate_data_key(kms)
        with self._write(encrypts=True) as connection:
            if _read_data_key(connection) != old_key:
                raise Unavailable("another key service has just encrypted the key store; try again")
            for unit_ids in _page_unit_ids(connection):
                rows = connection.query(
                    "SELECT unit, class, prefix, seed FROM seeds WHERE unit BETWEEN ? AND ?", *unit_ids
                )
                connection.query("DELETE FROM seeds WHERE unit BETWEEN ? AND ?", *unit_ids)
                # One unit can have very many seeds, and PostgreSQL ends a transaction that is silent for too long.
                for start in range(0, len(rows), ROWS_PER_PAGE):
                    page = rows[start : start + ROWS_PER_PAGE]
                    stored = {(unit_id, key_class, prefix): seed for unit_id, key_class, prefix, seed in page}
                    seeds = {place: self._wrapping.unwrap(old_key, place, seed) for place, seed in stored.items()}
                    connection.insert("seeds", new_wrapping.build_rows(new_key, seeds))
            connection.query("DELETE FROM data_key")
            connection.insert("data_key", [(1, *new_key)])
            self._wrapping = new_wrapping

    # --- erasing

    def erase_job(
        self,
        tenant: str,
        agent_id: str | None,
        job_id: str,
        reason: str,
        by: str,
        months: Collection[str] = (),
        *,
        output_only: bool = False,
    ) -> tuple[ErasedUnit, ...]:
        """Erase the keys of one job.

        A job id does not say which unit has its key, so the job is erased in every unit of the agent. If ``agent_id``
        is None, it is erased in the units of all agents. ``months`` restricts the erasure to these months.
        ``output_only`` erases only the keys of the job's quarantined outputs.

        Other jobs keep their keys, unless the hashes of their ids have the same ten digits. A second call changes
        nothing. Raises BadInput if no unit matches, if more than `UNITS_MAX` units match, if one of them is missing,
        or if `PUNCTURES_MAX` jobs of a unit were already erased.
        """
        check_erasure(reason, months)
        key_class = QUARANTINE if output_only else None
        with self._write() as connection:
            units = _select_units(connection, tenant, agent_id, months)
            return tuple([self._erase_job(connection, unit, key_class, job_id, reason, by) for unit in units])

    def erase_job_in(
        self, tenant: str, units: Collection[tuple[str, str]], job_id: str, reason: str, by: str
    ) -> tuple[ErasedUnit, ...]:
        """As `erase_job`, for these pairs of an agent and a month. Those that never had keys are left out."""
        check_erasure(reason, [month for _, month in units])
        with self._write() as connection:
            known = [unit for names in sorted(units) if (unit := _find_unit(connection, tenant, *names))]
            return tuple([self._erase_job(connection, unit, None, job_id, reason, by) for unit in known])

    def erase_agent(
        self, tenant: str, agent_id: str, reason: str, by: str, months: Collection[str] = ()
    ) -> tuple[ErasedUnit, ...]:
        """Erase all keys of an agent, in all months or in these. A second call changes nothing.

        The agent cannot submit anything in an erased month; the next month has new keys. Missing keys are given up.
        Raises BadInput if the agent has no keys there.
        """
        check_erasure(reason, months)
        with self._write() as connection:
            units = _select_units(connection, tenant, agent_id, months)
            return tuple([self._erase_unit(connection, unit, reason, by) for unit in units])

    def erase_months_before(self, tenant: str, month: str, reason: str, by: str) -> bool:
        """Erase up to `ROWS_PER_PAGE` logged units of earlier months. Return whether any of them still had keys."""
        sql = f"{_UNITS} AND state = 'logged' AND month < ? LIMIT ?"
        with self._write() as connection:
            units = [Unit(*row) for row in connection.query(sql, tenant, month, ROWS_PER_PAGE)]
            erased_units = [self._erase_unit(connection, unit, reason, by) for unit in units]
        return any(not unit.before for unit in erased_units)

    # --- agreement with the log

    def read_progress(self, tenant: str, last_month: str) -> Progress:
        """Return how far the store agrees with the log. Units after ``last_month`` do not belong in the log yet."""
        with self._open() as connection:
            (row,) = connection.query(_PROGRESS, tenant, tenant, last_month, tenant, tenant)
            next_offset, proof, erased_offset, missing_units, has_unlogged = row
            position = (next_offset or 0, proof or "", erased_offset or 0)
            return Progress(self._connection_number, *position, missing_units, bool(has_unlogged))

    def read_status(self, tenant: str) -> StoreStatus:
        """Count the units that the log names, and list the first missing ones."""
        with self._open() as connection:
            counts = dict(connection.query("SELECT state, count(*) FROM units WHERE tenant = ? GROUP BY state", tenant))
            sql = f"{_UNITS} AND state = 'missing' ORDER BY agent, month LIMIT ?"
            missing = [Unit(*row) for row in connection.query(sql, tenant, MISSING_LISTED_MAX)]
        logged_units = sum(counts.values()) - counts.get("new", 0)
        return StoreStatus(logged_units, counts.get("missing", 0), [(unit.agent_id, unit.month) for unit in missing])

    def find_unit(self, tenant: str, agent_id: str, month: str) -> Unit | None:
        """Return a unit, or None if the store does not know it."""
        with self._open() as connection:
            return _find_unit(connection, tenant, agent_id, month)

    def list_months(self, tenant: str, agent_id: str | None) -> set[str]:
        """Return the months of the units that `erase_job` would choose for this ``agent_id``."""
        with self._open() as connection:
            return {unit.month for unit in _list_units(connection, tenant, agent_id)}

    def list_agents(self, tenant: str, first_month: str) -> list[str]:
        """Return the agents for which the log names keys in this month or later."""
        sql = "SELECT DISTINCT agent FROM units WHERE tenant = ? AND state IN ('logged', 'erased') AND month >= ?"
        with self._open() as connection:
            return [agent_id for (agent_id,) in connection.query(sql, tenant, first_month)]

    def list_unlogged(self, tenant: str, last_month: str) -> list[KeyEvent]:
        """Return up to `ROWS_PER_PAGE` events that the log lacks. Erasures come only after all units."""
        names = ("agent_id", "month", "key_class", "job_digits", "reason", "by", "erased_at_ms")
        with self._open() as connection:
            rows = connection.query(
                f"{_UNITS} AND state = 'new' AND month <= ? LIMIT ?", tenant, last_month, ROWS_PER_PAGE
            )
            if rows:
                return [to_keys_made(Unit(*row)) for row in rows]
            rows = connection.query(_UNLOGGED_ERASURES, tenant, ROWS_PER_PAGE)
            return [KeysErased(**dict(zip(names, row, strict=True))) for row in rows]

    def apply_log(self, tenant: str, known_offset: int, events: Sequence[tuple[int, KeyEvent]]) -> list[KeyEvent]:
        """Apply the next events of the log, and remember the position. Return the events that the store lacked.

        Args:
            tenant: Whose log it is.
            known_offset: The `Progress.next_offset` that the caller has seen. It has left out no valid event since.
            events: Each event with its offset. Those that another process has already applied are skipped.

        Raises:
            Unavailable: The store is now behind ``known_offset``, so that events would be left out.
        """
        lacking = []
        with self._write() as connection:
            rows = connection.query("SELECT next_offset, erased_offset FROM log_position WHERE tenant = ?", tenant)
            next_offset, erased_offset = rows[0] if rows else (0, 0)
            if next_offset < known_offset:
                raise Unavailable("the key store was just replaced by an older one; try again")
            new_events = [(offset, event) for offset, event in events if offset >= next_offset]
            for offset, event in new_events:
                unit = _find_unit(connection, tenant, event.agent_id, event.month)
                # The row of a missing unit also keeps anybody from making new keys for it.
                known_unit = unit or _add_unit(connection, tenant, event.agent_id, event.month, 0, "missing")
                if isinstance(event, KeysMade):
                    is_lacking = unit is None or not _confirm_unit(connection, unit, event)
                else:
                    is_lacking = not self._confirm_erasure(connection, known_unit, event)
                    erased_offset = offset + 1
                if is_lacking:
                    lacking.append(event)
            if new_events:
                last_offset, last_event = new_events[-1]
                connection.query(_SAVE_POSITION, tenant, last_offset + 1, last_event.proof, erased_offset)
        return lacking

    def forget_log(self, tenant: str, proof: str) -> None:
        """Count nothing as logged any more, because the log lacks the last applied event, which had this proof."""
        with self._write() as connection:
            if not connection.query("SELECT 1 FROM log_position WHERE tenant = ? AND proof = ?", tenant, proof):
                return  # another process was faster
            connection.query("DELETE FROM log_position WHERE tenant = ?", tenant)
            connection.query("UPDATE units SET state = 'new' WHERE tenant = ? AND state <> 'missing'", tenant)
            sql = "UPDATE erased SET is_logged = 0 WHERE unit IN (SELECT id FROM units WHERE tenant = ?)"
            connection.query(sql, tenant)

    # --- helpers

    @contextlib.contextmanager
    def _open(self) -> Iterator[Connection]:
        """Lock and yield the connection."""
        if not self._lock.acquire(timeout=BUSY_SEC_MAX):
            raise Unavailable(f"key store `{self._database.name}` has been busy for {BUSY_SEC_MAX:g} s; try again")
        try:
            with self._database.translate_errors():
                connection = self._database.get_connection()
                if connection is not self._last_connection:
                    self._last_connection, self._connection_number = connection, self._connection_number + 1
                yield connection
        finally:
            self._lock.release()

    @contextlib.contextmanager
    def _write(self, *, encrypts: bool = False) -> Iterator[Connection]:
        """Open a transaction and yield the connection. Deleted seeds are purged after the commit."""
        with self._open() as connection:
            with self._database.transaction(connection, encrypts=encrypts):
                yield connection
            self._database.purge(connection)

    def _read_erased_seed(self, connection: Connection, unit_id: int, key_id: KeyId) -> Seed:
        rows = connection.query(_FIRST_ERASURE, unit_id, key_id.job, key_id.key_class)
        if not rows:
            raise InvariantBroken(
                f"the key store `{self._database.name}` no longer has key `{key_id.text}`; restore it from a backup"
            )
        at_ms, by, reason, digits = rows[0]  # `digits` is None if the whole unit was erased
        erased_at = datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC).isoformat(timespec="seconds")
        return Seed(prefix=digits or ROOT, seed=None, erased=f"at {erased_at} by `{by}`: {reason}", erased_at_ms=at_ms)

    def _puncture_job(self, connection: Connection, unit: Unit, key_class: str | None, digits: str) -> bool:
        """Erase one job in one key tree of a unit, or in both if ``key_class`` is None. Return whether it had a key."""
        existed, data_key = False, _read_data_key(connection)
        for tree in [(unit.id, each) for each in CLASSES if key_class in (None, each)]:
            stored = dict(connection.query(_NODE, *tree, *prefixes(digits)))
            nodes = {prefix: self._wrapping.unwrap(data_key, (*tree, prefix), seed) for prefix, seed in stored.items()}
            cut = puncture(nodes, digits)
            if cut is None:
                continue
            existed = True
            connection.query("DELETE FROM seeds WHERE unit = ? AND class = ? AND prefix = ?", *tree, cut.deleted_prefix)
            added = {(*tree, prefix): seed for prefix, seed in cut.added_nodes.items()}
            connection.insert("seeds", self._wrapping.build_rows(data_key, added))
        return existed

    def _erase_job(
        self,
        connection: Connection,
        unit: Unit,
        key_class: str | None,
        job_id: str,
        reason: str,
        by: str,
    ) -> ErasedUnit:
        if unit.state == "missing":
            raise BadInput(f"nothing was erased: {describe_missing(unit.agent_id, unit.month)}")
        digits = job_digits(job_id)
        existed = self._puncture_job(connection, unit, key_class, digits)
        if existed:
            _check_puncture_limit(connection, unit)
            self._record_erasure(connection, unit, key_class, digits, reason, by)
        return ErasedUnit(unit.agent_id, unit.month, before=not existed)

    def _erase_unit(self, connection: Connection, unit: Unit, reason: str, by: str) -> ErasedUnit:
        was_erased = bool(connection.query("SELECT 1 FROM erased WHERE unit = ? AND job IS NULL", unit.id))
        _delete_seeds(connection, unit)
        if not was_erased:
            self._record_erasure(connection, unit, None, None, reason, by)
        return ErasedUnit(unit.agent_id, unit.month, before=was_erased)

    def _record_erasure(
        self, connection: Connection, unit: Unit, key_class: str | None, digits: str | None, reason: str, by: str
    ) -> None:
        connection.insert("erased", [(unit.id, key_class, digits, reason, by, wall_clock.now_ms(), 0)])

    def _confirm_erasure(self, connection: Connection, unit: Unit, event: KeysErased) -> bool:
        """Note that an erasure is in the log, and repeat it if the store lacks it. Return whether the store had it."""
        if event.job_digits is None:
            connection.query("UPDATE units SET state = 'erased' WHERE id = ?", unit.id)
        identity = (unit.id, event.key_class or "", event.job_digits or "")
        if connection.query(f"SELECT 1 FROM erased WHERE {_SAME_ERASURE}", *identity):  # noqa: S608  # a constant
            connection.query(f"UPDATE erased SET is_logged = 1 WHERE {_SAME_ERASURE}", *identity)  # noqa: S608  # as above
            return True
        if event.job_digits is None:
            _delete_seeds(connection, unit)
        else:
            self._puncture_job(connection, unit, event.key_class, event.job_digits)
        row = (unit.id, event.key_class, event.job_digits, event.reason, event.by, event.erased_at_ms, 1)
        connection.insert("erased", [row])
        return False


def check_erasure(reason: str, months: Collection[str]) -> None:
    """Raises BadInput for a reason that is empty or too long, and SealingError for an invalid month."""
    if not reason.strip() or len(reason) > REASON_CHARS_MAX:
        raise BadInput(f"give a reason of 1 to {REASON_CHARS_MAX} characters")
    for month in months:
        validate_month(month)


def make_missing_key_error(key_id: KeyId) -> NoSuchKey:
    """The error for a key whose unit does not exist."""
    return NoSuchKey(
        f"the key store has no keys of agent `{key_id.agent_id}` for {key_id.month}; they are made when the agent "
        "first submits a job in that month"
    )


def describe_missing(agent_id: str, month: str) -> str:
    """The message for a unit that the log names, but the store lacks."""
    return (
        f"the key store lacks the keys of agent `{agent_id}` for {month}, which the log names; "
        "restore a newer backup, as docs/operations/keys.md describes"
    )


def to_keys_made(unit: Unit) -> KeysMade:
    """The event that records a unit in the log, without its proof."""
    return KeysMade(agent_id=unit.agent_id, month=unit.month, made_at_ms=unit.created_at_ms)


def _read_data_key(connection: Connection) -> DataKey | None:
    rows = connection.query("SELECT kms, encrypted FROM data_key")
    return DataKey(*rows[0]) if rows else None


def _find_unit(connection: Connection, tenant: str, agent_id: str, month: str) -> Unit | None:
    rows = connection.query(f"{_UNITS} AND agent = ? AND month = ?", tenant, agent_id, month)
    return Unit(*rows[0]) if rows else None


def _add_unit(connection: Connection, tenant: str, agent_id: str, month: str, at_ms: int, state: UnitState) -> Unit:
    ((unit_id,),) = connection.query("SELECT coalesce(max(id), 0) + 1 FROM units")
    connection.insert("units", [(unit_id, tenant, agent_id, month, at_ms, state)])
    return Unit(unit_id, agent_id, month, at_ms, state)


def _confirm_unit(connection: Connection, unit: Unit, event: KeysMade) -> bool:
    """Note that the log names a unit. Return False if it turns out that the store has other keys for that unit."""
    if unit.state != "new":  # if two stores have made the same unit, the first event counts
        return True
    is_same = unit.created_at_ms == event.made_at_ms
    connection.query("UPDATE units SET state = ? WHERE id = ?", "logged" if is_same else "missing", unit.id)
    return is_same


def _list_units(connection: Connection, tenant: str, agent_id: str | None) -> list[Unit]:
    if agent_id is None:
        rows = connection.query(_UNITS, tenant)
    elif agent_id == WORKFLOW:  # this id stands for all workflows
        rows = connection.query(f"{_UNITS} AND agent >= ? AND agent < ?", tenant, WORKFLOW, _AFTER_WORKFLOWS)
    else:
        rows = connection.query(f"{_UNITS} AND agent = ?", tenant, agent_id)
    return sorted([Unit(*row) for row in rows], key=lambda unit: (unit.agent_id, unit.month))


def _select_units(connection: Connection, tenant: str, agent_id: str | None, months: Collection[str]) -> list[Unit]:
    """Return the units of an erasure. Raises BadInput if there are none, or too many."""
    units = [unit for unit in _list_units(connection, tenant, agent_id) if not months or unit.month in months]
    if not units and agent_id != WORKFLOW:  # a step that failed before its job was made has left no key
        agent_text = "any agent" if agent_id is None else f"agent `{agent_id}`"
        months_text = f" in {', '.join(sorted(months))}" if months else ""
        raise BadInput(
            f"the key store has no keys of {agent_text}{months_text} in tenant `{tenant}`; nothing was erased"
        )
    if len(units) > UNITS_MAX:
        raise BadInput(
            f"this would erase keys of {len(units)} agents and months, more than {UNITS_MAX}; name an agent or months"
        )
    return units


def _page_unit_ids(connection: Connection) -> Iterator[tuple[int, int]]:
    """Yield the first and the last id of ranges of units, each with about `ROWS_PER_PAGE` seeds unless one has more."""
    first_id = 0
    while True:
        sql = "SELECT unit FROM seeds WHERE unit >= ? ORDER BY unit LIMIT ?"
        rows = connection.query(sql, first_id, ROWS_PER_PAGE)
        if not rows:
            return
        (last_id,) = rows[-1]
        yield first_id, last_id
        first_id = last_id + 1


def _delete_seeds(connection: Connection, unit: Unit) -> None:
    connection.query("DELETE FROM seeds WHERE unit = ?", unit.id)


def _check_puncture_limit(connection: Connection, unit: Unit) -> None:
    ((count,),) = connection.query("SELECT count(*) FROM erased WHERE unit = ? AND job IS NOT NULL", unit.id)
    if count >= PUNCTURES_MAX:
        raise BadInput(
            f"{PUNCTURES_MAX} jobs of agent `{unit.agent_id}` in {unit.month} were erased one by one, which is "
            "the maximum; nothing was erased now; erase the whole month of this agent instead"
        )


class StoreKeyring(LeafKeyring):
    """A keyring over a key store, for tests and simulations that run no key service."""

    def __init__(self, store: KeyStore, *, may_create: bool = False) -> None:
        """With ``may_create`` encryption makes the keys of a new month; decryption never does."""
        self._store, self._may_create = store, may_create

    def leaf(self, key_id: str) -> bytes:
        """As `KeyStore.leaf`."""
        return self._store.leaf(key_id)

    def leaf_to_seal(self, key_id: str) -> bytes:
        """As `KeyStore.leaf`; may make a new unit."""
        return self._store.leaf(key_id, self._may_create)
