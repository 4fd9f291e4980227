"""How handlers get into a process of their own: by value or by name, and what cannot."""

from __future__ import annotations

import os
import subprocess
import sys
import textwrap
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from sluicegate.grants.decision import EnforcedLimits, Refuse, Start
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.settings import Settings
from sluicegate.worker.handler.call import Call
from sluicegate.worker.handler.frames import Returned
from sluicegate.worker.handler.log import HandlerLog
from sluicegate.worker.handler.process import HandlerProcess
from sluicegate.worker.handler.zygote_process import Zygote, build_environment, detect_isolation, pickle_handlers
from sluicegate.worker.handlers import Handlers
from sluicegate.worker.runtime import Worker
from tests.support.handlers.handler_world import make_call_message

pytestmark = pytest.mark.slow


def value_of(handler: Callable[[Call], Any], payload: Any = None) -> bytes:
    """What a handler returns from a zygote of its own."""
    zygote = Zygote([("*", handler)], build_environment(os.environ, {}))
    try:
        process = HandlerProcess(zygote, 0, make_call_message(payload), EnforcedLimits())
        process.start()
        reply = process.wait().result
    finally:
        zygote.close()
    assert isinstance(reply, Returned), reply
    return bytes(reply.content)


def closure(factor: int) -> Callable[[Call], Any]:
    async def handler(call: Call) -> Any:
        return call.payload * factor

    return handler


@pytest.mark.parametrize("handler", [lambda call: call.payload * 3, closure(3)])
def test_a_lambda_and_a_closure_are_pickled_by_value(handler: Callable[[Call], Any]) -> None:
    """With what they close over; a coroutine function too."""
    assert value_of(handler, 14) == b"42"


def test_what_an_import_puts_into_the_environment_is_not_for_handlers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A module may load a `.env` file with the worker's secrets."""
    module = "import os\nos.environ['LOADED'] = 'secret'\ndef handler(call): return os.environ.get('LOADED')\n"
    (tmp_path / "loads_secrets.py").write_text(module)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("LOADED", "")
    assert value_of(__import__("loads_secrets").handler) == b"null"


SCRIPT = textwrap.dedent(
    """
    import os, sys
    from sluicegate.worker.handler.call import Call, CallMessage
    from sluicegate.worker.handler.process import HandlerProcess
    from sluicegate.grants.decision import EnforcedLimits
    from sluicegate.worker.handler.zygote_process import Zygote, build_environment

    print("begun")
    FACTOR = 2

    def twice(number: int) -> int:
        return number * FACTOR

    def handler(call: Call) -> int:
        return twice(call.payload)

    given = CallMessage(
        job_id="j", topic="t", payload=21, constraints={}, attempt=1, agent_id="a", on_behalf_of=None, credentials={}
    )
    process = HandlerProcess(Zygote([("*", handler)], build_environment(os.environ, {})), 0, given, EnforcedLimits())
    process.start()
    print(bytes(process.wait().result.content).decode())
    """
)


def test_a_script_without_a_guard_runs_once(tmp_path: Path) -> None:
    """A handler in `__main__` is pickled by value with its globals, so the script does not run a second time."""
    script = tmp_path / "script.py"
    script.write_text(SCRIPT)
    done = subprocess.run([sys.executable, str(script)], capture_output=True, text=True, check=True, timeout=60)
    assert done.stdout.split() == ["begun", "42"]


def test_a_file_in_the_working_folder_shadows_no_module(tmp_path: Path) -> None:
    """The zygote imports installed modules, not files from the folder in which it was started."""
    (tmp_path / "msgspec.py").write_text("raise SystemExit('taken over')")
    script = tmp_path / "elsewhere" / "script.py"
    script.parent.mkdir()
    script.write_text(SCRIPT)
    run = [sys.executable, str(script)]
    done = subprocess.run(run, capture_output=True, text=True, cwd=tmp_path, check=True, timeout=60)
    assert done.stdout.split() == ["begun", "42"]


def test_a_module_that_was_loaded_by_path_is_pickled_by_value(tmp_path: Path) -> None:
    """It cannot be imported by its name."""
    import importlib.util

    file = tmp_path / "loaded_by_path.py"
    file.write_text("def inner(n):\n    return n + 1\n\n\ndef handler(call):\n    return inner(call.payload)\n")
    spec = importlib.util.spec_from_file_location("loaded_by_path", file)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules["loaded_by_path"] = module
    spec.loader.exec_module(module)
    try:
        assert value_of(module.handler, 41) == b"42"
    finally:
        del sys.modules["loaded_by_path"]


