"""Build the SQL that sets up a tenant on a ClickHouse server: databases, user, roles, limits and row policies.

`sluicegate clickhouse plan` prints these statements, and the server's administrator runs them. Sluicegate therefore
never needs an administrator's login. The plan for the default tenant has two roles:

    sluicegate_projectors    may create the tenant's tables and views, insert and read, but not update or delete rows
    sluicegate_auditors      may only read, within limits on time and memory
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote, urlsplit

from sluicegate.processors.clickhouse.store import (
    EXPORT_ROWS_MAX,
    RAW_SUFFIX,
    READER_MEMORY_BYTES_MAX,
    READERS,
    get_database_name,
)
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.settings import Settings

PROJECTOR_RIGHTS: Final = (
    "SELECT, INSERT, CREATE DATABASE, CREATE TABLE, CREATE VIEW, DROP VIEW, ALTER ADD COLUMN, ALTER TTL, "
    "ALTER ADD INDEX, ALTER MATERIALIZE INDEX, ALTER ADD PROJECTION, ALTER MATERIALIZE PROJECTION, "
    "SYSTEM SYNC REPLICA"
)
ENGINES: Final = ("MergeTree", "ReplacingMergeTree", "AggregatingMergeTree")
PROJECTOR_LIMITS: Final = {
    "max_memory_usage_for_user": (READERS + 1) * READER_MEMORY_BYTES_MAX,
    "max_concurrent_queries_for_user": 16,
}
AUDITOR_LIMITS: Final = {
    "readonly": 2,  # lets dashboards change settings; they still cannot change these limits, which are CONST
    "max_execution_time": 60,
    "max_threads": 2,
    "max_memory_usage": 2 * 1024**3,
    "max_result_rows": EXPORT_ROWS_MAX,
    "max_concurrent_queries_for_user": 8,
}
AUDITOR_QUOTA: Final = "FOR INTERVAL 1 hour MAX queries = 10000, execution_time = 1800"


def plan_server(settings: Settings, salt: str) -> list[str]:
    """Return the statements in order. Each is idempotent. ``salt`` is random hex for the hash of the password.

    Raises BadInput unless `clickhouse_dsn` names a user other than `default`, with a password.
    """
    user, password = _parse_login(settings.clickhouse_dsn)
    name = get_database_name(settings.tenant)
    projector, auditor = f"`{name}_projectors`", f"`{name}_auditors`"
    roles = f"{projector}, {auditor}"
    databases = (name, name + RAW_SUFFIX)
    on_cluster = f" ON CLUSTER `{settings.clickhouse_cluster}`" if settings.clickhouse_cluster else ""
    # With this engine the projector can add the tables of a new version without rights on the cluster.
    engine = " ENGINE = Replicated('/clickhouse/databases/{}', '{{shard}}', '{{replica}}')" if on_cluster else ""
    digest = hashlib.sha256((password + salt).encode()).hexdigest()
    return [
        *[f"CREATE DATABASE IF NOT EXISTS `{each}`{on_cluster}{engine.format(each)}" for each in databases],
        f"CREATE ROLE IF NOT EXISTS {projector}{on_cluster} SETTINGS {_format_constants(PROJECTOR_LIMITS)}",
        *[
            f"GRANT{on_cluster} {grant} TO {projector}"
            for grant in list_projector_grants(name, replicated=bool(on_cluster))
        ],
        f"CREATE USER IF NOT EXISTS `{user}`{on_cluster} IDENTIFIED WITH sha256_hash BY '{digest}' SALT '{salt}'",
        f"GRANT{on_cluster} {projector} TO `{user}`",
        f"CREATE ROLE IF NOT EXISTS {auditor}{on_cluster} SETTINGS {_format_constants(AUDITOR_LIMITS)}",
        *[f"GRANT{on_cluster} SELECT ON `{each}`.* TO {auditor}" for each in databases],
        f"CREATE QUOTA IF NOT EXISTS {auditor}{on_cluster} KEYED BY user_name {AUDITOR_QUOTA} TO {auditor}",
        # Grants keep tenants apart. The second policy also blocks users who may read every database of the server.
        # Views have no rows of their own, so the policies are on the tables.
        f"CREATE ROW POLICY IF NOT EXISTS members{on_cluster} ON `{databases[1]}`.* USING 1 TO {roles}",
        (
            f"CREATE ROW POLICY IF NOT EXISTS others{on_cluster} ON `{databases[1]}`.* USING 0 AS RESTRICTIVE "
            f"TO ALL EXCEPT {roles}"
        ),
    ]


def list_projector_grants(database: str, *, replicated: bool = False) -> list[str]:
    """Return the projector's rights, each as the text between GRANT and TO."""
    return [
        *[f"{PROJECTOR_RIGHTS} ON `{name}`.*" for name in (database, database + RAW_SUFFIX)],
        *[f"TABLE ENGINE ON {'Replicated' * replicated}{engine}" for engine in ENGINES],
    ]


def _format_constants(limits: Mapping[str, int]) -> str:
    return ", ".join([f"{name} = {value} CONST" for name, value in limits.items()])


def _parse_login(dsn: str) -> tuple[str, str]:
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
