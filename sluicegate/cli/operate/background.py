"""Run Sluicegate in the background: `sluicegate up --detach` starts it, and `sluicegate down` stops it.

The commands find each other through files in the run folder:

    run/up.lock        locked by the running `up`; contains its process id
    run/up.json        written by `up` when all services are ready
    run/up.sha256      a hash of the settings and of the installation's path with which `up` has started
    run/detach.lock    locked while `up --detach` waits for a start
    run/stopped        written by `down` and deleted by `up`; while it exists, no hook starts the gate
    logs/up.log        the output of a detached `up`

A lock is released when its process exits, so a process id that a crash left behind is never mistaken for a running
`up`.
"""

from __future__ import annotations

import hashlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import typer

from sluicegate.cli.adapter_commands import INTERRUPTED, format_version
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.coding_agents.common import own_gate
from sluicegate.files.atomic import delete_file, make_folder, sync_path, write_atomically
from sluicegate.files.locks import try_lock
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.process.deadline import Deadline
from sluicegate.streams.process.disk import describe_full_disk, is_disk_full
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

LOCK_FILE: Final = "run/up.lock"
START_LOCK_FILE: Final = "run/detach.lock"
READY_FILE: Final = "run/up.json"
FINGERPRINT_FILE: Final = "run/up.sha256"
STOPPED_FILE: Final = "run/stopped"
LOG_FILE: Final = "logs/up.log"
LOCK_SEC_MAX: Final = 1.0
START_SEC_MAX: Final = 3_600.0
"""A last resort. Normally `up` fails much earlier by itself if a part of the start makes no progress."""
STOP_SEC_MAX: Final = 60.0
HELPERS_SEC_MAX: Final = 2.0
"""How long `down` waits for the processes that end only after `up`, such as its fork server."""
POLL_SEC: Final = 0.05


def _open_private(run_dir: Path, name: str, flags: int) -> int:
    for folder in (run_dir, (run_dir / name).parent):
        make_folder(folder)
    return os.open(run_dir / name, os.O_CREAT | flags, 0o600)


@contextmanager
def lock_run_folder(run_dir: Path) -> Iterator[None]:
    """Mark this process as the `up` of a run folder. Raises BadInput if another one runs there."""
    with os.fdopen(_open_private(run_dir, LOCK_FILE, os.O_RDWR), "r+b", buffering=0) as lock:
        if not try_lock(lock, LOCK_SEC_MAX):
            document = read_ready_document(run_dir, find_running_pid(run_dir) or 0)
            other_version = "" if document is None else _describe_other_version(document)
            raise BadInput(
                f"Sluicegate is already running in `{run_dir}`; stop it with `sluicegate down`, or choose another "
                f"`run_dir`{other_version and '; '}{other_version}"
            )
        check_disk(run_dir)
        (run_dir / READY_FILE).unlink(missing_ok=True)
        delete_file(run_dir / STOPPED_FILE, missing_ok=True)
        lock.truncate()
        lock.write(str(os.getpid()).encode())
        try:
            yield
        finally:
            (run_dir / READY_FILE).unlink(missing_ok=True)
            lock.truncate(0)


def record_start(settings: Settings) -> None:
    """Record with which settings, and from which installation, this `up` runs. Raises OSError."""
    write_atomically(settings.run_dir / FINGERPRINT_FILE, _compute_fingerprint(settings))


def is_outdated(settings: Settings) -> bool:
    """Return whether an `up` runs that was started with other settings, or from another installation."""
    with suppress(FileNotFoundError):
        has_changed = (settings.run_dir / FINGERPRINT_FILE).read_bytes() != _compute_fingerprint(settings)
        return has_changed and find_running_pid(settings.run_dir) is not None
    return False


def _compute_fingerprint(settings: Settings) -> bytes:
    return hashlib.sha256(ascii((sys.prefix, settings.model_dump())).encode()).hexdigest().encode()


def check_disk(run_dir: Path) -> None:
    """Raise Unavailable if the disk of the run folder is full."""
    if is_disk_full(run_dir):
        raise Unavailable(describe_full_disk(run_dir))


def get_installed_version() -> str:
    """Return the version that a new process would run."""
    return format_version().split()[-1]


def _describe_other_version(document: dict[str, Any]) -> str:
    """Return a warning if the running `up` has another version than the installed one, or else an empty text."""
    running, installed = str(document.get("version")), get_installed_version()
    if running == installed:
        return ""
    return (
        f"version {escape_line(running, 60)} is still running, but {installed} is installed; "
        "run `sluicegate down` and start it again to use the installed one"
    )


def write_ready_document(run_dir: Path, document: dict[str, Any]) -> None:
    """Write `run/up.json`, which tells other commands that all services are ready."""
    write_atomically(run_dir / READY_FILE, json.dumps(document).encode())


def read_ready_document(run_dir: Path, pid: int) -> dict[str, Any] | None:
    """Return the content of `run/up.json` if the `up` with this process id has written it."""
    with suppress(OSError, ValueError):
        document: dict[str, Any] = json.loads((run_dir / READY_FILE).read_bytes())
        return document if document.get("pid") == pid else None
    return None


