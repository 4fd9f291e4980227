"""An old job or run is found through `job.index`, and a search without the index is slow but never wrong."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Handle, Outcome
from sluicegate.clients.runs import follow_run
from sluicegate.infra.admin import connect_admin
from sluicegate.processors.job_indexer import JobIndexer
from sluicegate.schemas.errors import NoSuchJob
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.topics import DECISIONS, JOB_INDEX, RESULTS, RUNS, to_kafka_name
from sluicegate.streams.kafka.client import Publisher, Tail
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.log import job_index
from sluicegate.streams.log.job_index import SearchAbandoned, encode_entries, find_span
from sluicegate.streams.settings import Settings
from tests.support.cli_runner import Cli
from tests.support.fixtures.clickhouse import sample
from tests.support.fixtures.kafka import TenantFactory, delete_records
from tests.support.worlds.clients_events import closed, decision, make_cause, result
from tests.support.worlds.clients_world import RawClient
from tests.support.worlds.world import CODEC

BLOCK = 16
kafka = pytest.mark.kafka


@given(st.lists(st.sampled_from([0, 1, 0x10000, 0x00010001, 0x01000000, 2**32 - 1]), max_size=20))
def test_a_span_holds_exactly_the_records_of_its_name(hashes: list[int]) -> None:
    """These hashes also occur in the bytes of the entries' offsets, where they must not match."""
    entries = encode_entries([(name, 100 + number) for number, name in enumerate(hashes)], 100)
    for name in (0, 1, 0x10000, 0x00010001, 0x01000000, 2**32 - 1):
        offsets = [100 + number for number, other in enumerate(hashes) if other == name]
        assert find_span(entries, name, 100) == (range(offsets[0], offsets[-1] + 1) if offsets else range(0))


@pytest.fixture
def settings(tenant: TenantFactory, monkeypatch: pytest.MonkeyPatch) -> Settings:
    """A tenant with tiny blocks, so that a few hundred records act like a long log."""
    monkeypatch.setattr(job_index, "BLOCK_OFFSETS", BLOCK)
    settings = tenant(agents=("a",), services=("gate", "outputs", "workflows", "projector", "auditor"), partitions=1)
    keys.make_master(settings)
    keys.create_agent_key(settings, "a")
    return settings


@pytest.fixture
def records_read(monkeypatch: pytest.MonkeyPatch) -> list[Record]:
    """The records of the log that any search reads from now on."""
    seen: list[Record] = []
    read_before = Tail.read_before

    def read_and_count(tail: Tail, ends: Any) -> Iterator[Record]:
        for record in read_before(tail, ends):
            if record.topic != JOB_INDEX:
                seen.append(record)
            yield record

    monkeypatch.setattr(Tail, "read_before", read_and_count)
    return seen


def write_all(settings: Settings, user: str, topic: str, events: list[tuple[str, Event]]) -> None:
    with closing(Publisher(settings, user)) as publisher:
        publisher.publish_all([OutputRecord(topic, key.encode(), CODEC.encode(event), ()) for key, event in events])


def write_other_jobs(settings: Settings, blocks: int) -> None:
    """Fill blocks with other jobs of the agent, whose ids contain `j1`, and with another agent's jobs named `j1`."""
    names = [("a", f"j1{number}") if number % 2 else ("b", "j1") for number in range(blocks * BLOCK)]
    write_all(settings, "gate", DECISIONS, [(agent, decision(agent_id=agent, job_id=job)) for agent, job in names])
    write_all(
        settings, "outputs", RESULTS, [(agent, replace(result(), agent_id=agent, job_id=job)) for agent, job in names]
    )


def write_old_job(settings: Settings, blocks_after: int) -> Handle:
    """Write a job `j1` that ended long after its decision, and return the handle that its agent had at first."""
    gate = RawClient(settings, "gate")
    gate.write(DECISIONS, "a", decision(cause=make_cause(offset=7)))
    write_other_jobs(settings, 2)
    at = RawClient(settings, "outputs").write(RESULTS, "a", result())
    gate.write(DECISIONS, "a", closed("succeeded", cause=make_cause(RESULTS, at.offset), by="outputs"))
    write_other_jobs(settings, blocks_after)
    return Handle.of_job("a", "j1").at(0, 7)


