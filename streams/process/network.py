"""An HTTP server that other hosts reach with TLS, and that slow or hostile peers cannot block.

The key service and the audit service are built on it. Each connection has its own thread, which also does the TLS
handshake. When there are too many connections, the server closes the oldest connection of the peer that has the most.
So a peer that opens a thousand idle connections mostly displaces its own.

Authenticated connections are counted separately, so an anonymous peer can never displace them.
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
from sluicegate.streams.process.ports import NETWORK_SUFFIX, advise_on_taken_port, take_inherited_listener

ANONYMOUS_MAX: Final = 256
"""Maximum number of open connections that are not authenticated yet."""
AUTHENTICATED_MAX: Final = 512
"""Maximum number of authenticated connections. Both limits together stay below the usual limit of 1,024 open files."""
HEADER_BYTES_MAX: Final = 16_384


class ConnectionLimiter:
    """Limits the number of open connections, and shares them fairly between peers. Thread-safe."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._lock = threading.Lock()
        self._peers: dict[socket.socket, str] = {}

    def add(self, connection: socket.socket, peer: str) -> None:
        """Count a connection, and close another one if there are too many."""
        with self._lock:
            self._peers[connection] = peer
            if len(self._peers) > self._limit:
                busiest_peer = Counter(self._peers.values()).most_common(1)[0][0]
                self._disconnect(next(candidate for candidate, owner in self._peers.items() if owner == busiest_peer))

    def remove(self, connection: socket.socket) -> bool:
        """Stop counting a connection, and return whether it was counted."""
        with self._lock:
            return self._peers.pop(connection, None) is not None

    def close(self) -> None:
        """Close all."""
        with self._lock:
            for connection in list(self._peers):
                self._disconnect(connection)

    def _disconnect(self, connection: socket.socket) -> None:
        del self._peers[connection]
        with contextlib.suppress(OSError):  # the peer has closed it
            # Below TLS: `SSLSocket.shutdown` would let the connection's thread continue unencrypted.
            socket.socket.shutdown(connection, socket.SHUT_RDWR)


class _LimitedHeaderReader(io.BufferedIOBase):
    """Reads request headers up to `HEADER_BYTES_MAX`. Python's own limit would allow 6 MB for each connection."""

    def __init__(self, source: io.BufferedIOBase) -> None:
        self._source, self._remaining = source, HEADER_BYTES_MAX

    def readline(self, size: int | None = -1, /) -> bytes:
        line = self._source.readline(self._remaining + 1)
        self._remaining -= len(line)
        if self._remaining < 0:
            raise http.client.HTTPException(f"the headers have more than {HEADER_BYTES_MAX} bytes")
        return line


class ServiceHandler(Handler):
    """One connection to a `Service`. Set ``timeout``: it limits the handshake and each read."""

    server: _Listener

    def parse_request(self) -> bool:
        original, self.rfile = self.rfile, _LimitedHeaderReader(self.rfile)
        try:
            return super().parse_request()
        finally:
            self.rfile = original

    def mark_authenticated(self, principal: str) -> None:
        """Count this connection as authenticated, for the given principal."""
        if self.server.anonymous.remove(self.connection):
            self.server.authenticated.add(self.connection, principal)


class _Listener(LoopbackServer):
    request_queue_size = 1_024
    tls: ssl.SSLContext | None = None

    def server_activate(self) -> None:
        self.anonymous, self.authenticated = ConnectionLimiter(ANONYMOUS_MAX), ConnectionLimiter(AUTHENTICATED_MAX)
        super().server_activate()

    def get_request(self) -> tuple[socket.socket, Any]:
        connection, address = super().get_request()
        if self.tls is not None:  # the first read does the handshake
            connection = self.tls.wrap_socket(connection, server_side=True, do_handshake_on_connect=False)
        self.anonymous.add(connection, address[0])
        return connection, address

    def shutdown_request(self, request: Any) -> None:
        self.anonymous.remove(request)
        self.authenticated.remove(request)
        super().shutdown_request(request)

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exception(), OSError):  # anybody can break a connection, and so could fill the log
            super().handle_error(request, client_address)

    def stop(self) -> None:
        super().stop()
        self.anonymous.close()
        self.authenticated.close()


class Network(NamedTuple):
    """The address on which a service listens for other hosts, and its TLS."""

    host: str
    tls: ssl.SSLContext


class Service(_Listener):
    """Serves plain HTTP on loopback at `endpoint`, and with a `Network` also TLS at ``network_port``."""

    def __init__(
        self, handler: type[ServiceHandler], name: str, endpoint_file: Path, port: int, network: Network | None
    ) -> None:
        """``port`` is that of the network, if there is one; 0 picks a free one. Raises Unavailable if it is taken."""
        advice = advise_on_taken_port(port, f"{name}_port")
        port_error = f"cannot use port {{port}} on `{{host}}` ({{reason}}); {advice}; or change `{name}_host`"
        self._network_listener: _Listener | None = None
        self.network_port = 0
        if network is not None:
            inherited = take_inherited_listener(name + NETWORK_SUFFIX)
            self._network_listener = _Listener(handler, port, port_error, host=network.host, listener=inherited)
            self._network_listener.tls, self.network_port = network.tls, self._network_listener.port
        inherited = take_inherited_listener(name)
        super().__init__(handler, port if network is None else 0, port_error, endpoint_file, listener=inherited)

    def start(self) -> None:
        super().start()
        if self._network_listener is not None:
            self._network_listener.start()

    def stop(self) -> None:
        if self._network_listener is not None:
            self._network_listener.stop()
        super().stop()
