"""A tenant of another format on one's own Kafka."""

from __future__ import annotations

from pathlib import Path

import pytest

from sluicegate.admin.prepare import start_broker
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.kafka.client import NotPermitted, Publisher
from sluicegate.streams.keys.logins import ADMIN, load_logins, save_logins
from sluicegate.streams.log.reading import check_log_format
from tests.support.fixtures.kafka import TenantFactory

pytestmark = pytest.mark.kafka


def test_an_older_tenant_keeps_its_logins(tenant: TenantFactory, tmp_path: Path) -> None:
    """Setting it up from a new run folder would replace its passwords. No agent can make a tenant look old."""
    old = tenant(agents=("coder",), services=("operator", "projector"))
    new = old.model_copy(update={"run_dir": tmp_path, "bootstrap": old.servers})
    save_logins(new.logins_path, {ADMIN: load_logins(old.logins_path)[ADMIN]})
    with pytest.raises(NotPermitted):
        Publisher(old, "agent.coder").publish("policy.snapshots", b"0", b"\0old", ())
    check_log_format(new, ADMIN)
    check_log_format(new.model_copy(update={"tenant": "unused"}), ADMIN)
    Publisher(old, "operator").publish("policy.snapshots", b"0", b"\0old", ())
    with pytest.raises(BadInput, match=r"read it with Sluicegate 0\.2\.0"):
        start_broker(new, ())
    assert list(load_logins(new.logins_path)) == [ADMIN]
    with pytest.raises(BadInput, match=r"read it with Sluicegate 0\.2\.0"):
        check_log_format(old.model_copy(update={"bootstrap": old.servers}), "projector")
