"""How a handler's process ends: by itself, by its bounds, by a crash; and that nothing of it is left."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from sluicegate.grants.decision import EnforcedLimits
from sluicegate.worker.handler.process import KILL_AFTER_SEC, HandlerProcess
from tests.support.handlers.handler_world import HandlerWorld, has_stopped_growing

pytestmark = pytest.mark.smoke

SHORT: float = 0.2
BRIEF = EnforcedLimits(runtime_sec_max=SHORT)


def test_a_handler_runs_in_a_process_and_its_value_comes_back(any_isolation: HandlerWorld) -> None:
    """What it returns is the output, byte for byte as JSON writes it."""
    payload = {"n": 1, "word": "straße \u2028", "large": 2**70, "small": 1e-7, "list": [None, True, [], {}]}
    handler_run = any_isolation.run("noop", payload)
    assert (handler_run.outcome, handler_run.value) == ("finished", {"got": payload})


def test_a_coroutine_function_is_awaited(any_isolation: HandlerWorld) -> None:
    """A handler may be an `async def` function."""
    assert any_isolation.run("coroutine", 3).value == {"waited": 3}


def test_a_handler_gets_the_whole_call(sandboxed: HandlerWorld) -> None:
    """Names, constraints, credentials; a note comes out while it runs."""
    handler_run = sandboxed.run("what_it_gets")
    assert handler_run.value == ["j1", "job.read", {}, 1, "a", None, {}]
    assert handler_run.notes == ["half of it"]


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("raises", "ValueError"),
        ("unprintable", "Mute"),
        ("exits", "SystemExit"),
        ("too_large", "OutputTooLarge"),
        ("not_json", "BadOutput"),
    ],
)
def test_what_a_handler_raises_is_its_failure(any_isolation: HandlerWorld, name: str, kind: str) -> None:
    """The failure has the exception's type. A return value that cannot be an output is a failure too."""
    handler_run = any_isolation.run(name)
    assert (handler_run.outcome, handler_run.error) == ("failed", kind)


def test_an_output_above_the_grant_s_own_limit_is_a_breach(sandboxed: HandlerWorld) -> None:
    """The output is refused, and the breach is reported."""
    handler_run = sandboxed.run("noop", "x" * 100, limits=EnforcedLimits(output_bytes_max=50))
    assert (handler_run.outcome, handler_run.error) == ("failed", "OutputTooLarge")
    assert [(breach.constraint, breach.prevented) for breach in handler_run.breaches] == [("max_output_bytes", True)]


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("segfaults", "SIGSEGV"),
        ("kills_itself", "SIGKILL"),
        ("leaves", "code 0 and no result"),
    ],
)
def test_a_crash_is_a_failure_that_says_how(any_isolation: HandlerWorld, name: str, words: str) -> None:
    """The worker goes on, and the log has the signal or the code."""
    handler_run = any_isolation.run(name)
    assert (handler_run.outcome, handler_run.error) == ("failed", "Crashed")
    assert words in handler_run.value["error"]["message"]


@pytest.mark.parametrize(("name", "namespaces"), [("deaf", False), ("deaf", True), ("stops_itself", True)])
def test_what_overruns_is_asked_and_then_killed(
    sandboxed: HandlerWorld, unsandboxed: HandlerWorld, name: str, namespaces: bool
) -> None:
    """The handler is asked to stop at `max_runtime_sec`, and killed `KILL_AFTER_SEC` later, whatever it ignores."""
    handler_run = (sandboxed if namespaces else unsandboxed).run(name, limits=BRIEF)
    assert (handler_run.outcome, handler_run.error) == ("overran", "Overran")
    assert handler_run.took_sec >= SHORT + KILL_AFTER_SEC
    assert handler_run.cut_short
    assert [(breach.constraint, breach.prevented) for breach in handler_run.breaches] == [("max_runtime_sec", False)]


def test_a_handler_cannot_stop_the_process_that_kills_it(sandboxed: HandlerWorld) -> None:
    """A signal to its parent has no effect: that is process 1 of the namespace."""
    handler_run = sandboxed.run("frozen_parent", limits=BRIEF)
    assert (handler_run.outcome, handler_run.cut_short) == ("overran", True)


def test_what_is_returned_after_the_bound_is_not_taken(any_isolation: HandlerWorld) -> None:
    """A handler that ends when it is asked to has overrun all the same."""
    handler_run = any_isolation.run("late", limits=BRIEF)
    assert (handler_run.outcome, handler_run.error) == ("overran", "Overran")


def test_a_handler_within_its_bound_has_not_overrun(any_isolation: HandlerWorld) -> None:
    """A handler that finishes within its runtime limit causes no breach."""
    handler_run = any_isolation.run("noop", limits=EnforcedLimits(runtime_sec_max=20))
    assert (handler_run.outcome, handler_run.breaches) == ("finished", [])


@pytest.mark.parametrize(
    "name", ["detaches", "detaches_and_overruns", "detaches_and_crashes", "starts_a_program", "leaves_a_thread"]
)
def test_no_process_or_thread_outlives_the_attempt(any_isolation: HandlerWorld, tmp_path: Path, name: str) -> None:
    """A detached grandchild in its own session, a program, a thread: gone once the attempt has ended."""
    file = tmp_path / "ticks"
    any_isolation.run(name, str(file), limits=BRIEF)
    assert has_stopped_growing(file)


