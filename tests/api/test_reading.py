"""The agent API reads an expensive report once, however often its agent repeats it, and limits how many wait."""

from __future__ import annotations

import asyncio
import json
import os
import uuid
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.api.catalogue import Catalogue
from sluicegate.api.reading import WAITING_MAX, AgentReading
from sluicegate.policies.parsing.work import spend
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.process.readers import Readers
from tests.support.policies.control import files
from tests.support.waiting import WAIT_SEC


def read_expensively(_policy: object, _report: int, pipe: Path | None = None) -> str:
    """Exceed any budget, wait until the test writes to the pipe, and return a text that no other reading returns."""
    spend(10**15)
    if pipe is not None:
        pipe.read_text()
    return uuid.uuid4().hex


def test_a_repeated_report_is_read_once_and_a_flood_is_refused(tmp_path: Path) -> None:
    """An agent retries after a timeout, and would never get an answer if each retry started the reading again."""
    catalogue, pipe = Catalogue(json.dumps(parse_bundle(files()).documents)), tmp_path / "pipe"
    os.mkfifo(pipe)

    async def check(reading: AgentReading) -> None:
        first, again, other = [await reading.read(catalogue, read_expensively, report) for report in (1, 1, 2)]
        assert first == again != other
        flood = (reading.read(catalogue, read_expensively, report, pipe) for report in range(WAITING_MAX + 1))
        with pytest.raises(Unavailable, match="wait for their review"):
            await asyncio.gather(*flood)

    with closing(Readers(2**30)) as readers:
        asyncio.run(asyncio.wait_for(check(AgentReading(readers, "bot", asyncio.to_thread)), WAIT_SEC))