def get_value(outcome: Outcome | Handle) -> Any:
    assert isinstance(outcome, Outcome)
    return outcome.value


@kafka
def test_a_lookup_reads_only_the_job_and_the_newest_block(settings: Settings, records_read: list[Record]) -> None:
    """This holds for an id, a handle and an unknown id, whatever the age. The answer needs no wait."""
    handle = write_old_job(settings, blocks_after=30)
    assert JobIndexer(settings).update() == 64
    with Agent(settings, "a") as agent:
        for look_up in (partial(agent.find, "j1"), partial(agent.resume, handle)):
            records_read.clear()
            assert get_value(look_up().result(0)) == {"rows": 3}
            assert len(records_read) < 2 * BLOCK
        records_read.clear()
        assert agent.find("unknown").state == "submitted"
        assert len(records_read) < BLOCK


@kafka
def test_a_lookup_is_right_with_an_outdated_or_missing_index(settings: Settings) -> None:
    """First the index has only the job's decision, and then its topic does not exist."""
    gate = RawClient(settings, "gate")
    gate.write(DECISIONS, "a", decision())
    write_other_jobs(settings, 2)
    JobIndexer(settings).update()
    gate.write(DECISIONS, "a", closed("withdrawn"))
    write_other_jobs(settings, 2)
    with Agent(settings, "a") as agent:
        assert agent.find("j1").state == "withdrawn"
        admin = connect_admin(settings)
        for future in admin.delete_topics([to_kafka_name(settings.tenant, JOB_INDEX)]).values():
            future.result(60)
        assert agent.find("j1").state == "withdrawn"


@kafka
def test_job_status_reports_an_old_job_or_says_that_it_gave_up(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Version 0.3.0 said "not ended yet: submitted" when reading took too long."""
    write_old_job(settings, blocks_after=1)
    for name in ("tenant", "run_dir", "sealing"):
        monkeypatch.setenv(f"SLUICEGATE_{name.upper()}", str(getattr(settings, name)))
    cli = Cli(capsys)
    assert cli("job", "status", "j1", "--as", "a", "--json").json()["state"] == "succeeded"
    monkeypatch.setattr(job_index, "SEARCH_SEC_MAX", -1)
    answer = cli("job", "status", "j1", "--as", "a")
    assert ("gave up" in answer.err, "submitted" in answer.out, answer.code in (0, 1)) == (True, False, False)
    RawClient(settings, "workflows").write(RUNS, "r1", sample("RunStarted", run_id="r1"))
    with pytest.raises(SearchAbandoned):
        follow_run(settings, "r1", None)


@kafka
def test_a_new_indexer_continues_where_the_last_one_stopped(settings: Settings) -> None:
    """It repeats only the newest block of each topic, and leaves alone the partitions that it does not own."""
    write_other_jobs(settings, 2)
    assert JobIndexer(settings, is_owned=lambda _partition: False).update() == 0
    assert JobIndexer(settings).update() == 4
    write_other_jobs(settings, 1)
    indexer = JobIndexer(settings)
    assert (indexer.update(), indexer.update()) == (2 + 2, 0)


@kafka
def test_an_old_run_is_found_through_the_index(settings: Settings, records_read: list[Record]) -> None:
    """The runs that came after it are not read."""
    events = [("r1", sample(name, run_id="r1", seq=seq)) for seq, name in enumerate(["RunStarted", "RunEnded"])]
    events += [(f"r-{number}", sample("RunStarted", run_id=f"r-{number}")) for number in range(20 * BLOCK)]
    write_all(settings, "workflows", RUNS, events)
    JobIndexer(settings).update()
    records_read.clear()
    assert [event.seq for event in follow_run(settings, "r1", None)] == [0, 1]
    assert len(records_read) < BLOCK


@kafka
def test_the_handle_of_a_deleted_job_is_an_error(settings: Settings) -> None:
    """Otherwise its agent would wait forever for a job that has ended long ago."""
    handle = write_old_job(settings, blocks_after=2)
    delete_records(settings, DECISIONS, offset=3 * BLOCK + 5)
    JobIndexer(settings).update()
    with Agent(settings, "a") as agent, pytest.raises(NoSuchJob, match="Kafka has deleted"):
        agent.resume(handle)
