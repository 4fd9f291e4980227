"""An HTTP service that other hosts reach with TLS, and that slow or hostile peers cannot block.

Each connection has a thread, which also does the handshake. When there are too many, a new one closes the oldest
connection of the peer that has most. Peers that have proved who they are count apart from strangers, so a stranger
never closes a connection of theirs.
"""

from __future__ import annotations

import contextlib
import http.client
import io
import socket
import ssl
import sys
import threading
from collections import Counter
from pathlib import Path
from typing import Any, Final, NamedTuple

from sluicegate.streams.process.loopback import Handler, LoopbackServer

STRANGERS_MAX: Final = 256
"""Open connections on which nobody has proved who they are yet."""
PROVEN_MAX: Final = 512
"""All other connections. Together they stay below the usual limit of 1,024 open files."""
HEADER_BYTES_MAX: Final = 16_384


class Connections:
    """At most so many open connections, shared fairly between peers. Safe to share between threads."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._lock = threading.Lock()
        self._peers: dict[socket.socket, str] = {}

    def add(self, connection: socket.socket, peer: str) -> None:
        """Count a connection, and close another one if there are too many."""
        with self._lock:
            self._peers[connection] = peer
            if len(self._peers) > self._most:
                largest = Counter(self._peers.values()).most_common(1)[0][0]
                self._cut(next(each for each, whose in self._peers.items() if whose == largest))

    def remove(self, connection: socket.socket) -> bool:
        """Count a connection no more; whether it was counted."""
        with self._lock:
            return self._peers.pop(connection, None) is not None

    def close(self) -> None:
        """Close all."""
        with self._lock:
            for connection in list(self._peers):
                self._cut(connection)

    def _cut(self, connection: socket.socket) -> None:
        del self._peers[connection]
        with contextlib.suppress(OSError):  # the peer has closed it
            # Below TLS: `SSLSocket.shutdown` would let the connection's thread go on in clear.
            socket.socket.shutdown(connection, socket.SHUT_RDWR)


class _HeaderLines(io.BufferedIOBase):
    """Reads headers up to a limit. Python's own is 6 MB for each connection."""

    def __init__(self, source: io.BufferedIOBase) -> None:
        self._source, self._left = source, HEADER_BYTES_MAX

    def readline(self, size: int | None = -1, /) -> bytes:
        line = self._source.readline(self._left + 1)
        self._left -= len(line)
        if self._left < 0:
            raise http.client.HTTPException(f"the headers have more than {HEADER_BYTES_MAX} bytes")
        return line


class ServiceHandler(Handler):
    """One connection to a `Service`. Set ``timeout``: it limits the handshake and each read."""

    server: _Listener

    def parse_request(self) -> bool:
        whole, self.rfile = self.rfile, _HeaderLines(self.rfile)
        try:
            return super().parse_request()
        finally:
            self.rfile = whole

    def proved(self, who: str) -> None:
        """Say that the peer has proved who it is."""
        if self.server.strangers.remove(self.connection):
            self.server.proven.add(self.connection, who)


class _Listener(LoopbackServer):
    request_queue_size = 1_024
    look_sec = 0.1
    tls: ssl.SSLContext | None = None

    def server_activate(self) -> None:
        self.strangers, self.proven = Connections(STRANGERS_MAX), Connections(PROVEN_MAX)
        super().server_activate()

    def get_request(self) -> tuple[socket.socket, Any]:
        connection, address = super().get_request()
        if self.tls is not None:  # the first read does the handshake
            connection = self.tls.wrap_socket(connection, server_side=True, do_handshake_on_connect=False)
        self.strangers.add(connection, address[0])
        return connection, address

    def shutdown_request(self, request: Any) -> None:
        self.strangers.remove(request)
        self.proven.remove(request)
        super().shutdown_request(request)

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exception(), OSError):  # anybody can break a connection, and so could fill the log
            super().handle_error(request, client_address)

    def stop(self) -> None:
        super().stop()
        self.strangers.close()
        self.proven.close()


class Network(NamedTuple):
    """The address on which a service listens for other hosts, and its TLS."""

    host: str
    tls: ssl.SSLContext


class Service(_Listener):
    """Answers in clear on loopback, at `endpoint`; with a `Network` also there, at ``network_port``."""

    def __init__(
        self, handler: type[ServiceHandler], name: str, endpoint_file: Path, port: int, network: Network | None
    ) -> None:
        """``port`` is that of the network, if there is one; 0 picks a free one. Raises Unavailable if it is taken."""
        taken = f"cannot use port {{port}} on `{{host}}` ({{reason}}); change `{name}_port` or `{name}_host`"
        self._outer: _Listener | None = None
        self.network_port = 0
        if network is not None:
            self._outer = _Listener(handler, port, taken, host=network.host)
            self._outer.tls, self.network_port = network.tls, self._outer.port
        super().__init__(handler, port if network is None else 0, taken, endpoint_file)

    def start(self) -> None:
        super().start()
        if self._outer is not None:
            self._outer.start()

    def stop(self) -> None:
        if self._outer is not None:
            self._outer.stop()
        super().stop()
