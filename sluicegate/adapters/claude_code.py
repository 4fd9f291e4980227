"""`sluicegate hooks`: puts the door's hooks into Claude Code's settings. `sluicegate/api/hooks.py` answers them."""

from __future__ import annotations

import argparse
import json
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from sluicegate.adapters.client import WAIT_SEC, Door
from sluicegate.adapters.drafting import READS_WEB, RUNS_COMMAND, Effect, Guess
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.files.atomic import write_atomically
from sluicegate.schemas.files.names import tool_topic

SERVER: Final = "claude"
PATH: Final = "/v1/hooks/claude-code/"
EVENTS: Final = "PreToolUse PostToolUse PostToolUseFailure PostToolBatch UserPromptSubmit Stop SessionEnd".split()
WAIT_SEC_MAX: Final = 45
"""The door ends a request after 59 s, and needs some of them after the wait."""
TIMEOUT_SEC: Final = 60
_EFFECTS: Final[tuple[tuple[Effect, str, str], ...]] = (
    ("read", "It only reads", "Read Glob Grep ToolSearch ListAgents"),
    ("read", "It only keeps the list of tasks", "TodoWrite TaskCreate TaskGet TaskList TaskUpdate"),
    ("read", "It only talks to the user", "AskUserQuestion EnterPlanMode ExitPlanMode ReportFindings"),
    ("write", "It changes a file", "Edit Write NotebookEdit"),
    ("write", RUNS_COMMAND, "Bash PowerShell Monitor"),
    ("write", READS_WEB, "WebFetch WebSearch"),
    ("write", "It can start work that the hooks do not see", "Agent Skill Workflow"),
)
TOOLS: Final = tuple(
    Guess(tool_topic(SERVER, name), effect, why, {}) for effect, why, names in _EFFECTS for name in names.split()
)
"""Claude Code's own tools, for `sluicegate policy draft`. They have no schemas, which change with its versions."""


def hook(url: str, event: str, wait_sec: float, enforces: Sequence[str]) -> dict[str, Any]:
    """One hook. Claude Code fills in the variables at each call, so the token is in no file."""
    return {
        "type": "http",
        "url": f"{url.rstrip('/')}{PATH}{event}",
        "headers": {
            "Authorization": "Bearer $SLUICEGATE_TOKEN",
            "Sluicegate-Defer": "$SLUICEGATE_DEFER $CLAUDE_CODE_ENTRYPOINT",
            "Sluicegate-Wait-Sec": f"{wait_sec:g}",
            "Sluicegate-Enforces": " ".join(enforces),
        },
        "allowedEnvVars": ["SLUICEGATE_TOKEN", "SLUICEGATE_DEFER", "CLAUDE_CODE_ENTRYPOINT"],
        "timeout": TIMEOUT_SEC,
        # To block `Stop` would mean that the model must go on.
        "onFailure": "continue" if event in ("Stop", "SessionEnd") else "block",
    }


def _without_ours(groups: list[Any]) -> list[Any]:
    kept = []
    for group in groups:
        others = [each for each in group["hooks"] if PATH not in each.get("url", "")]
        if others or not group["hooks"]:
            kept.append(group | {"hooks": others})
    return kept


def write_hooks(file: Path, ours: dict[str, dict[str, Any]]) -> None:
    """Replace our hooks in a settings file with these, by event. All else stays. Raises BadInput, OSError."""
    try:
        settings = json.loads(file.read_bytes()) if file.exists() else {}
        hooks = {event: _without_ours(groups) for event, groups in settings.get("hooks", {}).items()}
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise BadInput(f"`{file}` is not a valid settings file of Claude Code ({error}); correct it first") from None
    if ours and settings.get("disableAllHooks"):
        raise BadInput(f"`{file}` has `disableAllHooks`, so no call would be gated; remove that first")
    for event, each in ours.items():
        hooks.setdefault(event, []).append({"hooks": [each]})
    settings["hooks"] = {event: groups for event, groups in hooks.items() if groups}
    file = file.resolve()  # a link stays a link
    file.parent.mkdir(parents=True, exist_ok=True)
    # In one step, because a running Claude Code reads the file when it changes.
    content = json.dumps(settings, indent=2, ensure_ascii=False) + "\n"
    write_atomically(file, content.encode(), mode=file.stat().st_mode & 0o777 if file.exists() else 0o600)


def _install(given: argparse.Namespace) -> str:
    if not 0 <= given.wait <= WAIT_SEC_MAX:
        raise BadInput(f"--wait `{given.wait:g}` is not possible; give 0 to {WAIT_SEC_MAX} seconds")
    with Door(retry_sec=2) as door:
        known = door.tools()  # hooks with a wrong URL or token would block all work
    actions = (*known["tools"], *known["patterns"])
    write_hooks(given.settings, {event: hook(door.url, event, given.wait, given.enforces) for event in EVENTS})
    lines = [f"wrote the hooks to {given.settings}; Claude Code is agent `{known['agent_id']}`"]
    if not any(each["topic"].startswith(f"job.{SERVER}.") and each["run_by"] == "agent" for each in actions):
        lines.append("warning: the policy does not name its tools; `sluicegate policy draft --claude-code` adds them")
    if any(each["topic"].startswith(f"job.{SERVER}.") and each["observed"] for each in actions):
        lines.append("warning: observe mode only records and protects nothing yet; `sluicegate policy enforce` ends it")
    if os.environ.get("SLUICEGATE_CA_FILE"):
        lines.append("Claude Code needs the file of your CA in NODE_EXTRA_CA_CERTS")
    lines.append("check `claude --version`: before 2.1.295 it runs every call while the door is away")
    return "\n".join([*lines, "next: start `claude` with SLUICEGATE_TOKEN exported"])


def _remove(given: argparse.Namespace) -> str:
    if not given.settings.exists():
        raise BadInput(f"there is no `{given.settings}`; name the file with --settings")
    write_hooks(given.settings, {})
    return f"{given.settings} has no hooks of Sluicegate now"


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="sluicegate hooks",
        description="Send each tool call of Claude Code through the gate.",
        epilog="`sluicegate policy draft --claude-code` writes a first policy.",
    )
    verbs = parser.add_subparsers(required=True)
    install = verbs.add_parser("install", help="Write the hooks. It reads SLUICEGATE_URL and SLUICEGATE_TOKEN.")
    remove = verbs.add_parser("remove", help="Take them out again.")
    for verb, run in ((install, _install), (remove, _remove)):
        verb.set_defaults(run=run)
        which = "Default: %(default)s. For all your projects: ~/.claude/settings.json."
        verb.add_argument("--settings", type=Path, default=".claude/settings.local.json", metavar="FILE", help=which)
    add = install.add_argument
    add("--wait", type=float, default=WAIT_SEC, metavar="SEC", help="Then a held call is put off. Default: 30.")
    add("--enforces", action="append", default=[], metavar="CONSTRAINT", help="You have set up Claude Code to keep it.")
    return parser


def main(argv: Sequence[str] | None = None) -> int:
    """``argv`` follows `hooks`. Returns 2 for unusable input, 3 if the door or the file cannot be reached."""
    given = _parser().parse_args(argv)
    try:
        sys.stdout.write(f"{given.run(given)}\n")
    except (SluicegateError, OSError) as error:
        sys.stderr.write(f"error: {error}\n")
        return 2 if isinstance(error, BadInput) else 3
    return 0
