"""Run the embedded ClickHouse only while it is needed, because it uses more memory than any other process.

The audit service always listens and checks tokens. ClickHouse and the projector run in a child process:

    a request arrives                    start the child, let it catch up with the log, and forward the request
    no request for `UNUSED_SEC_MAX`      stop the child
    every `COPY_EVERY_SEC`               start the child just to copy the log

The regular copy keeps the backlog small, and copies records before Kafka deletes them. `serve_on_demand` is the
parent's loop, and `main` is the child.
"""

from __future__ import annotations

import gc
import http.client
import json
import logging
import os
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from sluicegate.processors.clickhouse.service import (
    ENDPOINT_FILE,
    TOKEN_FILE,
    WAIT_SEC_MAX,
    AuditService,
    QueryRequest,
    Reply,
    TreeBackend,
    build_failure_reply,
)
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.keys.tls import create_connection
from sluicegate.streams.process.logs import set_up_logs
from sluicegate.streams.process.threads import start_thread
from sluicegate.streams.process.watchdog import STOP_SEC_MAX, Watchdog
from sluicegate.streams.settings import Settings, settings_to_env

if TYPE_CHECKING:
    from sluicegate.processors.clickhouse.projector import Projector

log = logging.getLogger("sluicegate.projector")

UNUSED_SEC_MAX: Final = 300.0
COPY_EVERY_SEC: Final = 3_600.0
FIRST_COPY_SEC: Final = 300.0
"""How long after a start the first regular copy waits, because the machine is busy while everything starts."""
CHECK_SEC: Final = 5.0
START_SEC_MAX: Final = 120.0
CATCH_UP_SEC_MAX: Final = 15.0
"""How long the first request waits for the copy to catch up. After that, the answer says how far the copy is behind."""
OBJECTS_BETWEEN_COLLECTIONS: Final = 50_000
"""With Python's default of 700, the garbage collector scans the rows of a batch again and again."""
_FOLDER: Final = "run/clickhouse"
"""Where the process of ClickHouse writes its address and token, in the run folder."""
_OWN_HEADERS: Final = frozenset(("authorization", "content-length", "transfer-encoding", "x-clickhouse-key"))
_ADDED_HEADERS: Final = frozenset(("content-length", "date", "server"))


