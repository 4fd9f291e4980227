"""What an administrator is told when Kafka does not answer a request for a change."""

from __future__ import annotations

from contextlib import closing
from socket import create_server

import pytest
from confluent_kafka.admin import AdminClient

from sluicegate.infra import admin
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.settings import Settings


def test_a_request_without_an_answer_says_what_to_do(monkeypatch: pytest.MonkeyPatch) -> None:
    """It used to end in a bare `TimeoutError`. The client's own limit is longer here, as it is for new logins."""
    monkeypatch.setattr(admin, "REQUEST_TIMEOUT_SEC", 0.01)
    with closing(create_server(("127.0.0.1", 0))) as silent:
        client = AdminClient({"bootstrap.servers": f"127.0.0.1:{silent.getsockname()[1]}"})
        with pytest.raises(Unavailable, match=r"did not create logins within 0\.01 s; .* run the command again"):
            admin._set_passwords(client, admin._get_mechanism(Settings()), {"ann": "secret"})
