"""Work out for which end user a request is made. An authenticated user wins over the one that the agent claims.

An OIDC token names a user, unless a program has obtained the token for itself:

    >>> find_oidc_user({"azp": "chat-app", "sub": "ann"}, "bot")
    'ann'
    >>> find_oidc_user({"azp": "chat-app", "sub": "chat-app"}, "bot")
    ''
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from typing import Any

from sluicegate.api.jobs.agent_jobs import Declined, current_token_user
from sluicegate.api.models import CallLookup, Facts, Start, Submission
from sluicegate.files.names import ID
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.schemas.end_users import NO_USER, EndUser
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.signed_requests import INVALID_USER, peek_user, verify_claims


def find_oidc_user(claims: Mapping[str, Any], agent_id: str) -> str:
    """Return the end user in the verified claims of an OIDC token; empty if the token is a program's own."""
    subject = str(claims["sub"])
    client = claims.get("client_id") or claims.get("azp") or claims.get("cid") or agent_id
    # RFC 9068 recommends the client's id as the subject, but several providers have conventions of their own.
    is_auth0_client = subject == f"{client}@clients"
    is_entra_client = claims.get("idtyp") == "app" or ("tid" in claims and claims.get("oid") == subject)
    is_keycloak_client = (
        "client_id" in claims and claims.get("preferred_username") == f"service-account-{client}".lower()
    )
    if subject in (client, agent_id) or is_auth0_client or is_entra_client or is_keycloak_client:
        return ""
    return _to_user_id(subject)


def _to_user_id(name: str) -> str:
    return name if re.fullmatch(ID, name) else derive_id("subject", name)


def get_token_user() -> EndUser:
    """Return the end user of the current request's token."""
    return EndUser(user_id, "token") if (user_id := current_token_user.get()) else NO_USER


def choose_user(policy: CompiledPolicy, agent_id: str, params: Submission | CallLookup, at_ms: int | None) -> EndUser:
    """Return the end user of a call: that of its token, or else of its signed request, or else the claimed one.

    ``at_ms`` is as in `verify_claims`. Raises Declined if the signed request names a user but is not valid.
    """
    user = get_token_user()
    signed_request = "" if params.session is None else params.session.signed_request
    if peek_user(signed_request) is None:
        name = "" if params.background is None else params.background.user
        claimed = params.on_behalf_of or (_to_user_id(name) if name else None)
        return user if user.is_authenticated else EndUser(claimed)
    return _verify_user(policy, agent_id, signed_request, params.correlation_id, at_ms)


def keep_user(chosen: EndUser, first: EndUser | None) -> EndUser:
    """Return the user of a repeated submission that leaves its user to the framework. ``first`` is its job's user.

    A program often resumes a run without naming the user again. That must continue the job, as `start` would. Two
    different users stay different, and so does an authenticated one.
    """
    if first is None or chosen.is_authenticated or first.is_authenticated:
        return chosen
    return first if None in (chosen.id, first.id) else chosen


def find_signed_user(policy: CompiledPolicy, agent_id: str, params: Start | Facts) -> EndUser | None:
    """Return the only user whose job a start may reach; None if it has no signed request.

    For a signed request that names nobody, or that cannot be read, return `NO_USER`. Such a start comes from a visitor
    and not from the program itself, so it must not reach the jobs of signed users.

    A start names no conversation, and a run may be resumed late, so the signed request may be for any conversation and
    may have expired. Raises Declined if it is not valid otherwise.
    """
    signed_request = "" if params.session is None else params.session.signed_request
    if peek_user(signed_request) is None:
        return NO_USER if signed_request else None
    claims = json.loads(base64.urlsafe_b64decode(signed_request.split(".")[1] + "==="))
    return _verify_user(policy, agent_id, signed_request, claims.get("sub"), None)


def _verify_user(
    policy: CompiledPolicy, agent_id: str, signed_request: str, conversation_id: str | None, at_ms: int | None
) -> EndUser:
    user, signed_id = get_token_user(), peek_user(signed_request)
    claims = verify_claims(signed_request, policy.front_end_keys.values(), agent_id, conversation_id, at_ms)
    if not claims or user.id not in (None, signed_id):
        raise Declined("invalid_request", INVALID_USER)
    return user if user.is_authenticated else EndUser(signed_id, "front_end")
