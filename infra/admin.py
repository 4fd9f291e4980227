"""Create a tenant's logins, topics and access rules in Kafka, and check that the topics have the planned settings.

This works with the embedded Kafka, and with any other Kafka for which Sluicegate has the login `admin`. Every function
can be called again, and leaves alone what is already correct. Rights that a login should not have are removed.

Existing topics are not changed, except that the setting `content_retention_days` is applied. Any other difference
("drift") is reported. For example, if somebody has set a topic's retention to one day, `check_drift` raises TopicDrift
with the expected and the actual `retention.ms`, because Kafka would delete records that audits need.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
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
from sluicegate.infra.batches import split_into_batches
from sluicegate.infra.plan.desired import (
    MIN_ISR_SETTING,
    SCRAM_ITERATIONS,
    Topic,
    compute_min_isr,
    plan_members,
    plan_tenant,
    plan_topics,
)
from sluicegate.infra.quotas import ensure_quotas
from sluicegate.infra.retention import is_archived
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.changelog import list_pool_changelogs
from sluicegate.streams.contract.topics import DECISIONS, GRANTS_PREFIX, OUTPUTS, to_kafka_name
from sluicegate.streams.kafka.connection import LOGGER, await_broker
from sluicegate.streams.keys.logins import (
    ADMIN,
    SUPER_USERS,
    build_kafka_config,
    ensure_passwords,
    generate_password,
    load_logins,
    lock_logins,
    resolve_login,
    save_logins,
)
from sluicegate.streams.process.deadline import Deadline

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

REQUEST_TIMEOUT_SEC: Final = 30.0
PROPAGATION_SEC_MAX: Final = 15.0
"""How long to wait until accepted rights take effect; about 26 ms were measured."""
LEADERS_SEC_MAX: Final = 60.0
"""How long to wait for the leaders of new topics. A single attempt may take `PROPAGATION_SEC_MAX`."""
_FILTERS_MAX: Final = 500
"""For more logins, all ACLs are fetched at once, because the broker searches all of them for each filter."""
RETENTION: Final = "retention.ms"
UNCLEAN_ELECTION: Final = "unclean.leader.election.enable"
_POLL_SEC: Final = 0.02
_LOGIN_RIGHTS: Final = 50
"""About how many ACLs a service has. An agent has fewer."""
_PASSWORDS_PER_BATCH: Final = 100
"""Hashing the passwords counts against the request's timeout, and is slow by design."""
_TOPIC_RECORDS: Final = 10
"""The most metadata records that a topic and its settings need, besides one for each partition."""
_MECHANISMS: Final = {"SCRAM-SHA-256": ScramMechanism.SCRAM_SHA_256, "SCRAM-SHA-512": ScramMechanism.SCRAM_SHA_512}
_EXISTS: Final = KafkaError.TOPIC_ALREADY_EXISTS


class TopicDrift(SluicegateError):
    """The topics in Kafka differ from the topic table, so they must not be used."""


class TopicDifference(NamedTuple):
    """One difference between a topic (Kafka name) and the table."""

    topic: str
    setting: str
    expected: str
    found: str

    def __str__(self) -> str:
        return f"`{self.topic}` {self.setting}: expected {self.expected}, found {self.found}"


def connect_admin(settings: Settings) -> AdminClient:
    """Connect as the admin. Raises BadInput without a password, LoginRefused, Unavailable."""
    connection = build_kafka_config(settings, ADMIN)
    await_broker(connection)
    return AdminClient(connection, logger=LOGGER)


def _ensure_client(client: AdminClient | None, settings: Settings) -> AdminClient:
    """Return the given client, or a new one. Compares with None because an idle client is falsy (its length is 0)."""
    return connect_admin(settings) if client is None else client


def ensure_users(settings: Settings, users: Iterable[str], client: AdminClient | None = None) -> None:
    """Create missing logins (named without the tenant), with passwords in the logins file.

    Existing logins keep their password. If Kafka knows a login but the file has no password for it, it gets a new one.
    Raises BadInput if Kafka cannot store logins for the ``sasl_mechanism``.
    """
    client, mechanism = _ensure_client(client, settings), _get_mechanism(settings)
    desired = [resolve_login(settings, user) for user in users]
    # Save them first: a crash then leaves an unused password in the file, never a login without one.
    new_logins = ensure_passwords(settings, desired)
    passwords = load_logins(settings.logins_path)
    future: Any = client.describe_user_scram_credentials(request_timeout=REQUEST_TIMEOUT_SEC)
    existing = _await_result(future, "list logins")
    missing = [login for login in desired if login in new_logins or login not in existing]
    _set_passwords(client, mechanism, {login: passwords[login] for login in missing})


