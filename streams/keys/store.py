"""The key store: one SQLite file outside Kafka. Erasing a key makes everything that it encrypted unreadable.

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

The file is ``keystore.db`` (mode 0600) in the run folder. `file.py` removes erased seeds from the disk, too.
Normally only the key service opens the file. During an upgrade, processes of the earlier version also open it. Each
process sees the changes of the others at its next call.
"""

from __future__ import annotations

import contextlib
import datetime
import secrets
import sqlite3
import threading
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.schemas.errors import BadInput, InvariantBroken, NoSuchKey
from sluicegate.schemas.events import KeysErased
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.key_ids import CLASSES, QUARANTINE, KeyId, job_digits, parse_key_id, validate_month
from sluicegate.schemas.key_tree import ROOT, SEED_BYTES, prefixes, puncture
from sluicegate.schemas.sealing import LeafKeyring
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys.file import KeyFile
from sluicegate.streams.keys.request import ErasedUnit, Seed, derive_key
from sluicegate.streams.keys.wrapping import SeedWrapper

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

FILE: Final = "keystore.db"
PUNCTURES_MAX: Final = 2_000
"""Maximum number of single jobs erased in one unit; each leaves up to 150 seeds, so this is about 15 MB."""
UNITS_MAX: Final = 1_000
"""Maximum number of units in one erasure."""
NODES_MAX: Final = 10_000
"""Maximum number of seeds that a process keeps in memory."""
REASON_CHARS_MAX: Final = 1_000
_NODES: Final = "SELECT prefix, seed FROM seeds WHERE unit = ? AND class = ? AND prefix IN (?,?,?,?,?,?,?,?,?,?,?)"
"""Selects the seeds on the path to one leaf. The eleven prefixes are the root and one for each of the ten digits."""
_ADD_UNIT: Final = "INSERT INTO units(tenant, agent, month, created_at_ms) VALUES(?,?,?,?) ON CONFLICT DO NOTHING"
_ADD_ERASURE: Final = "INSERT INTO erased(unit, class, job, reason, by_whom, at_ms) VALUES(?,?,?,?,?,?)"
_UNITS: Final = """SELECT id, agent, month FROM units WHERE tenant = ?1 AND (?2 IS NULL OR agent = ?2 OR agent GLOB ?3)
ORDER BY agent, month"""
_ERASURES: Final = """SELECT agent, month, class, job, reason, by_whom, at_ms FROM erased JOIN units ON id = unit
WHERE tenant = ? ORDER BY at_ms"""
_FIRST_ERASURE: Final = """SELECT at_ms, by_whom, reason, job FROM erased WHERE unit = ? AND (job IS NULL OR job = ?)
AND (class IS NULL OR class = ?) ORDER BY at_ms LIMIT 1"""


class _Unit(msgspec.Struct, frozen=True):
    id: int
    agent_id: str
    month: str


def get_key_store_path(settings: Settings) -> Path:
    """Path of the key store in this run folder."""
    return Path(settings.run_dir) / FILE


