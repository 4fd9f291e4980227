"""Which partitions this projector owns for the tree, the archive, telemetry and the job index, and which it copies.

Projectors that use a ClickHouse server form a Kafka consumer group, and Kafka divides the partition numbers among them.
The owner of a number owns that partition of every topic, so a topic with one partition belongs to the owner of 0. With
two projectors and four partitions, the shares could be:

    first.owned == {0, 2}      job.intents/0, job.intents/2, job.decisions/0, ..., control.commands/0
    second.owned == {1, 3}     job.intents/1, job.intents/3, job.decisions/1, ...

A second group, on the one partition of `log.tree`, chooses the *appender*: the projector that appends to the Merkle
tree. It is a separate group so that a projector which joins never takes that role away from one that has the tree.

A third group divides the same numbers for the copy to ClickHouse. A projector is a member only while ClickHouse answers
it. So one that is cut off hands over its part of the copy, and no outage of ClickHouse moves or stops any other work.

The projector of an embedded ClickHouse is always alone. It owns everything, and joins no group.

A share can be out of date, for example in a process that was frozen. So it only divides the work, and nothing relies on
it to prevent duplicates.
"""

from __future__ import annotations

import logging
import secrets
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import cache, partial
from typing import TYPE_CHECKING, Final, NamedTuple

from prometheus_client import Counter, Gauge

from sluicegate.files.atomic import write_atomically
from sluicegate.streams.contract.topics import DECISIONS, TREE, to_kafka_name
from sluicegate.streams.kafka.group import Directory, Group
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.log.reading import list_log_topics
from sluicegate.streams.process.deadline import Deadline
from sluicegate.streams.process.metrics import get_metrics
from sluicegate.streams.process.repeat import repeat
from sluicegate.streams.process.threads import start_thread, stop_on_exit

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger("sluicegate.projector")

USER: Final = "projector"
OWNERS_GROUP: Final = "projector.owners"
APPENDER_GROUP: Final = "projector.appender"
COPIERS_GROUP: Final = "projector.copiers"
MEMBER_FILE: Final = "projector-id"
POLL_SEC: Final = 0.25
RETRY_SEC: Final = 2.0
LEAVE_SEC_MAX: Final = 3.0


