"""The ClickHouse of the tests: one server for the run, chdb's or the one that `--clickhouse` names."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec
import pytest

from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.projection import Batch
from sluicegate.processors.clickhouse.views import AUDITOR_VIEWS
from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import EVENT_TYPES, Event
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import FileRegistry

if TYPE_CHECKING:
    from sluicegate.processors.clickhouse.store import AuditStore

CODEC: Final = Codec(FileRegistry())
SECRET: Final = b"0123456789abcdef" + b'{"iban": "DE02-TOP-SECRET"}'
"""What sealed bytes of a sample hold: a salt, and a payload that must be found nowhere."""
_NUMBERS: Final = itertools.count(1)


@pytest.fixture(scope="session")
def clickhouse_dsn(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The ClickHouse that `--clickhouse` chooses. A server must have no database of ours, and has none afterwards."""
    from clickhouse_server import running_server

    from sluicegate.processors.clickhouse.store import AuditStore

    chosen = request.config.getoption("--clickhouse")
    if not chosen:
        with running_server(tmp_path_factory.mktemp("clickhouse")) as dsn:
            yield dsn.format("admin")
        return
    with _container() if chosen == "docker" else nullcontext(chosen) as dsn, closing(AuditStore(dsn, "")) as admin:
        ours = "SELECT name FROM system.databases WHERE name LIKE 'sluicegate%'"
        assert not admin._writer.query(ours).result_rows, "Sluicegate uses this server; name one that is only for tests"
        yield dsn
        for (name,) in admin._writer.query(ours).result_rows:
            admin._writer.command(f"DROP DATABASE `{name}` SYNC")


@contextmanager
def _container() -> Iterator[str]:
    """A ClickHouse server of the embedded engine's release."""
    import chdb
    from testcontainers.core.container import DockerContainer
    from testcontainers.core.wait_strategies import HttpWaitStrategy

    from sluicegate.infra.broker import HOST
    from sluicegate.streams.keys.logins import generate_password
    from sluicegate.streams.process.ports import find_free_port

    port, password = find_free_port(), generate_password()
    release = ".".join(str(chdb.engine_version).split(".")[:2])
    container = (
        DockerContainer(f"clickhouse/clickhouse-server:{release}")
        .with_env("CLICKHOUSE_USER", "sluicegate")
        .with_env("CLICKHOUSE_PASSWORD", password)
        .waiting_for(HttpWaitStrategy(8123, "/ping").with_startup_timeout(60))
    )
    container.ports["8123/tcp"] = (HOST, port)  # type: ignore[assignment]  # passed on to Docker: this machine only
    with container:
        yield f"clickhouse://sluicegate:{password}@{HOST}:{port}"


@pytest.fixture(scope="session")
def prepared_database(clickhouse_dsn: str) -> str:
    """A database with all tables and views. Making them takes two seconds, so tests of one run share it."""
    from sluicegate.processors.clickhouse.store import AuditStore

    database = f"sluicegate_t{next(_NUMBERS)}"
    audit_store = AuditStore(clickhouse_dsn, database)
    audit_store.prepare(build_ddl(database))
    audit_store.close()
    return database


@pytest.fixture(scope="session")
def shared_audit_store(clickhouse_dsn: str, prepared_database: str) -> Iterator[AuditStore]:
    from sluicegate.processors.clickhouse.store import AuditStore

    audit_store = AuditStore(clickhouse_dsn, prepared_database)
    yield audit_store
    audit_store.close()


@pytest.fixture
def audit_store(shared_audit_store: AuditStore) -> Iterator[AuditStore]:
    """All tables and views, and nothing in them."""
    yield shared_audit_store
    for table in shared_audit_store.list_nonempty_tables():
        shared_audit_store._writer.command(f"TRUNCATE TABLE `{shared_audit_store.raw_database}`.`{table}`")


@contextmanager
def embedded_store(folder: Path, database: str = "sluicegate") -> Iterator[AuditStore]:
    """A prepared store as `sluicegate up` has it: in a ClickHouse of its own, with only a projector's rights."""
    from sluicegate.processors.clickhouse.embedded import run_embedded
    from sluicegate.processors.clickhouse.store import AuditStore

    with run_embedded(folder, database) as dsn, closing(AuditStore(dsn, database)) as audit_store:
        audit_store.prepare(build_ddl(database))
        yield audit_store


def sample(name: str, **given: Any) -> Event:
    """An event of a class with every field filled, as its schema asks, and the given fields as told."""
    named: dict[str, Any] = {}
    body = _sample_of(schema_json(name), name, named)
    return msgspec.convert({**body, **msgspec.to_builtins(given, builtin_types=(bytes,))}, EVENT_TYPES[name])


def _sample_of(kind: Any, name: str, named: dict[str, Any]) -> Any:
    if isinstance(kind, list):
        return _sample_of(next(branch for branch in kind if branch != "null"), name, named)
    if isinstance(kind, str):
        plain = {"string": f"some {name}", "long": 7, "double": 0.5, "boolean": True, "bytes": SECRET}
        return plain[kind] if kind in plain else _sample_of(named[kind.rsplit(".", 1)[-1]], name, named)
    named[kind.get("name", "")] = kind
    if kind["type"] == "record":
        return {field["name"]: _sample_of(field["type"], field["name"], named) for field in kind["fields"]}
    if kind["type"] == "enum":
        return kind["symbols"][0]
    if kind["type"] == "array":
        return [_sample_of(kind["items"], name, named)]
    return {"name": b"value" if kind["values"] == "bytes" else "value"}


def record(topic: str, offset: int, event: Event | bytes, *, key: str = "agent-1", partition: int = 0) -> Record:
    """A record of the log, appended at second ``offset`` of the year 2026."""
    value = event if isinstance(event, bytes) else CODEC.encode(event)
    return Record(topic, partition, offset, key.encode(), value, (), 1_767_225_600_000 + offset * 1000)


def project(audit_store: AuditStore, records: Iterable[Record], *, until: int | None = None) -> None:
    """Do with records what the projector does, from resuming to writing; ``until`` breaks off after so many writes."""
    next_offsets = audit_store.find_resume_point()
    batch = Batch()
    for record in records:
        if record.offset >= next_offsets.get((record.topic, record.partition), 0):
            batch.add(record, CODEC)
    for table, names, columns in batch.build_inserts()[:until]:
        audit_store.insert_missing(table, names, columns)


def rows(audit_store: AuditStore, sql: str) -> list[list[Any]]:
    """The rows of a SELECT from a view for auditors, or else from the tables of events."""
    return audit_store.read(sql, raw=AUDITOR_VIEWS.keys().isdisjoint(re.findall(r"FROM (\w+)", sql))).rows
