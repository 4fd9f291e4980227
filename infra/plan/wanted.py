"""The topics, logins, rights and quotas of a tenant. `up` creates them, and `kafka plan` prints them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from sluicegate.infra.acls import AGENT, Right, logins, member_rights, rights
from sluicegate.streams.contract.changelog import changelog_config, changelogs
from sluicegate.streams.contract.topics import names, physical, spec_of

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

IN_SYNC: Final = "min.insync.replicas"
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

    @property
    def scram(self) -> bool:
        """Whether Kafka itself stores the logins, so that its tools can create them."""
        return self.mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512")

    def only(self, kept: Iterable[str]) -> Plan:
        """The part about these logins (Kafka names), without topics. Raises KeyError for an unknown one."""
        found = {login: self.logins[login] for login in kept}
        return Plan({}, found, [right for right in self.rights if right.login in found], self.mechanism)


def in_sync_min(replicas: int) -> int:
    """How many replicas must have a record before it counts: two, if one broker may still be away then."""
    return 2 if replicas >= 3 else 1


def wanted_topics(settings: Settings) -> dict[str, Topic]:
    """The topics of the table with those of each pool, and the changelogs of the engines."""
    in_sync = in_sync_min(settings.replication)
    durable = {IN_SYNC: str(in_sync)} if in_sync > 1 else {}
    found = {}
    for name in names(settings.pools):
        spec = spec_of(name)
        partitions = 1 if spec.single else settings.partitions
        found[physical(settings.tenant, name)] = Topic(partitions, settings.replication, spec.config() | durable)
    changelog = Topic(settings.partitions, settings.replication, changelog_config() | durable)
    return found | dict.fromkeys(changelogs(settings.tenant), changelog)


def quotas_of(settings: Settings, user: str) -> dict[str, int]:
    """Kafka's quotas of a login (named without the tenant). Each holds for each broker."""
    # A page writes little, and every process must read what it writes to `control.commands`.
    slow = user.startswith(AGENT) or user.partition("@")[0] == "web"
    written = settings.agent_bytes_per_sec_max if slow else settings.service_bytes_per_sec_max
    return {
        "producer_byte_rate": written,
        "consumer_byte_rate": settings.read_bytes_per_sec_max,
        "request_percentage": settings.broker_time_percent_max,
    }


def members_plan(settings: Settings, members: Sequence[str]) -> Plan:
    """The logins of these enrolled hosts (named without the tenant), with their quotas and rights."""
    quotas = {physical(settings.tenant, login): quotas_of(settings, login) for login in members}
    allowed = [right for login in members for right in member_rights(settings.tenant, login, settings.pools)]
    return Plan({}, quotas, sorted(allowed), settings.sasl_mechanism)


def tenant_plan(settings: Settings, agents: Sequence[str], members: Sequence[str] = ()) -> Plan:
    """All that a tenant with these agents needs. Raises BadInput if the rights of one login would include another's."""
    quotas = {physical(settings.tenant, user): quotas_of(settings, user) for user in logins(agents, settings.pools)}
    hosts = members_plan(settings, members)
    allowed = [*rights(settings.tenant, agents, settings.pools), *hosts.rights]
    return Plan(wanted_topics(settings), {**quotas, **hosts.logins}, allowed, settings.sasl_mechanism)
