"""Helpers that all commands share: load the settings, and find the agent or person who acts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

NAMES_MAX: Final = 20
"""How many agents or people a message lists."""


def load_settings(*, offline: bool = False) -> Settings:
    """Load the settings. Raises BadInput, naming the faulty setting or file.

    A run folder of another format is refused too, unless the command is ``offline``: it works on policy files only.
    """
    from sluicegate.streams.settings import Settings

    settings = Settings()
    if not offline:
        settings.check_format()
    return settings


def resolve_actor(settings: Settings, kind: str, name_option: str) -> str:
    """Return the agent or person who runs a command. ``kind`` is `agent` or `person`.

    This is the name given with --as, else the subject of this host's enrolment, else the only one with a key in the run
    folder. Raises BadInput if the run folder has no such key, or several.
    """
    if name_option:
        return name_option
    if settings.enrolment is not None and settings.enrolment.subject:
        return settings.enrolment.subject
    from sluicegate.streams.keys.folder import get_keys_dir

    names = sorted(
        [path.name.split(".", 1)[1].removesuffix(".key") for path in get_keys_dir(settings).glob(f"{kind}.*.key")]
    )
    if len(names) == 1:
        return names[0]
    if not names:
        raise BadInput(
            f"no {kind} has a key in `{get_keys_dir(settings)}`; start `sluicegate up` once, or put one there"
        )
    listed = ", ".join(f"`{name}`" for name in names[:NAMES_MAX])
    others = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    raise BadInput(f"give --as; there are keys for {listed}{others}")
