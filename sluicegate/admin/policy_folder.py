"""Which folder of policies is meant when a command names none."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from importlib import resources
from pathlib import Path
from typing import TYPE_CHECKING

from sluicegate.admin.folder_record import FolderRecord
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.files.atomic import write_atomically

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def shipped_policies() -> Path:
    """The folder of the built-in policies."""
    return Path(str(resources.files("sluicegate.policies"))) / "bundles" / "demo"


def is_built_in(folder: Path) -> bool:
    """Whether a folder is part of Sluicegate itself."""
    return folder.resolve().is_relative_to(shipped_policies().parent.parent.resolve())


def policies_folder(found: Settings, given: str = "") -> Path:
    """The named folder, else the policy folder; it need not exist.

    That is the one that the run folder remembers, unless the setting `policies` has changed since. Without one it is
    that of the setting, and a built-in one only if the user has none at all.
    """
    if given:
        return Path(given)
    record = FolderRecord.load(found)
    remembered = record.get_folder(found)
    is_set = found.policies != type(found).model_fields["policies"].default
    if is_set and str(found.policies) != record.setting:
        return found.policies
    if remembered is not None and not is_built_in(remembered):
        return remembered
    return found.policies if is_set or _holds_policies(found.policies) else remembered or shipped_policies()


def is_policy_folder(found: Settings, folder: Path) -> bool:
    """Whether commands take this folder when none is named."""
    return folder.resolve() == policies_folder(found).resolve()


def quote_path(path: Path) -> str:
    """A path as one word of a printed command, which a shell reads back unchanged."""
    text = f"./{path}" if str(path).startswith("-") else str(path)
    if text.isprintable():
        return shlex.quote(text)
    return "$'" + "".join(f"\\x{byte:02x}" for byte in os.fsencode(text)) + "'"


def folder_argument(found: Settings, folder: Path, *option: str) -> str:
    """What to append to a printed command so that it takes this folder: nothing for the user's policy folder."""
    is_default = is_policy_folder(found, folder) and not is_built_in(folder)
    return "" if is_default else " ".join(("", *option, quote_path(folder)))


def editable_folder(found: Settings, given: str = "") -> Path:
    """As `policies_folder`, to write to. Raises BadInput if it is part of Sluicegate, or was remembered and is gone."""
    folder = policies_folder(found, given)
    if not given and is_built_in(folder):
        folder = found.policies
    if is_built_in(folder):
        raise BadInput(f"`{folder}` is part of Sluicegate itself; name a folder of your own with --policies")
    if not given and is_gone(found, folder):
        raise BadInput(f"the policy folder `{folder}` is gone or empty; name its new place with --policies")
    return folder


def is_gone(found: Settings, folder: Path) -> bool:
    """Whether this is the remembered folder, and it holds no policies any more."""
    remembered = FolderRecord.load(found).get_folder(found)
    is_remembered = remembered is not None and remembered.resolve() == folder.resolve()
    return is_remembered and not (folder.is_file() or _holds_policies(folder))


def _holds_policies(folder: Path) -> bool:
    """Whether the folder holds policies. In a clone `policies` is the package, which holds none directly."""
    if not folder.is_dir() or folder.resolve() == shipped_policies().parent.parent.resolve():
        return False
    return any(path.suffix in (".yaml", ".yml", ".json") for path in folder.iterdir())


def write_texts(folder: Path, texts: Mapping[str, str]) -> None:
    """Write files by name, each whole or not at all. Raises BadInput."""
    try:
        for name, text in texts.items():
            path = folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            write_atomically(path, text.encode(), mode=None)
    except OSError as problem:
        reason = (problem.strerror or str(problem)).lower()
        raise BadInput(f"cannot write to `{folder}`: {reason}; name another folder") from None
