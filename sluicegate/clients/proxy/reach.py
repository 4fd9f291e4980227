"""Resolves the target of a proxied request, checks every address, and connects to exactly one of them."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Final

from sluicegate.clients.proxy.allowlist import Address, Allowlist
from sluicegate.clients.proxy.requests import Denied, Request

Resolve = Callable[[str, int], Sequence[str]]
"""Returns the addresses of a name, as text. Raises OSError. Called in its own thread."""

ADDRESSES_MAX: Final = 32
"""A name with more addresses is refused."""


def system_addresses(name: str, port: int) -> list[str]:
    """The addresses of a name by this machine's resolver. Raises OSError."""
    return [str(found[4][0]) for found in socket.getaddrinfo(name, port, type=socket.SOCK_STREAM)]


async def judged_addresses(request: Request, allowlist: Allowlist, resolve: Resolve, sec_max: float) -> list[Address]:
    """The checked addresses for a request. A name is resolved at most once, within ``sec_max``. Raises Denied."""
    target = request.target
    problem = allowlist.refuses(target)
    if problem is not None:
        raise Denied(f"{request}: {problem}")
    if target.address is not None:
        return [target.address]
    try:
        async with asyncio.timeout(sec_max):
            texts = list(dict.fromkeys(await _in_a_thread(resolve, target.name or "", target.port)))
    except (OSError, UnicodeError, TimeoutError) as error:
        raise Denied(f"{request}: cannot resolve the name: {error}", 502, reported=False) from None
    addresses = _read(request, texts)
    for address in addresses:
        problem = allowlist.refuses_address(address, target.port, named=True)
        if problem is not None:
            raise Denied(f"{request}: {problem}")
    return addresses


def _read(request: Request, texts: list[str]) -> list[Address]:
    if not texts or len(texts) > ADDRESSES_MAX:
        raise Denied(f"{request}: the name has {len(texts)} addresses, not 1 to {ADDRESSES_MAX}")
    if any("%" in text for text in texts):
        raise Denied(f"{request}: the name has a link-local address")
    try:
        return [ipaddress.ip_address(text) for text in texts]
    except ValueError:
        raise Denied(f"{request}: the name has an invalid address") from None


async def connected(
    request: Request, addresses: list[Address], sec_max: float
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """A connection to the first address that answers within ``sec_max``. Raises Denied."""
    failure: Exception = OSError("no address")
    for address in addresses:
        try:
            async with asyncio.timeout(sec_max):
                outside = await _socket_to(address, request.target.port)
        except (OSError, TimeoutError) as error:
            failure = error
            continue
        if ipaddress.ip_address(outside.getpeername()[0]) != address:
            outside.close()
            raise Denied(f"{request}: the connection did not go to {address}")
        return await asyncio.open_connection(sock=outside)
    raise Denied(f"{request}: cannot connect: {failure}", 502, reported=False)


async def _socket_to(address: Address, port: int) -> socket.socket:
    """A socket connected to this address, without another name lookup."""
    outside = socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6, socket.SOCK_STREAM)
    try:
        outside.setblocking(False)
        await asyncio.get_running_loop().sock_connect(outside, (str(address), port))
    except BaseException:
        outside.close()
        raise
    return outside


async def _in_a_thread(resolve: Resolve, name: str, port: int) -> Sequence[str]:
    """Resolve a name in a daemon thread, so that the caller can stop waiting."""
    found: Future[Sequence[str]] = Future()

    def look_up() -> None:
        found.set_running_or_notify_cancel()  # from here on it cannot be cancelled
        try:
            found.set_result(resolve(name, port))
        except BaseException as error:  # noqa: BLE001  # raised where the result is awaited
            found.set_exception(error)

    threading.Thread(target=look_up, name="forward proxy, look-up", daemon=True).start()
    return await asyncio.wrap_future(found)
