"""The parts of a large output can be read only as far as review has released them."""

from __future__ import annotations

import base64
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import pytest

from sluicegate.grants.large_outputs import PartKeys, join_output, split_output
from sluicegate.grants.outcomes import Finished
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.errors import SealingError
from sluicegate.schemas.events import Result, StoredPart
from sluicegate.testing.tenant import CODEC, TENANT
from tests.support.adapters.conformance import make_png
from tests.support.worlds.erasure_world import SSN, TOKEN, make_erasure_world, make_granted_job

SALT: Final = b"s" * 16
LONG_TEXT: Final = "a line of the report\n" * 50_000


class LargeJob:
    """Job `j1` with this output. ``records`` stands for the Kafka topic of the parts."""

    def __init__(self, folder: Path, output: Any) -> None:
        self.world = world = make_erasure_world(folder)
        make_granted_job(world)
        world.start(grant := world.grants("j1")[-1])
        split = split_output(world.policy, json.dumps(output).encode(), SALT, grant.topic, TENANT)
        keys = PartKeys(world.keys, grant.payload.key_id)
        self.records = {keys.name(label): list(keys.encrypt(label, part)) for label, part in split.parts.items()}
        parts = tuple(StoredPart(part_id=part_id, partition=0, offset=0) for part_id in self.records)
        finished = Finished(grant=grant, succeeded=True, content=split.content, api_review=split.review, parts=parts)
        events = WorkerEvents(CODEC, "w1", world.keys)
        world.write_unsigned(
            "job.outputs", grant.agent_id, CODEC.decode(events.build_output(finished, (), (), SALT)[0].value)
        )
        world.run()

    def join(self, *, pretends_whole: bool = False) -> Any:
        def read(parts: Sequence[StoredPart]) -> dict[str, list[bytes]]:
            return {part.part_id: self.records[part.part_id] for part in parts if part.part_id in self.records}

        result = self.world.last("job.results", Result)
        assert result.output is not None
        is_redacted = result.output_safety_decision == "REDACT" and not pretends_whole
        return join_output(result.output, result.parts, self.world.keys, read, is_redacted=is_redacted)


@pytest.mark.parametrize("finding", [SSN, TOKEN])
def test_the_reader_of_a_redacted_document_cannot_open_the_whole_one(tmp_path: Path, finding: str) -> None:
    """The agent has the job's key, and may have a copy of the topic."""
    job = LargeJob(tmp_path, {"text": f"{LONG_TEXT} found {finding}"})
    if finding == TOKEN:
        job.world.decide("j1", "approve", choice="release_redacted")
    assert job.join()["text"].endswith("found [REDACTED]")
    assert job.join(pretends_whole=True).startswith("[application/json")
    assert job.world.verify().faults == []


def test_a_part_that_is_gone_keeps_its_summary_and_a_changed_one_is_an_error(tmp_path: Path) -> None:
    """Expiry is expected, but tampering is detected."""
    output = {"picture": base64.b64encode(make_png(1_500_000)).decode()}
    job = LargeJob(tmp_path, output)
    assert (job.join() == output) is True
    (values,) = job.records.values()
    values[:2] = values[1::-1]
    with pytest.raises(SealingError):
        job.join()
    job.records.clear()
    assert job.join()["picture"].startswith("[image/png")
