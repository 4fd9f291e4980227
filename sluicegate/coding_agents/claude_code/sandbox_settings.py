"""Add what Sluicegate needs to the sandbox's part of Claude Code's settings, and take it out again.

All hooks need a few entries in case the user turns on the sandbox, because its proxy would refuse `http` hooks. A
confined project needs more, and its own local settings turn the sandbox on, so that other projects stay as they are.
Entries are added to those of the user, and each change is recorded, so that it can be undone:

    >>> settings = {"sandbox": {"enabled": False}}
    >>> changes = add_entries(settings, {"sandbox": {"enabled": True, "network": {"allowedDomains": ["a.example"]}}})
    >>> settings
    {'sandbox': {'enabled': True, 'network': {'allowedDomains': ['a.example']}}}
    >>> undo_changes(settings, changes)
    >>> settings
    {'sandbox': {'enabled': False}}
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from sluicegate.coding_agents.claude_code.hook_script import PATH, Project
from sluicegate.coding_agents.claude_code.settings_file import build_settings_error, load_settings, save_settings
from sluicegate.coding_agents.common.install import write_file
from sluicegate.schemas.constraints import CONFINED
from sluicegate.schemas.errors import BadInput

TERMS_PATH: Final = f"{PATH}Sandbox"
GUARD: Final = "printenv SANDBOX_RUNTIME >/dev/null || exit 126\n"
"""Ends a command outside the sandbox, since no hook can see whether that is on. `mod.js` has the same line. With
quotes or braces in it, Claude Code would ask about every command."""
ALWAYS_CONFINED: Final = "always_confined"
"""The hooks send this with `confined` if the user has turned on the sandbox too. A command must then ask to leave."""
OWN_FOLDERS: Final = ("~/.config/sluicegate", "~/.sluicegate", "~/.local/share/sluicegate")
SANDBOX_RECORD: Final = "hooks/sluicegate-sandbox.json"
"""Below the folder of the user's settings. The hooks' script searches it for paths and hashes of settings files."""
_PLACEHOLDERS: Final = (
    ".bash_profile .bashrc .gitconfig .gitmodules .idea .mcp.json .profile .ripgreprc .vscode .zprofile .zshrc .claude/"
)
# The names are not anchored, because the placeholders appear in any folder in which a session starts.
_EXCLUDED: Final = "\n# Added by Sluicegate: the placeholders of Claude Code's sandbox\n" + "".join(
    f"{name}\n" for name in _PLACEHOLDERS.split()
)

Change = dict[str, Any]
"""The `path` of a key, and the `item` that was appended there, or the `new` value and any `old` one."""


def add_entries(settings: dict[str, Any], entries: Mapping[str, Any], path: tuple[str, ...] = ()) -> list[Change]:
    """Merge entries into settings, and return the changes. Raises TypeError if a value there has another type."""
    changes: list[Change] = []
    for key, value in entries.items():
        place = [*path, key]
        if not isinstance(value, dict | list):
            if settings.get(key) != value:
                changes.append({"path": place, "new": value} | ({"old": settings[key]} if key in settings else {}))
                settings[key] = value
            continue
        if key not in settings:
            settings[key] = type(value)()
            changes.append({"path": place, "new": type(value)()})
        if not isinstance(settings[key], type(value)):
            raise TypeError(f"`{'.'.join(place)}` has the wrong type")
        if isinstance(value, dict):
            changes += add_entries(settings[key], value, tuple(place))
            continue
        for item in value:
            if item not in settings[key]:
                settings[key].append(item)
                changes.append({"path": place, "item": item})
    return changes


def undo_changes(settings: dict[str, Any], changes: list[Change]) -> None:
    """Undo the changes of `add_entries`. What the user has changed or added since then stays."""
    for change in reversed(changes):
        *parents, key = change["path"]
        with suppress(KeyError, ValueError, TypeError, AttributeError):  # the user has removed it
            holder = settings
            for name in parents:
                holder = holder[name]
            if "item" in change:
                holder[key].remove(change["item"])
            elif holder[key] == change["new"] and "old" in change:
                holder[key] = change["old"]
            elif holder[key] == change["new"]:
                del holder[key]


def deny_variables(names: Iterable[str]) -> dict[str, Any]:
    """Return the value of `sandbox.credentials` that hides some environment variables."""
    return {"envVars": [{"name": name, "mode": "deny"} for name in names]}


def _build_hook_entries(url: str) -> dict[str, Any]:
    """Return the entries that let hooks reach the agent API. Commands can then reach it too, so they get no token."""
    parts = urlsplit(url)
    address = parts.netloc.rpartition("@")[2] + ("" if parts.port else ":443" if parts.scheme == "https" else ":80")
    sandbox = {
        "network": {"allowedDomains": [address]},
        "filesystem": {"denyRead": [*OWN_FOLDERS]},
        "credentials": deny_variables(["SLUICEGATE_TOKEN"]),
    }
    return {"sandbox": sandbox}


def _list_installations(settings: dict[str, Any], projects: Iterable[Project]) -> dict[str, tuple[str, str]]:
    """Return the URL and the constraints of each project by its folder, and those of `http` hooks under ""."""
    found = {project.folder: (project.url, project.enforces) for project in projects}
    for group in settings.get("hooks", {}).get("PreToolUse", ()):
        for hook in group["hooks"]:
            if PATH in hook.get("url", ""):
                found[""] = hook["url"], hook.get("headers", {}).get("Sluicegate-Enforces", "")
    return found


def _list_placeholders(repository: str, *, is_wanted: bool) -> None:
    """Let git ignore the sandbox's placeholders, or stop that. `git add -A` would fail on them."""
    file = Path(repository, "info/exclude")
    old = file.read_bytes() if file.exists() else b""
    new = old.replace(_EXCLUDED.encode(), b"") + _EXCLUDED.encode() * is_wanted
    if new != old and Path(repository, "config").exists():
        write_file(file, new)


