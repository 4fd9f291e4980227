"""Keep the key store in PostgreSQL, where several replicas of the key service share it.

The setting `keys_dsn` names the database:

    >>> parse_dsn("postgresql://keys:secret@db.internal/sluicegate").name
    'postgresql://db.internal:5432/sluicegate'

Each tenant has its own schema, `sluicegate_<tenant>`. The replicas agree with each other only through the database:

- A replica keeps no key in memory, and reads from the primary server. So an erasure that is committed applies to the
  next request at every replica.
- One advisory lock lets one write transaction run at a time. The server ends the transaction of a frozen replica after
  `IDLE_IN_TRANSACTION_SEC_MAX`, so that the other replicas can write again.
- Encrypting the whole store takes long, so that transaction also holds a second lock. A writer that finds the second
  lock taken fails at once, because the replica's reads share its connection and would wait with it.

PostgreSQL does not overwrite deleted rows, so erased seeds stay in its files and backups for a while.
docs/operations/keys.md explains what operators can do about that.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import itertools
import re
import socket
import ssl
import time
import urllib.parse
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from sluicegate.extras import format_missing_extra
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.keys.database import COLUMNS, INDEXES, BeingEncrypted
from sluicegate.streams.keys.file import KeyFile, build_file

VERSION: Final = 1
IDLE_IN_TRANSACTION_SEC_MAX: Final = 5
LOCK_SEC_MAX: Final = 7
ANSWER_SEC_MAX: Final = 10
"""How long the server may take to answer. It is longer than a wait for the lock, which outlasts a frozen replica."""
RECONNECT_DELAY_SEC: Final = 0.5
"""After a failure, calls fail at once for this long, so that waiting threads do not each wait for a timeout."""
ROWS_PER_PAGE: Final = 10_000
_LOCAL_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
_SSL_MODES: Final = ("verify-full", "require", "disable")
_SCHEMA: Final = (
    """CREATE TABLE units(id BIGINT PRIMARY KEY, tenant TEXT NOT NULL, agent TEXT COLLATE "C" NOT NULL,
    month TEXT COLLATE "C" NOT NULL, created_at_ms BIGINT NOT NULL, state TEXT NOT NULL,
    UNIQUE(tenant, agent, month))""",
    """CREATE TABLE seeds(unit BIGINT NOT NULL, class TEXT NOT NULL, prefix TEXT NOT NULL, seed BYTEA NOT NULL,
    PRIMARY KEY(unit, class, prefix))""",
    """CREATE TABLE erased(unit BIGINT NOT NULL, class TEXT, job TEXT, reason TEXT NOT NULL, by_whom TEXT NOT NULL,
    at_ms BIGINT NOT NULL, is_logged INTEGER NOT NULL)""",
    "CREATE INDEX erased_of ON erased(unit, job)",
    "CREATE TABLE data_key(id INTEGER PRIMARY KEY, kms TEXT, encrypted BYTEA)",
    """CREATE TABLE log_position(tenant TEXT PRIMARY KEY, next_offset BIGINT NOT NULL, proof TEXT NOT NULL,
    erased_offset BIGINT NOT NULL)""",
    *INDEXES,
    # `moved_from` is the SHA-256 of the file from which the store was filled, or empty.
    "CREATE TABLE store_info(format INTEGER NOT NULL, moved_from TEXT NOT NULL)",
    # Otherwise ANALYZE would copy sample seeds into `pg_statistic`, where no erasure reaches them.
    "ALTER TABLE seeds ALTER COLUMN seed SET STATISTICS 0",
)


@dataclass(frozen=True)
class Dsn:
    """The parts of the setting `keys_dsn`."""

    host: str
    port: int
    database: str
    user: str
    password: str = field(repr=False)
    sslmode: str
    sslrootcert: str

    @property
    def name(self) -> str:
        """The address of the database, without the login."""
        return f"postgresql://{self.host}:{self.port}/{self.database}"


def parse_dsn(text: str) -> Dsn:
    """Parse the setting `keys_dsn`. Raises BadInput, which never quotes the password."""
    advice = "write `postgresql://USER:PASSWORD@HOST:PORT/DATABASE`, with special characters percent-encoded"
    try:
        url = urllib.parse.urlsplit(text)
        host, port = url.hostname, url.port or 5432
    except ValueError:
        raise BadInput(f"setting `keys_dsn` has no valid host and port; {advice}") from None
    user, password, database = (urllib.parse.unquote(part or "") for part in (url.username, url.password, url.path[1:]))
    if url.scheme not in ("postgresql", "postgres") or not (host and user and database):
        raise BadInput(f"setting `keys_dsn` must name a user, a host and a database; {advice}")
    options = dict(urllib.parse.parse_qsl(url.query))
    sslmode = options.pop("sslmode", "disable" if host in _LOCAL_HOSTS else "verify-full")
    sslrootcert = options.pop("sslrootcert", "")
    if options or sslmode not in _SSL_MODES:
        raise BadInput(
            f"setting `keys_dsn` has an unknown option; use only `sslrootcert` and `sslmode` ({', '.join(_SSL_MODES)})"
        )
    return Dsn(host, port, database, user, password, sslmode, sslrootcert)


class PostgresConnection:
    """A `Connection` to PostgreSQL. Each statement is prepared once, so that it then takes one round trip."""

    def __init__(self, native: Any) -> None:
        self.native = native
        self._prepared: dict[str, Any] = {}

    def query(self, sql: str, *parameters: Any) -> list[Any]:
        """As `Connection.query`."""
        if sql not in self._prepared:
            numbers = itertools.count()
            self._prepared[sql] = self.native.prepare(re.sub(r"\?", lambda _: f":p{next(numbers)}", sql))
        values = {f"p{number}": _replace_nul(value) for number, value in enumerate(parameters)}
        return self._prepared[sql].run(**values) or []

    def insert(self, table: str, rows: Iterable[Sequence[Any]]) -> None:
        """As `Connection.insert`. COPY is fast, and keeps seeds out of the server's log of statements."""
        lines = "".join(",".join(map(_to_csv, row)) + "\n" for row in rows)
        sql = f"COPY {table}({', '.join(COLUMNS[table])}) FROM STDIN WITH (FORMAT csv)"
        self.native.run(sql, stream=io.BytesIO(lines.encode()))


