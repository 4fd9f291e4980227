"""Find the *policy folder*: the folder of policies that a command uses when the user names none.

For example, after `sluicegate up --policies rules`, the run folder remembers `rules`, and a plain `sluicegate policy
publish` publishes that folder. `resolve_policy_folder` has the order of precedence.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from importlib import resources
from pathlib import Path
from typing import TYPE_CHECKING

from sluicegate.admin.folder_record import FolderRecord
from sluicegate.files.atomic import make_folder, write_atomically
from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def get_built_in_folder() -> Path:
    """The folder of the built-in policies."""
    return Path(str(resources.files("sluicegate.policies"))) / "bundles" / "demo"


def is_built_in(folder: Path) -> bool:
    """Whether a folder is part of Sluicegate itself."""
    return folder.resolve().is_relative_to(get_built_in_folder().parent.parent.resolve())


def resolve_policy_folder(settings: Settings, named: str = "") -> Path:
    """Return the named folder, or else the policy folder. The folder need not exist.

    The policy folder is the first of these that applies:

    - the setting `policies`, if it is set and has changed since a folder was remembered;
    - the remembered folder, unless it is built in;
    - the setting `policies`, if it is set or if its default folder holds policies;
    - a built-in folder.
    """
    if named:
        return Path(named)
    record = FolderRecord.load(settings)
    remembered = record.get_folder(settings)
    is_set = settings.policies != type(settings).model_fields["policies"].default
    if is_set and str(settings.policies) != record.setting:
        return settings.policies
    if remembered is not None and not is_built_in(remembered):
        return remembered
    if is_set or has_policies(settings.policies):
        return settings.policies
    return remembered or get_built_in_folder()


def is_policy_folder(settings: Settings, folder: Path) -> bool:
    """Whether commands use this folder by default."""
    return folder.resolve() == resolve_policy_folder(settings).resolve()


def quote_path(path: Path) -> str:
    """Shell-quote a path for a printed command."""
    text = f"./{path}" if str(path).startswith("-") else str(path)
    if text.isprintable():
        return shlex.quote(text)
    return "$'" + "".join(f"\\x{byte:02x}" for byte in os.fsencode(text)) + "'"


def format_folder_argument(settings: Settings, folder: Path, *option: str) -> str:
    """Return the argument that selects this folder in a printed command; empty for the default policy folder."""
    is_default = is_policy_folder(settings, folder) and not is_built_in(folder)
    return "" if is_default else " ".join(("", *option, quote_path(folder)))


def resolve_editable_folder(settings: Settings, named: str = "") -> Path:
    """Resolve the policy folder for writing. Raises BadInput if it is built in, or was remembered and is gone."""
    folder = resolve_policy_folder(settings, named)
    if not named and is_built_in(folder):
        folder = settings.policies
    if is_built_in(folder):
        raise BadInput(f"`{folder}` is part of Sluicegate itself; name a folder of your own with --policies")
    if not named and is_gone(settings, folder):
        raise BadInput(f"the policy folder `{folder}` is gone or empty; name its new place with --policies")
    return folder


def is_gone(settings: Settings, folder: Path) -> bool:
    """Whether this is the remembered folder, and it holds no policies any more."""
    remembered = FolderRecord.load(settings).get_folder(settings)
    is_remembered = remembered is not None and remembered.resolve() == folder.resolve()
    return is_remembered and not (folder.is_file() or has_policies(folder))


def has_policies(folder: Path) -> bool:
    """Return whether the folder holds policies. In a clone of Sluicegate, the package `policies` does not count."""
    if not folder.is_dir() or folder.resolve() == get_built_in_folder().parent.parent.resolve():
        return False
    return any(path.suffix in (".yaml", ".yml", ".json") for path in folder.iterdir())


def write_texts(folder: Path, texts: Mapping[str, str]) -> None:
    """Write each text atomically to the file of that name. Raises BadInput."""
    try:
        for name, text in texts.items():
            path = folder / name
            make_folder(path.parent, 0o777)
            write_atomically(path, text.encode(), mode=None)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise BadInput(f"cannot write to `{folder}`: {reason}; name another folder") from None
