"""Install the plugin. opencode loads each file in its folder `plugins`, so none of the user's settings change."""

from __future__ import annotations

import json
import os
from importlib.resources import files
from pathlib import Path
from typing import Final

from sluicegate.coding_agents.common.agent import FileEdit
from sluicegate.coding_agents.common.hook_script import BLOCKED, TIMEOUT_SEC, UNREVIEWED, WAITING

_FIRST_WORDS: Final = "// Sluicegate's plugin for opencode."
_GRACE_SEC: Final = 10
"""How much longer than the script's own limit the plugin waits. opencode itself would wait for ever."""


def render_plugin(script: Path) -> str:
    """Return the text of the plugin that runs this script."""
    timeout_ms = (TIMEOUT_SEC + _GRACE_SEC) * 1000
    settings = {
        "script": str(script),
        "timeoutMs": timeout_ms,
        "blocked": BLOCKED,
        "unreviewed": UNREVIEWED,
        "waiting": WAITING,
    }
    template = files("sluicegate.coding_agents.opencode").joinpath("plugin.js").read_text(encoding="utf-8")
    return template.replace("__SETTINGS__", json.dumps(settings, indent=2))


def list_edits(script: Path) -> list[FileEdit]:
    """Return the edit that creates the plugin.

    `OPENCODE_CONFIG_DIR` does not count. It only adds a folder, and opencode still loads the plugins of this one.
    """

    def add(text: str) -> str:
        if text and not text.startswith(_FIRST_WORDS):
            raise ValueError("another plugin has the name that Sluicegate needs")
        return render_plugin(script)

    folder = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "opencode"
    return [FileEdit(folder / "plugins/sluicegate.js", add, lambda text: "" if text.startswith(_FIRST_WORDS) else text)]


def find_problem() -> str | None:
    """Return what keeps opencode from loading the plugin, or None. No settings file can turn a plugin off."""
    if os.environ.get("OPENCODE_PURE", "").lower() in ("", "0", "false", "no", "off", "n"):
        return None
    return "OPENCODE_PURE is set, so opencode loads no plugins and runs every call unjudged; unset it"
