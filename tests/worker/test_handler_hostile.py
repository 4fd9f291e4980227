"""Handlers that attack what confines them: their monitor process, PID 1, the worker and its files."""

from __future__ import annotations

import array
import ctypes
import os
import platform
import socket
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from sluicegate.grants.decision import EnforcedLimits
from sluicegate.worker.handler.frames import Returned
from sluicegate.worker.handler.log import HandlerLog
from sluicegate.worker.handler.process import CHUNK_BYTES, DRAIN_BYTES_MAX
from sluicegate.worker.handler.sandbox import record_hidden_path
from tests.support.handlers.handler_world import HandlerWorld, has_stopped_growing

BRIEF = EnforcedLimits(runtime_sec_max=0.5)


@pytest.mark.parametrize(
    "name",
    [
        "freezes_its_group",
        "starves_process_1",
        "traced_by_its_parent",
        "leaves_its_first_thread",
        "becomes_a_program",
    ],
)
def test_nothing_it_does_to_others_lets_it_outlive_its_time(sandboxed: HandlerWorld, tmp_path: Path, name: str) -> None:
    """Whichever process it stops, starves or deceives, the handler and all its children are ended early."""
    handler_run = sandboxed.run(name, str(tmp_path / "ticks"), limits=BRIEF)
    assert handler_run.outcome in ("overran", "failed")
    assert handler_run.cut_short
    assert has_stopped_growing(tmp_path / "ticks")
    assert sandboxed.run("noop").outcome == "finished"


@pytest.mark.parametrize("name", ["freezes_its_group", "traced_by_its_parent", "becomes_a_program"])
def test_without_namespaces_its_group_is_its_own_too(unsandboxed: HandlerWorld, tmp_path: Path, name: str) -> None:
    """A signal to its group reaches what it made, and neither the monitor process nor the other attempts."""
    handler_run = unsandboxed.run(name, str(tmp_path / "ticks"), limits=BRIEF)
    assert handler_run.outcome in ("overran", "failed")
    assert has_stopped_growing(tmp_path / "ticks")


def test_a_killed_group_is_its_own(any_isolation: HandlerWorld) -> None:
    """The process that all handlers are forked from lives on, and so does another attempt."""
    zygote = any_isolation.zygote._process.pid
    other = any_isolation.process("patient", limits=EnforcedLimits(runtime_sec_max=20))
    other.start()
    assert any_isolation.run("kills_its_group").error == "Crashed"
    other.request_stop("over")
    assert other.wait().result is not None
    assert any_isolation.zygote._process.pid == zygote
    assert any_isolation.zygote._process.poll() is None


def test_a_slowed_group_is_its_own(sandboxed: HandlerWorld) -> None:
    """Nor can it make the others wait: neither by group nor by user."""
    zygote = sandboxed.zygote._process.pid
    before = [os.getpriority(os.PRIO_PROCESS, pid) for pid in (zygote, os.getpid())]
    sandboxed.run("slows_its_group")
    assert [os.getpriority(os.PRIO_PROCESS, pid) for pid in (zygote, os.getpid())] == before


@pytest.mark.parametrize("name", ["comet", "adopts_its_orphans"])
def test_nothing_that_hides_runs_on(any_isolation: HandlerWorld, tmp_path: Path, name: str) -> None:
    """Processes that are gone as soon as they are found, or that another one adopts."""
    any_isolation.run(name, str(tmp_path / "ticks"))
    assert has_stopped_growing(tmp_path / "ticks")


def test_threads_count_as_processes(any_isolation: HandlerWorld) -> None:
    """More threads than allowed end the attempt, whether the worker is root or not."""
    assert any_isolation.run("bomb_of_threads", processes_max=64).error == "TooManyProcesses"


@pytest.mark.parametrize("runtime", [30 * 86_400.0, 1e300])
def test_a_very_long_runtime_limit_works(any_isolation: HandlerWorld, runtime: float) -> None:
    """A limit of a month or more does not overflow the timeout of a wait."""
    assert any_isolation.run("noop", limits=EnforcedLimits(runtime_sec_max=runtime)).outcome == "finished"


