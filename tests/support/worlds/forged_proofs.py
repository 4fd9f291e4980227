"""A tenant with a job to prove, and helpers that forge its proof with the log's own key."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from sluicegate.processors.tree.proof import Proof
from sluicegate.streams.log.notes import sign_note
from tests.support.worlds.erasure_world import SSN, ErasureWorld, finish, make_erasure_world, pay
from tests.support.worlds.tree_world import KEY, LOG_KEY, SignedLog
from tests.support.worlds.world import CODEC, World

RECIPIENT = "customer-4711"


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> ErasureWorld:
    """An approved payment of 840 USD that has run, and another that was denied."""
    world = make_erasure_world(tmp_path_factory.mktemp("keys"))
    pay(world, amount=840, to=RECIPIENT)
    world.decide("j1", "approve", constraints='{"max_runtime_sec":30}')
    finish(world, {"ssn": SSN})
    pay(world, "j2", amount=1400)
    return world


def sign_anew(proof: Proof) -> Proof:
    proof.signature = sign_note(proof.build_statement(), KEY, LOG_KEY)
    return proof


def forge(world: World, cls: type, change: Callable[[Any], Any], index: int = 0) -> SignedLog:
    """Change the first event of a class, or that at ``index``, and sign a new tree."""
    records = world.records()
    at = [at for at, record in enumerate(records) if type(CODEC.decode(record.value)) is cls][index]
    records[at] = msgspec.structs.replace(records[at], value=CODEC.encode(change(CODEC.decode(records[at].value))))
    return SignedLog(world, records)
