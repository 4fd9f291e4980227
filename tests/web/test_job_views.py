"""Clients, the agent API and the web UI say the same about a job."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from msgspec.structs import replace

from sluicegate.api.jobs.feed import TOPICS as API_TOPICS
from sluicegate.api.jobs.index import JobIndex
from sluicegate.api.jobs.job import Entry, TrackedJob
from sluicegate.api.status import build_job_status
from sluicegate.clients.jobs.outcomes import Handle, JobFold
from sluicegate.schemas.events import Event, RequestOpened, SubmissionEvent
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DAY_MS, DECISIONS, RESULTS
from sluicegate.streams.views.requests import RequestsView
from sluicegate.web.index.job_details import find_jobs_by_id, load_job_details
from sluicegate.web.index.projections import PROJECTIONS, TOPICS
from sluicegate.web.index.store import Index
from tests.support.worlds.world import CODEC, World

MONTH_SEC = 31 * 86_400


def states(world: World, folder: Path) -> list[str]:
    """The state of job `j` for a client, the agent API and the web UI."""
    entries = [Entry(record, CODEC.decode(record.value)) for topic in API_TOPICS for record in world.log.records(topic)]
    client = JobFold(Handle.of_job("deployer", "j"), world.keys)
    for _, event in entries:
        client.apply(event)
    job = TrackedJob("deployer", "j", entries, world.keys)
    with closing(Index(folder, PROJECTIONS, int)) as index:
        index.apply(event for topic in TOPICS for event in world.events(topic, Event))
        return [client.state, build_job_status(job, job.fold.outcome).state, find_jobs_by_id(index, "j")[0].outcome]


def started(world: World) -> None:
    world.submit("j", "job.deploy.prod")
    world.decide("j", "approve")
    world.start(world.grants("j")[-1])


def submitted_again() -> World:
    world = World()
    started(world)
    world.finish(world.grants("j")[-1])
    world.advance(MONTH_SEC)
    world.submit("j", "job.deploy.prod")
    return world


def test_a_job_whose_worker_is_lost_waits_for_a_person(tmp_path: Path) -> None:
    """It is no longer granted."""
    started(world := World())
    world.advance(30)
    assert world.request("j").kind == "lost_attempt"
    assert states(world, tmp_path) == ["waiting"] * 3


def test_a_new_job_under_an_old_id_waits(tmp_path: Path) -> None:
    """The result of the old one is not its result."""
    assert states(submitted_again(), tmp_path) == ["waiting"] * 3


def test_a_new_job_under_an_old_id_is_denied(tmp_path: Path) -> None:
    """Although the old one succeeded. Each has its own request."""
    world = submitted_again()
    world.decide("j", "deny")
    assert states(world, tmp_path) == ["denied"] * 3
    with closing(Index(tmp_path, PROJECTIONS, int)) as index:
        requests = [
            [row["outcome"] for row in load_job_details(index, job).requests] for job in find_jobs_by_id(index, "j")
        ]
    assert requests == [["denied"], ["approved"]]


def test_the_index_has_the_requests_that_the_view_has(tmp_path: Path) -> None:
    """Also under an id that is used again, as that of a workflow's step is. The earlier request still counts."""
    world = submitted_again()
    first = next(iter(world.events(APPROVAL_EVENTS, RequestOpened)))
    events = [*world.events(APPROVAL_EVENTS, Event), replace(first, at_ms=world.log.clock_ms)]
    view = RequestsView("journal")
    with closing(Index(tmp_path, PROJECTIONS, int)) as index:
        for event in events:
            view.apply(event)
            index.apply([event])
            for state in (*view.open_requests.values(), *view.closed_requests.values()):
                key = (state.request_id,)
                [row] = index.rows("SELECT opened_ms, outcome FROM requests WHERE request_id = ?", key)
                assert tuple(row) == (state.opened_event.at_ms, state.resolved.outcome if state.resolved else "")
                voters = index.rows("SELECT person FROM verdicts WHERE request_id = ?", key)
                assert tuple(voter[0] for voter in voters) == state.voters
        counts = [
            index.rows(f"SELECT count(*) FROM {table}")[0][0] for table in ("requests", "verdicts")
        ]  # our own names
    assert counts == [3, 1]


def test_the_agent_api_keeps_nothing_of_an_old_job_whose_topics_it_reads_apart(tmp_path: Path) -> None:
    """While it reads a long log, it may get a result months after the job's end. The job must not stay open forever."""
    started(world := World())
    world.finish(world.grants("j")[-1])
    world.advance(MONTH_SEC)
    world.submit("later", "job.report.read")
    results = {(RESULTS, record.partition) for record in world.log.records(RESULTS)}
    with closing(JobIndex(tmp_path / "index", CODEC)) as index:
        for topic, behind in ((DECISIONS, results), (RESULTS, set())):
            entries = [Entry(record, CODEC.decode(record.value)) for record in world.log.records(topic)]
            rows = [
                ("deployer", entry.event.job_id, entry) for entry in entries if isinstance(entry.event, SubmissionEvent)
            ]
            index.add(rows, {}, DAY_MS, behind)
        assert (index.list_open("deployer", ""), index.get_entries("deployer", "j")) == (["later"], [])
