"""The protocol of the key service: its requests and responses, and how a job's key is derived from a seed.

A client posts JSON to `PATH`:

    {"question": "<a KeyRequest as JSON, in base64>", "by": "agent/helper", "signature": "<base64>"}

The `KeyRequest` has a time and a nonce, so that a recorded request cannot be replayed. The signature covers the
request's exact bytes and a fixed prefix, so the signature of a Kafka record is never valid here. Agents and people sign
with their usual key, and a pool of workers with ``keys/pool.<pool>.key``.

A replica remembers only the nonces that it has seen itself. So a nonce can also name the connection for which the
request is meant (`name_channel`), and all other replicas then refuse the request without having to ask each other.

`store.py` explains the terms *seed*, *leaf* and *unit*.
"""

from __future__ import annotations

import hmac
import secrets
import socket
import ssl
from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Final, Literal, TypeVar

import msgspec

from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import InvariantBroken, KeyErased, SealingError
from sluicegate.schemas.key_ids import KeyId
from sluicegate.schemas.key_tree import SEED_BYTES, leaf
from sluicegate.schemas.payload import join_framed
from sluicegate.streams.keys.identity import Signer

T = TypeVar("T")
NOT_A_READER: Final = "not_a_reader"
"""The error code for a person who may not read the request that they have named."""
ENDPOINT_FILE: Final = "keys-endpoint"
"""The file in the run folder with the address of the key service that started last."""
INSTANCE_ENDPOINT_FILE: Final = "run/keys.{}.endpoint"
"""The file with the address of one instance, which clients use if the first address fails."""
PATH: Final = "/key"
BODY_BYTES_MAX: Final = 16_384
BATCH_BYTES_MAX: Final = BODY_BYTES_MAX // 2
"""Maximum size of the key ids and grounds in one request; the rest is room for base64 and the signature."""
NONCE_CHARS_MIN: Final = 16
NONCE_CHARS_MAX: Final = 64
CHANNEL_MARK: Final = "sg-to:"
"""The start of a nonce that names a channel."""
WINDOW_MS: Final = 60_000
"""Maximum difference between the time of a request and that of the service."""


class KeyRefused(SealingError):
    """The key service refuses the request. ``code`` is the error code."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


Verb = Literal["key", "keys", "seed", "titles", "readable", "trace", "status", "erase", "backup"]


class Erasure(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    """What to erase: a job, all jobs of an agent, or one job of one agent; in these months, or in all.

    With a ``job_id``, the ``agent_id`` may be just `workflow/`, which stands for all workflows. If ``units``
    lists pairs of an agent and a month, the job is erased only there.
    """

    agent_id: str
    job_id: str
    months: list[str]
    reason: str
    units: list[tuple[str, str]] = []

    @property
    def scope(self) -> str:
        """The scope of the `erase` command that records it in the log."""
        return f"job:{self.job_id}" if self.job_id else f"agent:{self.agent_id}"


class KeyRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """A request to the key service. ``request_id`` is the approval request that a person is viewing.

    ``grounds`` says why the caller may have each of ``key_ids``, or the one ``key_id``. A pool gives the vouchers of
    its grants. A person who asks for titles gives the ids of their requests or permits.

    `trace` names either a ``request_id``, or a ``job`` by its agent, id and `submission_seq`. ``before`` is the field
    `older` of an earlier answer.

    Defaults are not sent, so that an older service understands a request for a key.
    """

    tenant: str
    verb: Verb = "key"
    key_id: str = ""
    key_ids: list[str] = []
    grounds: list[str] = []
    erasure: Erasure | None = None
    create: bool = False
    request_id: str | None = None
    job: tuple[str, str, Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]] | None = None
    before: str = ""
    records_looks: bool = False
    issued_at_ms: int
    nonce: str


Key = Annotated[bytes, msgspec.Meta(min_length=SEED_BYTES, max_length=SEED_BYTES)]


class KeyResponse(msgspec.Struct, omit_defaults=True):
    """A response with one key. A caller who may derive its job keys itself also gets the ``seed`` above that key."""

    key: Key
    seed: Seed | None = None


class KeyBatch(msgspec.Struct):
    """The answer to `keys`: the keys by their ids. Ask for a key that is left out on its own, to learn the reason."""

    keys: dict[str, Key]


class TitleKeys(msgspec.Struct):
    """The keys of titles by the key id of their job, without those that are erased, missing or not the caller's.

    ``generation`` changes when keys are erased or restored, and when the rights of the person who asks change.
    """

    keys: dict[str, bytes]
    generation: str


class ReadableGrounds(msgspec.Struct):
    """The answer to `readable`: those of the named requests whose content the person may read."""

    grounds: list[str]


class Seed(msgspec.Struct, frozen=True):
    """A node of a key tree, from which the key of every job whose digits begin with ``prefix`` is derived.

    If ``seed`` is None, all those keys were erased at ``erased_at_ms``, and ``erased`` says by whom and why.
    """

    prefix: str
    seed: bytes | None
    erased: str = ""
    erased_at_ms: int | None = None

    def derive_leaf(self, key_id: KeyId) -> bytes:
        """Return a key below this node, 32 bytes, without the trigger's part (see `derive_key`). Raises KeyErased."""
        if self.seed is None:
            raise KeyErased(f"key `{key_id.text}` was erased {self.erased}", self.erased_at_ms)
        job_key = leaf({self.prefix: self.seed}, key_id.job)
        if job_key is None:
            raise InvariantBroken(f"key `{key_id.text}` is not below node `{self.prefix}`")
        if not key_id.request:
            return job_key
        # The key of one quarantined output reveals nothing about other outputs.
        return hmac.digest(job_key, join_framed(b"sluicegate.quarantine.v1", key_id.request.encode()), "sha256")


