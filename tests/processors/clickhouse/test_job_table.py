"""The view `jobs` reads a stored table. It must always equal the plain query over the events in `reference_views`."""

from __future__ import annotations

import random
from collections.abc import Iterable
from contextlib import closing
from functools import cache
from itertools import permutations
from typing import Any, Final

import pytest

from sluicegate.processors.clickhouse import job_updates
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.job_updates import JobUpdater
from sluicegate.processors.clickhouse.projection import Batch
from sluicegate.processors.clickhouse.store import CREATE_VIEW, AuditStore
from sluicegate.processors.clickhouse.tables import JOB_STATES
from sluicegate.processors.verify.job_rows import verify_job_table
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DECISIONS, INTENTS, RESOLUTIONS, RESULTS
from tests.support import reference_views
from tests.support.effort import scale_tries
from tests.support.fixtures.clickhouse import CODEC, project, record, rows, sample
from tests.support.simulation.run import ACTIONS_PER_SEED, Chooser, Simulation, choose_setup
from tests.support.worlds.world import World

DAY_SEC: Final = 86_400
JOB_TOPICS: Final = (DECISIONS, RESULTS, RESOLUTIONS, INTENTS)


@cache
def build_log() -> list[Record]:
    """A log in which the id `j` is approved by Ken, and later used again and approved by Mia. One job is paused."""
    world = World()
    for person in ("ken", "mia"):
        world.submit("j", "job.deploy.web", confidence=0.5)
        world.decide("j", "approve", person)
        world.start(grant := world.grants("j")[-1])
        world.finish(grant)
        for _ in range(5):
            world.advance(8 * DAY_SEC)
    world.command("pause", "agent:reader")
    world.submit("paused", "job.crm.read", agent="reader")
    return [each for each in world.records() if each.topic in JOB_TOPICS]


EXPECTED: Final = [
    ["j", "job.deploy.web", ["ken"], "succeeded", "ALLOW"],
    ["j", "job.deploy.web", ["mia"], "succeeded", "ALLOW"],
    ["paused", "job.crm.read", [], "open", ""],
]


def list_jobs(store: AuditStore) -> list[list[Any]]:
    return rows(store, "SELECT job_id, topic, approvers, outcome, output_review FROM jobs ORDER BY submitted_at")


def check_against_reference(store: AuditStore, view: str = "jobs", reference: str = reference_views.JOBS) -> None:
    """Names and values are the same. So are the types of `jobs`, whose columns are computed in a new way."""
    actual = store.read(f"SELECT * FROM {view} ORDER BY ALL", raw=view == "attempts")
    expected = store.read(f"SELECT * FROM ({reference.format(db=store.raw_database)}) ORDER BY ALL")
    assert (actual.columns, actual.rows) == (expected.columns, expected.rows)
    assert view != "jobs" or actual.types == expected.types


def build_inserts(records: Iterable[Record]) -> list[tuple[str, list[str], list[tuple[Any, ...]]]]:
    batch = Batch()
    for each in records:
        batch.add(each, CODEC)
    return batch.build_inserts()


def write(store: AuditStore, records: Iterable[Record]) -> None:
    """Write a batch as a projector does that has not asked where to resume."""
    for insert in build_inserts(records):
        store.insert_missing(*insert)


def test_a_job_is_the_same_in_any_order_of_the_topics(audit_store: AuditStore) -> None:
    """A resolution, a result or an intent may be copied before or after the gate's events, by another projector."""
    orders = [JOB_TOPICS, JOB_TOPICS[::-1], *list(permutations(JOB_TOPICS))[1 : scale_tries(24) - 3]]
    for order in orders:
        for topic in order:
            write(audit_store, [each for each in build_log() if each.topic == topic])
            check_against_reference(audit_store)
        assert list_jobs(audit_store) == EXPECTED
        for table in audit_store.list_nonempty_tables():
            audit_store._writer.command(f"TRUNCATE TABLE {audit_store.raw_database}.{table}")


def test_a_late_report_corrects_the_outcome_and_a_replay_does_not_undo_that(audit_store: AuditStore) -> None:
    """The event with the higher `seq` counts, not the one that was written last. 10 must sort after 9."""
    job: dict[str, Any] = {"job_id": "j", "agent_id": "a", "submission_seq": 1}
    unknown = record(DECISIONS, 0, sample("Closed", **job, seq=9, outcome="unknown"))
    write(audit_store, [unknown])
    assert rows(audit_store, "SELECT outcome FROM jobs") == [["unknown"]]
    write(audit_store, [record(DECISIONS, 1, sample("Closed", **job, seq=10, outcome="succeeded"))])
    write(audit_store, [unknown])
    assert rows(audit_store, "SELECT outcome FROM jobs") == [["succeeded"]]
    audit_store._writer.command(f"OPTIMIZE TABLE {audit_store.raw_database}.{JOB_STATES} FINAL")
    assert rows(audit_store, "SELECT outcome FROM jobs") == [["succeeded"]]


