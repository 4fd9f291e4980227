from __future__ import annotations

import random

import pytest

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.engine import Record
from sluicegate.worker.partition_state import WAITING_MAX, PartitionState, WaitingGrant
from tests.support.worlds.clients_events import grant


def at(offset: int) -> WaitingGrant:
    return WaitingGrant(Record("job.grants.default", 0, offset, b"j1", b"", (), 0), grant(grant_id=f"g{offset}"))


def test_position_passes_what_is_taken_in_order() -> None:
    """Grants taken in order move the position and need no metadata."""
    intake = PartitionState(5)
    intake.add(at(5))
    assert intake.compute_commit([5]) == (6, "")


def test_position_stays_at_a_waiting_grant() -> None:
    """A grant of a paused scope keeps the position, and those behind it are taken all the same."""
    intake = PartitionState(5)
    for offset in (5, 6, 7):
        intake.add(at(offset))
    position, metadata = intake.compute_commit([6])
    assert position == 5
    anew = PartitionState(position, metadata)
    assert [offset for offset in (5, 6, 7) if anew.add(at(offset))] == [5, 7]


def test_commit_while_the_window_is_read_again_forgets_nothing() -> None:
    """A worker that restarts and commits before it has read its window whole takes no grant twice and loses none."""
    first = PartitionState(0)
    for offset in range(6):
        first.add(at(offset))
    again = PartitionState(*first.compute_commit([1, 2, 4]))  # 0, 3 and 5 wait
    again.add(at(0))
    third = PartitionState(*again.compute_commit([0]))
    assert [offset for offset in range(6) if third.add(at(offset))] == [3, 5]


def test_record_read_twice_is_not_judged_twice() -> None:
    """A record that is read again after a seek is skipped."""
    intake = PartitionState(5)
    assert intake.add(at(5))
    assert not intake.add(at(5))


def test_metadata_of_the_fullest_window_fits_the_broker() -> None:
    """Kafka takes at most 4,096 bytes of metadata with an offset."""
    intake = PartitionState(10**15)
    for offset in range(WAITING_MAX):
        intake.add(at(10**15 + offset * 10**9))
    assert len(intake.compute_commit([10**15 + 10**9])[1]) < 4_096


def test_unknown_offset_metadata_ends_the_worker() -> None:
    """A worker that cannot read which grants are taken must not guess."""
    with pytest.raises(InvariantBroken, match="another version wrote it"):
        PartitionState(5, "something else")


def test_any_order_of_taking_and_restarting_takes_each_grant_once() -> None:
    """Whatever waits, whatever restarts (seeded): each grant is taken exactly once."""
    for seed in range(200):
        rng = random.Random(seed)
        log = sorted(rng.sample(range(100), 30))
        position, metadata, taken = 0, "", list[int]()
        while len(taken) < len(log):
            intake = PartitionState(position, metadata)
            for offset in (found for found in log if found >= position):
                if intake.add(at(offset)) and rng.random() < 0.5:
                    some = [found for found in intake.waiting if rng.random() < 0.4]
                    if some:
                        position, metadata = intake.compute_commit(some)
                        intake.mark_taken(some)
                        taken += some
                if rng.random() < 0.1:
                    break
        assert sorted(taken) == log, f"seed {seed}"
