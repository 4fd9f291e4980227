"""Put the hooks of a coding agent into the user's own settings, and take them out again.

The hooks of every agent run a script, such as `codex.sh`. Beside that script, `codex.json` records each changed file as
it was before the installation. With that record, a removal restores a file byte for byte, unless the user has changed
the file in the meantime.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.agent import FileEdit
from sluicegate.files.atomic import make_folder, write_atomically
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
    make_folder(file.parent, 0o777)
    write_atomically(file, content, mode=file.stat().st_mode & 0o777 if file.exists() else 0o600)


def read_text(file: Path) -> str | None:
    """Return a file's text with its own line endings; None if there is no such file."""
    return os.fsdecode(file.read_bytes()) if file.exists() else None


def remove_empty_folders(folders: Sequence[Path]) -> None:
    """Remove those of these folders that have no other content, the deepest ones first."""
    for folder in sorted(folders, reverse=True):
        with suppress(OSError):
            folder.rmdir()


@dataclass(frozen=True)
class Installer:
    """Changes the settings of one agent. The methods raise OSError, or BadInput if a file cannot be parsed.

    Attributes:
        title: The agent's name in error messages.
        script: The script that the hooks run.
        edits: How the hooks get into each of the user's files.
    """

    title: str
    script: Path
    edits: Sequence[FileEdit]

    @property
    def record_file(self) -> Path:
        """The record of the user's files as they were, and of the folders that the installation has created."""
        return self.script.with_suffix(".json")

    def prepare(self) -> dict[Path, str]:
        """Return the text that `install` would write to each of the user's files."""
        return {edit.path: self._apply(edit.path, edit.add) for edit in self.edits}

    def install(self, own_files: Mapping[Path, bytes]) -> None:
        """Write Sluicegate's own files, including the script, and add the hooks. On BadInput nothing is written."""
        texts, record = self.prepare(), self._read_record()
        new_folders = {str(folder) for file in (*own_files, *texts) for folder in file.parents if not folder.exists()}
        for edit in self.edits:
            before = read_text(edit.path)
            if before and (before == texts[edit.path] or self.script.name in before):  # it has hooks already
                before = self._apply(edit.path, edit.remove) or None
            record.setdefault(str(edit.path), {"before": before, "folders": sorted(new_folders)})
        for file, content in own_files.items():
            write_file(file, content)
        write_file(self.record_file, json.dumps(record).encode())
        # The settings come last. If they named a script that does not exist, every call would be blocked.
        for file, text in texts.items():
            write_file(file, os.fsencode(text))

    def remove(self, *own_files: Path) -> list[Path]:
        """Remove the hooks, their script and these further files, and return the user's files that had hooks."""
        record, changed = self._read_record(), []
        for edit in self.edits:
            without_hooks = self._apply(edit.path, edit.remove)
            if without_hooks == (read_text(edit.path) or ""):
                continue
            changed.append(edit.path)
            restored = _choose_restored_text(edit, without_hooks, record.get(str(edit.path), {}).get("before"))
            if restored is None:
                edit.path.resolve().unlink()
            else:
                write_file(edit.path, os.fsencode(restored))
        for file in (self.script, self.record_file, *own_files):
            file.unlink(missing_ok=True)
        remove_empty_folders([Path(folder) for entry in record.values() for folder in entry["folders"]])
        return changed

    def _apply(self, file: Path, change: Callable[[str], str]) -> str:
        try:
            return change(read_text(file) or "")
        except ValueError as error:
            problem = f"`{file}` is not a valid settings file of {self.title} ({error})"
            raise BadInput(f"{problem}; correct it first") from None

    def _read_record(self) -> dict[str, Any]:
        """Return the record. Without it, a removal still works, but may reformat a file."""
        with suppress(ValueError, TypeError):
            return dict(json.loads(read_text(self.record_file) or "{}"))
        return {}


def _choose_restored_text(edit: FileEdit, without_hooks: str, before: str | None) -> str | None:
    """Return the text from before the installation if it lacks none of the user's changes. None stands for no file."""
    if without_hooks == edit.remove(edit.add(before or "")):
        return before
    return without_hooks or None