FREE_TEXT = [
    '{"type":"raised","kind":"card 4111 1111 1111 1111","message":"","stopped":false}',
    '{"type":"raised","kind":"' + "x" * 900_000 + '","message":"","stopped":false}',
    '{"type":"raised","kind":"","message":"","stopped":false}',
    '{"type":"raised","kind":"Error\\n","message":"","stopped":false}',
    '{"type":"raised","kind":"Error","message":"' + "x" * 2_001 + '","stopped":false}',
    '{"type":"note","text":"' + "x" * 2_001 + '"}',
]


@pytest.mark.parametrize("words", FREE_TEXT)
def test_what_the_log_shows_of_a_failure_is_no_free_text(sandboxed: HandlerWorld, words: str) -> None:
    """The error kind is in the log unencrypted and must fit into a record, so only a short name is accepted."""
    content = words.encode()
    handler_run = sandboxed.run(
        "says", (len(content).to_bytes(4, "big") + content).hex(), limits=EnforcedLimits(runtime_sec_max=5)
    )
    assert (handler_run.error, handler_run.done.detail) == ("BadFrame", "BadFrame")
    assert len(handler_run.done.content) < 500


def test_an_error_with_an_invalid_class_name_is_logged_as_exception(sandboxed: HandlerWorld) -> None:
    """The class name is not allowed in the log, so `Exception` replaces it."""
    assert sandboxed.run("raises_an_odd_kind").error == "Exception"


def test_a_forged_budget_answer_does_not_raise_the_budget(sandboxed: HandlerWorld) -> None:
    """The worker keeps the ledger. A forged answer only misleads the handler, and the breach is reported."""
    handler_run = sandboxed.run("answers_itself", limits=EnforcedLimits(budget={"max_affected_rows": 5}))
    assert [(breach.constraint, breach.prevented) for breach in handler_run.breaches] == [("max_affected_rows", True)]


def test_pipes_that_were_given_away_hold_nobody_up(sandboxed: HandlerWorld) -> None:
    """An outside process keeps writing to the handler's pipes, but the worker stops reading and returns."""
    over = threading.Event()

    def write_on(listener: socket.socket) -> None:
        connection, _ = listener.accept()
        with connection:
            _, ancillary, *_ = connection.recvmsg(1, socket.CMSG_SPACE(8))
            up, log = array.array("i", ancillary[0][2])
            connection.send(b"x")
            while not over.is_set():
                for number, word in ((up, b"\0\0\0\x1b" + b'{"type":"note","text":"on"}'), (log, b"on\n" * 1_000)):
                    os.write(number, word * 50)
            os.close(up)
            os.close(log)

    def write_quietly(listener: socket.socket) -> None:
        try:
            write_on(listener)
        except OSError:  # nobody listens any more
            return

    with tempfile.TemporaryDirectory(prefix="s") as folder, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{folder}/socket")
        listener.listen()
        outsider = threading.Thread(target=write_quietly, args=(listener,), daemon=True)
        outsider.start()
        process = sandboxed.process("gives_its_pipes_away", f"{folder}/socket", log=lambda _: None)
        process.start()
        actual: list[object] = []
        waiting = threading.Thread(target=lambda: actual.append(process.wait()), daemon=True)
        waiting.start()
        waiting.join(10)
        over.set()
        outsider.join(10)
    assert len(actual) == 1


def test_draining_a_pipe_is_bounded(sandboxed: HandlerWorld) -> None:
    """Bytes beyond the pipe's capacity cannot come from the ended process, so reading stops there."""
    reads: list[int] = []

    def take() -> bool:
        reads.append(1)
        return len(reads) < 10_000

    sandboxed.process("noop")._drain(take)
    assert len(reads) * CHUNK_BYTES == DRAIN_BYTES_MAX


def test_the_kernel_s_keys_are_kept_from_it(any_isolation: HandlerWorld) -> None:
    """Keys of the worker's session are inherited and in no namespace; asking for one looks names up outside."""
    libc = ctypes.CDLL(None, use_errno=True)
    first = {"x86_64": 248, "aarch64": 217}[platform.machine()]
    key = libc.syscall(first, b"user", b"sluicegate-test", b"secret", 6, ctypes.c_int(-3))
    value = any_isolation.run("kernel_keys", key).value
    libc.syscall(first + 2, 3, key)
    assert value == dict.fromkeys(("read", "search", "add", "ask"), os.strerror(38)) | {"first": "00" * 6}


