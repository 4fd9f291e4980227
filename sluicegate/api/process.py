"""Start the agent API's process, and connect it to Kafka, the keys and the active policy.

The HTTP server and the followers of the log run in background threads. The main thread checks on them until it is asked
to stop.
"""

from __future__ import annotations

import resource
from collections.abc import Sequence
from contextlib import ExitStack, closing
from typing import Final

from sluicegate.admin.tokens import open_api_socket
from sluicegate.api.app import make_app
from sluicegate.api.instances.peers import find_own_address
from sluicegate.api.jobs.backend import Backend
from sluicegate.api.operations import Operation
from sluicegate.processors.run import CONTROL_AGE_MS_MAX, RunningService, StepControl
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.keys.client import create_key_client
from sluicegate.streams.keys.folder import load_pool_signer
from sluicegate.streams.keys.logins import API_LOGIN
from sluicegate.streams.process.health import Health
from sluicegate.streams.process.http_protocol import UVICORN_OPTIONS
from sluicegate.streams.process.listening import serve_in_thread
from sluicegate.streams.process.probe import Probe

CHECK_SEC: Final = 1.0


def _raise_open_file_limit() -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    except (ValueError, OSError):  # macOS reports no limit, but may refuse more than its OPEN_MAX
        resource.setrlimit(resource.RLIMIT_NOFILE, (10_240, files_max))


def serve_api(service: RunningService, operations: Sequence[Operation]) -> None:
    """Serve the agent API with these operations until asked to stop."""
    settings, instance, stop = service.settings, service.instance, service.listen_for_stop()
    _raise_open_file_limit()  # each call that waits is an open connection
    codec = Codec(get_registry(settings.registry_url))
    with ExitStack() as stack:
        listener = stack.enter_context(open_api_socket(settings, instance))
        control = StepControl(settings, API_LOGIN, instance, codec).reader
        stack.callback(control.stop)
        control.start()
        control.current()
        backend = stack.enter_context(closing(Backend(settings, instance, control, codec)))
        backend.start(find_own_address(settings, listener))
        tls = {"ssl_certfile": settings.api_tls_cert, "ssl_keyfile": settings.api_tls_key}
        app = make_app(backend, operations)
        check_server = stack.enter_context(serve_in_thread(app, listener, **UVICORN_OPTIONS, **tls))
        stack.callback(backend.release_waiters)
        client = None
        if settings.sealing != NONE:
            client = create_key_client(settings, load_pool_signer(settings, AGENT_POOL))
        key_probe = stack.enter_context(closing(Probe(client.status if client else None)))

        def health() -> Health:
            return Health(
                backend.ready and key_probe.is_healthy and control.age_ms <= CONTROL_AGE_MS_MAX,
                backend.build_metrics(),
            )

        service.set_health_check(health)
        while not stop.wait(CHECK_SEC):
            backend.check()
            check_server()
        backend.drain()
