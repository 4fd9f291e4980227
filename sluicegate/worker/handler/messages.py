"""Send messages with file descriptors between a worker, its zygote and the processes that supervise handlers.

For example, the worker sends an `AttemptRequest` to the zygote together with the pipes that the handler will use. The
handler itself never gets such a socket. Its messages are in `frames.py`.

On Linux a `SOCK_SEQPACKET` socket preserves message boundaries. macOS has no such Unix socket, so there each message is
sent over a stream with a length prefix.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from sluicegate.worker.handler.frames import LENGTH_BYTES
from sluicegate.worker.handler.sandbox import ON_LINUX

RECEIPT_SEC_MAX: Final = 60.0


def make_pair() -> tuple[socket.socket, socket.socket]:
    """Two connected sockets for `send_message` and `receive_message`."""
    return socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET if ON_LINUX else socket.SOCK_STREAM)


def send_message(connection: socket.socket, message: bytes, descriptors: Sequence[int] = ()) -> None:
    """Send one message. Raises OSError if the receiver has ended without taking it."""
    is_stream = connection.type == socket.SOCK_STREAM
    first = len(message).to_bytes(LENGTH_BYTES, "big") if is_stream else message
    if descriptors:
        socket.send_fds(connection, [first], descriptors)
    else:
        connection.sendall(first)
    if is_stream:
        connection.sendall(message)
        if descriptors:
            _await_receipt(connection)


def _await_receipt(connection: socket.socket) -> None:
    """Wait until the receiver confirms that it has the descriptors.

    On macOS a descriptor may be lost if its sender closes it before it is received (CPython's bpo-14669).
    """
    timeout_sec = connection.gettimeout()
    connection.settimeout(RECEIPT_SEC_MAX)
    try:
        with suppress(TimeoutError):  # not an error: the message may still be taken, so it must not be sent again
            if not connection.recv(1):
                raise BrokenPipeError(errno.EPIPE, "the receiver has ended")
    finally:
        connection.settimeout(timeout_sec)


def receive_message(connection: socket.socket, bytes_max: int, descriptors_max: int = 0) -> tuple[bytes, list[int]]:
    """The next message and its descriptors; an empty message if the sender has ended. Raises OSError."""
    is_stream = connection.type == socket.SOCK_STREAM
    first, descriptors, _, _ = socket.recv_fds(connection, LENGTH_BYTES if is_stream else bytes_max, descriptors_max)
    if not is_stream or not first:
        return first, descriptors
    size = int.from_bytes(first, "big")
    if len(first) < LENGTH_BYTES or size > bytes_max:
        raise OSError(errno.EMSGSIZE, f"a message must have a length of at most {bytes_max} bytes")
    message = b""
    while len(message) < size:
        try:
            part = connection.recv(size - len(message))
        except TimeoutError:  # the caller would mistake it for "no message yet" and resume mid-message
            raise OSError(errno.EPROTO, "the sender stopped in the middle of a message") from None
        if not part:
            return b"", descriptors
        message += part
    if descriptors:
        connection.sendall(b"\0")  # the receipt that `_await_receipt` waits for
    return message, descriptors
