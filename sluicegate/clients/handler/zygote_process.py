"""The worker's side of the zygote: pickles the handlers, starts the process, and requests attempts."""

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

from sluicegate.clients.handler.call import Handler
from sluicegate.clients.handler.keeper import Request
from sluicegate.clients.handler.messages import make_pair, receive_message, send_message
from sluicegate.clients.handler.sandbox import Isolation
from sluicegate.clients.handler.zygote import Brought, Hello
from sluicegate.schemas.errors import BadInput, Unavailable

STARTING_SEC_MAX: Final = 60.0
"""How long importing the handlers' modules may take."""
ENDING_SEC_MAX: Final = 5.0
HELLO_BYTES_MAX: Final = 65_536
_KEPT: Final = frozenset(
    "PATH HOME USER LOGNAME SHELL LANG LANGUAGE TZ TMPDIR VIRTUAL_ENV LD_LIBRARY_PATH "
    "SSL_CERT_FILE SSL_CERT_DIR REQUESTS_CA_BUNDLE CURL_CA_BUNDLE".split()
)
_KEPT_PREFIXES: Final = ("LC_", "PYTHON")


def scrubbed(environment: Mapping[str, str], given: Mapping[str, str]) -> dict[str, str]:
    """The environment of a handler: paths and locale of the worker's, without settings or secrets, and ``given``.

    The worker's proxy settings are not included, because each attempt gets its own proxy.
    """
    kept = {name: value for name, value in environment.items() if name in _KEPT or name.startswith(_KEPT_PREFIXES)}
    return kept | dict(given)


def name_of(handler: Handler, glob: str) -> str:
    """The name of a handler in messages, with its topic pattern."""
    return f"{getattr(handler, '__qualname__', type(handler).__qualname__)} ({glob})"


@contextlib.contextmanager
def _by_value(handler: Any) -> Iterator[None]:
    """Pickle by value if the handler's module cannot be imported by name, such as a file loaded by path."""
    module = sys.modules.get(getattr(handler, "__module__", None) or type(handler).__module__)
    name = "" if module is None else module.__name__
    if module is None or name == "__main__" or _importable(name):
        yield
        return
    cloudpickle.register_pickle_by_value(module)
    try:
        yield
    finally:
        cloudpickle.unregister_pickle_by_value(module)


def _importable(name: str) -> bool:
    top = name.partition(".")[0]
    try:
        loaded = sys.modules.pop(name, None) if name == top else None
        try:
            return importlib.util.find_spec(name) is not None
        finally:
            if loaded is not None:
                sys.modules[name] = loaded
    except (ImportError, ValueError):
        return False


def pickled(handlers: Sequence[tuple[str, Handler]]) -> list[tuple[str, bytes]]:
    """The handlers as the zygote gets them. Raises BadInput if one cannot be pickled."""
    found: list[tuple[str, bytes]] = []
    for glob, handler in handlers:
        name = name_of(handler, glob)
        try:
            with _by_value(handler):
                found.append((name, cloudpickle.dumps(handler)))
        except Exception as error:  # the handler's objects may raise anything here
            text = f"cannot run handler `{name}` in a separate process: {error}"
            raise BadInput(f"{text}; create connections, locks and files inside the handler") from error
    return found


class Zygote:
    """The process that handlers are forked from. Raises BadInput if a handler cannot be pickled.

    ``environment`` is that of the handlers. The process starts at once; `ready` waits until the handlers are loaded.
    """

    def __init__(
        self, handlers: Sequence[tuple[str, Handler]], environment: Mapping[str, str], *, namespaces: bool = True
    ) -> None:
        brought = Brought(list(sys.path), pickled(handlers), dict(environment), namespaces)
        self._brought, self.environment = msgspec.msgpack.encode(brought), dict(environment)
        self._lock = threading.Lock()
        self._hello: Hello | None = None
        self._cells: dict[bool, list[socket.socket]] = {False: [], True: []}
        """Connections to cells that wait for an attempt, without and with a network of their own."""
        self._start()

    def _start(self) -> None:
        self._control, other = make_pair()
        with other:
            self._process = subprocess.Popen(
                # -P: a file in the working folder must not replace a module. The import path is sent.
                [sys.executable, "-P", "-m", "sluicegate.clients.handler.zygote", str(other.fileno())],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=[other.fileno()],
                env=self.environment,
                start_new_session=True,
            )
        stdin = self._process.stdin
        assert stdin is not None
        # In a thread, because it reads only after its imports; the worker can connect meanwhile.
        threading.Thread(target=_bring, args=(stdin, self._brought), daemon=True).start()

    def ready(self) -> Hello:
        """Wait until the handlers are loaded. Raises BadInput if one cannot be loaded, Unavailable."""
        if self._hello is None:
            self._control.settimeout(STARTING_SEC_MAX)
            try:
                words, _ = receive_message(self._control, HELLO_BYTES_MAX)
            except (TimeoutError, OSError) as error:
                raise Unavailable(f"the handler process did not start: {error}") from None
            finally:
                self._control.settimeout(None)
            if not words:
                code = self._process.wait(ENDING_SEC_MAX)
                command = f"{sys.executable} -m sluicegate.clients.handler.zygote"
                raise Unavailable(f"the handler process exited with code {code}; try `{command}` to see why")
            self._hello = msgspec.json.decode(words, type=Hello)
        if self._hello.failed is not None:
            raise BadInput(self._hello.failed)
        return self._hello

    def fork(self, request: Request, pipes: Sequence[int]) -> socket.socket:
        """Start one attempt, in a cell that waits if there is one; returns the connection to its keeper.

        Restarts the zygote if it has ended. Raises Unavailable.
        """
        words = msgspec.json.encode(request)
        while (cell := self._waiting(request)) is not None:
            try:
                send_message(cell, words, pipes)
                return cell
            except OSError:  # it has ended meanwhile
                cell.close()
        ours, status = make_pair()
        with self._lock, status:
            for again in (True, False):
                try:
                    self.ready()
                    send_message(self._control, words, [status.fileno(), *pipes])
                    return ours
                except OSError as error:
                    if not again:
                        ours.close()
                        raise Unavailable(f"the handler process has ended: {error}; restart the worker") from None
                    self._end()
                    self._hello = None
                    self._start()
        raise AssertionError

    def _waiting(self, request: Request) -> socket.socket | None:
        cells = self._cells[request.network]
        with contextlib.suppress(IndexError):
            return cells.pop()
        return None

    def take_back(self, cell: socket.socket, *, network: bool) -> None:
        """Keep a cell that waits for another attempt."""
        self._cells[network].append(cell)

    def _end(self) -> None:
        self._control.close()
        try:
            self._process.wait(ENDING_SEC_MAX)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    def close(self) -> None:
        """End the process and every attempt that still runs."""
        for cells in self._cells.values():
            while cells:
                cells.pop().close()
        with self._lock:
            self._end()


def _bring(stdin: Any, brought: bytes) -> None:
    with contextlib.suppress(OSError), stdin:
        stdin.write(brought)


@functools.cache
def isolation() -> Isolation:
    """How handlers are isolated on this machine; tested once, in a temporary process."""
    zygote = Zygote([], scrubbed(os.environ, {}))
    try:
        return zygote.ready().isolation
    finally:
        zygote.close()
