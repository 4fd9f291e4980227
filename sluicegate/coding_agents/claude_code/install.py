"""Put the agent API's hooks into Claude Code's settings. The module `hooks` answers them.

A project's hooks are kept outside its work tree; `hook_script` says how. With `--settings`, hooks of type
`http` go into that file instead, and apply wherever Claude Code reads it.

The hooks come with a mod in the user's own folder, which is a plugin that runs inside Claude Code. `mod.js` says why.
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

from sluicegate.coding_agents.claude_code.hook_script import (
    CONTEXT_SWITCHES,
    MOD_FILE,
    MOD_FOLDER,
    PATH,
    SCRIPT_NAME,
    WITHOUT_MOD,
    Project,
    parse_projects,
    render_script,
)
from sluicegate.coding_agents.claude_code.sandbox_settings import undo_in_moved_project, update_sandbox
from sluicegate.coding_agents.claude_code.secrets_search import FIND_FILES, LOOK_UP_IN_GIT
from sluicegate.coding_agents.claude_code.settings_file import (
    TITLE,
    build_settings_error,
    load_settings,
    parse_settings,
    render_settings,
    save_settings,
)
from sluicegate.coding_agents.common.agent import FileEdit
from sluicegate.coding_agents.common.install import Installer, is_checkout, remove_empty_folders, write_file
from sluicegate.coding_agents.common.shell_functions import find_hook_files
from sluicegate.schemas.errors import BadInput

__all__ = ["EVENTS", "PATH", "build_hook", "install", "read_projects", "remove", "write_hooks"]

LOCAL_SETTINGS: Final = ".claude/settings.local.json"
"""Turns on the sandbox of a confined project. Version 0.3.0 also put the project's hooks there."""
EVENTS: Final = (
    "PreToolUse PostToolUse PostToolUseFailure PostToolBatch UserPromptSubmit PreCompact Stop SessionEnd".split()
)
_MATCHERS: Final = {
    "ConfigChange": "project_settings|local_settings",  # A change of the user's own settings is deliberate.
    "PreCompact": "manual",  # An automatic compaction follows a prompt, which has passed the same checks.
}
TIMEOUT_SEC: Final = 60
_NEEDS_CA: Final = "Claude Code needs the file of your CA in NODE_EXTRA_CA_CERTS"
_OTHER_FILES_RECORD: Final = "settings-files.json"
_MOD_MANIFEST: Final = {"name": "sluicegate", "description": "Reviews the context that Claude Code adds by itself."}


def build_hook(
    url: str, event: str, wait_sec: float, enforces: Sequence[str], workspace: Path | None = None
) -> dict[str, Any]:
    """Build one hook entry. Claude Code expands the variables at each call, so the token is not stored in a file."""
    return {
        "type": "http",
        "url": f"{url.rstrip('/')}{PATH}{event}",
        "headers": {
            "Authorization": "Bearer $SLUICEGATE_TOKEN",
            "Sluicegate-Defer": "$SLUICEGATE_DEFER $CLAUDE_CODE_ENTRYPOINT",
            "Sluicegate-Wait-Sec": f"{wait_sec:g}",
            "Sluicegate-Enforces": " ".join(enforces),
            "Sluicegate-Folders": "$SLUICEGATE_FOLDERS",
            **({} if workspace is None else {"Sluicegate-Workspace": quote(os.fsencode(workspace))}),
        },
        "allowedEnvVars": ["SLUICEGATE_TOKEN", "SLUICEGATE_DEFER", "CLAUDE_CODE_ENTRYPOINT", "SLUICEGATE_FOLDERS"],
        **_build_limits(event),
    }


def _build_script_hooks(script: Path) -> dict[str, dict[str, Any]]:
    """Build the hook entries that run the script, by event.

    For `ConfigChange`, `PreCompact` and `SessionStart`, the script only checks the installation. `SessionStart` cannot
    block, but it warns the user before they type `/btw` or `!command`, for which Claude Code runs no hook.
    """
    return {
        event: {"type": "command", "command": shlex.join(["/bin/sh", str(script), event]), **_build_limits(event)}
        for event in (*EVENTS, "ConfigChange", "SessionStart")
    }


