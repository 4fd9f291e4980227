"""Create an agent's Kafka login when the agent first connects to Kafka.

An agent that only calls the agent API needs no login, so a policy with many agents does not give each of them one. This
works on a host that sets up Kafka itself, such as a laptop. Elsewhere, the connection fails with advice.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.keys.folder import has_secret
from sluicegate.streams.keys.logins import ADMIN, load_logins, resolve_login

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def ensure_agent_login(settings: Settings, agent_id: str, *, has_key: bool = False) -> None:
    """Create the login of an agent if it has none, and if this host has the login `admin`.

    Unless the caller holds the agent's key (``has_key``), the run folder must have it, so that a mistyped name creates
    nothing. Raises BadInput if this host cannot create it after all, and Unavailable.
    """
    if settings.enrolment is not None:
        return
    logins = load_logins(settings.logins_path)
    if resolve_login(settings, f"agent.{agent_id}") in logins or ADMIN not in logins:
        return
    if has_key or has_secret(settings, f"agent.{agent_id}.key"):
        from sluicegate.infra.admin import add_agent_login

        try:
            add_agent_login(settings, agent_id)
        except BadInput as error:  # for example, the agent's environment has only the clients' dependencies
            advice = f"run `sluicegate agents add {agent_id} --kafka` where `sluicegate up` runs"
            raise BadInput(
                f"agent `{agent_id}` has no Kafka login yet; {advice}. Creating it here failed: {error}"
            ) from None