def test_a_fork_bomb_is_killed(any_isolation: HandlerWorld) -> None:
    """More processes than allowed end the attempt, and all of them."""
    handler_run = any_isolation.run("bomb", processes_max=40)
    assert handler_run.error == "TooManyProcesses"


def test_the_kernel_allows_a_few_more_processes_than_the_limit(sandboxed: HandlerWorld) -> None:
    """Otherwise a fork bomb never exceeds the limit and is not killed. The test above shows that only if not root."""
    soft, hard = sandboxed.run("reads_process_rlimit", processes_max=40).value
    assert 43 < soft == hard < 60  # the kernel also counts the processes that run the sandbox


def test_killing_everything_kills_the_handler_alone(sandboxed: HandlerWorld) -> None:
    """A handler can signal only its own processes, so the worker still runs the next attempt."""
    sandboxed.run("kills_everything")
    assert sandboxed.run("noop").outcome == "finished"


def test_a_handler_that_is_asked_stops(any_isolation: HandlerWorld) -> None:
    """It notices through `wait` and `check`. The output says that its changes are not undone."""
    handler_run = any_isolation.run(
        "patient", during=lambda process: process.request_stop("`operator/olga` stopped `agent:a`")
    )
    assert (handler_run.outcome, handler_run.error, handler_run.value["error"]["message"]) == (
        "stopped",
        "Stopped",
        "`operator/olga` stopped `agent:a`; its changes are not undone",
    )


def test_every_process_of_a_handler_learns_that_it_should_stop(any_isolation: HandlerWorld) -> None:
    """Also one that it forked."""
    handler_run = any_isolation.run("patient_fork", during=lambda process: process.request_stop("over"))
    assert handler_run.value == [True, 7]


def test_a_handler_that_was_asked_before_it_began_stops(sandboxed: HandlerWorld) -> None:
    """No stop is lost between a start and its process."""
    process = sandboxed.process("patient")
    process.request_stop("too late")
    process.start()
    ending = process.wait()
    assert ending.result is not None
    assert ending.result.stopped  # type: ignore[union-attr]


def test_a_killed_handler_is_gone(any_isolation: HandlerWorld) -> None:
    """At once, without being asked."""
    handler_run = any_isolation.run("patient", during=HandlerProcess.kill)
    assert (handler_run.outcome, handler_run.error) == ("stopped", "Crashed")


def test_a_handler_dies_with_its_worker(sandboxed: HandlerWorld, run_dir: Path, tmp_path: Path) -> None:
    """When the worker's zygote ends, every process that it started ends too."""
    file = tmp_path / "ticks"
    world = HandlerWorld(True, run_dir)
    process = world.process("ticks_and_notes", str(file), on_note=lambda _: world.zygote.close())
    process.start()
    assert process.wait().result is None
    until = time.monotonic() + 5  # here nobody waits for the kernel
    while not has_stopped_growing(file):
        assert time.monotonic() < until


def test_what_a_handler_prints_goes_where_the_worker_says(any_isolation: HandlerWorld) -> None:
    """The log gets the output of the handler and its children. Without a log, the output is discarded."""
    printed: list[bytes] = []
    assert any_isolation.run("prints", log=printed.append).outcome == "finished"
    assert b"".join(printed).split(b"\n") == [b"said aloud", b"by a child", b"and as an error", b""]
    assert any_isolation.run("prints").outcome == "finished"


def test_an_attempt_finds_nothing_of_the_last_one_in_its_cell(sandboxed: HandlerWorld) -> None:
    """One cell serves both, as the growing process number shows; folder, umask and IPC objects are as new."""
    key = 0x5_1C_E1
    fresh = sandboxed.run("finds_of_the_last", key).value
    made = sandboxed.run("makes_for_the_next", key).value
    assert made[0] > fresh["pid"]
    assert min(made[1:]) >= 0
    actual = sandboxed.run("finds_of_the_last", key).value
    assert actual.pop("pid") > made[0]
    assert actual["found"] == [-1, -1, -1]
    assert actual == {name: value for name, value in fresh.items() if name != "pid"}


def test_a_cell_in_which_something_is_left_is_used_no_more(sandboxed: HandlerWorld) -> None:
    """The child dies with the cell, and the next attempt gets a new one."""
    assert sandboxed.run("pid").value < sandboxed.run("leaves_a_child").value
    assert sandboxed.run("pid").value == 2


@pytest.mark.parametrize("what", ["signals", "limit"])
def test_no_handler_damages_pid_1_for_the_next(sandboxed: HandlerWorld, what: str) -> None:
    """Signals and priority changes do not reach PID 1. If a handler lowers its rlimits, the cell is replaced."""
    before = sandboxed.run("pid").value
    refused = sandboxed.run("meddles_with_process_one", what).value
    assert [item.split()[0] for item in refused] == ["PermissionError"] * 3
    after = sandboxed.run("pid").value
    assert (after > before) if what == "signals" else (after == 2)
