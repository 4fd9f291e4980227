"""A signed request from one instance of a service to another, and its signed answer.

Kafka lists the address of each instance, but does not show who really listens there. Both sides therefore prove that
they have the service's key. The body of a request or an answer is that proof, a line break, and the content:

    request    the proof covers the recipient, a random nonce and the content
    answer     the proof covers the request's proof, the HTTP status and the content

An old answer does not fit a new request. A request can be replayed, so answering it twice must do no harm. Nothing is
encrypted here, because the caller chooses the connection.
"""

from __future__ import annotations

import http.client
import secrets
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Final, NamedTuple, Protocol

from sluicegate.schemas.errors import Unavailable

_NONCE_BYTES: Final = 16


class PeerKey(Protocol):
    """What only the instances of one service can sign with."""

    def sign(self, *parts: bytes) -> bytes:
        """Return a proof, without line breaks, that an instance says this. The first part names the kind of message."""

    def is_proven(self, proof: bytes, *parts: bytes) -> bool:
        """Return whether an instance has made this proof for these parts."""


class Answer(NamedTuple):
    """An HTTP status and the bytes that come with it."""

    status: int
    content: bytes


class UnprovenAnswer(Unavailable):
    """An answer was not signed with the service's key, or not for this request."""


def post_signed(
    connection: http.client.HTTPConnection,
    path: str,
    key: PeerKey,
    content: bytes,
    *,
    answer_bytes_max: int,
    recipient: bytes = b"",
    headers: Mapping[str, str] | None = None,
) -> Answer:
    """Send a request, and return its authentic answer. With ``recipient``, only the instance of that name answers.

    Raises UnprovenAnswer, or the connection's OSError or HTTPException.
    """
    message = secrets.token_bytes(_NONCE_BYTES) + content
    request_proof = key.sign(b"request", recipient, message)
    connection.request("POST", path, request_proof + b"\n" + message, headers or {})
    response = connection.getresponse()
    proof, _, answer = response.read(answer_bytes_max).partition(b"\n")
    if not key.is_proven(proof, b"answer", request_proof, b"%d" % response.status, answer):
        raise UnprovenAnswer(f"it has not proved that it is the expected instance (HTTP {response.status})")
    return Answer(response.status, answer)


def answer_signed(key: PeerKey, body: bytes, handle: Callable[[bytes], Answer], *, recipient: bytes = b"") -> Answer:
    """Return the HTTP response to the body of a request. ``handle`` gets its content only if it is authentic."""
    request_proof, _, message = body.partition(b"\n")
    if not key.is_proven(request_proof, b"request", recipient, message):
        return Answer(HTTPStatus.UNAUTHORIZED, b"")
    status, content = handle(message[_NONCE_BYTES:])
    proof = key.sign(b"answer", request_proof, b"%d" % status, content)
    return Answer(status, proof + b"\n" + content)
