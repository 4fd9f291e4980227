"""A separate tenant for each engine test on Kafka. The engine uses its own login there."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from engine_worlds import KafkaTenant
from fixtures_kafka import RunningBroker, temporary_tenant

from sluicegate.streams.keys.logins import build_kafka_config


@pytest.fixture
def kafka_tenant(broker: RunningBroker, kafka_dir: Path, tmp_path: Path) -> Iterator[KafkaTenant]:
    with temporary_tenant(kafka_dir, services=("desk", "gate", "outputs"), partitions=3) as settings:
        yield KafkaTenant(settings.tenant, partial(build_kafka_config, settings), tmp_path)
