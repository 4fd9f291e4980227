"""`sluicegate hooks install --confine`: turn on Claude Code's sandbox, with the limits that the policy gives.

`find_confinement_problem` says why that cannot work on this machine, and `install_confined` does it. The limits that
are the same everywhere go into the user's settings, where they do nothing while the sandbox is off. The project's local
settings turn the sandbox on. Claude Code reads those in every worktree, and only there can a path be relative.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from sluicegate.adapters.client import Client
from sluicegate.adapters.lifecycle import JobRequest
from sluicegate.coding_agents.claude_code import install
from sluicegate.coding_agents.claude_code.hook_script import WRITABLE, Project
from sluicegate.coding_agents.claude_code.sandbox_openings import find_opening, is_literal
from sluicegate.coding_agents.claude_code.sandbox_secrets import (
    ProjectSecrets,
    build_watch,
    find_files,
    ignore_case,
    is_anchored,
    list_relative,
    quote_path,
)
from sluicegate.coding_agents.claude_code.sandbox_settings import (
    ALWAYS_CONFINED,
    GUARD,
    OWN_FOLDERS,
    TERMS_PATH,
    add_entries,
    deny_variables,
    has_entries,
    ignores_placeholders,
    is_turned_on_by_user,
    read_confinement,
)
from sluicegate.coding_agents.claude_code.secrets_search import look_up_in_git
from sluicegate.coding_agents.claude_code.settings_file import load_settings
from sluicegate.coding_agents.common.install import get_own_file, is_checkout
from sluicegate.coding_agents.common.shell_functions import find_hook_files
from sluicegate.schemas.constraints import CONFINED
from sluicegate.schemas.errors import BadInput

TRIAL_SEC_MAX: Final = 20
CHECK_SEC_MAX: Final = 120
NO_HOSTS: Final = "confined commands reach no host; list your package registries in `coding-targets`, and repeat"
_SECRET_VARIABLES: Final = (
    "ANTHROPIC_API_KEY ANTHROPIC_AUTH_TOKEN CLAUDE_CODE_OAUTH_TOKEN GH_TOKEN GITHUB_TOKEN AWS_SECRET_ACCESS_KEY".split()
)
_SYSTEM_FOLDERS: Final = ("/dev/", "/etc/", "/proc/", "/Library/")
"""File modes protect these already, and the sandbox has its own `/dev` and `/proc`."""
_SETTINGS_PATTERNS: Final = ("/*", "/config*", "*cfg")
"""A pattern of secrets with such an end also matches the settings that ordinary tools need, as `~/.config/*` does."""
_NEEDS_RULE: Final = (
    "no rule of the policy allows confined commands, so each test would wait for a person; add the two rules in "
    "docs/integrations/claude-code-sandbox.md, or leave out --confine"
)


class _TermsClient(Client):
    def fetch_terms(self) -> dict[str, Any]:
        """Return what the policy keeps from a confined command."""
        return self._send(JobRequest("GET", TERMS_PATH, {}))


def find_confinement_problem() -> str | None:
    """Return why Claude Code's sandbox cannot work on this machine, with the remedy, or None if it can."""
    platform: str = sys.platform
    if platform == "darwin":
        return None if shutil.which("sandbox-exec") else "Claude Code's sandbox needs `sandbox-exec`; check your PATH"
    if platform != "linux":
        return "Claude Code's sandbox works only on Linux and macOS; on Windows, use WSL 2"
    bubblewrap = shutil.which("bwrap")
    if bubblewrap is None or shutil.which("socat") is None:
        return "Claude Code's sandbox needs bubblewrap and socat; install them, as in: apt-get install bubblewrap socat"
    trial = [bubblewrap, *"--unshare-user --unshare-pid --unshare-net --ro-bind / / --proc /proc true".split()]
    try:
        done = subprocess.run(trial, capture_output=True, timeout=TRIAL_SEC_MAX, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"bubblewrap does not start ({error}); install it again"
    if done.returncode == 0:
        return None
    return (
        f"bubblewrap cannot create a sandbox here ({done.stderr.decode(errors='replace').strip()}); it needs user "
        "namespaces, which many containers lack, and on Ubuntu 24.04 an AppArmor profile that root must add"
    )


def _list_anchored(patterns: Iterable[str]) -> list[str]:
    """Return the patterns that are one full path, and the files in the home folder that match the others."""
    paths = []
    for pattern in patterns:
        if is_anchored(pattern) and is_literal(pattern) and not pattern.startswith(_SYSTEM_FOLDERS):
            paths.append(pattern)
        elif pattern.startswith("~/") and not pattern.endswith(_SETTINGS_PATTERNS) and "**" not in pattern:
            paths += [str(file) for file in sorted(Path.home().glob(ignore_case(pattern[2:]))) if file.is_file()]
    return paths


def _list_users_secrets(patterns: Sequence[str]) -> list[str]:
    """Return the secret paths outside the project, such as `~/.ssh` and `~/.netrc`."""
    return [*_list_anchored(patterns), *(f"~/{name}" for name in patterns if name.startswith(".") and is_literal(name))]


def _build_rule(tool: str, path: str) -> str:
    """Return one of Claude Code's permission rules, in which an absolute path begins with two slashes."""
    return f"{tool}(/{path})" if path.startswith("/") else f"{tool}({path})"


def _list_own_code() -> list[str]:
    """Return the folders with the code that the gate runs. A script that changed it could read the gate's keys."""
    package = Path(__file__).parents[2]
    linked = [path.resolve() for path in sorted(package.iterdir()) if path.is_symlink()]
    return ["~/.cache/sluicegate", sys.prefix, *map(str, (package, *linked))]


def _list_program_folders(folders: Sequence[Path]) -> list[str]:
    """Return the folders that a confined command could write, and that are on the PATH or in a virtual environment.

    Claude Code itself runs the first `git` or `env` on the PATH, outside the sandbox.
    """
    writable = [*folders, *(Path(name).expanduser().resolve() for name in WRITABLE)]
    on_path = [Path(name).resolve() for name in os.get_exec_path() if name.startswith("/")]
    found = [one for one in on_path if any(map(one.is_relative_to, writable)) and one not in writable]
    found += [file.with_name("bin") for file in find_files(["*/pyvenv.cfg", "*/*/pyvenv.cfg"], folders)]
    return [str(folder) for folder in found if folder.is_dir()]


def build_shared_entries(terms: dict[str, Any], checkouts: Mapping[Path, ProjectSecrets]) -> dict[str, Any]:
    """Return the limits that hold in every project whose sandbox is on. They hide the secrets in ``checkouts`` too."""
    hidden = [*terms["run_folders"], *_list_users_secrets(terms["secret"])]
    for folder, secrets in checkouts.items():
        later = [] if (folder / ".env").exists() else [".env"]
        hidden += [quote_path(folder / name) for name in (*later, *secrets.hidden)]
    read_only = [*terms["run_folders"], *OWN_FOLDERS, *_list_own_code(), *_list_anchored(terms["read_only"])]
    read_only += [path for path in unquote(find_hook_files()).splitlines() if not path.endswith("/.git")]
    existing = [path for path in read_only if Path(path).expanduser().exists()]
    sandbox = {
        "filesystem": {"denyRead": hidden, "denyWrite": existing},
        # Without `strictAllowlist`, Claude Code would ask the user about other hosts, and the gate would not know.
        "network": {"allowedDomains": terms["hosts"], "strictAllowlist": True},
        "credentials": deny_variables(_SECRET_VARIABLES),
    }
    guard_rules = [f"Bash({part.removesuffix(' >/dev/null')})" for part in GUARD.strip().split(" || ")]
    # Claude Code's file tools run outside the sandbox, and the gate does not see where a script's symlink leads.
    gate_folders = [one for one in (*terms["run_folders"], str(get_own_file("claude", "").parent)) if one[:1] == "/"]
    file_rules = [_build_rule(tool, f"{folder}/**") for folder in gate_folders for tool in ("Read", "Edit")]
    return {"sandbox": sandbox, "permissions": {"allow": guard_rules, "deny": file_rules}}


def build_project_entries(
    terms: dict[str, Any], checkouts: Mapping[Path, ProjectSecrets], *, is_local: bool
) -> dict[str, Any]:
    """Return the settings that turn the sandbox on for the project with these ``checkouts``, the main one first.

    ``is_local`` says that they go into the project's own settings. Their relative paths then also cover later worktrees
    and later secrets.
    """
    folders, patterns = list(checkouts), list_relative(terms["read_only"])
    # For a missing file, the sandbox would create a placeholder. Claude Code protects git's hooks and settings itself.
    protected = [file for file in find_files(patterns, folders) if file.name != ".git"]
    programs = _list_program_folders(folders)
    hidden, read_only = [], [*map(str, protected), *programs]
    writable = [*WRITABLE]
    if is_local:
        # Otherwise a session that starts in a subfolder could not commit.
        writable += [str(folder / ".git") for folder in folders[:1] if (folder / ".git").is_dir()]
        secrets = list(checkouts.values())
        hidden = secrets[0].list_entries({name for one in secrets for name in one.needed}) if secrets else []
        # If a session starts in a subfolder, the placeholder for such a path is an empty folder, which git ignores.
        nested = find_files([pattern for pattern in patterns if "/" in pattern], folders[:1])
        read_only += [f"./{file.relative_to(folders[0])}" for file in nested]
    sandbox = {
        "enabled": True,
        "failIfUnavailable": True,
        "autoAllowBashIfSandboxed": False,  # otherwise a confined command would skip Claude Code's usual prompt
        "filesystem": {"allowWrite": writable, "denyRead": hidden, "denyWrite": read_only},
    }
    # A script in the background can swap a folder for a symlink after the gate has judged a path. Only Claude Code can
    # check the file that it really opens, and in the mode `bypassPermissions` it does not. Inside the project, it asks
    # only if a rule says so.
    users = install.locate_user_files()[0]
    guarded = [users, users.with_name("hooks"), users.with_name("skills"), *OWN_FOLDERS, *_list_own_code()]
    guarded += [*_list_anchored(terms["read_only"]), *protected, *programs]
    guarded += [folder / name for folder in folders for name in (".claude/settings*.json", ".claude/hooks", ".git")]
    rules = [_build_rule("Edit", str(path)) for path in guarded]
    rules += [_build_rule("Read", path) for path in (*hidden, *_list_users_secrets(terms["secret"]))]
    permissions = {"ask": rules, "disableBypassPermissionsMode": "disable"}
    return {"sandbox": sandbox, "permissions": permissions, "env": build_watch(terms, folders[0]) if folders else {}}


def fetch_terms(url: str, token: str | None = None) -> dict[str, Any]:
    """Ask the agent API what the policy keeps from a confined command. ``token`` is by default `SLUICEGATE_TOKEN`.

    Raises BadInput if the machine or the policy does not allow confinement. Raises Refused or Unavailable.
    """
    if (problem := find_confinement_problem()) is not None:
        raise BadInput(problem)
    with _TermsClient(url, token, retry_sec=2) as api:
        terms = api.fetch_terms()
    if not terms["has_rule"]:
        raise BadInput(_NEEDS_RULE)
    return terms


def _list_checkouts(folder: Path) -> list[Path]:
    """Return the main checkout of a folder's repository, followed by the folder and by the other worktrees."""
    repository = Path(install.find_repository(folder))
    checkouts = [repository.parent if repository.name == ".git" else folder, folder]
    for pointer in sorted(repository.glob("worktrees/*/gitdir")):
        marker = pointer.parent / os.fsdecode(pointer.read_bytes()).rstrip("\n")
        checkouts.append(marker.parent.resolve())
    return [checkout for checkout in dict.fromkeys(checkouts) if checkout.is_dir()]


def _list_project_folders(folder: Path) -> list[Path]:
    """Return the checkouts in which files are protected. The home folder, or one around it, is no project."""
    return [] if Path.home().resolve().is_relative_to(folder) else _list_checkouts(folder)


def _locate_local_settings(folder: Path) -> Path:
    return _list_checkouts(folder)[0] / install.LOCAL_SETTINGS


def list_changed_files(folder: Path) -> list[Path]:
    """Return the files of a project that its confinement changes."""
    repository = Path(install.find_repository(folder))
    return [_locate_local_settings(folder), *[repository / "info/exclude"] * repository.is_dir()]


def list_used_projects() -> list[Path]:
    """Return the git repositories in which the user has trusted Claude Code, and that of the current folder."""
    folders = [Path.cwd()]
    with suppress(OSError, ValueError, TypeError, KeyError, AttributeError):  # Claude Code may never have run
        state = json.loads(Path(os.environ.get("CLAUDE_CONFIG_DIR") or Path.home(), ".claude.json").read_bytes())
        folders += [Path(name) for name, one in state["projects"].items() if one.get("hasTrustDialogAccepted")]
    checkouts = {_list_checkouts(folder)[0] for folder in folders if os.access(folder, os.W_OK | os.X_OK)}
    return sorted(one for one in checkouts if is_checkout(one) and one != Path.home().resolve())


def _has_own_sandbox(folder: Path, settings: Path | None = None) -> bool:
    own = install.locate_user_files()[0]
    files = [own, folder / ".claude/settings.json", _locate_local_settings(folder)]
    return is_turned_on_by_user(files if settings is None else [*files, settings], own.parent)


def _add_constraints(enforces: Iterable[str], folder: Path, settings: Path | None) -> list[str]:
    others = [name for name in enforces if name not in (CONFINED, ALWAYS_CONFINED)]
    return [*others, CONFINED, *[ALWAYS_CONFINED] * _has_own_sandbox(folder, settings)]


def _list_linked_secrets(checkouts: Mapping[Path, ProjectSecrets], earlier: Iterable[str]) -> list[str]:
    """Return the real paths of the secrets that are behind a symlink, or were at an ``earlier`` installation.

    A script may have deleted the link since. A file that the project has in git is left out, because git needs it.
    """
    targets = {*earlier, *(real for secrets in checkouts.values() for real in secrets.list_link_targets())}
    existing = sorted(filter(os.path.exists, targets))
    in_git = look_up_in_git(Path("/"), existing)
    return [one for one in existing if in_git[one] != "committed" or not any(map(Path(one).is_relative_to, checkouts))]


def _turn_on_sandbox(terms: dict[str, Any], folder: Path, settings: Path | None) -> None:
    """Write the sandbox's settings for hooks that are installed already. ``settings`` is the file of `--settings`."""
    folders = _list_project_folders(folder)
    checkouts = {one: ProjectSecrets(terms, one) for one in folders}
    shared = build_shared_entries(terms, checkouts)
    own = build_project_entries(terms, checkouts, is_local=settings is None)
    programs, users = _list_program_folders(folders), install.locate_user_files()[0]
    earlier = read_confinement(settings or users, users.parent, "" if settings else str(folder)) or {}
    linked = _list_linked_secrets(checkouts, earlier.get("linked", ()))
    add_entries(shared, {"sandbox": {"filesystem": {"denyRead": [quote_path(Path(one)) for one in linked]}}})
    if settings is None:
        # An earlier install may have run in a shell with another PATH.
        programs += [one for one in earlier.get("programs", ()) if one not in programs and Path(one).is_dir()]
        add_entries(own, {"sandbox": {"filesystem": {"denyWrite": programs}}})
        name, local = str(folder), {str(_locate_local_settings(folder)): own}
    else:
        name, local = "", {}
        add_entries(shared, own)
    repositories = [install.find_repository(one) for one in folders[:1]]
    confinement = {"terms": terms, "entries": shared, "local": local, "repositories": repositories}
    if settings is None:
        listed = _run_hook_script("ListSettings", folder).stdout.splitlines()
        confinement["accepted_settings"] = [os.fsdecode(line.partition(b" ")[0]) for line in listed]
    install.sync_sandbox(settings, {name: confinement | {"programs": programs, "linked": linked}})


def is_confined(project: Project) -> bool:
    """Return whether a project's hooks put unreadable code into the sandbox."""
    return CONFINED in project.enforces.split()


def confine_project(terms: dict[str, Any], folder: Path) -> None:
    """Confine a folder that hooks gate already, or bring its sandbox up to date. Raises BadInput, OSError."""
    if (project := install.find_project(folder)) is None:
        raise BadInput(f"no hooks gate `{folder}`; run `sluicegate hooks install --confine` there")
    install.clean_up_after_move(folder)
    enforces = " ".join(_add_constraints(project.enforces.split(), folder, None))
    repository = install.find_repository(folder)
    install.set_project(folder, project._replace(folder=str(folder), repository=repository, enforces=enforces))
    _turn_on_sandbox(terms, folder, None)


def find_sandbox_problem(terms: dict[str, Any], project: Project, folder: Path, *, is_enforced: bool) -> str | None:
    """Return why a session in a folder of a confined project is blocked or not confined, with the remedy.

    Raises BadInput, OSError.
    """
    # The script comes first, because another installation would accept the settings that it warns about.
    if (problem := _ask_hook_script(folder)) is not None:
        return problem
    outdated = _find_outdated_settings(terms, project, folder)
    if outdated is None and is_enforced:
        outdated = _find_outdated_secrets(terms, Path(project.folder))
    if outdated is not None:
        # Each installation covers all worktrees, so the outdated entry may be that of another one.
        related = (one for one in install.read_projects() if is_confined(one) and one.repository == project.repository)
        folders = " and in ".join(dict.fromkeys([project.folder, *(one.folder for one in related)]))
        return f"{outdated}; run `sluicegate hooks install --confine` in {folders}"
    return _find_opened_folder(terms, folder)


def _run_hook_script(event: str, folder: Path) -> subprocess.CompletedProcess[bytes]:
    """Run the hooks' script as for a session that is started from this shell. Raises BadInput."""
    command = ["/bin/sh", str(install.locate_user_files()[1]), event]
    variables = os.environ | {"CLAUDE_PROJECT_DIR": str(folder)}
    try:
        return subprocess.run(
            command, input=b"", capture_output=True, env=variables, timeout=CHECK_SEC_MAX, check=False
        )
    except subprocess.TimeoutExpired:
        raise BadInput(f"the hooks cannot check `{folder}` and your PATH in time; look for a stalled mount") from None


def _ask_hook_script(folder: Path) -> str | None:
    """Return why the hooks would block a prompt, or warn the user."""
    done = _run_hook_script("Check", folder)
    return os.fsdecode(done.stderr).strip().removeprefix("Sluicegate: ") if done.returncode else None


def _find_opened_folder(terms: dict[str, Any], folder: Path) -> str | None:
    """Return which setting lets a confined command read the gate's keys, or plant a program that runs outside."""
    own, checkouts = install.locate_user_files()[0], _list_checkouts(folder)
    keys = [Path(name).expanduser().resolve() for name in (*terms["run_folders"], *OWN_FOLDERS) if is_anchored(name)]
    protected = _list_program_folders(checkouts)
    on_path = [Path(name).resolve() for name in takewhile("/usr/bin".__ne__, os.get_exec_path())]
    programs = [one for one in on_path if str(one) not in protected]
    places = dict.fromkeys((folder, *folder.parents, checkouts[0]))
    files = {place / ".claude" / name: folder for place in places for name in ("settings.json", "settings.local.json")}
    openings = (
        find_opening(file, base, checkouts=checkouts, keys=keys, programs=programs)
        for file, base in (files | {own: own.parent}).items()
    )
    return next(filter(None, openings), None)


def _find_outdated_settings(terms: dict[str, Any], project: Project, folder: Path) -> str | None:
    own, local = install.locate_user_files()[0], _locate_local_settings(folder)
    recorded = read_confinement(own, own.parent, project.folder) or {}
    if (entries := recorded.get("local", {}).get(str(local))) is None or not has_entries(local, entries):
        return f"`{local}` lacks the settings of the sandbox"
    if not has_entries(own, recorded["entries"]):
        return f"`{own}` lacks some limits of the sandbox"
    for programs in _list_program_folders(_list_project_folders(folder)):
        if programs not in entries["sandbox"]["filesystem"]["denyWrite"]:
            return f"a confined script could put a program into `{programs}`, which would later run outside the sandbox"
    if not all(map(ignores_placeholders, recorded["repositories"])):
        return "git does not ignore the placeholders of the sandbox, so `git add -A` would fail"
    if recorded["terms"] != terms:
        return "the policy has changed since the sandbox was configured"
    if ALWAYS_CONFINED not in project.enforces.split() and _has_own_sandbox(Path(project.folder)):
        return "you have turned on the sandbox yourself, but the hooks still let approved commands run outside it"
    return None


def _find_outdated_secrets(terms: dict[str, Any], folder: Path) -> str | None:
    hiding, checkouts = [], _list_project_folders(folder)
    for file in (install.locate_user_files()[0], _locate_local_settings(folder)):
        hiding += load_settings(file)["sandbox"]["filesystem"]["denyRead"]
    for checkout in checkouts:
        # A relative entry starts where the session does, so it does not hide a worktree from a session around it.
        is_inner = any(one in checkout.parents for one in checkouts)
        entries = [one for one in hiding if not (is_inner and one.startswith("./"))]
        if (outdated := ProjectSecrets(terms, checkout).find_outdated(entries)) is not None:
            return outdated
    return None


def install_confined(url: str, args: argparse.Namespace, token: str | None = None) -> list[str]:
    """Install the hooks as `install.install` does, and confine unreadable code. Return lines for the user.

    Raises what `fetch_terms` raises, before anything is written. Raises OSError.
    """
    terms, here = fetch_terms(url, token), Path.cwd()
    install.clean_up_after_move(here)
    enforces = _add_constraints(args.enforces, here, args.settings)
    lines = install.install(url, argparse.Namespace(**vars(args) | {"enforces": enforces}))
    _turn_on_sandbox(terms, here, args.settings)
    lines.append(f"turned on the sandbox in {args.settings or _locate_local_settings(here)}")
    if ALWAYS_CONFINED in enforces:
        lines.append("you had turned on the sandbox yourself, so approved commands stay in it too")
    if not terms["hosts"]:
        lines.append(NO_HOSTS)
    return [*lines, "tests, builds and scripts run in Claude Code's sandbox; restart the sessions that are open"]
