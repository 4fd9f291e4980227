"""Find the probes that the log has, for a replay that cannot make their content again. Pure.

That happens without the job's key, or after it was erased. Whether a probe was due, and when, is still recomputed.
"""

from __future__ import annotations

from functools import cached_property

from sluicegate.processors.gate.probe_draws import PREFIX, PendingProbe
from sluicegate.processors.gate.probes import Probe
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import ApprovalRequest, ProbePlanted, TimerFired
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import GATE_TIMERS, REQUESTS
from sluicegate.streams.log.scratch import DiskDict, StoredRecords


class RecordedProbes:
    """The probes of one log."""

    def __init__(self, codec: Codec, records: StoredRecords) -> None:
        self._codec, self._records = codec, records

    def is_timer(self, record: Record) -> bool:
        """Return whether a record is the timer at which the gate makes a probe."""
        event = self._codec.decode_or_none(record.value) if record.topic == GATE_TIMERS else None
        return isinstance(event, TimerFired) and event.timer_id.startswith(PREFIX)

    def find(self, pending: PendingProbe, at_ms: int) -> Probe | None:
        """Return the probe that was made at this time, if it has the agent and the key of its real request."""
        source = pending.source
        if (probe := self._by_source.get(source.request_id)) is None:
            return None
        request = probe[1]
        fields = request.created_at_ms, request.agent_id, request.kind, request.payload.key_id
        return probe if fields == (at_ms, source.agent_id, source.kind, source.payload.key_id) else None

    @cached_property
    def _by_source(self) -> DiskDict[str, Probe]:
        probes: DiskDict[str, Probe] = DiskDict(str, Probe)
        announced: dict[str, ProbePlanted] = {}
        for record in self._records.iter_records(REQUESTS):
            event = self._codec.decode_or_none(record.value)
            if isinstance(event, ProbePlanted) and event.request_id:
                announced[event.request_id] = event
            elif isinstance(event, ApprovalRequest) and (planted := announced.pop(event.request_id, None)):
                probes[planted.source_id] = planted, event
        return probes
