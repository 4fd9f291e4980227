"""Helpers that all commands share: load the settings, and find the agent or person who acts."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from sluicegate.coding_agents.common import own_gate
from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

NAMES_MAX: Final = 20
"""How many agents or people a message lists."""


def load_settings(*, offline: bool = False) -> Settings:
    """Load the settings. Raises BadInput, naming the faulty setting or file.

    A run folder of another format is refused too, unless the command is ``offline``: it does not use the run folder.
    """
    from sluicegate.streams.settings import Settings

    settings = Settings()
    if not offline:
        settings.check_format()
    return settings


def is_for_own_gate(args: Sequence[str]) -> bool:
    """Return whether a command line should use the gate of `sluicegate setup`, because it has no other tenant.

    A command that creates a tenant never does. `up --policies demo` must not replace the policy of the coding agents.
    """
    if not args or args[0] in ("setup", "status", "dev", "demo", "init", "restore") or not own_gate.is_set_up():
        return False
    from sluicegate.admin.policy_folder import has_policies
    from sluicegate.streams.settings import CONFIG_FILE, Settings

    names_policies = any(word.partition("=")[0] == "--policies" for word in args)
    if names_policies and (args[0] == "up" or list(args[:2]) == ["policy", "draft"]):
        return False
    if is_other_tenant_exported():
        return False
    run_dir, policies = (Settings.model_fields[name].default for name in ("run_dir", "policies"))
    return not (Path(CONFIG_FILE).exists() or run_dir.exists() or has_policies(policies))


def is_other_tenant_exported() -> bool:
    """Return whether the environment selects a tenant. Its settings are then not meant for the gate of `setup`."""
    from sluicegate.streams.settings import PREFIX

    return any(os.environ.get(PREFIX + name) for name in ("CONFIG", "RUN_DIR", "POLICIES", "TENANT", "BOOTSTRAP"))


def find_unsaved_settings() -> dict[str, Any]:
    """Return the exported settings that differ from the file of `setup`. Raises BadInput if one cannot be used."""
    from sluicegate.streams.settings import CONFIG_VARIABLE, PREFIX, Settings

    exported = {name: text for name in Settings.model_fields if (text := os.environ.get(PREFIX + name.upper()))}
    if not exported:
        return {}
    with select_own_gate():
        if not own_gate.get_path(own_gate.SETTINGS_FILE).exists():
            os.environ[CONFIG_VARIABLE] = os.devnull
        saved, wanted = Settings(), Settings(**exported)
    wanted.check_combinations()
    values = {name: value.absolute() if isinstance(value, Path) else value for name, value in wanted}
    return {name: values[name] for name in exported if values[name] != getattr(saved, name)}


def refuse_unsaved_settings(args: Sequence[str]) -> None:
    """Raise BadInput if a command would start or change the gate of `setup` without an exported setting."""
    applies_settings = args[0] in ("up", "run", "worker", "archive") or list(args[:2]) == ["policy", "publish"]
    if applies_settings and (unsaved := find_unsaved_settings()):
        names = ", ".join(f"`{name}`" for name in unsaved)
        raise BadInput(
            f"your environment sets {names}, but the gate of `setup` reads only its own file; run `sluicegate setup` "
            "to save the exported settings there, or unset them"
        )


def select_own_gate() -> AbstractContextManager[None]:
    """In the block, this process and its children take their settings only from the file that `setup` has written."""
    return select_settings_file(str(own_gate.get_path(own_gate.SETTINGS_FILE)))


@contextmanager
def select_settings_file(path: str) -> Iterator[None]:
    """In the block, this process and its children take their settings only from this file."""
    from sluicegate.streams.settings import CONFIG_VARIABLE, PREFIX, Settings

    names = [CONFIG_VARIABLE, *(PREFIX + name.upper() for name in Settings.model_fields)]
    hidden = {name: os.environ.pop(name) for name in names if name in os.environ}
    os.environ[CONFIG_VARIABLE] = path
    try:
        yield
    finally:
        del os.environ[CONFIG_VARIABLE]
        os.environ.update(hidden)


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
