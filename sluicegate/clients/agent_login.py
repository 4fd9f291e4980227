"""Get an agent a Kafka login when the agent first connects to Kafka.

An agent that only calls the agent API needs no login, so a policy with many agents does not give each of them one. The
client leaves a request in the run folder, and `sluicegate up` creates the login (`admin/agent_logins.py`). The client
does not create it itself, because an agent's environment need not have the libraries for Kafka's administration.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.keys.folder import has_secret, write_private
from sluicegate.streams.keys.logins import ADMIN, load_logins, resolve_login
from sluicegate.streams.process.deadline import Deadline

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

WAIT_SEC_MAX: Final = 30.0
POLL_SEC: Final = 0.1


def get_requests_folder(settings: Settings) -> Path:
    """Return the folder with one empty file for each agent that waits for its login, named by its URL-quoted id."""
    return settings.run_dir / "run" / "wanted-logins" / settings.tenant


def ensure_agent_login(settings: Settings, agent_id: str, *, has_key: bool = False) -> None:
    """Have the login of an agent created if it has none, and if this host has the login `admin`.

    Unless the caller holds the agent's key (``has_key``), the run folder must have it, so that a mistyped name creates
    nothing. Raises BadInput if the login does not exist after `WAIT_SEC_MAX`.
    """
    if settings.enrolment is not None:
        return
    login, logins = resolve_login(settings, f"agent.{agent_id}"), load_logins(settings.logins_path)
    if login in logins or ADMIN not in logins or not (has_key or has_secret(settings, f"agent.{agent_id}.key")):
        return
    write_private(get_requests_folder(settings) / quote(agent_id, safe=""), b"", replace=False)
    deadline = Deadline(WAIT_SEC_MAX)
    while login not in load_logins(settings.logins_path):
        if deadline.has_passed:
            raise BadInput(
                f"agent `{agent_id}` has no Kafka login yet; check that `sluicegate up` is running, or run "
                f"`sluicegate agents add {agent_id} --kafka`"
            )
        time.sleep(POLL_SEC)