def test_any_text_survives_the_packed_columns(audit_store: AuditStore) -> None:
    """A tab separates the fields of those columns, and an agent chooses some of the texts."""
    text = 'a\tb\n"c" \\t \x00 \u2028 \U0001f512 /'
    texts = dict.fromkeys(("reason", "on_behalf_of", "run_id", "job_hash", "policy_snapshot"), text)
    write(audit_store, [record(DECISIONS, 0, sample("Decision", **texts, risk_tags=[text]))])
    check_against_reference(audit_store)


@pytest.mark.parametrize("statements", [0, 1, 2, 3])
def test_a_crash_while_jobs_are_written_loses_nothing(
    audit_store: AuditStore, statements: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The tables of events have the whole batch by then, so the next projector has no typed row to write."""
    with monkeypatch.context() as patch:
        crash_after(patch, statements)
        with pytest.raises(ConnectionError):
            project(audit_store, build_log())
    project(audit_store, build_log())
    assert list_jobs(audit_store) == EXPECTED
    check_against_reference(audit_store)


def crash_after(patch: pytest.MonkeyPatch, statements: int) -> None:
    run, left = JobUpdater._run, iter(range(statements))

    def run_or_crash(updater: JobUpdater, statement: str) -> None:
        if next(left, None) is None:
            raise ConnectionError
        run(updater, statement)

    patch.setattr(JobUpdater, "_run", run_or_crash)


def test_a_new_table_of_jobs_is_filled_in_pieces_while_its_old_view_answers(
    clickhouse_dsn: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An interrupted start continues where it stopped. Rows that the old version writes later are added as well."""
    monkeypatch.setattr(job_updates, "CATCH_UP_RECORDS_MAX", 5)
    later = [each for each in build_log() if each.key == b"reader"]
    with closing(AuditStore(clickhouse_dsn, "sluicegate_upgraded")) as store:
        ddl = build_ddl(store.database)
        old_view = f"{CREATE_VIEW} {store.database}.jobs AS {reference_views.JOBS.format(db=store.raw_database)}"
        store.prepare([each for each in ddl if JOB_STATES not in each and not each.startswith(CREATE_VIEW)])
        store._writer.command(old_view)
        for insert in build_inserts(each for each in build_log() if each not in later):
            store.insert(*insert)
        with monkeypatch.context() as patch:
            crash_after(patch, 7)  # three statements for the resolutions, three for a piece, and one more
            with pytest.raises(ConnectionError):
                store.prepare(ddl)
        left = {topic: first for (topic, _), (first, _) in store._jobs.find_gaps().items()}
        assert RESOLUTIONS not in left
        assert left[DECISIONS] > 0
        assert list_jobs(store) == EXPECTED[:2]
        store.prepare(ddl)
        assert JOB_STATES in str(store._writer.command(f"SHOW CREATE {store.database}.jobs"))
        assert list_jobs(store) == EXPECTED[:2]
        for insert in build_inserts(later):
            store.insert(*insert)
        store.find_resume_point()
        assert store._jobs.find_gaps() == {}
        assert list_jobs(store) == EXPECTED
        check_against_reference(store)


@pytest.mark.parametrize("seed", range(scale_tries(18)))
def test_the_views_equal_their_references_on_a_simulated_log(audit_store: AuditStore, seed: int) -> None:
    """The log has edits, pauses, retries and crashes. Its topics are copied in halves, in any order, and some twice."""
    dice = random.Random(seed)
    simulation = Simulation(choose_setup(seed))
    chooser = Chooser(dice, simulation)
    for count in range(10 * ACTIONS_PER_SEED):
        if count >= ACTIONS_PER_SEED and len(simulation.checks.submissions) > 3:  # some seeds rarely submit a job
            break
        simulation.apply(chooser.choose())
    records = simulation.tenant.records()
    batches = []
    for topic in JOB_TOPICS:
        own = [each for each in records if each.topic == topic]
        batches += [own[: len(own) // 2], own[len(own) // 2 :]]
    dice.shuffle(batches)
    for batch in (*batches, batches[0], [each for each in records if each.topic not in JOB_TOPICS]):
        write(audit_store, batch)
    assert rows(audit_store, "SELECT count() > 3 FROM jobs") == [[1]]
    check_against_reference(audit_store)
    check_against_reference(audit_store, "verdicts", reference_views.VERDICTS)
    check_against_reference(audit_store, "attempts", reference_views.ATTEMPTS)
    report = VerifyReport(recomputed={}, records=0, pending=0, faults=[], faults_count=0)
    verify_job_table(lambda sql: audit_store.read(sql, raw=True).rows, audit_store.find_resume_point(), 0, report)
    assert report.faults == []