def test_the_kernel_ends_a_handler_before_the_worker(any_isolation: HandlerWorld) -> None:
    """The handler has the highest OOM score, so the OOM killer picks it first."""
    assert any_isolation.run("memory_first").value == 1_000


def test_process_1_cannot_be_looked_into(sandboxed: HandlerWorld) -> None:
    """Neither its descriptors nor its memory nor its namespaces, by any newer call."""
    value = sandboxed.run("processes_by_descriptor").value
    assert (value["places"], value["seize"]) == ([], -1)
    attempts = [*value["descriptor"], value["memory"], value["namespaces"]]
    assert not [item for item in attempts if item.startswith("got")], value


def test_newer_calls_mount_nothing(sandboxed: HandlerWorld, run_dir: Path) -> None:
    """Neither from this namespace nor from one of a child; the hiding mount cannot be renamed or removed either."""
    value = sandboxed.run("newer_mounts", str(run_dir)).value
    assert not {name: how for name, how in value.items() if how.startswith("got")}


def test_rare_sockets_lead_nowhere(sandboxed: HandlerWorld) -> None:
    """No protocol beside TCP and UDP, no device, no route, no calls by the numbers of another architecture."""
    with tempfile.TemporaryDirectory(prefix="s") as folder, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{folder}/socket")
        listener.listen()
        value = sandboxed.run("rare_sockets", f"{folder}/socket", limits=EnforcedLimits(network=())).value
    assert not {name: how for name, how in value.items() if how.startswith("got")}


@pytest.fixture
def apart(tmp_path: Path) -> Iterator[HandlerWorld]:
    """A world whose run folder a handler may move."""
    folder = tmp_path / "above" / "run"
    folder.mkdir(parents=True)
    (folder / "secret").write_text("a key")
    world = HandlerWorld(True, folder)
    yield world
    world.zygote.close()


def test_a_run_folder_that_was_moved_is_not_shown(apart: HandlerWorld) -> None:
    """The handler that moves its parent folder cannot see it. The next attempt then gets no process."""
    later = apart.process("reads", f"{apart.run_dir.parent}.moved/run/secret")
    assert apart.run("moves_the_run_folder", str(apart.run_dir)).value == []
    later.start()
    ending = later.wait()
    assert ending.result is None
    assert "was replaced" in ending.ended.detail


def test_hidden_paths_may_be_nested(sandboxed: HandlerWorld, run_dir: Path) -> None:
    """The logins file is usually inside the run folder, and both paths are listed as hidden."""
    process = sandboxed.process("run_folder", str(run_dir))
    process._hidden = [record_hidden_path(run_dir), record_hidden_path(run_dir / "secret")]
    process.start()
    result = process.wait().result
    assert isinstance(result, Returned)
    assert b'"listed":[]' in bytes(result.content)


def test_a_log_that_was_taken_away_is_written_to_no_other_file(tmp_path: Path) -> None:
    """A handler may remove the file: what is printed then must not go to the next file with that descriptor."""
    path = tmp_path / "handlers.log"
    log = HandlerLog(path, bytes_max=10)
    log.write(b"12345678")
    path.unlink()
    with pytest.raises(FileNotFoundError):
        log.write(b"12345678")
    others = [os.open(tmp_path / f"other{number}", os.O_RDWR | os.O_CREAT) for number in range(4)]
    with pytest.raises(FileNotFoundError):
        log.write(b"forged")
    assert [os.fstat(number).st_size for number in others] == [0] * 4
    for number in others:
        os.close(number)


def test_a_pipe_in_the_place_of_the_log_holds_nobody_up(tmp_path: Path) -> None:
    """A handler may put one there just when the worker begins a new file."""
    path = tmp_path / "handlers.log"
    os.mkfifo(path)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    with pytest.raises(OSError, match="not a regular file"):
        HandlerLog(path)
    os.close(reader)
    with pytest.raises(OSError, match="No such device"):
        HandlerLog(path)
