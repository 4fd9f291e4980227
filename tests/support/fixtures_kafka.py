"""The Kafka of the tests: one embedded broker for the whole run, and a fresh tenant on request."""

from __future__ import annotations

import fcntl
import itertools
import os
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Any, Final, NamedTuple, Protocol

import pytest
from confluent_kafka import OFFSET_END, TopicPartition

from sluicegate.infra import acls, admin
from sluicegate.infra.admin import REQUEST_TIMEOUT_SEC, build_login_filter, connect_admin, ensure_users
from sluicegate.infra.broker import EmbeddedBroker
from sluicegate.infra.embedded import ensure_tenant
from sluicegate.infra.plan.desired import plan_topics
from sluicegate.infra.properties import FIXED_PROPERTIES
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.logins import (
    ADMIN,
    AUDITOR_LOGIN,
    BROKER,
    SERVICES,
    generate_password,
    load_logins,
    save_logins,
)
from sluicegate.streams.settings import Settings

_NUMBERS: Final = itertools.count(1)
_WORKER: Final = os.environ.get("PYTEST_XDIST_WORKER", "")
"""The name of this test process, if there are several."""


class RunningBroker(NamedTuple):
    """The broker of the run: where clients connect, and its log."""

    bootstrap: str
    log: Path


class TenantFactory(Protocol):
    """Makes a tenant of its own and gives the settings that lead to it; see `temporary_tenant`."""

    def __call__(
        self,
        agents: Iterable[str] = (),
        pools: Iterable[str] = (),
        *,
        services: Iterable[str] = SERVICES,
        **settings: Any,
    ) -> Settings: ...


@pytest.fixture(scope="session")
def kafka_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The run folder that all tenants of this test process share."""
    return tmp_path_factory.mktemp("kafka")


@pytest.fixture(scope="session")
def broker(kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningBroker]:
    """The broker of the run. All test processes share it: to kill or restart one, make an `EmbeddedBroker` of your own.

    The first process that needs it starts it, and ends it once no other uses it.
    """
    base = tmp_path_factory.getbasetemp()
    shared = (base.parent if _WORKER else base) / "broker"
    shared.mkdir(exist_ok=True)
    with (shared / "users").open("w") as users, ExitStack() as stack:
        with _locked(shared / "starting"):
            if not (shared / "kafka" / "endpoint").exists():
                stack.enter_context(_started(shared, users))
            fcntl.flock(users, fcntl.LOCK_SH)
        (kafka_dir / "kafka").symlink_to(shared / "kafka")
        save_logins(kafka_dir / "logins.json", load_logins(shared / "logins.json"))
        yield RunningBroker((shared / "kafka" / "endpoint").read_text(), shared / "kafka" / "kafka.log")


@contextmanager
def _locked(file: Path) -> Iterator[None]:
    with file.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@contextmanager
def _started(folder: Path, users: IO[str]) -> Iterator[None]:
    """Start the broker. Unlike in production, the admin may delete topics, so that tests can remove tenants."""
    passwords = load_logins(folder / "logins.json") or {user: generate_password() for user in (ADMIN, BROKER)}
    save_logins(folder / "logins.json", passwords)
    with pytest.MonkeyPatch.context() as patched:
        patched.setitem(FIXED_PROPERTIES, "delete.topic.enable", "true")
        patched.setitem(FIXED_PROPERTIES, "log.segment.delete.delay.ms", 1_000)
        running = EmbeddedBroker(folder, passwords)
        running.start()
    try:
        yield
    finally:
        with _locked(folder / "starting"):
            fcntl.flock(users, fcntl.LOCK_EX)  # once nobody else uses it
            running.stop()
            (folder / "kafka" / "endpoint").unlink()


@pytest.fixture
def tenant(broker: RunningBroker, kafka_dir: Path) -> Iterator[TenantFactory]:
    """Makes fresh tenants, which are removed when the test ends."""
    with _tenants(kafka_dir) as make:
        yield make


@pytest.fixture(scope="module")
def module_tenant(broker: RunningBroker, kafka_dir: Path) -> Iterator[TenantFactory]:
    """Makes tenants that the tests of a module share."""
    with _tenants(kafka_dir) as make:
        yield make


@contextmanager
def _tenants(kafka_dir: Path) -> Iterator[TenantFactory]:
    with ExitStack() as exit_stack:
        yield lambda *given, **settings: exit_stack.enter_context(temporary_tenant(kafka_dir, *given, **settings))


@contextmanager
def temporary_tenant(
    kafka_dir: Path,
    agents: Iterable[str] = (),
    pools: Iterable[str] = (),
    *,
    services: Iterable[str] = SERVICES,
    **settings: Any,
) -> Iterator[Settings]:
    """A fresh tenant on the broker of the run, until the block ends: its topics, and a login for each of these parts.

    A whole tenant costs 2 s of processor time, more than most tests. So name the ``services`` that the test acts as:
    only their logins are made, and only the topics that they use.
    """
    services = tuple(services)
    found = Settings(
        **{
            "tenant": f"{_WORKER}t{next(_NUMBERS)}",
            "run_dir": kafka_dir,
            "control_age_ms_max": 2_000,
            "pools": ("default", *pools),
            "partitions": 2,
            "sealing": "none",  # no key service runs beside these parts
            **settings,
        }
    )
    try:
        with _only(services, found, agents):
            ensure_tenant(found, agents)
        for service in keys.SIGNING_SERVICES:
            keys.create_service_key(found, service)
        keys.create_monitor_key(found, "monitor")
        keys.create_pool_key(found, "default")
        for pool in found.pools:
            keys.create_pool_key(found, pool)
        yield found
    finally:
        _remove(found)


@contextmanager
def _only(services: tuple[str, ...], settings: Settings, agents: Iterable[str]) -> Iterator[None]:
    """Restrict tenant setup in this block to the logins and topics of `services`."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(acls, "SERVICES", services)
        rights = acls.list_rights(settings.tenant, agents, settings.pools)
        used = tuple(
            right.name for right in rights if right.resource == "TOPIC" and not right.login.endswith(AUDITOR_LOGIN)
        )
        patched.setattr(
            admin,
            "plan_topics",
            lambda given: {name: how for name, how in plan_topics(given).items() if name.startswith(used)},
        )
        yield


def _remove(settings: Settings) -> None:
    client = connect_admin(settings)
    prefix = to_kafka_name(settings.tenant, "")
    ours = (prefix, f"changelog__{prefix}")
    topics = [name for name in client.list_topics(timeout=REQUEST_TIMEOUT_SEC).topics if name.startswith(ours)]
    if topics:
        for deleted in client.delete_topics(topics, operation_timeout=REQUEST_TIMEOUT_SEC).values():
            deleted.result(REQUEST_TIMEOUT_SEC)
    logins = [login for login in load_logins(settings.logins_path) if login.startswith(prefix)]
    if logins:
        for taken in client.delete_acls([build_login_filter(login) for login in logins]).values():
            taken.result(REQUEST_TIMEOUT_SEC)


def extra_login(settings: Settings, user: str) -> None:
    """A login without any right, for tests of what nobody may do."""
    ensure_users(settings, [user])


def delete_records(settings: Settings, topic: str, offset: int = OFFSET_END, partition: int = 0) -> None:
    """Delete the records before an offset, as retention does."""
    place = TopicPartition(to_kafka_name(settings.tenant, topic), partition, offset)
    client = admin.connect_admin(settings)  # keep a reference, or the futures never complete
    for future in client.delete_records([place]).values():
        future.result(60)
