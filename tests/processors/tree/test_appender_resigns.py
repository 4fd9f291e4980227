"""Checkpoints continue if the appender is alive but cannot work."""

from __future__ import annotations

from contextlib import ExitStack, closing

import pytest

from sluicegate.processors.clickhouse.share import Share
from sluicegate.processors.tree.process import FAILURES_MAX, TreeService
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.keys.folder import create_log_key
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.slow]


def test_an_appender_that_keeps_failing_hands_over_its_role(
    tenant: TenantFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It keeps its share of the partitions."""
    settings = tenant(services=("projector",), clickhouse_dsn="http://unused")
    create_log_key(settings)
    shares = [Share(settings), Share(settings)]

    def fail(_load_sec: float) -> None:
        raise Unavailable("the disk is full")

    with ExitStack() as stack:
        for number, share in enumerate(shares):
            stack.enter_context(share.join(str(number), f"http://127.0.0.1:{number + 1}"))
        until(lambda: [(share.has_joined, len(share.owned)) for share in shares] == [(True, 1)] * 2)
        other, appender = sorted(shares, key=lambda share: share.is_appender)
        service = stack.enter_context(closing(TreeService(settings, lambda *_: [], appender)))
        monkeypatch.setattr(service, "update", fail)
        for _ in range(FAILURES_MAX):
            with pytest.raises(Unavailable):
                service.work()
        until(lambda: other.is_appender and not appender.is_appender)
        assert len(appender.owned) == 1
