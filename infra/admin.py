"""Sets up Kafka, embedded or your own: logins, topics, access rules, and a check of the topic settings.

Everything can be repeated; what is already correct is not touched. Rights that a login should not have are removed.
Topics are never changed; a difference is reported instead.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ConfigResource,
    NewTopic,
    OffsetSpec,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)

from sluicegate.infra import acls
from sluicegate.infra.plan.wanted import IN_SYNC, SCRAM_ITERATIONS, in_sync_min, members_plan, wanted_topics
from sluicegate.infra.quotas import ensure_quotas
from sluicegate.infra.retention import is_archived
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.contract.topics import physical
from sluicegate.streams.kafka.connection import LOGGER, await_broker
from sluicegate.streams.keys.logins import (
    ADMIN,
    SUPER_USERS,
    kafka_config,
    load_logins,
    login_of,
    new_password,
    save_logins,
)

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ANSWER_SEC_MAX: Final = 30.0
HOLD_SEC_MAX: Final = 15.0
"""How long to wait until accepted rights take effect; about 26 ms were measured."""
RETENTION: Final = "retention.ms"
UNCLEAN: Final = "unclean.leader.election.enable"
_LOOK_SEC: Final = 0.02
_MECHANISMS: Final = {"SCRAM-SHA-256": ScramMechanism.SCRAM_SHA_256, "SCRAM-SHA-512": ScramMechanism.SCRAM_SHA_512}
_EXISTS: Final = KafkaError.TOPIC_ALREADY_EXISTS


class Drift(SluicegateError):
    """The topics in Kafka differ from the topic table; nothing may use them."""


class Difference(NamedTuple):
    """One difference between a topic (Kafka name) and the table."""

    topic: str
    setting: str
    expected: str
    found: str

    def __str__(self) -> str:
        return f"`{self.topic}` {self.setting}: expected {self.expected}, found {self.found}"


def admin_client(settings: Settings) -> AdminClient:
    """Connect as the admin. Raises BadInput without a password, LoginRefused, Unavailable."""
    connection = kafka_config(settings, ADMIN)
    await_broker(connection)
    return AdminClient(connection, logger=LOGGER)


def _used(client: AdminClient | None, settings: Settings) -> AdminClient:
    """The given client, or a new one. An idle client is false, because its length is the number of waiting events."""
    return admin_client(settings) if client is None else client


def ensure_users(settings: Settings, users: Iterable[str], client: AdminClient | None = None) -> None:
    """Create missing logins (named without the tenant), with passwords in the logins file.

    Existing logins keep their password. If Kafka knows a login but the file has no password for it, it gets a new one.
    Raises BadInput if Kafka cannot store logins for the ``sasl_mechanism``.
    """
    client = _used(client, settings)
    mechanism = _MECHANISMS.get(settings.sasl_mechanism)
    if mechanism is None:
        raise BadInput(
            f"logins of `{settings.sasl_mechanism}` cannot be created by Sluicegate; "
            "create them with your broker's tools"
            f" and write their passwords to `{settings.logins_path}`"
        )
    known = load_logins(settings.logins_path)
    wanted = [login_of(settings, user) for user in users]
    fresh = {login: new_password() for login in wanted if login not in known}
    if fresh:
        # Save them first: a crash then leaves an unused password in the file, never a login without one.
        save_logins(settings.logins_path, {**known, **fresh})
    answer: Any = client.describe_user_scram_credentials(request_timeout=ANSWER_SEC_MAX)
    there = _result(answer, "list logins")
    missing = [login for login in wanted if login in fresh or login not in there]
    if not missing:
        return
    info = ScramCredentialInfo(mechanism, SCRAM_ITERATIONS)
    passwords = {**known, **fresh}
    _await_all(
        client.alter_user_scram_credentials(
            [UserScramCredentialUpsertion(login, info, passwords[login].encode()) for login in missing]
        ),
        "create logins",
    )


def ensure_topics(settings: Settings, client: AdminClient | None = None) -> None:
    """Create all missing topics of the table, with those of each pool, and the changelogs of the engines."""
    client, wanted = _used(client, settings), wanted_topics(settings)
    there = client.list_topics(timeout=ANSWER_SEC_MAX).topics
    missing = [
        NewTopic(name, partitions, replicas, config=dict(config))
        for name, (partitions, replicas, config) in wanted.items()
        if name not in there
    ]
    if missing:
        _await_all(client.create_topics(missing, operation_timeout=ANSWER_SEC_MAX), "make topics", passing={_EXISTS})
        _until(lambda: wanted.keys() <= client.list_topics(timeout=ANSWER_SEC_MAX).topics.keys(), "topics")
        if len(client.list_topics(timeout=ANSWER_SEC_MAX).brokers) > 1:
            _until(lambda: _are_served(client, missing), "topics")


def _are_served(client: AdminClient, topics: Iterable[NewTopic]) -> bool:
    """Whether the leader of each partition answers. Brokers learn of new topics at different times."""
    places = [TopicPartition(each.topic, number) for each in topics for number in range(each.num_partitions)]
    answers = client.list_offsets(dict.fromkeys(places, OffsetSpec.latest()), request_timeout=HOLD_SEC_MAX)
    return all(answer.exception(ANSWER_SEC_MAX) is None for answer in answers.values())


def ensure_acls(settings: Settings, agents: Iterable[str] = (), client: AdminClient | None = None) -> None:
    """Set the rights of all services, pools and these agents to those of the table, and wait until they take effect.

    Rights of all other logins, also of other agents, are not changed.
    """
    wanted = set(acls.rights(settings.tenant, agents, settings.pools))
    _ensure_rights(wanted, _used(client, settings))


def add_agent_login(settings: Settings, agent_id: str) -> None:
    """Set up quota, login and rights of one agent.

    Raises BadInput if its rights would include another agent's.
    """
    client = admin_client(settings)
    acls.logins({agent_id, *known_agents(settings)}, settings.pools)
    login = acls.AGENT + agent_id
    ensure_quotas(settings, [login])
    ensure_users(settings, [login], client)
    _ensure_rights(set(acls.rights_of(settings.tenant, login, settings.pools)), client)


def ensure_members(settings: Settings, members: Sequence[str], client: AdminClient | None = None) -> None:
    """Set up quotas, logins and rights of enrolled hosts (logins without the tenant)."""
    if members:
        client = _used(client, settings)
        ensure_quotas(settings, members)
        ensure_users(settings, members, client)
        _ensure_rights(set(members_plan(settings, members).rights), client)


def remove_logins(settings: Settings, logins: Sequence[str]) -> None:
    """Delete these logins (Kafka names), if they exist. Rights go first: only that affects open connections."""
    client = admin_client(settings)
    _await_all(client.delete_acls(list(map(rules_of, logins)), request_timeout=ANSWER_SEC_MAX), "remove access rules")
    if (mechanism := _MECHANISMS.get(settings.sasl_mechanism)) is not None:
        gone = client.alter_user_scram_credentials([UserScramCredentialDeletion(login, mechanism) for login in logins])
        _await_all(gone, "delete logins", passing={KafkaError.RESOURCE_NOT_FOUND})
    _until(lambda: not _bindings(client, logins), "removed rights")


def known_agents(settings: Settings) -> list[str]:
    """The agents of this tenant that have a password in the logins file."""
    prefix = physical(settings.tenant, acls.AGENT)
    known = load_logins(settings.logins_path)
    return sorted(login.removeprefix(prefix) for login in known if login.startswith(prefix) and "@" not in login)


def known_pools(settings: Settings, client: AdminClient) -> list[str]:
    """The pools of this tenant that have a topic of grants on the broker."""
    prefix = physical(settings.tenant, "job.grants.")
    there = client.list_topics(timeout=ANSWER_SEC_MAX).topics
    return sorted(name.removeprefix(prefix) for name in there if name.startswith(prefix))


def _ensure_rights(wanted: set[acls.Right], client: AdminClient) -> None:
    """Create these rights, remove all others of the same logins, and wait until both take effect."""
    ours = {right.login for right in wanted} - set(SUPER_USERS)
    found = {_right(binding): binding for binding in _bindings(client, ours)}
    missing = [_binding(right) for right in wanted if right not in found]
    surplus = [binding for right, binding in found.items() if right not in wanted]
    if missing:
        _await_all(client.create_acls(missing, request_timeout=ANSWER_SEC_MAX), "create access rules")
    if surplus:
        filters = [_filter(binding) for binding in surplus]
        _await_all(client.delete_acls(filters, request_timeout=ANSWER_SEC_MAX), "remove access rules")
    if missing or surplus:
        _until(lambda: set(map(_right, _bindings(client, ours))) == wanted, "rights")


def _bindings(client: AdminClient, logins: Iterable[str]) -> list[AclBinding]:
    """The rules of these logins. Those of other tenants are not read: there can be very many."""
    answers = [client.describe_acls(rules_of(login), request_timeout=ANSWER_SEC_MAX) for login in logins]
    return [binding for answer in answers for binding in _result(answer, "list access rules")]


def rules_of(login: str) -> AclBindingFilter:
    """Finds all rules of a login, whatever they are about."""
    anything = (ResourceType.ANY, None, ResourcePatternType.ANY)
    return AclBindingFilter(*anything, f"User:{login}", None, AclOperation.ANY, AclPermissionType.ANY)


def _right(binding: AclBinding) -> acls.Right:
    """Convert a rule from Kafka. One that denies, or names a host, gets a name that none of our rights has."""
    plain = binding.permission_type is AclPermissionType.ALLOW and binding.host == "*"
    operation: Any = binding.operation.name if plain else f"{binding.permission_type.name}@{binding.host}"
    resource: Any = binding.restype.name
    pattern: Any = binding.resource_pattern_type.name
    return acls.Right(binding.principal.removeprefix("User:"), resource, pattern, binding.name, operation)


def _binding(right: acls.Right) -> AclBinding:
    return AclBinding(
        ResourceType[right.resource],
        right.name,
        ResourcePatternType[right.pattern],
        f"User:{right.login}",
        "*",
        AclOperation[right.operation],
        AclPermissionType.ALLOW,
    )


def _filter(binding: AclBinding) -> AclBindingFilter:
    return AclBindingFilter(
        binding.restype,
        binding.name,
        binding.resource_pattern_type,
        binding.principal,
        binding.host,
        binding.operation,
        binding.permission_type,
    )


def drift(settings: Settings, client: AdminClient | None = None) -> list[Difference]:
    """All differences between the topics in Kafka and the table, including missing topics.

    A shorter retention is not a difference if the archive has all records that Kafka may delete.
    """
    client = _used(client, settings)
    wanted = wanted_topics(settings)
    there = client.list_topics(timeout=ANSWER_SEC_MAX).topics
    found = [Difference(name, "topic", "to exist", "none") for name in wanted if name not in there]
    present = [name for name in wanted if name in there]
    resources = [ConfigResource(ConfigResource.Type.TOPIC, name) for name in present]
    answers = client.describe_configs(resources, request_timeout=ANSWER_SEC_MAX) if resources else {}
    for resource, future in answers.items():
        name = resource.name
        partitions, replicas, config = wanted[name]
        if (count := len(there[name].partitions)) != partitions:
            found.append(Difference(name, "partitions", str(partitions), str(count)))
        entries = _result(future, "read topic settings", passing={KafkaError.TOPIC_AUTHORIZATION_FAILED})
        if entries is None:
            found.append(Difference(name, "settings", "to be readable", "no right DESCRIBE_CONFIGS"))
            continue
        values = {setting: str(entry.value) for setting, entry in entries.items()}
        fewest = min((len(each.replicas) for each in there[name].partitions.values()), default=0)
        found += durability_drift(name, replicas, fewest, values)
        for setting, expected in config.items():
            value = values.get(setting)
            if value != expected and setting != IN_SYNC:
                if setting == RETENTION and value is not None and is_archived(settings, client, name, value):
                    continue
                found.append(Difference(name, setting, expected, value or "none"))
    return sorted(found)


def durability_drift(topic: str, wanted: int, replicas: int, values: Mapping[str, str]) -> Iterator[Difference]:
    """What lets a topic with these ``replicas`` and settings lose a confirmed record. More than ``wanted`` is fine."""
    if replicas < wanted:
        yield Difference(topic, "replicas", f"at least {wanted}", str(replicas))
    needed, in_sync = in_sync_min(max(wanted, replicas)), values.get(IN_SYNC, "1")
    if int(in_sync) < needed:
        yield Difference(topic, IN_SYNC, f"at least {needed}", in_sync)
    if values.get(UNCLEAN) == "true":
        yield Difference(topic, UNCLEAN, "false", "true")


def check_drift(settings: Settings, client: AdminClient | None = None) -> None:
    """Raises Drift if any topic differs from the table, because retention and clock are part of the evidence."""
    if found := drift(settings, client):
        lines = "; ".join(map(str, found[:6])) + (f"; and {len(found) - 6} more" if len(found) > 6 else "")
        kept = "; a shorter retention is accepted for records that `sluicegate archive` has saved in `archive_dir`"
        raise Drift(
            f"{len(found)} differences between Kafka's topics and the expected ones: {lines}; "
            "correct the topics with your broker's tools (the number of partitions needs "
            "a new tenant), or change the settings" + kept * any(each.setting == RETENTION for each in found)
        )


def _until(holds: Any, what: str) -> None:
    deadline = time.monotonic() + HOLD_SEC_MAX
    while not holds():
        if time.monotonic() > deadline:
            raise Unavailable(f"Kafka accepted the {what}, but they have no effect after {HOLD_SEC_MAX:g} s; try again")
        time.sleep(_LOOK_SEC)


def _await_all(futures: dict[Any, Future[Any]], what: str, passing: Iterable[int] = ()) -> None:
    for future in futures.values():
        _result(future, what, passing)


def _result(future: Future[Any], what: str, passing: Iterable[int] = ()) -> Any:
    try:
        return future.result(ANSWER_SEC_MAX)
    except KafkaException as error:
        if error.args[0].code() in passing:
            return None
        reason = error.args[0].str()
        raise Unavailable(f"Kafka did not {what}: {reason}; check that the login `{ADMIN}` has admin rights") from None
