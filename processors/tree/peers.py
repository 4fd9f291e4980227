"""The requests that projectors send to each other, and the appender's view of the owners of partitions.

A request is a `POST /peer` to the audit service of another projector, at the address that Kafka lists for it:

    HashRequest       appender to owner     the hashes of new records
    FindRequest       appender to owner     the positions of the records with a name, for a proof
    HeadRequest       appender to owner     where the tree ends, so that a later appender can continue at once
    ForwardRequest    anybody to appender   a client's request for a proof or a checkpoint

The appender signs whatever hashes it gets, so they must come from one of our projectors. The audit token does not show
that, because the web UI and operators have it too. Instead, each request and each answer carries an HMAC with a key
that is derived from the log's private key, which only projectors have. `streams/keys/signed_requests.py` has the
format. Between hosts, the connection uses TLS with the audit service's certificate.

If an owner does not answer, the appender does that owner's work itself. So checkpoints need only the appender.
"""

from __future__ import annotations

import hmac
import http.client
import json
import logging
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

import msgspec

from sluicegate.processors.clickhouse.service import PEER_BYTES_MAX, PEER_PATH, Reply
from sluicegate.processors.clickhouse.share import Share
from sluicegate.processors.tree.hasher import Hashed, Hasher, select_indexed
from sluicegate.processors.tree.state import Head, Offsets, Partition
from sluicegate.processors.tree.store import Lookup
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.schemas.payload import join_framed
from sluicegate.streams.contract.engine import Position
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.keys.signed_requests import Answer, UnprovenAnswer, answer_signed, post_signed
from sluicegate.streams.keys.tls import create_connection, create_peer_context
from sluicegate.streams.process.listening import build_peer_url
from sluicegate.streams.process.loopback import LOOPBACK

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger("sluicegate.tree")

T = TypeVar("T")
CONNECT_SEC_MAX: Final = 3.0
ANSWER_SEC_MAX: Final = 20.0
ANSWER_BYTES_MAX: Final = 64 * PEER_BYTES_MAX
"""An answer can be a proof, with up to a thousand records."""
REQUESTS_MAX: Final = 32
"""How many owners the appender asks at the same time."""
HERE: Final = ""
"""Stands for this projector where an address is expected."""


class HashRequest(msgspec.Struct, tag="hash"):
    """Asks for the first `Hashed` of `Hasher.hash`."""

    starts: dict[Partition, int]
    ends: dict[Partition, int]
    count_max: int


class FindRequest(msgspec.Struct, tag="find"):
    """Asks for the result of `Hasher.find`."""

    lookup: Lookup
    ends: dict[Partition, int]


class HeadRequest(msgspec.Struct, tag="head"):
    """Gives a projector a head to keep. Without ``head``, it asks for the newest head that the projector has."""

    head: Head | None = None


class ForwardRequest(msgspec.Struct, tag="forward"):
    """Asks for the `Reply` to a client's request."""

    target: str


PeerRequest = HashRequest | FindRequest | HeadRequest | ForwardRequest


class PeerUnreachable(Unavailable):
    """No authentic answer came from another projector."""


def find_own_address(settings: Settings) -> str:
    """Return the URL at which other projectors reach this one's audit service."""
    scheme = "https" if settings.audit_host else "http"
    return build_peer_url(scheme, settings.audit_host or LOOPBACK, settings.audit_port, settings.servers)


class Peers:
    """Sends requests to other projectors, and answers theirs. Thread-safe. ``signer`` is the log's key."""

    def __init__(self, settings: Settings, signer: Ed25519Signer) -> None:
        self._settings = settings
        # An Ed25519 signature is deterministic, and this one is never published, so it serves as a shared secret.
        secret = signer.sign(join_framed(b"sluicegate.peers.v1", settings.tenant.encode()))
        self._key = hmac.digest(secret, b"key", "sha256")
        self.token = hmac.digest(secret, b"token", "sha256").hex()
        """Lets the audit service refuse a stranger before it reads a body. It is not enough to forge a message."""

    def sign(self, *parts: bytes) -> bytes:
        """As `PeerKey.sign`."""
        return hmac.digest(self._key, join_framed(*parts), "sha256").hex().encode()

    def is_proven(self, proof: bytes, *parts: bytes) -> bool:
        """As `PeerKey.is_proven`."""
        return hmac.compare_digest(proof, self.sign(*parts))

    def ask(self, address: str, request: PeerRequest, cls: type[T], timeout_sec: float = ANSWER_SEC_MAX) -> T:
        """Send a request, and return the answer as ``cls``.

        Raises PeerUnreachable without an authentic answer, and Unavailable if the other projector reports an error.
        """
        try:
            status, answer = self._post(address, msgspec.msgpack.encode(request), timeout_sec)
        except UnprovenAnswer:
            raise PeerUnreachable(
                f"what answers at `{address}` is not a projector with the log's current key; enrol that projector again"
            ) from None
        except (OSError, ValueError, http.client.HTTPException, SluicegateError) as error:
            raise PeerUnreachable(
                f"the projector at `{address}` does not answer ({error}); if it runs, check its `audit_host`"
            ) from None
        if status != HTTPStatus.OK:
            raise Unavailable(json.loads(answer))
        return msgspec.msgpack.decode(answer, type=cls)

    def _post(self, address: str, content: bytes, timeout_sec: float) -> Answer:
        tls = create_peer_context(self._settings, "audit") if address.startswith("https://") else None
        with closing(create_connection(address, tls, CONNECT_SEC_MAX)) as connection:
            connection.connect()
            connection.sock.settimeout(timeout_sec)
            headers = {"Authorization": f"Bearer {self.token}"}
            return post_signed(connection, PEER_PATH, self, content, answer_bytes_max=ANSWER_BYTES_MAX, headers=headers)

    def answer(self, body: bytes, handle: Callable[[PeerRequest], object]) -> Reply:
        """Check that a request is authentic, and answer it with what ``handle`` returns or raises."""
        status, content = answer_signed(self, body, partial(_run_request, handle))
        return Reply(status, content, {"Content-Type": "application/octet-stream"})


