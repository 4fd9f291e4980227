"""Names that users have typed and that have changed since. Each still works, and means the new one."""

from __future__ import annotations

from typing import Final

SERVICES: Final = {"door": "api", "watch": "timers"}
"""In `sluicegate run`, `enrol` and `up --instances`. The Helm chart has the same two."""
SETTINGS: Final = {f"door_{name}": f"api_{name}" for name in ("host", "port", "url", "tls_cert", "tls_key")}
ADAPTERS: Final = {"Door": "Client", "AsyncDoor": "AsyncClient"}
"""Imported from `sluicegate.adapters`."""