def derive_key(key_id: KeyId, get_seed: Callable[[KeyId, bool], Seed], create: bool = False) -> bytes:
    """Return the key with an id, 32 bytes.

    Args:
        key_id: The id of the key.
        get_seed: Finds the seed above a key. Its second argument allows it to make the keys of a new month.
        create: Whether the keys of a new month may be made. Those of a run's trigger never are.

    Raises:
        KeyErased: The key was erased, or it belongs to a step of a workflow run whose trigger was erased.
        SluicegateError: From ``get_seed``.
    """
    key = get_seed(key_id, create).derive_leaf(key_id)
    if key_id.trigger is None:
        return key
    trigger_key = get_seed(key_id.trigger, False).derive_leaf(key_id.trigger)
    return hmac.digest(key, join_framed(b"sluicegate.step.v1", trigger_key), "sha256")


class StoreStatus(msgspec.Struct):
    """Compares the store with the log, in units (the keys of one agent and month).

    ``units`` is how many the log names, ``missing_units`` how many of these the store lacks, and ``missing`` lists the
    first missing units.
    """

    units: int
    missing_units: int
    missing: list[tuple[str, str]]


class ErasedUnit(msgspec.Struct, frozen=True):
    """One unit that an erasure covered. ``before`` is true if the requested keys had already been erased."""

    agent_id: str
    month: str
    before: bool


class ErasureResult(msgspec.Struct):
    """The answer to an `Erasure`."""

    units: tuple[ErasedUnit, ...]


class StoreCopy(msgspec.Struct):
    """The whole file of the key store."""

    content: bytes


class SignedRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """A request as sent; ``signature`` covers `build_request_message` of its exact bytes.

    The agent API asks in the name of an agent. It also signs as itself, in ``via``, to show that the answer goes to one
    of our services and not to the agent.
    """

    question: bytes
    by: str
    signature: bytes
    via: str = ""
    via_signature: bytes = b""


def build_request_message(by: str, question: bytes) -> bytes:
    """The exact bytes that are signed."""
    return join_framed(b"sluicegate.key_question.v1", by.encode("utf-8", "surrogatepass"), question)


def generate_nonce(channel: str = "") -> str:
    """A new nonce. With a ``channel`` from `name_channel`, its request is valid only there."""
    return channel + secrets.token_hex(16)


def name_channel(connection: socket.socket, service_port: int) -> str:
    """Return the start of the nonces that are meant for an open connection. Both of its ends get the same text.

    With TLS, it comes from the handshake, so it needs no knowledge of which replica a load balancer has chosen. On
    loopback it is the service's port, because any local user can listen on the port of a replica that has died.
    """
    handshake = connection.get_channel_binding("tls-unique") if isinstance(connection, ssl.SSLSocket) else None
    return f"{CHANNEL_MARK}{handshake[:12].hex() if handshake else service_port}:"


def split_into_batches(entries: Iterable[T]) -> Iterator[list[T]]:
    """Split grounds, or pairs of a key id and its ground, into batches that each fit into one request."""
    batch: list[T] = []
    used = 0
    for entry in entries:
        size = len(msgspec.json.encode(entry)) + 1
        if batch and used + size > BATCH_BYTES_MAX:
            yield batch
            batch, used = [], 0
        batch.append(entry)
        used += size
    if batch:
        yield batch


def sign_request(signer: Signer, request: KeyRequest, via: Signer | None = None) -> bytes:
    """Encode and sign a request, and return the HTTP body."""
    content = msgspec.json.encode(request)
    signature = signer.sign(build_request_message(signer.key_id, content))
    signed = SignedRequest(question=content, by=signer.key_id, signature=signature)
    if via is not None:
        signed.via, signed.via_signature = via.key_id, via.sign(build_request_message(via.key_id, content))
    return msgspec.json.encode(signed)


def parse_request(body: bytes) -> tuple[SignedRequest, KeyRequest]:
    """Parse an HTTP body. Raises KeyRefused (`malformed`) if it is not a key request."""
    try:
        signed = from_json(body, SignedRequest)
        request = from_json(signed.question, KeyRequest)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        raise KeyRefused(
            "malformed", "the request for a key has no valid signature; use the Sluicegate client"
        ) from None
    if not NONCE_CHARS_MIN <= len(request.nonce) <= NONCE_CHARS_MAX:
        raise KeyRefused("malformed", f"the nonce must have {NONCE_CHARS_MIN} to {NONCE_CHARS_MAX} characters")
    return signed, request
