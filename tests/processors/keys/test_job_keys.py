"""`erase --job` finds every key that an id has used, in a real Kafka and a real ClickHouse."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import msgspec
import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from sluicegate.admin import job_keys
from sluicegate.admin.job_keys import JobKeys, find_job_keys
from sluicegate.cli.operate.erase import _find_units
from sluicegate.cli.output import Output
from sluicegate.clients.auditor import Auditor, Table
from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.errors import BadInput, NoSuchJob
from sluicegate.schemas.key_ids import KeyId, job_digits
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.schemas.sealing import seal_with
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.contract.topics import INTENTS, TRIGGERS, to_kafka_name
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.folder import create_operator_key
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.keys.request import Erasure
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.settings import Settings
from tests.support.fixtures.clickhouse import project, sample
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import WAIT_SEC, until
from tests.support.worlds.world import CODEC

pytestmark = pytest.mark.kafka

JOB = "it's-7"
JOB_UNITS = {("ann", "2026-01"), ("ann", "2026-02"), ("ann", "2026-06"), ("bob", "2026-03")}
RUN_UNITS = {("cy", "2026-04"), ("cy", "2026-05")}
FOUND = JobKeys(JOB_UNITS | RUN_UNITS, {"eve"}, shared_units=RUN_UNITS)


def write_log(settings: Settings, *, job_of_cy: bool = False) -> None:
    """Write records that no gate has read. They all have one Kafka key, so most are on the wrong partition, too."""

    def sealed(agent: str, month: str, job: str = JOB) -> Any:
        key_id = KeyId(settings.tenant, agent, f"2026-{month}", job_digits(job))
        return seal_with(bytes(32), b"{}", bytes(16), key_id.text)

    def intent(agent: str, payload: Any, job: str = JOB) -> Any:
        return sample("Intent", job_id=job, agent_id=agent, payload=payload, context=None, session=None, run_id=JOB)

    events = [
        (INTENTS, intent("ann", sealed("ann", "01"))),
        (INTENTS, sample("Answer", job_id=JOB, agent_id="ann", answer=sealed("ann", "02"))),
        (INTENTS, intent("bob", sealed("bob", "03"))),
        (INTENTS, intent("dee", sealed("dee", "03", f"{JOB}0"), f"{JOB}0")),
        (INTENTS, intent("eve", sealed("dee", "03", f"{JOB}0"))),
        (INTENTS, intent("ann", wrap_unencrypted(b"{}", bytes(16)), "plain")),
        (INTENTS, intent("ann", sealed("ann", "06"))),
        (TRIGGERS, sample("Trigger", run_id=JOB, agent_id="cy", payload=sealed("cy", "04"))),
        (TRIGGERS, sample("RunCommand", run_id=JOB, context=sealed("cy", "05"))),
    ]
    if job_of_cy:
        events.append((INTENTS, intent("cy", sealed("cy", "04"))))
    with closing(Publisher(settings, ADMIN)) as publisher:
        publisher.publish_all([OutputRecord(topic, b"k", CODEC.encode(event), ()) for topic, event in events])


@pytest.fixture(scope="module")
def settings(module_tenant: TenantFactory) -> Settings:
    made = module_tenant()
    create_operator_key(made, "operator")
    write_log(made)
    return made


def choose(settings: Settings, job: str, agent: str = "", *months: str) -> list[tuple[str, str]]:
    return _find_units(Output(as_json=True), settings, "operator", Erasure(agent, job, [*months], "why"), is_run=False)[
        0
    ]


def test_every_agent_and_month_of_an_id_is_found_and_no_other(settings: Settings) -> None:
    """An id that is used again, a later answer, and a run count. Another job's key in an intent does not."""
    assert find_job_keys(settings, JOB, is_run=False, tell=print) == FOUND
    assert find_job_keys(settings, JOB, is_run=True, tell=print) == JobKeys(RUN_UNITS)
    assert choose(settings, JOB, "bob") == choose(settings, JOB, "", "2026-03") == [("bob", "2026-03")]


