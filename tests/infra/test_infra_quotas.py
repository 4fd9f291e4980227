"""The broker enforces a quota of bytes per second on each agent's login."""

from __future__ import annotations

import time
from typing import Any, Final

import pytest

from sluicegate.infra.admin import add_agent_login
from sluicegate.infra.embedded import ensure_tenant
from sluicegate.infra.quotas import ensure_quotas, fetch_quotas
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.logins import load_logins, resolve_login, save_logins
from sluicegate.streams.settings import Settings
from tests.support.fixtures.kafka import TenantFactory

pytestmark = pytest.mark.kafka

RATE: Final = 50_000


def agent_quotas(settings: Settings) -> dict[str, float]:
    prefix = resolve_login(settings, "agent.")
    found = fetch_quotas(settings).items()
    return {login.removeprefix(prefix): item["producer_byte_rate"] for login, item in found if login.startswith(prefix)}


def test_every_agent_of_a_tenant_has_the_quota_of_the_settings(tenant: TenantFactory) -> None:
    """Read back from the broker: those of the tenant, and those enrolled later."""
    settings = tenant(["deployer", "cleaner"], agent_bytes_per_sec_max=RATE)
    add_agent_login(settings, "latecomer")
    assert agent_quotas(settings) == {"deployer": RATE, "cleaner": RATE, "latecomer": RATE}


def test_one_tenants_quotas_are_not_anothers(tenant: TenantFactory) -> None:
    """Agents of one name in two tenants are two logins."""
    settings, other = tenant(["deployer"], agent_bytes_per_sec_max=RATE), tenant(["deployer"])
    assert agent_quotas(settings) == {"deployer": RATE}
    assert agent_quotas(other) == {"deployer": other.agent_bytes_per_sec_max}


def test_a_changed_setting_holds_after_the_next_start(tenant: TenantFactory) -> None:
    """`up` sets the new quota for the agents that it names. Other agents keep theirs."""
    settings = tenant(["deployer", "cleaner"], agent_bytes_per_sec_max=RATE)
    ensure_tenant(settings.model_copy(update={"agent_bytes_per_sec_max": 2 * RATE}), ["deployer"])
    assert agent_quotas(settings) == {"deployer": 2 * RATE, "cleaner": RATE}


def _sec_to_write(settings: Settings, user: str, count: int) -> float:
    """How long it takes to write so many records of 10,000 bytes, one after the other."""
    publisher = Publisher(settings, user)
    try:
        began = time.monotonic()
        for _ in range(count):
            publisher.publish("job.intents", b"k", bytes(10_000), ())
        return time.monotonic() - began
    finally:
        publisher.close()


@pytest.mark.campaign
def test_the_broker_holds_a_writer_to_its_quota(tenant: TenantFactory) -> None:
    """Writing eight seconds' worth of quota takes seconds. An agent with a larger quota is faster."""
    settings = tenant(["flooder", "other"], agent_bytes_per_sec_max=RATE)
    ensure_quotas(settings.model_copy(update={"agent_bytes_per_sec_max": 100 * RATE}), ["agent.other"])
    count = 8 * RATE // 10_000
    slow, quick = _sec_to_write(settings, "agent.flooder", count), _sec_to_write(settings, "agent.other", count)
    assert slow > 3
    assert quick < slow


def test_a_quota_that_cannot_be_set_raises(tenant: TenantFactory, tmp_path: Any) -> None:
    """The broker refuses the login or is unreachable. Ignoring that would leave the agent without a limit."""
    settings = tenant(["deployer"])
    logins = tmp_path / "logins.json"
    save_logins(logins, {**load_logins(settings.logins_path), "admin": "wrong"})
    with pytest.raises(Unavailable, match="did not accept the quotas"):
        ensure_quotas(settings.model_copy(update={"logins_file": logins}), ["agent.deployer"])
    with pytest.raises(Unavailable, match="did not accept the quotas"):
        ensure_quotas(settings.model_copy(update={"bootstrap": "127.0.0.1:1"}), ["agent.deployer"])


def test_a_quota_below_one_kilobyte_a_second_is_refused() -> None:
    """Zero would be an agent that never writes again."""
    with pytest.raises(BadInput, match="agent_bytes_per_sec_max"):
        Settings(agent_bytes_per_sec_max=0)
