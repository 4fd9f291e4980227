"""Keep the key store and the topic `key.events` in agreement, so that an outdated copy of the store is noticed.

Suppose that an operator restores last month's backup of the store. The backup still has keys that were erased since,
and lacks keys that were made since. Without this module, erased content would be readable again, and new keys would
silently replace the lost ones.

A *unit* is all keys of one agent and month. No key of a unit is issued before the log records that the unit was made.
So there are three cases for any key:

- The log and the store have the same unit. The store answers.
- The log has the unit, but the store lacks it or has a different one. The key is *missing*: callers must wait for a
  newer backup, and no new key is made.
- The log does not have the unit. The key never existed.

Erasures are recorded in the log too. If the store lacks an erasure, it is repeated there before the store answers.
"""

from __future__ import annotations

import hmac
import logging
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, Protocol

import msgspec

from sluicegate.schemas.errors import BadInput, NoSuchKey, Unavailable
from sluicegate.schemas.events import KeyIssued, KeysErased, KeysMade
from sluicegate.schemas.ids import BY_RETENTION, WORKFLOW
from sluicegate.schemas.key_ids import KeyId, job_key, to_month
from sluicegate.schemas.payload import join_framed
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.identity import AHEAD_MAX_MS
from sluicegate.streams.keys.request import ErasedUnit, Erasure, Seed, StoreStatus
from sluicegate.streams.keys.store import KeyStore, check_erasure, make_missing_key_error

log = logging.getLogger(__name__)

BUSY_SEC_MAX: Final = 10.0
MISSING_LISTED_MAX: Final = 100
"""How many missing units a status names."""
AHEAD_DAYS: Final = 28
"""A backup contains the current agents' keys for at least this many days ahead."""
ISSUED_MAX: Final = 100_000
"""The size of the cache of logged key issues. After an eviction, an issue is just logged again."""
KeyEvent = KeysMade | KeysErased
Unit = tuple[str, str]
"""Agent and month."""
_ErasureId = tuple[str, str, str | None, str | None]
"""Agent, month, key class and job digits. The last two are None if the whole unit was erased."""


class KeyLog(Protocol):
    """Reads and writes `key.events`. A `KeyIssued` goes to `key.issues` and is never read back. Raises Unavailable."""

    def read(self) -> list[tuple[int, KeyEvent]]:
        """Return the events since the last call, up to the current end, as pairs of append time in ms and event."""
        ...

    def write(self, event: KeyEvent | KeyIssued) -> None:
        """Add an event, and wait until it is stored."""
        ...


