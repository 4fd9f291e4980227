"""The SQL that gives a tenant its place on a ClickHouse server: database, user, roles, limits and row policies."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote, urlsplit

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.log.clickhouse import READER_MEMORY_BYTES_MAX, READERS, database_name
from sluicegate.streams.settings import Settings

PROJECTOR_RIGHTS: Final = (
    "SELECT, INSERT, CREATE DATABASE, CREATE TABLE, CREATE VIEW, DROP VIEW, ALTER ADD COLUMN, ALTER TTL, "
    "SYSTEM SYNC REPLICA"
)
ENGINES: Final = ("MergeTree", "ReplacingMergeTree")
PROJECTOR_LIMITS: Final = {
    "max_memory_usage_for_user": (READERS + 1) * READER_MEMORY_BYTES_MAX,
    "max_concurrent_queries_for_user": 16,
}
AUDITOR_LIMITS: Final = {
    "readonly": 2,  # dashboards change settings; the limits are constants
    "max_execution_time": 60,
    "max_threads": 2,
    "max_memory_usage": 2 * 1024**3,
    "max_result_rows": 1_000_000,
    "max_concurrent_queries_for_user": 8,
}
AUDITOR_QUOTA: Final = "FOR INTERVAL 1 hour MAX queries = 10000, execution_time = 1800"


def server_plan(settings: Settings, salt: str) -> list[str]:
    """The statements, in order; each can be repeated. ``salt`` is random hex, for the hash of the password.

    Raises BadInput if `clickhouse_dsn` has no user of its own with a password.
    """
    user, password = _login(settings.clickhouse_dsn)
    name = database_name(settings.tenant)
    projector, auditor = f"`{name}_projectors`", f"`{name}_auditors`"
    both = f"{projector}, {auditor}"
    on = engine = kind = ""
    if settings.clickhouse_cluster:
        on, kind = f" ON CLUSTER `{settings.clickhouse_cluster}`", "Replicated"
        engine = f" ENGINE = Replicated('/clickhouse/databases/{name}', '{{shard}}', '{{replica}}')"
    digest = hashlib.sha256((password + salt).encode()).hexdigest()
    return [
        f"CREATE DATABASE IF NOT EXISTS `{name}`{on}{engine}",
        f"CREATE ROLE IF NOT EXISTS {projector}{on} SETTINGS {_constants(PROJECTOR_LIMITS)}",
        f"GRANT{on} {PROJECTOR_RIGHTS} ON `{name}`.* TO {projector}",
        *[f"GRANT{on} TABLE ENGINE ON {kind}{each} TO {projector}" for each in ENGINES],
        f"CREATE USER IF NOT EXISTS `{user}`{on} IDENTIFIED WITH sha256_hash BY '{digest}' SALT '{salt}'",
        f"GRANT{on} {projector} TO `{user}`",
        f"CREATE ROLE IF NOT EXISTS {auditor}{on} SETTINGS {_constants(AUDITOR_LIMITS)}",
        f"GRANT{on} SELECT ON `{name}`.* TO {auditor}",
        f"CREATE QUOTA IF NOT EXISTS {auditor}{on} KEYED BY user_name {AUDITOR_QUOTA} TO {auditor}",
        f"CREATE ROW POLICY IF NOT EXISTS members{on} ON `{name}`.* USING 1 TO {both}",
        # Grants keep tenants apart. This one also keeps out who may read every database of the server.
        f"CREATE ROW POLICY IF NOT EXISTS others{on} ON `{name}`.* USING 0 AS RESTRICTIVE TO ALL EXCEPT {both}",
    ]


def _constants(limits: Mapping[str, int]) -> str:
    return ", ".join([f"{name} = {value} CONST" for name, value in limits.items()])


def _login(dsn: str) -> tuple[str, str]:
    try:
        parts = urlsplit(dsn)
        user, password = unquote(parts.username or ""), unquote(parts.password or "")
    except ValueError:
        user = password = ""
    if not password or user == "default" or not re.fullmatch(r"[A-Za-z0-9_-]+", user):
        raise BadInput(
            "`clickhouse_dsn` must name a user for this tenant alone (letters, digits, `_`, `-`) and its password; "
            "write it like `https://sluicegate:PASSWORD@clickhouse.example.com:8443`"
        )
    return user, password
