"""Issue, revoke and print agents' tokens for the agent API, for `sluicegate agents` and `policy draft`."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from typing import TYPE_CHECKING

import typer

from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.cli.policy.acknowledgements import print_refusals
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import token_sha256

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def renew_token(
    out: Output, settings: Settings, agent: str, operator: str, expires_at_ms: int | None = None
) -> dict[str, str]:
    """Replace an agent's token with a new one; returns `url` and `token`."""
    from sluicegate.admin.tokens import TOKEN_PREFIX, resolve_api_url

    url, token = resolve_api_url(settings), TOKEN_PREFIX + secrets.token_hex(32)
    _publish_token(out, settings, agent, operator, token_sha256(token), expires_at_ms)
    return {"url": url, "token": token}


def revoke_token(out: Output, settings: Settings, agent: str, operator: str) -> None:
    """Revoke an agent's token. Raises BadInput if it has none, because the name may be mistyped."""
    from sluicegate.admin.tokens import has_token

    if not has_token(settings, agent):
        raise BadInput(f"agent `{agent}` has no token; `sluicegate agents list` shows the names")
    _publish_token(out, settings, agent, operator, None)


def print_access(out: Output, access: Mapping[str, str]) -> None:
    """Print what `renew_token` returned, ready to paste."""
    if access:
        out.note("give these two lines to the agent; the token is not shown again")
        out.say(f"SLUICEGATE_URL={access['url']}")
        out.say(f"SLUICEGATE_TOKEN={access['token']}")


def _publish_token(
    out: Output, settings: Settings, agent: str, operator: str, digest: str | None, expires_at_ms: int | None = None
) -> None:
    from sluicegate.admin.tokens import set_token

    result = set_token(settings, agent, operator, digest, out, expires_at_ms)
    if result is None:
        out.note("this applies as soon as `sluicegate up` has started Kafka")
    elif not print_refusals(out, result):
        raise typer.Exit(NEGATIVE)
