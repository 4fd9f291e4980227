"""An installed Sluicegate, this one or that of another commit, used from outside as a user would."""

from __future__ import annotations

import json
import os
import select
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from sluicegate.schemas.errors import BadInput, Unavailable

ROOT: Final = Path(__file__).resolve().parents[2]
ANSWER_SEC_MAX: Final = 400.0
INSTALL_SEC_MAX: Final = 900.0
STOP_SEC_MAX: Final = 60.0


def install(commit: str, folder: Path) -> float:
    """Run `make install` uncached for a commit, or a folder's HEAD; return the seconds taken. Raises BadInput."""
    source, name = (Path(commit), "HEAD") if Path(commit).is_dir() else (ROOT, commit)
    archive = subprocess.run(["git", "archive", name], cwd=source, capture_output=True, check=False)
    if archive.returncode:
        raise BadInput(f"git does not know commit `{commit}` here; name another one or a folder with --against")
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x"], cwd=folder, input=archive.stdout, check=True)
    uncached = build_clean_environment() | {"UV_NO_CACHE": "1", "PIP_NO_CACHE_DIR": "1"}
    began, args = time.perf_counter(), ["make", "install"]
    subprocess.run(args, cwd=folder, env=uncached, stdout=sys.__stderr__, check=True, timeout=INSTALL_SEC_MAX)
    return time.perf_counter() - began


def build_clean_environment() -> dict[str, str]:
    """Return this process's environment without Sluicegate's and Python's variables, so that defaults apply."""
    return {name: value for name, value in os.environ.items() if not name.startswith(("SLUICEGATE_", "PYTHON"))}


class Program:
    """A running program that prints JSON documents."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process, self.pid = process, process.pid
        self.first_output = self.ask("")

    def ask(self, line: str) -> Any:
        """Write a line, if there is one, and read a document. Raises Unavailable if the program ends or is silent."""
        stdin, stdout, text = self._process.stdin, self._process.stdout, b""
        assert stdin is not None
        assert stdout is not None
        os.write(stdin.fileno(), f"{line}\n".encode() if line else b"")
        while select.select([stdout], [], [], ANSWER_SEC_MAX)[0] and (chunk := os.read(stdout.fileno(), 65_536)):
            text += chunk
            try:
                return json.loads(text)
            except ValueError:
                continue
        raise Unavailable(f"`{self._process.args!r}` gave no answer; see what it printed above")

    def finish(self) -> None:
        """Close its input, and wait until it has ended by itself."""
        self._process.communicate(timeout=STOP_SEC_MAX)


class Checkout:
    """A folder after `make install`, or a commit, which is installed once into the user's cache."""

    def __init__(self, name: str) -> None:
        self.name, self.folder = name, Path(name).resolve()
        if not self.folder.is_dir():
            # By its hash: what `HEAD` or a branch names changes.
            resolved = subprocess.run(["git", "rev-parse", name], cwd=ROOT, capture_output=True, text=True, check=False)
            self.folder = Path.home() / ".cache" / "sluicegate" / "bench" / resolved.stdout.strip()[:12]
            if not (self.folder / ".venv" / ".installed").exists():
                install(name, self.folder)
        self.bin_dir = self.folder / ".venv" / "bin"

    def time_command(self, *args: str) -> float:
        """Run a `sluicegate` command and return how many seconds it took."""
        began, command = time.perf_counter(), [str(self.bin_dir / "sluicegate"), *args]
        subprocess.run(
            command, cwd=self.folder, env=build_clean_environment(), capture_output=True, check=True, timeout=60
        )
        return time.perf_counter() - began

    def run_command(self, folder: Path, *args: str) -> str:
        """Run a `sluicegate` command in ``folder``, and return what it printed."""
        command, environment = [str(self.bin_dir / "sluicegate"), *args], build_clean_environment()
        return subprocess.run(
            command, cwd=folder, env=environment, capture_output=True, text=True, check=True, timeout=180
        ).stdout

    @contextmanager
    def running(self, folder: Path, program: str, *args: str) -> Iterator[Program]:
        """Run a program of this installation in ``folder`` during the block, which starts at its first JSON output."""
        with run_process(folder, self.bin_dir / program, *args) as process:
            yield Program(process)


@contextmanager
def run_process(folder: Path, *command: str | Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command in ``folder`` during the block, with pipes for its input and output."""
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=folder, env=build_clean_environment(), stdin=pipe, stdout=pipe) as process:
        try:
            yield process
        finally:
            process.terminate()
            try:
                process.wait(STOP_SEC_MAX)
            finally:
                process.kill()


def wait_for_text(process: subprocess.Popen[bytes], text: str) -> None:
    """Read a process's output up to this text. Raises Unavailable if it ends or is silent."""
    stdout, printed = process.stdout, b""
    assert stdout is not None
    while select.select([stdout], [], [], ANSWER_SEC_MAX)[0] and (chunk := os.read(stdout.fileno(), 65_536)):
        if text.encode() in (printed := printed + chunk):
            return
    raise Unavailable(f"`{process.args!r}` did not print `{text}`: {printed[-500:]!r}")
