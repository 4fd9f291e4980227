"""Run single iterations of a worker's loop, without a broker."""

from __future__ import annotations

from typing import Any

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.transact import NothingWritten
from sluicegate.worker.partition_state import WaitingGrant
from sluicegate.worker.runtime import Worker

CODEC = Codec(get_registry(""))


class Grants:
    """A fake grant consumer with a fixed list of waiting grants."""

    def __init__(self, *waiting: WaitingGrant) -> None:
        self.waiting, self.assigned = list(waiting), True

    def poll(self, _: float) -> None:
        pass

    def take_questions(self) -> list[Any]:
        return []

    def list_passed(self) -> list[WaitingGrant]:
        return []

    def list_withdrawn(self) -> set[str]:
        return set()

    def may_be_withdrawn(self, _: WaitingGrant) -> bool:
        return False

    def restore(self, waiting: WaitingGrant) -> WaitingGrant:
        return waiting

    def build_commit(self, _: list[WaitingGrant]) -> tuple[list[OutputRecord], list[Any]]:
        return [], []

    def get_group_metadata(self) -> None:
        return None

    def mark_taken(self, taken: list[WaitingGrant]) -> None:
        self.waiting = [waiting_grant for waiting_grant in self.waiting if waiting_grant not in taken]


class RecordingTransactor:
    """A fake transactor that records events, and aborts any transaction that takes grants."""

    def __init__(self) -> None:
        self.events: list[Event] = []

    def commit(self, outs: list[OutputRecord], *taking: Any) -> list[Any]:
        if taking:
            raise NothingWritten("a rebalance")
        self.events += [CODEC.decode(out.value) for out in outs]
        return []


def run_iteration(
    of: Worker, grants: Grants, control: Any, written: RecordingTransactor | None = None
) -> RecordingTransactor:
    """Run one iteration of the worker's loop."""
    given: Any = RecordingTransactor() if written is None else written
    with_grants: Any = grants
    of._tick(given, with_grants, control)
    recording_transactor: RecordingTransactor = given
    return recording_transactor
