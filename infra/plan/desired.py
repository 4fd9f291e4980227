"""Compute the topics, logins, rights and quotas that a tenant needs in Kafka. Pure.

`plan_tenant` returns them as a `Plan`. `sluicegate up` creates these resources itself, and `sluicegate kafka plan`
prints them for Kafka's administrator. For a tenant `acme` with the agent `support`, the plan includes:

    topics    acme.job.intents, with its partitions, replicas and settings
    logins    acme.agent.support, with its quotas
    rights    acme.agent.support may WRITE acme.job.intents
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from sluicegate.infra.acls import AGENT, Right, collect_member_rights, list_logins, list_rights
from sluicegate.streams.contract.changelog import build_changelog_config, list_changelogs
from sluicegate.streams.contract.topics import (
    DAY_MS,
    DERIVED_TOPICS,
    OUTPUTS,
    get_topic_spec,
    list_topic_names,
    to_kafka_name,
)

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

MIN_ISR_SETTING: Final = "min.insync.replicas"
SCRAM_ITERATIONS: Final = 4_096


class Topic(NamedTuple):
    """How a topic is created. ``replicas`` is -1 for the default of the cluster."""

    partitions: int
    replicas: int
    config: Mapping[str, str]


class Plan(NamedTuple):
    """What has to exist in Kafka, by Kafka names. ``logins`` gives the quotas of each login. It holds no password."""

    topics: Mapping[str, Topic]
    logins: Mapping[str, Mapping[str, int]]
    rights: Sequence[Right]
    mechanism: str
    without_password: Sequence[str] = ()
    """The logins of enrolled hosts whose password is not in the logins file. They keep their password in Kafka."""

    @property
    def scram(self) -> bool:
        """Whether Kafka itself stores the logins, so that its tools can create them."""
        return self.mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512")

    def filter_logins(self, login_names: Iterable[str]) -> Plan:
        """Return a plan with only these logins (Kafka names) and no topics. Raises KeyError for an unknown login."""
        quotas = {login: self.logins[login] for login in login_names}
        rights = [right for right in self.rights if right.login in quotas]
        return Plan({}, quotas, rights, self.mechanism, [login for login in self.without_password if login in quotas])


def compute_min_isr(replicas: int) -> int:
    """Return `min.insync.replicas` for a replication factor: 2 if one broker can then still be down, else 1."""
    return 2 if replicas >= 3 else 1


def plan_topics(settings: Settings) -> dict[str, Topic]:
    """Return the topics to create: those of the topic table, those of each pool, and the engines' changelogs."""
    in_sync = compute_min_isr(settings.replication)
    durability_config = {MIN_ISR_SETTING: str(in_sync)} if in_sync > 1 else {}
    topics = {}
    specs = {name: get_topic_spec(name) for name in list_topic_names(settings.pools)}
    specs |= {spec.name: spec for spec in DERIVED_TOPICS}
    for name, spec in specs.items():
        config = spec.config()
        if name == OUTPUTS and settings.content_retention_days:
            config = dataclasses.replace(spec, retention_ms=settings.content_retention_days * DAY_MS).config()
        partitions = 1 if spec.single_partition else settings.partitions
        topics[to_kafka_name(settings.tenant, name)] = Topic(
            partitions, settings.replication, config | durability_config
        )
    changelog = Topic(settings.partitions, settings.replication, build_changelog_config() | durability_config)
    return topics | dict.fromkeys(list_changelogs(settings.tenant, settings.pools), changelog)


def plan_quotas(settings: Settings, user: str) -> dict[str, int]:
    """Return the Kafka quotas of a login (named without the tenant). Each applies per broker."""
    # A web UI gets the low limit too: it writes little, and all processes must read its `control.commands` records.
    is_low_volume = user.startswith(AGENT) or user.partition("@")[0] == "web"
    write_rate = settings.agent_bytes_per_sec_max if is_low_volume else settings.service_bytes_per_sec_max
    return {
        "producer_byte_rate": write_rate,
        "consumer_byte_rate": settings.read_bytes_per_sec_max,
        "request_percentage": settings.broker_time_percent_max,
    }


def plan_members(settings: Settings, members: Sequence[str]) -> Plan:
    """Plan the logins of these enrolled hosts (named without the tenant), with their quotas and rights."""
    quotas = {to_kafka_name(settings.tenant, login): plan_quotas(settings, login) for login in members}
    allowed = [right for login in members for right in collect_member_rights(settings.tenant, login, settings.pools)]
    return Plan({}, quotas, sorted(allowed), settings.sasl_mechanism)


def plan_tenant(settings: Settings, agents: Sequence[str], members: Sequence[str] = ()) -> Plan:
    """Plan all that a tenant with these agents needs. Raises BadInput if one login's rights would include another's."""
    quotas = {
        to_kafka_name(settings.tenant, user): plan_quotas(settings, user)
        for user in list_logins(agents, settings.pools)
    }
    host_plan = plan_members(settings, members)
    allowed = [*list_rights(settings.tenant, agents, settings.pools), *host_plan.rights]
    return Plan(plan_topics(settings), {**quotas, **host_plan.logins}, allowed, settings.sasl_mechanism)
