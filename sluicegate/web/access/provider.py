"""Ask the OpenID Connect provider who a person is and which groups they belong to.

`OidcClient` implements the authorisation code flow with PKCE. PyJWT checks the ID tokens.

    build_login_url(...)    the provider's page, to which the browser is sent
    redeem(...)             exchanges the code that the browser brings back for an `Identity`
    refresh(...)            fetches the same person's current `Identity` later, without the browser
"""

from __future__ import annotations

import base64
import hashlib
from typing import Any, Final
from urllib.parse import quote, urlencode

import httpx2
import jwt
import msgspec

from sluicegate.admin.oidc_provider import KeySet, OidcProvider, verify_token
from sluicegate.policies.documents.login import OidcEntry
from sluicegate.schemas.errors import BadInput

CHARS_MAX: Final = 255
"""The maximum length of a person's id. Longer aliases are cut to this length."""


class Identity(msgspec.Struct, frozen=True):
    """What a valid ID token says about a person, and the refresh token, if any."""

    subject: str
    name: str
    aliases: list[str]
    groups: list[str]
    refresh_token: str


class _TokenResponse(msgspec.Struct):
    id_token: str = ""
    refresh_token: str = ""
    error: str = ""


class OidcClient:
    """An OIDC client with the callback ``redirect_uri``; a public client has no ``secret``. Thread-safe.

    Its methods raise BadInput if the provider refuses or its token is not valid, and Unavailable without an answer.
    """

    def __init__(self, http: httpx2.Client, redirect_uri: str, secret: str = "") -> None:
        self._provider = OidcProvider(http)
        self._redirect_uri = redirect_uri
        self._secret = secret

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
        endpoint = self._provider.discover(oidc.issuer).authorization_endpoint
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
        metadata = self._provider.discover(oidc.issuer)
        # Fetch the keys every time, so that a revoked key is noticed. Fetch them before the tokens: a refresh token may
        # work only once, and would be wasted if fetching the keys failed afterwards.
        keys = self._provider.fetch_keys(oidc.issuer)
        auth = (quote(oidc.client_id, safe=""), quote(self._secret, safe="")) if self._secret else None
        data = form if auth else {**form, "client_id": oidc.client_id}
        tokens = self._provider.request("POST", metadata.token_endpoint, _TokenResponse, data=data, auth=auth)
        if tokens.error or not tokens.id_token:
            reason = tokens.error[:60] or "no ID token"
            raise BadInput(f"the provider refused (`{reason}`); try again, or have the web UI's client checked there")
        try:
            return _verify_id_token(oidc, tokens.id_token, keys), tokens.refresh_token
        except (jwt.PyJWTError, ValueError, TypeError) as error:
            raise BadInput(f"the provider's token is not valid ({error}); tell your operator") from None


def _verify_id_token(oidc: OidcEntry, token: str, keys: KeySet) -> dict[str, Any]:
    """Verify an ID token and return its claims (OpenID Connect Core 1.0, section 3.1.3.7)."""
    claims = verify_token(token, keys, oidc.issuer, [oidc.client_id])
    if claims.get("azp", claims["aud"]) not in (oidc.client_id, [oidc.client_id]):
        raise jwt.InvalidTokenError("made for another client")
    return claims


def _parse_identity(oidc: OidcEntry, claims: dict[str, Any], refresh_token: str) -> Identity:
    """Build an identity from verified claims, keeping only the groups that the policy names. Raises BadInput."""
    subject, groups = claims.get(oidc.subject_claim), claims.get(oidc.groups_claim, [])
    if not isinstance(subject, str) or not 0 < len(subject) <= CHARS_MAX or not subject.isprintable():
        raise BadInput(f"the provider's token has no id in `{oidc.subject_claim}`; check `oidc.subject_claim`")
    groups = [groups] if isinstance(groups, str) else groups
    # A claim that is listed in `_claim_names` is not in the token: the provider only refers to it.
    if not isinstance(groups, list) or oidc.groups_claim in (claims.get("_claim_names") or ()):
        raise BadInput(f"the provider's token does not list the groups in `{oidc.groups_claim}`; tell your operator")
    name, *aliases = (_sanitize_claim(claims.get(claim)) for claim in ("name", "preferred_username", "email"))
    known_groups = sorted(group for group in oidc.groups if group in groups)
    return Identity(subject, (name or aliases[0])[:60], sorted(set(aliases) - {""}), known_groups, refresh_token)


def _sanitize_claim(claim: object) -> str:
    return "".join(filter(str.isprintable, claim[:CHARS_MAX])) if isinstance(claim, str) else ""
