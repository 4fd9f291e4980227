"""The worker's side of the zygote: pickle the handlers, start the zygote's process, and ask it to run attempts.

`zygote.py` explains why handlers are forked from a separate process. They do not inherit the worker's environment
either, because it may contain secrets:

    >>> build_environment({"PATH": "/usr/bin", "AWS_SECRET_ACCESS_KEY": "secret"}, extra={"REGION": "eu"})
    {'PATH': '/usr/bin', 'REGION': 'eu'}
"""

from __future__ import annotations

import contextlib
import functools
import importlib.util
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import cloudpickle
import msgspec

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.worker.handler.call import Handler
from sluicegate.worker.handler.messages import make_pair, receive_message, send_message
from sluicegate.worker.handler.monitor_process import AttemptRequest
from sluicegate.worker.handler.sandbox import Isolation
from sluicegate.worker.handler.zygote import Hello, ZygoteInput

START_TIMEOUT_SEC: Final = 60.0
"""How long importing the handlers' modules may take."""
EXIT_TIMEOUT_SEC: Final = 5.0
HELLO_BYTES_MAX: Final = 65_536
_INHERITED_VARIABLES: Final = frozenset(
    "PATH HOME USER LOGNAME SHELL LANG LANGUAGE TZ TMPDIR VIRTUAL_ENV LD_LIBRARY_PATH "
    "SSL_CERT_FILE SSL_CERT_DIR REQUESTS_CA_BUNDLE CURL_CA_BUNDLE".split()
)
_INHERITED_PREFIXES: Final = ("LC_", "PYTHON")


def build_environment(environment: Mapping[str, str], extra: Mapping[str, str]) -> dict[str, str]:
    """Build a handler's environment: the worker's paths and locale, without settings or secrets, plus ``extra``.

    The worker's proxy settings are not included, because each attempt gets its own proxy.
    """
    inherited = {
        name: value
        for name, value in environment.items()
        if name in _INHERITED_VARIABLES or name.startswith(_INHERITED_PREFIXES)
    }
    return inherited | dict(extra)


def describe_handler(handler: Handler, glob: str) -> str:
    """Return the name of a handler for messages, with its topic pattern."""
    return f"{getattr(handler, '__qualname__', type(handler).__qualname__)} ({glob})"


@contextlib.contextmanager
def _pickling_by_value(handler: Any) -> Iterator[None]:
    """Pickle by value if the handler's module cannot be imported by name, such as a file loaded by path."""
    module = sys.modules.get(getattr(handler, "__module__", None) or type(handler).__module__)
    name = "" if module is None else module.__name__
    if module is None or name == "__main__" or _is_importable(name):
        yield
        return
    cloudpickle.register_pickle_by_value(module)
    try:
        yield
    finally:
        cloudpickle.unregister_pickle_by_value(module)


def _is_importable(name: str) -> bool:
    """Return whether a new process with the same import path could import a module by this name."""
    top = name.partition(".")[0]
    try:
        # `find_spec` does not search the import path for a module that is in `sys.modules`.
        loaded = sys.modules.pop(name, None) if name == top else None
        try:
            return importlib.util.find_spec(name) is not None
        finally:
            if loaded is not None:
                sys.modules[name] = loaded
    except (ImportError, ValueError):
        return False


def pickle_handlers(handlers: Sequence[tuple[str, Handler]]) -> list[tuple[str, bytes]]:
    """Pickle the handlers for the zygote, each with its name. Raises BadInput if one cannot be pickled."""
    pickles: list[tuple[str, bytes]] = []
    for glob, handler in handlers:
        name = describe_handler(handler, glob)
        try:
            with _pickling_by_value(handler):
                pickles.append((name, cloudpickle.dumps(handler)))
        except Exception as error:  # the handler's objects may raise anything here
            text = f"cannot run handler `{name}` in a separate process: {error}"
            raise BadInput(f"{text}; create connections, locks and files inside the handler") from error
    return pickles


