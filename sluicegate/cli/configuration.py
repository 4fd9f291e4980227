"""What commands share: the settings, and who acts."""

from __future__ import annotations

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