class KeyManager:
    """The keys of one tenant. Safe to share between threads. Raises Unavailable without the store or the log."""

    def __init__(
        self,
        store: KeyStore,
        events: KeyLog,
        tenant: str,
        master: bytes,
        clock: Callable[[], int] = now_ms,
        former_masters: Sequence[tuple[int, bytes]] = (),
    ) -> None:
        """``master`` authenticates events, so that a stolen Kafka password is not enough to erase or block keys.

        ``former_masters`` authenticate the events from before a renewal. Each is a pair of the renewal's time in ms and
        the key that was used until then, oldest first.
        """
        self._former_masters = former_masters
        self._store = store
        self._events = events
        self._tenant = tenant
        self._master = master
        self._clock = clock
        self._lock = threading.Lock()
        self._logged_units: dict[Unit, int] = {}
        """When each unit was made, according to the log. The store has the same unit only if its time is equal."""
        self._erased: dict[_ErasureId, KeysErased] = {}
        self._stored_units: dict[Unit, int] = {}
        self._usable: set[Unit] = set()
        self._missing: set[Unit] = set()
        self._issued: set[str] = set()
        self._changes = 0
        """The value of `KeyStore.changes` at the last sync."""
        self._in_sync = False

    def get_seed(self, key_id: KeyId, create: bool = False) -> Seed:
        """Return the seed from which a key derives. Raises NoSuchKey, and Unavailable for a missing key."""
        unit = key_id.agent_id, key_id.month
        if unit not in self._usable or self._store.changes() != self._changes:
            with self._locked_and_synced():
                # A unit that is only in the store may have been made in advance for a backup.
                should_exist = create or unit in self._stored_units
                if unit not in self._logged_units and self._has_begun(unit) and should_exist:
                    self._store.seed(key_id, create=True)
                    self._sync()
                if unit in self._missing:
                    raise Unavailable(_describe_missing(unit))
                if unit not in self._usable:
                    raise make_missing_key_error(key_id)
        try:
            return self._store.seed(key_id)
        except NoSuchKey:  # the file was replaced just now
            raise Unavailable(_describe_missing(unit)) from None

    def record_issued(self, event: KeyIssued) -> None:
        """Write to the log that a reviewer gets a key, unless this process has written the same before."""
        proof = self._compute_proof(event)
        if proof in self._issued:
            return
        with self._locked():
            self._events.write(msgspec.structs.replace(event, proof=proof))
            if len(self._issued) >= ISSUED_MAX:
                self._issued.clear()
            self._issued.add(proof)

    def sync_if_changed(self) -> None:
        """Sync store and log, if the store is new to this process or somebody else has changed it."""
        if self._store.changes() != self._changes:
            with self._locked_and_synced():
                pass

    def status(self) -> StoreStatus:
        """Return the result of the last sync. Never blocks."""
        missing = sorted(self._missing)
        return StoreStatus(len(self._logged_units), len(missing), missing[:MISSING_LISTED_MAX])

    def generation(self) -> str:
        """Return a text that changes when keys are erased, go missing or come back."""
        if not self._in_sync or self._store.changes() != self._changes:
            with self._locked_and_synced():
                pass
        return f"{len(self._erased)}/{len(self._missing)}"

    def is_missing(self, key_id: KeyId) -> bool:
        """Check whether the last sync found this key missing. Never blocks."""
        return any((part.agent_id, part.month) in self._missing for part in key_id.parts)

    def erase(self, erasure: Erasure, by: str) -> tuple[ErasedUnit, ...]:
        """Erase keys and record that in the log. Missing keys of a month are given up permanently. Raises BadInput."""
        check_erasure(erasure.reason, erasure.months)
        if erasure.agent_id in ("", WORKFLOW) and not erasure.job_id:
            raise BadInput("name an agent or a job, to say whose data is erased")
        with self._locked_and_synced():
            self._sync()  # a month may have begun for which keys were made in advance
            months = erasure.months or {month for _, month in self._logged_units}
            missing = [unit for unit in sorted(self._missing) if _is_of_agent(unit, erasure) and unit[1] in months]
            if missing and erasure.job_id:
                raise BadInput(f"nothing was erased: {_describe_missing(missing[0])}")
            for agent_id, month in missing:
                at_ms = self._clock()
                given_up = KeysErased(agent_id=agent_id, month=month, reason=erasure.reason, by=by, erased_at_ms=at_ms)
                self._store.replay_erasures(self._tenant, [given_up])
            self._in_sync = False
            if erasure.job_id:
                units = self._store.erase_job(
                    self._tenant, erasure.agent_id or None, erasure.job_id, erasure.reason, by, months
                )
            else:
                units = self._store.erase_agent(self._tenant, erasure.agent_id, erasure.reason, by, months)
            self._sync()
        return tuple(
            ErasedUnit(erased.agent_id, erased.month, erased.before and (erased.agent_id, erased.month) not in missing)
            for erased in units
        )

    def erase_expired(self, retention_days: int) -> None:
        """Erase the keys of every month that ended more than this many days ago. Missing keys are left alone."""
        with self._locked_and_synced():
            oldest_month = to_month(self._clock() - retention_days * DAY_MS)
            expired = sorted(
                unit for unit in self._usable if unit[1] < oldest_month and (*unit, None, None) not in self._erased
            )
        for agent_id, month in expired:
            reason = f"`content_retention_days` is {retention_days}"
            self.erase(Erasure(agent_id=agent_id, job_id="", months=[month], reason=reason), BY_RETENTION)

    def backup(self) -> bytes:
        """Return a copy of the store. Next month's keys are made first, so that the backup covers them."""
        with self._locked_and_synced():
            if self._missing:
                raise Unavailable(f"no backup was made: {_describe_missing(min(self._missing))}")
            now = self._clock()
            recent_agents = {
                agent_id for agent_id, month in self._logged_units if month >= to_month(now - AHEAD_DAYS * DAY_MS)
            }
            for agent_id in recent_agents:
                for at_ms in (now, now + AHEAD_DAYS * DAY_MS):
                    self._store.seed(job_key(self._tenant, agent_id, at_ms, ""), create=True)
            self._sync()
            return self._store.copy()

    @contextmanager
    def _locked_and_synced(self) -> Iterator[None]:
        """Hold the lock, with the store synced to the whole log."""
        with self._locked():
            self._read_log()
            if not self._in_sync or self._store.changes() != self._changes:
                self._sync()
            yield

    @contextmanager
    def _locked(self) -> Iterator[None]:
        if not self._lock.acquire(timeout=BUSY_SEC_MAX):
            raise Unavailable("the key service is waiting for Kafka; try again")
        try:
            yield
        finally:
            self._lock.release()

    def _sync(self) -> None:
        """Write to the log what only the store has, and apply the log's erasures to the store."""
        changes = self._store.changes()
        self._in_sync = False
        self._stored_units = self._store.units(self._tenant)
        erased = {_to_erasure_id(erasure): erasure for erasure in self._store.erasures(self._tenant)}
        new_units: list[KeyEvent] = [
            KeysMade(agent_id=unit[0], month=unit[1], made_at_ms=at_ms)
            for unit, at_ms in self._stored_units.items()
            if unit not in self._logged_units and self._has_begun(unit)
        ]
        new_erasures = [erasure for erasure_id, erasure in erased.items() if erasure_id not in self._erased]
        for event in new_units + new_erasures:
            self._events.write(msgspec.structs.replace(event, proof=self._compute_proof(event)))
        self._read_log()
        if unapplied := [erasure for erasure_id, erasure in self._erased.items() if erasure_id not in erased]:
            log.warning("the key store is older than the log: %d erasures are applied again", len(unapplied))
            self._store.replay_erasures(self._tenant, unapplied)
        mismatched = {unit for unit, at_ms in self._logged_units.items() if self._stored_units.get(unit) != at_ms}
        missing = {unit for unit in mismatched if (*unit, None, None) not in self._erased}
        for unit in sorted(missing - self._missing):
            log.error("%s", _describe_missing(unit))
        self._missing, self._usable = missing, self._logged_units.keys() - missing
        self._in_sync, self._changes = True, changes

    def _read_log(self) -> None:
        """Take in the log's new events, and ignore those whose proof is wrong."""
        for at_ms, event in self._events.read():
            master = next((key for until_ms, key in self._former_masters if at_ms < until_ms), None)
            if not hmac.compare_digest(event.proof.encode(), self._compute_proof(event, master).encode()):
                log.error("an event in `key.events` is ignored: it was not written with this `agents.master`")
                continue
            self._in_sync = False
            if isinstance(event, KeysMade):  # if two stores make the same unit, the first one counts
                self._logged_units.setdefault((event.agent_id, event.month), event.made_at_ms)
            else:
                self._erased.setdefault(_to_erasure_id(event), event)

    def _compute_proof(self, event: KeyEvent | KeyIssued, master: bytes | None = None) -> str:
        """Return the HMAC that shows that a holder of the master key wrote an event."""
        # Empty fields are left out, so that a later version's new field does not change the proof of an old event.
        fields = {name: value for name, value in msgspec.structs.asdict(event).items() if value and name != "proof"}
        message = join_framed(
            b"sluicegate.key_event.v1", self._tenant.encode(), msgspec.json.encode(fields, order="sorted")
        )
        return hmac.digest(master or self._master, message, "sha256").hex()

    def _has_begun(self, unit: Unit) -> bool:
        """Check whether a unit's month has begun; until then, keys made in advance are hidden from everybody."""
        return unit[1] <= to_month(self._clock() + AHEAD_MAX_MS)


def _is_of_agent(unit: Unit, erasure: Erasure) -> bool:
    """Return whether a unit belongs to the agent that an erasure names, which may be all agents or all workflows."""
    if erasure.agent_id in ("", WORKFLOW):
        return unit[0].startswith(erasure.agent_id)
    return unit[0] == erasure.agent_id


def _to_erasure_id(event: KeysErased) -> _ErasureId:
    return event.agent_id, event.month, event.key_class, event.job_digits


def _describe_missing(unit: Unit) -> str:
    return (
        f"the key store lacks the keys of agent `{unit[0]}` for {unit[1]}, which the log names; "
        "restore a newer backup, as docs/operations/keys.md describes"
    )
