"""Keeps the key store and the topic `key.events` in agreement, so that an old copy of the store is noticed.

No key of a unit (agent and month) is given out before the log says that the unit was made. So for any key:

- The log and the store have the same unit: the store answers.
- The log has it, and the store has none or another one: the key is missing. Who needs it waits, and none is made.
- The log does not have it: the key never existed.

Erasures are in the log, too, and are repeated in a store that lacks them before it answers.
"""

from __future__ import annotations

import hmac
import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol

import msgspec

from sluicegate.schemas.errors import BadInput, NoSuchKey, Unavailable
from sluicegate.schemas.events import KeyIssued, KeysErased, KeysMade
from sluicegate.schemas.key_ids import KeyId, job_key, month_of
from sluicegate.schemas.payload import framed
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.identity import AHEAD_MAX_MS
from sluicegate.streams.keys.request import ErasedUnit, Erasure, Seed, StoreStatus
from sluicegate.streams.keys.store import KeyStore, check_erasure, never_made

log = logging.getLogger(__name__)

BUSY_SEC_MAX: Final = 10.0
NAMED_MAX: Final = 100
"""How many missing units a status names."""
AHEAD_DAYS: Final = 28
"""A backup holds the keys that today's agents will use for at least so long."""
ISSUED_MAX: Final = 100_000
"""How many recorded keys are remembered. One that is forgotten is only recorded again."""
KeyEvent = KeysMade | KeysErased
Unit = tuple[str, str]
"""Agent and month."""
_Erased = tuple[str, str, str | None, str | None]


class KeyLog(Protocol):
    """The topic `key.events`. Raises Unavailable."""

    def read(self) -> list[KeyEvent]:
        """The events since the last call, up to the current end."""
        ...

    def write(self, event: KeyEvent | KeyIssued) -> None:
        """Add an event, and wait until it is stored."""
        ...


