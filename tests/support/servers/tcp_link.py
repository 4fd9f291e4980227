"""A network path to a server that a test can cut."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress

from sluicegate.streams.process.loopback import LOOPBACK


class TcpLink:
    """Forwards connections from `port` to a port on loopback. While `is_cut`, it closes them when data arrives."""

    def __init__(self, server_port: int) -> None:
        self._server_port, self._listener = server_port, socket.create_server((LOOPBACK, 0))
        self.port, self.is_cut = self._listener.getsockname()[1], False
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with suppress(OSError):  # the link was closed
            while True:
                threading.Thread(target=self._connect, args=(self._listener.accept()[0],), daemon=True).start()

    def _connect(self, client: socket.socket) -> None:
        with client, suppress(OSError), socket.create_connection((LOOPBACK, self._server_port)) as server:
            threading.Thread(target=self._forward, args=(server, client), daemon=True).start()
            self._forward(client, server)

    def _forward(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while (data := source.recv(65_536)) and not self.is_cut:
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Stop listening."""
        with self._listener, suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
