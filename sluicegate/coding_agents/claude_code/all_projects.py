"""Gate all of a user's projects in Claude Code, for `sluicegate setup`.

The hooks' script gets the project `/`, which applies wherever no other project does. Hooks of type `http` would need an
exported token, and do not work under Claude Code's own sandbox.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from sluicegate.adapters.client import WAIT_SEC
from sluicegate.coding_agents.claude_code import install
from sluicegate.coding_agents.claude_code.hook_script import MOD_FILE, MOD_FOLDER, PATH, SCRIPT_NAME, Project
from sluicegate.coding_agents.claude_code.sandbox_settings import SANDBOX_RECORD
from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.hook_script import Connection
from sluicegate.coding_agents.common.install import get_own_file, write_file

ROOT: Final = "/"


def _read_json(file: Path) -> dict[str, Any]:
    with suppress(OSError, ValueError, TypeError):
        return dict(json.loads(file.read_bytes()))
    return {}


def _find_root_project() -> Project | None:
    return next((project for project in install.read_projects() if project.folder == ROOT), None)


class ClaudeCodeHooks:
    """Claude Code's hooks. `installations.Hooks` describes the methods."""

    name, title = "claude", "Claude Code"

    def __init__(self) -> None:
        self._settings, self._script = install.locate_user_files()
        self._record = get_own_file(self.name, ".json")

    def list_files(self) -> list[Path]:
        """Return the settings, the script, the record of the sandbox's entries, and the mod."""
        install.check_user_settings()
        return [self._settings, self._script, *(self._settings.parent / one for one in (SANDBOX_RECORD, MOD_FOLDER))]

    def read_connection(self) -> Connection | None:
        """Return the connection for all projects, with the token that a session in this shell would send."""
        exported = os.environ.get("SLUICEGATE_TOKEN", "")
        for entry in self._list_entries("UserPromptSubmit"):
            if PATH in entry.get("url", ""):
                return Connection(entry["url"].partition(PATH)[0], exported)
        if (project := _find_root_project()) is None:
            return None
        return Connection(project.url, exported or own_gate.read_token(project.url), project.ca_file)

    def _list_entries(self, event: str) -> list[dict[str, Any]]:
        with suppress(AttributeError, KeyError, TypeError):
            return [dict(entry) for group in _read_json(self._settings)["hooks"][event] for entry in group["hooks"]]
        return []

    def find_problem(self) -> str | None:
        """Check the user's settings, and those of the project in the current folder."""
        for file in (self._settings, *(Path(".claude", name) for name in ("settings.json", "settings.local.json"))):
            settings = _read_json(file)
            if settings.get("disableAllHooks"):
                return f"`{file}` has `disableAllHooks`, so no call is gated; remove that setting"
            match settings:
                case {"enabledPlugins": {"sluicegate@skills-dir": False}}:
                    return f"`{file}` turns off the plugin `sluicegate@skills-dir`; remove that line"
        return None

    def is_complete(self) -> bool:
        """Return whether the mod and the hook for each event exist."""
        texts = [json.dumps(self._list_entries(event)) for event in install.EVENTS]
        return (self._settings.parent / MOD_FILE).exists() and all(PATH in one or SCRIPT_NAME in one for one in texts)

    def install(self, url: str, token: str) -> None:
        """Add the project `/`, and remember the earlier settings. The script reads the token from the gate's file."""
        if not self._record.exists():
            before = os.fsdecode(self._settings.read_bytes()) if self._settings.exists() else None
            parents = (*self._script.parents, (self._settings.parent / MOD_FOLDER).parent)
            record = {"before": before, "folders": [str(folder) for folder in parents if not folder.exists()]}
            write_file(self._record, json.dumps(record).encode())
        project = _find_root_project() or Project(ROOT, "/.git", url, f"{WAIT_SEC:g}", "", "", "")
        for other in install.read_projects():  # if the gate has a new port, confined projects must follow it
            if other.url == project.url != url and other.folder != ROOT and Path(other.folder).is_dir():
                install.set_project(Path(other.folder), other._replace(url=url))
        install.set_project(Path(ROOT), project._replace(url=url))

    def remove(self) -> None:
        """Remove the project `/`. If the settings then mean what they did before, restore their text too."""
        install.set_project(Path(ROOT), None)
        record = _read_json(self._record)
        before = record.get("before")
        if record and self._settings.exists() and _read_json(self._settings) == json.loads(before or "{}"):
            if before is None:
                self._settings.unlink()
            else:
                write_file(self._settings, os.fsencode(before))
        for folder in sorted(record.get("folders", ()), reverse=True):
            with suppress(OSError):  # a folder stays if it has other files
                Path(folder).rmdir()
        for suffix in (".json", ".heard"):
            get_own_file(self.name, suffix).unlink(missing_ok=True)
