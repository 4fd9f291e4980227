"""What was acknowledged survives a power loss. `make power-losses` does this to a whole tenant under load."""

from __future__ import annotations

import os
import random
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.infra.properties import render_server_properties
from tests.support.crashes import power_rounds
from tests.support.crashes.power_disk import PowerDisk

WRITER = """
import os
from pathlib import Path
from sluicegate.files.atomic import delete_file
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.log.segments import SegmentArchive

write_private(Path("run/keys/new.key"), b"synced")
write_private(Path("run/links/used"), b"")
delete_file(Path("run/links/used"))
SegmentArchive(Path("archive")).add(("job.outputs", 0), 0, 1, [])
with open("run/keys/new.key", "ab") as file:
    file.write(b", not synced")
with open("run/keys/name-not-synced", "wb") as file:
    os.fsync(file.fileno())
"""


@pytest.mark.slow
def test_keys_deletions_and_the_archive_survive_a_power_loss(tmp_path: Path) -> None:
    """Their folders are synced too. The writes without a sync show that the disk really drops something."""
    with closing(PowerDisk(tmp_path)) as disk:
        subprocess.run([sys.executable, "-c", WRITER], cwd=disk.root, env=os.environ | disk.environment, check=True)
        disk.cut_power("synced", random.Random(0))
        names = {path.name for path in disk.root.rglob("*") if path.is_file() and path.stat().st_size}
        assert names == {"new.key", "log-format", "manifest.jsonl", f"{0:020}.jsonl.gz"}
        assert [path.read_bytes() for path in disk.root.glob("run/*/*")] == [b"synced"]


def test_the_only_broker_syncs_each_write() -> None:
    """The embedded Kafka and that of Docker Compose have no replica that could remember the start of a job."""
    passwords = {"broker": "b", "controller": "c"}
    text = render_server_properties(host="h", client_port=1, controller_port=2, data_dir="d", passwords=passwords)
    assert "log.flush.interval.messages=1" in text.splitlines()


@pytest.mark.campaign
def test_no_power_loss_doubles_a_job_or_loses_an_acknowledgement(capfd: pytest.CaptureFixture[str]) -> None:
    """A hundred power losses at random moments under load."""
    with capfd.disabled():
        subprocess.run([sys.executable, power_rounds.__file__], check=True, timeout=3 * 3_600)
