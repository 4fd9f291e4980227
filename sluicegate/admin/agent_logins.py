"""Give the agents of a policy their key files, and choose those that get a Kafka login in advance.

Publishing or signing off a policy, also in the web UI, calls `provide_agents` first. An agent that was added to
`agents.yaml` by hand therefore works as soon as the policy is active.

A login costs the broker a password, three quotas and nine access rules, and an agent that only calls the agent API
never uses it. With few agents that does not matter, so all of them get one. With many, an agent gets its login when it
first connects (`clients/agent_login.py`), or from `sluicegate agents add NAME --kafka`, and then keeps it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from confluent_kafka import KafkaException

from sluicegate.admin.active_policy import to_bundle
from sluicegate.admin.ownership import check_owns_tenant
from sluicegate.clients.agent_login import get_requests_folder
from sluicegate.infra.admin import add_agent_login, list_agents
from sluicegate.infra.plan.check import is_self_managed
from sluicegate.policies.snapshot.agent_parts import FEW_AGENTS_MAX
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.streams.keys import folder as keys
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.reporter import Reporter
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings

NAMES_MAX: Final = 5
"""How many agents a warning names."""


def provide_agents(out: Reporter, settings: Settings, state: ControlState, bundle: Bundle) -> list[str]:
    """Create the key files and Kafka logins that the agents of a policy lack, as far as this host may.

    Returns the warnings, which are also printed. Raises nothing, so that a stricter policy is never held up. If others
    administer Kafka, `provide_pools` reports the missing logins.
    """
    policy = compile_bundle(bundle)
    try:
        if settings.enrolment is None and keys.has_secret(settings, keys.MASTER):
            create_agent_keys(settings, policy)
            _create_logins(settings, policy)
            warnings = []
        else:
            warnings = _describe_new_agents(state, policy)
    except (SluicegateError, KafkaException, OSError) as error:
        warnings = [f"the agents of this policy could not be set up: {error}; correct that, and publish it again"]
    for warning in warnings:
        out.note(f"warning: {escape_line(warning, 600)}")
    return warnings


def create_agent_keys(settings: Settings, policy: CompiledPolicy) -> None:
    """Create the missing key files of the agents that have a shared key. Raises BadInput without the master key."""
    existing_files = {path.name for path in keys.get_keys_dir(settings).iterdir()}
    for agent in policy.agents.values():
        has_key_file = f"agent.{agent.id}.key" in existing_files
        if agent.key.kind == "hmac" and not has_key_file and not agent.id.startswith(WORKFLOW):
            keys.create_agent_key(settings, agent.id)


def _create_logins(settings: Settings, policy: CompiledPolicy) -> None:
    missing = sorted({*list_login_agents(settings, policy)} - {*list_agents(settings)})
    if missing and is_self_managed(settings):
        check_owns_tenant(settings)  # otherwise the real agent would lose its password
        for agent in missing:
            add_agent_login(settings, agent)


def _describe_new_agents(state: ControlState, policy: CompiledPolicy) -> list[str]:
    """Return a warning about the agents that the active policy lacks, for a host that cannot set them up."""
    known = set() if state.active is None else {agent.id for agent in to_bundle(state.active).agents.agents}
    new = [agent for agent in policy.agents if agent not in known and not agent.startswith(WORKFLOW)]
    if not new:
        return []
    names = ", ".join(f"`{agent}`" for agent in new[:NAMES_MAX])
    if len(new) > NAMES_MAX:
        names += f" and {len(new) - NAMES_MAX} more"
    warning = (
        f"this host cannot create the key file and the Kafka login of {names}; once the policy is active, run "
        f"`sluicegate agents add {new[0] if len(new) == 1 else 'NAME'}` on the host where you ran `init` or `up`"
    )
    return [warning]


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
