"""Reader processes: agents take turns, and a task that crashes or never ends harms nobody else."""

from __future__ import annotations

import os
import re
import signal
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from sluicegate.schemas.errors import Unread
from sluicegate.streams.process import readers as module
from sluicegate.streams.process.readers import Readers
from tests.support.waiting import WAIT_SEC


@pytest.fixture
def readers() -> Iterator[Readers]:
    with closing(Readers(2**28)) as readers:
        yield readers


@pytest.fixture
def pipe(tmp_path: Path) -> Path:
    """Reading it blocks until the test writes to it."""
    os.mkfifo(tmp_path / "pipe")
    return tmp_path / "pipe"


def test_one_agent_never_occupies_all_readers(readers: Readers, pipe: Path) -> None:
    """Its second task waits although a reader is free."""
    first, second = readers.submit("noisy", pipe.read_text), readers.submit("noisy", os.getpid)
    assert readers.submit("quiet", partial(str, 1)).result(WAIT_SEC).value == "1"
    assert not second.done()
    pipe.write_text("at last")
    assert first.result(WAIT_SEC).value == "at last"


def test_agents_take_turns(readers: Readers, pipe: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An agent with many tasks delays another by only one of them."""
    monkeypatch.setattr(module, "READERS_MAX", 1)
    readers.submit("a", pipe.read_text)
    futures = {name: readers.submit(name[0], time.monotonic_ns) for name in ("a2", "a3", "b1", "b2")}
    pipe.write_text("")
    assert sorted(futures, key=lambda name: futures[name].result(WAIT_SEC).value) == ["b1", "a2", "b2", "a3"]


def test_a_reader_is_kept_and_a_killed_one_is_replaced(readers: Readers) -> None:
    """Starting it takes longer than most readings."""
    first, second = (readers.submit("a", os.getpid).result(WAIT_SEC).value for _ in range(2))
    os.kill(first, signal.SIGKILL)
    assert first == second != readers.submit("a", os.getpid).result(WAIT_SEC).value


@pytest.mark.parametrize(
    ("task", "message"),
    [
        (os.abort, "has crashed"),
        (partial(re.findall, "(a*)*b", "a" * 99), "took too long"),
        (partial(bytearray, 2**29), "failed with MemoryError$"),
        (partial(int, "a secret"), "failed with ValueError$"),
    ],
)
def test_a_harmful_task_is_unread(readers: Readers, monkeypatch: pytest.MonkeyPatch, task: Any, message: str) -> None:
    """The message never quotes the content, and the next task is not affected."""
    monkeypatch.setattr(module, "CPU_SEC_MAX", 0.3)
    with pytest.raises(Unread, match=message):
        _ = readers.submit("a", task).result(WAIT_SEC).value
    assert readers.submit("a", partial(str, 1)).result(WAIT_SEC).value == "1"
