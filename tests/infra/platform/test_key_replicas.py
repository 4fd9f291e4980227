"""Replicas of the key service that share a real PostgreSQL server."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import TypeVar

import pytest

from sluicegate.processors.keys.ledger import KeyManager
from sluicegate.processors.keys.process import prepare_database
from sluicegate.schemas.errors import BadInput, KeyErased, NoSuchKey, SluicegateError, Unavailable
from sluicegate.schemas.events import KeysErased, KeysMade
from sluicegate.schemas.key_ids import job_key, to_month
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys import postgres as postgres_module
from sluicegate.streams.keys import tls
from sluicegate.streams.keys.file import KeyFile
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.postgres import PostgresDatabase
from sluicegate.streams.keys.request import Erasure, derive_key
from sluicegate.streams.keys.store import KeyEvent, KeysMissing, KeyStore
from tests.support.servers.postgres import Postgres
from tests.support.waiting import until
from tests.support.worlds.key_log import MemoryKeyLog, make_key_manager

T = TypeVar("T")
NOW_MS = now_ms()


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Postgres]:
    with Postgres(tmp_path_factory.mktemp("postgres")) as running:
        yield running


class Replicas:
    """A schema of its own, a log in memory, and any number of replicas."""

    def __init__(self, server: Postgres, stack: ExitStack) -> None:
        self._server, self._stack, self._tenant = server, stack, f"t-{secrets.token_hex(4)}"
        self.events: list[KeyEvent] = []

    def connect(self, options: str = "") -> PostgresDatabase:
        return self._stack.enter_context(closing(PostgresDatabase(self._server.dsn + options, self._tenant)))

    def start(self, file: Path = Path("/nowhere")) -> KeyManager:
        database = self.connect()
        prepare_database(database, file, lambda: bool(self.events))
        return make_key_manager(KeyStore(database), self.events)


@pytest.fixture
def replicas(server: Postgres) -> Iterator[Replicas]:
    with ExitStack() as stack:
        yield Replicas(server, stack)


def key(replica: KeyManager, job: str = "j", agent: str = "support", *, create: bool = True) -> bytes:
    return derive_key(job_key("default", agent, NOW_MS, job), replica.get_seed, create)


def erase(replica: KeyManager, job: str = "j", reason: str = "asked to") -> None:
    replica.erase(Erasure("support", job, [], reason), "operator/omar")


def after_reconnect(call: Callable[[], T]) -> T:
    """Return or raise the first answer that is not about the lost connection."""

    def attempt() -> list[T]:
        try:
            return [call()]
        except KeysMissing:
            raise
        except Unavailable:
            return []

    return until(attempt)[0]


def test_replicas_give_the_same_keys_and_see_an_erasure_at_once(replicas: Replicas) -> None:
    """The second replica has just served the key, and reads nothing from the log in between."""
    first, second = replicas.start(), replicas.start()
    kept = key(first, "k")
    assert (key(second, "k", create=False), key(second)) == (kept, key(first))
    erase(first, reason='asked, "twice"\n\\N\0')
    with pytest.raises(KeyErased, match='by `operator/omar`: asked, "twice"'):
        key(second)
    assert key(second, "k") == kept
    assert first.generation() == second.generation()
    assert [type(event) for event in replicas.events] == [KeysMade, KeysErased]
    with pytest.raises(NoSuchKey):
        key(second, agent="a\0b", create=False)


def test_a_replica_logs_the_erasure_of_one_that_died_before_logging_it(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a restore would bring the key back."""
    first, second = replicas.start(), replicas.start()
    key(first)

    def die(*_: object) -> None:
        raise Unavailable("killed")

    with monkeypatch.context() as patched, pytest.raises(Unavailable, match="killed"):  # noqa: PT012
        patched.setattr(MemoryKeyLog, "write", die)
        erase(first)
    second.sync_if_changed()
    assert [type(event) for event in replicas.events] == [KeysMade, KeysErased]