class KeyStore:
    """The key store; opened at the first call, and again in a forked process. Safe to share between threads.

    Raises BadInput if the file is missing (unless ``make``) or if other users can read it. Raises Unavailable if
    another process locks it for more than 10 s, or if it is damaged.
    """

    def __init__(self, path: Path, *, make: bool = False) -> None:
        self._file = KeyFile(path, make=make)
        self._lock = threading.Lock()
        self._cached_version: tuple[sqlite3.Connection, int] | None = None
        self._changes = 0
        self._wrapping = SeedWrapper()
        self._nodes: dict[tuple[int, str, str], Seed] = {}
        self._units: dict[tuple[str, str, str], int] = {}

    def close(self) -> None:
        """Close the file; the next call opens it again."""
        with self._lock:
            self._file.close()
            self._clear_cache()

    def check(self) -> None:
        """Check that the store can be used. Raises the same errors as any other call."""
        with self._lock, self._file.translate_errors():
            self._file.get_connection()

    def leaf(self, key_id: str, create: bool = False) -> bytes:
        """Return the key with this id, 32 bytes. With ``create``, a missing unit is created.

        Raises KeyErased, which says when, by whom and why the key was erased. Raises NoSuchKey for a missing unit.
        """
        return derive_key(parse_key_id(key_id), self.seed, create)

    def seed(self, key_id: KeyId, create: bool = False) -> Seed:
        """The node of the key tree above a key. Raises NoSuchKey for a missing unit, unless ``create`` makes it."""
        with self._open() as connection:
            unit = self._find_unit_id(connection, key_id)
            if unit is None and create:
                self._make_unit(connection, key_id)
                unit = self._find_unit_id(connection, key_id)
            if unit is None:
                raise make_missing_key_error(key_id)
            for prefix in prefixes(key_id.job):
                if cached := self._nodes.get((unit, key_id.key_class, prefix)):
                    return cached
            nodes = self._read_nodes(connection, unit, key_id.key_class, key_id.job)
            if not nodes:
                return self._read_erased_seed(connection, unit, key_id)
            if len(self._nodes) >= NODES_MAX:
                self._clear_cache()
            node = Seed(*nodes.popitem())
            self._nodes[unit, key_id.key_class, node.prefix] = node
            return node

    def changes(self) -> int:
        """A number that grows when somebody else has changed the file."""
        with self._open():
            return self._changes

    def units(self, tenant: str) -> dict[tuple[str, str], int]:
        """Agent and month of each unit, and when it was made, in ms since the epoch."""
        with self._open() as connection:
            rows = connection.execute("SELECT agent, month, created_at_ms FROM units WHERE tenant = ?", (tenant,))
            return {(agent_id, month): at_ms for agent_id, month, at_ms in rows}

    def erasures(self, tenant: str) -> list[KeysErased]:
        """What was erased, oldest first."""
        names = ("agent_id", "month", "key_class", "job_digits", "reason", "by", "erased_at_ms")
        with self._open() as connection:
            return [
                KeysErased(**dict(zip(names, row, strict=True))) for row in connection.execute(_ERASURES, (tenant,))
            ]

    def copy(self) -> bytes:
        """The whole file, as it is between two transactions."""
        with self._open() as connection:
            return connection.serialize()

    def wrap(self, kms: str) -> None:
        """Re-encrypt the seeds under the newest version of the KMS key ``kms``.

        If ``kms`` is empty, the KMS key that the store already uses is meant, if the store has one.

        Raises Unavailable if the KMS does not answer or refuses; then nothing has changed.
        """
        with self._open() as connection:
            with self._file.transaction(connection):
                erased_seeds = self._wrapping.rotate(connection, kms)
            if erased_seeds:
                self._file.purge(connection, erased_seeds)

    def replay_erasures(self, tenant: str, erasures: Sequence[KeysErased]) -> None:
        """Replay erasures from the log. Erasing a whole month also applies to a unit that this store never had."""
        erased_seeds: list[bytes] = []
        with self._open() as connection:
            with self._file.transaction(connection):
                for erasure in erasures:
                    connection.execute(_ADD_UNIT, (tenant, erasure.agent_id, erasure.month, 0))
                    (unit,) = self._select_units(connection, tenant, erasure.agent_id, [erasure.month])
                    if erasure.job_digits is None:
                        _erase_unit(connection, unit.id, erased_seeds)
                    else:
                        classes = CLASSES if erasure.key_class is None else (erasure.key_class,)
                        self._puncture_job(connection, unit, classes, erasure.job_digits, erased_seeds)
                    details = (erasure.reason, erasure.by, erasure.erased_at_ms)
                    connection.execute(_ADD_ERASURE, (unit.id, erasure.key_class, erasure.job_digits, *details))
            self._clear_cache()
            self._file.purge(connection, erased_seeds)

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
        nothing. Raises BadInput if no unit matches, if more than `UNITS_MAX` units match, or if `PUNCTURES_MAX` jobs of
        a unit were already erased.
        """
        digits = job_digits(job_id)
        classes = (QUARANTINE,) if output_only else CLASSES
        with self._erasure(tenant, agent_id, months, reason) as (connection, units, erased_seeds):
            already_erased = {
                unit.id: not self._puncture_job(connection, unit, classes, digits, erased_seeds) for unit in units
            }
            key_class = QUARANTINE if output_only else None
            newly_erased = [unit for unit in units if not already_erased[unit.id]]
            self._record_erasure(connection, newly_erased, key_class, digits, reason, by)
        return _to_erased_units(units, already_erased)

    def erase_agent(
        self, tenant: str, agent_id: str, reason: str, by: str, months: Collection[str] = ()
    ) -> tuple[ErasedUnit, ...]:
        """Erase all keys of an agent, in all months or in these. A second call changes nothing.

        The agent cannot submit anything in an erased month; the next month has new keys. Raises BadInput if the agent
        has no keys there.
        """
        with self._erasure(tenant, agent_id, months, reason) as (connection, units, erased_seeds):
            already_erased = {unit.id: not _erase_unit(connection, unit.id, erased_seeds) for unit in units}
            newly_erased = [unit for unit in units if not already_erased[unit.id]]
            self._record_erasure(connection, newly_erased, key_class=None, job=None, reason=reason, by=by)
        return _to_erased_units(units, already_erased)

    # --- reading

    @contextlib.contextmanager
    def _open(self) -> Iterator[sqlite3.Connection]:
        """Lock and yield the connection, after dropping the cache if the file has changed."""
        with self._lock, self._file.translate_errors():
            connection = self._file.get_connection()
            version = connection, connection.execute("PRAGMA data_version").fetchone()[0]
            if version != self._cached_version:
                self._clear_cache()
                self._cached_version, self._changes = version, self._changes + 1
                self._file.wipe_journal(connection)  # the writer may have been killed before doing this
            yield connection

    def _clear_cache(self) -> None:
        """Forget all keys in memory, because the file may have changed."""
        self._nodes.clear()
        self._units.clear()

    def _read_nodes(self, connection: sqlite3.Connection, unit: int, key_class: str, digits: str) -> dict[str, bytes]:
        rows = connection.execute(_NODES, (unit, key_class, *prefixes(digits))).fetchall()
        return {prefix: self._wrapping.unwrap(connection, (unit, key_class, prefix), seed) for prefix, seed in rows}

    def _find_unit_id(self, connection: sqlite3.Connection, key_id: KeyId) -> int | None:
        names = (key_id.tenant, key_id.agent_id, key_id.month)
        unit_id = self._units.get(names)
        if unit_id is None:
            sql = "SELECT id FROM units WHERE tenant = ? AND agent = ? AND month = ?"
            row = connection.execute(sql, names).fetchone()
            if row is not None:
                unit_id = self._units[names] = int(row[0])
        return unit_id

    def _read_erased_seed(self, connection: sqlite3.Connection, unit: int, key_id: KeyId) -> Seed:
        row = connection.execute(_FIRST_ERASURE, (unit, key_id.job, key_id.key_class)).fetchone()
        if row is None:
            raise InvariantBroken(
                f"the key store `{self._file.path}` no longer has key `{key_id.text}`; restore it from a backup"
            )
        at_ms, by, reason, digits = row  # `digits` is None if the whole unit was erased
        erased_at = datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC).isoformat(timespec="seconds")
        return Seed(prefix=digits or ROOT, seed=None, erased=f"at {erased_at} by `{by}`: {reason}", erased_at_ms=at_ms)

    # --- writing

    def _make_unit(self, connection: sqlite3.Connection, key_id: KeyId) -> None:
        with self._file.transaction(connection):
            names = (key_id.tenant, key_id.agent_id, key_id.month)
            added = connection.execute(_ADD_UNIT, (*names, wall_clock.now_ms()))
            if added.rowcount == 1 and added.lastrowid:  # else another process was faster
                seeds = {(added.lastrowid, key_class, ROOT): secrets.token_bytes(SEED_BYTES) for key_class in CLASSES}
                self._wrapping.insert(connection, seeds)

    @contextlib.contextmanager
    def _erasure(
        self, tenant: str, agent_id: str | None, months: Collection[str], reason: str
    ) -> Iterator[tuple[sqlite3.Connection, list[_Unit], list[bytes]]]:
        """Open a transaction, and yield the connection, the chosen units and an empty list.

        The caller adds each seed that it deletes to the list. After the commit, the file is searched for these seeds,
        and rebuilt if a copy of one remains.
        """
        check_erasure(reason, months)
        erased_seeds: list[bytes] = []
        with self._lock, self._file.translate_errors():
            connection = self._file.get_connection()
            with self._file.transaction(connection):
                units = self._select_units(connection, tenant, agent_id, months)
                yield connection, units, erased_seeds
            self._clear_cache()
            self._file.purge(connection, erased_seeds)

    def _select_units(
        self, connection: sqlite3.Connection, tenant: str, agent_id: str | None, months: Collection[str]
    ) -> list[_Unit]:
        # The agent id `workflow/` stands for all workflows.
        agent_pattern = f"{WORKFLOW}*" if agent_id == WORKFLOW else None
        rows = connection.execute(_UNITS, (tenant, agent_id, agent_pattern)).fetchall()
        units = [_Unit(*row) for row in rows]
        if months:
            units = [unit for unit in units if unit.month in months]
        if not units and agent_id != WORKFLOW:  # a step that failed before its job was made has left no key
            agent_text = "any agent" if agent_id is None else f"agent `{agent_id}`"
            months_text = f" in {', '.join(sorted(months))}" if months else ""
            raise BadInput(
                f"the key store has no keys of {agent_text}{months_text} in tenant `{tenant}`; nothing was erased"
            )
        if len(units) > UNITS_MAX:
            raise BadInput(
                f"this would erase keys of {len(units)} agents and months, more than "
                f"{UNITS_MAX}; name an agent or months"
            )
        return units

    def _puncture_job(
        self,
        connection: sqlite3.Connection,
        unit: _Unit,
        classes: Sequence[str],
        digits: str,
        erased_seeds: list[bytes],
    ) -> bool:
        """Erase one job in the key trees of a unit; returns whether its key existed."""
        existed = False
        for key_class in classes:
            nodes = self._read_nodes(connection, unit.id, key_class, digits)
            cut = puncture(nodes, digits)
            if cut is not None:
                existed = True
                tree = (unit.id, key_class)
                erased_seeds += [stored for _, stored in connection.execute(_NODES, (*tree, *prefixes(digits)))]
                connection.execute(
                    "DELETE FROM seeds WHERE unit = ? AND class = ? AND prefix = ?", (*tree, cut.deleted_prefix)
                )
                self._wrapping.insert(connection, {(*tree, prefix): seed for prefix, seed in cut.added_nodes.items()})
        if existed:
            count_sql = "SELECT count(*) FROM erased WHERE unit = ? AND job IS NOT NULL"
            if connection.execute(count_sql, (unit.id,)).fetchone()[0] >= PUNCTURES_MAX:
                raise BadInput(
                    f"{PUNCTURES_MAX} jobs of agent `{unit.agent_id}` in {unit.month} were erased one by one, which is "
                    "the maximum; nothing was erased now; erase the whole month of this agent instead"
                )
        return existed

    def _record_erasure(
        self,
        connection: sqlite3.Connection,
        units: Sequence[_Unit],
        key_class: str | None,
        job: str | None,
        reason: str,
        by: str,
    ) -> None:
        at_ms = wall_clock.now_ms()
        rows = [(unit.id, key_class, job, reason, by, at_ms) for unit in units]
        connection.executemany(_ADD_ERASURE, rows)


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


def _erase_unit(connection: sqlite3.Connection, unit: int, erased_seeds: list[bytes]) -> bool:
    """Erase all keys of a unit; returns whether it had any."""
    erased_seeds += [seed for (seed,) in connection.execute("SELECT seed FROM seeds WHERE unit = ?", (unit,))]
    return connection.execute("DELETE FROM seeds WHERE unit = ?", (unit,)).rowcount > 0


def _to_erased_units(units: Sequence[_Unit], already_erased: Mapping[int, bool]) -> tuple[ErasedUnit, ...]:
    return tuple([ErasedUnit(unit.agent_id, unit.month, already_erased[unit.id]) for unit in units])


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
