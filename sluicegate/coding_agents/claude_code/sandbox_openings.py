"""Find the settings of Claude Code that would let a script out of its sandbox, for `sluicegate status`.

Claude Code has many such settings, and new versions add more. So a key under `sandbox` counts as an opening unless it
is known to be harmless. For example, `network.allowAllUnixSockets` lets a script run commands in the user's tmux.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Any, Final

from sluicegate.coding_agents.claude_code.hook_script import WRITABLE
from sluicegate.coding_agents.claude_code.settings_file import load_settings

_GROUPS: Final = ("sandbox", "sandbox.filesystem", "sandbox.network", "permissions")
_KNOWN_KEYS: Final = (
    "enabled failIfUnavailable autoAllowBashIfSandboxed allowUnsandboxedCommands ignoreViolations credentials "
    "filesystem.denyRead filesystem.denyWrite filesystem.allowRead filesystem.allowWrite "
    "network.allowedDomains network.deniedDomains network.strictAllowlist network.allowLocalBinding"
).split()
"""These keys under `sandbox` are harmless, or their paths are checked."""
_EDIT_RULE: Final = re.compile(r"(?:Edit|Write)\(/?(.+)\)")
"""In a rule, `/src` is relative to the project, and `//srv` is absolute."""


def is_literal(pattern: str) -> bool:
    """Return whether a pattern of paths has no wildcard."""
    return not any(sign in pattern for sign in "*?[{")


def find_opening(
    file: Path, base: Path, *, checkouts: Sequence[Path], keys: Sequence[Path], programs: Sequence[Path]
) -> str | None:
    """Return which setting in a file opens the sandbox, with the remedy. Raises BadInput, OSError.

    Args:
        file: A settings file, which may be missing.
        base: The folder to which its relative paths refer.
        checkouts: The folders of the project, in which scripts may write anyway.
        keys: The folders with the gate's keys.
        programs: The folders on the PATH that the sandbox does not protect by name.
    """
    writable = [*checkouts, *(_resolve(name, base) for name in WRITABLE)]
    own_entries = [*WRITABLE, *(str(checkout / ".git") for checkout in checkouts)]
    for key, value in _iter_settings(load_settings(file)):
        if value and key.startswith("sandbox.") and key.removeprefix("sandbox.") not in _KNOWN_KEYS:
            return f"`{key}` in `{file}` may let scripts out of the sandbox; remove it"
        for entry in map(str, value if isinstance(value, list) else ()):
            setting, rule = f"`{entry}` under `{key}` in `{file}`", _EDIT_RULE.fullmatch(entry)
            if key == "sandbox.filesystem.allowRead":
                opened = _resolve(entry, base)
                if any(opened.is_relative_to(one) or one.is_relative_to(opened) for one in keys):
                    return f"{setting} covers the gate's keys; remove or narrow it"
            is_folder = key in ("sandbox.filesystem.allowWrite", "permissions.additionalDirectories")
            if entry not in own_entries and (is_folder or (rule and key == "permissions.allow")):
                opened = _resolve(rule[1] if rule else entry, base)
                if _has_programs(opened, programs, writable):
                    return f"{setting} lets scripts change your programs or their settings; remove or narrow it"
    return None


def _iter_settings(settings: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in settings.items():
        if prefix + name in _GROUPS and isinstance(value, dict):
            yield from _iter_settings(value, f"{prefix}{name}.")
        else:
            yield prefix + name, value


def _resolve(pattern: str, base: Path) -> Path:
    """Return the folder in which the matches of a pattern lie."""
    parts = Path(os.path.expanduser(pattern)).parts  # noqa: PTH111  # `Path` raises for an unknown user
    return base.joinpath(*takewhile(is_literal, parts)).resolve()


def _has_programs(opened: Path, programs: Sequence[Path], writable: Sequence[Path]) -> bool:
    """Return whether a path covers programs, or lies among the hidden files of the home folder, which start others."""
    home = Path.home().resolve()
    if opened.parent in programs or any(one.is_relative_to(opened) for one in (home, *programs)):
        return True
    is_hidden = opened.is_relative_to(home) and opened.relative_to(home).parts[0].startswith(".")
    return is_hidden and not any(opened.is_relative_to(one) for one in writable if one.is_relative_to(home))
