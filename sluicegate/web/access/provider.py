"""Talks to the OpenID Connect provider: authorisation code with PKCE, and refresh. PyJWT checks the ID tokens."""

from __future__ import annotations

import base64
import hashlib
import time
from http import HTTPStatus
from typing import Any, Final, TypeVar
from urllib.parse import quote, urlencode

import httpx2
import jwt
import msgspec

from sluicegate.policies.documents.login import OidcEntry, is_secure_url
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, Unavailable

T = TypeVar("T", bound=msgspec.Struct)
RESPONSE_SEC_MAX: Final = 10.0
RESPONSE_BYTES_MAX: Final = 1_048_576
METADATA_TTL_SEC: Final = 60.0
"""How long the discovery document is cached, so that nobody can flood the provider through the login page."""
CLOCK_SKEW_SEC_MAX: Final = 60
ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
"""Only public-key algorithms: neither `none` nor HMAC."""
CHARS_MAX: Final = 255


class Identity(msgspec.Struct, frozen=True):
    """What a valid ID token says about a person, and the refresh token, if any."""

    subject: str
    name: str
    aliases: list[str]
    groups: list[str]
    refresh_token: str


class _ProviderMetadata(msgspec.Struct):
    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str


class _TokenResponse(msgspec.Struct):
    id_token: str = ""
    refresh_token: str = ""
    error: str = ""


class _KeySet(msgspec.Struct):
    keys: list[dict[str, Any]]


class OidcClient:
    """An OIDC client with the callback ``redirect_uri``; a public client has no ``secret``. Thread-safe.

    Its methods raise BadInput if the provider refuses or its token is not valid, and Unavailable without an answer.
    """

    def __init__(self, http: httpx2.Client, redirect_uri: str, secret: str = "") -> None:
        self._http, self._redirect_uri, self._secret = http, redirect_uri, secret
        self._cached_metadata: tuple[float, _ProviderMetadata] | None = None

    def build_login_url(self, oidc: OidcEntry, state: str, nonce: str, verifier: str) -> str:
        """Return the URL of the authorisation request."""
        query = {
            "response_type": "code",
            "client_id": oidc.client_id,
            "redirect_uri": self._redirect_uri,
            "scope": " ".join(dict.fromkeys(["openid", *oidc.scopes])),
            "state": state,
            "nonce": nonce,
            "code_challenge": base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).rstrip(b"="),
            "code_challenge_method": "S256",
        }
        endpoint = self._discover(oidc).authorization_endpoint
        return f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode(query)}"

    def redeem(self, oidc: OidcEntry, code: str, nonce: str, verifier: str) -> Identity:
        """Exchange an authorisation code for the identity of the person who logged in."""
        form = {"code": code, "code_verifier": verifier, "redirect_uri": self._redirect_uri}
        claims, refresh_token = self._request_tokens(oidc, {"grant_type": "authorization_code", **form})
        if claims.get("nonce") != nonce:
            raise BadInput("the provider's token belongs to another login; try again")
        return _parse_identity(oidc, claims, refresh_token)

    def refresh(self, oidc: OidcEntry, previous: Identity) -> Identity:
        """Use the refresh token to fetch the same person's current identity."""
        if not previous.refresh_token:
            raise BadInput("the provider gave no refresh token; add `offline_access` to `oidc.scopes`")
        form = {"grant_type": "refresh_token", "refresh_token": previous.refresh_token}
        claims, refresh_token = self._request_tokens(oidc, form)
        identity = _parse_identity(oidc, claims, refresh_token or previous.refresh_token)
        if identity.subject != previous.subject:
            raise BadInput("the provider's token is about somebody else; log in again")
        return identity

    def _request_tokens(self, oidc: OidcEntry, form: dict[str, str]) -> tuple[dict[str, Any], str]:
        metadata = self._discover(oidc)
        # Fetch the keys each time, to notice revoked ones, and first, because a refresh token may work only once.
        keys = self._request("GET", metadata.jwks_uri, _KeySet)
        auth = (quote(oidc.client_id, safe=""), quote(self._secret, safe="")) if self._secret else None
        data = form if auth else {**form, "client_id": oidc.client_id}
        tokens = self._request("POST", metadata.token_endpoint, _TokenResponse, data=data, auth=auth)
        if tokens.error or not tokens.id_token:
            reason = tokens.error[:60] or "no ID token"
            raise BadInput(f"the provider refused (`{reason}`); try again, or have the web UI's client checked there")
        try:
            return _verify_id_token(oidc, tokens.id_token, keys), tokens.refresh_token
        except (jwt.PyJWTError, ValueError, TypeError) as error:
            raise BadInput(f"the provider's token is not valid ({error}); tell your operator") from None

    def _discover(self, oidc: OidcEntry) -> _ProviderMetadata:
        cached = self._cached_metadata
        if cached is not None and cached[1].issuer == oidc.issuer and time.monotonic() < cached[0]:
            return cached[1]
        metadata = self._request(
            "GET", f"{oidc.issuer.rstrip('/')}/.well-known/openid-configuration", _ProviderMetadata
        )
        if metadata.issuer != oidc.issuer:
            raise Unavailable(f"the provider calls itself `{metadata.issuer[:CHARS_MAX]}`; check `oidc.issuer`")
        if not all(map(is_secure_url, msgspec.structs.astuple(metadata))):
            raise Unavailable(f"`{oidc.issuer}` names an address without TLS; correct that at the provider")
        self._cached_metadata = time.monotonic() + METADATA_TTL_SEC, metadata
        return metadata

    def _request(self, method: str, url: str, response_type: type[T], **options: Any) -> T:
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


