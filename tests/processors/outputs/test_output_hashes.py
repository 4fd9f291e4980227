"""Nobody can confirm a guess about an output from the hashes in the log."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Final

import pytest

from sluicegate.grants.outcomes import Finished
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.errors import KeyErased, SealingError
from sluicegate.schemas.events import Output, Result
from sluicegate.schemas.key_ids import QUARANTINE, parse_key_id
from sluicegate.schemas.payload import hash_payload
from sluicegate.schemas.sealing import open_with
from sluicegate.testing.tenant import CODEC
from tests.support.worlds.erasure_world import ErasureWorld, make_erasure_world, make_granted_job

PLAIN: Final = b'{"pregnant":true}'
REDACTED: Final = b'{"ssn":"536-90-4399"}'
HELD: Final = json.dumps({"note": "use ghp_" + "a1B2c3D4e5F6g7H8i9J0k1L2m3N4o5P6q7R8"}).encode()


@pytest.fixture
def world(tmp_path: Path) -> ErasureWorld:
    return make_erasure_world(tmp_path)


def run_job(world: ErasureWorld, content: bytes) -> None:
    """Run job `j1`, and report its output with the code of a real worker."""
    make_granted_job(world)
    grant = world.grants("j1")[-1]
    world.start(grant)
    events = WorkerEvents(CODEC, "w1", world.keys)
    (record,) = events.build_output(Finished(grant=grant, succeeded=True, content=content), ())
    world.write_unsigned("job.outputs", grant.agent_id, CODEC.decode(record.value))
    world.run()


@pytest.mark.parametrize(
    ("content", "choice", "decision"),
    [
        (PLAIN, None, "ALLOW"),
        (REDACTED, None, "REDACT"),
        (HELD, "release", "ALLOW"),
        (HELD, "release_redacted", "REDACT"),
    ],
)
def test_only_somebody_who_can_read_an_output_can_compute_its_hash(
    world: ErasureWorld, content: bytes, choice: str | None, decision: str
) -> None:
    """The salt of a redacted result must not help its reader to guess what was removed."""
    run_job(world, content)
    if choice is not None:
        world.decide("j1", "approve", choice=choice)
    result = world.last("job.results", Result)
    assert (result.output_safety_decision, result.output is None) == (decision, False)
    assert result.output is not None
    released, salt = world.keys.open(result.output)
    assert result.output_hash != hashlib.sha256(content).hexdigest()
    assert result.result_hash == hash_payload(released, salt)
    assert (result.output_hash == hash_payload(content, salt)) == (decision == "ALLOW")
    assert world.verify().faults == []
    world.erase("j1")
    assert world.verify().faults == []


def test_the_salt_of_a_redacted_result_does_not_follow_from_the_log(tmp_path: Path) -> None:
    """Two tenants with the same history get different hashes."""
    hashes = set()
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
        run_job(world := make_erasure_world(tmp_path / name), REDACTED)
        hashes.add(world.last("job.results", Result).result_hash)
    assert len(hashes) == 2


@pytest.mark.parametrize("content", [PLAIN, REDACTED, HELD])
def test_the_key_of_a_job_does_not_open_what_its_worker_returned(world: ErasureWorld, content: bytes) -> None:
    """An agent has its job's key, and may obtain a copy of the log, such as an archive."""
    run_job(world, content)
    raw, job_key_id = world.last("job.outputs", Output).output, world.grants("j1")[-1].payload.key_id
    assert parse_key_id(raw.key_id).key_class == QUARANTINE
    with pytest.raises(SealingError):
        open_with(world.keys.leaf(job_key_id), raw)
    if content != HELD:
        released = world.last("job.results", Result).output
        assert released is not None
        assert released.key_id == job_key_id
    world.erase("j1")
    with pytest.raises(KeyErased):
        world.keys.open(raw)