def test_a_replica_that_freezes_in_a_transaction_blocks_nobody_for_long(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server ends its transaction. When it wakes up, its commit fails, and it does not serve the erased key."""
    working = replicas.start()
    key(working)
    monkeypatch.setattr(postgres_module, "IDLE_IN_TRANSACTION_SEC_MAX", 1)
    database = replicas.connect()
    frozen = make_key_manager(KeyStore(database), replicas.events)
    key(frozen)
    connection = database.get_connection()
    with pytest.raises(Unavailable), database.translate_errors(), database.transaction(connection):  # noqa: PT012
        connection.query("DELETE FROM seeds")
        erase(working)
    with pytest.raises(KeyErased):
        after_reconnect(lambda: key(frozen))
    assert key(working, "k") == key(frozen, "k")


def test_without_the_database_no_key_is_issued_and_none_is_lost(replicas: Replicas, server: Postgres) -> None:
    """The error names the database, but not its password."""
    replica = replicas.start()
    before = key(replica)
    server.crash()
    try:
        for _ in range(2):
            with pytest.raises(
                Unavailable, match=r"`postgresql://127\.0\.0\.1:\d+/postgres` is not available"
            ) as error:
                key(replica)
            assert server.password not in str(error.value)
    finally:
        server.start()
    assert after_reconnect(lambda: key(replica)) == before


def test_after_a_restore_erasures_are_repeated_and_lost_keys_are_not_made_again(
    replicas: Replicas, server: Postgres
) -> None:
    """The replica that is asked has slept through everything after the backup, so only the log can tell it."""
    sleeping = replicas.start()
    kept = key(sleeping, "k")
    old = server.back_up()
    other = replicas.start()
    erase(other)
    lost = key(other, agent="newcomer")
    new = server.back_up()
    server.restore(old)
    with pytest.raises(KeyErased):
        after_reconnect(lambda: key(sleeping))
    with pytest.raises(KeysMissing, match="lacks the keys of agent `newcomer`"):
        key(sleeping, agent="newcomer")
    assert (key(sleeping, "k"), sleeping.status().missing) == (kept, [("newcomer", to_month(NOW_MS))])
    server.restore(new)
    assert after_reconnect(lambda: key(sleeping, agent="newcomer")) == lost


def test_an_empty_database_gets_no_store_if_the_log_has_used_one(replicas: Replicas) -> None:
    """A wrong `keys_dsn` must not look like the loss of all keys."""
    replicas.events.append(KeysMade(agent_id="support", month="2026-01", made_at_ms=1))
    with pytest.raises(Unavailable, match="has no key store, but the log has used one"):
        replicas.start()
    assert not replicas.connect().has_store()


def test_a_standby_server_is_refused(replicas: Replicas, server: Postgres) -> None:
    """It may lag behind an erasure."""
    replica = replicas.start()
    key(replica)
    server.crash()
    (server.data / "standby.signal").touch()
    try:
        server.start()
        with pytest.raises(Unavailable, match="is a standby server"):
            replicas.connect().has_store()
    finally:
        server.crash()
        (server.data / "standby.signal").unlink()
        server.start()


def test_tls_is_checked_unless_the_dsn_says_otherwise(replicas: Replicas, server: Postgres, tmp_path: Path) -> None:
    """`verify-full` is the default for any other host."""
    assert postgres_module.parse_dsn("postgresql://a:b@db.internal/c").sslmode == "verify-full"
    with pytest.raises(Unavailable, match="refuses SSL"):
        replicas.connect("?sslmode=require").has_store()
    write_private(pem := tmp_path / "server.pem", tls._generate_certificate("keys"))
    server.crash()
    try:
        server.start("ssl=on", f"ssl_cert_file={pem}", f"ssl_key_file={pem}")
        assert not replicas.connect("?sslmode=require").has_store()
        with pytest.raises(Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
            replicas.connect("?sslmode=verify-full").has_store()
    finally:
        server.crash()
        server.start()


@pytest.mark.parametrize(
    "dsn", ["mysql://a:secret@b/c", "postgresql://a:secret/x@b/c", "postgresql://a:secret@b/c?d=e"]
)
def test_a_wrong_dsn_is_explained_without_its_password(dsn: str) -> None:
    """A parser takes a password with a slash for a port."""
    with pytest.raises(BadInput, match="keys_dsn") as error:
        PostgresDatabase(dsn, "default")
    assert "secret" not in str(error.value)


def test_a_file_moves_into_the_database_and_back_through_a_backup(replicas: Replicas, tmp_path: Path) -> None:
    """Keys and erasures are kept. The file is deleted, and a service that still has it open issues nothing more."""
    file = tmp_path / "keystore.db"
    store = KeyStore(file, make=True)
    on_file = make_key_manager(store, replicas.events)
    kept = key(on_file, "k")
    erase(on_file)
    moved = replicas.start(file)
    assert list(tmp_path.iterdir()) == []
    for _ in range(2):
        with pytest.raises(SluicegateError, match="key store"):
            key(on_file, "k")
    write_private(file, moved.backup())
    for replica in (moved, make_key_manager(KeyStore(file), replicas.events)):
        assert key(replica, "k") == kept
        with pytest.raises(KeyErased):
            key(replica)
    with pytest.raises(BadInput, match="there are two key stores"):
        replicas.start(file)
    assert KeyStore(file).leaf(job_key("default", "support", NOW_MS, "k").text) == kept


def test_an_interrupted_move_is_finished_at_the_next_start(
    replicas: Replicas, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The process ends after PostgreSQL has committed, and before the file is wiped."""
    file = tmp_path / "keystore.db"
    kept = key(make_key_manager(KeyStore(file, make=True), replicas.events))
    with monkeypatch.context() as patched, suppress(Unavailable), closing(KeyFile(file, make=False)) as source:
        patched.setattr("sluicegate.streams.keys.file._TABLES", "SELECT 'table', 'no_such_table'")
        replicas.connect().move_in(source)
    assert (file.exists(), replicas.connect().has_store()) == (True, True)
    assert (key(replicas.start(file)), file.exists()) == (kept, False)
