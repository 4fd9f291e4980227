"""Share the partitions of a topic between the instances of a service, by Kafka's own group assignment.

An instance joins a consumer group only to learn which partition numbers it owns. It reads no record through the group.
The numbers apply to all topics with the same key and number of partitions, so an agent's records stay together:

    with closing(Group(connection, "api.owners", "job.decisions", member="api-1", user="api")) as group:
        while not stop.is_set():
            group.poll(0.1)
            work_on(group.owned)

When an instance joins or leaves, Kafka moves as few partitions as it can. An instance that closes its `Group` hands its
partitions over within a heartbeat. An instance that is killed keeps them for the session timeout, and gets them back at
once if it restarts within that time under the same member name.

An instance that was frozen, or is cut off from Kafka, may have lost its partitions without knowing it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, MemberDescription

from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.engine import SESSION_TIMEOUT_MS
from sluicegate.streams.kafka.client import POLL_SEC, BrokerErrors, translate_error
from sluicegate.streams.kafka.connection import LOGGER, choose_session_timeout_ms
from sluicegate.streams.process.deadline import Deadline

log = logging.getLogger(__name__)

HEARTBEAT_MS: Final = SESSION_TIMEOUT_MS // 3
DESCRIBE_SEC_MAX: Final = 6.0
GROUP_REQUEST_TIMEOUT_SEC: Final = 3_600.0
"""The longest that librdkafka allows. It aborts the process if it reaches a group's coordinator only after a request
has timed out (its issue 4605). So we stop waiting ourselves, and cancel the request by dropping the client.
"""
LEAVE_SEC_MAX: Final = 1.0
_FENCED: Final = (KafkaError.FENCED_INSTANCE_ID, KafkaError._FATAL)


class Member(NamedTuple):
    """A member of a group, as Kafka lists it. During a rebalance it may be listed without its partitions."""

    name: str
    address: str
    partitions: frozenset[int]


class Group:
    """One instance's membership of a group. For one thread at a time; any thread may read the attributes.

    Args:
        connection: The librdkafka configuration of the login.
        name: The Kafka name of the group. A login may use the groups that begin with its own name and a dot.
        topic: The Kafka name of a topic that the login may read. Its partitions are the ones that are shared.
        member: Names this instance, in letters, digits, `.`, `_` and `-`. It must be the same after a restart. It must
            differ between running instances, because Kafka gives a member's partitions to a namesake without any wait.
        user: The login, for error messages.
        address: Where the other instances reach this one; see `Directory`.
        on_change: Called by `poll` and `close` with the new value of `owned`. Unless the session has timed
            out, Kafka gives a partition to another instance only after this call has returned.

    Raises:
        LoginRefused: Kafka refuses the login.
        Unavailable: Kafka does not answer.
    """

    def __init__(
        self,
        connection: Mapping[str, str],
        name: str,
        topic: str,
        *,
        member: str,
        user: str,
        address: str = "",
        on_change: Callable[[frozenset[int]], None] = lambda _: None,
    ) -> None:
        self._connection, self._name, self._topic = connection, name, topic
        self._member, self._address, self._on_change = member, address, on_change
        self._errors = BrokerErrors(user)
        self._assigned: frozenset[int] = frozenset()
        self._is_assigned = False
        self._is_address_listed = not address
        self.owned: frozenset[int] = frozenset()
        """The partition numbers that this instance owned at the last `poll`."""
        self.has_joined = False
        """Whether Kafka has made a first assignment, which is empty if there are more instances than partitions."""
        self.session_timeout_sec = choose_session_timeout_ms(connection) / 1000
        self._consumer = Consumer(
            {
                **connection,
                "group.id": name,
                "group.instance.id": member,
                "client.id": address or member,
                "partition.assignment.strategy": "cooperative-sticky",
                "session.timeout.ms": int(self.session_timeout_sec * 1000),
                "heartbeat.interval.ms": HEARTBEAT_MS,
                "enable.auto.commit": False,
                "error_cb": self._errors,
            },
            logger=LOGGER,
        )
        self._subscribe()

    def poll(self, timeout_sec: float = 0) -> frozenset[int]:
        """Take part in the group, and return `owned`. Call it often, because a rebalance waits for every member.

        Raises:
            SluicegateError: LoginRefused, NotPermitted or Unavailable. Close this group and join again.
        """
        message = self._consumer.poll(timeout_sec)
        if message is not None and (error := message.error()) is not None:
            if error.code() in _FENCED:
                raise Unavailable(
                    f"`{self._member}` lost its place in the group `{self._name}` ({error.str()}); if this happens "
                    "again, check that each instance has a different name"
                )
            raise translate_error(error, self._errors.user, f"join the group `{self._name}`")
        self._errors.check()
        if self._is_assigned and not self._is_address_listed:
            self._check_address()
        return self.owned

    def close(self) -> None:
        """Leave the group, so that the other instances take over without waiting for the session timeout."""
        with suppress(KafkaException):  # after a fatal error there is nothing to leave
            self._leave()
        self._consumer.close()

    def _subscribe(self) -> None:
        self._consumer.subscribe([self._topic], on_assign=self._on_assign, on_revoke=self._on_revoke)

    def _leave(self) -> None:
        """Unsubscribe. A member with a fixed name that only closes its consumer stays in the group."""
        self._consumer.unsubscribe()
        deadline = Deadline(LEAVE_SEC_MAX)
        while self._consumer.memberid() and not deadline.has_passed:
            self._consumer.poll(POLL_SEC / 10)
        self._is_assigned = False

    def _check_address(self) -> None:
        """Join afresh if Kafka lists an old address. It keeps the client id of a member that a restart replaced."""
        members = _describe_members(AdminClient(dict(self._connection), logger=LOGGER), self._name, self._errors.user)
        if any(member.name == self._member and member.address != self._address for member in members):
            log.info("the address of `%s` has changed, so it joins the group `%s` again", self._member, self._name)
            self._leave()
            self._subscribe()
        else:
            self._is_address_listed = True
            self._announce()

    def _on_assign(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        consumer.incremental_assign([])  # the group's assignment stands, but this consumer fetches nothing
        self._assigned |= {partition.partition for partition in partitions}
        self._is_assigned = True
        self._announce()

    def _on_revoke(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        self._assigned -= {partition.partition for partition in partitions}
        try:
            self._announce()
        finally:
            consumer.incremental_unassign([])

    def _announce(self) -> None:
        if not self._is_address_listed:
            return
        is_changed = self._assigned != self.owned or not self.has_joined
        self.owned, self.has_joined = self._assigned, True
        if is_changed:
            self._on_change(self.owned)


class Directory:
    """Finds the instance that owns a partition. Thread-safe. The arguments are those of `Group`.

    An address is only what a member says about itself. Authenticate the instance before you trust it with anything.
    """

    def __init__(self, connection: Mapping[str, str], name: str, *, user: str) -> None:
        self._connection, self._name, self._user = connection, name, user
        self._client = AdminClient(dict(connection), logger=LOGGER)

    def fetch_addresses(self) -> dict[int, str]:
        """Ask Kafka for the address of each partition's owner. During a rebalance, some or all partitions are missing.

        Raises:
            SluicegateError: NotPermitted or Unavailable.
        """
        return {partition: member.address for member in self.fetch_members() for partition in member.partitions}

    def fetch_members(self) -> list[Member]:
        """Ask Kafka for all members, also those without a partition. Raises as `fetch_addresses`."""
        try:
            return _describe_members(self._client, self._name, self._user)
        except Unavailable:
            self._client = AdminClient(dict(self._connection), logger=LOGGER)  # see `GROUP_REQUEST_TIMEOUT_SEC`
            raise


def describe_group(client: AdminClient, name: str, timeout_sec: float) -> list[MemberDescription]:
    """Return the members of the group with this Kafka name.

    Raises:
        KafkaException: Kafka has answered with an error.
        Unavailable: Kafka has not answered in time. Drop the client, because the request is still open.
    """
    client.poll(0)  # its log lines pile up otherwise
    try:
        answer = client.describe_consumer_groups([name], request_timeout=GROUP_REQUEST_TIMEOUT_SEC)[name]
        return list(answer.result(timeout_sec).members)
    except TimeoutError:
        raise Unavailable(f"Kafka does not describe the group `{name}`; check that it is running") from None


def _describe_members(client: AdminClient, name: str, user: str) -> list[Member]:
    try:
        members = describe_group(client, name, DESCRIBE_SEC_MAX)
    except KafkaException as error:
        raise translate_error(error.args[0], user, f"describe the group `{name}`") from None
    return [
        Member(
            member.group_instance_id or member.member_id,
            member.client_id,
            frozenset(one.partition for one in (member.assignment.topic_partitions if member.assignment else ())),
        )
        for member in members
    ]
