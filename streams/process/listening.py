"""What the page and the door share as servers: a port that stays the same, and uvicorn in a thread."""

from __future__ import annotations

import ipaddress
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from sluicegate.schemas.errors import BadInput, Unavailable

if TYPE_CHECKING:
    from starlette.types import ASGIApp

END_SEC_MAX: Final = 3
EVERYWHERE: Final = ("0.0.0.0", "::")  # noqa: S104  # only to recognise them


def last_address(endpoint: Path) -> str | None:
    """The address in the file that `listen` writes, whether the server runs or not; None if there is none."""
    try:
        return endpoint.read_text("utf-8").strip() or None
    except OSError:
        return None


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
    """A socket on ``port``; for 0 on the last one, else on a free one. Its address is written to ``endpoint``.

    Raises Unavailable, which names the ``setting`` of the port.
    """
    last, why = (last_address(endpoint) or "").rpartition(":")[2], ""
    for wanted in (port,) if port else (int(last) if last.isdigit() else 0, 0):
        try:
            found = socket.create_server((host, wanted), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
        except OSError as error:
            why = str(error.strerror).partition(" (")[0].lower()
            continue
        # Headers and body are two packets, and the second would wait 40 ms for an acknowledgement.
        found.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        name = socket.gethostname() if host in EVERYWHERE else f"[{host}]" if ":" in host else host
        endpoint.write_text(f"{scheme}://{name}:{found.getsockname()[1]}\n", "utf-8")
        return found
    raise Unavailable(f"cannot listen on `{host}:{port}` ({why}); set `{setting}` to another port, or to 0 for any")


@contextmanager
def serving(app: ASGIApp, listening: socket.socket, **options: Any) -> Iterator[Callable[[], None]]:
    """Serve until the block ends; ``options`` are uvicorn's. Gives a check that raises Unavailable if it stopped."""
    import uvicorn

    config = uvicorn.Config(
        app,
        log_config=None,
        access_log=False,
        server_header=False,
        proxy_headers=False,
        lifespan="off",
        ws="none",
        timeout_graceful_shutdown=END_SEC_MAX,
        **options,
    )
    server = uvicorn.Server(config)
    thread = threading.Thread(target=server.run, kwargs={"sockets": [listening]}, name="http", daemon=True)

    def check() -> None:
        if not thread.is_alive():
            raise Unavailable("the web server stopped; see its log")

    thread.start()
    try:
        yield check
    finally:
        server.should_exit = True
        thread.join(END_SEC_MAX * 2)
        listening.close()
