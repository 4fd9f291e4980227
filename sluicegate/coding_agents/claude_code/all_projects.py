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
from sluicegate.coding_agents.common.agent import CodingAgent
from sluicegate.coding_agents.common.hook_script import Connection
from sluicegate.coding_agents.common.install import get_own_file

ROOT: Final = "/"


def _read_json(file: Path) -> dict[str, Any]:
    with suppress(OSError, ValueError, TypeError):
        return dict(json.loads(file.read_bytes()))
    return {}


def _find_root_project() -> Project | None:
    return next((project for project in install.read_projects() if project.folder == ROOT), None)


def _list_entries(event: str) -> list[dict[str, Any]]:
    with suppress(AttributeError, KeyError, TypeError):
        return [
            dict(entry)
            for group in _read_json(install.locate_user_files()[0])["hooks"][event]
            for entry in group["hooks"]
        ]
    return []


def find_problem() -> str | None:
    """Check the user's settings, and those of the project in the current folder."""
    for file in (install.locate_user_files()[0], Path(".claude/settings.json"), Path(install.LOCAL_SETTINGS)):
        settings = _read_json(file)
        if settings.get("disableAllHooks"):
            return f"`{file}` has `disableAllHooks`, so no call is gated; remove that setting"
        match settings:
            case {"enabledPlugins": {"sluicegate@skills-dir": False}}:
                return f"`{file}` turns off the plugin `sluicegate@skills-dir`; remove that line"
    return None


class ClaudeCode(CodingAgent):
    """The hooks of Claude Code for all projects."""

    def list_files(self) -> list[Path]:
        """Return the settings, the script, the records of the changes, and the mod."""
        installer = install.build_installer()
        (settings,) = installer.prepare()
        folder = settings.parent
        return [settings, installer.script, installer.record_file, folder / SANDBOX_RECORD, folder / MOD_FOLDER]

    def read_connection(self) -> Connection | None:
        """Return the connection for all projects, with the token that a session in this shell would send."""
        exported = os.environ.get("SLUICEGATE_TOKEN", "")
        for entry in _list_entries("UserPromptSubmit"):
            if PATH in entry.get("url", ""):
                return Connection(entry["url"].partition(PATH)[0], exported)
        if (project := _find_root_project()) is None:
            return None
        return Connection(project.url, exported or own_gate.read_token(project.url), project.ca_file)

    def is_complete(self) -> bool:
        """Return whether the mod and the hook for each event exist."""
        texts = [json.dumps(_list_entries(event)) for event in install.EVENTS]
        has_mod = (install.locate_user_files()[0].parent / MOD_FILE).exists()
        return has_mod and all(PATH in one or SCRIPT_NAME in one for one in texts)

    def install(self, url: str, token: str) -> None:
        """Add the project `/`. The script reads the token from the gate's file."""
        project = _find_root_project() or Project(ROOT, "/.git", url, f"{WAIT_SEC:g}", "", "", "")
        for other in install.read_projects():  # if the gate has a new port, confined projects must follow it
            if other.url == project.url != url and other.folder != ROOT and Path(other.folder).is_dir():
                install.set_project(Path(other.folder), other._replace(url=url))
        install.set_project(Path(ROOT), project._replace(url=url))

    def remove(self) -> list[Path]:
        """Remove the project `/`. The hooks stay in the settings if another project still needs them."""
        install.set_project(Path(ROOT), None)
        for suffix in (".json", ".heard"):  # version 0.4.0 kept a copy of the settings in the first one
            get_own_file(self.name, suffix).unlink(missing_ok=True)
        return [install.locate_user_files()[0]]
