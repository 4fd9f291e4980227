"""Notify as a process on the real broker, and the desk whose journal it reads."""

from __future__ import annotations

import json
import os
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from sluicegate.infra.forks import ForkedProcess
from sluicegate.infra.supervisor import build_health_url
from sluicegate.schemas.events import Alarmed, Notice, RequestEscalated, RequestOpened, Resolved
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.settings import Settings, settings_to_env
from tests.support.waiting import until
from tests.support.worlds.clients_events import journal, make_cause
from tests.support.worlds.clients_world import RawClient

WAIT_SEC_MAX: Final = 60.0
HOUR_MS: Final = 3_600_000


class NotifyProcess:
    """One notify as `sluicegate run notify` starts it; its log goes to ``log``."""

    def __init__(self, settings: Settings, log: Path) -> None:
        self.log = log
        self._announced = get_ready_path(settings.run_dir, "notify", "0")
        self._announced.unlink(missing_ok=True)
        log.touch()
        environment = {**os.environ, **settings_to_env(settings)}
        self._child = ForkedProcess("sluicegate.cli.main", ["run", "notify"], environment, log)

    def await_ready(self) -> None:
        """Wait until its ready file says so. Fail after a minute, or if the process has ended."""
        until(
            lambda: self._read_ready_file().get("ready") or not self.runs,
            lambda: self.log.read_text()[-3_000:],
            WAIT_SEC_MAX,
        )
        assert self.runs, self.log.read_text()[-3_000:]

    def _read_ready_file(self) -> dict[str, Any]:
        try:
            return dict(json.loads(self._announced.read_bytes()))
        except (OSError, ValueError):
            return {}

    def health(self) -> dict[str, Any]:
        """What its health endpoint says."""
        try:
            with urllib.request.urlopen(build_health_url(self._read_ready_file()["health_port"]), timeout=5) as answer:  # noqa: S310  # its own loopback page
                return dict(json.load(answer))
        except urllib.error.HTTPError as error:
            return dict(json.load(error))

    def kill(self) -> None:
        """As `kill -9` does."""
        self._child.kill()
        self._child.wait(WAIT_SEC_MAX)

    def terminate(self) -> int:
        """Send SIGTERM and return the exit code."""
        self._child.terminate()
        return self.wait()

    def wait(self) -> int:
        """Wait until the process ends and return the exit code."""
        exit_code = self._child.wait(WAIT_SEC_MAX)
        assert exit_code is not None, self.log.read_text()[-3_000:]
        return exit_code

    @property
    def runs(self) -> bool:
        """Whether it has not ended."""
        return self._child.exit_code is None


@contextmanager
def running_notify(settings: Settings, folder: Path, *, ready: bool = True) -> Iterator[NotifyProcess]:
    """A notify that is ready; nothing of it is left afterwards."""
    process = NotifyProcess(settings, folder / "notify.log")
    try:
        if ready:
            process.await_ready()
        yield process
    finally:
        if process.runs:
            process.kill()


class Desk:
    """Writes the desk's journal by hand, and reads what notify wrote."""

    def __init__(self, settings: Settings) -> None:
        self._desk, self._reader = RawClient(settings, "desk"), RawClient(settings, "reviewer")

    def open(self, request_id: str, **overrides: Any) -> None:
        """A request of tier low in queue `ops`, unless ``overrides`` says otherwise."""
        self._desk.write("approval.events", "desk", opened(request_id, **overrides))

    def escalate(self, request_id: str, queue: str = "leads") -> None:
        """Escalate a request to another queue."""
        about: dict[str, Any] = {
            "request_id": request_id,
            "kind": "intent",
            "job_id": f"job-{request_id}",
            "agent_id": "a",
        }
        event = RequestEscalated(
            **journal(make_cause("timer.fired.desk")),
            **about,
            queue_before="ops",
            queue=queue,
            number=1,
            expires_at_ms=time.time_ns() // 1_000_000 + HOUR_MS,
        )
        self._desk.write("approval.events", "desk", event)

    def resolve(self, request_id: str, outcome: Any = "approved", **overrides: Any) -> None:
        """The end of a request."""
        self._desk.write("approval.events", "desk", resolved(request_id, outcome, **overrides))

    def alarm(self, message: str, queue: str | None = None) -> None:
        """Write a `nobody_may_take` alarm."""
        event = Alarmed(
            **journal(make_cause("approval.verdicts")), code="nobody_may_take", message=message, queue=queue
        )
        self._desk.write("approval.events", "desk", event)

    def notices(self, enough: Any) -> list[Notice]:
        """Return all notices except `begin` notices, once `enough` accepts them. Fail after 30 s."""

        def told(events: list[Any]) -> list[Notice]:
            return [event for event in events if isinstance(event, Notice) and event.subject != "begin"]

        return told(self._reader.read_until(("approval.notices",), lambda events: enough(told(events))))


def opened(request_id: str, **overrides: Any) -> RequestOpened:
    """An event that opens a request."""
    values: dict[str, Any] = {
        "kind": "intent",
        "queue": "ops",
        "agent_id": "a",
        "topic": "job.mail.send",
        "reason": "mail needs a person",
        "expires_at_ms": time.time_ns() // 1_000_000 + HOUR_MS,
        "tier": "low",
    }
    about: dict[str, Any] = {"request_id": request_id, "job_id": f"job-{request_id}"}
    return RequestOpened(**journal(make_cause("approval.requests")), **about, **{**values, **overrides})


def resolved(request_id: str, outcome: Any = "approved", **overrides: Any) -> Resolved:
    """An event that ends a request."""
    about: dict[str, Any] = {"request_id": request_id, "job_id": f"job-{request_id}", "agent_id": "a"}
    values = {"by": "rosa", "kind": "intent", "queue": "ops", "tier": "low"}
    return Resolved(**journal(make_cause("approval.verdicts")), **about, outcome=outcome, **{**values, **overrides})
