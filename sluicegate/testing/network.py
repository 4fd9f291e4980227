"""Enforce a `network_allowlist` on a handler that runs inside a test's own process.

    with restrict_hosts(["api.example.com"], refused=print):
        socket.create_connection(("example.org", 443))    # raises HostNotListed before the name is resolved

An audit hook checks Python's own sockets. This catches mistakes, but it is no sandbox: subprocesses and C libraries can
bypass it. A real worker uses a network namespace and `sluicegate.worker.proxy` instead.
"""

from __future__ import annotations

import _socket
import socket
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from typing import Any, Final
from unittest.mock import patch

from sluicegate.worker.proxy.allowlist import Allowlist, parse_target


class HostNotListed(PermissionError):
    """A handler tried to reach a host that is not on its `network_allowlist`."""


class _AllowlistCheck:
    """Checks each name lookup and each connection. An address that an allowed name resolved to is allowed too."""

    def __init__(self, hosts: Sequence[str], on_refused: Callable[[str], None]) -> None:
        self._allowlist, self._on_refused = Allowlist(hosts), on_refused
        self._resolved: set[tuple[Any, ...]] = set()
        self._getaddrinfo = _socket.getaddrinfo

    def resolve(self, *args: Any, **kwargs: Any) -> Any:
        """Call `getaddrinfo`, and remember its addresses: an audit hook does not see results."""
        answers = self._getaddrinfo(*args, **kwargs)
        self._resolved.update(address[:2] for *_, address in answers)
        return answers

    def __call__(self, event: str, args: tuple[Any, ...]) -> None:
        if event == "socket.getaddrinfo":
            host, port = args[:2]
        elif event == "socket.connect" and args[0].family != socket.AF_UNIX and args[1][:2] not in self._resolved:
            host, port = args[1][:2]
        else:
            return
        target = parse_target(f"[{host}]:{port}" if ":" in str(host) else f"{host}:{port}")
        problem = self._allowlist.check_target(target)
        if problem is not None:
            self._on_refused(f"{target}: {problem}")
            raise HostNotListed(f"{target}: {problem}")


_ACTIVE: Final[list[_AllowlistCheck]] = []


@cache
def _install_audit_hook() -> None:
    """Install one audit hook that runs the active checks. Python cannot remove a hook, so this happens once."""

    def hook(event: str, args: tuple[Any, ...]) -> None:
        for check in tuple(_ACTIVE):
            check(event, args)

    sys.addaudithook(hook)


@contextmanager
def restrict_hosts(hosts: Sequence[str] | None, refused: Callable[[str], None]) -> Iterator[None]:
    """Within the block, reaching any other host raises HostNotListed and calls ``refused``; None allows every host."""
    if hosts is None:
        yield
        return
    _install_audit_hook()
    check = _AllowlistCheck(hosts, refused)
    _ACTIVE.append(check)
    try:
        # `socket.getaddrinfo` calls this function, so the patch also covers `from socket import getaddrinfo`.
        with patch.object(_socket, "getaddrinfo", check.resolve):
            yield
    finally:
        _ACTIVE.remove(check)
