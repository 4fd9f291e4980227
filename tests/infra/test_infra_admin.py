"""What an administrator is told when Kafka does not answer a request for a change."""

from __future__ import annotations

from contextlib import closing
from socket import create_server
from unittest.mock import Mock

import pytest
from confluent_kafka.admin import AdminClient

from sluicegate.infra import admin
from sluicegate.infra.plan.desired import plan_topics
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.settings import Settings


def test_a_request_without_an_answer_says_what_to_do(monkeypatch: pytest.MonkeyPatch) -> None:
    """It used to end in a bare `TimeoutError`. The client's own limit is longer here, as it is for new logins."""
    monkeypatch.setattr(admin, "REQUEST_TIMEOUT_SEC", 0.01)
    with closing(create_server(("127.0.0.1", 0))) as silent:
        client = AdminClient({"bootstrap.servers": f"127.0.0.1:{silent.getsockname()[1]}"})
        with pytest.raises(Unavailable, match=r"did not create logins within 0\.01 s; .* run the command again"):
            admin._set_passwords(client, admin._get_mechanism(Settings()), {"ann": "secret"})


def test_one_slow_request_does_not_end_the_wait_for_new_leaders(monkeypatch: pytest.MonkeyPatch) -> None:
    """The limit of one request was also the limit of the whole wait, so three slow brokers failed the setup."""
    monkeypatch.setattr(admin, "PROPAGATION_SEC_MAX", 0)
    monkeypatch.setattr(admin, "_are_leaders_ready", are_ready := Mock(side_effect=[False, True]))
    before, after = Mock(topics={}), Mock(topics={"new": None}, brokers=[1, 2, 3])
    client = Mock(list_topics=Mock(side_effect=[before, after, after]), create_topics=Mock(return_value={}))
    admin._create_topics(client, {"new": next(iter(plan_topics(Settings()).values()))})
    assert are_ready.call_count == 2