class OnDemandStore:
    """Answers audit requests through a process that it starts and stops. Thread-safe."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._open_requests = 0
        self._needed_until = 0.0
        self._is_closed = False

    @property
    def is_running(self) -> bool:
        """Whether ClickHouse runs, or is starting."""
        process = self._process
        return process is not None and process.poll() is None

    def answer(self, request: QueryRequest) -> Reply:
        """Answer an authorised request; start ClickHouse first if it does not run."""
        try:
            body = request.body().encode() if request.method == "POST" else None
            with self._use(UNUSED_SEC_MAX):
                return self._forward(request.method, request.target, request.headers.items(), body)
        except SluicegateError as error:
            return build_failure_reply(request, error)

    def copy_log(self) -> None:
        """Copy what is new in the log. A failure is logged."""
        try:
            with self._use(0.0):
                # After a long pause, `CATCH_UP_SEC_MAX` is not enough. Wait longer, or the child is stopped too early.
                reply = self._forward("GET", f"/coverage?wait_sec={WAIT_SEC_MAX:g}", [], None)
            if reply.status != HTTPStatus.OK:
                raise Unavailable(json.loads(reply.content)["error"])
        except SluicegateError as error:
            log.error("the log was not copied to ClickHouse: %s", error)  # noqa: TRY400  # its text says what to do

    def stop_if_unused(self) -> None:
        """Stop ClickHouse if nobody has needed it lately."""
        if self._lock.acquire(blocking=False):  # the lock is held while ClickHouse starts
            try:
                if not self._open_requests and time.monotonic() >= self._needed_until:
                    self._stop()
            finally:
                self._lock.release()

    def close(self) -> None:
        """Stop ClickHouse for good, also while it starts."""
        self._is_closed = True
        if (process := self._process) is not None:
            process.terminate()
        with self._lock:
            self._stop()

    @contextmanager
    def _use(self, keep_sec: float) -> Iterator[None]:
        """Keep the child process running during the block, and for at least ``keep_sec`` afterwards."""
        with self._lock:
            if not self.is_running:
                self._start()
            self._open_requests += 1
        try:
            yield
        finally:
            with self._lock:
                self._open_requests -= 1
                self._needed_until = max(self._needed_until, time.monotonic() + keep_sec)

    def _start(self) -> None:
        self._stop()
        if self._is_closed:
            raise Unavailable("the audit service is stopping; start `sluicegate up` again")
        log.info("starting ClickHouse")
        command = [sys.executable, "-P", "-m", __name__]
        environment = os.environ | settings_to_env(self._settings)
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
        self._process = process
        assert process.stdout is not None
        has_answered = select.select([process.stdout], [], [], START_SEC_MAX)[0]
        line = process.stdout.readline() if has_answered else b""
        advice = "after an upgrade it first fills the table of jobs, so try again; else see the log of the projector"
        failure = json.loads(line) if line else advice  # `main` prints null if it has started
        if failure is not None:
            self._stop()
            raise Unavailable(f"ClickHouse did not start: {failure}")

    def _stop(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with process:
                process.terminate()
                with suppress(subprocess.TimeoutExpired):
                    process.wait(STOP_SEC_MAX)
                process.kill()

    def _forward(self, method: str, target: str, headers: list[tuple[str, str]], body: bytes | None) -> Reply:
        folder = self._settings.run_dir / _FOLDER
        try:
            endpoint, token = ((folder / name).read_text("utf-8").strip() for name in (ENDPOINT_FILE, TOKEN_FILE))
            with closing(create_connection(endpoint, None, 2 * WAIT_SEC_MAX)) as connection:
                passed_on = {name: value for name, value in headers if name.lower() not in _OWN_HEADERS}
                connection.request(method, target, body, {**passed_on, "Authorization": f"Bearer {token}"})
                response = connection.getresponse()
                own = {name: value for name, value in response.getheaders() if name.lower() not in _ADDED_HEADERS}
                return Reply(response.status, response.read(), own)
        except (ValueError, http.client.InvalidURL):
            raise BadInput("the address or a header has a character that HTTP does not allow; encode it") from None
        except FileNotFoundError:  # the process deletes its address when it stops
            raise Unavailable("ClickHouse is stopping; try again, or see the log of the projector") from None
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable(f"ClickHouse stopped ({error}); try again, or see the log of the projector") from None


def serve_on_demand(
    settings: Settings,
    stop: threading.Event,
    announce: Callable[[Callable[[], dict[str, Any]]], object],
    tree: TreeBackend | None = None,
    has_kafka: Callable[[], bool] = lambda: True,
) -> None:
    """Answer audit requests until ``stop`` is set.

    ``announce`` receives the function that reports the service's health, and ``tree`` answers requests for proofs.
    Readiness comes from ``has_kafka``, because nothing here talks to Kafka while ClickHouse is stopped.

    Raises the same errors as `AuditService`. If ClickHouse fails, only the request that needed it gets the error.
    """
    with closing(OnDemandStore(settings)) as store, AuditService(store, settings, tree) as service:
        service.start()
        announce(lambda: {"ready": has_kafka(), "clickhouse": "running" if store.is_running else "stopped"})
        copy_at = time.monotonic() + FIRST_COPY_SEC
        while not stop.wait(CHECK_SEC):
            if time.monotonic() >= copy_at:
                copy_at = time.monotonic() + COPY_EVERY_SEC
                start_thread("copy", store.copy_log)
            else:
                store.stop_if_unused()


def main() -> None:
    """Run ClickHouse and the projector until SIGTERM, or until the standard input closes.

    It prints one line of JSON: null when it answers requests, or else why it cannot.
    """
    from sluicegate.processors.clickhouse.process import serve

    gc.freeze()  # imported objects are never freed
    gc.set_threshold(OBJECTS_BETWEEN_COLLECTIONS)
    set_up_logs("clickhouse", "0")
    Watchdog().start()
    stop = threading.Event()
    answers = os.fdopen(os.dup(1), "w", buffering=1)  # a private copy of the pipe to the parent
    settings = Settings()
    os.dup2(2, 1)  # what libraries print belongs in the log

    def stop_with_parent() -> None:
        os.read(0, 1)
        os.kill(os.getpid(), signal.SIGTERM)

    def answer_when_current(projector: Projector) -> None:
        with suppress(Unavailable):  # without Kafka it still answers from what it has
            projector.drain(CATCH_UP_SEC_MAX)
        if not projector.has_ended:
            answers.write("null\n")

    def on_start(projector: Projector) -> None:
        signal.signal(signal.SIGTERM, lambda *_: stop.set())
        start_thread("catch-up", answer_when_current, projector)

    start_thread("end-with-parent", stop_with_parent)
    internal = settings.model_copy(update={"run_dir": settings.run_dir / _FOLDER, "audit_host": "", "audit_port": 0})
    try:
        serve(settings, stop, on_start, internal)
    except SluicegateError as error:
        log.error("%s", error)  # noqa: TRY400  # its text says what to do
        answers.write(f"{json.dumps(str(error))}\n")
        sys.exit(1)


if __name__ == "__main__":
    main()
