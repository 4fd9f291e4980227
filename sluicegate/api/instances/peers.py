"""Authenticate the other instances of the agent API, and learn which partitions they can answer for.

Kafka lists each instance's address, but anybody with the login `api` can join the group and name any address. So an
address gets a call only after it has sent a `Status` that is signed with a key of the agent API:

    this instance     POST /peer/status, a signed request (`streams/keys/signed_requests.py`) without any secret
    the peer          its signed status, which names its TLS certificate
    this instance     forwards calls to that address, and accepts only that certificate

The certificate is the one that agents see. It need not name the peer's own address, and no CA is involved.

A forwarded call carries a *ticket*, which the sender signs for one run of one peer. A caller cannot make a ticket, so
it cannot choose which instance answers.
"""

from __future__ import annotations

import base64
import http.client
import logging
import math
import re
import secrets
import socket
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import cached_property, lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.payload import join_framed
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.folder import load_trusted_pools
from sluicegate.streams.keys.identity import Ed25519Verifier, Signer, parse_principal
from sluicegate.streams.keys.members import build_key_lookup
from sluicegate.streams.keys.signed_requests import post_signed
from sluicegate.streams.process.listening import build_peer_url, is_loopback
from sluicegate.streams.process.threads import start_thread

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

STATUS_PATH: Final = "/peer/status"
LEAVING_PATH: Final = "/peer/leaving"
TICKET_HEADER: Final = "sluicegate-forwarded"
STATUS_SEC: Final = 1.0
"""How often a peer is asked for its status."""
ANSWER_SEC_MAX: Final = 2.0
LOST_SEC: Final = 6.0
"""After this long without a status, the calls that were forwarded to a peer are given up."""
REQUEST_BYTES_MAX: Final = 4096
STATUS_BYTES_MAX: Final = 1 << 20
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)


class Status(msgspec.Struct, frozen=True, kw_only=True):
    """What an instance says about itself.

    Attributes:
        run_id: Random, and different after each start.
        certificate: Its TLS certificate as PEM; empty without TLS.
        current: The partitions that it can answer for.
        loading: The partitions whose index has not caught up.
        needed_since_ms: For each partition, the time before which a new index needs no record.
    """

    run_id: str
    certificate: str = ""
    current: frozenset[int] = frozenset()
    loading: frozenset[int] = frozenset()
    needed_since_ms: dict[int, int] = {}


class Credentials:
    """Signs this instance's messages to its peers, and checks theirs, with the keys of the pool `agent-itself`."""

    def __init__(self, settings: Settings, signer: Signer, get_control: Callable[[], ControlState]) -> None:
        self._settings, self._signer, self._get_control = settings, signer, get_control
        self.run_id = secrets.token_hex(16)
        self.certificate = ""
        if settings.api_tls_cert is not None:  # now, because the file may be replaced while the server keeps running
            found = _CERTIFICATE.search(settings.api_tls_cert.read_text(errors="replace"))
            self.certificate = found.group() if found else ""
        self.has_tls = settings.api_tls_cert is not None

    @cached_property
    def _trusted_keys(self) -> dict[str, Ed25519Verifier]:
        return load_trusted_pools(self._settings)

    def _frame(self, parts: tuple[bytes, ...]) -> bytes:
        return join_framed(b"sluicegate.api_peer.v1", self._settings.tenant.encode(), *parts)

    def sign(self, *parts: bytes) -> bytes:
        """Return a proof that an agent API says this. The first part names the kind of message."""
        return self._signer.key_id.encode() + b" " + base64.b64encode(self._signer.sign(self._frame(parts)))

    def is_proven(self, proof: bytes, *parts: bytes) -> bool:
        """Check a proof of `sign`. That of a revoked host does not count."""
        key_id, _, signature = proof.decode(errors="replace").partition(" ")
        if parse_principal(key_id) != ("pool", AGENT_POOL):
            return False
        state, now_ms = self._get_control(), wall_clock.now_ms()
        key = build_key_lookup(self._trusted_keys, state.members, now_ms, "api", renewals_ms=state.renewals_ms)(key_id)
        try:
            return key is not None and key.verify(self._frame(parts), base64.b64decode(signature, validate=True))
        except ValueError:
            return False

    def make_ticket(self, receiver_run_id: str) -> str:
        """Return the ticket for the calls that this instance forwards to a peer."""
        proof = self.sign(b"ticket", self.run_id.encode(), receiver_run_id.encode())
        return f"{self.run_id} {proof.decode()}"

    def read_ticket(self, ticket: str) -> str | None:
        """Return the run id of a ticket's sender; None unless a peer has made the ticket for this instance."""
        sender_run_id, _, proof = ticket.encode().partition(b" ")
        return sender_run_id.decode() if self.is_proven(proof, b"ticket", sender_run_id, self.run_id.encode()) else None


