"""Put the hooks of a coding agent into the user's own settings, and take them out again.

For the agent `codex`, the folder `~/.config/sluicegate/hooks` has these files:

    codex.sh         the script that each hook runs
    codex.headers    the token and the options
    codex.heard      written whenever the script has got an answer
    codex.json       each changed file as it was before and after the installation

With the last one, a removal restores a file byte for byte, unless the user has changed that file in the meantime.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.agent import CodingAgent
from sluicegate.coding_agents.common.hook_script import Connection, parse_connection, render_headers, render_script
from sluicegate.files.atomic import write_atomically
from sluicegate.schemas.errors import BadInput


def get_own_file(name: str, suffix: str) -> Path:
    """Return the path of one of an agent's files in Sluicegate's folder."""
    return own_gate.get_path(f"hooks/{name}{suffix}")


def is_checkout(folder: Path) -> bool:
    """Return whether a folder is the top of a git checkout. The sandbox of Codex can leave an empty `.git` behind."""
    return (folder / ".git").is_file() or os.access(folder / ".git/config", os.F_OK)


def write_file(file: Path, content: bytes) -> None:
    """Replace a file atomically, because a running agent may read it. A new file is for the user only."""
    file = file.resolve()  # a symlink stays a symlink
    file.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(file, content, mode=file.stat().st_mode & 0o777 if file.exists() else 0o600)


def _read_text(file: Path) -> str | None:
    return os.fsdecode(file.read_bytes()) if file.exists() else None


def _apply(agent: CodingAgent, file: Path, change: Callable[[str], str], text: str | None) -> str:
    try:
        return change(text or "")
    except ValueError as error:
        raise BadInput(f"`{file}` is not a valid settings file of {agent.title} ({error}); correct it first") from None


def _read_record(agent: CodingAgent) -> dict[str, Any]:
    """Return the record of the changed files. Without it, a removal still works, but may reformat a file."""
    with suppress(ValueError, TypeError):
        return dict(json.loads(_read_text(get_own_file(agent.name, ".json")) or "{}"))
    return {}


def list_changed_files(agent: CodingAgent) -> list[Path]:
    """Return the user's files that `install_hooks` would change. Raises BadInput if it could not, or OSError."""
    edits = agent.list_edits(get_own_file(agent.name, ".sh"))
    for edit in edits:
        _apply(agent, edit.path, edit.add, _read_text(edit.path))
    return [edit.path for edit in edits]


def read_connection(agent: CodingAgent) -> Connection | None:
    """Return how an agent's hooks reach their gate; None if their script is missing or damaged. Raises OSError."""
    script, headers = (_read_text(get_own_file(agent.name, suffix)) or "" for suffix in (".sh", ".headers"))
    with suppress(KeyError, ValueError):
        return parse_connection(script, headers)
    return None


def install_hooks(agent: CodingAgent, connection: Connection) -> list[Path]:
    """Install or update an agent's hooks, and return the user's files that have them.

    Raises BadInput, before anything is written, if a settings file cannot be parsed. Raises OSError.
    """
    if shutil.which("curl") is None:
        raise BadInput("the hooks need `curl`; install it")
    if not "".join(map(str, connection)).isprintable():
        raise BadInput("the URL, the token or an option has a line break or another control character; remove it")
    script, record = get_own_file(agent.name, ".sh"), _read_record(agent)
    edits = agent.list_edits(script)
    for edit in edits:
        text, earlier = _read_text(edit.path), record.get(str(edit.path), {})
        after = _apply(agent, edit.path, edit.add, text)
        if text is not None and earlier.get("after") == text:
            before = earlier["before"]
        elif after == text or earlier:  # the text may have our hooks already
            before = _apply(agent, edit.path, edit.remove, text) or None
        else:
            before = text
        new_folders = [str(folder) for folder in edit.path.parents if not folder.exists()]
        record[str(edit.path)] = {"before": before, "after": after, "folders": earlier.get("folders") or new_folders}
    # The settings must never name a script that does not exist, because that blocks every call.
    write_file(get_own_file(agent.name, ".headers"), render_headers(connection).encode())
    write_file(script, os.fsencode(render_script(agent.name, agent.title, connection)))
    write_file(get_own_file(agent.name, ".json"), json.dumps(record).encode())
    for edit in edits:
        write_file(edit.path, os.fsencode(record[str(edit.path)]["after"]))
    return [edit.path for edit in edits]


def remove_hooks(agent: CodingAgent) -> list[Path]:
    """Remove an agent's hooks and its stored token, and return the user's files that had hooks.

    Raises BadInput if a settings file cannot be parsed, or OSError.
    """
    script, record, changed = get_own_file(agent.name, ".sh"), _read_record(agent), []
    folders = [script.parent, script.parent.parent]
    for edit in agent.list_edits(script):
        text, earlier = _read_text(edit.path), record.get(str(edit.path), {})
        folders += map(Path, earlier.get("folders", ()))
        if text is None:
            continue
        is_untouched = earlier.get("after") == text
        restored = earlier["before"] if is_untouched else _apply(agent, edit.path, edit.remove, text) or None
        if restored == text or (restored is None and not text):
            continue
        changed.append(edit.path)
        if restored is None:
            edit.path.resolve().unlink()
        else:
            write_file(edit.path, os.fsencode(restored))
    for suffix in (".sh", ".headers", ".json", ".heard"):
        get_own_file(agent.name, suffix).unlink(missing_ok=True)
    for folder in sorted(folders, reverse=True):
        with suppress(OSError):  # a folder stays if it has other files
            folder.rmdir()
    return changed


def are_hooks_installed(agent: CodingAgent) -> bool:
    """Return whether all of an agent's hooks are in its settings. Raises BadInput, OSError."""
    script = get_own_file(agent.name, ".sh")
    texts = ((edit, _read_text(edit.path)) for edit in agent.list_edits(script))
    has_files = script.exists() and get_own_file(agent.name, ".headers").exists()
    return has_files and all(_apply(agent, edit.path, edit.add, text) == text for edit, text in texts)
