"""The *zygote*: the clean Python process from which all handlers of a worker are forked.

A handler's process must not inherit the worker's threads, files, logins and keys, so the worker cannot fork it
directly. Starting a new Python for every job would be slow. So the worker starts the zygote once, with
`python -m sluicegate.worker.handler.zygote DESCRIPTOR`, where the descriptor is a socket to the worker. The zygote then

1. reads the pickled handlers from standard input, tests whether namespaces work, and loads the handlers,
2. sends `Hello` to the worker,
3. forks a monitor process for each `AttemptRequest`, until the worker exits.

A monitor process serves one attempt (`monitor_process.py`) or, with namespaces, many (`namespace_sandbox.py`). The
worker's side of all this is in `zygote_process.py`.
"""

from __future__ import annotations

import gc
import inspect
import os
import pickle
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

import msgspec

from sluicegate.worker.handler import sandbox
from sluicegate.worker.handler.call import Handler, warm_up
from sluicegate.worker.handler.messages import receive_message, send_message
from sluicegate.worker.handler.monitor_process import (
    REPORT_BYTES_MAX,
    REQUEST_BYTES_MAX,
    REQUEST_FDS_MAX,
    AttemptRequest,
    Ended,
    count_threads,
    supervise_process,
)
from sluicegate.worker.handler.namespace_sandbox import probe_namespaces, supervise_sandbox

PARENT_CHECK_SEC: Final = 1.0
"""How often the zygote checks that its worker still runs. It also exits as soon as the worker's socket is closed."""


class Hello(msgspec.Struct, frozen=True, kw_only=True):
    """The zygote's first message to the worker. ``load_error`` is set if a handler could not be loaded."""

    isolation: sandbox.Isolation
    load_error: str | None = None
    threads: int = 1


class ZygoteInput(msgspec.Struct, frozen=True):
    """The input of the zygote: the import path, the pickled handlers with their names, and their environment."""

    path: list[str]
    handlers: list[tuple[str, bytes]]
    environment: dict[str, str]
    namespaces: bool = True


def _load_handlers(zygote_input: ZygoteInput) -> tuple[list[Handler], str | None]:
    sys.path[:] = zygote_input.path
    handlers: list[Handler] = []
    for name, pickled in zygote_input.handlers:
        try:
            handlers.append(pickle.loads(pickled))  # noqa: S301  # from the worker that started this process
        except BaseException as error:  # noqa: BLE001  # importing the user's module may raise anything
            return [], f"cannot load handler `{name}` in a separate process: {type(error).__name__}: {error}"
    return handlers, None


def _run_monitor(request: AttemptRequest, handlers: list[Handler], descriptors: list[int]) -> NoReturn:
    """Run attempts in this forked process, and report to the worker how the last one ended."""
    status = socket.socket(fileno=descriptors[0])
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    try:
        supervise = supervise_sandbox if request.namespaces else supervise_process
        ended = supervise(request, handlers, status, descriptors[1:])
    except Exception as error:  # noqa: BLE001  # on any error, the handler must not run without its limits
        ended = Ended(reason="sandbox", detail=f"{type(error).__name__}: {error}"[: REPORT_BYTES_MAX // 2])
    with suppress(OSError):
        send_message(status, msgspec.json.encode(ended))
    os._exit(0)


def _serve(control: socket.socket, handlers: list[Handler], parent: int) -> None:
    control.settimeout(PARENT_CHECK_SEC)
    while os.getppid() == parent:
        try:
            data, descriptors = receive_message(control, REQUEST_BYTES_MAX, REQUEST_FDS_MAX)
        except TimeoutError:
            continue
        if not data:
            return
        request = msgspec.json.decode(data, type=AttemptRequest)
        if os.fork() == 0:
            control.close()
            _run_monitor(request, handlers, descriptors)
        for descriptor in descriptors:
            os.close(descriptor)


def main() -> int:
    """Serve one worker."""
    parent = os.getppid()
    control = socket.socket(fileno=int(sys.argv[1]))
    zygote_input = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=ZygoteInput)
    null_fd = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null_fd, 0)
    os.close(null_fd)
    isolation = sandbox.Isolation(namespaces=False, why="switched off")
    if zygote_input.namespaces:
        # The probe needs some folder to hide. It writes nothing there.
        probe_folder = Path("/var/empty") if Path("/var/empty").is_dir() else Path("/tmp")  # noqa: S108
        isolation = probe_namespaces(probe_folder)
    handlers, load_error = _load_handlers(zygote_input)
    os.environ.clear()  # what an import has put there, such as the secrets of a `.env` file, is not for handlers
    os.environ.update(zygote_input.environment)
    if any(inspect.iscoroutinefunction(handler) for handler in handlers):
        __import__("asyncio")  # import once here instead of in every attempt
    if not isolation.namespaces:
        with suppress(ImportError):
            __import__("psutil")  # import once here instead of in every monitor process
    thread_count = max(count_threads([os.getpid()]), 1)
    send_message(control, msgspec.json.encode(Hello(isolation=isolation, load_error=load_error, threads=thread_count)))
    if load_error is not None:
        return 1
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the monitor processes
    with suppress(OSError):
        sandbox.set_dumpable(False)
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]  # handlers inherit it
    warm_up()
    gc.collect()
    gc.freeze()  # the garbage collector no longer touches this memory, so forks can share it
    _serve(control, handlers, parent)
    return 0


if __name__ == "__main__":
    sys.exit(main())
