"""Make sure that the id which Claude Code gives a tool call is used as a claim only once at a time.

The proxy uses that id as its claim, so that it gets the job which Claude Code's hook has submitted for the same call.
But the agent API gives a permission again to the same claim. A second request with that id, even to another proxy after
a crash, could then run the tool twice. So each id in use is an empty file in `~/.local/state/sluicegate/mcp`.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from sluicegate.adapters.mcp.messages import hash_json
from sluicegate.files.atomic import make_folder, sync_path
from sluicegate.schemas.errors import BadInput

RETENTION_SEC: Final = 3 * 86_400
"""How long the file of a proxy that has crashed is kept. A job accepts no report after that."""


class ClaimStore:
    """The claims that this user's proxies are using. Raises BadInput if their folder cannot be created."""

    def __init__(self) -> None:
        state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")
        self._folder = state / "sluicegate" / "mcp"
        try:
            make_folder(self._folder)
        except OSError as error:
            raise BadInput(f"cannot make `{self._folder}` ({error.strerror}); set XDG_STATE_HOME to a folder") from None
        for path in self._folder.glob("*"):
            with suppress(OSError):  # another proxy has removed it
                if path.stat().st_mtime < time.time() - RETENTION_SEC:
                    path.unlink()

    def reserve(self, claim: str) -> bool:
        """Reserve a claim, or return False if a call in any proxy has reserved it already."""
        try:
            (self._folder / hash_json(claim)).touch(exist_ok=False)
        except FileExistsError:
            return False
        sync_path(self._folder)
        return True

    def release(self, claim: str) -> None:
        """Release a reserved claim, once its job has been reported or has not started."""
        (self._folder / hash_json(claim)).unlink(missing_ok=True)