def find_running_pid(run_dir: Path) -> int | None:
    """Return the process id of the `up` that runs in a run folder; None if none does."""
    with suppress(FileNotFoundError), (run_dir / LOCK_FILE).open("rb") as lock:
        # Wait briefly: another command may hold the lock for this same check, or `up` may not have written its id yet.
        if not try_lock(lock, 4 * POLL_SEC) and (text := lock.read()).isdigit():
            return int(text)
    return None


def start_detached(out: Output, run_dir: Path, options: Sequence[str]) -> None:
    """Run `up` with these options in a session of its own, and return when all is ready.

    Its output until then is copied to stderr. If no options are given and an `up` already runs, no second one starts.

    Raises:
        typer.Exit: With the exit code of `up`, if that ends first.
        Unavailable: An `up` that was starting has ended, or is not ready in time.
    """
    with os.fdopen(_open_private(run_dir, START_LOCK_FILE, os.O_RDWR), "rb") as lock:
        try_lock(lock, START_SEC_MAX)  # if two start at once, the second waits and then finds the first
        _start_or_find(out, run_dir, options)


def _start_or_find(out: Output, run_dir: Path, options: Sequence[str]) -> None:
    if not options and (pid := find_running_pid(run_dir)) is not None:
        deadline = Deadline(START_SEC_MAX)
        while (document := read_ready_document(run_dir, pid)) is None:
            if find_running_pid(run_dir) != pid or deadline.has_passed:
                raise Unavailable(
                    f"another `sluicegate up` in `{run_dir}` did not become ready; run this command again"
                )
        out.print_json(document)
        out.say(f"already running as process {pid}; for changed settings or policies, run `sluicegate down` first")
        if other_version := _describe_other_version(document):
            out.note(f"warning: {other_version}")
        check_disk(run_dir)
        return
    check_disk(run_dir)  # on a full disk, the new process could not write this error to its log
    command = [sys.executable, "-P", "-m", "sluicegate", "up", *options]
    with os.fdopen(_open_private(run_dir, LOG_FILE, os.O_WRONLY | os.O_APPEND), "ab") as log:
        start_offset = os.fstat(log.fileno()).st_size
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
    try:
        out.print_json(_relay_until_ready(process, run_dir, start_offset))
    except BaseException:  # including Ctrl-C: an abandoned start must not continue in the background
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(STOP_SEC_MAX)
        raise
    out.say(f"running in the background as process {process.pid}; `sluicegate down` stops it")


def _relay_until_ready(process: subprocess.Popen[bytes], run_dir: Path, start_offset: int) -> dict[str, Any]:
    """Copy the log of the starting `up` to stderr until it is ready, and return the content of `run/up.json`."""
    deadline = Deadline(START_SEC_MAX)
    with (run_dir / LOG_FILE).open(encoding="utf-8", errors="replace") as log:
        log.seek(start_offset)
        while not deadline.has_passed:
            exit_code, document = process.poll(), read_ready_document(run_dir, process.pid)
            typer.echo(log.read(), nl=False, err=True)
            if exit_code is not None and 0 < exit_code < INTERRUPTED:
                raise typer.Exit(exit_code)  # `up` has already printed the reason
            if exit_code is not None:
                raise Unavailable("Sluicegate was stopped before it was ready; run this command again")
            if document is not None:
                return document
            time.sleep(POLL_SEC)
    raise Unavailable(f"Sluicegate is not ready after {START_SEC_MAX:g} s; see `{run_dir / LOG_FILE}`")


def down(as_json: JsonOption = False) -> None:
    """Stop the `sluicegate up` that uses this run folder, and wait until it has exited. All data is kept."""
    from sluicegate.streams.settings import find_run_dir

    out, run_dir = Output(as_json), find_run_dir()
    was_running = stop_running(run_dir)
    out.print_json({"stopped": was_running})
    out.say("stopped; the data is kept" if was_running else f"nothing runs in {run_dir}")
    if own_gate.is_set_up() and run_dir == own_gate.get_path(own_gate.RUN_DIR):
        out.note("your coding agents are blocked until you run `sluicegate setup` or `sluicegate up --detach`")


def stop_running(run_dir: Path) -> bool:
    """Stop the `up` of a run folder, and return whether one was running. Raises Unavailable."""
    import psutil

    with suppress(OSError):  # the file may exist already, the run folder may not, or its disk may be full
        (run_dir / STOPPED_FILE).touch(mode=0o600, exist_ok=False)
        sync_path((run_dir / STOPPED_FILE).parent)
    pid = find_running_pid(run_dir)
    if pid is not None:
        try:
            process = psutil.Process(pid)
            # In another container the same id belongs to some other program.
            is_holder = str((run_dir / LOCK_FILE).resolve()) in [file.path for file in process.open_files()]
            processes = process.children(recursive=True)
            if is_holder:
                process.send_signal(signal.SIGTERM)
        except psutil.Error:
            is_holder, processes = False, []
        if not is_holder and find_running_pid(run_dir) == pid:
            raise Unavailable(f"`up` runs in `{run_dir}` as another user, or in a container; stop it there")
        deadline = Deadline(STOP_SEC_MAX)
        while find_running_pid(run_dir) == pid:
            if deadline.has_passed:
                raise Unavailable(
                    f"process {pid} still runs after {STOP_SEC_MAX:g} s; stop it with `kill -9 {pid}`, which loses no "
                    "data"
                )
        psutil.wait_procs(processes, HELPERS_SEC_MAX)
    return pid is not None
