"""`sluicegate hooks`: puts the API's hooks into Claude Code's settings. `sluicegate/api/hooks.py` answers them."""

from __future__ import annotations

import argparse
import json
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

from sluicegate.adapters.client import WAIT_SEC, Client
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.files.atomic import write_atomically
from sluicegate.schemas.files.claude_code import SERVER

PATH: Final = "/v1/hooks/claude-code/"
EVENTS: Final = "PreToolUse PostToolUse PostToolUseFailure PostToolBatch UserPromptSubmit Stop SessionEnd".split()
WAIT_SEC_MAX: Final = 45
"""The agent API ends a request after 59 s, and needs part of that time after the wait."""
TIMEOUT_SEC: Final = 60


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
            **({} if workspace is None else {"Sluicegate-Workspace": quote(os.fsencode(workspace))}),
        },
        "allowedEnvVars": ["SLUICEGATE_TOKEN", "SLUICEGATE_DEFER", "CLAUDE_CODE_ENTRYPOINT"],
        "timeout": TIMEOUT_SEC,
        # Blocking `Stop` would force the model to continue.
        "onFailure": "continue" if event in ("Stop", "SessionEnd") else "block",
    }


def _remove_sluicegate_hooks(groups: list[Any]) -> list[Any]:
    remaining = []
    for group in groups:
        others = [entry for entry in group["hooks"] if PATH not in entry.get("url", "")]
        if others or not group["hooks"]:
            remaining.append(group | {"hooks": others})
    return remaining


def write_hooks(file: Path, new_hooks: dict[str, dict[str, Any]]) -> None:
    """Replace Sluicegate's hooks in a settings file with these, by event; keep the rest. Raises BadInput, OSError."""
    try:
        settings = json.loads(file.read_bytes()) if file.exists() else {}
        hooks = {event: _remove_sluicegate_hooks(groups) for event, groups in settings.get("hooks", {}).items()}
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise BadInput(f"`{file}` is not a valid settings file of Claude Code ({error}); correct it first") from None
    if new_hooks and settings.get("disableAllHooks"):
        raise BadInput(f"`{file}` has `disableAllHooks`, so no call would be gated; remove that first")
    for event, entry in new_hooks.items():
        hooks.setdefault(event, []).append({"hooks": [entry]})
    settings["hooks"] = {event: groups for event, groups in hooks.items() if groups}
    file = file.resolve()  # a symlink stays a symlink
    file.parent.mkdir(parents=True, exist_ok=True)
    # Atomically, because a running Claude Code reads the file when it changes.
    content = json.dumps(settings, indent=2, ensure_ascii=False) + "\n"
    write_atomically(file, content.encode(), mode=file.stat().st_mode & 0o777 if file.exists() else 0o600)


def _find_workspace(settings: Path) -> Path | None:
    """Return the project that a settings file belongs to; None for the user's own settings and any other file."""
    folder = settings.absolute().parent
    project = folder.parent.resolve()
    return project if folder.name == ".claude" and project != Path.home().resolve() else None


def _install(args: argparse.Namespace) -> str:
    if not 0 <= args.wait <= WAIT_SEC_MAX:
        raise BadInput(f"--wait `{args.wait:g}` is not possible; give 0 to {WAIT_SEC_MAX} seconds")
    with Client(retry_sec=2) as api:
        catalog = api.tools()  # hooks with a wrong URL or token would block all work
    actions = (*catalog["tools"], *catalog["patterns"])
    workspace = _find_workspace(args.settings)
    write_hooks(
        args.settings, {event: build_hook(api.url, event, args.wait, args.enforces, workspace) for event in EVENTS}
    )
    lines = [f"wrote the hooks to {args.settings}; Claude Code is agent `{catalog['agent_id']}`"]
    lines.append(f"its workspace is {workspace or 'the folder in which you start it'}")
    if not any(action["topic"].startswith(f"job.{SERVER}.") and action["run_by"] == "agent" for action in actions):
        lines.append("warning: the policy does not name its tools; `sluicegate policy draft --claude-code` adds them")
    if any(action["topic"].startswith(f"job.{SERVER}.") and action["observed"] for action in actions):
        lines.append("warning: observe mode only records and protects nothing yet; `sluicegate policy enforce` ends it")
    if os.environ.get("SLUICEGATE_CA_FILE"):
        lines.append("Claude Code needs the file of your CA in NODE_EXTRA_CA_CERTS")
    lines.append("its notes about changed files pass no review; CLAUDE_CODE_DISABLE_ATTACHMENTS=1 turns them off")
    lines.append("check `claude --version`: before 2.1.295 it runs every call while the agent API is away")
    return "\n".join([*lines, "next: start `claude` with SLUICEGATE_TOKEN exported"])


def _remove(args: argparse.Namespace) -> str:
    if not args.settings.exists():
        raise BadInput(f"there is no `{args.settings}`; name the file with --settings")
    write_hooks(args.settings, {})
    return f"{args.settings} has no hooks of Sluicegate now"


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="sluicegate hooks",
        description="Send each tool call of Claude Code through the gate.",
        epilog="`sluicegate policy draft --claude-code` writes a first policy.",
    )
    subcommands = parser.add_subparsers(required=True)
    install = subcommands.add_parser("install", help="Write the hooks. It reads SLUICEGATE_URL and SLUICEGATE_TOKEN.")
    remove = subcommands.add_parser("remove", help="Take them out again.")
    for subcommand, run in ((install, _install), (remove, _remove)):
        subcommand.set_defaults(run=run)
        settings_help = "Default: %(default)s. For all your projects: ~/.claude/settings.json."
        subcommand.add_argument(
            "--settings", type=Path, default=".claude/settings.local.json", metavar="FILE", help=settings_help
        )
    add = install.add_argument
    add("--wait", type=float, default=WAIT_SEC, metavar="SEC", help="Then a held call is put off. Default: 30.")
    add("--enforces", action="append", default=[], metavar="CONSTRAINT", help="You have set up Claude Code to keep it.")
    return parser


def main(argv: Sequence[str] | None = None) -> int:
    """Run with the arguments after `hooks`. Return 2 for bad input, 3 if the API or the file cannot be reached."""
    args = _build_parser().parse_args(argv)
    try:
        sys.stdout.write(f"{args.run(args)}\n")
    except (SluicegateError, OSError) as error:
        sys.stderr.write(f"error: {error}\n")
        return 2 if isinstance(error, BadInput) else 3
    return 0