class Ledger:
    """The keys of one tenant. Safe to share between threads. Raises Unavailable without the store or the log."""

    def __init__(
        self, store: KeyStore, events: KeyLog, tenant: str, master: bytes, clock: Callable[[], int] = now_ms
    ) -> None:
        """``master`` proves events: a stolen Kafka password must not be enough to erase or block keys."""
        self._store, self._events, self._tenant, self._master, self._clock = store, events, tenant, master, clock
        self._lock = threading.Lock()
        self._made: dict[Unit, int] = {}
        self._erased: dict[_Erased, KeysErased] = {}
        self._stored: dict[Unit, int] = {}
        self._usable: set[Unit] = set()
        self._missing: set[Unit] = set()
        self._issued: set[str] = set()
        self._changes = 0
        """What `KeyStore.changes` was when both last agreed."""
        self._agreed = False

    def seed(self, key_id: KeyId, create: bool = False) -> Seed:
        """The seed above a key. Raises NoSuchKey, and Unavailable for a key that is missing."""
        unit = key_id.agent_id, key_id.month
        if unit not in self._usable or self._store.changes() != self._changes:
            with self._agreeing():
                if unit not in self._made and self._begun(unit) and (create or unit in self._stored):
                    self._store.seed(key_id, create=True)
                    self._agree()
                if unit in self._missing:
                    raise Unavailable(_lacks(unit))
                if unit not in self._usable:
                    raise never_made(key_id)
        try:
            return self._store.seed(key_id)
        except NoSuchKey:  # the file was replaced just now
            raise Unavailable(_lacks(unit)) from None

    def record_issued(self, event: KeyIssued) -> None:
        """Write to the log that a reviewer gets a key, unless this process has written the same before."""
        proof = self._proof(event)
        if proof in self._issued:
            return
        with self._alone():
            self._events.write(msgspec.structs.replace(event, proof=proof))
            if len(self._issued) >= ISSUED_MAX:
                self._issued.clear()
            self._issued.add(proof)

    def compare(self) -> None:
        """Bring store and log into agreement, if the store is new to this process or somebody else has changed it."""
        if self._store.changes() != self._changes:
            with self._agreeing():
                pass

    def status(self) -> StoreStatus:
        """What the last comparison found. Never waits."""
        missing = sorted(self._missing)
        return StoreStatus(len(self._made), len(missing), missing[:NAMED_MAX])

    def generation(self) -> str:
        """A text that changes when keys are erased, go missing or come back."""
        if not self._agreed or self._store.changes() != self._changes:
            with self._agreeing():
                pass
        return f"{len(self._erased)}/{len(self._missing)}"

    def lacks(self, key_id: KeyId) -> bool:
        """Whether the last comparison found that this key is missing. Never waits."""
        return (key_id.agent_id, key_id.month) in self._missing

    def erase(self, asked: Erasure, by: str) -> tuple[ErasedUnit, ...]:
        """Erase keys, and say so in the log. Erasing a month that is missing gives it up. Raises BadInput."""
        check_erasure(asked.reason, asked.months)
        if not asked.agent_id and not asked.job_id:
            raise BadInput("name an agent or a job, to say whose data is erased")
        with self._agreeing():
            self._agree()  # a month may have begun for which keys were made in advance
            months = asked.months or {month for _, month in self._made}
            missing = [unit for unit in sorted(self._missing) if asked.agent_id in ("", unit[0]) and unit[1] in months]
            if missing and asked.job_id:
                raise BadInput(f"nothing was erased: {_lacks(missing[0])}")
            for agent_id, month in missing:
                at_ms = self._clock()
                given_up = KeysErased(agent_id=agent_id, month=month, reason=asked.reason, by=by, erased_at_ms=at_ms)
                self._store.erase_again(self._tenant, [given_up])
            self._agreed = False
            if asked.job_id:
                units = self._store.erase_job(
                    self._tenant, asked.agent_id or None, asked.job_id, asked.reason, by, months
                )
            else:
                units = self._store.erase_agent(self._tenant, asked.agent_id, asked.reason, by, months)
            self._agree()
        return tuple(
            ErasedUnit(each.agent_id, each.month, each.before and (each.agent_id, each.month) not in missing)
            for each in units
        )

    def backup(self) -> bytes:
        """A copy of the store. Keys of the coming month are made first, or a backup would end with its month."""
        with self._agreeing():
            if self._missing:
                raise Unavailable(f"no backup was made: {_lacks(min(self._missing))}")
            now = self._clock()
            for agent_id in {
                agent_id for agent_id, month in self._made if month >= month_of(now - AHEAD_DAYS * DAY_MS)
            }:
                for at_ms in (now, now + AHEAD_DAYS * DAY_MS):
                    self._store.seed(job_key(self._tenant, agent_id, at_ms, ""), create=True)
            self._agree()
            return self._store.copy()

    @contextmanager
    def _agreeing(self) -> Iterator[None]:
        """This thread alone, with a store that agrees with the whole log."""
        with self._alone():
            self._read()
            if not self._agreed or self._store.changes() != self._changes:
                self._agree()
            yield

    @contextmanager
    def _alone(self) -> Iterator[None]:
        if not self._lock.acquire(timeout=BUSY_SEC_MAX):
            raise Unavailable("the key service is waiting for Kafka; try again")
        try:
            yield
        finally:
            self._lock.release()

    def _agree(self) -> None:
        """Tell the log what only the store knows, and repeat in the store what the log has erased."""
        self._agreed, changes = False, self._store.changes()
        self._stored = self._store.units(self._tenant)
        erased = {_what(each): each for each in self._store.erasures(self._tenant)}
        news: list[KeyEvent] = [
            KeysMade(agent_id=unit[0], month=unit[1], made_at_ms=at_ms)
            for unit, at_ms in self._stored.items()
            if unit not in self._made and self._begun(unit)
        ]
        for event in news + [each for what, each in erased.items() if what not in self._erased]:
            self._events.write(msgspec.structs.replace(event, proof=self._proof(event)))
        self._read()
        if again := [each for what, each in self._erased.items() if what not in erased]:
            log.warning("the key store is older than the log: %d erasures are applied again", len(again))
            self._store.erase_again(self._tenant, again)
        other = {unit for unit, at_ms in self._made.items() if self._stored.get(unit) != at_ms}
        missing = {unit for unit in other if (*unit, None, None) not in self._erased}
        for unit in sorted(missing - self._missing):
            log.error("%s", _lacks(unit))
        self._missing, self._usable = missing, self._made.keys() - missing
        self._agreed, self._changes = True, changes

    def _read(self) -> None:
        for event in self._events.read():
            if not hmac.compare_digest(event.proof.encode(), self._proof(event).encode()):
                log.error("an event in `key.events` is ignored: it was not written with this `agents.master`")
                continue
            self._agreed = False
            if isinstance(event, KeysMade):  # if two stores make the same unit, the first one counts
                self._made.setdefault((event.agent_id, event.month), event.made_at_ms)
            else:
                self._erased.setdefault(_what(event), event)

    def _proof(self, event: KeyEvent | KeyIssued) -> str:
        fields = msgspec.json.encode(msgspec.structs.replace(event, proof=""), order="sorted")
        return hmac.digest(
            self._master, framed(b"sluicegate.key_event.v1", self._tenant.encode(), fields), "sha256"
        ).hex()

    def _begun(self, unit: Unit) -> bool:
        """Keys that were made in advance do not exist for anybody until their month begins."""
        return unit[1] <= month_of(self._clock() + AHEAD_MAX_MS)


def _what(event: KeysErased) -> _Erased:
    return event.agent_id, event.month, event.key_class, event.job_digits


def _lacks(unit: Unit) -> str:
    return (
        f"the key store lacks the keys of agent `{unit[0]}` for {unit[1]}, which the log names; "
        "restore a newer backup, as docs/keys.md describes"
    )
