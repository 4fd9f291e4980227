"""A forward proxy, loopback servers behind it, and a raw client that acts as an attacker."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Any

from sluicegate.worker.proxy.proxy import ForwardProxy

SOCKET_SEC_MAX = 10
ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"


class Server:
    """Accepts loopback connections, records all bytes, and answers once a request head is complete."""

    def __init__(self, answer: bytes = ANSWER, host: str = "127.0.0.1", *, echo: bool = False) -> None:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self._socket = socket.socket(family, socket.SOCK_STREAM)
        self._socket.bind((host, 0))
        self._socket.listen()
        self.host, self.port = host, self._socket.getsockname()[1]
        self.received: list[bytearray] = []
        self._answer, self._echo = answer, echo
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        while True:
            try:
                found, _ = self._socket.accept()
            except OSError:
                return
            found.settimeout(SOCKET_SEC_MAX)
            reply = bytearray()
            self.received.append(reply)
            threading.Thread(target=self._converse, args=(found, reply), daemon=True).start()

    def _converse(self, found: socket.socket, heard: bytearray) -> None:
        with closing(found):
            try:
                while data := found.recv(65_536):
                    heard += data
                    if self._echo:
                        found.sendall(data)
                    elif b"\r\n\r\n" in heard:
                        found.sendall(self._answer)
                        return
            except OSError:
                return

    def close(self) -> None:
        self._socket.close()


class ProxyWorld:
    """A proxy that records its reports and DNS lookups, with helpers to send it raw bytes."""

    def __init__(self, allow: Sequence[str], names: dict[str, Any], *, private: bool = True, **overrides: Any) -> None:
        """``private``: it serves a socket that only the attempt can reach, as with a network namespace."""
        self.refusals: list[str] = []
        self.looked_up: list[str] = []
        self._names = names
        self.proxy = ForwardProxy(allow, self.refusals.append, resolve=self._addresses, **overrides)
        listener = socket.create_server(("127.0.0.1", 0)) if private else None
        self._port = None if listener is None else listener.getsockname()[1]
        self.proxy.start(listener)

    def _addresses(self, name: str, port: int) -> Sequence[str]:
        self.looked_up.append(name)
        found = self._names.get(name)
        if found is None:
            raise OSError("no such name")
        addresses: Sequence[str] = found() if callable(found) else found
        return addresses

    def connection(self) -> socket.socket:
        connection = socket.create_connection(("127.0.0.1", self._port or self.proxy.port or 0))
        connection.settimeout(SOCKET_SEC_MAX)
        return connection

    def send(self, raw: bytes) -> bytes:
        """Send `raw` unchanged, and return all that arrives until the proxy closes the connection."""
        with closing(self.connection()) as found:
            found.sendall(raw)
            return read_all(found)

    def connect(self, asked: str, host: str | None = None) -> bytes:
        """The answer's head to a CONNECT."""
        with closing(self.connection()) as found:
            found.sendall(f"CONNECT {asked} HTTP/1.1\r\nHost: {host or asked}\r\n\r\n".encode())
            return read_head(found)


def read_all(found: socket.socket) -> bytes:
    output = b""
    with suppress(ConnectionError):
        while data := found.recv(65_536):
            output += data
    return output


def read_head(found: socket.socket) -> bytes:
    head = b""
    while b"\r\n\r\n" not in head and (data := found.recv(65_536)):
        head += data
    return head


def status(output: bytes) -> int:
    """The status of an answer; 0 for none."""
    return int(output.split(b" ", 2)[1]) if output.startswith(b"HTTP/1.") else 0


@contextmanager
def served(**overrides: Any) -> Iterator[Server]:
    server = Server(**overrides)
    try:
        yield server
    finally:
        server.close()


@contextmanager
def world(allow: Sequence[str], names: dict[str, Any] | None = None, **overrides: Any) -> Iterator[ProxyWorld]:
    world = ProxyWorld(allow, names or {}, **overrides)
    try:
        yield world
    finally:
        world.proxy.stop()
