"""Deprecated names that users may still type, mapped to their new names."""

from __future__ import annotations

from typing import Final

SERVICES: Final = {"door": "api", "watch": "timers"}
"""Service names in `sluicegate run`, `enrol` and `up --instances`. The Helm chart accepts the same two."""
SETTINGS: Final = {f"door_{name}": f"api_{name}" for name in ("host", "port", "url", "tls_cert", "tls_key")}
ADAPTERS: Final = {"Door": "Client", "AsyncDoor": "AsyncClient"}
"""Class names that can be imported from `sluicegate.adapters`."""
