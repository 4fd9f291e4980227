"""Keep the port of each server the same from one start to the next.

Hooks, browsers and scripts keep the address that they were given, and send their tokens to whoever listens there. If a
server moved to another port, any program that took the old port would receive those tokens. So a server whose port is
taken refuses to start, and never moves by itself.

Under `sluicegate up`, the supervisor holds the listening sockets and its processes inherit them. No port is therefore
free while a server restarts.
"""

from __future__ import annotations

import random
import socket
import struct
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from sluicegate.files.atomic import make_folder, write_atomically
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.process.loopback import LOOPBACK

PORTS: Final = range(20_000, 32_000)
"""The range for new ports. It is below those of outgoing connections, which could take a stopped server's port."""
NETWORK_SUFFIX: Final = "-network"
"""Added to the name of a server, it names its socket for other hosts."""
_TRIES_MAX: Final = 200
_WAITING_MAX: Final = 4_096
"""The most connections that Linux lets wait at a socket."""
_inherited: Final[dict[str, socket.socket]] = {}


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
        make_folder(file.parent)
        write_atomically(file, f"{address}\n".encode(), mode=None)


def keep_port(run_dir: Path, name: str, port: int) -> int:
    """Return the port for the service whose setting is `<name>_port`, and remember it. Raises OSError.

    If ``port`` is 0, the service gets the port that it had last time, or a free port on its first start.
    """
    file = run_dir / f"{name}-port"
    port = port or read_last_port(file) or find_free_port()
    remember_address(file, str(port))
    return port


def open_listener(host: str, port: int, setting: str) -> socket.socket:
    """Listen on a port. Raises Unavailable, which names the ``setting`` of the port, if that is not possible."""
    try:
        return socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    except OSError as error:
        reason, host_setting = str(error.strerror).partition(" (")[0].lower(), setting.replace("_port", "_host")
        advice = advise_on_taken_port(port, setting)
        raise Unavailable(
            f"cannot listen on `{host}:{port}` ({reason}); {advice}; or change `{host_setting}`"
        ) from None


def open_service_listeners(run_dir: Path, name: str, host: str, port: int) -> dict[str, socket.socket]:
    """Open the sockets of the `Service` with this name, by their names for `inherit_listeners`. Raises Unavailable.

    ``host`` and ``port`` are its settings. With a ``host`` it has a second socket on loopback, whose port is kept too.
    """
    listener = open_listener(host or LOOPBACK, keep_port(run_dir, name, port), f"{name}_port")
    if not host:
        return {name: listener}
    local_port = keep_port(run_dir, f"{name}-local", 0)
    try:
        return {name + NETWORK_SUFFIX: listener, name: open_listener(LOOPBACK, local_port, f"{name}_port")}
    except Unavailable:
        listener.close()
        raise Unavailable(
            f"cannot listen on `{LOOPBACK}:{local_port}`, the local address of the {name} service; stop the program "
            f"that has the port (`lsof -i :{local_port}` names it), or delete `{run_dir / f'{name}-local-port'}` to "
            "get another port, and update everything that names the old one"
        ) from None


def inherit_listeners(listeners: Mapping[str, socket.socket]) -> None:
    """Make the servers of this process use these sockets of its supervisor, by the names of the servers."""
    _inherited.update(listeners)


def take_inherited_listener(name: str) -> socket.socket | None:
    """Return a copy of a server's inherited socket, or None if there is none. Closing the copy keeps the port."""
    if name not in _inherited:
        return None
    drop_waiting_connections(_inherited[name])
    listener = _inherited[name].dup()
    listener.setblocking(True)
    return listener


def drop_waiting_connections(listener: socket.socket) -> None:
    """Reset the connections that wait at a socket without a server, so that their clients fail as at a closed port."""
    listener.setblocking(False)
    with suppress(OSError):  # none is left
        for _ in range(_WAITING_MAX):
            with listener.accept()[0] as connection:
                # A reset, because `fetch` in Node.js 20 hangs if a new connection is closed in the ordinary way.
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def advise_on_taken_port(port: int, setting: str) -> str:
    """Say why a server does not take another port, and what to do. ``setting`` is the one that names the port."""
    return (
        "Sluicegate does not switch ports, because hooks and browsers would still send their tokens to this one; "
        f"stop the program that has the port (`lsof -i :{port}` names it), or set `{setting}` to another port and "
        "update everything that names the old one"
    )
