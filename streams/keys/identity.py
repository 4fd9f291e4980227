"""Sign records and verify their signatures, because Kafka does not store who wrote a record. Pure.

A signature covers the topic, key id, record id, issue time, key and value. The topic is the Kafka name, so a signed
record cannot be moved to another tenant:

    >>> key = HmacKey("agent/helper", b"secret")
    >>> headers = sign_record(key, "acme.job.intents", "r1", 0, b"helper", b"refund 5")
    >>> keys = {"agent/helper": key}.get
    >>> check_signature(headers, "acme.job.intents", b"helper", b"refund 5", keys).principal
    Principal(kind='agent', id='helper')
    >>> check_signature(headers, "other.job.intents", b"helper", b"refund 5", keys).code
    'bad_signature'

A *principal* is whoever signs, and its *key id* is `kind/name`. Agents sign with HMAC-SHA256 and their own derived key,
or with Ed25519. All other principals sign with Ed25519. This module uses no clock and no I/O, so that a step can verify
signatures.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Callable
from typing import Final, Literal, Protocol, get_args

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.payload import join_framed
from sluicegate.streams.contract.engine import Headers
from sluicegate.streams.contract.log_format import FORMAT_HEADER, get_format_stamp
from sluicegate.streams.contract.topics import SNAPSHOTS

KEY_ID: Final = "sg_key_id"
ISSUED_AT: Final = "sg_issued_at_ms"
SIGNATURE: Final = "sg_signature"
RECORD_ID: Final = "ce_id"
API_KEY_ID: Final = "sg_api_key_id"
API_SIGNATURE: Final = "sg_api_signature"
"""The second signature of an agent's record, with which the agent API says that it has authenticated the end user."""
ENGINE_KIND: Final = "workflows"
"""The kind of principal of the workflow engine, which reports on runs as a worker does on jobs."""
API_PRINCIPAL: Final = f"pool/{AGENT_POOL}"
STALE_AFTER_MS: Final = 24 * 60 * 60 * 1000
"""Maximum time between issue and append; older records are refused."""
AHEAD_MAX_MS: Final = 5 * 60 * 1000
"""How far the signer's clock may be ahead of Kafka's clock."""

LOG_KEY_ID: Final = "log/log"
"""The key that signs the log's tree. It counts for nothing else."""
MEMBER_SEPARATOR: Final = "#"
"""In a key id, separates the principal from the enrolled member that signs for it."""

PrincipalKind = Literal[
    "agent",
    "person",
    "operator",
    "oversight",
    "monitor",
    "gate",
    "desk",
    "pool",
    "web",
    "log",
    "model",
    "projector",
    "workflows",
]


def strip_member(key_id: str) -> str:
    """The key id of the principal itself, ``kind/name``."""
    return key_id.partition(MEMBER_SEPARATOR)[0]


def parse_principal(key_id: str) -> tuple[str, str]:
    """Kind and name of the principal of a key id."""
    kind, _, name = strip_member(key_id).partition("/")
    return kind, name


class Principal(msgspec.Struct, frozen=True):
    """The verified signer of a record. ``key_id`` is ``<kind>/<id>``."""

    kind: PrincipalKind
    id: str

    @property
    def key_id(self) -> str:
        return f"{self.kind}/{self.id}"


class Signer(Protocol):
    """Signs for one principal."""

    key_id: str

    def sign(self, message: bytes) -> bytes: ...


class Verifier(Protocol):
    """Verifies one principal's signatures."""

    def verify(self, message: bytes, signature: bytes) -> bool: ...


class HmacKey:
    """A shared key: signs and verifies by HMAC-SHA256. The salts of jobs come from ``salts``, or from the key."""

    def __init__(self, key_id: str, secret: bytes, salts: bytes = b"") -> None:
        self.key_id = key_id
        self._secret, self._salt_secret = secret, salts or secret

    def sign(self, message: bytes) -> bytes:
        return hmac.digest(self._secret, message, "sha256")

    def verify(self, message: bytes, signature: bytes) -> bool:
        return hmac.compare_digest(self.sign(message), signature)

    def salt(self, job_id: str) -> bytes:
        """Return the salt for a job's hash. It is the same on every call, and unknown to anyone without the secret.

        So a job has the same hash when another process sends it again, and nobody can guess a payload from its hash.
        """
        return hmac.digest(self._salt_secret, join_framed(b"salt", job_id.encode()), "sha256")[:16]


