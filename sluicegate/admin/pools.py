"""Set up the worker pools that a policy names while the tenant runs: their keys, topics, logins and rights.

For example, if a new policy gives jobs to the pool `billing`, `provide_pools` creates the pool's key, the topic
`job.grants.billing` and the login `worker.billing`. Nothing needs a restart.

Publishing or signing off a policy, also in the web UI, calls `provide_pools` first. It warns instead of failing,
because a stricter policy must not have to wait for Kafka's administrator. If a pool has no topic, the gate ends the
pool's jobs as not run.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from confluent_kafka import KafkaException

from sluicegate.admin.active_policy import to_bundle
from sluicegate.admin.agent_logins import provide_agents
from sluicegate.admin.kafka_gaps import warn_of_gaps
from sluicegate.admin.prepare import plan_for_bundle
from sluicegate.admin.reporter import Reporter
from sluicegate.files.locks import try_lock
from sluicegate.infra import admin
from sluicegate.infra.plan.check import is_self_managed
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.streams.contract.topics import GRANTS_PREFIX, to_kafka_name
from sluicegate.streams.kafka.writable import WritableTopics
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.logins import build_kafka_config, list_valid_member_logins
from sluicegate.streams.log.reading import list_log_topics
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings

LOCK_SEC_MAX: Final = 30.0
"""How long a publication waits for another one that changes the same key files."""


def provide_pools(out: Reporter, settings: Settings, state: ControlState, bundle: Bundle) -> dict[str, list[str]]:
    """Create what the pools of a policy lack, as far as this host may, and warn of the rest. Raises nothing.

    Returns the fields for --json: `pools_without_topic` has the pools in which no job can run, and `kafka` the
    warnings.
    """
    pools = compile_bundle(bundle).pools
    missing: list[str] = []
    warnings: list[str] = []
    gaps: list[str] = []
    try:
        has_keys = settings.enrolment is None and keys.has_secret(settings, keys.MASTER)
        if has_keys:
            warnings += _create_keys(settings, state, pools)
        missing = find_pools_without_topic(settings, bundle)
        if has_keys and is_self_managed(settings):
            missing = _add_unwritable_pools(settings, pools, missing)
            if missing:
                with _lock_key_files(settings):
                    admin.add_pools(settings, missing, list_valid_member_logins(state.members))
            missing = []
        elif not is_self_managed(settings):
            gaps = _warn_of_new_gaps(out, settings, state, bundle)
    except (SluicegateError, KafkaException, OSError) as error:
        warnings.append(f"the pools of this policy could not be set up: {error}")
    return _report(out, settings, missing, warnings, gaps)


def find_pools_without_topic(settings: Settings, bundle: Bundle) -> list[str]:
    """Return the pools of a policy that have no topic of grants on the broker. Raises Unavailable."""
    topics = list_log_topics(settings)
    return [pool for pool in compile_bundle(bundle).pools if f"{GRANTS_PREFIX}{pool}" not in topics]


def _add_unwritable_pools(settings: Settings, pools: Sequence[str], missing: Sequence[str]) -> list[str]:
    """Return the ``missing`` pools, and those whose topic exists although the gate may not write it."""
    topics = WritableTopics(build_kafka_config(settings, keys.GATE), settings.tenant)
    return [pool for pool in pools if pool in missing or not topics.can_write(GRANTS_PREFIX + pool)]


def _create_keys(settings: Settings, state: ControlState, pools: Sequence[str]) -> list[str]:
    """Create the keys of new pools. Return warnings if enrolled hosts will not accept them."""
    trusted = keys.load_trusted_pools(settings)
    new_pools = [pool for pool in pools if f"pool/{pool}" not in trusted]
    if new_pools:
        with _lock_key_files(settings):
            for pool in new_pools:
                keys.create_pool_key(settings, pool)
    roles = {member.role for member in state.members.values() if member.is_valid_at(None)}
    return [
        f"enrolled hosts do not know this run folder's key of the new pool `{pool}`; "
        f"enrol its workers with `sluicegate enrol worker NAME --pool {pool}`"
        for pool in (new_pools if roles & {"keys", "outputs", "projector"} else ())
    ]


@contextmanager
def _lock_key_files(settings: Settings) -> Iterator[None]:
    """Keep two publications from overwriting each other's entries in the lists of keys and logins."""
    folder = os.open(keys.get_keys_dir(settings), os.O_RDONLY)
    try:
        if not try_lock(folder, LOCK_SEC_MAX):
            raise Unavailable("another command is still setting up pools; publish the policy again")
        yield
    finally:
        os.close(folder)


def _warn_of_new_gaps(out: Reporter, settings: Settings, state: ControlState, bundle: Bundle) -> list[str]:
    """Check the topics in a Kafka that others administer, and the logins that need new rights for this policy."""
    with_pools, plan = plan_for_bundle(settings, bundle, state)
    active = None if state.active is None else to_bundle(state.active)
    old_rights = set(() if active is None else plan_for_bundle(settings, active, state)[1].rights)
    logins = sorted({right.login for right in plan.rights if right not in old_rights})
    return warn_of_gaps(out, with_pools, plan.filter_logins(logins))


def _report(
    out: Reporter, settings: Settings, missing: list[str], warnings: list[str], gaps: list[str]
) -> dict[str, list[str]]:
    warnings = warnings + [
        f"no job can run in the pool `{pool}` until the topic `{to_kafka_name(settings.tenant, GRANTS_PREFIX + pool)}` "
        "exists; have Kafka's administrator apply the output of `sluicegate kafka plan`, or publish the policy again "
        "in the run folder of `sluicegate up` if that has the login `admin`; nothing needs a restart"
        for pool in missing
    ]
    for warning in warnings:
        out.note(f"warning: {escape_line(warning, 600)}")
    return {"pools_without_topic": missing, "kafka": [*gaps, *warnings]}


def provide_pools_and_agents(
    out: Reporter, settings: Settings, state: ControlState, bundle: Bundle
) -> dict[str, list[str]]:
    """Create what a policy's pools and agents lack, and return the fields for --json. Warnings are in `kafka`."""
    gaps = provide_pools(out, settings, state, bundle)
    return gaps | {"kafka": [*gaps["kafka"], *provide_agents(out, settings, state, bundle)]}
