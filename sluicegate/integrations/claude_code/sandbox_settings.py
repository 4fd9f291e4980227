"""Add what Sluicegate needs to the sandbox's part of Claude Code's settings, and take it out again.

All hooks need a few entries in case the user turns on the sandbox, because its proxy would refuse `http` hooks. A
confined project needs more. Entries are added to the user's own, and each change is recorded, so that it can be undone:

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
from collections.abc import Iterable, Mapping
from contextlib import suppress
from copy import deepcopy
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from sluicegate.integrations.claude_code.hook_script import PATH, Project
from sluicegate.integrations.common.install import write_file
from sluicegate.schemas.constraints import CONFINED
from sluicegate.schemas.errors import BadInput

TERMS_PATH: Final = f"{PATH}Sandbox"
GUARD: Final = "printenv SANDBOX_RUNTIME >/dev/null || exit 126\n"
"""Ends a command outside the sandbox, since no hook can see whether that is on. `mod.js` has the same line. With
quotes or braces in it, Claude Code would ask about every command."""
OWN_FOLDERS: Final = ("~/.config/sluicegate", "~/.sluicegate", "~/.local/share/sluicegate")
_RECORD: Final = "hooks/sluicegate-sandbox.json"
"""Below the folder of the user's settings."""
_PLACEHOLDERS: Final = (
    ".bash_profile .bashrc .gitconfig .gitmodules .idea .mcp.json .profile .ripgreprc .vscode .zprofile .zshrc .claude/"
)
_EXCLUDED: Final = "\n# Added by Sluicegate: the placeholders of Claude Code's sandbox\n" + "".join(
    f"/{name}\n" for name in _PLACEHOLDERS.split()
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
    if new != old and Path(repository).is_dir():
        write_file(file, new)


def _read_record(file: Path) -> dict[str, Any]:
    try:
        return dict(json.loads(file.read_bytes())) if file.exists() else {}
    except (ValueError, TypeError):
        raise BadInput(f"`{file}` is damaged; delete it, and check `sandbox` in Claude Code's settings") from None


def update_sandbox(
    file: Path, user_folder: Path, projects: Iterable[Project], confining: Mapping[str, Any] | None = None
) -> None:
    """Make the entries in a settings file fit the hooks that it has now. Raises BadInput, OSError.

    ``projects`` are those that its hooks gate. ``confining`` has the `entries` and the `repositories` of newly confined
    installations, by the key of `_list_installations`.
    """
    record = _read_record(user_folder / _RECORD)
    earlier = record.pop(str(file.resolve()), {"confined": {}, "changes": []})
    before = json.loads(file.read_bytes() or b"{}") if file.exists() else {}
    settings, installations = deepcopy(before), _list_installations(before, projects)
    confined = {
        name: one
        for name, one in {**earlier["confined"], **(confining or {})}.items()
        if name in installations and CONFINED in installations[name][1].split()
    }
    undo_changes(settings, earlier["changes"])
    needed = [_build_hook_entries(url) for url, _ in installations.values()]
    needed += [one["entries"] for one in confined.values()]
    try:
        changes = [change for entries in needed for change in add_entries(settings, entries)]
    except TypeError as error:
        raise BadInput(f"`{file}` is not a valid settings file of Claude Code ({error}); correct it first") from None
    if settings != before:
        write_file(file, f"{json.dumps(settings, indent=2, ensure_ascii=False)}\n".encode())
    repositories = {repository for one in confined.values() for repository in one["repositories"]}
    for repository in repositories.union(*(one["repositories"] for one in earlier["confined"].values())):
        _list_placeholders(repository, is_wanted=repository in repositories)
    if installations:
        record[str(file.resolve())] = {"confined": confined, "changes": changes}
    with suppress(OSError):  # with `--settings`, the home folder may be read-only; the hooks work without the record
        if record:
            write_file(user_folder / _RECORD, json.dumps(record).encode())
        else:
            (user_folder / _RECORD).unlink(missing_ok=True)
