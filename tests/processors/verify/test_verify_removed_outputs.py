"""Verify once raw outputs are only in the scheduled archive, which has removed their content."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.processors.clickhouse.projection import to_rows
from sluicegate.processors.outputs import content_review
from sluicegate.schemas.events import Output, Parked, Refused, Result
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.topics import DEAD_LETTERS, OUTPUTS, RESULTS
from sluicegate.streams.log.archiving import remove_output
from sluicegate.streams.log.merkle import hash_record
from tests.support.worlds.erasure_world import (
    FILES,
    SSN,
    TOKEN,
    ErasureWorld,
    finish,
    make_erasure_world,
    make_finished_job,
    make_granted_job,
    make_quarantined_job,
)
from tests.support.worlds.world import CODEC, policy_files


@pytest.fixture(params=["encrypted", "plain"])
def world(request: pytest.FixtureRequest, tmp_path: Path) -> ErasureWorld:
    return make_erasure_world(tmp_path) if request.param == "encrypted" else ErasureWorld(policy_files(**FILES))


def archived(world: ErasureWorld) -> list[Record]:
    return [remove_output(record, CODEC) for record in world.records()]


def test_an_output_that_was_delivered_unchanged_is_still_recomputed(world: ErasureWorld) -> None:
    """Its result has the same content, from which the envelope of the worker can be made again."""
    make_granted_job(world)
    finish(world, {"ok": True})
    report = world.verify(archived(world))
    assert (report.faults, report.as_recorded, report.recomputed) == ([], {}, world.verify().recomputed)


def test_a_redaction_is_taken_as_recorded(world: ErasureWorld) -> None:
    """What was redacted is nowhere. Rows in ClickHouse and the leaves of the tree still fit."""
    make_finished_job(world)
    records = archived(world)
    report = world.verify(records)
    assert (report.faults, report.as_recorded) == ([], {"Result": 1})
    assert not any(SSN.encode() in record.value for record in records)
    assert list(map(hash_record, records)) == list(map(hash_record, world.records()))
    assert [to_rows(record, CODEC) for record in records] == [to_rows(record, CODEC) for record in world.records()]


@pytest.mark.parametrize("bytes_max", [content_review.REQUEST_BYTES_MAX, 1])
@pytest.mark.parametrize(
    ("choice", "word"), [("release", "approve"), ("release_redacted", "approve"), ("destroy", "deny")]
)
def test_a_held_output_is_verified(
    world: ErasureWorld, monkeypatch: pytest.MonkeyPatch, bytes_max: int, choice: str, word: Any
) -> None:
    """Also one whose request had no room for the redacted form."""
    monkeypatch.setattr(content_review, "REQUEST_BYTES_MAX", bytes_max)
    make_quarantined_job(world)
    world.decide("j1", word, choice=choice)
    assert world.verify(archived(world)).faults == []


@pytest.mark.parametrize("value", [{"ok": True}, {"ssn": SSN}, {"token": TOKEN}])
def test_an_output_that_came_before_its_start_is_verified(world: ErasureWorld, value: Any) -> None:
    """It is reviewed in the step of another input."""
    make_granted_job(world)
    world.finish(grant := world.grants("j1")[-1], json.dumps(value).encode())
    world.start(grant)
    assert world.events(RESULTS, Parked)
    assert world.verify(archived(world)).faults == []


def test_refused_outputs_are_verified(world: ErasureWorld) -> None:
    """One with a wrong hash, one whose signature does not match, and one too many."""
    make_granted_job(world)
    world.start(grant := world.grants("j1")[-1])
    world.finish(grant, b"1", output_hash="0" * 64)
    record = world.log.records(OUTPUTS)[-1]
    forged = CODEC.encode(replace(world.last(OUTPUTS, Output), attempt=2))
    world.log.append(OutputRecord(OUTPUTS, record.key, forged, record.headers))
    world.finish(grant, b"2")
    world.finish(grant, b"3")
    assert [event.code for event in world.events(RESULTS, Refused)] == ["hash_mismatch", "bad_signature", "late"]
    assert world.verify(archived(world)).faults == []


def test_an_output_that_could_not_be_processed_is_verified(
    world: ErasureWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its dead letter has the whole record."""
    make_granted_job(world)
    monkeypatch.setattr(content_review, "_review", lambda *_: 1 // 0)
    finish(world, {"ok": True})
    assert world.log.records(DEAD_LETTERS)
    assert world.verify(archived(world)).faults == []


def test_a_removed_output_is_verified_after_an_erasure(tmp_path: Path) -> None:
    """Erasure and removal are independent of each other."""
    make_quarantined_job(world := make_erasure_world(tmp_path))
    world.decide("j1", "approve", choice="release")
    world.erase("j1")
    assert world.verify(archived(world)).faults == []


def test_a_removed_output_in_kafka_is_a_fault(world: ErasureWorld) -> None:
    """Only the archive can say that it has removed an output."""
    make_finished_job(world)
    assert not world.verify([replace(record, original_sha256=b"") for record in archived(world)]).clean


def test_what_needs_no_content_is_still_compared(world: ErasureWorld) -> None:
    """Here the result names another output."""
    make_finished_job(world)
    result = world.last(RESULTS, Result)
    before, after = CODEC.encode(result), CODEC.encode(replace(result, output_hash="0" * 64))
    records = [replace(record, value=after) if record.value == before else record for record in archived(world)]
    assert any("`output_hash`" in fault.message for fault in world.verify(records).faults)