class Share:
    """The partitions that one projector owns. Any thread may read the attributes, which can change at any time.

    A new share is that of a projector which is alone, unless `clickhouse_dsn` is set. It is then empty until `join`.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.is_shared = bool(settings.clickhouse_dsn)
        """Whether there can be other projectors."""
        self.count = settings.partitions
        """How many partition numbers there are."""
        self.owned = frozenset(() if self.is_shared else range(self.count))
        """The partition numbers that this projector owns now."""
        self.is_appender = not self.is_shared
        """Whether this projector appends to the tree."""
        self.has_joined = not self.is_shared
        """Whether Kafka has assigned this share. It may be empty, if there are more projectors than partitions."""
        self.copied = None if self.is_shared else self.owned
        """The partition numbers that this projector copies to ClickHouse now; None until Kafka has assigned them."""
        self._member = ""
        self._directories: dict[str, Directory] = {}
        self._resigning = threading.Event()

    def get_number(self, partition: int) -> int:
        """Return the number under which a partition is owned. It differs only if a topic has too many partitions."""
        return partition % self.count

    def owns(self, partition: int) -> bool:
        """Return whether this projector owns this partition of every topic."""
        return self.get_number(partition) in self.owned

    @property
    def owns_all(self) -> bool:
        """Whether no other projector owns a partition."""
        return len(self.owned) == self.count

    def fetch_owners(self) -> dict[int, str]:
        """Ask Kafka for the address of each number's owner. Some are missing during a rebalance. Raises Unavailable."""
        return self._directories[OWNERS_GROUP].fetch_addresses()

    def fetch_appender(self) -> str | None:
        """Ask Kafka for the address of the appender; None during a rebalance. Raises Unavailable."""
        return self._directories[APPENDER_GROUP].fetch_addresses().get(0)

    def resign_as_appender(self) -> None:
        """Let Kafka choose another appender, if there is another projector. Raises Unavailable."""
        if len(self._directories[APPENDER_GROUP].fetch_members()) > 1:
            self._resigning.set()

    @contextmanager
    def join(self, instance: str, address: str) -> Iterator[None]:
        """Be an owner, and perhaps the appender, during the block, unless this projector is alone.

        ``address`` is where the other projectors reach this one. Raises LoginRefused or Unavailable at its start.
        """
        meters = get_meters()
        meters.owned.set_function(lambda: len(self.owned))
        meters.copied.set_function(lambda: len(self.copied or ()))
        meters.is_appender.set_function(lambda: self.is_appender)
        if not self.is_shared:
            yield
            return
        settings = self._settings
        self.count = list_log_topics(settings, USER)[DECISIONS]
        connection = build_kafka_config(settings, USER)
        for name in (OWNERS_GROUP, APPENDER_GROUP):
            self._directories[name] = Directory(connection, to_kafka_name(settings.tenant, name), user=USER)
        self._member = f"{instance}-{self._load_folder_id()}"
        with _staying(partial(self._stay_owner, address), "this projector owns nothing for now"):
            yield

    @contextmanager
    def copying(self) -> Iterator[None]:
        """Have a part of the copy to ClickHouse during the block. Call it after `join`, while ClickHouse answers."""
        if not self.is_shared:
            yield
            return
        with _staying(self._stay_copier, "this projector copies nothing for now"):
            yield

    def _load_folder_id(self) -> str:
        """Return a lasting id of the run folder. Projectors on different hosts often have the same instance name."""
        path = self._settings.run_dir / "state" / MEMBER_FILE
        try:
            folder_id = path.read_text("ascii")
        except (FileNotFoundError, UnicodeDecodeError):
            folder_id = ""
        if not folder_id.isalnum():
            folder_id = secrets.token_hex(6)
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(path, folder_id.encode())
        return folder_id

    def _open_group(self, name: str, topic: str, address: str = "") -> closing[Group]:
        settings = self._settings
        names = to_kafka_name(settings.tenant, name), to_kafka_name(settings.tenant, topic)
        connection = build_kafka_config(settings, USER)
        return closing(Group(connection, *names, member=self._member, user=USER, address=address))

    def _stay_owner(self, address: str, stop: threading.Event) -> None:
        try:
            with self._open_group(OWNERS_GROUP, DECISIONS, address) as owners:
                while not stop.is_set():
                    with self._open_group(APPENDER_GROUP, TREE, address) as appenders:
                        self._take_part(owners, appenders, stop)
                    self._stand_back(owners, stop)
        finally:
            self.has_joined = False
            self._update(frozenset(), is_appender=False)

    def _stay_copier(self, stop: threading.Event) -> None:
        try:
            with self._open_group(COPIERS_GROUP, DECISIONS) as copiers:
                while not stop.is_set():
                    copied = copiers.poll(POLL_SEC)
                    if copiers.has_joined and copied != self.copied:
                        log.info("this projector copies the partitions %s of %d", sorted(copied), self.count)
                        self.copied = copied
        finally:
            self.copied = None

    def _take_part(self, owners: Group, appenders: Group, stop: threading.Event) -> None:
        self._resigning.clear()
        while not stop.is_set() and not self._resigning.is_set():
            self._update(owners.poll(POLL_SEC), is_appender=bool(appenders.poll()))
            self.has_joined = owners.has_joined and appenders.has_joined

    def _stand_back(self, owners: Group, stop: threading.Event) -> None:
        """Give another projector the time to become the appender. Kafka's assignment is sticky, so it then stays."""
        deadline = Deadline(owners.session_timeout_sec)
        while not stop.is_set() and not deadline.has_passed:
            self._update(owners.poll(POLL_SEC), is_appender=False)

    def _update(self, owned: frozenset[int], *, is_appender: bool) -> None:
        if (owned, is_appender) != (self.owned, self.is_appender):
            role = ", and appends to the tree" if is_appender else ""
            log.info("this projector owns the partitions %s of %d%s", sorted(owned), self.count, role)
            self.owned, self.is_appender = owned, is_appender


@contextmanager
def _staying(stay: Callable[[threading.Event], None], failure: str) -> Iterator[None]:
    """Run ``stay`` in a thread, and again after an error. It must return when its event is set, after the block."""
    stop = threading.Event()
    thread = start_thread("share", repeat, partial(stay, stop), RETRY_SEC, stop, log, failure)
    with stop_on_exit(thread, stop, LEAVE_SEC_MAX):
        yield


class Meters(NamedTuple):
    """The metrics that show how the work is divided among projectors."""

    owned: Gauge
    copied: Gauge
    is_appender: Gauge
    records_read: Counter
    stored_bytes: Gauge
    leaves: Counter


@cache
def get_meters() -> Meters:
    """Return the metrics of this process."""
    registry = get_metrics(USER)
    return Meters(
        Gauge("sluicegate_owned_partitions", "Partition numbers that this instance owns.", registry=registry),
        Gauge("sluicegate_copied_partitions", "Partition numbers that this instance copies.", registry=registry),
        Gauge("sluicegate_tree_appender", "1 while this instance appends to the Merkle tree.", registry=registry),
        Counter("sluicegate_records_read_total", "Records read from Kafka.", ["reader"], registry=registry),
        Gauge("sluicegate_stored_bytes", "Size of a store in the run folder.", ["store"], registry=registry),
        Counter("sluicegate_tree_leaves_total", "Leaves that this instance has appended.", registry=registry),
    )
