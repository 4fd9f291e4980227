"""Serve the health and metrics of a process over HTTP.

All four pages come from one callback of the process, so they always agree:

    /live       503 only if the process needs a restart
    /ready      503 while the process is not doing its work
    /health     the full report as JSON, with 503 if the report is not ready
    /metrics    the report's numbers and other metrics, for Prometheus
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, Final

import msgspec
from prometheus_client import CONTENT_TYPE_LATEST, generate_latest

from sluicegate.streams.process.loopback import LOOPBACK, Handler, LoopbackServer
from sluicegate.streams.process.metrics import ScrapeCollector

REQUEST_SEC_MAX: Final = 5


class Health(msgspec.Struct, frozen=True):
    """A process's health report: whether it is ready, and its details (numbers, texts, mappings of numbers)."""

    ready: bool
    details: Mapping[str, Any] = {}
    live: bool = True
    """False if only a restart helps. It stays true while Kafka is down, because a restart would only lose state."""

    @property
    def is_running(self) -> bool:
        """What `/ready` says. A failing channel of notify shows in `/health`, but must not hold up a start."""
        return bool(self.details.get("running", self.ready))


Report = Callable[[], Health]


class HealthServer(LoopbackServer):
    """Serves health and metrics of this process in a thread, until stopped.

    ``labels`` (application, instance, tenant) name the process. ``port`` 0 takes a free port; the attribute ``port`` is
    the real one. ``report`` is called from the threads of the server and must not block. Raises Unavailable if the port
    is taken.
    """

    def __init__(self, report: Report, labels: Mapping[str, str], port: int = 0, host: str = LOOPBACK) -> None:
        port_error = (
            "cannot serve health on `{host}`, port `{port}` ({reason}); change `metrics_port` or `metrics_host`"
        )
        super().__init__(_make_handler(report, labels), port, port_error, host=host)
        self.start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Log nothing if a client disconnects before the answer."""


def _make_handler(report: Report, labels: Mapping[str, str]) -> type[Handler]:
    # Prometheus reserves the label `instance`.
    metric_labels = {name: value for name, value in labels.items() if name != "instance"}

    class HealthHandler(Handler):
        timeout = REQUEST_SEC_MAX

        def do_GET(self) -> None:  # noqa: N802  # the base class sets the name
            self.answer(*self._build_response(self.path.partition("?")[0]))

        def _build_response(self, path: str) -> tuple[HTTPStatus, bytes, dict[str, str]]:
            try:
                if path == "/metrics":
                    health = report()
                    scrape = ScrapeCollector({**health.details, "ready": health.is_running}, metric_labels)
                    return HTTPStatus.OK, generate_latest(scrape), {"Content-Type": CONTENT_TYPE_LATEST}
                if path not in ("/live", "/ready", "/health"):
                    message = b"no such page; ask for /live, /ready, /health or /metrics\n"
                    return HTTPStatus.NOT_FOUND, message, {"Content-Type": "text/plain"}
                health = report()
                is_healthy = {"/live": health.live, "/ready": health.is_running, "/health": health.ready}[path]
                status = HTTPStatus.OK if is_healthy else HTTPStatus.SERVICE_UNAVAILABLE
                body = (
                    {"ready": is_healthy, **labels, **health.details} if path == "/health" else {path[1:]: is_healthy}
                )
                text = json.dumps(body, default=str)
            except Exception as error:  # noqa: BLE001  # if the report fails, the process is not healthy
                status = HTTPStatus.SERVICE_UNAVAILABLE
                text = json.dumps({"ready": False, **labels, "error": f"{type(error).__name__}: {error}"})
            return status, text.encode() + b"\n", {"Content-Type": "application/json"}

    return HealthHandler