class Zygote:
    """Starts and controls the process that handlers are forked from. Raises BadInput if a handler cannot be pickled.

    ``environment`` has the handlers' environment variables. The constructor starts the process without waiting for it.
    `wait_until_ready` waits until the process has loaded the handlers.
    """

    def __init__(
        self, handlers: Sequence[tuple[str, Handler]], environment: Mapping[str, str], *, namespaces: bool = True
    ) -> None:
        zygote_input = ZygoteInput(list(sys.path), pickle_handlers(handlers), dict(environment), namespaces)
        self._encoded_input, self.environment = msgspec.msgpack.encode(zygote_input), dict(environment)
        self._lock = threading.Lock()
        self._hello: Hello | None = None
        self._idle_sandboxes: dict[bool, list[socket.socket]] = {False: [], True: []}
        """Connections to sandboxes that wait for an attempt. The key says whether they have a network of their own."""
        self._start()

    def _start(self) -> None:
        self._control, child_end = make_pair()
        with child_end:
            self._process = subprocess.Popen(
                # With -P, a file in the working folder cannot replace a module. `ZygoteInput` has the import path.
                [sys.executable, "-P", "-m", "sluicegate.worker.handler.zygote", str(child_end.fileno())],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=[child_end.fileno()],
                env=self.environment,
                start_new_session=True,
            )
        stdin = self._process.stdin
        assert stdin is not None
        # Write in a thread, because the zygote reads only after its imports; the worker can connect meanwhile.
        threading.Thread(target=_write_input, args=(stdin, self._encoded_input), daemon=True).start()

    def wait_until_ready(self) -> Hello:
        """Wait until the handlers are loaded. Raises BadInput if one cannot be loaded, Unavailable."""
        if self._hello is None:
            self._control.settimeout(START_TIMEOUT_SEC)
            try:
                data, _ = receive_message(self._control, HELLO_BYTES_MAX)
            except (TimeoutError, OSError) as error:
                raise Unavailable(f"the handler process did not start: {error}") from None
            finally:
                self._control.settimeout(None)
            if not data:
                code = self._process.wait(EXIT_TIMEOUT_SEC)
                command = f"{sys.executable} -m sluicegate.worker.handler.zygote"
                raise Unavailable(f"the handler process exited with code {code}; try `{command}` to see why")
            self._hello = msgspec.json.decode(data, type=Hello)
        if self._hello.load_error is not None:
            raise BadInput(self._hello.load_error)
        return self._hello

    def fork(self, request: AttemptRequest, pipes: Sequence[int]) -> socket.socket:
        """Start one attempt, in an idle sandbox if there is one. Return the connection to its monitor process.

        Restarts the zygote if it has ended. Raises Unavailable.
        """
        data = msgspec.json.encode(request)
        while (connection := self._pop_idle_sandbox(request)) is not None:
            try:
                send_message(connection, data, pipes)
                return connection
            except OSError:  # the sandbox has exited meanwhile
                connection.close()
        worker_end, status = make_pair()
        with self._lock, status:
            for may_restart in (True, False):
                try:
                    self.wait_until_ready()
                    send_message(self._control, data, [status.fileno(), *pipes])
                    return worker_end
                except OSError as error:
                    if not may_restart:
                        worker_end.close()
                        raise Unavailable(f"the handler process has ended: {error}; restart the worker") from None
                    self._stop()
                    self._hello = None
                    self._start()
        raise AssertionError

    def _pop_idle_sandbox(self, request: AttemptRequest) -> socket.socket | None:
        connections = self._idle_sandboxes[request.network]
        with contextlib.suppress(IndexError):
            return connections.pop()
        return None

    def release_sandbox(self, connection: socket.socket, *, network: bool) -> None:
        """Keep an idle sandbox for another attempt."""
        self._idle_sandboxes[network].append(connection)

    def _stop(self) -> None:
        self._control.close()
        try:
            self._process.wait(EXIT_TIMEOUT_SEC)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    def close(self) -> None:
        """End the process and every attempt that still runs."""
        for connections in self._idle_sandboxes.values():
            while connections:
                connections.pop().close()
        with self._lock:
            self._stop()


def _write_input(stdin: Any, data: bytes) -> None:
    with contextlib.suppress(OSError), stdin:
        stdin.write(data)


@functools.cache
def detect_isolation() -> Isolation:
    """Detect how handlers are isolated on this machine. It is tested once, in a temporary process."""
    zygote = Zygote([], build_environment(os.environ, {}))
    try:
        return zygote.wait_until_ready().isolation
    finally:
        zygote.close()
