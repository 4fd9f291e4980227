"""Run the HTTP server together with its background threads: the change feed, the outbox and push notifications."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from sluicegate.streams.process.http_protocol import UVICORN_OPTIONS
from sluicegate.streams.process.listening import serve_in_thread
from sluicegate.streams.process.threads import start_thread
from sluicegate.web.app import make_app
from sluicegate.web.live import ChangeFeed
from sluicegate.web.phone.push import Pusher
from sluicegate.web.review.delivery import OutboxSender
from sluicegate.web.site.app_state import AppState


def serve(
    app_state: AppState,
    listener: socket.socket,
    stop: threading.Event,
    on_start: Callable[[], None],
    *,
    cert: Path | None = None,
    key: Path | None = None,
) -> None:
    """Serve until asked to stop, with TLS if both files are given. Raises if the web UI cannot read its data."""
    changes = ChangeFeed(app_state)
    options = {**UVICORN_OPTIONS, "ssl_certfile": cert, "ssl_keyfile": key}
    with (
        closing(OutboxSender(app_state)),
        serve_in_thread(make_app(app_state, changes), listener, **options) as check_server,
        closing(changes),
    ):
        on_start()
        start_thread("push", Pusher(app_state).run, stop)
        while not stop.wait(1.0):
            app_state.policy()  # raises if the control reader has failed; the web UI must then restart
            check_server()
