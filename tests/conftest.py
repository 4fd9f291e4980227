"""What every test shares: the option --campaign, one Kafka and one embedded ClickHouse for the run."""

from __future__ import annotations

import gc
import itertools
import os
import tempfile
from collections.abc import Iterator

import hypothesis
import pytest

from sluicegate.coding_agents.common import own_gate
from sluicegate.infra.jars import CACHE_VARIABLE, get_cache_folder
from tests.support import effort
from tests.support.fixtures.api import api_tenant
from tests.support.fixtures.clickhouse import audit_store, clickhouse_dsn, prepared_database, shared_audit_store
from tests.support.fixtures.engine import kafka_tenant
from tests.support.fixtures.kafka import broker, kafka_dir, module_tenant, tenant
from tests.support.handlers.handler_world import any_isolation, run_dir, sandboxed, unsandboxed

__all__ = [
    "any_isolation",
    "api_tenant",
    "audit_store",
    "broker",
    "clickhouse_dsn",
    "kafka_dir",
    "kafka_tenant",
    "module_tenant",
    "prepared_database",
    "run_dir",
    "sandboxed",
    "shared_audit_store",
    "tenant",
    "unsandboxed",
]

pytest_plugins = ["tests.support.short_run"]

CAMPAIGN_TEST_SEC_MAX = 4 * 3_600
SLOW_FIXTURES = frozenset({"broker", "clickhouse_dsn", "any_isolation", "sandboxed", "unsandboxed"})
"""The fixtures that start Kafka, ClickHouse or a handler's sandbox."""
OBJECTS_BETWEEN_COLLECTIONS = 50_000
"""With Python's 700, the garbage collector takes a quarter of a test process's time."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--campaign", action="store_true", help="run the long tests, too (make campaign)")
    parser.addoption("--clickhouse", metavar="DSN|docker", help="run the tests of ClickHouse, only, against a server")


def pytest_configure(config: pytest.Config) -> None:
    """Before any test module is loaded: some choose their cases then."""
    effort.is_campaign = config.getoption("--campaign")
    # By default, Hypothesis fails a test on a slow machine.
    hypothesis.settings.register_profile(
        "any speed", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
    )
    hypothesis.settings.load_profile("any speed")
    gc.set_threshold(OBJECTS_BETWEEN_COLLECTIONS)
    if own_gate.is_set_up():  # a test of `sluicegate down` must not find the developer's own gate
        home = tempfile.TemporaryDirectory()
        config.add_cleanup(home.cleanup)
        os.environ |= {CACHE_VARIABLE: str(get_cache_folder()), "HOME": home.name}


@pytest.fixture(scope="module", autouse=True)
def _collected_garbage() -> Iterator[None]:
    """Collect the clients that a test file left open. Freeze the rest (modules, caches) so it is not scanned again."""
    yield
    gc.collect()
    gc.freeze()


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark the tests that start a server as `slow`, and leave the campaign out unless it was asked for.

    Tests with a broker mostly wait and the others use the CPU, so interleaving them keeps all test processes busy.
    """
    for item in items:
        starts_server = item.get_closest_marker("kafka") or SLOW_FIXTURES.intersection(
            getattr(item, "fixturenames", ())
        )
        if starts_server and not item.get_closest_marker("quick"):
            item.add_marker(pytest.mark.slow)
        if item.nodeid.startswith("tests/adapters/") and not item.get_closest_marker("slow"):
            item.add_marker(pytest.mark.smoke)  # it is quick, but `make test` does not install the npm packages
    if config.getoption("--clickhouse"):
        items[:] = [item for item in items if "clickhouse_dsn" in getattr(item, "fixturenames", ())]
    if config.getoption("--campaign"):
        for item in items:
            item.add_marker(pytest.mark.timeout(CAMPAIGN_TEST_SEC_MAX))
        return
    long = [item for item in items if item.get_closest_marker("campaign")]
    if long:
        config.hook.pytest_deselected(items=long)
        items[:] = [item for item in items if not item.get_closest_marker("campaign")]
    items[:] = interleave_by_file(items)
    # `make play` takes a third of a core from its first use to the end, so it starts as late as possible.
    items.sort(key=lambda item: "play" in getattr(item, "fixturenames", ()))


def interleave_by_file(items: list[pytest.Item]) -> list[pytest.Item]:
    """All tests of a file together; after each file that needs Kafka some that do not.

    Files that use `api_tenant` come last: it runs until the end, and costs a tenth of a core even when idle.
    """
    files: dict[bool, list[list[pytest.Item]]] = {True: [], False: []}
    last: list[pytest.Item] = []
    for _, group in itertools.groupby(items, lambda item: item.path):
        file = list(group)
        if any("api_tenant" in getattr(item, "fixturenames", ()) for item in file):
            last += file
        else:
            files[file[0].get_closest_marker("kafka") is not None].append(file)
    between = len(files[False]) // (len(files[True]) + 2)  # short files are left over, so all processes end together
    rest = iter(files[False])
    mixed = [file for file_items in files[True] for file in (file_items, *itertools.islice(rest, between))]
    return [item for file in (*mixed, *rest, last) for item in file]
