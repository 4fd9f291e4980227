"""Long commands say how far they have come: on stderr, so that the output of --json stays one document."""

from __future__ import annotations

import io
import multiprocessing
import sys
from typing import Any

import pytest

from sluicegate.cli import output
from sluicegate.cli.audit import audit
from sluicegate.cli.output import Output
from sluicegate.clients.auditor import Table
from sluicegate.processors.verify.verifier import Verifier
from sluicegate.schemas.errors import Unavailable
from sluicegate.text.progress import Progress
from tests.support.waiting import until
from tests.support.worlds.world import CODEC, TENANT, World


class Terminal(io.StringIO):
    """A stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


class RecordedProgress(Progress):
    """Remembers where each stage stood when the next began."""

    def __init__(self) -> None:
        self.ends: list[str] = []
        super().__init__()

    def begin(self, stage: str, total: int = 0) -> None:
        if stage:
            self.ends.append(self.describe())
        super().begin(stage, total)


@pytest.mark.parametrize("stream", [io.StringIO, Terminal])
def test_progress_goes_to_stderr(
    stream: type[io.StringIO], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A log gets whole lines, and only a terminal gets control characters."""
    stderr, out = stream(), Output(as_json=True)
    with monkeypatch.context() as patch:
        patch.setattr(output, "PROGRESS_SEC", 0.01)
        patch.setattr(sys, "stderr", stderr)
        patch.setenv("TERM", "xterm")
        with out.track("reading the log", total=200) as progress:
            progress.advance(50)
            until(lambda: "reading the log: 25 %, " in stderr.getvalue(), stderr.getvalue)
            out.print_json({"ok": True})
    assert capsys.readouterr().out == '{"ok": true}\n'
    assert ("\x1b" in stderr.getvalue()) == (stream is Terminal)


def test_work_in_a_forked_process_is_counted() -> None:
    """`verify` replays partitions in such processes."""
    progress = Progress("recomputing", total=10)
    child = multiprocessing.get_context("fork").Process(target=progress.advance, args=(3,))
    child.start()
    child.join()
    assert progress.describe() == "recomputing: 30 %"


def test_verify_counts_each_stage_to_its_end() -> None:
    """A percentage that stayed at 0, or reached its end halfway, would mislead for an hour."""
    world, progress = World(), RecordedProgress()
    world.submit("j1", "job.crm.read")
    Verifier(CODEC, TENANT, 3, world.master, dict(world.trusted)).run(world.records(), progress=progress)
    assert [*progress.ends[1:], progress.describe()] == ["recomputing: 99 %", "checking the other topics: 99 %"]


class SlowAuditor:
    """ClickHouse catches up during the third wait."""

    def __init__(self) -> None:
        self.waits_sec: list[float] = []

    def coverage(self, wait_sec: float = 0) -> Table:
        if wait_sec:
            self.waits_sec.append(wait_sec)
            if len(self.waits_sec) < 3:
                raise Unavailable("still behind")
        return Table(["behind"], ["Int64"], [[7]])


def test_a_long_wait_for_clickhouse_is_made_in_steps() -> None:
    """So the command can show the lag in between, and can wait longer than the service allows for one request."""
    auditor: Any = SlowAuditor()
    audit.wait_for_clickhouse(Output(as_json=True), auditor, 3_600)
    assert auditor.waits_sec == [audit.CATCH_UP_STEP_SEC] * 3
