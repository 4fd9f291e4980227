"""Ports that stay the same between starts.

Hooks, browsers and scripts keep the address that they were given, and send their tokens to whoever listens there. So
a server whose port is taken refuses to start. It never moves to another port by itself.
"""

from __future__ import annotations

import random
import socket
from pathlib import Path
from typing import Final

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.files.atomic import write_atomically
from sluicegate.streams.process.loopback import LOOPBACK

PORTS: Final = range(20_000, 32_000)
"""Lower than the ports of outgoing connections, which could otherwise occupy the port of a stopped server."""
_TRIES_MAX: Final = 200


def is_port_free(port: int, host: str = LOOPBACK) -> bool:
    """Whether a server could listen on this port now."""
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
        return True


def find_free_port(*taken_port: int) -> int:
    """Pick a port from `PORTS` that is free on loopback. Raises Unavailable."""
    for port in random.SystemRandom().sample(PORTS, _TRIES_MAX):
        if port not in taken_port and is_port_free(port):
            return port
    raise Unavailable(f"no free port between {PORTS.start} and {PORTS.stop} on {LOOPBACK}")


def read_last_address(file: Path) -> str | None:
    """The address that `remember_address` wrote, whether the server runs or not; None if there is none."""
    try:
        return file.read_text("utf-8", "replace").strip() or None
    except OSError:
        return None


def read_last_port(file: Path) -> int:
    """The port of `read_last_address`; 0 if there is none."""
    text = (read_last_address(file) or "").rpartition(":")[2]
    return int(text) if text.isdecimal() and int(text) < 2**16 else 0


def remember_address(file: Path, address: str) -> None:
    """Store a server's address. An unchanged one is not written, so a full disk cannot lose it. Raises OSError."""
    if read_last_address(file) != address:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(file, f"{address}\n".encode(), mode=None)


def describe_taken_port(host: str, port: int, reason: str, setting: str) -> str:
    """Say that a server cannot have its port, and what to do. ``setting`` is the one that names the port."""
    return (
        f"cannot listen on `{host}:{port}` ({reason}); whatever was given this address, such as hooks or a browser, "
        f"sends its token to the program that has the port; stop that program (`lsof -i :{port}` names it), or set "
        f"`{setting}` to another port and update everything that names the old one"
    )