def ignores_placeholders(repository: str) -> bool:
    """Return whether git ignores the sandbox's placeholders, or the repository does not exist yet. Raises OSError."""
    file = Path(repository, "info/exclude")
    return not Path(repository, "config").exists() or (file.exists() and _EXCLUDED.encode() in file.read_bytes())


def _read_record(file: Path) -> dict[str, Any]:
    try:
        return dict(json.loads(file.read_bytes())) if file.exists() else {}
    except (ValueError, TypeError):
        raise BadInput(f"`{file}` is damaged; delete it, and check `sandbox` in Claude Code's settings") from None


def _replace_entries(
    file: Path, earlier: list[Change], needed: Iterable[Mapping[str, Any]]
) -> tuple[dict[str, Any], list[Change]]:
    """Return a file's settings with the needed entries in place of the earlier changes, and the new changes."""
    settings = load_settings(file)
    undo_changes(settings, earlier)
    try:
        return settings, [change for entries in needed for change in add_entries(settings, entries)]
    except TypeError as error:
        raise build_settings_error(file, error) from None


def _write_settings(file: Path, settings: dict[str, Any]) -> None:
    if settings != load_settings(file):
        save_settings(file, settings)


def has_entries(file: Path, entries: Mapping[str, Any]) -> bool:
    """Return whether a settings file has all these entries. Raises BadInput, OSError."""
    return not _replace_entries(file, [], [entries])[1]


def is_turned_on_by_user(files: Iterable[Path], user_folder: Path) -> bool:
    """Return whether the sandbox would be on without Sluicegate. A later file overrides an earlier one.

    Raises BadInput, OSError.
    """
    record, is_on = _read_record(user_folder / SANDBOX_RECORD), False
    edits = record | {path: edit for one in record.values() for path, edit in one.get("local", {}).items()}
    for file in files:
        edit = edits.get(str(file)) or edits.get(str(file.resolve())) or {"changes": []}
        match _replace_entries(file, edit["changes"], [])[0]:
            case {"sandbox": {"enabled": bool(enabled)}}:
                is_on = enabled
    return is_on