def test_a_job_that_shares_the_key_of_a_run_is_named(tenant: TenantFactory) -> None:
    """Erasing the run erases that job too, and the operator was not told."""
    settings = tenant()
    create_operator_key(settings, "operator")
    write_log(settings, job_of_cy=True)
    units, (note,) = _find_units(Output(as_json=True), settings, "operator", Erasure("", JOB, [], "why"), is_run=True)
    assert set(units) == RUN_UNITS
    assert note == f"`cy` has also used `{JOB}` for a job in 2026-04; that job has the run's key, so it is erased too"


@pytest.mark.parametrize(
    ("agent", "months", "expected"),
    [
        ("", ["2026-04"], f"`cy` has used `{JOB}` for a workflow run in 2026-04; the run and all its steps are erased"),
        ("dee", ["2026-03"], "was used only by `ann` in 2026-01, "),
    ],
)
def test_the_operator_is_told_if_an_id_is_not_what_it_seems(
    settings: Settings, agent: str, months: list[str], expected: str
) -> None:
    """A run was erased as if it were a job, and a wrong agent with a month gave a plain report of success."""
    erasure = Erasure(agent, JOB, months, "why")
    assert expected in " ".join(_find_units(Output(as_json=True), settings, "operator", erasure, is_run=False)[1])


def test_a_job_that_cannot_be_erased_is_an_error(settings: Settings) -> None:
    """Each case has its own message, and none is reported as erased."""
    with pytest.raises(NoSuchJob, match="the log has no job `it`"):
        choose(settings, "it")
    with pytest.raises(NoSuchJob, match="was used only by `ann` in 2026-01, "):
        choose(settings, JOB, "dee")
    with pytest.raises(BadInput, match="without the job's own key, and that content stays"):
        choose(settings, "plain")


def test_kafka_is_searched_for_what_clickhouse_lacks(
    settings: Settings, audit_store: AuditStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """ClickHouse has deleted the first intent and has not copied the last one. Only those two are read from Kafka."""
    log = read_log(settings, only=[INTENTS, TRIGGERS])
    copied = [record for record in log.records if record.topic == TRIGGERS or 0 < record.offset < 6]
    project(audit_store, copied)
    ends = {(record.topic, record.partition): record.offset + 1 for record in copied}
    columns = ["topic", "partition", "projected_to", "log_end", "measured_at"]
    audit_store.insert("log_ends", columns, list(zip(*[(*key, end, end, 0) for key, end in ends.items()], strict=True)))
    monkeypatch.setattr(job_keys, "SHORT_LOG_RECORDS_MAX", 0)
    monkeypatch.setattr(job_keys, "PROGRESS_EVERY", 1)
    told: list[str] = []
    without_clickhouse = find_job_keys(settings, JOB, is_run=False, tell=told.append)
    assert ("audit service does not run" in told[0], told[-1]) == (True, "searched 9 of about 9 records")

    queries = AuditQueries(audit_store)

    def query(_: Auditor, sql: str, *, raw: bool) -> Table:
        return msgspec.json.decode(msgspec.json.encode(queries.query(sql, raw=raw)), type=Table)

    monkeypatch.setattr(Auditor, "query", query)
    told.clear()
    found = find_job_keys(settings, JOB, is_run=False, tell=told.append)
    assert told == ["searched 1 of about 2 records", "searched 2 of about 2 records"]
    assert found == without_clickhouse == FOUND


def test_a_search_with_a_gap_claims_nothing(tenant: TenantFactory) -> None:
    """Kafka has deleted the first intent, and there is no archive. With an agent, all its months are erased instead."""
    settings = tenant()
    create_operator_key(settings, "operator")
    write_log(settings)
    (partition,) = {record.partition for record in read_log(settings, only=[INTENTS]).records}
    admin = AdminClient(build_kafka_config(settings, ADMIN))
    for deleted in admin.delete_records(
        [TopicPartition(to_kafka_name(settings.tenant, INTENTS), partition, 1)]
    ).values():
        deleted.result(WAIT_SEC)
    until(lambda: not find_job_keys(settings, JOB, is_run=False, tell=print).is_complete)
    with pytest.raises(BadInput, match="so the job could be missed"):
        choose(settings, JOB)
    assert choose(settings, JOB, "ann") == []
