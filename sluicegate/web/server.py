"""The page as a process: it always listens on the same port, until it is told to stop."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Final

from sluicegate.streams.process.http_protocol import OPTIONS
from sluicegate.streams.process.listening import last_address, serving
from sluicegate.web.app import make_app
from sluicegate.web.live import Changes
from sluicegate.web.phone.push import Pusher
from sluicegate.web.review.sending import Sender
from sluicegate.web.site.world import World

ENDPOINT: Final = "web-endpoint"
"""The file in the run folder with the page's address; the next start reads it, so that open tabs keep working."""


def address(run_dir: Path) -> str | None:
    """The address of a run folder's page, running or not; None if there never was one."""
    return last_address(run_dir / ENDPOINT)


def serve(
    world: World,
    listening: socket.socket,
    stop: threading.Event,
    on_start: Callable[[], None],
    *,
    cert: Path | None = None,
    key: Path | None = None,
) -> None:
    """Serve until told to stop, with TLS if there are its two files. Raises why the page cannot read its data."""
    changes = Changes(world)
    options = {**OPTIONS, "ssl_certfile": cert, "ssl_keyfile": key}
    with closing(Sender(world)), serving(make_app(world, changes), listening, **options) as check, closing(changes):
        on_start()
        threading.Thread(target=Pusher(world).run, args=(stop,), name="push", daemon=True).start()
        while not stop.wait(1.0):
            world.policy()  # raises the error that ended its reader: without changes the page must restart
            check()
