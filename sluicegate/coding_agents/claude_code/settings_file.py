"""Read and write a settings file of Claude Code, for the installers of the hooks and of the sandbox."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any, Final

from sluicegate.coding_agents.common.install import read_text, write_file
from sluicegate.schemas.errors import BadInput

TITLE: Final = "Claude Code"


def build_settings_error(file: Path, problem: object) -> BadInput:
    """Return the error for a settings file whose content has this problem."""
    return BadInput(f"`{file}` is not a valid settings file of {TITLE} ({problem}); correct it first")


def load_settings(file: Path) -> dict[str, Any]:
    """Return the settings in a file. A missing file has none. Raises BadInput, OSError."""
    return parse_settings(file, read_text(file) or "")


def parse_settings(file: Path, text: str) -> dict[str, Any]:
    """Return the settings in the text of a file. Raises BadInput."""
    try:
        # While a command runs in the sandbox, an empty placeholder stands for a missing file.
        settings = json.loads(os.fsencode(text) or b"{}")
    except ValueError as error:
        raise build_settings_error(file, error) from None
    if not isinstance(settings, dict):
        raise build_settings_error(file, "it is not an object")
    return settings


def save_settings(file: Path, settings: dict[str, Any]) -> None:
    """Replace the content of a settings file. Raises OSError."""
    write_file(file, render_settings(settings).encode())


def render_settings(settings: dict[str, Any]) -> str:
    """Return the text of a settings file."""
    return f"{json.dumps(settings, indent=2, ensure_ascii=False)}\n"
