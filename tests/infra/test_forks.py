"""Starting the processes of services."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

PROGRAM = """
import os, pathlib
from multiprocessing import util
from sluicegate.infra.forks import ForkedProcess, start_fork_server

start_fork_server()
for socket in pathlib.Path(util.get_temp_dir()).iterdir():
    socket.unlink()
ForkedProcess("json.tool", ["input"], os.environ, pathlib.Path("log")).wait(600)
"""


def test_a_service_starts_after_the_temporary_folder_was_cleaned(tmp_path: Path) -> None:
    """The fork server's socket is in that folder, which a cleanup job or a command in a sandbox can empty."""
    (tmp_path / "input").write_text('"started"')
    subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, check=True)
    assert (tmp_path / "log").read_text() == '"started"\n'