def _verify_id_token(oidc: OidcEntry, token: str, keys: _KeySet) -> dict[str, Any]:
    """Verify an ID token and return its claims (OpenID Connect Core 1.0, section 3.1.3.7)."""
    header = jwt.get_unverified_header(token)
    candidates = [
        key for key in keys.keys if key.get("use", "sig") == "sig" and header.get("kid") in (None, key.get("kid"))
    ]
    if len(candidates) != 1 or header.get("alg") not in ALGORITHMS:
        raise jwt.InvalidTokenError("not signed with one of the provider's public keys")
    claims = jwt.decode(
        token,
        jwt.PyJWK(candidates[0], candidates[0].get("alg") or header["alg"]),
        algorithms=ALGORITHMS,
        audience=oidc.client_id,
        issuer=oidc.issuer,
        leeway=CLOCK_SKEW_SEC_MAX,
        options={"require": ["exp", "iat", "sub"]},
    )
    if claims.get("azp", claims["aud"]) not in (oidc.client_id, [oidc.client_id]):
        raise jwt.InvalidTokenError("made for another client")
    return claims


def _parse_identity(oidc: OidcEntry, claims: dict[str, Any], refresh_token: str) -> Identity:
    subject, groups = claims.get(oidc.subject_claim), claims.get(oidc.groups_claim, [])
    if not isinstance(subject, str) or not 0 < len(subject) <= CHARS_MAX or not subject.isprintable():
        raise BadInput(f"the provider's token has no id in `{oidc.subject_claim}`; check `oidc.subject_claim`")
    groups = [groups] if isinstance(groups, str) else groups
    if not isinstance(groups, list) or oidc.groups_claim in (claims.get("_claim_names") or ()):
        raise BadInput(f"the provider's token does not list the groups in `{oidc.groups_claim}`; tell your operator")
    name, *aliases = (_sanitize_claim(claims.get(claim)) for claim in ("name", "preferred_username", "email"))
    known_groups = sorted(group for group in oidc.groups if group in groups)
    return Identity(subject, (name or aliases[0])[:60], sorted(set(aliases) - {""}), known_groups, refresh_token)


def _sanitize_claim(claim: object) -> str:
    return "".join(filter(str.isprintable, claim[:CHARS_MAX])) if isinstance(claim, str) else ""
