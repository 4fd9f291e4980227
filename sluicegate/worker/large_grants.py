"""Limit the memory that waiting grants take, so that a worker can read past one agent's backlog of large jobs.

A large grant waits without its payload. Its record is kept here while there is room. Otherwise the record is read from
Kafka again when it is needed, together with the next records of the same agent.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Grant
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.worker.partition_state import WaitingGrant

SMALL_BYTES_MAX: Final = 2_048
"""A grant whose record has at most this size always stays in memory."""
AGENT_BYTES_MAX: Final = 8 * 2**20
TOTAL_BYTES_MAX: Final = 4 * AGENT_BYTES_MAX


class LargeGrants:
    """The records of a worker's large waiting grants. ``fetch`` reads records from Kafka."""

    def __init__(self, codec: Codec, fetch: Callable[[Collection[Position]], Mapping[Position, Record]]) -> None:
        self._codec, self._fetch = codec, fetch
        self._sizes: dict[Position, int] = {}
        self._records: dict[Position, Record] = {}
        self._agent_bytes = Counter[str]()

    def shrink(self, waiting: WaitingGrant) -> WaitingGrant:
        """Return a grant that was just read in the form in which it waits."""
        record, grant = waiting.record, waiting.grant
        if len(record.value) <= SMALL_BYTES_MAX:
            return waiting
        waiting = replace(waiting, record=replace(record, value=b""))
        if grant is None:
            return waiting
        self._sizes[get_position(record)] = len(record.value)
        self._records.pop(get_position(record), None)  # Kafka may have used the offset again
        self._keep(grant.agent_id, record)
        return replace(waiting, grant=replace(grant, payload=replace(grant.payload, content=b"")), lacks_payload=True)

    def restore(self, waiting: WaitingGrant, backlog: Iterable[WaitingGrant]) -> WaitingGrant:
        """Return a waiting grant with its payload. ``backlog`` lists all waiting grants. Raises Unavailable."""
        if waiting.grant is None or not waiting.lacks_payload:
            return waiting
        agent_id, position = waiting.grant.agent_id, get_position(waiting.record)
        record = self._records.get(position)
        if record is None:
            found = self._fetch({position, *self._choose_next(agent_id, backlog)})
            for fetched in found.values():
                self._keep(agent_id, fetched)
            record = found.get(position)
        grant = None if record is None else self._codec.decode(record.value)
        if record is None or not isinstance(grant, Grant) or grant.grant_id != waiting.grant.grant_id:
            raise Unavailable(f"Kafka no longer has the grant `{waiting.grant.grant_id}`")
        return replace(waiting, record=record, grant=grant, lacks_payload=False)

    def forget(self, waiting: WaitingGrant) -> None:
        """Free the memory of a grant that no longer waits."""
        self._sizes.pop(get_position(waiting.record), None)
        record = self._records.pop(get_position(waiting.record), None)
        if record is not None and waiting.grant is not None:
            self._agent_bytes -= Counter({waiting.grant.agent_id: len(record.value)})

    def _measure_room(self, agent_id: str) -> int:
        return min(AGENT_BYTES_MAX - self._agent_bytes[agent_id], TOTAL_BYTES_MAX - self._agent_bytes.total())

    def _keep(self, agent_id: str, record: Record) -> None:
        if len(record.value) <= self._measure_room(agent_id):
            self._records[get_position(record)] = record
            self._agent_bytes[agent_id] += len(record.value)

    def _choose_next(self, agent_id: str, backlog: Iterable[WaitingGrant]) -> list[Position]:
        """Return the agent's first records that are not in memory, as many as there is room for."""
        chosen, room = [], self._measure_room(agent_id)
        for waiting in backlog:
            position = get_position(waiting.record)
            is_missing = waiting.lacks_payload and position not in self._records
            if is_missing and waiting.grant is not None and waiting.grant.agent_id == agent_id:
                room -= self._sizes[position]
                if room < 0:
                    break
                chosen.append(position)
        return chosen
