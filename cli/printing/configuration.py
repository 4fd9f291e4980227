"""What commands share: the settings, who acts, and which policies are meant."""

from __future__ import annotations

from importlib import resources
from pathlib import Path
from typing import TYPE_CHECKING

from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def settings(*, offline: bool = False) -> Settings:
    """The settings of this call. Raises BadInput, naming the setting or the file.

    A run folder of another format is refused too, unless the command is ``offline``: it works on policy files only.
    """
    from sluicegate.streams.settings import Settings

    loaded = Settings()
    if not offline:
        loaded.check_format()
    return loaded


def speaker(found: Settings, kind: str, given: str) -> str:
    """The named agent or person, or the only one with a key in the run folder. Raises BadInput if there are several."""
    if given:
        return given
    if found.enrolment is not None and found.enrolment.subject:
        return found.enrolment.subject
    from sluicegate.streams.keys.folder import keys_dir

    names = sorted([path.name.split(".", 1)[1].removesuffix(".key") for path in keys_dir(found).glob(f"{kind}.*.key")])
    if len(names) == 1:
        return names[0]
    if not names:
        raise BadInput(f"no {kind} has a key in `{keys_dir(found)}`; start `sluicegate up` once, or put one there")
    raise BadInput(f"give --as; there are keys for {', '.join([f'`{name}`' for name in names])}")


def shipped_policies() -> Path:
    """The folder of the built-in policies."""
    return Path(str(resources.files("sluicegate.policies"))) / "bundles" / "demo"


def policies_folder(found: Settings, given: str = "") -> Path:
    """The named folder, else that of the settings, else the built-in one when nothing is set or exists."""
    if given:
        return Path(given)
    default = type(found).model_fields["policies"].default
    if found.policies == default and not _holds_policies(found.policies):
        return shipped_policies()
    return found.policies


def editable_folder(found: Settings, given: str = "") -> Path:
    """The named folder, else that of the settings; it need not exist. Raises BadInput if it is part of Sluicegate."""
    folder = Path(given) if given else found.policies
    if folder.resolve().is_relative_to(shipped_policies().parent.parent.resolve()):
        raise BadInput(f"`{folder}` is part of Sluicegate itself; name a folder of your own with --policies")
    return folder


def _holds_policies(folder: Path) -> bool:
    """Whether the folder holds policies. In a clone `policies` is the package, which holds none directly."""
    if not folder.is_dir() or folder.resolve() == shipped_policies().parent.parent.resolve():
        return False
    return any(path.suffix in (".yaml", ".yml", ".json") for path in folder.iterdir())
