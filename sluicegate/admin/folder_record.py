"""Remember the path of the policy folder, and the folder's content when it was last published.

The record is the file `policy-folder.json` in the run folder. `policy_folder.py` uses the path, so that --policies is
needed only once. `folder_sync.py` uses the content to tell whether the folder or the active policy has changed.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

RECORD_FILE: Final = "policy-folder.json"
Documents = dict[str, Any]
"""Parsed policy documents by file name."""


@dataclass
class FolderRecord:
    """The content of `policy-folder.json`. It only helps to compare: the log alone says which policy is active."""

    path: str | None = None
    """Relative to the run folder's parent if the folder is inside it, so that a project can be moved or copied."""
    setting: str = ""
    """The setting `policies` when ``path`` was recorded. If it changes, the user has chosen another folder."""
    base: Documents | None = None
    """The common ancestor of the folder and the active policy."""
    history: list[str] | None = None
    """The digests of the activations before ``base`` was published. Until one follows, ``base`` is only proposed."""
    built_in: list[str] = field(default_factory=list)
    """Digests of the snapshots that were published from folders of Sluicegate itself."""

    @classmethod
    def load(cls, settings: Settings) -> Self:
        """The record of the run folder; an empty one if there is none. Raises BadInput if it cannot be read."""
        file = settings.run_dir / RECORD_FILE
        try:
            return cls(**json.loads(file.read_bytes()))
        except FileNotFoundError:
            return cls()
        except (OSError, ValueError, TypeError) as error:
            advice = "delete it, and name the folder once with `sluicegate up --policies FOLDER`"
            raise BadInput(f"cannot read `{file}` ({error}); {advice}") from None

    def save(self, settings: Settings) -> None:
        """Write the record atomically. Raises OSError."""
        from sluicegate.streams.keys.folder import write_private

        write_private(settings.run_dir / RECORD_FILE, json.dumps(vars(self)).encode())

    def get_folder(self, settings: Settings) -> Path | None:
        """The remembered folder, as seen from the working folder."""
        return None if self.path is None else _make_relative(settings.run_dir.resolve().parent / self.path, Path.cwd())

    def set_folder(self, settings: Settings, folder: Path) -> None:
        """Remember a folder. A symbolic link is not resolved, because it may point to another release later."""
        absolute = folder.resolve() if ".." in folder.parts else folder.absolute()
        self.path = str(_make_relative(absolute, settings.run_dir.resolve().parent))
        self.setting = str(settings.policies)


def _make_relative(path: Path, start: Path) -> Path:
    return path.relative_to(start) if path.is_relative_to(start) else path
