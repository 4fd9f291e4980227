"""A coding agent whose hooks run the shared script, and are answered by the shared endpoints.

For the agent `codex`, the folder `~/.config/sluicegate/hooks` has these files:

    codex.sh         the script that each hook runs
    codex.headers    the token and the options
    codex.heard      written whenever the script has got an answer
    codex.json       the installer's record of the changed files
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sluicegate.coding_agents.common.agent import CallAnswer, CodingAgent, Event, FileEdit, ResultAnswer
from sluicegate.coding_agents.common.hook_script import Connection, parse_connection, render_headers, render_script
from sluicegate.coding_agents.common.install import Installer, get_own_file, read_text, remove_empty_folders
from sluicegate.coding_agents.common.tools import Tool
from sluicegate.schemas.errors import BadInput


@dataclass(frozen=True, kw_only=True)
class CommandHookAgent(CodingAgent):
    """Any of the agents but Claude Code, whose projects, mod and sandbox need a script and endpoints of their own.

    Attributes:
        tools: What each of its own tools does, by name.
        parse_event: Translates an event, given its name, its body and the folder that the hook has reported. Raises
            KeyError, TypeError or ValueError if the body has another shape than expected.
        build_answer: Returns the JSON that the hook prints for an event. The answer is None for a `Prompt` or an `End`.
        list_edits: Returns the edits that install the hooks, given the path of the script that each hook must run.
    """

    tools: Mapping[str, Tool]
    parse_event: Callable[[str, dict[str, Any], str | None], Event]
    build_answer: Callable[[Event, CallAnswer | ResultAnswer | None], dict[str, Any]]
    list_edits: Callable[[Path], Sequence[FileEdit]]

    @property
    def _script(self) -> Path:
        return get_own_file(self.name, ".sh")

    @property
    def headers_file(self) -> Path:
        """The file with the token and the options."""
        return get_own_file(self.name, ".headers")

    def _build_installer(self) -> Installer:
        return Installer(self.title, self._script, self.list_edits(self._script))

    def list_files(self) -> list[Path]:
        """Return the agent's settings files."""
        return list(self._build_installer().prepare())

    def read_connection(self) -> Connection | None:
        """Return the stored connection; None if the script or its headers are missing or damaged."""
        with suppress(KeyError, ValueError):
            return parse_connection(read_text(self._script) or "", read_text(self.headers_file) or "")
        return None

    def is_complete(self) -> bool:
        """Return whether the script and its headers exist, and installing again would change no settings."""
        has_files = self._script.exists() and self.headers_file.exists()
        return has_files and all(read_text(file) == text for file, text in self._build_installer().prepare().items())

    def install(self, url: str, token: str) -> None:
        """Install the hooks with the options that they had before."""
        connection = self.read_connection() or Connection(url, token)
        self.connect(connection._replace(url=url, token=token))

    def connect(self, connection: Connection) -> None:
        """Install or update the hooks with these options. Raises BadInput before anything is written, or OSError."""
        if shutil.which("curl") is None:
            raise BadInput("the hooks need `curl`; install it")
        if not "".join(map(str, connection)).isprintable():
            raise BadInput("the URL, the token or an option has a line break or another control character; remove it")
        script = os.fsencode(render_script(self.name, self.title, connection))
        self._build_installer().install({self.headers_file: render_headers(connection).encode(), self._script: script})

    def remove(self) -> list[Path]:
        """Remove the hooks and the stored token."""
        changed = self._build_installer().remove(self.headers_file, get_own_file(self.name, ".heard"))
        remove_empty_folders(self._script.parents[:2])  # the installation of another agent may have created them
        return changed
