"""The session's token in a URL, for requests that cannot have a header: page loads, images and the event stream."""

from __future__ import annotations

from typing import Final

PARAMETER: Final = "token="
SCOPE_KEY: Final = "sluicegate.url_token"
"""Where the middleware puts the token. It removes it from the query, so that no handler copies it into a link."""


def split_token(query: str) -> tuple[str, str]:
    """Return a query string without its token, and the token. The token is empty if the query has none."""
    parts = query.split("&")
    tokens = [part.removeprefix(PARAMETER) for part in parts if part.startswith(PARAMETER)]
    return "&".join(part for part in parts if not part.startswith(PARAMETER)), tokens[-1] if tokens else ""


def add_token(url: str, token: str) -> str:
    """Return a URL of the web UI with this token in its query, in place of any other token."""
    address, hash_sign, fragment = url.partition("#")
    path, _, query = address.partition("?")
    query = split_token(query)[0]
    return f"{path}?{query}{'&' if query else ''}{PARAMETER}{token}{hash_sign}{fragment}"