class Ed25519Signer:
    """A private Ed25519 key (RFC 8032). Signers with the same secret ``salts`` give a job the same salt."""

    def __init__(self, key_id: str, private: bytes, salts: bytes = b"") -> None:
        self.key_id = key_id
        self._private = Ed25519PrivateKey.from_private_bytes(private)
        self._salt_secret = hashlib.sha256(join_framed(b"salt", salts or private)).digest()

    def sign(self, message: bytes) -> bytes:
        return self._private.sign(message)

    def public(self) -> bytes:
        """The 32 bytes of the public key."""
        return self._private.public_key().public_bytes_raw()

    def salt(self, job_id: str) -> bytes:
        """As `HmacKey.salt`."""
        return hmac.digest(self._salt_secret, join_framed(b"salt", job_id.encode()), "sha256")[:16]


class Ed25519Verifier:
    """A public Ed25519 key, 32 bytes. Raises BadInput for anything else."""

    def __init__(self, public: bytes) -> None:
        try:
            self._public = Ed25519PublicKey.from_public_bytes(public)
        except ValueError:
            raise BadInput("an Ed25519 public key has 32 bytes; give it in base64") from None

    @property
    def public(self) -> bytes:
        """The 32 bytes of the key, to find two names with the same key."""
        return self._public.public_bytes_raw()

    def verify(self, message: bytes, signature: bytes) -> bool:
        try:
            self._public.verify(signature, message)
        except InvalidSignature:
            return False
        return True


def parse_public_key(text: str) -> Ed25519Verifier:
    """The verifier of a public key written in base64; raises BadInput."""
    try:
        return Ed25519Verifier(base64.b64decode(text, validate=True))
    except ValueError:
        raise BadInput(f"`{text}` is not base64; give the 32 bytes of an Ed25519 public key in base64") from None


def derive_agent_secret(master: bytes, agent_id: str) -> bytes:
    """The HMAC key of one agent, derived from the tenant's master key."""
    return hmac.digest(master, join_framed(b"sluicegate.agent.v1", agent_id.encode()), "sha256")


def derive_names_key(master: bytes) -> bytes:
    """The key that encrypts names and addresses in logins, derived from the tenant's master key."""
    return hmac.digest(master, join_framed(b"sluicegate.names.v1"), "sha256")


def compute_keyed_hash(master: bytes, text: str) -> str:
    """Return the HMAC of a text under the tenant's master key, as 32 hex digits."""
    return hmac.digest(master, join_framed(b"sluicegate.action.v1", text.encode()), "sha256").hex()[:32]


def build_signed_message(topic: str, key_id: str, record_id: str, issued_at_ms: int, key: bytes, value: bytes) -> bytes:
    """The exact bytes that are signed. ``topic`` is the Kafka name."""
    return join_framed(
        b"sluicegate.record.v1",
        topic.encode(),
        key_id.encode(),
        record_id.encode(),
        str(issued_at_ms).encode(),
        key,
        value,
    )


def sign_record(signer: Signer, topic: str, record_id: str, issued_at_ms: int, key: bytes, value: bytes) -> Headers:
    """Return a record's signature headers, plus the log format for a snapshot. ``topic`` is the Kafka name."""
    signature = signer.sign(build_signed_message(topic, signer.key_id, record_id, issued_at_ms, key, value))
    return (
        (RECORD_ID, record_id.encode()),
        (KEY_ID, signer.key_id.encode()),
        (ISSUED_AT, str(issued_at_ms).encode()),
        (SIGNATURE, signature),
        *([(FORMAT_HEADER, get_format_stamp())] if topic.endswith(SNAPSHOTS) else ()),
    )


