from __future__ import annotations

import random

import pytest

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.identity import ISSUED_AT
from sluicegate.worker.partition_state import WAITING_MAX, PartitionState, PoolPosition, WaitingGrant
from sluicegate.worker.positions import choose_position, encode_metadata
from sluicegate.worker.turns import AgentTurns
from tests.support.worlds.clients_events import grant

GRANT = grant()


def at(offset: int, appended_ms: int = 0, issued_ms: int = 0) -> WaitingGrant:
    headers = ((ISSUED_AT, b"%d" % issued_ms),)
    return WaitingGrant(Record("job.grants.default", 0, offset, b"j1", b"", headers, appended_ms), GRANT)


def test_position_passes_what_is_taken_in_order() -> None:
    """Grants taken in order move the position, and none waits."""
    intake = PartitionState(PoolPosition(read_to=5))
    intake.add(at(5))
    assert intake.compute_position([5]) == PoolPosition(seq=1, read_to=6)


def test_position_stays_at_a_waiting_grant() -> None:
    """A grant of a paused scope keeps the position, and those behind it are taken all the same."""
    intake = PartitionState(PoolPosition(read_to=5))
    for offset in (5, 6, 7):
        intake.add(at(offset))
    position = intake.compute_position([6])
    assert position.first_offset == 5
    anew = PartitionState(position)
    assert [offset for offset in (5, 6, 7) if anew.add(at(offset))] == [5, 7]


def test_commit_while_the_window_is_read_again_forgets_nothing() -> None:
    """A worker that restarts and commits before it has read its window whole takes no grant twice and loses none."""
    first = PartitionState(PoolPosition(read_to=0))
    for offset in range(6):
        first.add(at(offset))
    again = PartitionState(first.compute_position([1, 2, 4]))  # 0, 3 and 5 wait
    again.add(at(0))
    third = PartitionState(again.compute_position([0]))
    assert [offset for offset in range(6) if third.add(at(offset))] == [3, 5]


def test_record_read_twice_is_not_judged_twice() -> None:
    """A record that is read again after a seek is skipped."""
    intake = PartitionState(PoolPosition(read_to=5))
    assert intake.add(at(5))
    assert not intake.add(at(5))


def test_metadata_of_the_fullest_window_fits_the_broker() -> None:
    """Kafka takes at most 4,096 bytes of metadata with an offset."""
    intake = PartitionState(PoolPosition(read_to=10**15))
    for offset in range(WAITING_MAX):
        intake.add(at(10**15 + offset * 10**9))
    assert len(encode_metadata(intake.compute_position([10**15 + 10**9]))) <= 4_096


def test_an_unreadable_position_ends_the_worker() -> None:
    """A worker that cannot read which grants are taken must not guess."""
    with pytest.raises(InvariantBroken, match="another version wrote it"):
        choose_position(b"something else", "")


def test_any_order_of_taking_and_restarting_takes_each_grant_once() -> None:
    """Whatever waits, whatever restarts (seeded): each grant is taken exactly once."""
    for seed in range(200):
        rng = random.Random(seed)
        log = sorted(rng.sample(range(100), 30))
        position, taken = PoolPosition(read_to=0), list[int]()
        while len(taken) < len(log):
            intake = PartitionState(position)
            for offset in (found for found in log if found >= position.first_offset):
                if intake.add(at(offset)) and rng.random() < 0.5:
                    some = [found for found in intake.waiting if rng.random() < 0.4]
                    if some:
                        position = intake.compute_position(some)
                        intake.mark_taken(some)
                        taken += some
                if rng.random() < 0.1:
                    break
        assert sorted(taken) == log, f"seed {seed}"


def test_the_later_of_the_two_copies_of_a_position_counts() -> None:
    """Either copy may have lost its last commits, and an administrator's tool may have replaced the metadata."""
    earlier, later = (encode_metadata(PoolPosition(seq=seq, read_to=seq)) for seq in (1, 2))
    for stored, metadata in ((earlier, later), (later, earlier), ("", later), (later, ""), (later, "reset by Olga")):
        assert choose_position(stored.encode(), metadata).read_to == 2


def test_offsets_that_kafka_uses_again_have_new_grants() -> None:
    """A new grant is not skipped. A copy of an older grant is marked, also after a restart."""
    intake = PartitionState(PoolPosition(read_to=10, read_at_ms=1_000))
    assert not intake.add(at(3, appended_ms=1_000))
    assert intake.add(at(4, appended_ms=2_000, issued_ms=1_990))
    assert not intake.waiting[4].may_be_repeated
    restarted = PartitionState(intake.compute_position([4]))
    assert restarted.add(at(5, appended_ms=2_000, issued_ms=990))
    assert restarted.waiting[5].may_be_repeated


def test_agents_that_keep_coming_back_do_not_starve_a_backlog() -> None:
    """With one slot, an agent that has just been served goes behind all agents that are waiting."""
    turns, served = AgentTurns(), [""]
    for _ in range(9):
        waiting = [agent for agent in ("backlog", "x", "y") if agent == "backlog" or agent != served[-1]]
        served.append(next(turns.order({agent: [agent] for agent in waiting}, running=())))
        turns.record_start(served[-1])
    assert all({*served[start : start + 4]} == {"backlog", "x", "y"} for start in range(1, 6))
