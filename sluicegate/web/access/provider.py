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

from sluicegate.policies.documents.login import OidcEntry, is_protected
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, Unavailable

T = TypeVar("T", bound=msgspec.Struct)
ANSWER_SEC_MAX: Final = 10.0
ANSWER_BYTES_MAX: Final = 1_048_576
ADDRESSES_SEC: Final = 60.0
"""How long the provider's addresses are kept, so that strangers cannot flood it through the login page."""
CLOCKS_DIFFER_SEC_MAX: Final = 60
ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
"""Only those with a public key: neither `none` nor HMAC."""
CHARS_MAX: Final = 255


class Told(msgspec.Struct, frozen=True):
    """What a valid ID token says about a person, and the token for asking again, if any."""

    subject: str
    name: str
    aliases: list[str]
    groups: list[str]
    refresh_token: str


class _Addresses(msgspec.Struct):
    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str


class _Tokens(msgspec.Struct):
    id_token: str = ""
    refresh_token: str = ""
    error: str = ""


class _Keys(msgspec.Struct):
    keys: list[dict[str, Any]]


class Provider:
    """The client of a page at ``redirect_uri``; a public client has no ``secret``. Safe to share between threads.

    Its methods raise BadInput if the provider refuses or its token is not valid, and Unavailable without an answer.
    """

    def __init__(self, http: httpx2.Client, redirect_uri: str, secret: str = "") -> None:
        self._http, self._redirect_uri, self._secret = http, redirect_uri, secret
        self._known: tuple[float, _Addresses] | None = None

    def login_url(self, oidc: OidcEntry, state: str, nonce: str, verifier: str) -> str:
        """Where a browser logs in."""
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
        where = self._addresses(oidc).authorization_endpoint
        return f"{where}{'&' if '?' in where else '?'}{urlencode(query)}"

    def redeem(self, oidc: OidcEntry, code: str, nonce: str, verifier: str) -> Told:
        """Who has logged in, by the code that their browser brought back."""
        form = {"code": code, "code_verifier": verifier, "redirect_uri": self._redirect_uri}
        claims, refresh_token = self._tokens(oidc, {"grant_type": "authorization_code", **form})
        if claims.get("nonce") != nonce:
            raise BadInput("the provider's token belongs to another login; try again")
        return _told(oidc, claims, refresh_token)

    def again(self, oidc: OidcEntry, before: Told) -> Told:
        """What the provider says now about the same person."""
        if not before.refresh_token:
            raise BadInput("the provider gave no refresh token; add `offline_access` to `oidc.scopes`")
        form = {"grant_type": "refresh_token", "refresh_token": before.refresh_token}
        claims, refresh_token = self._tokens(oidc, form)
        told = _told(oidc, claims, refresh_token or before.refresh_token)
        if told.subject != before.subject:
            raise BadInput("the provider's token is about somebody else; log in again")
        return told

    def _tokens(self, oidc: OidcEntry, form: dict[str, str]) -> tuple[dict[str, Any], str]:
        addresses = self._addresses(oidc)
        # Each time, so that a withdrawn key stops counting. First, because a refresh token may work only once.
        keys = self._ask("GET", addresses.jwks_uri, _Keys)
        auth = (quote(oidc.client_id, safe=""), quote(self._secret, safe="")) if self._secret else None
        data = form if auth else {**form, "client_id": oidc.client_id}
        tokens = self._ask("POST", addresses.token_endpoint, _Tokens, data=data, auth=auth)
        if tokens.error or not tokens.id_token:
            why = tokens.error[:60] or "no ID token"
            raise BadInput(f"the provider refused (`{why}`); try again, or have the page's client checked there")
        try:
            return _claims(oidc, tokens.id_token, keys), tokens.refresh_token
        except (jwt.PyJWTError, ValueError, TypeError) as error:
            raise BadInput(f"the provider's token is not valid ({error}); tell your operator") from None

    def _addresses(self, oidc: OidcEntry) -> _Addresses:
        known = self._known
        if known is not None and known[1].issuer == oidc.issuer and time.monotonic() < known[0]:
            return known[1]
        found = self._ask("GET", f"{oidc.issuer.rstrip('/')}/.well-known/openid-configuration", _Addresses)
        if found.issuer != oidc.issuer:
            raise Unavailable(f"the provider calls itself `{found.issuer[:CHARS_MAX]}`; check `oidc.issuer`")
        if not all(map(is_protected, msgspec.structs.astuple(found))):
            raise Unavailable(f"`{oidc.issuer}` names an address without TLS; correct that at the provider")
        self._known = time.monotonic() + ADDRESSES_SEC, found
        return found

    def _ask(self, method: str, url: str, kind: type[T], **more: Any) -> T:
        body, deadline = b"", time.monotonic() + ANSWER_SEC_MAX
        try:
            with self._http.stream(method, url, timeout=ANSWER_SEC_MAX, **more) as answer:
                if answer.status_code not in (HTTPStatus.OK, HTTPStatus.BAD_REQUEST, HTTPStatus.UNAUTHORIZED):
                    raise _no_answer(url, f"status {answer.status_code}")
                for part in answer.iter_bytes():
                    body += part
                    if len(body) > ANSWER_BYTES_MAX or time.monotonic() > deadline:
                        raise _no_answer(url, "too long")
            return from_json(body, kind)
        except (httpx2.HTTPError, httpx2.InvalidURL, msgspec.DecodeError) as error:
            raise _no_answer(url, str(error)) from None


