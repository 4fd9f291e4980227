"""Resolve the target of a proxied request, check every address, and connect to one of the checked addresses.

The name is resolved only once. With a second lookup, a hostile DNS server could give a public address for the check and
a private address for the connection (DNS rebinding). If a name resolves to both a public address and an unlisted
`10.0.0.5`, the whole request is refused.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Final

from sluicegate.worker.proxy.allowlist import Address, Allowlist
from sluicegate.worker.proxy.requests import Denied, ProxyRequest

Resolve = Callable[[str, int], Sequence[str]]
"""Returns the addresses of a name, as text. Raises OSError. Called in its own thread."""

ADDRESSES_MAX: Final = 32
"""A name with more addresses is refused."""


def resolve_with_system(name: str, port: int) -> list[str]:
    """Resolve a name with this machine's resolver. Raises OSError."""
    return [str(info[4][0]) for info in socket.getaddrinfo(name, port, type=socket.SOCK_STREAM)]


async def resolve_and_check(
    request: ProxyRequest, allowlist: Allowlist, resolve: Resolve, sec_max: float
) -> list[Address]:
    """Return the addresses of a request's target, or raise Denied unless all of them are allowed.

    The name is resolved at most once, and the lookup may take ``sec_max`` seconds.
    """
    target = request.target
    problem = allowlist.check_target(target)
    if problem is not None:
        raise Denied(f"{request}: {problem}")
    if target.address is not None:
        return [target.address]
    try:
        async with asyncio.timeout(sec_max):
            texts = list(dict.fromkeys(await _resolve_in_thread(resolve, target.name or "", target.port)))
    except (OSError, UnicodeError, TimeoutError) as error:
        raise Denied(f"{request}: cannot resolve the name: {error}", 502, reported=False) from None
    addresses = _parse_addresses(request, texts)
    for address in addresses:
        problem = allowlist.check_address(address, target.port, named=True)
        if problem is not None:
            raise Denied(f"{request}: {problem}")
    return addresses


def _parse_addresses(request: ProxyRequest, texts: list[str]) -> list[Address]:
    if not texts or len(texts) > ADDRESSES_MAX:
        raise Denied(f"{request}: the name has {len(texts)} addresses, not 1 to {ADDRESSES_MAX}")
    if any("%" in text for text in texts):
        raise Denied(f"{request}: the name has a link-local address")
    try:
        return [ipaddress.ip_address(text) for text in texts]
    except ValueError:
        raise Denied(f"{request}: the name has an invalid address") from None


async def connect_upstream(
    request: ProxyRequest, addresses: list[Address], sec_max: float
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to the first address that responds within ``sec_max``. Raises Denied."""
    failure: Exception = OSError("no address")
    for address in addresses:
        try:
            async with asyncio.timeout(sec_max):
                upstream = await _connect_socket(address, request.target.port)
        except (OSError, TimeoutError) as error:
            failure = error
            continue
        if ipaddress.ip_address(upstream.getpeername()[0]) != address:
            upstream.close()
            raise Denied(f"{request}: the connection did not go to {address}")
        return await asyncio.open_connection(sock=upstream)
    raise Denied(f"{request}: cannot connect: {failure}", 502, reported=False)


async def _connect_socket(address: Address, port: int) -> socket.socket:
    """Connect a socket to this address, without another name lookup."""
    upstream = socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6, socket.SOCK_STREAM)
    try:
        upstream.setblocking(False)
        await asyncio.get_running_loop().sock_connect(upstream, (str(address), port))
    except BaseException:
        upstream.close()
        raise
    return upstream


async def _resolve_in_thread(resolve: Resolve, name: str, port: int) -> Sequence[str]:
    """Resolve a name in a daemon thread, so that the caller can stop waiting."""
    future: Future[Sequence[str]] = Future()

    def look_up() -> None:
        future.set_running_or_notify_cancel()  # from here on it cannot be cancelled
        try:
            future.set_result(resolve(name, port))
        except BaseException as error:  # noqa: BLE001  # raised where the result is awaited
            future.set_exception(error)

    threading.Thread(target=look_up, name="forward proxy, look-up", daemon=True).start()
    return await asyncio.wrap_future(future)
