"""Verify the access tokens of an OIDC provider, with which an agent can call instead of a Sluicegate token.

As MCP's authorization specifies, a token must be a JWT whose audience is this agent API. A token that the same provider
issued for another service is refused. `callers.py` maps the token's subject to an agent.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Mapping
from typing import Any, Final

import jwt

from sluicegate.admin.oidc_provider import KeySet, OidcProvider, create_provider_http, verify_token
from sluicegate.api.jobs.agent_jobs import Declined
from sluicegate.policies.documents.login import TokenIssuerEntry
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.settings import Settings

KEYS_SEC_MAX: Final = 300.0
"""How long the provider's public keys are cached. A key that the provider has withdrawn works for this long."""
FETCH_SEC_MIN: Final = 5.0
"""The shortest time between two requests for the keys, so that nobody can flood the provider through the agent API."""
_LOGGER: Final = logging.getLogger("sluicegate.api")


class OidcTokens:
    """Verifies tokens. Use it in one event loop. Raises BadInput if the file of the provider's CA is damaged."""

    def __init__(self, settings: Settings) -> None:
        self._provider = OidcProvider(create_provider_http(settings))
        self._lock = asyncio.Lock()
        self._issuer, self._keys = "", KeySet([])
        self._fetched_at = self._asked_at = -math.inf

    async def read_claims(self, oidc: TokenIssuerEntry, token: str, resource: str) -> Mapping[str, Any]:
        """Verify a token, and return its claims. ``resource`` is our URL. Raises Declined."""
        try:
            key_id = jwt.get_unverified_header(token).get("kid")
            audiences = [oidc.audience] if oidc.audience else [resource, resource.removesuffix("/mcp")]
            keys = await self._get_keys(oidc.issuer, key_id)
            return verify_token(token, keys, oidc.issuer, audiences, leeway_sec=0)
        except jwt.ExpiredSignatureError:
            raise Declined("wrong_token", "the token has expired; get a new one from the provider") from None
        except jwt.InvalidAudienceError:
            audience = oidc.audience or resource
            raise Declined("wrong_token", f"the token is for another audience; ask for `{audience}`") from None
        except (jwt.PyJWTError, ValueError, TypeError) as error:
            raise Declined("wrong_token", f"this is no valid token of `{oidc.issuer}`: {str(error)[:100]}") from None

    def _are_keys_current(self, issuer: str) -> bool:
        return issuer == self._issuer and time.monotonic() < self._fetched_at + KEYS_SEC_MAX

    async def _get_keys(self, issuer: str, key_id: Any) -> KeySet:
        """Return the provider's keys. Fetch them again if they are too old or lack ``key_id``, unless just fetched."""
        if self._are_keys_current(issuer) and any(key.get("kid") == key_id for key in self._keys.keys):
            return self._keys
        async with self._lock:
            if time.monotonic() >= self._asked_at + FETCH_SEC_MIN:
                try:
                    self._keys = await asyncio.to_thread(self._provider.fetch_keys, issuer)
                    self._issuer, self._fetched_at = issuer, time.monotonic()
                except Unavailable as error:
                    _LOGGER.warning("%s", error)
                finally:
                    self._asked_at = time.monotonic()
        if not self._are_keys_current(issuer):
            raise Declined("unavailable", f"`{issuer}` does not answer, so nothing was done; try again later")
        return self._keys
