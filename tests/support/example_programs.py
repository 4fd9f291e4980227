"""Run a program of `examples/` as a user does."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Final

from tests.support.project_sources import ROOT

EXAMPLES: Final = ROOT / "examples"


def run_example(name: str, folder: Path, environment: dict[str, str] | None = None, by: tuple[str, ...] = ()) -> str:
    """What an example prints when a user runs it by its path, in another folder; it must exit with 0."""
    done = subprocess.run(
        [sys.executable, *by, str(EXAMPLES / name)],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