def _run_request(handle: Callable[[PeerRequest], object], content: bytes) -> Answer:
    try:
        try:
            request = msgspec.msgpack.decode(content, type=cast("Any", PeerRequest))
        except msgspec.DecodeError:
            raise BadInput("another projector runs a different version; upgrade all projectors") from None
        return Answer(HTTPStatus.OK, msgspec.msgpack.encode(handle(request)))
    except SluicegateError as error:
        return Answer(HTTPStatus.SERVICE_UNAVAILABLE, json.dumps(str(error)).encode())


def hash_once(hasher: Hasher, request: HashRequest) -> Hashed:
    """Answer a `HashRequest`. Raises Unavailable."""
    with closing(hasher.hash(request.starts, request.ends, request.count_max)) as batches:
        return next(batches)


class SharedOwners:
    """The `Owners` of one update of the tree, as Kafka lists them when that update begins.

    ``hasher`` works on this projector's own partitions, and on those whose owner is unknown or has failed.
    """

    def __init__(self, share: Share, peers: Peers, hasher: Hasher) -> None:
        self._share, self._peers, self._hasher = share, peers, hasher
        self._addresses: dict[int, str] = {}
        self._failed: set[str] = set()
        if not share.owns_all:
            try:
                listed = share.fetch_owners()
            except SluicegateError as error:
                log.warning("the appender hashes all partitions itself for now: %s", error)
            else:
                self._addresses = {number: address for number, address in listed.items() if number not in share.owned}

    @property
    def addresses(self) -> frozenset[str]:
        """The other projectors that have not failed during this update."""
        return frozenset(self._addresses.values()) - self._failed

    def _split(self, offsets: Offsets) -> dict[str, dict[Partition, int]]:
        """Group offsets by the address of the projector that works on their partition."""
        groups: dict[str, dict[Partition, int]] = {}
        for partition, offset in offsets.items():
            address = self._addresses.get(self._share.get_number(partition[1]), HERE)
            groups.setdefault(HERE if address in self._failed else address, {})[partition] = offset
        return groups

    @staticmethod
    def _ask_each(addresses: Iterable[str], ask: Callable[[str], T]) -> Iterator[T]:
        """Call ``ask`` for all addresses at once, and yield the results as they come."""
        with ThreadPoolExecutor(REQUESTS_MAX, thread_name_prefix="peer") as pool:
            for future in as_completed([pool.submit(ask, address) for address in addresses]):
                yield future.result()

    def _note_failure(self, address: str, error: Unavailable) -> None:
        log.warning("the appender does the work of another projector for now: %s", error)
        self._failed.add(address)

    def hash(self, starts: Offsets, ends: Offsets, count_max: int) -> Iterator[Hashed]:
        """As `Owners.hash`."""
        remaining = dict(starts)
        while remaining:
            if not self.addresses:
                yield from self._hasher.hash(remaining, ends, count_max)
                return
            requests = {
                address: HashRequest(own, {partition: ends[partition] for partition in own}, count_max)
                for address, own in self._split(remaining).items()
            }
            for hashed in self._hash_each(requests):
                yield hashed
                remaining |= hashed.reached
            remaining = {partition: start for partition, start in remaining.items() if start < ends[partition]}

    def _hash_each(self, requests: dict[str, HashRequest]) -> Iterator[Hashed]:
        def ask(address: str) -> Hashed:
            if address != HERE:
                try:
                    return self._peers.ask(address, requests[address], Hashed)
                except Unavailable as error:
                    self._note_failure(address, error)
            return hash_once(self._hasher, requests[address])

        return self._ask_each(requests, ask)

    def find(self, lookup: Lookup, ends: Offsets) -> list[Position]:
        """As `Owners.find`."""
        groups = self._split(select_indexed(ends))

        def ask(address: str) -> list[Position]:
            if address != HERE:
                try:
                    return self._peers.ask(address, FindRequest(lookup, groups[address]), list[Position])
                except PeerUnreachable as error:
                    self._note_failure(address, error)
            return self._hasher.find(lookup, groups[address])

        return lookup.merge(self._ask_each(groups, ask))

    def fetch_heads(self) -> list[Head]:
        """As `Owners.fetch_heads`."""

        def ask(address: str) -> Head | None:
            with suppress(Unavailable):  # without a head, the appender only takes longer
                return self._peers.ask(address, HeadRequest(), Head, CONNECT_SEC_MAX)
            return None

        return [head for head in self._ask_each(self.addresses, ask) if head is not None]

    def send_head(self, head: Head, addresses: Iterable[str]) -> set[str]:
        """Give a head to these projectors, and return the addresses of those that have stored it."""

        def ask(address: str) -> str | None:
            with suppress(Unavailable):  # the next update tries again
                self._peers.ask(address, HeadRequest(head), bool, CONNECT_SEC_MAX)
                return address
            return None

        return {address for address in self._ask_each(addresses, ask) if address is not None}
