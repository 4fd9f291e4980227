"""The web UI's index holds each event once, whatever happens to its process and its file."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Event, Sealed
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.schemas.titles import KeyringTitleReader, Title
from sluicegate.streams.views import store
from sluicegate.web.index.projections import PROJECTIONS
from sluicegate.web.index.retention import delete_expired
from sluicegate.web.index.search import JobQuery, search_jobs
from sluicegate.web.index.store import Index, Projection
from sluicegate.web.index.titles import TitleIndex
from tests.bench.page.history import DAY_MS, History
from tests.support.fixtures.clickhouse import sample
from tests.support.project_sources import ROOT

PLACE = ("job.decisions", 0)
SPANS = {PLACE: (0, 9)}
KILLED = """
import os, pathlib, sys
from tests.bench.page.history import History
from sluicegate.web.index.projections import PROJECTIONS
from sluicegate.web.index.store import Index

def events():
    yield from History().job("half")
    os.kill(os.getpid(), 9)

index = Index(pathlib.Path(sys.argv[1]), PROJECTIONS, int)
index.apply(History().job("whole"), {("job.decisions", 0): 6})
index.apply(events(), {("job.decisions", 0): 9})
"""


@pytest.fixture
def index(tmp_path: Path) -> Iterator[Index]:
    with closing(Index(tmp_path, PROJECTIONS, int)) as index:
        index.resume("log", SPANS)
        index.apply(History().job("first", title="Pay |Ms MÜLLER|"), {PLACE: 3})
        yield index


def state(index: Index) -> tuple[int, list[str]]:
    return index.resume("log", SPANS)[PLACE], [row[0] for row in index.rows("SELECT job_id FROM jobs ORDER BY id")]


def test_the_index_leaves_room_for_decisions(index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    """Decisions are saved on the same disk, and agents control how fast the index grows.

    The index resumes where it stopped.
    """
    monkeypatch.setattr(store, "FREE_BYTES_MIN", 2**70)
    with pytest.raises(Unavailable, match="almost full"):
        index.apply(History().job("second"), {PLACE: 6})
    assert state(index) == (3, ["first"])


def test_after_a_kill_rows_and_offsets_agree(index: Index, tmp_path: Path) -> None:
    """The next process opens the same file, with every complete batch and nothing of a partial one."""
    index.close()
    done = subprocess.run([sys.executable, "-c", KILLED, str(tmp_path)], cwd=ROOT / "tests", check=False, timeout=60)
    assert done.returncode == -signal.SIGKILL
    with closing(Index(tmp_path, PROJECTIONS, int)) as again:
        assert state(again) == (6, ["first", "whole"])


def test_a_batch_that_fails_leaves_nothing(index: Index) -> None:
    """So it can be read again."""

    def events() -> Iterator[Event]:
        yield from History().job("half")
        raise Unavailable("no registry")

    with pytest.raises(Unavailable):
        index.apply(events(), {PLACE: 6})
    assert state(index) == (3, ["first"])


@pytest.mark.parametrize("outdated", [True, False])
def test_a_useless_file_is_replaced_at_the_start(index: Index, tmp_path: Path, outdated: bool) -> None:
    """One of another version, and one that is no database."""
    index.close()
    if not outdated:
        index.path.write_bytes(b"x" * 9_000)
    with closing(Index(tmp_path, [*PROJECTIONS, *[Projection("", {})] * outdated], int)) as again:
        assert state(again) == (0, [])


def test_damage_that_a_reader_finds_is_repaired(index: Index, tmp_path: Path) -> None:
    """The reader gets an error, and the log is read again from its beginning."""
    [(place,)] = index.rows(
        "SELECT (rootpage - 1) * page_size FROM sqlite_master, pragma_page_size WHERE name = 'jobs'"
    )
    index.close()
    with index.path.open("r+b") as file:
        file.seek(place)
        file.write(b"x" * 100)
    with closing(Index(tmp_path, PROJECTIONS, int)) as again:
        with pytest.raises(Unavailable, match="damaged"):
            again.rows("SELECT * FROM jobs")
        assert state(again) == (0, [])


@pytest.mark.parametrize(("source", "end"), [("another log", 9), ("log", 2)])
def test_an_index_of_another_log_is_replaced(index: Index, source: str, end: int) -> None:
    """Another cluster, or one that was restored from a backup."""
    assert (index.resume(source, {PLACE: (0, end)}), index.rows("SELECT * FROM jobs")) == ({PLACE: 0}, [])


def test_events_that_kafka_deleted_unread_are_missed_for_ever(index: Index) -> None:
    """The index reports them as a gap. Events that Kafka deletes after they were read are no gap."""
    gaps = []
    for first in (3, 5, 5):
        index.apply([], index.resume("log", {PLACE: (first, 9)}))
        gaps.append(index.progress.gaps)
    assert gaps == [False, True, True]


def test_jobs_that_ended_long_ago_expire_with_all_their_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What is open or ended later stays, however old. It works on a full disk, and the sums of rules stay."""
    history = History()
    with closing(Index(tmp_path, PROJECTIONS, int)) as index:
        for scenario in ("allowed", "refused", "approved", "quarantined", "waiting"):
            index.apply(history.job(scenario, scenario=scenario, at_ms=DAY_MS, title="A title"))
        index.apply(history.job("slow", scenario="approved", at_ms=DAY_MS, waited_ms=9 * DAY_MS, title="A title"))
        index.apply(history.job("recent", at_ms=9 * DAY_MS, title="A title"))
        monkeypatch.setattr(store, "FREE_BYTES_MIN", 2**70)
        assert not delete_expired(index, 5 * DAY_MS)
        assert [row[0] for row in index.rows("SELECT job_id FROM jobs ORDER BY id")] == ["waiting", "slow", "recent"]
        counts = {"titles": 3, "judgements": 3, "job_rules": 3, "rule_jobs": 3, "requests": 2, "verdicts": 1}
        assert {table: index.rows(f"SELECT count(*) FROM {table}")[0][0] for table in counts} == counts
        assert index.rows("SELECT sum(held + allowed) FROM rule_days")[0][0] == 6


