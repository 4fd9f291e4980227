"""Handler processes for tests: one zygote with all attack handlers, with and without namespaces."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from sluicegate.grants.decision import EnforcedLimits
from sluicegate.grants.outcomes import Breach, Finished
from sluicegate.worker.attempts import build_finished
from sluicegate.worker.handler.call import Call, CallMessage
from sluicegate.worker.handler.process import HandlerProcess
from sluicegate.worker.handler.sandbox import record_hidden_path
from sluicegate.worker.handler.zygote_process import Zygote, build_environment
from tests.support.handlers import handler_attacks, handler_budgets, handler_hostile, handler_network
from tests.support.worlds.clients_events import grant

HANDLERS: dict[str, Callable[[Call], Any]] = {
    name: found
    for module in (handler_attacks, handler_budgets, handler_hostile, handler_network)
    for name, found in vars(module).items()
    if callable(found) and getattr(found, "__module__", "") == module.__name__ and not name.startswith("_")
}
NAMES = list(HANDLERS)
WAIT_SEC = 30.0
OWN_SEC = 60.0  # a handler that does not end by itself sleeps so long, and begins again


def make_call_message(payload: Any = None, **overrides: Any) -> CallMessage:
    values: dict[str, Any] = {
        "job_id": "j1",
        "topic": "job.read",
        "payload": payload,
        "constraints": {},
        "attempt": 1,
        "agent_id": "a",
        "on_behalf_of": None,
        "credentials": {},
    }
    return CallMessage(**{**values, **overrides})


class HandlerRun:
    """The result of a handler run: its outcome as the log would record it, its breaches, duration and notes."""

    def __init__(self, done: Finished, breaches: list[Breach], took_sec: float, notes: list[str]) -> None:
        import json

        self.done, self.breaches, self.took_sec, self.notes = done, breaches, took_sec, notes
        self.value = json.loads(done.content)
        self.outcome = done.outcome

    @property
    def cut_short(self) -> bool:
        """Whether the handler was killed long before its own sleep would have ended."""
        return self.took_sec < OWN_SEC / 2

    @property
    def error(self) -> str:
        """The kind of its failure."""
        return str(self.value["error"]["type"])


class HandlerWorld:
    """Runs handlers by their names."""

    def __init__(self, namespaces: bool, run_dir: Path, environment: dict[str, str] | None = None) -> None:
        self.namespaces, self.run_dir = namespaces, run_dir
        given_environment = {"HANDED_ON": "yes", **(environment or {})}
        handlers = [(name, HANDLERS[name]) for name in NAMES]
        self.zygote = Zygote(handlers, build_environment(os.environ, given_environment), namespaces=namespaces)

    def process(
        self, name: str, payload: Any = None, *, limits: EnforcedLimits | None = None, **overrides: Any
    ) -> HandlerProcess:
        return HandlerProcess(
            self.zygote,
            NAMES.index(name),
            make_call_message(payload),
            limits or EnforcedLimits(),
            hidden=[record_hidden_path(self.run_dir)],
            **overrides,
        )

    def run(
        self,
        name: str,
        payload: Any = None,
        *,
        limits: EnforcedLimits | None = None,
        during: Callable[[HandlerProcess], None] | None = None,
        **overrides: Any,
    ) -> HandlerRun:
        """Run it to its end; ``during`` is called with its process at each progress note."""
        notes: list[str] = []
        handler_process: list[HandlerProcess] = []

        def note(text: str) -> None:
            notes.append(text)
            if during is not None:
                during(handler_process[0])

        process = self.process(name, payload, limits=limits, on_note=note, **overrides)
        handler_process.append(process)
        began = time.monotonic()
        process.start()
        ending = process.wait()
        took_sec = time.monotonic() - began
        done = build_finished(grant(), ending, limits or EnforcedLimits(), asked=during is not None)
        breaches = list(done.breaches)
        while not process.breaches.empty():
            breaches.append(process.breaches.get())
        return HandlerRun(done, breaches, took_sec, notes)


def has_stopped_growing(file: Path) -> bool:
    """Return whether a file that was appended to every 5 ms has stopped growing."""
    before = file.stat().st_size
    until = time.monotonic() + 0.2
    while time.monotonic() < until:
        if file.stat().st_size != before:
            return False
    return before > 0


@pytest.fixture(scope="module")
def run_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("run")
    (path / "secret").write_text("a key")
    return path


@pytest.fixture(scope="module")
def sandboxed(run_dir: Path) -> Iterator[HandlerWorld]:
    """With namespaces; started inside the run folder, as a worker may be."""
    before = Path.cwd()
    os.chdir(run_dir)
    try:
        world = HandlerWorld(True, run_dir)
        assert world.zygote.wait_until_ready().isolation.namespaces, world.zygote.wait_until_ready()
    finally:
        os.chdir(before)
    yield world
    world.zygote.close()


@pytest.fixture(scope="module")
def unsandboxed(run_dir: Path) -> Iterator[HandlerWorld]:
    """Without namespaces, as where the kernel does not give them."""
    world = HandlerWorld(False, run_dir)
    yield world
    world.zygote.close()


@pytest.fixture(scope="module", params=["namespaces", "none"])
def any_isolation(request: pytest.FixtureRequest, sandboxed: HandlerWorld, unsandboxed: HandlerWorld) -> HandlerWorld:
    """Each of the sandboxed and the unsandboxed world."""
    return sandboxed if request.param == "namespaces" else unsandboxed
