"""Fetch the addresses and public keys of an OpenID Connect provider, and verify the tokens that it has issued.

The web UI and the agent API both use this module:

    provider = OidcProvider(create_provider_http(settings))
    claims = verify_token(token, provider.fetch_keys(issuer), issuer, audiences)

The provider's addresses must be secure, and its responses are limited in size and time. PyJWT checks the signatures.
"""

from __future__ import annotations

import logging
import ssl
import time
from collections.abc import Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, TypeVar

import httpx2
import jwt
import msgspec

from sluicegate.outbound.client import create_client
from sluicegate.policies.documents.login import is_secure_url
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.keys import folder as keys

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

T = TypeVar("T", bound=msgspec.Struct)
RESPONSE_SEC_MAX: Final = 10.0
RESPONSE_BYTES_MAX: Final = 1_048_576
METADATA_TTL_SEC: Final = 60.0
"""How long the discovery document is cached, so that nobody can flood the provider through the login page."""
CLOCK_SKEW_SEC_MAX: Final = 60
ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
"""Only public-key algorithms: neither `none` nor HMAC."""


class ProviderMetadata(msgspec.Struct):
    """The fields of the provider's discovery document that Sluicegate uses."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str


class KeySet(msgspec.Struct):
    """The provider's public keys, as JWKs."""

    keys: list[dict[str, Any]]


class OidcProvider:
    """A thread-safe client of a provider. Its methods raise Unavailable if they get no usable response."""

    def __init__(self, http: httpx2.Client) -> None:
        self._http = http
        self._cached_metadata: tuple[float, ProviderMetadata] | None = None

    def discover(self, issuer: str) -> ProviderMetadata:
        """Return the provider's addresses."""
        cached = self._cached_metadata
        if cached is not None:
            expires_at, cached_metadata = cached
            if cached_metadata.issuer == issuer and time.monotonic() < expires_at:
                return cached_metadata
        metadata = self.request("GET", f"{issuer.rstrip('/')}/.well-known/openid-configuration", ProviderMetadata)
        if metadata.issuer != issuer:
            raise Unavailable(
                f"the login provider reports its issuer as `{metadata.issuer[:255]}`; check `oidc.issuer`"
            )
        if not all(map(is_secure_url, msgspec.structs.astuple(metadata))):
            raise Unavailable(f"`{issuer}` names an address without TLS; correct that at the provider")
        self._cached_metadata = time.monotonic() + METADATA_TTL_SEC, metadata
        return metadata

    def fetch_keys(self, issuer: str) -> KeySet:
        """Fetch the provider's public keys."""
        return self.request("GET", self.discover(issuer).jwks_uri, KeySet)

    def request(self, method: str, url: str, response_type: type[T], **options: Any) -> T:
        """Send a request to one of the provider's addresses; ``options`` go to httpx."""
        body, deadline = b"", time.monotonic() + RESPONSE_SEC_MAX
        try:
            with self._http.stream(method, url, timeout=RESPONSE_SEC_MAX, **options) as response:
                if response.status_code not in (HTTPStatus.OK, HTTPStatus.BAD_REQUEST, HTTPStatus.UNAUTHORIZED):
                    raise _build_unavailable_error(url, f"status {response.status_code}")
                for chunk in response.iter_bytes():
                    body += chunk
                    if len(body) > RESPONSE_BYTES_MAX or time.monotonic() > deadline:
                        raise _build_unavailable_error(url, "too long")
            return from_json(body, response_type)
        except (httpx2.HTTPError, httpx2.InvalidURL, msgspec.DecodeError) as error:
            raise _build_unavailable_error(url, str(error)) from None


def _build_unavailable_error(url: str, reason: str) -> Unavailable:
    return Unavailable(f"the login provider gives no usable answer at `{url}` ({reason}); try again later")


def create_provider_http(settings: Settings) -> httpx2.Client:
    """Create the HTTP client for a provider. It trusts `OIDC_CA`, if there is that file. Raises BadInput."""
    logging.getLogger("httpx2").setLevel(logging.WARNING)  # it would log every request to the provider
    authority = keys.read_secret(settings, keys.OIDC_CA, "").decode() if keys.has_secret(settings, keys.OIDC_CA) else ""
    try:
        return create_client(ssl.create_default_context(cadata=authority.strip() or None))
    except ssl.SSLError:
        raise BadInput(f"`{keys.OIDC_CA}` holds no certificate in PEM; correct it and enrol the host again") from None


def verify_token(
    token: str, key_set: KeySet, issuer: str, audiences: Sequence[str], leeway_sec: int = CLOCK_SKEW_SEC_MAX
) -> dict[str, Any]:
    """Verify a JWT and return its claims. It may have expired ``leeway_sec`` ago. Raises jwt.PyJWTError."""
    header = jwt.get_unverified_header(token)
    candidates = [
        key for key in key_set.keys if key.get("use", "sig") == "sig" and header.get("kid") in (None, key.get("kid"))
    ]
    if len(candidates) != 1 or header.get("alg") not in ALGORITHMS:
        raise jwt.InvalidTokenError("not signed with one of the provider's public keys")
    claims: dict[str, Any] = jwt.decode(
        token,
        jwt.PyJWK(candidates[0], candidates[0].get("alg") or header["alg"]),
        algorithms=ALGORITHMS,
        audience=audiences,
        issuer=issuer,
        leeway=CLOCK_SKEW_SEC_MAX,
        options={"require": ["exp", "iat", "sub"]},
    )
    # PyJWT's leeway allows for a provider whose clock is ahead, but it also extends `exp`. The caller may allow less.
    if claims["exp"] + leeway_sec <= time.time():
        raise jwt.ExpiredSignatureError("it has expired")
    return claims
