"""Run a command of `sluicegate` in a process of its own, without paying a second or two for its imports.

The process is forked in the same way as the services of `sluicegate up`. Start a new interpreter instead if the test is
about the start itself, for example about what a command imports.
"""

from __future__ import annotations

import multiprocessing
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from sluicegate.cli import main as cli
from sluicegate.infra.forks import ForkedProcess

WAIT_SEC: Final = 180


def run_forked(args: Sequence[str], folder: Path, environment: Mapping[str, str]) -> subprocess.CompletedProcess[str]:
    """Run a command in ``folder`` with exactly this environment. Raises TimeoutExpired after `WAIT_SEC`."""
    with tempfile.TemporaryDirectory() as temporary:
        out, err = Path(temporary, "out"), Path(temporary, "err")
        process = ForkedProcess(__name__, [str(folder), str(out), *args], environment, err)
        exit_code = process.wait(WAIT_SEC)
        if exit_code is None:
            process.kill()
            raise subprocess.TimeoutExpired(args, WAIT_SEC)
        return subprocess.CompletedProcess(args, exit_code, out.read_text(), err.read_text())


def main() -> None:
    """Run the command in the forked process, whose stdout and stderr at first go to the same file."""
    folder, out = sys.argv.pop(1), sys.argv.pop(1)
    with Path(out).open("w") as file:
        os.dup2(file.fileno(), sys.stdout.fileno())
    os.chdir(folder)
    multiprocessing.current_process().daemon = False  # `verify` starts processes, which a daemon may not do
    cli.main()
