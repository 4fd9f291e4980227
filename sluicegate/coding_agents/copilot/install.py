"""The hooks of Copilot CLI. They have a file of their own, `~/.copilot/hooks/sluicegate.json`, which needs no trust.

There is no hook for the end of a turn, because a subagent's calls may go on in the background after it.
"""

from __future__ import annotations

import json
import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from sluicegate.coding_agents.common.agent import FileEdit
from sluicegate.coding_agents.common.commented_json import parse_settings
from sluicegate.coding_agents.common.hook_script import (
    AGENT_TIMEOUT_SEC,
    BLOCKED,
    QUIET_SHELL,
    UNREVIEWED,
    build_command,
)
from sluicegate.coding_agents.common.install import is_checkout
from sluicegate.coding_agents.copilot.events import ERROR_WARNING, build_refusal, build_replacement

_PROJECT_SETTINGS: Final = tuple(
    f"{folder}/{name}.json" for folder in (".github/copilot", ".claude") for name in ("settings", "settings.local")
)
# A line of the type `progress` is shown to the user. A version that does not know it still obeys the exit code.
_SHOW_MESSAGE: Final = (
    """case $answer in '{"message":'*) printf '{"type":"progress",%s\\n%s\\n' "${answer#?}" "$answer"; exit 2; esac"""
)


def find_home() -> Path:
    """Return the folder that has Copilot CLI's settings and history."""
    return Path(os.environ.get("COPILOT_HOME") or Path.home() / ".copilot")


def _build_blocking_command(script: Path, event: str, refusal: dict[str, Any]) -> str:
    """Exit code 2 does not block a prompt, and before a call its text is lost, so a failure must become an answer."""
    run = f"answer=$({build_command(script, event, None)}) || answer={shlex.quote(json.dumps(refusal))}"
    return f"""{run}; {_SHOW_MESSAGE}; printf '%s\\n' "$answer\""""


def build_hooks(script: Path) -> dict[str, list[dict[str, Any]]]:
    """Return Sluicegate's entries for each event."""
    refusals = {"userPromptSubmitted": {"decision": "block", "reason": BLOCKED}, "preToolUse": build_refusal(BLOCKED)}
    fallbacks: dict[str, dict[str, Any]] = {
        "postToolUse": build_replacement(UNREVIEWED),
        "postToolUseFailure": {"additionalContext": ERROR_WARNING},
        "sessionEnd": {},
    }
    commands = {event: _build_blocking_command(script, event, refusal) for event, refusal in refusals.items()}
    commands |= {event: build_command(script, event, fallback) for event, fallback in fallbacks.items()}
    return {
        event: [{"type": "command", "bash": one, "env": QUIET_SHELL, "timeoutSec": AGENT_TIMEOUT_SEC}]
        for event, one in commands.items()
    }


def list_edits(script: Path) -> list[FileEdit]:
    """Return the one edit. The whole file is Sluicegate's, so an installation also repairs any change to it."""
    text = json.dumps({"version": 1, "hooks": build_hooks(script)}, indent=2) + "\n"
    return [FileEdit(find_home() / "hooks/sluicegate.json", add=lambda _text: text, remove=lambda _text: "")]


def _read_settings(file: Path) -> dict[str, Any]:
    """Return the settings in a file, which may have comments and trailing commas; none if it cannot be parsed."""
    with suppress(OSError, ValueError):
        return parse_settings(file.read_text(encoding="utf-8-sig"), allows_trailing_commas=True)
    return {}


def find_problem() -> str | None:
    """Return which of the user's settings, or of those of the current project, turns hooks off."""
    own = [find_home() / name for name in ("settings.json", "config.json")]
    folders = [Path.cwd(), *Path.cwd().parents]
    # We do not know whether Copilot CLI takes an empty `.git` for a repository, so both possible roots are checked.
    roots = [next(filter(test, folders), folders[0]) for test in (is_checkout, lambda one: (one / ".git").exists())]
    for file in (*own, *(root / name for root in roots for name in _PROJECT_SETTINGS)):
        settings = _read_settings(file)
        if settings.get("disableAllHooks") is True:
            return f"`{file}` has `disableAllHooks`, which can turn off Sluicegate's hooks in Copilot CLI; remove it"
        if settings.get("disabledHooks"):  # its entries are hashes, so we cannot tell whose hooks they are
            return f"`{file}` has `disabledHooks`, which may include Sluicegate's hooks; remove it"
    return None
