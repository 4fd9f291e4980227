"""Derive Kafka's access rules (ACLs) from the topic table, so that each login gets only the rights it needs. Pure.

For example, a worker can read the grants of its own pool, but it cannot write a grant or read those of another pool:

    >>> rights = iter_login_rights("acme", "worker.billing", pools=["billing", "mail"])
    >>> [(right.operation, right.name) for right in rights if "grants" in right.name]
    [('READ', 'acme.job.grants.billing')]

A login may use the consumer group with its own name and groups ``<login>.*``. It may use transactional ids
``<login>.*`` if it commits offsets together with its outputs. It may read and write topics as the table in
`streams/contract/topics.py` says. Only the admin may create, change or delete anything. Prefixes end with a dot, so
`gate.` does not include `gatekeeper`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, Literal, NamedTuple

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.changelog import (
    TIMERS_CHANGELOG,
    build_changelog_prefix,
    list_changelogs,
    list_pool_changelogs,
)
from sluicegate.streams.contract.topics import (
    APPLICATIONS,
    DERIVED_TOPICS,
    GRANTS_PREFIX,
    TIMER_OWNERS,
    TOPICS,
    TopicSpec,
    list_topic_names,
    to_kafka_name,
)
from sluicegate.streams.keys.enrolment import list_role_logins
from sluicegate.streams.keys.logins import API_LOGIN, AUDITOR_LOGIN, SERVICES

Resource = Literal["TOPIC", "GROUP", "TRANSACTIONAL_ID"]
Pattern = Literal["LITERAL", "PREFIXED"]
Operation = Literal["READ", "WRITE", "DESCRIBE", "DESCRIBE_CONFIGS"]
AGENT: Final = "agent."
WORKER: Final = "worker."
GROUP_OBSERVERS: Final = ("operator", "monitor", "auditor", "web")
"""Logins that may see members and offsets of the processors, to show lag and acknowledgements."""


_CHANGELOG_OPERATIONS: Final[tuple[Operation, ...]] = ("READ", "WRITE", "DESCRIBE_CONFIGS")


class Right(NamedTuple):
    """One allowed operation of one login; ``login`` and ``name`` are Kafka names, with the tenant."""

    login: str
    resource: Resource
    pattern: Pattern
    name: str
    operation: Operation


def list_logins(agents: Iterable[str], pools: Iterable[str]) -> list[str]:
    """List a tenant's logins, without its prefix. Raises BadInput if one login's rights would include another's.

    For example, the consumer groups of agent `a` begin with `agent.a.`, and so would those of an agent `a.b`.
    """
    all_logins = [
        *SERVICES,
        *(AGENT + agent for agent in agents),
        *(WORKER + pool for pool in pools if pool != AGENT_POOL),
    ]
    login_set = set(all_logins)
    for login in all_logins:
        parts = login.split(".")
        for count in range(2, len(parts)):
            if (parent_login := ".".join(parts[:count])) in login_set:
                raise BadInput(
                    f"`{login}` and `{parent_login}` cannot both exist, because the rights of one "
                    "would include the other; rename one"
                )
    return all_logins


def list_rights(tenant: str, agents: Iterable[str], pools: Iterable[str]) -> list[Right]:
    """List all rights in a tenant, sorted. Raises BadInput if one login's rights would include another's."""
    pools = tuple(pools)
    all_rights = {right for login in list_logins(agents, pools) for right in iter_login_rights(tenant, login, pools)}
    return sorted(all_rights)


def iter_login_rights(tenant: str, login: str, pools: Iterable[str]) -> Iterator[Right]:
    """Yield the rights of one login (named without the tenant)."""
    pools = tuple(pools)
    kafka_login = to_kafka_name(tenant, login)
    role = login.split(".", 1)[0]
    for spec in (*TOPICS, *DERIVED_TOPICS):
        for name in _expand_topic_names(spec, pools):
            topic = to_kafka_name(tenant, name)
            if role in spec.writers:
                yield Right(kafka_login, "TOPIC", "LITERAL", topic, "WRITE")
            if role in spec.readers and _can_read_topic(spec, name, login):
                yield Right(kafka_login, "TOPIC", "LITERAL", topic, "READ")
    yield Right(kafka_login, "GROUP", "LITERAL", kafka_login, "READ")
    yield Right(kafka_login, "GROUP", "PREFIXED", f"{kafka_login}.", "READ")
    application = APPLICATIONS.get(role)
    if role == "worker" or (application is not None and application.exactly_once):
        yield Right(kafka_login, "TRANSACTIONAL_ID", "PREFIXED", f"{kafka_login}.", "WRITE")
    if application is not None and application.exactly_once:
        # Quix compares the settings of the topics it reads, and the gate must know how large a grant may be.
        grant_topics = [GRANTS_PREFIX + pool for pool in pools if role == "gate"]
        for name in (*application.inputs, *grant_topics):
            yield Right(kafka_login, "TOPIC", "LITERAL", to_kafka_name(tenant, name), "DESCRIBE_CONFIGS")
        for operation in _CHANGELOG_OPERATIONS:  # needed for the recovery of the state
            yield Right(kafka_login, "TOPIC", "PREFIXED", build_changelog_prefix(tenant, role), operation)
    for topic in _list_plain_changelogs(tenant, login):
        for operation in _CHANGELOG_OPERATIONS[:2]:
            yield Right(kafka_login, "TOPIC", "LITERAL", topic, operation)
    if role == AUDITOR_LOGIN:  # it checks the settings of all topics where Sluicegate has no admin
        names = [*list_topic_names(pools), *(spec.name for spec in DERIVED_TOPICS)]
        for topic in (*(to_kafka_name(tenant, name) for name in names), *list_changelogs(tenant, pools)):
            yield Right(kafka_login, "TOPIC", "LITERAL", topic, "DESCRIBE_CONFIGS")
        for topic in list_changelogs(tenant, pools):
            yield Right(kafka_login, "TOPIC", "LITERAL", topic, "DESCRIBE")
    if role in GROUP_OBSERVERS:
        for name in APPLICATIONS:
            yield Right(kafka_login, "GROUP", "LITERAL", to_kafka_name(tenant, name), "DESCRIBE")


def _list_plain_changelogs(tenant: str, login: str) -> list[str]:
    """Return the Kafka names of a login's changelogs that Quix does not manage."""
    if login.startswith(WORKER):
        return list_pool_changelogs(tenant, [login.removeprefix(WORKER)])
    return [to_kafka_name(tenant, TIMERS_CHANGELOG)] if login == "timers" else []


def collect_member_rights(tenant: str, login: str, pools: tuple[str, ...]) -> set[Right]:
    """Return the rights of an enrolled host's login (named without the tenant): those of its role."""
    kafka_login = to_kafka_name(tenant, login)
    return {
        Right(kafka_login, *right[1:])
        for user in list_role_logins(login)
        for right in iter_login_rights(tenant, user, pools)
    }


def _expand_topic_names(spec: TopicSpec, pools: tuple[str, ...]) -> list[str]:
    if not spec.one_per:
        return [spec.name]
    return [f"{spec.name}.{member}" for member in (pools if spec.one_per == "pool" else TIMER_OWNERS)]


def _can_read_topic(spec: TopicSpec, name: str, login: str) -> bool:
    """Return whether a login whose role reads this kind of topic may read the topic of this pool or timer owner."""
    suffix = name.removeprefix(f"{spec.name}.")
    if spec.one_per == "pool" and login.startswith(WORKER):
        return login == WORKER + suffix
    if spec.one_per == "pool" and login == API_LOGIN:
        return suffix == AGENT_POOL
    if spec.one_per == "owner" and login in TIMER_OWNERS:
        return login == suffix
    return True
