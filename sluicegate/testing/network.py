"""Keeps what runs in this process to a `network_allowlist`, as far as Python's own sockets are concerned."""

from __future__ import annotations

import socket
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from typing import Any, Final

from sluicegate.clients.proxy.allowlist import Allowlist, parse_target


class HostNotListed(PermissionError):
    """A handler tried to reach a host that is not on its `network_allowlist`."""


class _Check:
    """Looks at each name that is looked up, and at each address that is connected to without a look-up before."""

    def __init__(self, hosts: Sequence[str], refused: Callable[[str], None]) -> None:
        self._allowlist, self._refused = Allowlist(hosts), refused
        self._looked_up = False

    def __call__(self, event: str, given: tuple[Any, ...]) -> None:
        if event == "socket.getaddrinfo":
            host, port = given[:2]
        elif event == "socket.connect" and given[0].family != socket.AF_UNIX and not self._looked_up:
            host, port = given[1][:2]
        else:
            return
        target = parse_target(f"[{host}]:{port}" if ":" in str(host) else f"{host}:{port}")
        problem = self._allowlist.refuses(target)
        if problem is not None:
            self._refused(f"{target}: {problem}")
            raise HostNotListed(f"{target}: {problem}")
        self._looked_up = True


_ACTIVE: Final[list[_Check]] = []


@cache
def _watch() -> None:
    """Python never removes an audit hook, so there is one, which asks the checks that hold now."""

    def hook(event: str, given: tuple[Any, ...]) -> None:
        for check in tuple(_ACTIVE):
            check(event, given)

    sys.addaudithook(hook)


@contextmanager
def only(hosts: Sequence[str] | None, refused: Callable[[str], None]) -> Iterator[None]:
    """Within the block, reaching any other host raises HostNotListed and calls ``refused``; None allows every host."""
    if hosts is None:
        yield
        return
    _watch()
    check = _Check(hosts, refused)
    _ACTIVE.append(check)
    try:
        yield
    finally:
        _ACTIVE.remove(check)
