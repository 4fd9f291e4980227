"""The web UI's index while Kafka is killed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.schemas.sealing import NoKeyring
from sluicegate.schemas.titles import KeyringTitleReader
from sluicegate.web.services.index_feed import open_live_index
from tests.bench.bench_cluster import BenchCluster
from tests.bench.page.history import History
from tests.bench.page.times import write_events
from tests.support.waiting import until

pytestmark = pytest.mark.campaign


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[BenchCluster]:
    with closing(BenchCluster(tmp_path)) as bench_cluster:
        yield bench_cluster


def test_without_kafka_the_index_answers_and_says_so(stage: BenchCluster) -> None:
    """When Kafka is back it goes on where it was."""
    settings, broker = stage.create_tenant("away"), stage._broker
    assert broker is not None
    write_events(settings, stage.codec, History().job("before"))
    with open_live_index(settings, KeyringTitleReader(NoKeyring())) as (index, _):

        def jobs() -> list[str]:
            return [row[0] for row in index.rows("SELECT job_id FROM jobs ORDER BY id")]

        until(lambda: not index.progress.catching_up)
        generation = index.generation
        broker.kill()
        until(lambda: index.progress.failing and index.progress.catching_up)
        assert jobs() == ["before"]
        broker.start()
        write_events(settings, stage.codec, History().job("after"))
        until(lambda: "after" in jobs() and not (index.progress.failing or index.progress.catching_up))
        assert (jobs(), index.generation) == (["before", "after"], generation)