class Link(NamedTuple):
    """How to call an authenticated peer."""

    address: str
    tls: ssl.SSLContext | None
    ticket: str


class Peer:
    """Another member of the group, whose status a thread keeps asking for."""

    def __init__(self, member: str, address: str, credentials: Credentials) -> None:
        self.member, self.address, self._credentials = member, address, credentials
        self._closing = threading.Event()
        self._seen_at = -math.inf
        self._last_fault = ""
        self._first_answer_by = time.monotonic() + 2 * ANSWER_SEC_MAX
        self.link: Link | None = None
        """Set before the first `status`."""
        self._status: Status | None = None
        start_thread("peer", self._run)

    @property
    def status(self) -> Status | None:
        """Its last status; None while it does not answer, or cannot prove that it is an agent API."""
        return self._status if time.monotonic() - self._seen_at < STATUS_SEC + ANSWER_SEC_MAX else None

    @property
    def was_asked(self) -> bool:
        """Whether the first request for its status has ended, or is overdue."""
        return time.monotonic() >= self._first_answer_by

    @property
    def is_lost(self) -> bool:
        """Whether it has been silent for so long that a forwarded call will get no answer either."""
        return time.monotonic() - self._seen_at > LOST_SEC

    def doubt(self) -> None:
        """Forward nothing to it before its next status."""
        self._status = None

    def say_leaving(self) -> None:
        """Ask it to answer this instance's waiting calls now. Errors are ignored."""
        if (link := self.link) is not None and self.status is not None:
            with suppress(OSError, http.client.HTTPException), closing(self._connect(link.tls)) as connection:
                connection.request("POST", LEAVING_PATH, headers={TICKET_HEADER: link.ticket})
                connection.getresponse()

    def close(self) -> None:
        """Stop asking for its status."""
        self._closing.set()

    def _run(self) -> None:
        connection = None
        while not self._closing.is_set():
            try:
                connection = connection or self._connect(_create_tls(""))
                self._accept(self._fetch_status(connection))
            except (OSError, ValueError, http.client.HTTPException, msgspec.DecodeError, Unavailable) as error:
                self._status = None
                if str(error) != self._last_fault:
                    log.warning("no calls are forwarded to the agent API at %r: %s", self.address[:200], error)
                self._last_fault = str(error)
                if connection is not None:
                    connection.close()  # the next request opens it again
            self._first_answer_by = -math.inf
            self._closing.wait(STATUS_SEC)
        if connection is not None:
            connection.close()

    def _connect(self, tls: ssl.SSLContext | None) -> http.client.HTTPConnection:
        url = urlsplit(self.address)
        if url.scheme == "https" and url.hostname:
            return http.client.HTTPSConnection(url.hostname, url.port, timeout=ANSWER_SEC_MAX, context=tls)
        if url.scheme != "http" or self._credentials.has_tls or not is_loopback(url.hostname or ""):
            raise Unavailable("it would get tokens unencrypted; set `api_tls_cert` and `api_tls_key` for all instances")
        return http.client.HTTPConnection(url.hostname or "", url.port, timeout=ANSWER_SEC_MAX)

    def _fetch_status(self, connection: http.client.HTTPConnection) -> Status:
        recipient = name_recipient(self.member, self.address)
        answer = post_signed(
            connection, STATUS_PATH, self._credentials, b"", answer_bytes_max=STATUS_BYTES_MAX, recipient=recipient
        )
        return msgspec.json.decode(answer.content, type=Status)

    def _accept(self, status: Status) -> None:
        has_tls = self.address.startswith("https:")
        if has_tls and not status.certificate:
            raise Unavailable("it names no TLS certificate")
        tls = _create_tls(status.certificate) if has_tls else None
        self.link = Link(self.address, tls, self._credentials.make_ticket(status.run_id))
        self._status, self._seen_at, self._last_fault = status, time.monotonic(), ""


@lru_cache(maxsize=64)
def _create_tls(certificate: str) -> ssl.SSLContext:
    """Return TLS that accepts only this certificate. Without one it accepts any, so it must not carry a secret."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    if certificate:
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # trust the certificate itself, and not its issuer
        context.load_verify_locations(cadata=certificate)
    else:
        context.verify_mode = ssl.CERT_NONE
    return context


def name_recipient(member: str, address: str) -> bytes:
    """Return an instance's name in a request. It has the address, so an impostor cannot pass the request on."""
    return join_framed(member.encode(), address.encode())


def find_own_address(settings: Settings, listener: socket.socket) -> str:
    """Return the URL at which the other instances reach this one."""
    host, port = listener.getsockname()[:2]
    return build_peer_url("https" if settings.api_tls_cert else "http", host, port, settings.servers)