def _build_limits(event: str) -> dict[str, Any]:
    # Blocking `Stop` would force the model to continue.
    return {"timeout": TIMEOUT_SEC, "onFailure": "continue" if event in ("Stop", "SessionEnd") else "block"}


def _remove_sluicegate_hooks(groups: list[Any]) -> list[Any]:
    remaining = []
    for group in groups:
        others = [
            entry
            for entry in group["hooks"]
            if PATH not in entry.get("url", "") and f"/hooks/{SCRIPT_NAME}" not in entry.get("command", "")
        ]
        if others or not group["hooks"]:
            remaining.append(group | {"hooks": others})
    return remaining


def _check_hooks_are_enabled(file: Path, settings: dict[str, Any]) -> None:
    if settings.get("disableAllHooks"):
        raise BadInput(f"`{file}` has `disableAllHooks`, so no call would be gated; remove that first")


def _has_http_hooks(file: Path, *, needs_hooks: bool) -> bool:
    settings = load_settings(file)
    _replace_hooks(file, settings, {})  # only to find a damaged file before anything is written
    if needs_hooks:
        _check_hooks_are_enabled(file, settings)
    return PATH in json.dumps(settings.get("hooks"))


def _replace_hooks(file: Path, settings: dict[str, Any], new_hooks: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Return a file's settings with these hooks, by event, in place of Sluicegate's earlier ones. Raises BadInput."""
    try:
        hooks = {event: _remove_sluicegate_hooks(groups) for event, groups in settings.get("hooks", {}).items()}
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise build_settings_error(file, error) from None
    if new_hooks:
        _check_hooks_are_enabled(file, settings)
    for event, entry in new_hooks.items():
        matcher = {"matcher": _MATCHERS[event]} if event in _MATCHERS else {}
        hooks.setdefault(event, []).append({**matcher, "hooks": [entry]})
    changed = settings | {"hooks": {event: groups for event, groups in hooks.items() if groups}}
    if not changed["hooks"]:
        del changed["hooks"]
    return changed


def write_hooks(file: Path, new_hooks: dict[str, dict[str, Any]]) -> None:
    """Replace Sluicegate's hooks in a settings file with these, by event; keep the rest. Raises BadInput, OSError."""
    save_settings(file, _replace_hooks(file, load_settings(file), new_hooks))


def build_installer() -> Installer:
    """Return the installer of the hooks that run the script, which are in the user's own settings."""
    file, script = locate_user_files()

    def add(text: str) -> str:
        return render_settings(_replace_hooks(file, parse_settings(file, text), _build_script_hooks(script)))

    def remove(text: str) -> str:
        settings = parse_settings(file, text)
        if SCRIPT_NAME not in json.dumps(settings.get("hooks")):
            return text  # hooks of type `http` stay, because they do not need the script
        remaining = _replace_hooks(file, settings, {})
        return render_settings(remaining) if remaining else ""

    return Installer(TITLE, script, [FileEdit(file, add, remove)])


def locate_user_files() -> tuple[Path, Path]:
    """Return the user's own settings of Claude Code, and the script beside them."""
    folder = Path(os.environ.get("CLAUDE_CONFIG_DIR") or Path.home() / ".claude").absolute()
    return folder / "settings.json", folder / "hooks" / SCRIPT_NAME


def _read_other_files() -> dict[str, str]:
    """Return the files that `--settings` has named, other than the user's own, each with its prompt hook's URL.

    Raises BadInput if the record is damaged, or OSError.
    """
    record = locate_user_files()[0].parent / MOD_FOLDER / _OTHER_FILES_RECORD
    try:
        return dict(json.loads(record.read_bytes())) if record.exists() else {}
    except (ValueError, TypeError):
        raise BadInput(f"`{record}` is damaged; delete it, and repeat each `hooks install --settings`") from None


def _render_mod(other_files: dict[str, str]) -> dict[Path, bytes]:
    """Return the content of each of the mod's files."""
    settings = locate_user_files()[0]
    folder = settings.parent / MOD_FOLDER
    source = Path(__file__).with_name("mod.js").read_text(encoding="utf-8")
    urls = json.dumps(sorted(set(other_files.values())))
    source = source.replace("SCRIPTS = {}", f"SCRIPTS = {json.dumps({'find': FIND_FILES, 'lookUp': LOOK_UP_IN_GIT})}")
    return {
        settings.parent / MOD_FILE: source.replace("INSTALLED_URLS = []", f"INSTALLED_URLS = {urls}").encode(),
        folder / _OTHER_FILES_RECORD: json.dumps(other_files).encode(),
        folder / "hooks/hooks.json": json.dumps({"modules": ["./register.js"]}).encode(),
        folder / ".claude-plugin/plugin.json": json.dumps(_MOD_MANIFEST).encode(),
    }


def _update_mod(other_files: dict[str, str], *, has_projects: bool) -> None:
    """Write the mod if any hooks of Sluicegate need it, and otherwise delete it. Raises BadInput, OSError."""
    files = _render_mod(other_files)
    if has_projects or other_files or _has_http_hooks(locate_user_files()[0], needs_hooks=False):
        for file, content in files.items():
            write_file(file, content)
        return
    for file in files:
        file.unlink(missing_ok=True)
    remove_empty_folders([file.parent for file in files])


def read_projects() -> list[Project]:
    """Return the projects in which `hooks install` has run. Raises BadInput if the script is damaged, or OSError."""
    script = locate_user_files()[1]
    try:
        return parse_projects(os.fsdecode(script.read_bytes())) if script.exists() else []
    except (ValueError, TypeError):
        raise BadInput(
            f"`{script}` is damaged; delete it, and run `sluicegate hooks install` in each project"
        ) from None


def _replace_project(folder: Path, project: Project | None) -> list[str]:
    """Add, change or remove the project in a folder, and forget those that are gone. Return notes for the user."""
    clean_up_after_move(folder)
    (settings, script), local, notes = locate_user_files(), folder / LOCAL_SETTINGS, []
    has_old_hooks, kept = _has_http_hooks(local, needs_hooks=project is not None), [project] if project else []
    for other in sorted(read_projects(), key=lambda other: not Path(other.folder).is_dir()):  # those that exist first
        repository = Path(other.repository)
        main_checkout = repository.parent if repository.name == ".git" else repository
        handled = [*[str(folder)] * folder.is_dir(), *(one.folder for one in kept)]
        if Path(other.folder).is_dir():
            kept += [] if folder.is_dir() and folder.samefile(other.folder) else [other]
        elif repository.is_dir() and not any(map(main_checkout.samefile, handled)):
            kept.append(other._replace(folder=str(main_checkout), workspace=""))
            notes.append(f"{other.folder} no longer exists; its repository in {main_checkout} stays gated")
        else:
            notes.append(f"forgot the project {other.folder}, which no longer exists")
    other_files = {file: url for file, url in _read_other_files().items() if file != str(local.resolve())}
    script_bytes = os.fsencode(render_script(sorted(kept), TIMEOUT_SEC - 1))
    if project is not None:
        build_installer().install({script: script_bytes, **_render_mod(other_files)})
    elif kept:
        write_file(script, script_bytes)
        _update_mod(other_files, has_projects=True)
    else:
        # The installer can restore the user's text and folders only after everything else of ours has gone.
        update_sandbox(settings, settings.parent, ())
        _update_mod(other_files, has_projects=False)
        if build_installer().remove():
            notes.append(f"removed the hooks from {settings}, because no project is left")
    if has_old_hooks:
        write_hooks(local, {})
        notes.append(f"removed the hooks that an earlier version wrote to {local}")
    return notes


def set_project(folder: Path, project: Project | None) -> None:
    """Add, change or remove the project in a folder. Raises BadInput, OSError."""
    _replace_project(folder, project)
    sync_sandbox(None)


def find_repository(folder: Path) -> str:
    """Return the `.git` folder that the worktrees of a project share, or will share after `git init`."""
    # A repository of dotfiles in the home folder would make every other project a part of this one.
    places = (folder, *(parent for parent in folder.parents if parent != Path.home().resolve()))
    marker = next(filter(is_checkout, places), folder) / ".git"
    if marker.is_file():  # a worktree or a submodule
        marker = marker.parent / os.fsdecode(marker.read_bytes()).removeprefix("gitdir: ").rstrip("\r\n")
    return str((marker.parent.parent if marker.parent.name == "worktrees" else marker).resolve())


def find_project(folder: Path) -> Project | None:
    """Return the project that gates a session in a folder, as the hooks' script chooses it. Raises BadInput."""
    projects, repository = read_projects(), Path(find_repository(folder))
    for start in (folder, repository):
        for place in (start, *start.parents[:-1]):
            is_worktree = (place / ".git").is_file()
            own = [one for one in projects if str(place) in (one.folder, one.repository)]
            own += [one for one in projects if is_worktree and one.repository == find_repository(place)]
            if own:
                return own[0]
    return next((one for one in projects if one.folder == "/"), None)


def _install_in_project(url: str, args: argparse.Namespace) -> list[str]:
    folder, (settings, script) = Path.cwd(), locate_user_files()
    for file in (settings, folder / ".claude/settings.json"):
        if _has_http_hooks(file, needs_hooks=True):
            advice = f"keep these, or first run `sluicegate hooks remove --settings {shlex.quote(str(file))}`"
            raise BadInput(f"`{file}` has hooks of Sluicegate already, so each call would be sent twice; {advice}")
    if shutil.which("curl") is None:
        raise BadInput(f"the hooks need `curl`; install it, or gate all your projects with `--settings {settings}`")
    workspace, ca_file = _find_workspace(folder / LOCAL_SETTINGS), os.environ.get("SLUICEGATE_CA_FILE")
    project = Project(
        folder=str(folder),
        repository=find_repository(folder),
        url=url.rstrip("/"),
        wait_sec=f"{args.wait:g}",
        enforces=" ".join(args.enforces),
        workspace=quote(os.fsencode(workspace or "")),
        ca_file=str(Path(ca_file).absolute()) if ca_file else "",
    )
    if "\n" in "".join(project):
        raise BadInput("the project's path or an option has a line break; remove it")
    lines = _replace_project(folder, project)
    lines += [f"wrote the hooks to {settings} and {script}", _describe_mod()]
    if ca_file:
        lines.append(f"with a Team or Enterprise account or managed settings, {_NEEDS_CA}")
    lines.append(f"they gate sessions that start in {folder}, below it, or in any checkout of its git repositories")
    return [*lines, f"the workspace is {workspace or 'the folder in which you start Claude Code'}"]


def _find_workspace(settings: Path) -> Path | None:
    """Return the project that a settings file belongs to; None for the user's own settings and any other file."""
    folder = settings.absolute().parent
    project = folder.parent.resolve()
    return project if folder.name == ".claude" and project != Path.home().resolve() else None


def _write_settings_file(file: Path, new_hooks: dict[str, dict[str, Any]]) -> str:
    """Write the file of `--settings` and the mod, and return a line about the mod for the user.

    In the user's own settings this replaces the hooks of single projects.
    """
    (users_settings, script), other_files = locate_user_files(), _read_other_files()
    if new_hooks or file.exists():
        write_hooks(file, new_hooks)
    if file.resolve() == users_settings.resolve():
        build_installer().remove()
    elif new_hooks:
        other_files[str(file.resolve())] = new_hooks["UserPromptSubmit"]["url"]
    else:
        other_files.pop(str(file.resolve()), None)
    try:
        _update_mod(other_files, has_projects=script.exists())
    except (BadInput, OSError) as error:  # In a container, for example, the home folder may be read-only.
        return f"warning: the mod could not be written ({error}), so prompts are blocked unless you {WITHOUT_MOD}"
    return _describe_mod()


def _describe_mod() -> str:
    mod = locate_user_files()[0].parent / MOD_FOLDER
    return f"the mod in {mod} reviews the git status and other context that Claude Code adds by itself"


def _install_in_file(url: str, args: argparse.Namespace) -> list[str]:
    workspace = _find_workspace(args.settings)
    hooks = {event: build_hook(url, event, args.wait, args.enforces, workspace) for event in EVENTS}
    # The agent API cannot see whether the mod runs, so the hook passes on a variable that the mod sets.
    variables = ("SLUICEGATE_MOD", *CONTEXT_SWITCHES)
    for hook in (hooks["UserPromptSubmit"], hooks["PreCompact"]):
        hook["headers"]["Sluicegate-Mod"] = ",".join(f"${name}" for name in variables)
        hook["allowedEnvVars"] += variables
    about_mod = _write_settings_file(args.settings, hooks)
    # These hooks run no script that could look for links, so the paths are those that exist after the installation.
    is_linked = args.settings.is_symlink() or args.settings.parent.is_symlink()
    if hook_files := find_hook_files(*([args.settings] if is_linked else [])):
        hooks["PreToolUse"]["headers"]["Sluicegate-Hook-Files"] = hook_files
        write_hooks(args.settings, hooks)
    lines = [f"wrote the hooks to {args.settings}", about_mod]
    lines.append(f"the workspace is {workspace or 'the folder in which you start Claude Code'}")
    if workspace is not None:
        lines.append("warning: git can remove this file, and the hooks with it; without --settings they are safe")
    if os.environ.get("SLUICEGATE_CA_FILE"):
        lines.append(_NEEDS_CA)
    return lines


def sync_sandbox(file: Path | None, confining: dict[str, Any] | None = None) -> None:
    """Run `update_sandbox` for the file of `--settings`, or else for the user's own. Raises BadInput, OSError."""
    own = locate_user_files()[0]
    is_own = file is None or file.resolve() == own.resolve()
    update_sandbox(file or own, own.parent, read_projects() if is_own else (), confining)


def clean_up_after_move(folder: Path) -> None:
    """Take out the sandbox's settings that a project has brought from its old folder. Raises BadInput, OSError."""
    undo_in_moved_project(folder / LOCAL_SETTINGS, find_repository(folder), locate_user_files()[0].parent)


def install(url: str, args: argparse.Namespace) -> list[str]:
    """Install the hooks as the options of `hooks install` say, and return lines for the user. Raises BadInput."""
    lines = _install_in_project(url, args) if args.settings is None else _install_in_file(url, args)
    sync_sandbox(args.settings)
    return lines


def remove(args: argparse.Namespace) -> str:
    """Remove the hooks as the options of `hooks remove` say, and return a text for the user. Raises BadInput."""
    if args.settings is not None:
        if not args.settings.exists() and str(args.settings.resolve()) not in _read_other_files():
            raise BadInput(f"there is no `{args.settings}`; check the name, or leave out --settings")
        _write_settings_file(args.settings, {})
        sync_sandbox(args.settings)
        return f"{args.settings} has no hooks of Sluicegate now"
    folder, before = Path.cwd(), read_projects()
    notes, after = _replace_project(folder, None), read_projects()
    sync_sandbox(None)
    if not notes and after == before:
        places = " or ".join(f"`{project.folder}`" for project in after)
        advice = f"run this in {places}" if places else "if you gave --settings then, give it again"
        raise BadInput(f"`sluicegate hooks install` has not run in `{folder}`; {advice}")
    others = [f"still gated: {project.folder}" for project in after]
    return "\n".join([*notes, f"{folder} has no hooks of Sluicegate now", *others])
