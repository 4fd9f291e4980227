"""The ClickHouse of the tests: one for the run, embedded (a process opens one path) or a server."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext
from typing import TYPE_CHECKING, Any, Final

import msgspec
import pytest

from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.projection import Batch
from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import EVENT_TYPES, Event
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import FileRegistry

if TYPE_CHECKING:
    from sluicegate.streams.log.clickhouse import AuditStore

CODEC: Final = Codec(FileRegistry())
SECRET: Final = b"0123456789abcdef" + b'{"iban": "DE02-TOP-SECRET"}'
"""What sealed bytes of a sample hold: a salt, and a payload that must be found nowhere."""
_NUMBERS: Final = itertools.count(1)


@pytest.fixture(scope="session")
def chdb_dsn(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The run's one embedded store, kept open so that no test waits for its start."""
    from sluicegate.streams.log.clickhouse import AuditStore  # loading the store's engine takes half a second

    dsn = f"chdb://{tmp_path_factory.mktemp('reading-room')}"
    keeper = AuditStore(dsn, "default")
    yield dsn
    keeper.close()


@pytest.fixture(scope="session")
def clickhouse_dsn(request: pytest.FixtureRequest) -> Iterator[str]:
    """The ClickHouse that `--clickhouse` chooses. A server must have no database of ours, and has none afterwards."""
    from sluicegate.streams.log.clickhouse import AuditStore

    chosen = request.config.getoption("--clickhouse")
    if not chosen:
        yield request.getfixturevalue("chdb_dsn")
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

    from sluicegate.infra.broker import HOST, find_free_port
    from sluicegate.streams.keys.logins import generate_password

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
    from sluicegate.streams.log.clickhouse import AuditStore

    database = f"sluicegate_t{next(_NUMBERS)}"
    room = AuditStore(clickhouse_dsn, database)
    room.prepare(build_ddl(database))
    room.close()
    return database


@pytest.fixture(scope="session")
def opened_room(clickhouse_dsn: str, prepared_database: str) -> Iterator[AuditStore]:
    from sluicegate.streams.log.clickhouse import AuditStore

    found = AuditStore(clickhouse_dsn, prepared_database)
    found.prepare([])
    yield found
    found.close()


@pytest.fixture
def room(opened_room: AuditStore) -> Iterator[AuditStore]:
    """All tables and views, and nothing in them."""
    yield opened_room
    for table in opened_room.list_nonempty_tables():
        opened_room._writer.command(f"TRUNCATE TABLE `{opened_room.database}`.`{table}`")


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
    return {"name": b"value"}


def record(topic: str, offset: int, event: Event | bytes, *, key: str = "agent-1", partition: int = 0) -> Record:
    """A record of the log, appended at second ``offset`` of the year 2026."""
    value = event if isinstance(event, bytes) else CODEC.encode(event)
    return Record(topic, partition, offset, key.encode(), value, (), 1_767_225_600_000 + offset * 1000)


def project(room: AuditStore, records: Iterable[Record], *, until: int | None = None) -> None:
    """Do with records what the projector does, from resuming to writing; ``until`` breaks off after so many writes."""
    next_offsets = room.find_resume_point()
    batch = Batch()
    for one in records:
        if one.offset >= next_offsets.get((one.topic, one.partition), 0):
            batch.add(one, CODEC)
    for table, names, columns in batch.build_inserts()[:until]:
        room.insert_missing(table, names, columns)


def rows(room: AuditStore, sql: str) -> list[list[Any]]:
    """The rows of a SELECT."""
    return room.read(sql).rows
