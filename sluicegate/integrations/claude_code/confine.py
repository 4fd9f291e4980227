"""`sluicegate hooks install --confine`: turn on Claude Code's sandbox, with the limits that the policy gives.

`find_confinement_problem` says why that cannot work on this machine, and `install_confined` does it.
"""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
from collections.abc import Iterable, Sequence
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, Final

from sluicegate.adapters.client import Client
from sluicegate.adapters.lifecycle import JobRequest
from sluicegate.integrations.claude_code import install
from sluicegate.integrations.claude_code.sandbox_settings import GUARD, OWN_FOLDERS, TERMS_PATH, deny_variables
from sluicegate.schemas.constraints import CONFINED
from sluicegate.schemas.errors import BadInput

TRIAL_SEC_MAX: Final = 20
_WRITABLE: Final = "/tmp ~/.cache ~/.npm ~/go/pkg ~/.cargo/registry ~/Library/Caches".split()  # noqa: S108
_SECRET_VARIABLES: Final = (
    "ANTHROPIC_API_KEY ANTHROPIC_AUTH_TOKEN CLAUDE_CODE_OAUTH_TOKEN GH_TOKEN GITHUB_TOKEN AWS_SECRET_ACCESS_KEY".split()
)
_SYSTEM_FOLDERS: Final = ("/dev/", "/etc/", "/proc/", "/Library/")
"""File modes protect these already, and the sandbox has its own `/dev` and `/proc`."""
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


def _is_literal(pattern: str) -> bool:
    return not any(sign in pattern for sign in "*?[{")


def _is_anchored(pattern: str) -> bool:
    return pattern.startswith(("/", "~/"))


def _list_anchored(patterns: Iterable[str]) -> list[str]:
    """Return the patterns that are one full path. A pattern such as `~/.config/*` would break ordinary tools."""
    return [one for one in patterns if _is_anchored(one) and _is_literal(one) and not one.startswith(_SYSTEM_FOLDERS)]


def _find_in_projects(patterns: Sequence[str], folders: Sequence[Path]) -> list[Path]:
    """Return the files that match from the top of a project. In the user's settings, a path must be absolute."""
    relative = [pattern for pattern in patterns if not _is_anchored(pattern) and "**" not in pattern]
    return [file for folder in folders for pattern in relative for file in sorted(folder.glob(pattern))]


def build_entries(terms: dict[str, Any], folders: Sequence[Path]) -> dict[str, Any]:
    """Return the settings that confine commands as the policy's terms say, in these projects and elsewhere."""
    secret = terms["secret"]
    hidden = [*terms["run_folders"], *_list_anchored(secret), *(str(folder / ".env") for folder in folders)]
    hidden += [f"~/{name}" for name in secret if name.startswith(".") and _is_literal(name)]
    for file in _find_in_projects(secret, folders):
        if not any(fnmatch(file.name, pattern) for pattern in terms["not_secret"]):
            hidden.append(str(file))
    # For a missing file, the sandbox would create a placeholder. Claude Code protects git's hooks and settings itself.
    read_only = [*terms["run_folders"], *OWN_FOLDERS, *_list_anchored(terms["read_only"])]
    read_only += [str(file) for file in _find_in_projects(terms["read_only"], folders) if file.name != ".git"]
    sandbox = {
        "enabled": True,
        "failIfUnavailable": True,
        "autoAllowBashIfSandboxed": False,  # otherwise a confined command would skip Claude Code's usual prompt
        "filesystem": {
            "allowWrite": _WRITABLE,
            "denyRead": hidden,
            "denyWrite": [path for path in read_only if Path(path).expanduser().exists()],
        },
        # Without `strictAllowlist`, Claude Code would ask the user about other hosts, and the gate would not know.
        "network": {"allowedDomains": terms["hosts"], "strictAllowlist": True},
        "credentials": deny_variables(_SECRET_VARIABLES),
    }
    guard_rules = [f"Bash({part.removesuffix(' >/dev/null')})" for part in GUARD.strip().split(" || ")]
    return {"sandbox": sandbox, "permissions": {"allow": guard_rules}}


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


def turn_on_sandbox(terms: dict[str, Any], settings: Path | None, project: str, folders: Sequence[Path] = ()) -> None:
    """Write the sandbox's settings for hooks that are installed already and enforce `confined`.

    ``settings`` is the file of `--settings`, if any. ``project`` is the `Project.folder` of the hooks, or "" for `http`
    hooks. In ``folders``, files such as `.env` are protected too. Raises BadInput, OSError.
    """
    repositories = [str(folder / ".git") for folder in folders if (folder / ".git").is_dir()]
    install.sync_sandbox(settings, {project: {"entries": build_entries(terms, folders), "repositories": repositories}})


def install_confined(url: str, args: argparse.Namespace, token: str | None = None) -> list[str]:
    """Install the hooks as `install.install` does, and confine unreadable code. Return lines for the user.

    Raises what `fetch_terms` raises, before anything is written. Raises OSError.
    """
    terms, here = fetch_terms(url, token), Path.cwd()
    enforces = [*dict.fromkeys([*args.enforces, CONFINED])]
    lines = install.install(url, argparse.Namespace(**vars(args) | {"enforces": enforces}))
    folders = [] if Path.home().resolve().is_relative_to(here) else [here]
    turn_on_sandbox(terms, args.settings, str(here) if args.settings is None else "", folders)
    if args.settings is None:
        lines.append("the sandbox is on in all your projects; without --confine, a project runs every command in it")
    if not terms["hosts"]:
        lines.append("confined commands reach no host; list your package registries in `claude-targets`, and repeat")
    return [*lines, "tests, builds and scripts run in Claude Code's sandbox; restart the sessions that are open"]