def _get_mechanism(settings: Settings) -> ScramMechanism:
    mechanism = _MECHANISMS.get(settings.sasl_mechanism)
    if mechanism is None:
        raise BadInput(
            f"logins of `{settings.sasl_mechanism}` cannot be created by Sluicegate; "
            "create them with your broker's tools"
            f" and write their passwords to `{settings.logins_path}`"
        )
    return mechanism


def _set_passwords(client: AdminClient, mechanism: ScramMechanism, passwords: Mapping[str, str]) -> None:
    info = ScramCredentialInfo(mechanism, SCRAM_ITERATIONS)
    for batch in split_into_batches(list(passwords), size_max=_PASSWORDS_PER_BATCH):
        changes: list[Any] = [UserScramCredentialUpsertion(login, info, passwords[login].encode()) for login in batch]
        _await_all(client.alter_user_scram_credentials(changes), "create logins")


def ensure_topics(settings: Settings, client: AdminClient | None = None) -> None:
    """Create all missing topics of the table, with those of each pool, and the changelogs of the engines."""
    _create_topics(_ensure_client(client, settings), plan_topics(settings))


def _create_topics(client: AdminClient, desired: Mapping[str, Topic]) -> None:
    existing = client.list_topics(timeout=REQUEST_TIMEOUT_SEC).topics
    missing = [
        NewTopic(name, partitions, replicas, config=dict(config))
        for name, (partitions, replicas, config) in desired.items()
        if name not in existing
    ]
    if missing:
        partitions_max = max(topic.num_partitions for topic in missing)
        for batch in split_into_batches(missing, records_each=partitions_max + _TOPIC_RECORDS):
            creations = client.create_topics(batch, operation_timeout=REQUEST_TIMEOUT_SEC)
            _await_all(creations, "make topics", ignored_codes={_EXISTS})
        _wait_until(lambda: desired.keys() <= client.list_topics(timeout=REQUEST_TIMEOUT_SEC).topics.keys(), "topics")
        if len(client.list_topics(timeout=REQUEST_TIMEOUT_SEC).brokers) > 1:
            _wait_until(lambda: _are_leaders_ready(client, missing), "topics", LEADERS_SEC_MAX)


def ensure_content_retention(settings: Settings, client: AdminClient) -> None:
    """Give raw outputs the retention of `content_retention_days`, and wait until it takes effect.

    Nothing is changed if the setting is absent: a start that merely omits it must not shorten a longer retention.
    """
    if "content_retention_days" not in settings.model_fields_set:
        return
    name = to_kafka_name(settings.tenant, OUTPUTS)
    wanted = plan_topics(settings)[name].config[RETENTION]

    def is_applied() -> bool:
        (future,) = client.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, name)]).values()
        return bool(_await_result(future, "read topic settings")[RETENTION].value == wanted)

    if not is_applied():
        change = ConfigEntry(RETENTION, wanted, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ConfigResource.Type.TOPIC, name, incremental_configs=[change])
        _await_all(client.incremental_alter_configs([resource]), "change the retention of raw outputs")
        _wait_until(is_applied, "retention")


def _are_leaders_ready(client: AdminClient, topics: Iterable[NewTopic]) -> bool:
    """Check that the leader of each partition responds. Brokers learn of new topics at different times."""
    partitions = [TopicPartition(topic.topic, number) for topic in topics for number in range(topic.num_partitions)]
    futures = client.list_offsets(dict.fromkeys(partitions, OffsetSpec.latest()), request_timeout=PROPAGATION_SEC_MAX)
    return all(future.exception(REQUEST_TIMEOUT_SEC) is None for future in futures.values())


def ensure_acls(settings: Settings, agents: Iterable[str] = (), client: AdminClient | None = None) -> None:
    """Set the rights of all services, pools and these agents to those of the table, and wait until they take effect.

    Rights of all other logins, also of other agents, are not changed.
    """
    desired = set(acls.list_rights(settings.tenant, agents, settings.pools))
    _ensure_rights(desired, _ensure_client(client, settings))