def test_a_handler_that_cannot_be_pickled_is_named() -> None:
    """The error gives the cause and the remedy."""
    lock = threading.Lock()

    def held(call: Call) -> Any:
        with lock:
            return 1

    with pytest.raises(BadInput, match=r"cannot run handler `.*held \(job\.\*\)` .* inside the handler"):
        pickle_handlers([("job.*", held)])


def test_a_worker_with_such_a_handler_does_not_run(tmp_path: Path) -> None:
    """The worker fails before it logs in to Kafka or takes a grant."""
    lock = threading.Lock()
    with pytest.raises(BadInput, match="cannot run handler"):
        Worker(Settings(run_dir=tmp_path, sealing="none"), "default", {"job.*": lambda _: lock.locked()}).run()


class Unloadable:
    """Can be pickled and not unpickled."""

    def __reduce__(self) -> Any:
        return (int, ("no number",))

    def __call__(self, call: Call) -> Any:
        return 1


def test_a_handler_that_cannot_be_loaded_there_is_named() -> None:
    """`wait_until_ready` reports the exception that unpickling raised."""
    zygote = Zygote([("job.*", Unloadable())], {})
    with pytest.raises(BadInput, match=r"cannot load handler `Unloadable \(job\.\*\)` .* ValueError"):
        zygote.wait_until_ready()
    zygote.close()


def test_a_zygote_that_was_killed_is_replaced() -> None:
    """The next attempt has a new one."""
    zygote = Zygote([("*", lambda call: call.payload)], build_environment(os.environ, {}))
    zygote.wait_until_ready()
    zygote._process.kill()
    zygote._process.wait()
    process = HandlerProcess(zygote, 0, make_call_message(7), EnforcedLimits())
    process.start()
    result = process.wait().result
    zygote.close()
    assert isinstance(result, Returned)


def test_detect_isolation_is_cached_and_gives_a_reason() -> None:
    """Every call returns the same result. It has a reason exactly if namespaces are unavailable."""
    isolation = detect_isolation()
    assert isolation is detect_isolation()
    assert isolation.namespaces is (isolation.why is None)


def test_a_worker_says_what_isolation_its_handlers_get(tmp_path: Path) -> None:
    """The property works before the worker runs."""
    assert Worker(Settings(run_dir=tmp_path, sealing="none"), "default").isolation == detect_isolation()


def test_a_grant_that_a_handler_cannot_be_held_to_is_refused() -> None:
    """Registered with `spends` the same grant starts, with the budget."""
    handlers = Handlers()
    handlers.add("job.a", lambda _: 1)
    handlers.add("job.b", lambda _: 1, spends=("max_affected_rows",))
    start = Start({}, {"max_affected_rows": 5, "max_runtime_sec": 9})
    refused = handlers.apply_constraints(0, start)
    assert isinstance(refused, Refuse)
    assert refused.code == "constraint_unenforceable"
    held = handlers.apply_constraints(1, start)
    assert isinstance(held, Start)
    assert (held.limits.runtime_sec_max, held.limits.budget) == (9, {"max_affected_rows": 5})
    assert [handlers.find(topic) for topic in ("job.a", "job.b", "job.c")] == [0, 1, None]


def test_a_true_constraint_chooses_the_credentials() -> None:
    """That set alone; the usual one otherwise."""
    handlers = Handlers(credentials={"": {"dsn": "rw"}, "read_only": {"dsn": "ro"}})
    handlers.add("*", lambda _: 1)
    for constraints, wanted in (({"read_only": True}, {"dsn": "ro"}), ({}, {"dsn": "rw"})):
        held = handlers.apply_constraints(0, Start({}, constraints))
        assert isinstance(held, Start)
        assert handlers.get_credentials(held) == wanted


def test_handlers_without_a_zygote_have_no_process() -> None:
    """A process can be created only while the zygote runs."""
    handlers = Handlers()
    handlers.add("*", lambda _: 1)
    with pytest.raises(Unavailable):
        handlers.create_process(0, make_call_message(), Start({}, {}), lambda _: None)


def test_a_log_of_handlers_is_bounded_and_private(tmp_path: Path) -> None:
    """There is one current and one rotated file, each at most `bytes_max`, readable only by the worker's user."""
    log = HandlerLog(tmp_path / "handlers.log", bytes_max=100)
    for _ in range(50):
        log.write(b"0123456789\n" * 3)
    log.write(b"x" * 1_000)
    files = sorted(tmp_path.iterdir())
    assert [file.name for file in files] == ["handlers.log", "handlers.log.1"]
    assert all(file.stat().st_size <= 100 and file.stat().st_mode & 0o077 == 0 for file in files)
