"""Issue, revoke and print agents' tokens for the agent API, for `sluicegate agents` and `policy draft`."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import msgspec
import typer

from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.cli.policy.acknowledgements import print_refusals
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import TOKEN_ID_CHARS, token_sha256
from sluicegate.streams.contract import wall_clock

if TYPE_CHECKING:
    from sluicegate.admin.tokens import TokenChange
    from sluicegate.streams.settings import Settings


def issue_token(
    out: Output,
    settings: Settings,
    agent: str,
    operator: str,
    expires_at_ms: int | None = None,
    *,
    replaces: bool = False,
    user: str | None = None,
) -> dict[str, str]:
    """Give an agent a new token, in addition to its others unless it ``replaces`` them; returns `url` and `token`."""
    from sluicegate.admin.tokens import TOKEN_PREFIX, TokenChange, resolve_api_url

    url, token = resolve_api_url(settings), TOKEN_PREFIX + secrets.token_hex(32)
    change = TokenChange(token_sha256(token), expires_at_ms, keeps_others=not replaces, user=user)
    _publish(out, settings, agent, operator, change)
    return {"url": url, "token": token}


def list_tokens(settings: Settings, agent: str) -> list[dict[str, Any]]:
    """Return the id and the terms of each token of an agent that works now, oldest first. Raises Unavailable."""
    from sluicegate.clients.operator import read_control_state

    state = read_control_state(settings)
    tokens = [
        {"id": digest[:TOKEN_ID_CHARS], **msgspec.structs.asdict(terms)}
        for digest, terms in state.token_terms.items()
        if state.tokens[digest] == agent and not terms.has_expired(wall_clock.now_ms())
    ]
    return sorted(tokens, key=lambda token: token["issued_at_ms"])


def revoke_tokens(
    out: Output, settings: Settings, agent: str, operator: str, token_id: str | None = None, user: str | None = None
) -> None:
    """Revoke one token, those of one user, or all. Raises BadInput if there is none, as a name may be mistyped."""
    from sluicegate.admin.tokens import TokenChange, has_token

    if not has_token(settings, agent):
        raise BadInput(f"agent `{agent}` has no token; `sluicegate agents list` shows the names")
    if token_id is not None and token_id not in [token["id"] for token in list_tokens(settings, agent)]:
        advice = f"`sluicegate agents token {agent} --list` shows the ids"
        raise BadInput(f"agent `{agent}` has no token with this id; {advice}")
    if user is not None and user not in [token["user"] for token in list_tokens(settings, agent)]:
        advice = f"`sluicegate agents token {agent} --list` shows the users"
        raise BadInput(f"agent `{agent}` has no token for the user `{user}`; {advice}")
    change = TokenChange(None, keeps_others=token_id is not None, revokes=token_id, user=user)
    _publish(out, settings, agent, operator, change)


def print_access(out: Output, access: Mapping[str, str]) -> None:
    """Print what `issue_token` returned, ready to paste."""
    if access:
        out.note("give these two lines to the agent; the token is not shown again")
        out.say(f"SLUICEGATE_URL={access['url']}")
        out.say(f"SLUICEGATE_TOKEN={access['token']}")


def _publish(out: Output, settings: Settings, agent: str, operator: str, change: TokenChange) -> None:
    from sluicegate.admin.tokens import change_tokens

    result = change_tokens(settings, agent, operator, change, out)
    if result is None:
        out.note("this applies as soon as `sluicegate up` has started Kafka")
    elif not print_refusals(out, result):
        raise typer.Exit(NEGATIVE)
