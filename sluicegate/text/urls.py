"""Remove credentials from URLs, so that they do not appear in messages and logs.

This module uses no URL parser, because a parser would misread a password that contains `/`, `?` or `#`:

    >>> mask_url("https://ann:pa/ss@db.example.com/shop?token=abc")
    'https://db.example.com/shop?token=***'
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote

_LOGIN: Final = re.compile(r"([a-zA-Z][a-zA-Z0-9+.-]*://)?(.*)@", re.DOTALL)
_PARAMETER: Final = re.compile(r"([?&;][\w-]*(?:password|token|secret|key)=)([^&]*)", re.IGNORECASE)
HIDDEN: Final = "***"


def split_login(url: str) -> tuple[str, tuple[str, str] | None]:
    """Return the URL without its login (from the scheme to the last `@`), and the decoded (user, password) or None."""
    login = _LOGIN.match(url)
    if login is None:
        return url, None
    user, _, password = login[2].partition(":")
    return (login[1] or "") + url[login.end() :], (unquote(user), unquote(password))


def mask_url(url: str) -> str:
    """Return a URL or DSN, valid or not, without its login and without the values of secret parameters."""
    return split_login(_PARAMETER.sub(rf"\1{HIDDEN}", url))[0]


def mask_passwords(text: str, url: str) -> str:
    """Mask a URL's passwords in a library's message, including the fragments into which a parser may cut them."""
    login = _LOGIN.match(url)
    passwords = [value for _, value in _PARAMETER.findall(url)]
    if login:
        passwords.append(login[2].split(":", 1)[-1])  # a login without `:` is masked as a whole
    parts = {part for password in passwords for part in (unquote(password), *re.split(r"[/?#@:\[\]]", password))}
    for part in sorted(filter(None, parts), key=len, reverse=True):
        text = re.sub(re.escape(part), HIDDEN, text, flags=re.IGNORECASE)  # parsers write a host in lower case
    return text
