"""The web UI's index follows the real log, with the web UI's own rights."""

from __future__ import annotations

from contextlib import suppress

import pytest

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.schemas.titles import KeyringTitleReader
from sluicegate.streams.contract.topics import AUDITS, DECISIONS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.web.index.store import Index
from sluicegate.web.services.index_feed import open_live_index
from tests.bench.page.history import DAY_MS, History
from tests.bench.page.times import write_events
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until
from tests.support.worlds.world import CODEC

pytestmark = pytest.mark.kafka


def jobs(index: Index) -> list[str]:
    with suppress(Unavailable):
        if not index.progress.catching_up:
            return [row[0] for row in index.rows("SELECT job_id || ' ' || basis FROM jobs ORDER BY id")]
    return []


def test_the_index_keeps_jobs_as_long_as_the_setting_says(tenant: TenantFactory) -> None:
    """Here they expire at the next start."""
    settings, reader = tenant(services=("web",)), KeyringTitleReader(NoKeyring())
    history = History()
    write_events(settings, CODEC, [*history.job("old", at_ms=now_ms() - 40 * DAY_MS), *history.job("new")])
    with open_live_index(settings, reader) as (index, _):
        assert until(lambda: jobs(index)) == ["old policy", "new policy"]
    with open_live_index(settings.model_copy(update={"web_retention_days": 31}), reader) as (index, _):
        until(lambda: jobs(index) == ["new policy"])


def test_each_job_is_there_once_after_a_restart_and_after_the_file_is_lost(tenant: TenantFactory) -> None:
    """The index says that it has caught up only when it has everything."""
    settings, reader = tenant(services=("web",)), KeyringTitleReader(NoKeyring())
    write_events(settings, CODEC, History().job("a", scenario="approved"))
    with open_live_index(settings, reader) as (index, _):
        assert until(lambda: jobs(index)) == ["a person"]
    write_events(settings, CODEC, History().job("b", scenario="timeout"))
    with open_live_index(settings, reader) as (index, _):
        assert until(lambda: jobs(index)) == ["a person", "b timeout"]
        index.path.unlink()
        assert until(lambda: jobs(index)) == ["a person", "b timeout"]


def test_without_jobs_the_index_reads_only_requests_and_is_rebuilt_when_jobs_return(tenant: TenantFactory) -> None:
    """With `web_indexes_jobs` off, no topic with a record for every job is read."""
    settings, reader = tenant(services=("web",)), KeyringTitleReader(NoKeyring())
    write_events(settings, CODEC, History().job("a", scenario="approved"))
    with open_live_index(settings.model_copy(update={"web_indexes_jobs": False}), reader) as (index, _):
        until(lambda: not index.progress.catching_up)
        assert [row[0] for row in index.rows("SELECT job_id FROM requests")] == ["a"]
        assert jobs(index) == []
        assert {row[0] for row in index.rows("SELECT topic FROM offsets")}.isdisjoint((DECISIONS, AUDITS))
    with open_live_index(settings, reader) as (index, _):
        assert until(lambda: jobs(index)) == ["a person"]