def add_agent_login(settings: Settings, agent_id: str) -> None:
    """Set up quota, login and rights of one agent.

    Raises BadInput if its rights would include another agent's.
    """
    client = connect_admin(settings)
    acls.list_logins({agent_id, *list_agents(settings)}, settings.pools)
    user = acls.AGENT + agent_id
    login, rights = resolve_login(settings, user), set(acls.iter_login_rights(settings.tenant, user, settings.pools))
    ensure_quotas(settings, [user])
    if login in load_logins(settings.logins_path):
        ensure_users(settings, [user], client)
        _ensure_rights(rights, client)
        return
    with lock_logins(settings):
        if login in load_logins(settings.logins_path):
            return  # another process has just created it
        password = generate_password()
        _set_passwords(client, _get_mechanism(settings), {login: password})
        _ensure_rights(rights, client)  # after the login, because once the rights take effect, so has the login
        # Saved last, because an agent takes a password in the file to mean that its login is ready.
        save_logins(settings.logins_path, {**load_logins(settings.logins_path), login: password})


def add_pools(settings: Settings, pools: Sequence[str], members: Sequence[str]) -> None:
    """Create the topics, logins and rights of these pools while the tenant runs. Nothing else is changed or removed.

    ``members`` are the logins of enrolled hosts, without the tenant. Raises BadInput or Unavailable.
    """
    client, journal = connect_admin(settings), to_kafka_name(settings.tenant, DECISIONS)
    # The settings of this command may differ from those that the tenant was created with.
    partitions = client.list_topics(journal, timeout=REQUEST_TIMEOUT_SEC).topics[journal].partitions
    shape = {"partitions": len(partitions), "replication": len(partitions[0].replicas)} if partitions else {}
    plan = plan_tenant(settings.model_copy(update={"pools": tuple(pools), **shape}), (), members)
    topics = list_pool_changelogs(settings.tenant, pools)
    topics += [to_kafka_name(settings.tenant, GRANTS_PREFIX + pool) for pool in pools]
    workers = [acls.WORKER + pool for pool in pools if pool != AGENT_POOL]
    ensure_quotas(settings, workers)
    ensure_users(settings, workers, client)
    logins = {to_kafka_name(settings.tenant, worker) for worker in workers}
    add_rights(client, {right for right in plan.rights if right.name in topics or right.login in logins})
    _create_topics(client, {name: plan.topics[name] for name in topics})  # last, so a pool with a topic is complete


def add_rights(client: AdminClient, desired: set[acls.Right]) -> None:
    """Create these rights, keep all others, and wait until they take effect. Raises Unavailable."""
    logins = {right.login for right in desired}
    if missing := desired - set(map(_to_right, _fetch_bindings(client, logins))):
        _create_rights(client, missing)
        _wait_until(lambda: desired <= set(map(_to_right, _fetch_bindings(client, logins))), "rights")


def ensure_members(settings: Settings, members: Sequence[str], client: AdminClient | None = None) -> None:
    """Set up quotas, logins and rights of enrolled hosts (logins without the tenant)."""
    if members:
        client = _ensure_client(client, settings)
        ensure_quotas(settings, members)
        ensure_users(settings, members, client)
        _ensure_rights(set(plan_members(settings, members).rights), client)


def remove_logins(settings: Settings, logins: Sequence[str]) -> None:
    """Delete these logins (Kafka names), if they exist.

    The rights are deleted first, because deleting a login does not affect connections that are already open.
    """
    client = connect_admin(settings)
    mechanism = _MECHANISMS.get(settings.sasl_mechanism)
    for batch in split_into_batches(logins, records_each=_LOGIN_RIGHTS):
        filters = list(map(build_login_filter, batch))
        _await_all(client.delete_acls(filters, request_timeout=REQUEST_TIMEOUT_SEC), "remove access rules")
        if mechanism is not None:
            deletions = client.alter_user_scram_credentials(
                [UserScramCredentialDeletion(login, mechanism) for login in batch]
            )
            _await_all(deletions, "delete logins", ignored_codes={KafkaError.RESOURCE_NOT_FOUND})
    _wait_until(lambda: not _fetch_bindings(client, logins), "removed rights")


def list_agents(settings: Settings) -> list[str]:
    """List the agents of this tenant that have a password in the logins file."""
    prefix = to_kafka_name(settings.tenant, acls.AGENT)
    passwords = load_logins(settings.logins_path)
    return sorted(login.removeprefix(prefix) for login in passwords if login.startswith(prefix) and "@" not in login)


