"""Choose the agents that get a Kafka login in advance.

A login costs the broker a password, three quotas and nine access rules, and an agent that only calls the agent API
never uses it. With few agents that does not matter, so all of them get one. With many, an agent gets its login when it
first connects (`clients/agent_login.py`), or from `sluicegate agents add NAME --kafka`, and then keeps it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import unquote

from sluicegate.clients.agent_login import get_requests_folder
from sluicegate.infra.admin import add_agent_login, list_agents
from sluicegate.policies.snapshot.agent_parts import FEW_AGENTS_MAX
from sluicegate.schemas.ids import WORKFLOW

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings


def list_login_agents(settings: Settings, policy: CompiledPolicy) -> tuple[str, ...]:
    """Return the agents whose logins must exist. Workflows need none, because they run in the workflow engine."""
    agents = tuple(agent for agent in policy.agents if not agent.startswith(WORKFLOW))
    if len(policy.agents) <= FEW_AGENTS_MAX:
        return agents
    with_password = set(list_agents(settings))
    return tuple(agent for agent in agents if agent in with_password)


def list_undecided_agents(settings: Settings, policy: CompiledPolicy, state: ControlState | None) -> tuple[str, ...]:
    """Return the agents that have neither a login nor a way to call the agent API."""
    with_access = {*list_login_agents(settings, policy), *(() if state is None else state.tokens.values())}
    return tuple(
        agent.id
        for agent in policy.agents.values()
        if agent.id not in with_access and not agent.subjects and not agent.id.startswith(WORKFLOW)
    )


def list_planned_agents(settings: Settings, policy: CompiledPolicy, state: ControlState | None) -> tuple[str, ...]:
    """Return the agents whose logins `sluicegate kafka plan` asks Kafka's administrator to create.

    Nobody can create a login there at its first use. So a few new agents get one even in a policy with many agents.
    """
    undecided = list_undecided_agents(settings, policy, state)
    return (*list_login_agents(settings, policy), *(undecided if len(undecided) <= FEW_AGENTS_MAX else ()))


def create_requested_logins(settings: Settings) -> None:
    """Create the logins that agents have asked for in the run folder. Raises BadInput or Unavailable.

    Each request is tried once, so that one which cannot succeed does not hold up the others.
    """
    for request in sorted(get_requests_folder(settings).glob("[!.]*")):
        request.unlink(missing_ok=True)
        add_agent_login(settings, unquote(request.name))
