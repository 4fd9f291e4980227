"""Processes of `engine_process.py`, and a proxy between them and the broker that can hold a request back."""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import signal
import socket
import struct
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from sluicegate.streams.engines.quix import EngineConfig
from tests.support.engines import engine_process
from tests.support.engines.engine_worlds import WAIT_SEC_MAX

TXN_OFFSET_COMMIT: Final = 28
"""Kafka's API key of the request that adds offsets to a transaction."""
END_TXN: Final = 26
"""Kafka's API key of the request that ends a transaction."""
INIT_PRODUCER_ID: Final = 22
"""Kafka's API key of the first request of a new producer."""
_HEAD: Final = struct.Struct(">ih")


class EngineProcess:
    """One instance in a process of its own."""

    def __init__(self, config: EngineConfig) -> None:
        context = multiprocessing.get_context("forkserver")
        self._messages, connection = context.Pipe(duplex=False)
        self._process = context.Process(target=engine_process.main, args=(config, connection), daemon=True)
        self._process.start()
        connection.close()

    def read_message(self) -> str | None:
        """Return the process's next message, or None if it has ended."""
        assert self._messages.poll(WAIT_SEC_MAX)
        try:
            return str(self._messages.recv())
        except EOFError:
            return None

    def ended(self) -> int | None:
        """Its exit code; waits for it."""
        self._process.join(WAIT_SEC_MAX)
        return self._process.exitcode

    def signal(self, number: signal.Signals) -> None:
        assert self._process.pid is not None
        os.kill(self._process.pid, number)

    def kill(self) -> None:
        """``kill -9``, if it still runs."""
        self._process.kill()
        self._process.join(WAIT_SEC_MAX)


class Proxy:
    """Passes Kafka requests on to a broker of this machine, except what it was told to hold.

    It writes its own port over the broker's in the broker's responses, so that clients keep using the proxy.
    """

    def __init__(self, upstream: str) -> None:
        host, _, port = upstream.rpartition(":")
        self._upstream = host, int(port)
        self._listener = socket.create_server((host, 0))
        self.address = f"{host}:{self._listener.getsockname()[1]}"
        self._broker_address = host.encode() + struct.pack(">i", int(port))
        self._proxy_address = host.encode() + struct.pack(">i", self._listener.getsockname()[1])
        self._armed: int | None = None
        self._cuts = self._holds_all = False
        self._clients: list[socket.socket] = []
        self.counts = Counter[int]()
        """The requests so far, by API key."""
        self.holding = threading.Event()
        self.passed = threading.Event()
        self._released = threading.Event()
        self._flows = threading.Event()
        self._flows.set()
        threading.Thread(target=self._accept, daemon=True).start()

    def hold_next(self, api_key: int, *, cut: bool = False) -> None:
        """Holds the next such request until `release`; ``cut`` also ends the client's connection, as networks do."""
        self._cuts = cut
        self._armed = api_key

    def hold_all(self, api_key: int) -> None:
        """Holds every such request until `release`, also those that the client repeats."""
        self._holds_all = True
        self._armed = api_key

    def cut(self) -> None:
        """Ends every connection, as a broker does that stops."""
        for client in list(self._clients):
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def release(self) -> None:
        """Sends the held request on, whether or not its client still waits, and waits for the broker's answer."""
        self._released.set()
        assert self.passed.wait(WAIT_SEC_MAX)

    def freeze(self) -> None:
        """Stop forwarding requests to the broker, but keep the connections open."""
        self._flows.clear()

    def thaw(self) -> None:
        """Resume forwarding, beginning with the waiting requests."""
        self._flows.set()

    def close(self) -> None:
        self._flows.set()
        self._released.set()
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self._clients.append(client)
                broker = socket.create_connection(self._upstream)
                for pump in (self._requests, self._answers):
                    threading.Thread(target=pump, args=(client, broker), daemon=True).start()

    def _requests(self, client: socket.socket, broker: socket.socket) -> None:
        with contextlib.suppress(OSError):
            for frame in _frames(client):
                api_key = _HEAD.unpack_from(frame)[1]
                self.counts[api_key] += 1
                if api_key == self._armed:
                    self._armed = api_key if self._holds_all else None
                    if self._cuts:
                        client.shutdown(socket.SHUT_RDWR)
                    self.holding.set()
                    self._released.wait()
                self._flows.wait()
                broker.sendall(frame)
        # A held request outlives its client: the broker's side closes only after it has answered.
        with contextlib.suppress(OSError):
            broker.shutdown(socket.SHUT_WR)

    def _answers(self, client: socket.socket, broker: socket.socket) -> None:
        with contextlib.suppress(OSError):
            for frame in _frames(broker):
                if self._released.is_set():
                    self.passed.set()
                with contextlib.suppress(OSError):
                    client.sendall(frame.replace(self._broker_address, self._proxy_address))
        self.passed.set() if self._released.is_set() else None
        with contextlib.suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)


def _frames(source: socket.socket) -> Iterator[bytes]:
    read: Callable[[int], bytes] = source.makefile("rb").read
    while len(head := read(4)) == 4:
        yield head + read(struct.unpack(">i", head)[0])
