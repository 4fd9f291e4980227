"""Put the session's token into a URL, and take it out again.

Every request needs the token (`sessions.py`). Page loads, images and the event stream cannot send it in a header, so
they carry it in the query:

    >>> add_token("/jobs?agent=supporter", "sgs_abc")
    '/jobs?agent=supporter&token=sgs_abc'
    >>> split_token("agent=supporter&token=sgs_abc")
    ('agent=supporter', 'sgs_abc')
"""

from __future__ import annotations

from typing import Final

PARAMETER: Final = "token="
SCOPE_KEY: Final = "sluicegate.url_token"
"""The key of the token in the ASGI scope.

The middleware moves the token there from the query, so that no handler copies it into a link.
"""


def split_token(query: str) -> tuple[str, str]:
    """Return a query string without its token, and the token. The token is empty if the query has none."""
    parts = query.split("&")
    tokens = [part.removeprefix(PARAMETER) for part in parts if part.startswith(PARAMETER)]
    other_parts = [part for part in parts if not part.startswith(PARAMETER)]
    token = tokens[-1] if tokens else ""
    return "&".join(other_parts), token


def add_token(url: str, token: str) -> str:
    """Return a URL of the web UI with this token in its query, in place of any other token."""
    address, hash_sign, fragment = url.partition("#")
    path, _, query = address.partition("?")
    query = split_token(query)[0]
    return f"{path}?{query}{'&' if query else ''}{PARAMETER}{token}{hash_sign}{fragment}"
