"""Decide which partitions this instance indexes, and which instance answers the calls of a partition's agents.

Kafka assigns each partition to one instance, its *owner*. With `standby_state`, the instance that follows the owner in
the order of their names keeps a *standby* copy. For example, `b` is the standby of `a`, and `a` that of `c`:

    >>> group = GroupView(members=("a", "b", "c"), owners={0: "a", 1: "b", 2: "c"})
    >>> sorted(plan_copies("a", {0}, group, {}, partitions=3, standby=True).needed)
    [0, 2]

The owner answers if its index is current. Otherwise any instance with a current index answers: the standby after a
crash, or the former owner after a rebalance. An instance therefore deletes a copy only when its successors are current.

Ownership only divides the work. The log decides who runs a job (`jobs/agent_jobs.py`), so it does no harm if two
instances answer for one partition at the same time.
"""

from __future__ import annotations

import hashlib
import logging
import math
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from collections.abc import Set as AbstractSet
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from sluicegate.api.instances.peers import STATUS_SEC, Credentials, Peer, Status
from sluicegate.api.jobs.copies import Copies
from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.contract.engine import CLUSTER_SESSION_TIMEOUT_MS
from sluicegate.streams.contract.topics import DECISIONS, to_kafka_name
from sluicegate.streams.kafka.group import HEARTBEAT_MS, Directory, Group
from sluicegate.streams.keys.logins import API_LOGIN, build_kafka_config
from sluicegate.streams.process.threads import start_thread

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

HERE: Final = "here"
BUSY_POLL_SEC: Final = 0.05
QUIET_POLL_SEC: Final = 0.5
ALONE_POLL_SEC: Final = 1.0
UNUSED_POLL_SEC: Final = 0.2
RETRY_SEC: Final = 1.0
LEAVE_SEC_MAX: Final = 2.0
SPARE_SEC: Final = 5.0
"""How long a copy must have been spare before it is deleted. By then all instances know of the last rebalance."""
PEERS_MAX: Final = 256


class GroupView(NamedTuple):
    """The members of the group in the order of their names, and the owner of each partition."""

    members: tuple[str, ...] = ()
    owners: Mapping[int, str] = {}


class Plan(NamedTuple):
    """What an instance should do with the partitions. It keeps those that are in none of the sets, if it has them.

    Attributes:
        needed: It is their owner or their standby.
        orphaned: It can reach neither their owner, nor any other instance that has them.
        spare: Their owner is current, and no other instance is still catching up on them.
    """

    needed: AbstractSet[int]
    orphaned: AbstractSet[int]
    spare: AbstractSet[int]


def plan_copies(
    member: str,
    owned: AbstractSet[int],
    group: GroupView,
    statuses: Mapping[str, Status],
    *,
    partitions: int,
    standby: bool,
) -> Plan:
    """Plan the copies of the instance ``member``. ``statuses`` are those of the peers that it can reach. Pure."""
    needed = set(owned)
    if standby and member in group.members and len(group.members) > 1:
        predecessor = group.members[group.members.index(member) - 1]
        needed |= {partition for partition, owner in group.owners.items() if owner == predecessor}
    loading = {partition for status in statuses.values() for partition in status.loading}
    current = {partition for status in statuses.values() for partition in status.current}
    orphaned, spare = set(), set()
    for partition in set(range(partitions)) - needed:
        owner = statuses.get(group.owners.get(partition, ""))
        if owner is None and partition not in loading and partition not in current:
            orphaned.add(partition)
        elif owner is not None and partition in owner.current and partition not in loading:
            spare.add(partition)
    return Plan(needed, orphaned, spare)


def get_group_name(settings: Settings) -> str:
    """Return the Kafka name of the instances' group.

    Enrolled hosts salt the hashes of jobs differently than the host of `init`, so they must not share agents with it.
    """
    return to_kafka_name(settings.tenant, f"{API_LOGIN}.{'local' if settings.enrolment is None else 'enrolled'}")


