"""Read and write a settings file of Claude Code, for the installers of the hooks and of the sandbox."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from sluicegate.coding_agents.common.install import write_file
from sluicegate.schemas.errors import BadInput


def build_settings_error(file: Path, problem: object) -> BadInput:
    """Return the error for a settings file whose content has this problem."""
    return BadInput(f"`{file}` is not a valid settings file of Claude Code ({problem}); correct it first")


def load_settings(file: Path) -> dict[str, Any]:
    """Return the settings in a file. A missing file has none. Raises BadInput, OSError."""
    try:
        # While a command runs in the sandbox, an empty placeholder stands for a missing file.
        settings = json.loads(file.read_bytes() or b"{}") if file.exists() else {}
    except ValueError as error:
        raise build_settings_error(file, error) from None
    if not isinstance(settings, dict):
        raise build_settings_error(file, "it is not an object")
    return settings


def save_settings(file: Path, settings: dict[str, Any]) -> None:
    """Replace the content of a settings file. Raises OSError."""
    write_file(file, f"{json.dumps(settings, indent=2, ensure_ascii=False)}\n".encode())
