"""URLs in messages. No URL parser is used: it takes a password with `/`, `?` or `#` for a port, a path or a query."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote

_LOGIN: Final = re.compile(r"([a-zA-Z][a-zA-Z0-9+.-]*://)?(.*)@", re.DOTALL)
_PARAMETER: Final = re.compile(r"([?&;][\w-]*(?:password|token|secret|key)=)([^&]*)", re.IGNORECASE)
HIDDEN: Final = "***"


def split_login(url: str) -> tuple[str, tuple[str, str] | None]:
    """The URL without everything from its scheme to its last `@`, and the decoded user and password, if it has any."""
    login = _LOGIN.match(url)
    if login is None:
        return url, None
    user, _, password = login[2].partition(":")
    return (login[1] or "") + url[login.end() :], (unquote(user), unquote(password))


def mask_url(url: str) -> str:
    """A URL or DSN, valid or not, without its login and without the values of secret parameters."""
    return split_login(_PARAMETER.sub(rf"\1{HIDDEN}", url))[0]


def mask_passwords(text: str, url: str) -> str:
    """A library's message without the passwords of a URL, and without the parts into which a parser may cut them."""
    login = _LOGIN.match(url)
    passwords = [value for _, value in _PARAMETER.findall(url)] + ([login[2].split(":", 1)[-1]] if login else [])
    parts = {part for password in passwords for part in (unquote(password), *re.split(r"[/?#@:\[\]]", password))}
    for part in sorted(filter(None, parts), key=len, reverse=True):
        text = re.sub(re.escape(part), HIDDEN, text, flags=re.IGNORECASE)  # parsers write a host in lower case
    return text