class Placement:
    """This instance's part in the group. A thread keeps ``copies`` in line with it. Thread-safe."""

    def __init__(self, settings: Settings, instance: str, copies: Copies, credentials: Credentials) -> None:
        self._settings, self._copies, self.credentials = settings, copies, credentials
        self._everything = frozenset(range(settings.partitions))
        # Instances with separate run folders may have the same name, for example the replicas of one container.
        place = f"{socket.gethostname()} {settings.run_dir.resolve()} {instance}"
        self.member = f"{API_LOGIN}-{hashlib.sha256(place.encode()).hexdigest()[:16]}"
        self.address = ""
        self._leaving = threading.Event()
        self._thread: threading.Thread | None = None
        self._group: Group | None = None
        self._directory: Directory | None = None
        self._described_at = -math.inf
        self._view = GroupView()
        self._peers: Mapping[str, Peer] = {}
        self._orphaned_at: dict[int, float] = {}
        self._spare_at: dict[int, float] = {}
        self._open_calls = Counter[int]()
        self._required: AbstractSet[int] = self._everything
        self._was_ready = False

    def start(self, address: str, is_in_use: Callable[[], object]) -> None:
        """Join the group under this address, as soon as ``is_in_use()`` says that agents can call."""
        self.address = address
        self._thread = threading.Thread(target=self._run, args=(is_in_use,), name="placement", daemon=True)
        self._thread.start()

    def leave(self) -> None:
        """Begin to hand the partitions over. The indexes stay current, so calls in progress can end."""
        self._leaving.set()

    def release_forwarded_calls(self) -> None:
        """Ask the peers to answer the calls that this instance has forwarded, without waiting any longer."""
        for peer in self._peers.values():
            start_thread("leaving", peer.say_leaving)

    def close(self) -> None:
        """Leave the group."""
        self.leave()
        if self._thread is not None:
            self._thread.join(LEAVE_SEC_MAX)
        for peer in self._peers.values():
            peer.close()

    @property
    def is_running(self) -> bool:
        """Whether the thread is at work."""
        return self._thread is not None and self._thread.is_alive()

    @property
    def is_ready(self) -> bool:
        """Whether the instance has caught up on its share since it started, and can get calls answered now.

        A partition that is assigned later does not count, because the instance must go on serving the others.
        """
        self._was_ready = self._was_ready or all(map(self._copies.is_current, self._required))
        return self._was_ready and any(self.find(partition) is not None for partition in self._everything)

    @property
    def unreachable_peers(self) -> int:
        """The number of members of the group that get no calls from this instance."""
        return sum(peer.was_asked and peer.status is None for peer in self._peers.values())

    def describe(self) -> Status:
        """Return what this instance tells its peers."""
        feeds = {} if self._leaving.is_set() else self._copies.feeds
        current = frozenset(filter(self._copies.is_current, feeds))
        return Status(
            run_id=self.credentials.run_id,
            certificate=self.credentials.certificate,
            current=current,
            loading=frozenset(feeds) - current,
            needed_since_ms={partition: feeds[partition].needed_since_ms for partition in current},
        )

    def find(self, partition: int) -> Peer | Literal["here"] | None:
        """Return who answers the calls of a partition now; None if no instance has a current index of it."""
        is_current_here = self._copies.is_current(partition)
        if is_current_here and partition in self._copies.owned:
            return HERE
        candidates: dict[str, Peer | Literal["here"]] = {
            member: peer
            for member, peer in self._peers.items()
            if (status := peer.status) and partition in status.current
        }
        if is_current_here:
            candidates[self.member] = HERE
        # All instances make the same choice, because an agent's rate limits and waiting calls are in one instance's
        # memory.
        owner = self._view.owners.get(partition, "")
        return candidates.get(owner if owner in candidates else min(candidates, default=""))

    @contextmanager
    def using(self, partition: int) -> Iterator[None]:
        """Keep a partition's index while a call uses it. Use it in the event loop."""
        self._open_calls[partition] += 1
        try:
            yield
        finally:
            self._open_calls[partition] -= 1

    def _run(self, is_in_use: Callable[[], object]) -> None:
        while not is_in_use():
            if self._leaving.wait(UNUSED_POLL_SEC):
                return
        try:
            self._copies.open_stored()  # a restart need not wait for the group
        except (SluicegateError, OSError) as error:
            log.warning("cannot open the stored indexes: %s", error)
        try:
            while not self._leaving.is_set():
                try:
                    self._take_part()
                except SluicegateError as error:
                    log.warning("cannot share the partitions with other instances, trying again: %s", error)
                    self._leaving.wait(RETRY_SEC)
                try:
                    self._place_copies()
                except (SluicegateError, OSError) as error:
                    log.warning("cannot open or delete an index, trying again: %s", error)
                    self._leaving.wait(RETRY_SEC)
        finally:
            if self._group is not None:
                self._group.close()

    def _take_part(self) -> None:
        """Poll the group, and look at its members unless this instance has everything."""
        settings, copies = self._settings, self._copies
        if self._group is None:
            self._group = Group(
                build_kafka_config(settings, API_LOGIN),
                get_group_name(settings),
                to_kafka_name(settings.tenant, DECISIONS),
                member=self.member,
                user=API_LOGIN,
                address=self.address,
                on_change=self._on_change,
            )
        is_settled = self._group.has_joined and all(map(copies.is_current, self._required))
        if is_settled:
            self._leaving.wait(QUIET_POLL_SEC if self._peers else ALONE_POLL_SEC)
        try:
            self._group.poll(0 if is_settled else BUSY_POLL_SEC)
        except SluicegateError:
            group, self._group = self._group, None
            group.close()
            raise
        if copies.owned == self._everything and all(map(copies.is_current, self._everything)):
            self._directory, self._view = None, GroupView((self.member,), dict.fromkeys(self._everything, self.member))
            self._set_peers({})
        elif self._group.has_joined and time.monotonic() > self._described_at + STATUS_SEC:
            self._describe_group()

    def _on_change(self, owned: frozenset[int]) -> None:
        if self._leaving.is_set():
            return
        log.info("this instance owns the partitions %s", sorted(owned))
        if self._copies.owned and not owned:  # the session has timed out, so the indexes may have been cut off too
            self._copies.doubt()
        self._copies.set_owned(owned)
        self._described_at = -math.inf

    def _describe_group(self) -> None:
        settings = self._settings
        self._described_at = time.monotonic()
        if self._directory is None:
            connection = build_kafka_config(settings, API_LOGIN)
            self._directory = Directory(connection, get_group_name(settings), user=API_LOGIN)
        members = sorted(self._directory.fetch_members())
        owners = {partition: member.name for member in members for partition in member.partitions}
        if owners.keys() == self._everything:  # otherwise a rebalance is under way
            self._view = GroupView(tuple(member.name for member in members), owners)
        self._set_peers({member.name: member.address for member in members[:PEERS_MAX] if member.name != self.member})

    def _set_peers(self, addresses: Mapping[str, str]) -> None:
        kept = {member: peer for member, peer in self._peers.items() if addresses.get(member) == peer.address}
        for member in self._peers.keys() - kept.keys():
            self._peers[member].close()
        self._peers = {
            member: kept.get(member) or Peer(member, address, self.credentials) for member, address in addresses.items()
        }

    def _place_copies(self) -> None:
        """Open the indexes that this instance needs, and delete those that have been spare for a while."""
        settings, copies = self._settings, self._copies
        if self._view.members == (self.member,) and copies.feeds.keys() == self._everything:
            self._required, self._orphaned_at, self._spare_at = self._everything, {}, {}
            copies.keep(self._everything)
            return
        statuses = {member: status for member, peer in self._peers.items() if (status := peer.status) is not None}
        for status in statuses.values():
            copies.note_needed_since(status.needed_since_ms)
        plan = plan_copies(
            self.member,
            copies.owned,
            self._view,
            statuses,
            partitions=settings.partitions,
            standby=settings.standby_state,
        )
        self._required = plan.needed | plan.orphaned if self.member in self._view.members else self._everything
        # Kafka replaces an owner that has died. One that stays out of reach is alive, so its partitions are read here.
        session_sec = CLUSTER_SESSION_TIMEOUT_MS / 1000 if self._group is None else self._group.session_timeout_sec
        adopted = _list_lasting(self._orphaned_at, plan.orphaned, session_sec + 2 * HEARTBEAT_MS / 1000)
        spare = _list_lasting(self._spare_at, plan.spare, SPARE_SEC)
        kept = {partition for partition in copies.feeds if partition not in spare or self._open_calls[partition]}
        if adopted - kept:
            log.warning("no other instance answers for the partitions %s, so this one reads them", sorted(adopted))
        if all(peer.was_asked for peer in self._peers.values()) or adopted:  # a peer knows where a new index begins
            copies.keep(kept | copies.owned)  # first, so that they do not wait for the standby copies
            kept |= plan.needed | adopted
        copies.keep(kept)


def _list_lasting(since: dict[int, float], partitions: Collection[int], duration_sec: float) -> set[int]:
    """Return those of the partitions that every call has named for this long. ``since`` keeps track of that."""
    now = time.monotonic()
    for partition in since.keys() - partitions:
        del since[partition]
    return {partition for partition in partitions if now - since.setdefault(partition, now) >= duration_sec}