class PostgresDatabase:
    """The `Database` of a tenant in PostgreSQL. Raises BadInput for a wrong DSN, or without the extra `postgres`."""

    def __init__(self, dsn: str, tenant: str) -> None:
        try:
            from pg8000 import native
        except ImportError:
            raise BadInput(format_missing_extra("keys_dsn", "postgres")) from None
        self._driver = native
        self._dsn = parse_dsn(dsn)
        self._tls = _create_tls_context(self._dsn)
        self._schema = f"sluicegate_{tenant}"
        self._lock_id = int.from_bytes(hashlib.sha256(self._schema.encode()).digest()[:7])
        self._encryption_lock_id = self._lock_id + 1
        self._connection: PostgresConnection | None = None
        self._last_failure = (0.0, "")
        """When the server may be asked again after a failure, and that failure's message."""

    @property
    def name(self) -> str:
        """As `Database.name`."""
        return self._dsn.name

    def get_connection(self) -> PostgresConnection:
        """As `Database.get_connection`."""
        if self._connection is None:
            retry_at, message = self._last_failure
            if time.monotonic() < retry_at:
                raise Unavailable(message)
            self._connection = self._connect()
        return self._connection

    def close(self) -> None:
        """As `Database.close`."""
        connection, self._connection = self._connection, None
        if connection is not None:
            self._disconnect(connection)

    @contextlib.contextmanager
    def transaction(self, connection: PostgresConnection, *, encrypts: bool = False) -> Iterator[None]:
        """As `Database.transaction`."""
        ((may_write,),) = connection.native.run(
            f"BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_try_advisory_xact_lock_shared({self._encryption_lock_id})"
        )
        if not may_write:
            connection.native.run("ROLLBACK")
            raise BeingEncrypted(
                f"another key service is encrypting the key store `{self.name}` under a new KMS key; no key can be "
                "made or erased until it has finished; try again"
            )
        if encrypts:
            connection.native.run(f"SELECT pg_advisory_xact_lock({self._encryption_lock_id})")
        connection.native.run(f"SELECT pg_advisory_xact_lock({self._lock_id})")
        try:
            yield
        except (self._driver.Error, OSError):
            raise  # `translate_errors` closes the connection, which rolls the transaction back
        except BaseException:
            connection.native.run("ROLLBACK")
            raise
        connection.native.run("COMMIT")

    @contextlib.contextmanager
    def translate_errors(self) -> Iterator[None]:
        """As `Database.translate_errors`. After any error the connection is closed, because its state is unknown."""
        try:
            yield
        except (self._driver.Error, OSError) as error:
            self.close()
            message = self._describe_failure(error)
            self._last_failure = time.monotonic() + RECONNECT_DELAY_SEC, message
            raise Unavailable(message) from None

    def purge(self, connection: PostgresConnection) -> None:
        """Do nothing: a client of PostgreSQL cannot overwrite deleted rows."""

    def copy(self) -> bytes:
        """As `Database.copy`. It uses a connection of its own, so requests for keys are answered meanwhile."""
        try:
            connection = self._connect()
            try:
                connection.native.run("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
                return build_file(_read_tables(connection))
            finally:
                self._disconnect(connection)
        except (self._driver.Error, OSError) as error:
            raise Unavailable(self._describe_failure(error)) from None

    def has_store(self) -> bool:
        """Check whether the tenant's tables exist. Raises Unavailable, and BadInput if a newer version made them."""
        with self.translate_errors():
            return self._read_origin(self.get_connection()) is not None

    def create_store(self) -> None:
        """Create the tenant's tables, unless another replica was faster. Raises as `has_store`."""
        with self.translate_errors():
            connection = self.get_connection()
            with self.transaction(connection):
                if self._read_origin(connection) is None:
                    self._create_tables(connection, moved_from="")

    def move_in(self, file: KeyFile) -> None:
        """Copy a store from its file into the database, and delete the file, which later erasures would not reach.

        If the process is killed in between, the next call finishes the move. Raises Unavailable, and BadInput if the
        database already has another store. The file then stays.
        """
        with file.hand_over() as source, self.translate_errors():
            digest = hashlib.sha256(source.serialize()).hexdigest()
            connection = self.get_connection()
            with self.transaction(connection):
                origin = self._read_origin(connection)
                if origin is None:
                    self._create_tables(connection, moved_from=digest)
                    for table, columns in COLUMNS.items():
                        cursor = source.execute(f"SELECT {', '.join(columns)} FROM {table}")  # noqa: S608  # constants
                        while rows := cursor.fetchmany(ROWS_PER_PAGE):
                            connection.insert(table, rows)
                elif origin != digest and source.query("SELECT 1 FROM units LIMIT 1"):
                    raise BadInput(
                        f"there are two key stores, `{file.path}` and `{self.name}`; to use the database, move the "
                        f"file elsewhere; to use the file, stop all key services and drop the schema `{self._schema}`"
                    )

    def _read_origin(self, connection: PostgresConnection) -> str | None:
        """Return `moved_from`, or None if there is no store."""
        sql = "SELECT 1 FROM pg_tables WHERE schemaname = ? AND tablename = 'store_info'"
        if not connection.query(sql, self._schema):
            return None
        rows = connection.query("SELECT format, moved_from FROM store_info")
        if not rows:
            raise Unavailable(f"key store `{self.name}` is incomplete; finish restoring the database")
        version, moved_from = rows[0]
        if version != VERSION:
            raise BadInput(
                f"key store `{self.name}` has format {version}, but this version reads {VERSION}; use the version that "
                "wrote it"
            )
        return str(moved_from)

    def _create_tables(self, connection: PostgresConnection, moved_from: str) -> None:
        # `IF NOT EXISTS` would need the right to create schemas, even if an administrator has already created this one.
        if not connection.query("SELECT 1 FROM pg_namespace WHERE nspname = ?", self._schema):
            connection.native.run(f'CREATE SCHEMA "{self._schema}"')
        connection.native.run(";".join(_SCHEMA))
        connection.query("INSERT INTO store_info VALUES(?,?)", VERSION, moved_from)

    def _connect(self) -> PostgresConnection:
        dsn = self._dsn
        with contextlib.ExitStack() as on_error:
            tcp = on_error.enter_context(socket.create_connection((dsn.host, dsn.port), ANSWER_SEC_MAX))
            tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            native = self._driver.Connection(
                dsn.user,
                host=dsn.host,
                database=dsn.database,
                password=dsn.password or None,
                sock=tcp,
                ssl_context=self._tls or False,
                application_name="sluicegate keys",
            )
            connection = PostgresConnection(native)
            on_error.callback(self._disconnect, connection)
            native.run(
                f'SET search_path = "{self._schema}"; SET lock_timeout = {LOCK_SEC_MAX * 1000}; '
                f"SET idle_in_transaction_session_timeout = {IDLE_IN_TRANSACTION_SEC_MAX * 1000}"
            )
            ((is_standby, commit_mode),) = native.run(
                "SELECT pg_is_in_recovery(), current_setting('synchronous_commit')"
            )
            if is_standby:
                raise Unavailable(
                    f"key store `{self.name}` is a standby server, which may still have erased keys; "
                    "let `keys_dsn` name the primary server"
                )
            if commit_mode == "off":  # a crash of the server would lose keys that are already in use
                native.run("SET synchronous_commit = on")
            on_error.pop_all()
        return connection

    def _disconnect(self, connection: PostgresConnection) -> None:
        with contextlib.suppress(self._driver.Error, OSError):  # the server is already gone
            connection.native.close()

    def _describe_failure(self, error: Exception) -> str:
        # The driver passes on the fields of the server's error. Only `M` is used, because the others may quote a seed.
        fields = error.args[0] if error.args else None
        cause = fields.get("M") if isinstance(fields, dict) else error.__cause__ or error
        return f"key store `{self.name}` is not available ({cause}); check PostgreSQL and the setting `keys_dsn`"


def _read_tables(connection: PostgresConnection) -> Iterator[tuple[str, list[Any]]]:
    """Yield the rows of all tables in pages, each with the name of its table."""
    for table, columns in COLUMNS.items():
        connection.native.run(f"DECLARE page CURSOR FOR SELECT {', '.join(columns)} FROM {table}")  # noqa: S608  # constants
        while rows := connection.native.run(f"FETCH {ROWS_PER_PAGE} FROM page"):
            yield table, rows
        connection.native.run("CLOSE page")


def _create_tls_context(dsn: Dsn) -> ssl.SSLContext | None:
    if dsn.sslmode == "disable":
        return None
    try:
        context = ssl.create_default_context(cafile=dsn.sslrootcert or None)
    except OSError as error:
        raise BadInput(f"`sslrootcert` in `keys_dsn` cannot be used ({error}); name a PEM file") from None
    if dsn.sslmode == "require" and not dsn.sslrootcert:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def _replace_nul(value: Any) -> Any:
    """PostgreSQL refuses the character NUL. A key id or a reason that contains it must not cause an outage."""
    return value.replace("\0", "\ufffd") if isinstance(value, str) else value


def _to_csv(value: Any) -> str:
    if value is None:
        return ""
    if isinstance(value, bytes):
        return f"\\x{value.hex()}"
    return '"' + str(_replace_nul(value)).replace('"', '""') + '"'