def read_confinement(file: Path, user_folder: Path, name: str) -> dict[str, Any] | None:
    """Return what `update_sandbox` was last given for a confined installation. Raises BadInput, OSError."""
    confined: dict[str, Any] = (
        _read_record(user_folder / SANDBOX_RECORD).get(str(file.resolve()), {}).get("confined", {})
    )
    return confined.get(name)


def _update_local_file(file: Path, earlier: dict[str, Any] | None, needed: list[Any]) -> dict[str, Any]:
    """Update a project's local settings. Return the `changes`, and the text from `before` the first of them."""
    if earlier is None or not file.exists():
        earlier = {"changes": [], "before": os.fsdecode(file.read_bytes()) if file.exists() else ""}
    settings, changes = _replace_entries(file, earlier["changes"], needed)
    if needed or settings != json.loads(earlier["before"] or "{}"):
        _write_settings(file, settings)
    elif earlier["before"]:
        write_file(file, os.fsencode(earlier["before"]))
    else:
        file.unlink(missing_ok=True)
        with suppress(OSError):  # the folder stays if it has other files
            file.parent.rmdir()
    return earlier | {"changes": changes}


def undo_in_moved_project(file: Path, repository: str, user_folder: Path) -> None:
    """Take the sandbox out of a project's local settings if the project was confined in a folder that is now gone.

    The entries name that folder, which is how the project is recognised. Raises BadInput, OSError.
    """
    for recorded in _read_record(user_folder / SANDBOX_RECORD).values():
        for confined in recorded.get("confined", {}).values():
            for path, entries in confined.get("local", {}).items():
                if path in recorded["local"] and not Path(path).parents[1].is_dir() and has_entries(file, entries):
                    _update_local_file(file, recorded["local"][path], [])
                    _list_placeholders(repository, is_wanted=False)


def update_sandbox(
    file: Path, user_folder: Path, projects: Iterable[Project], confining: Mapping[str, Any] | None = None
) -> None:
    """Make the entries in a settings file, and in its confined projects, fit the hooks that the file has now.

    ``projects`` are those that its hooks gate. ``confining`` describes newly confined installations, by the key of
    `_list_installations`: the `entries` for this file, the `local` entries by the path of a project's own settings, and
    the `repositories`. Raises BadInput, before anything is written, or OSError.
    """
    record = _read_record(user_folder / SANDBOX_RECORD)
    earlier: dict[str, Any] = {"confined": {}, "changes": [], "local": {}} | record.pop(str(file.resolve()), {})
    installations = _list_installations(load_settings(file), projects)
    confined = {
        name: one
        for name, one in {**earlier["confined"], **(confining or {})}.items()
        if name in installations and CONFINED in installations[name][1].split()
    }
    needed = [_build_hook_entries(url) for url, _ in installations.values()]
    needed_locally: dict[str, list[Any]] = {path: [] for path in earlier["local"]}
    for one in confined.values():
        needed.append(one["entries"])
        for path, entries in one.get("local", {}).items():
            needed_locally.setdefault(path, []).append(entries)
    settings, changes = _replace_entries(file, earlier["changes"], needed)
    for path, entries in needed_locally.items():
        _replace_entries(Path(path), [], entries)  # only to find a damaged file in time

    _write_settings(file, settings)
    local: dict[str, Any] = {}
    for path, entries in needed_locally.items():
        if Path(path).parents[1].is_dir():  # a deleted project must not come back
            edit = _update_local_file(Path(path), earlier["local"].get(path), entries)
            local |= {path: edit} if entries else {}
    repositories = {repository for one in confined.values() for repository in one["repositories"]}
    for repository in repositories.union(*(one["repositories"] for one in earlier["confined"].values())):
        _list_placeholders(repository, is_wanted=repository in repositories)
    if installations:
        record[str(file.resolve())] = {"confined": confined, "changes": changes, "local": local}
    with suppress(OSError):  # with `--settings`, the home folder may be read-only; the hooks work without the record
        if record:
            write_file(
                user_folder / SANDBOX_RECORD, json.dumps(record, ensure_ascii=False).encode(errors="backslashreplace")
            )
        else:
            (user_folder / SANDBOX_RECORD).unlink(missing_ok=True)
