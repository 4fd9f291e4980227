"""Open the listening socket of the web UI or the agent API, and serve it with uvicorn in a thread.

A server keeps its port from one start to the next; `ports.py` explains why.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from sluicegate.files.atomic import make_folder
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.process.ports import (
    find_free_port,
    open_listener,
    read_last_address,
    read_last_port,
    remember_address,
    take_inherited_listener,
)

if TYPE_CHECKING:
    from starlette.types import ASGIApp

    from sluicegate.streams.settings import Settings

WEB_ENDPOINT_FILE: Final = "web-endpoint"
"""The file in the run folder with the web UI's address; the next start reads it, so that open tabs keep working."""
SHUTDOWN_SEC_MAX: Final = 3
TICK_SEC: Final = 0.5
"""How often a server checks for a stop request. uvicorn's tenth of a second is much of what an idle server costs."""
WILDCARD_HOSTS: Final = ("0.0.0.0", "::")  # noqa: S104  # only to recognise them


def read_web_address(run_dir: Path) -> str | None:
    """Return the address of a run folder's web UI, running or not; None if there never was one."""
    return read_last_address(run_dir / WEB_ENDPOINT_FILE)


def resolve_web_url(settings: Settings) -> str:
    """Return the URL at which browsers reach the web UI, without a final slash; empty if it is not known."""
    return settings.web_url.rstrip("/") or read_web_address(settings.run_dir) or ""


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach an address."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def check_certificate(cert: Path, key: Path) -> None:
    """Raise BadInput unless a server can use these files for TLS."""
    try:
        ssl.create_default_context(ssl.Purpose.CLIENT_AUTH).load_cert_chain(cert, key, password="")
    except OSError as error:
        raise BadInput(f"`{cert}` and `{key}` are not a certificate and its key in PEM ({error})") from None


def listen(endpoint: Path, setting: str, port: int, host: str = "127.0.0.1", scheme: str = "http") -> socket.socket:
    """Listen on ``port``; for 0, on the port used last time, or the first time on a free one.

    It writes the address to ``endpoint``. Raises Unavailable, which names the ``setting``, if the port is taken.
    """
    listener = take_inherited_listener(setting.removesuffix("_port"))
    if listener is None:
        listener = open_listener(host, port or read_last_port(endpoint) or find_free_port(), setting)
    port = listener.getsockname()[1]
    # Headers and body are two packets, and the second would wait 40 ms for an acknowledgement.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if host in WILDCARD_HOSTS:
        name = socket.gethostname()
    elif ":" in host:
        name = f"[{host}]"
    else:
        name = host
    remember_address(endpoint, f"{scheme}://{name}:{port}")
    return listener


def open_web_socket(settings: Settings) -> socket.socket:
    """Open the web UI's listening socket.

    Raises BadInput if the TLS files are unusable, or if logins from other hosts would arrive unencrypted. Raises
    Unavailable if the port is taken.
    """
    host, cert, key = settings.web_host, settings.web_tls_cert, settings.web_tls_key
    if cert and key:
        check_certificate(cert, key)
    elif cert or key or not (is_loopback(host) or settings.web_url.startswith("https:")):
        raise BadInput(
            f"the web UI on `{host}` would get logins unencrypted; set `web_tls_cert` and `web_tls_key`, "
            "or only `web_url` to the https address of your proxy"
        )
    make_folder(settings.run_dir)
    return listen(
        settings.run_dir / WEB_ENDPOINT_FILE, "web_port", settings.web_port, host, "https" if cert else "http"
    )


@contextmanager
def serve_in_thread(app: ASGIApp, listener: socket.socket, **options: Any) -> Iterator[Callable[[], None]]:
    """Serve until the block ends; ``options`` go to uvicorn. Yields a check that raises Unavailable if it stopped."""
    import uvicorn

    config = uvicorn.Config(
        app,
        log_config=None,
        access_log=False,
        server_header=False,
        proxy_headers=False,
        lifespan="off",
        ws="none",
        timeout_graceful_shutdown=SHUTDOWN_SEC_MAX,
        **options,
    )

    class Server(uvicorn.Server):
        async def main_loop(self) -> None:
            while not await self.on_tick(0):  # noqa: ASYNC110  # uvicorn has a flag, no event
                await asyncio.sleep(TICK_SEC)

    server = Server(config)
    thread = threading.Thread(target=server.run, kwargs={"sockets": [listener]}, name="http", daemon=True)

    def check() -> None:
        if not thread.is_alive():
            raise Unavailable("the web server stopped; see its log")

    thread.start()
    try:
        yield check
    finally:
        server.should_exit = True
        thread.join(SHUTDOWN_SEC_MAX * 2)
        listener.close()


def build_peer_url(scheme: str, host: str, port: int, servers: str) -> str:
    """Return the URL at which other instances reach a server that listens on this host and port.

    For a server that listens on all interfaces, it names the one that leads to Kafka's ``servers``. Unlike the host's
    name, that address also works between containers and between the pods of Kubernetes.
    """
    if host in WILDCARD_HOSTS:
        host = find_address_towards(servers, socket.AF_INET6 if ":" in host else socket.AF_INET)
    return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"


def find_address_towards(servers: str, family: socket.AddressFamily) -> str:
    """Return this host's address on the route to one of Kafka's ``servers``; without any route, the host's name."""
    for server in servers.split(","):
        with suppress(OSError, ValueError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            url = urlsplit(f"//{server.strip().rpartition('://')[2]}")
            probe.connect((url.hostname or "", url.port or 9092))  # this only chooses a route, and sends nothing
            return str(probe.getsockname()[0])
    return socket.gethostname()
