"""What the commands that read the log select and decode, without Kafka."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from sluicegate.cli.log.since import read_topics
from sluicegate.cli.log.tail import EventFilter
from sluicegate.cli.main import run
from sluicegate.cli.output import Output
from sluicegate.schemas.catalogue import list_all_versions
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Decision
from sluicegate.streams.contract.registry import FileRegistry
from sluicegate.streams.contract.topics import DECISIONS
from sluicegate.streams.log.copy import write_copy
from tests.support.worlds.world import CODEC, World


def test_an_event_without_a_request_does_not_widen_the_filter_for_a_queue() -> None:
    """The offer of a permit names a queue, but no request. Afterwards, every event without a request was shown."""
    events: list[Any] = [
        SimpleNamespace(queue="finance"),
        SimpleNamespace(job_id="unrelated"),
        SimpleNamespace(queue="finance", request_id="r1"),
        SimpleNamespace(request_id="r1"),
    ]
    assert list(map(EventFilter(queue="finance").accepts, events)) == [True, False, True, True]


def test_the_filter_for_a_queue_forgets_its_oldest_requests_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """At its limit, it used to ignore all new requests, so a long-running `tail` showed no more verdicts."""
    monkeypatch.setattr("sluicegate.cli.log.tail.REQUESTS_MAX", 2)
    opened: list[Any] = [SimpleNamespace(queue="finance", request_id=name) for name in ("r1", "r2", "r3")]
    answered: list[Any] = [SimpleNamespace(request_id=name) for name in ("r1", "r2", "r3")]
    assert list(map(EventFilter(queue="finance").accepts, opened + answered))[3:] == [False, True, True]


def test_a_report_reads_a_copy_with_the_schema_ids_of_that_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The tenant had a schema registry, which numbers schemas in its own way. The auditor's machine has none."""
    monkeypatch.chdir(tmp_path)
    registry = FileRegistry({number: version.id for number, version in enumerate(list_all_versions(), 1)})
    world = World()
    world.submit("j", "job.crm.read")
    record = next(record for record in world.records() if record.topic == DECISIONS)
    decision = CODEC.decode(record.value)
    assert isinstance(decision, Decision)
    copy = tmp_path / "log.jsonl"
    renumbered = msgspec.structs.replace(record, value=Codec(registry).encode(decision))
    write_copy(copy, "default", 1, {}, [renumbered], registry)
    assert json.loads(copy.read_text().splitlines()[0])["schema_ids"]

    codec, records = read_topics(Output(False), copy, [DECISIONS])
    assert [codec.decode(record.value) for record in records] == [decision]


def test_a_digit_that_is_no_number_is_bad_input(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Python takes `²` for a digit, but cannot convert it."""
    monkeypatch.chdir(tmp_path)
    assert run(["up", "--instances", "gate=²"]) == 2
    assert "is not a NAME=COUNT" in capsys.readouterr().err
    assert run(["up", "--instances", "api=2"]) == 2
    assert "sluicegate run api --instance 1" in capsys.readouterr().err
