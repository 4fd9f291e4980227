"""Secure the connections to the key service and the audit service: plain HTTP locally, pinned TLS from other hosts.

Each service has its own self-signed certificate, so neither can pose as the other. ``<service>.tls`` holds the
certificate with its private key, and only the service gets this file. ``<service>.crt`` holds the certificates that
clients accept. Clients accept no others, so host names and certificate authorities play no part.

A certificate is replaced in two steps. After `add_certificate`, clients accept both the old and the new certificate.
After `switch_certificate`, the service uses the new one.
"""

from __future__ import annotations

import datetime
import http.client
import os
import secrets
import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Final, Literal

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.keys.folder import get_keys_dir, read_secret, write_private
from sluicegate.streams.keys.randomness import generate_token

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

Service = Literal["keys", "audit"]
SERVICES: Final[tuple[Service, ...]] = ("keys", "audit")
AUDIT_TOKEN: Final = "audit.token"
"""The file of the token with which other hosts authenticate to the audit service."""
VALID_DAYS: Final = 3_650
_REMEDY: Final = "run `sluicegate up` once, or on another host install the file that `sluicegate enrol` creates"
_CERTIFICATE: Final = b"-----BEGIN CERTIFICATE-----"
_LOCAL: Final = "http://127.0.0.1:"


def make_service_secrets(settings: Settings) -> None:
    """Make the certificates of both services and the audit token, where they are missing."""
    write_private(get_keys_dir(settings) / AUDIT_TOKEN, generate_token().encode(), replace=False)
    for service in SERVICES:
        write_private(get_keys_dir(settings) / f"{service}.tls", _generate_certificate(service), replace=False)
        _write_accepted_certificates(settings, service)


def add_certificate(settings: Settings, service: Service) -> None:
    """Create a service's next certificate, and add it to those that clients accept.

    Raises BadInput if the service has no current certificate.
    """
    read_secret(settings, f"{service}.tls", _REMEDY)
    write_private(get_keys_dir(settings) / f"{service}.next.tls", _generate_certificate(service), replace=False)
    _write_accepted_certificates(settings, service)


def switch_certificate(settings: Settings, service: Service) -> None:
    """Put the next certificate in use, and accept only that. Raises BadInput if there is none."""
    try:
        (get_keys_dir(settings) / f"{service}.next.tls").replace(get_keys_dir(settings) / f"{service}.tls")
    except FileNotFoundError:
        raise BadInput(f"`{service}` has no next certificate; run this without --switch first") from None
    _write_accepted_certificates(settings, service)


def _write_accepted_certificates(settings: Settings, service: Service) -> None:
    pem_files = [path.read_bytes() for path in sorted(get_keys_dir(settings).glob(f"{service}.*tls"))]
    certificates = [_CERTIFICATE + pem.partition(_CERTIFICATE)[2] for pem in pem_files]
    write_private(get_keys_dir(settings) / f"{service}.crt", b"".join(certificates))


def _generate_certificate(service: Service) -> bytes:
    """A private key and then its certificate, as PEM."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    # OpenSSL finds a trusted certificate by its name, so two that are accepted together need different ones.
    name = x509.Name.from_rfc4514_string(f"CN=sluicegate {service} {secrets.token_hex(8)}")
    valid = now - datetime.timedelta(days=1), now + datetime.timedelta(days=VALID_DAYS)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), *valid)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + certificate.public_bytes(Encoding.PEM)


def read_audit_token(settings: Settings) -> str:
    """The token for the audit service on another host. Raises BadInput if it is missing or short."""
    token = read_secret(settings, AUDIT_TOKEN, _REMEDY).decode("ascii", "ignore").strip()
    if len(token) < 32:
        raise BadInput(f"`{AUDIT_TOKEN}` has fewer than 32 characters; delete it, and {_REMEDY}")
    return token


def create_server_context(settings: Settings, service: Service) -> ssl.SSLContext:
    """TLS for a service. Raises BadInput if its file is missing or damaged."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    pem = read_secret(settings, f"{service}.tls", _REMEDY)
    with _as_path(pem) as certificate_path, _as_path(pem) as key_path:
        try:
            context.load_cert_chain(certificate_path, key_path)
        except ssl.SSLError:
            raise BadInput(f"`{service}.tls` is not a private key with its certificate; restore it") from None
    return context


@contextmanager
def _as_path(pem: bytes) -> Iterator[str]:
    """A path from which ``pem`` can be read once. `ssl` reads a key only from a path, and no copy may reach a disk."""
    readable, writable = os.pipe()
    with os.fdopen(readable, "rb"):
        with os.fdopen(writable, "wb", buffering=0) as pipe:
            os.set_blocking(writable, False)  # a damaged file may not fit into the pipe's buffer
            pipe.write(pem)
        yield f"/dev/fd/{readable}"


def create_client_context(settings: Settings, service: Service) -> ssl.SSLContext:
    """TLS that accepts only this service of this tenant. Raises BadInput if its file is missing or damaged."""
    try:
        return _create_pinned_context(read_secret(settings, f"{service}.crt", _REMEDY))
    except (ssl.SSLError, ValueError):
        raise BadInput(f"`{service}.crt` holds no certificate; {_REMEDY}") from None


def create_peer_context(settings: Settings, service: Service) -> ssl.SSLContext:
    """TLS with which one instance of a service reaches another. Raises BadInput if the service's file is missing.

    It accepts the instance's own certificate, and those of `<service>.crt` if the instance has that file.
    """
    certificates = _CERTIFICATE + read_secret(settings, f"{service}.tls", _REMEDY).partition(_CERTIFICATE)[2]
    with suppress(BadInput):  # the file only matters while a certificate is replaced
        certificates += read_secret(settings, f"{service}.crt", _REMEDY)
    return _create_pinned_context(certificates)


@lru_cache(maxsize=8)
def _create_pinned_context(certificates: bytes) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.load_verify_locations(cadata=certificates.decode("ascii"))
    return context


def create_connection(url: str, tls: ssl.SSLContext | None, timeout_sec: float) -> http.client.HTTPConnection:
    """A connection that is not open yet and uses no proxy. Raises Unavailable for another host without TLS."""
    if tls is not None:
        return http.client.HTTPSConnection(url.removeprefix("https://"), timeout=timeout_sec, context=tls)
    if not (url.startswith(_LOCAL) and url.removeprefix(_LOCAL).isdigit()):
        raise Unavailable(f"`{url[:80]}` is not an address on this machine; start the service again")
    return http.client.HTTPConnection(url.removeprefix("http://"), timeout=timeout_sec)
