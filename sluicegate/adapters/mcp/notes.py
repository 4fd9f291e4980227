"""Remember on disk which job belongs to a tool call, until the client has received the call's result.

MCP has no id for a call that outlives a connection. Without these *notes*, a model that repeats a waiting call, perhaps
after a restart, would open a second job, and both jobs could be approved and run.

A note is a small file in `~/.local/state/sluicegate/mcp`. Its name is a hash of the agent, the server, the tool and the
arguments. It contains the job's id, followed by ` started` once the server has received the call. A note is only a
hint, because the agent API compares the job's content itself.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO, Final

from sluicegate.adapters.mcp.server import RESPONSE_TIMEOUT_SEC
from sluicegate.files.locks import try_lock
from sluicegate.schemas.errors import BadInput

RETENTION_SEC: Final = 3 * 86_400
"""How long a note is kept. An equal call after that is a new job."""
POLL_SEC: Final = 0.05


def hash_json(*parts: Any) -> str:
    """Return 32 hex digits that are equal for equal JSON. The order of keys matters, as it does for the agent API."""
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:32]


class CallNote:
    """The note of one call. ``job_id`` is empty in a new one; ``started`` says that the server got the call."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        file.seek(0)
        self.job_id, _, started = file.read().decode(errors="replace").partition(" ")
        self.started = bool(started)

    def write(self, job_id: str, *, started: bool = False) -> None:
        self.job_id, self.started = job_id, started
        self._file.truncate(0)
        content = f"{job_id} started" if started else job_id
        self._file.write(content.encode())


class CallNoteStore:
    """This user's notes; ``owner`` separates agents and servers. Raises BadInput if their folder cannot be created."""

    def __init__(self, *owner: str) -> None:
        state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")
        self._folder, self._owner = state / "sluicegate" / "mcp", owner
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise BadInput(f"cannot make `{self._folder}` ({error.strerror}); set XDG_STATE_HOME to a folder") from None

    @asynccontextmanager
    async def lock(self, tool: str, arguments: Any) -> AsyncIterator[CallNote]:
        """Lock and yield the note of a call. Raises OSError.

        An equal call, even in another proxy, waits until the block ends. But if the first call's tool is already
        running, the equal call gets a separate note, and so a separate job.
        """
        number = 0
        deadline = time.monotonic() + RESPONSE_TIMEOUT_SEC
        while time.monotonic() < deadline:
            with (self._folder / hash_json(self._owner, tool, arguments, number)).open("a+b", buffering=0) as file:
                if _lock_existing(file):
                    yield CallNote(file)
                    return
                if CallNote(file).started:
                    number += 1
            await asyncio.sleep(POLL_SEC)
        raise TimeoutError("an equal call does not end")

    def reserve(self, claim: str) -> bool:
        """Reserve a claim, or return False if a call in any proxy has reserved it already.

        The agent API would give the same permission to two calls with the same claim, so the tool could run twice.
        """
        try:
            (self._folder / hash_json(claim)).touch(exist_ok=False)
        except FileExistsError:
            return False
        return True

    def release(self, claim: str) -> None:
        """Release a reserved claim, once its job has finished or will not run."""
        (self._folder / hash_json(claim)).unlink(missing_ok=True)

    def forget(self, job_id: str) -> None:
        """Remove the note of a job, so that the next equal call is a new job. Also remove all expired notes."""
        for path in self._folder.glob("*"):
            with suppress(OSError), path.open("rb") as file:
                if CallNote(file).job_id == job_id or path.stat().st_mtime < time.time() - RETENTION_SEC:
                    path.unlink()


def _lock_existing(file: BinaryIO) -> bool:
    return try_lock(file) and os.fstat(file.fileno()).st_nlink > 0  # whoever had the lock may have removed the file
