"""The fallbacks for macOS, tested in processes from which Linux-only calls are removed."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from sluicegate.grants.decision import EnforcedLimits
from tests.support.handlers.handler_world import HandlerWorld, has_stopped_growing
from tests.support.waiting import until
from tests.support.watchdog_programs import BEGIN, HANDLED, READY
from tests.support.without_linux import environment_without_linux

pytestmark = pytest.mark.slow


IMPORT_ALL = """
import importlib, os, time
assert not hasattr(os, "memfd_create") and not hasattr(time, "CLOCK_BOOTTIME") and not os.path.exists("/proc/self")
for name in ("cli.operate.preloaded", "worker.runtime", "clients.reviewer", "testing", "adapters.mcp.command",
             "infra.embedded", "infra.guard", "infra.supervisor", "processors.verify.parallel"):
    importlib.import_module(f"sluicegate.{name}")
"""
CLOCK = """
import time
from sluicegate.streams.control import reader
time.clock_gettime = lambda clock: clock
assert reader._clock() == time.CLOCK_MONOTONIC
"""
TLS = """
from sluicegate.streams.keys import tls
tls.read_secret = lambda *_: tls._generate_certificate("keys")
tls.create_server_context(None, "keys")
"""
ODD_FOLDER = """
from pathlib import Path
from sluicegate.streams.contract.native_paths import make_plain_path
(make_plain_path(Path("Jane Doe?")) / "state").touch()
assert Path("Jane Doe?/state").exists() and " " not in str(make_plain_path(Path("Jane Doe?")))
"""
CLIENT_THAT_READS_NOTHING = """
import asyncio, socket, uvicorn
from sluicegate.streams.process import http_protocol
http_protocol.SLOW_SEC_MAX = 0.05

async def answer_without_end(scope, receive, send):
    await send({"type": "http.response.start", "status": 200})
    ended = asyncio.ensure_future(asyncio.gather(receive(), receive()))
    while not ended.done():
        await send({"type": "http.response.body", "body": bytes(1 << 20), "more_body": True})
        await asyncio.sleep(0)
    server.should_exit = True

with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as client:
    client.sendall(b"GET / HTTP/1.1\\r\\nHost: here\\r\\n\\r\\n")
    server = uvicorn.Server(uvicorn.Config(answer_without_end, lifespan="off", **http_protocol.UVICORN_OPTIONS))
    server.run([listener])
"""


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return environment_without_linux(tmp_path_factory.mktemp("python"))


@pytest.fixture(scope="module")
def world(environment: dict[str, str], run_dir: Path) -> Iterator[HandlerWorld]:
    """Handlers under a zygote without Linux-only calls. Only the system test runs a whole worker that way."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("sluicegate.worker.handler.messages.ON_LINUX", False)
        handlers = HandlerWorld(True, run_dir, environment)
        yield handlers
        handlers.zygote.close()


@pytest.mark.parametrize(
    "program",
    [IMPORT_ALL, CLOCK, TLS, ODD_FOLDER, CLIENT_THAT_READS_NOTHING],
    ids=["imports", "clock that counts sleep", "tls", "odd folder", "client that reads nothing"],
)
def test_a_fallback_works(environment: dict[str, str], program: str, tmp_path: Path) -> None:
    """Each program normally uses a call that macOS lacks, and succeeds without it."""
    command = [sys.executable, "-c", program]
    subprocess.run(command, env=os.environ | environment, cwd=tmp_path, check=True, timeout=600)


def test_a_service_gets_its_signals(environment: dict[str, str]) -> None:
    """The watchdog passes them on without `sigtimedwait`."""
    program = f"{BEGIN}watchdog.STOP_SEC_MAX = 60\n{HANDLED}{READY}sys.exit(5 * asked.wait(60))"
    command = [sys.executable, "-c", program]
    with subprocess.Popen(command, env=os.environ | environment, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        process.send_signal(signal.SIGTERM)
    assert process.returncode == 5


def test_handlers_run_without_isolation_and_say_why(world: HandlerWorld) -> None:
    """Results, stop requests and crashes travel as they do on Linux."""
    assert world.zygote.wait_until_ready().isolation.why == "this system is not Linux"
    assert [world.run("noop", number).value for number in range(3)] == [{"got": number} for number in range(3)]
    assert world.run("patient_fork", during=lambda process: process.request_stop("enough")).value == [True, 7]
    assert "SIGSEGV" in str(world.run("segfaults").value)


def test_a_handler_is_killed_after_its_time(world: HandlerWorld) -> None:
    """Also one that ignores every signal."""
    handler_run = world.run("deaf", limits=EnforcedLimits(runtime_sec_max=0.1))
    assert [breach.constraint for breach in handler_run.breaches] == ["max_runtime_sec"]


def test_an_orphan_of_a_handler_ends_with_the_job(world: HandlerWorld, tmp_path: Path) -> None:
    """It is found by its session, though it has a process group of its own."""
    assert world.run("leaves_an_orphan", str(tmp_path / "ticks")).value == {}
    assert has_stopped_growing(tmp_path / "ticks")


def test_a_handler_ends_with_the_process_that_supervises_it(world: HandlerWorld, tmp_path: Path) -> None:
    """Without Linux, the kernel sends the handler no signal when its parent dies."""
    assert "was killed" in str(world.run("kills_its_parent_and_ticks", str(tmp_path / "ticks")).value)
    until(lambda: has_stopped_growing(tmp_path / "ticks"))