def list_pools(settings: Settings, client: AdminClient) -> list[str]:
    """List the pools of this tenant that have a grants topic on the broker."""
    prefix = to_kafka_name(settings.tenant, GRANTS_PREFIX)
    topics = client.list_topics(timeout=REQUEST_TIMEOUT_SEC).topics
    return sorted(name.removeprefix(prefix) for name in topics if name.startswith(prefix))


def _ensure_rights(desired: set[acls.Right], client: AdminClient) -> None:
    """Create these rights, remove all others of the same logins, and wait until both take effect."""
    managed_logins = {right.login for right in desired} - set(SUPER_USERS)
    existing = {_to_right(binding): binding for binding in _fetch_bindings(client, managed_logins)}
    missing = desired - existing.keys()
    surplus = [binding for right, binding in existing.items() if right not in desired]
    _create_rights(client, missing)
    for batch in split_into_batches(surplus):
        filters = [_to_filter(binding) for binding in batch]
        _await_all(client.delete_acls(filters, request_timeout=REQUEST_TIMEOUT_SEC), "remove access rules")
    if missing or surplus:
        _wait_until(lambda: set(map(_to_right, _fetch_bindings(client, managed_logins))) == desired, "rights")


def _create_rights(client: AdminClient, rights: Iterable[acls.Right]) -> None:
    for batch in split_into_batches(list(map(_to_binding, rights))):
        _await_all(client.create_acls(batch, request_timeout=REQUEST_TIMEOUT_SEC), "create access rules")


def _fetch_bindings(client: AdminClient, logins: Collection[str]) -> list[AclBinding]:
    """Fetch the ACLs of these logins. For a few, other tenants' ACLs are not read, because there can be very many."""
    if len(logins) > _FILTERS_MAX:
        principals = {f"User:{login}" for login in logins}
        future = client.describe_acls(build_login_filter(None), request_timeout=REQUEST_TIMEOUT_SEC)
        return [binding for binding in _await_result(future, "list access rules") if binding.principal in principals]
    futures = [client.describe_acls(build_login_filter(login), request_timeout=REQUEST_TIMEOUT_SEC) for login in logins]
    return [binding for future in futures for binding in _await_result(future, "list access rules")]


def build_login_filter(login: str | None) -> AclBindingFilter:
    """Build a filter that matches every ACL of a login; with None, of all logins."""
    principal = None if login is None else f"User:{login}"
    any_resource = (ResourceType.ANY, None, ResourcePatternType.ANY)
    return AclBindingFilter(*any_resource, principal, None, AclOperation.ANY, AclPermissionType.ANY)


def _to_right(binding: AclBinding) -> acls.Right:
    """Convert a Kafka ACL to a `Right`.

    An ACL that denies access or names a host gets an operation that no planned right has, so it counts as surplus.
    """
    is_plain_allow = binding.permission_type is AclPermissionType.ALLOW and binding.host == "*"
    operation: Any = binding.operation.name if is_plain_allow else f"{binding.permission_type.name}@{binding.host}"
    resource: Any = binding.restype.name
    pattern: Any = binding.resource_pattern_type.name
    return acls.Right(binding.principal.removeprefix("User:"), resource, pattern, binding.name, operation)


def _to_binding(right: acls.Right) -> AclBinding:
    return AclBinding(
        ResourceType[right.resource],
        right.name,
        ResourcePatternType[right.pattern],
        f"User:{right.login}",
        "*",
        AclOperation[right.operation],
        AclPermissionType.ALLOW,
    )


def _to_filter(binding: AclBinding) -> AclBindingFilter:
    return AclBindingFilter(
        binding.restype,
        binding.name,
        binding.resource_pattern_type,
        binding.principal,
        binding.host,
        binding.operation,
        binding.permission_type,
    )