def _no_answer(url: str, why: str) -> Unavailable:
    return Unavailable(f"the login provider gives no usable answer at `{url}` ({why}); try again later")


def _claims(oidc: OidcEntry, token: str, keys: _Keys) -> dict[str, Any]:
    """The claims of a valid ID token (OpenID Connect Core 1.0, section 3.1.3.7)."""
    header = jwt.get_unverified_header(token)
    named = [key for key in keys.keys if key.get("use", "sig") == "sig" and header.get("kid") in (None, key.get("kid"))]
    if len(named) != 1 or header.get("alg") not in ALGORITHMS:
        raise jwt.InvalidTokenError("not signed with one of the provider's public keys")
    claims = jwt.decode(
        token,
        jwt.PyJWK(named[0], named[0].get("alg") or header["alg"]),
        algorithms=ALGORITHMS,
        audience=oidc.client_id,
        issuer=oidc.issuer,
        leeway=CLOCKS_DIFFER_SEC_MAX,
        options={"require": ["exp", "iat", "sub"]},
    )
    if claims.get("azp", claims["aud"]) not in (oidc.client_id, [oidc.client_id]):
        raise jwt.InvalidTokenError("made for another client")
    return claims


def _told(oidc: OidcEntry, claims: dict[str, Any], refresh_token: str) -> Told:
    subject, groups = claims.get(oidc.subject_claim), claims.get(oidc.groups_claim, [])
    if not isinstance(subject, str) or not 0 < len(subject) <= CHARS_MAX or not subject.isprintable():
        raise BadInput(f"the provider's token has no id in `{oidc.subject_claim}`; check `oidc.subject_claim`")
    groups = [groups] if isinstance(groups, str) else groups
    if not isinstance(groups, list) or oidc.groups_claim in (claims.get("_claim_names") or ()):
        raise BadInput(f"the provider's token does not list the groups in `{oidc.groups_claim}`; tell your operator")
    name, *aliases = (_text(claims.get(claim)) for claim in ("name", "preferred_username", "email"))
    mapped = sorted(group for group in oidc.groups if group in groups)
    return Told(subject, (name or aliases[0])[:60], sorted(set(aliases) - {""}), mapped, refresh_token)


def _text(claim: object) -> str:
    return "".join(filter(str.isprintable, claim[:CHARS_MAX])) if isinstance(claim, str) else ""
