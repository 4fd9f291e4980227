"""Kafka's access rules (ACLs), made from the topic table. Each login gets only the rights it needs. Pure.

A login may use the consumer group with its own name and groups ``<login>.*``. It may use transactional ids
``<login>.*`` if it commits offsets together with its outputs. It may read and write topics as the table says. Only the
admin may create, change or delete anything. Prefixes end with a dot, so `gate.` does not include `gatekeeper`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, Literal, NamedTuple

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.changelog import WATCH_CHANGELOG, changelog_prefix, changelogs
from sluicegate.streams.contract.topics import APPLICATIONS, TIMER_OWNERS, TOPICS, TopicSpec, names, physical
from sluicegate.streams.keys.enrolment import users_of
from sluicegate.streams.keys.logins import DOOR, READER, SERVICES

Resource = Literal["TOPIC", "GROUP", "TRANSACTIONAL_ID"]
Pattern = Literal["LITERAL", "PREFIXED"]
Operation = Literal["READ", "WRITE", "DESCRIBE", "DESCRIBE_CONFIGS"]
AGENT: Final = "agent."
WORKER: Final = "worker."
GROUP_WATCHERS: Final = ("operator", "monitor", "auditor", "web")
"""Logins that may see members and offsets of the processors, to show lag and acknowledgements."""


_CHANGELOG_OPERATIONS: Final[tuple[Operation, ...]] = ("READ", "WRITE", "DESCRIBE_CONFIGS")


class Right(NamedTuple):
    """One allowed operation of one login; ``login`` and ``name`` are Kafka names, with the tenant."""

    login: str
    resource: Resource
    pattern: Pattern
    name: str
    operation: Operation


def logins(agents: Iterable[str], pools: Iterable[str]) -> list[str]:
    """All logins of a tenant, without its prefix. Raises BadInput if the rights of one would include another's.

    (The groups of agent `a` begin with `agent.a.`, and so would those of an agent `a.b`.)
    """
    found = [*SERVICES, *(AGENT + agent for agent in agents), *(WORKER + pool for pool in pools if pool != AGENT_POOL)]
    named = set(found)
    for login in found:
        parts = login.split(".")
        for count in range(2, len(parts)):
            if (covers := ".".join(parts[:count])) in named:
                raise BadInput(
                    f"`{login}` and `{covers}` cannot both exist, because the rights of one "
                    "would include the other; rename one"
                )
    return found


def rights(tenant: str, agents: Iterable[str], pools: Iterable[str]) -> list[Right]:
    """All rights in a tenant, sorted. Raises BadInput if the rights of one login would include another's."""
    pools = tuple(pools)
    found = {right for login in logins(agents, pools) for right in rights_of(tenant, login, pools)}
    return sorted(found)


def rights_of(tenant: str, login: str, pools: Iterable[str]) -> Iterator[Right]:
    """The rights of one login (named without the tenant)."""
    pools = tuple(pools)
    own = physical(tenant, login)
    role = login.split(".", 1)[0]
    for spec in TOPICS:
        for name in _members(spec, pools):
            topic = physical(tenant, name)
            if role in spec.writers and spec.types:  # nobody writes to a topic without events
                yield Right(own, "TOPIC", "LITERAL", topic, "WRITE")
            if role in spec.readers and _is_own_member(spec, name, login):
                yield Right(own, "TOPIC", "LITERAL", topic, "READ")
    yield Right(own, "GROUP", "LITERAL", own, "READ")
    yield Right(own, "GROUP", "PREFIXED", f"{own}.", "READ")
    application = APPLICATIONS.get(role)
    if role == "worker" or (application is not None and application.exactly_once):
        yield Right(own, "TRANSACTIONAL_ID", "PREFIXED", f"{own}.", "WRITE")
    if application is not None and application.exactly_once:
        # Quix compares the settings of the topics it reads.
        for name in application.inputs:
            yield Right(own, "TOPIC", "LITERAL", physical(tenant, name), "DESCRIBE_CONFIGS")
        for operation in _CHANGELOG_OPERATIONS:  # needed for the recovery of the state
            yield Right(own, "TOPIC", "PREFIXED", changelog_prefix(tenant, role), operation)
    elif role == "watch":  # notify has no state except its own topic
        for operation in _CHANGELOG_OPERATIONS[:2]:
            yield Right(own, "TOPIC", "LITERAL", physical(tenant, WATCH_CHANGELOG), operation)
    if role == READER:  # it checks the settings of all topics where Sluicegate has no admin
        for topic in (*(physical(tenant, name) for name in names(pools)), *changelogs(tenant)):
            yield Right(own, "TOPIC", "LITERAL", topic, "DESCRIBE_CONFIGS")
        for topic in changelogs(tenant):
            yield Right(own, "TOPIC", "LITERAL", topic, "DESCRIBE")
    if role in GROUP_WATCHERS:
        for name in APPLICATIONS:
            yield Right(own, "GROUP", "LITERAL", physical(tenant, name), "DESCRIBE")


def member_rights(tenant: str, login: str, pools: tuple[str, ...]) -> set[Right]:
    """The rights of an enrolled host's login (named without the tenant): those of its role."""
    own = physical(tenant, login)
    return {Right(own, *right[1:]) for user in users_of(login) for right in rights_of(tenant, user, pools)}


def _members(spec: TopicSpec, pools: tuple[str, ...]) -> list[str]:
    if not spec.per:
        return [spec.name]
    return [f"{spec.name}.{member}" for member in (pools if spec.per == "pool" else TIMER_OWNERS)]


def _is_own_member(spec: TopicSpec, name: str, login: str) -> bool:
    """Which topic of a family a login reads: a worker that of its pool, a step its own timers, others all."""
    member = name.removeprefix(f"{spec.name}.")
    if spec.per == "pool" and login.startswith(WORKER):
        return login == WORKER + member
    if spec.per == "pool" and login == DOOR:
        return member == AGENT_POOL
    if spec.per == "owner" and login in TIMER_OWNERS:
        return login == member
    return True