def find_drift(settings: Settings, client: AdminClient | None = None) -> list[TopicDifference]:
    """List all differences between the topics in Kafka and the topic table, including missing topics.

    A shorter retention is not a difference if the archive has all records that Kafka may delete.
    """
    client = _ensure_client(client, settings)
    desired = plan_topics(settings)
    existing = client.list_topics(timeout=REQUEST_TIMEOUT_SEC).topics
    differences = [TopicDifference(name, "topic", "to exist", "none") for name in desired if name not in existing]
    present = [name for name in desired if name in existing]
    resources = [ConfigResource(ConfigResource.Type.TOPIC, name) for name in present]
    futures = client.describe_configs(resources, request_timeout=REQUEST_TIMEOUT_SEC) if resources else {}
    for resource, future in futures.items():
        name = resource.name
        partitions, replicas, config = desired[name]
        if (count := len(existing[name].partitions)) != partitions:
            differences.append(TopicDifference(name, "partitions", str(partitions), str(count)))
        entries = _await_result(future, "read topic settings", ignored_codes={KafkaError.TOPIC_AUTHORIZATION_FAILED})
        if entries is None:
            differences.append(TopicDifference(name, "settings", "to be readable", "no right DESCRIBE_CONFIGS"))
            continue
        values = {setting: str(entry.value) for setting, entry in entries.items()}
        replicas_min = min((len(partition.replicas) for partition in existing[name].partitions.values()), default=0)
        differences += find_durability_drift(name, replicas, replicas_min, values)
        for setting, expected in config.items():
            value = values.get(setting)
            # `find_durability_drift` has checked the minimum of in-sync replicas, for which a higher value is fine.
            if value != expected and setting != MIN_ISR_SETTING:
                if setting == RETENTION and value is not None and is_archived(settings, client, name, value):
                    continue
                differences.append(TopicDifference(name, setting, expected, value or "none"))
    return sorted(differences)


def find_durability_drift(
    topic: str, desired: int, replicas: int, values: Mapping[str, str]
) -> Iterator[TopicDifference]:
    """Yield the settings that could make a topic lose an acknowledged record. Extra replicas are fine."""
    if replicas < desired:
        yield TopicDifference(topic, "replicas", f"at least {desired}", str(replicas))
    needed, in_sync = compute_min_isr(max(desired, replicas)), values.get(MIN_ISR_SETTING, "1")
    if int(in_sync) < needed:
        yield TopicDifference(topic, MIN_ISR_SETTING, f"at least {needed}", in_sync)
    if values.get(UNCLEAN_ELECTION) == "true":
        yield TopicDifference(topic, UNCLEAN_ELECTION, "false", "true")


def check_drift(settings: Settings, client: AdminClient | None = None) -> None:
    """Raise TopicDrift if any topic differs from the table: audits rely on retention and timestamp type."""
    if differences := find_drift(settings, client):
        lines = "; ".join(map(str, differences[:6]))
        if len(differences) > 6:
            lines += f"; and {len(differences) - 6} more"
        retention_hint = (
            "; a shorter retention is accepted for records that `sluicegate archive` has saved in `archive_dir`"
        )
        outputs = to_kafka_name(settings.tenant, OUTPUTS)
        if [(difference.topic, difference.setting) for difference in differences] == [(outputs, RETENTION)]:
            raise TopicDrift(
                f"{lines}; if `content_retention_days` was set before, set it again, or to 0 for the default of 30 "
                f"days{retention_hint}"
            )
        message = (
            f"{len(differences)} differences between Kafka's topics and the expected ones: {lines}; "
            "correct the topics with your broker's tools (the number of partitions needs "
            "a new tenant), or change the settings"
        )
        if any(difference.setting == RETENTION for difference in differences):
            message += retention_hint
        raise TopicDrift(message)


def _wait_until(condition: Any, subject: str, wait_sec: float = PROPAGATION_SEC_MAX) -> None:
    deadline = Deadline(wait_sec)
    while not condition():
        if deadline.has_passed:
            raise Unavailable(f"Kafka accepted the {subject}, but they have no effect after {wait_sec:g} s; try again")
        time.sleep(_POLL_SEC)


def _await_all(futures: dict[Any, Future[Any]], action: str, ignored_codes: Iterable[int] = ()) -> None:
    for future in futures.values():
        _await_result(future, action, ignored_codes)


def _await_result(future: Future[Any], action: str, ignored_codes: Iterable[int] = ()) -> Any:
    try:
        return future.result(REQUEST_TIMEOUT_SEC)
    except TimeoutError:
        raise Unavailable(
            f"Kafka did not {action} within {REQUEST_TIMEOUT_SEC:g} s; check its brokers, and run the command again"
        ) from None
    except KafkaException as error:
        if error.args[0].code() in ignored_codes:
            return None
        reason = error.args[0].str()
        raise Unavailable(
            f"Kafka did not {action}: {reason}; check that the login `{ADMIN}` has admin rights"
        ) from None
