"""Recognise the URLs of this machine, and keep their requests away from the proxy in the environment.

>>> is_local_url("http://127.0.0.2:8200"), is_local_url("http://127.0.0.1.example.com")
(True, False)
"""

from __future__ import annotations

import ipaddress
import os
import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

NO_PROXY_VARIABLES: Final = ("no_proxy", "NO_PROXY")


def _parse_host(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:  # the client reports what is wrong with the URL
        return ""


def is_local_url(url: str) -> bool:
    """Return whether a URL can only mean this machine. No name is looked up."""
    host = _parse_host(url)
    try:
        address = ipaddress.ip_address(host.removeprefix("::ffff:"))
    except ValueError:
        return re.fullmatch(r"(.+\.)?localhost\.?|127(\.\d+){1,2}", host) is not None
    return address.is_loopback or address.is_unspecified


def build_exemption(host: str, variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that add a host to `NO_PROXY`; none if ``variables`` name no proxy."""
    if not any(
        value and name.lower() in ("http_proxy", "https_proxy", "all_proxy") for name, value in variables.items()
    ):
        return {}
    exempt = next(filter(None, map(variables.get, NO_PROXY_VARIABLES)), "")
    if exempt != "*" and host not in exempt.split(","):  # `*` loses its meaning in a list
        exempt = f"{exempt},{host}".lstrip(",")
    return dict.fromkeys(NO_PROXY_VARIABLES, exempt)


def exempt_if_local(url: str) -> bool:
    """Add the host of a local URL to this process's `NO_PROXY`, and return whether that has changed anything.

    This is the only setting that all libraries understand. Many read it only when they create a client.
    """
    wanted = build_exemption(_parse_host(url), os.environ) if is_local_url(url) else {}
    changes = {name: value for name, value in wanted.items() if os.environ.get(name) != value}
    os.environ.update(changes)
    return bool(changes)