def test_old_draws_of_audits_expire(index: Index) -> None:
    """Also those that nobody has answered; only the last 30 days are ever shown."""
    for at_ms in (0, 2 * DAY_MS):
        index.apply([sample("AuditDrawn", at_ms=at_ms, probability="1", request_id=f"r{at_ms}")])
    delete_expired(index, DAY_MS)
    assert [row[0] for row in index.rows("SELECT hour FROM audit_hours UNION ALL SELECT hour FROM audit_samples")] == [
        48,
        48,
    ]


def test_two_web_uis_have_a_file_each(index: Index, tmp_path: Path) -> None:
    """Both read the whole log, so in one file every event would count twice."""
    with closing(Index(tmp_path, PROJECTIONS, int)) as second:
        assert (state(second), state(index)) == ((0, []), (3, ["first"]))


def test_a_slow_query_times_out(index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error says what to do."""
    monkeypatch.setattr(store, "QUERY_SEC_MAX", 0)
    with pytest.raises(Unavailable, match="took too long"):
        index.rows("WITH RECURSIVE n AS (SELECT 1 UNION ALL SELECT 1 FROM n) SELECT count(*) FROM n")


class Keys:
    """A key service whose keys are `there`, `erased` or `away`."""

    are = "there"

    def generation(self) -> str:
        if self.are == "away":
            raise Unavailable("no key service")
        return self.are

    def open(self, sealed: Sequence[Sealed], grounds: Sequence[str] = ()) -> list[Title | None]:
        return KeyringTitleReader(NoKeyring()).open(sealed) if self.generation() == "there" else [None] * len(sealed)


def having(index: Index, titles: TitleIndex, words: str) -> list[str]:
    titles.catch_up()
    return [
        job.job_id
        for job in search_jobs(index, JobQuery(words=words), 9, now_ms=0, match_titles=titles.match_term).jobs
    ]


@pytest.mark.parametrize(("scenario", "later_ms"), [("erased", 0), ("away", 61_000)])
def test_an_erased_title_is_neither_shown_nor_found(index: Index, scenario: str, later_ms: int) -> None:
    """Nor is one that may have been erased. Both come back with their key."""
    keys, now = Keys(), [0]
    titles, jobs = TitleIndex(index, keys, lambda: now[0]), search_jobs(index, JobQuery(), 9, now_ms=0).jobs
    seen = []
    for keys.are in ("there", scenario, "there"):
        now[0] += later_ms
        actual = having(index, titles, "müller pay")
        titles.attach_titles(jobs)
        seen.append((actual, jobs[0].title is not None))
    assert seen == [(["first"], True), ([], False), (["first"], True)]


def test_the_number_of_searchable_titles_is_limited(index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    """The latest ones are kept, and the search reports that it is incomplete."""
    monkeypatch.setattr("sluicegate.web.index.titles.SEARCHED_MAX", 2)
    titles = TitleIndex(index, Keys(), int)
    assert (having(index, titles, "pay"), titles.complete) == (["first"], True)
    index.apply([*History().job("second", title="Pay"), *History().job("third", title="Read")])
    assert (having(index, titles, "pay"), titles.complete) == (["second"], False)