def countersign(signer: Signer, headers: Headers, topic: str, key: bytes, value: bytes) -> Headers:
    """Return the headers of a signed record with the agent API's signature added. ``topic`` is the Kafka name."""
    record_id = dict(headers)[RECORD_ID].decode()
    message = build_signed_message(topic, signer.key_id, record_id, get_signed_ms(headers), key, value)
    return (*headers, (API_KEY_ID, signer.key_id.encode()), (API_SIGNATURE, signer.sign(message)))


def get_countersignature(headers: Headers) -> Headers:
    """Return headers in which the agent API's signature takes the place of the first one; empty if there is none."""
    values = dict(headers)
    if API_SIGNATURE not in values:
        return ()
    return tuple((values | {KEY_ID: values.get(API_KEY_ID) or b"", SIGNATURE: values[API_SIGNATURE] or b""}).items())


class SignatureCheck(msgspec.Struct, frozen=True):
    """The result of a signature check. If the signature is valid, ``code`` is None and ``principal`` is the signer."""

    principal: Principal | None
    code: str | None
    message: str = ""


_KINDS: Final = get_args(PrincipalKind)
VerifierLookup = Callable[[str], "Verifier | None"]
"""Finds the verifier of a key id; None for an unknown one."""


def get_signed_ms(headers: Headers) -> int:
    """Return when a record says that it was signed, in ms since the epoch by its signer's clock; 0 if it does not say.

    The signature covers this time, unlike the append time, but it is not checked here.
    """
    try:
        signed_ms = int(dict(headers).get(ISSUED_AT, b""))
    except ValueError:
        return 0
    return signed_ms if abs(signed_ms) < 2**63 else 0  # `verify` stores the time as a 64-bit number


def verify_record(
    headers: Headers, topic: str, key: bytes, value: bytes, appended_at_ms: int, keys: VerifierLookup
) -> SignatureCheck:
    """Check a record's signature and freshness. ``topic`` is the Kafka name; times in ms since the epoch.

    Codes: ``unsigned``, ``unknown_key``, ``bad_signature``, ``stale``, ``ahead``.
    """
    checked = check_signature(headers, topic, key, value, keys)
    if checked.code is not None:
        return checked
    issued_at_ms = int(dict(headers)[ISSUED_AT])
    if appended_at_ms - issued_at_ms > STALE_AFTER_MS:
        return SignatureCheck(
            checked.principal, "stale", "issued more than 24 hours before it was appended; submit it again"
        )
    if issued_at_ms - appended_at_ms > AHEAD_MAX_MS:
        return SignatureCheck(
            checked.principal, "ahead", "issued more than 5 minutes in the future; correct the signer's clock"
        )
    return checked


def check_signature(headers: Headers, topic: str, key: bytes, value: bytes, keys: VerifierLookup) -> SignatureCheck:
    """Check a record's signature, but not its age. For records that contain their own deadline.

    ``topic`` is the Kafka name. Codes: ``unsigned``, ``unknown_key``, ``bad_signature``.
    """
    header_values = dict(headers)
    if not {KEY_ID, ISSUED_AT, SIGNATURE, RECORD_ID} <= header_values.keys():
        return SignatureCheck(None, "unsigned", "the record has no signature; sign it with your key")
    try:
        key_id, record_id = header_values[KEY_ID].decode(), header_values[RECORD_ID].decode()
        issued_at_ms = int(header_values[ISSUED_AT])
    except ValueError:
        return SignatureCheck(None, "unsigned", "the headers of the signature cannot be read; sign the record again")
    kind, name = parse_principal(key_id)
    verifier = keys(key_id) if kind in _KINDS and name else None
    if verifier is None:
        return SignatureCheck(None, "unknown_key", f"key `{key_id}` is unknown; add its owner first")
    message = build_signed_message(topic, key_id, record_id, issued_at_ms, key, value)
    if not verifier.verify(message, header_values[SIGNATURE]):
        return SignatureCheck(None, "bad_signature", f"the signature does not match this record and key `{key_id}`")
    return SignatureCheck(Principal(kind, name), None)  # type: ignore[arg-type]  # checked against _KINDS above
