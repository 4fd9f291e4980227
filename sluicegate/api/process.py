"""The door for agents as a process: connects `sluicegate.api` to Kafka, keys and policies."""

from __future__ import annotations

import resource
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

from sluicegate.admin.tokens import door_socket
from sluicegate.api.app import make_app
from sluicegate.api.jobs.backend import Backend
from sluicegate.processors.run import CONTROL_AGE_MS_MAX, StepControl, announced, stopped_by_signals
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.keys.client import key_client
from sluicegate.streams.keys.folder import pool_signer
from sluicegate.streams.keys.logins import DOOR
from sluicegate.streams.process.health import Health
from sluicegate.streams.process.http_protocol import OPTIONS
from sluicegate.streams.process.listening import serving
from sluicegate.streams.process.probe import Probe

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def start_api(name: str, settings: Settings, instance: str, stack: ExitStack) -> None:
    """Serve the agent API until told to stop."""
    _run(settings, instance)


def _allow_more_files() -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    except (ValueError, OSError):  # macOS reports no limit, but may refuse more than its OPEN_MAX
        resource.setrlimit(resource.RLIMIT_NOFILE, (10_240, files_max))


def _run(settings: Settings, instance: str) -> None:
    stop = stopped_by_signals()
    _allow_more_files()  # each call that waits is an open connection
    codec = Codec(registry_for(settings.registry_url))
    with ExitStack() as stack:
        listening = stack.enter_context(door_socket(settings, instance))
        control = StepControl(settings, DOOR, instance, codec).reader
        stack.callback(control.stop)
        control.start()
        control.current()
        backend = stack.enter_context(closing(Backend(settings, instance, control, codec)))
        tls = {"ssl_certfile": settings.door_tls_cert, "ssl_keyfile": settings.door_tls_key}
        check = stack.enter_context(serving(make_app(backend), listening, **OPTIONS, **tls))
        stack.callback(backend.release)
        client = None if settings.sealing == NONE else key_client(settings, pool_signer(settings, AGENT_POOL))
        keys = stack.enter_context(closing(Probe(client.status if client else None)))

        def health() -> Health:
            return Health(
                backend.ready and keys.answers and control.age_ms <= CONTROL_AGE_MS_MAX,
                {"waiting_calls": backend.waiting},
            )

        stack.callback(announced(health))
        while not stop.is_set():
            backend.follow()
            check()
        backend.drain()
