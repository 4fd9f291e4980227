"""Create the client of ClickHouse. It has a module of its own, because agents and workers must not depend on it."""

from __future__ import annotations

from typing import Any

import clickhouse_connect
from clickhouse_connect.driver.client import Client
from clickhouse_connect.driver.httputil import get_pool_manager

from sluicegate.outbound.proxies import exempt_if_local, is_local_url


def connect_clickhouse(dsn: str, **options: Any) -> Client:
    """Connect to a server. ``options`` and errors are those of `clickhouse_connect.get_client`."""
    exempt_if_local(dsn)
    if is_local_url(dsn) and dsn.startswith("http://"):
        options["pool_mgr"] = get_pool_manager()  # so that it shares no connection with an earlier embedded server
    return clickhouse_connect.get_client(dsn=dsn, **options)
