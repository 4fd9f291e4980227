"""Put the hooks into Gemini CLI's settings and into an extension, and find what turns them off.

Each place alone has a gap. Gemini CLI skips the hooks of all settings files in an untrusted folder, and it skips an
extension if the user starts it with `--extensions`. A hook that has the same name and command in both runs only once.

The settings may have comments, so this module changes their text in place.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from sluicegate.coding_agents.common.agent import FileEdit
from sluicegate.coding_agents.common.commented_json import blank_comments, parse_settings
from sluicegate.coding_agents.common.hook_script import AGENT_TIMEOUT_SEC, QUIET_SHELL, UNREVIEWED, build_command
from sluicegate.coding_agents.gemini.events import deny

HOOK_NAME: Final = "sluicegate"
NO_EDITORS: Final = "Sluicegate blocked this, because Gemini CLI runs no tool hooks with --acp. Use it in a terminal."
_ON_FAILURE: Final[dict[str, dict[str, Any] | None]] = {
    "BeforeAgent": None,
    "BeforeTool": None,
    "AfterTool": deny(UNREVIEWED),
    "AfterAgent": {},
    "SessionEnd": {},
}
_REFUSE_EDITORS: Final = (
    'case "$(/bin/ps -ww -o args= -p $PPID 2>/dev/null) " in *" --acp"[\\ =]*|*" --experimental-acp"[\\ =]*) '
    f"echo {shlex.quote(NO_EDITORS)} >&2; exit 2;; esac; "
)
"""An editor starts Gemini CLI with one of these options. No event tells, and only the hook for the prompt runs then."""
_MANIFEST: Final = {"name": HOOK_NAME, "version": "1.0.0", "description": "Sends each tool call to Sluicegate."}
_SEPARATORS: Final = re.compile(r"[\s,:]*")


def find_config_folder() -> Path:
    """Return the folder that has the user's settings, extensions and conversations."""
    return Path(os.environ.get("GEMINI_CLI_HOME") or Path.home()) / ".gemini"


def build_hooks(script: Path) -> dict[str, dict[str, Any]]:
    """Return the group of hooks for each event."""
    groups: dict[str, dict[str, Any]] = {}
    for event, on_failure in _ON_FAILURE.items():
        command = (_REFUSE_EDITORS if event == "BeforeAgent" else "") + build_command(script, event, on_failure, "")
        # Gemini CLI replaces `$answer` in its settings if the environment or a project's `.env` has that variable. It
        # leaves `$''answer` alone, and the shell joins the two parts again before `eval` reads them.
        command = "eval " + re.sub(r"\$(?=[\w{])", "$''", shlex.quote(command))
        hook = {"name": HOOK_NAME, "type": "command", "command": command, "timeout": AGENT_TIMEOUT_SEC * 1_000}
        groups[event] = {"hooks": [hook | {"env": QUIET_SHELL}]}
    # In a sequence, the gate sees the arguments after the user's own hooks have changed them.
    groups["BeforeTool"]["sequential"] = True
    return groups


class _Item(NamedTuple):
    """A member of a JSON object or list, with its places in the text. In a list, ``key`` is None."""

    key: str | None
    value: Any
    start: int
    value_start: int
    end: int


def _list_items(text: str, path: tuple[str, ...]) -> tuple[int, list[_Item]]:
    """Return where the object or list at a path opens, and its members. Of two equal keys, the last one counts."""
    plain, decode = blank_comments(text), json.JSONDecoder().raw_decode
    opening = plain.index("{")
    if path:
        opening = [item for item in _list_items(text, path[:-1])[1] if item.key == path[-1]][-1].value_start

    def skip(position: int) -> int:
        return found.end() if (found := _SEPARATORS.match(plain, position)) else position

    items, start = [], skip(opening + 1)
    while plain[start] not in "]}":
        key, key_end = decode(plain, start) if plain[opening] == "{" else (None, start)
        value, end = decode(plain, skip(key_end))
        items.append(_Item(key, value, start, skip(key_end), end))
        start = skip(end)
    return opening, items


def _append(text: str, path: tuple[str, ...], key: str | None, value: Any) -> str:
    """Add a member to the end of the object or list at a path."""
    opening, items = _list_items(text, path)
    line_break = "\n" + "  " * len(path)
    member = "\n" + (f'"{key}": ' if key else "") + json.dumps(value, indent=2)
    member = member.replace("\n", f"{line_break}  ")
    if not items:
        return text[: opening + 1] + member + line_break + text[opening + 1 :]
    return f"{text[: items[-1].end]},{member}{text[items[-1].end :]}"


def _delete(text: str, items: list[_Item], index: int) -> str:
    """Delete a member and one comma, but keep the comments around them."""
    item, plain = items[index], blank_comments(text)
    start = len(text[: item.start].rstrip())
    if plain[start - 1] == " ":  # the line break ends a comment
        start = item.start
    before, after = text[:start], text[item.end :]
    if index > 0:
        comma = plain.index(",", items[index - 1].end)
        return before[:comma] + before[comma + 1 :] + after
    if len(items) > 1:
        comma = plain.index(",", item.end)
        return before + text[item.end : comma] + text[comma + 1 :]
    return before + after


def _is_ours(group: Any) -> bool:
    match group:
        case {"hooks": [{"name": name}]}:
            return bool(name == HOOK_NAME)
    return False


def _get_hooks(text: str) -> dict[str, Any]:
    hooks = parse_settings(text).get("hooks", {})
    if not isinstance(hooks, dict) or not all(isinstance(hooks.get(event, []), list) for event in _ON_FAILURE):
        raise ValueError("`hooks` is not an object of lists")
    return hooks


def _remove_groups(text: str, event: str) -> str:
    while any(map(_is_ours, groups := _get_hooks(text).get(event, []))):
        text = _delete(text, _list_items(text, ("hooks", event))[1], [*map(_is_ours, groups)].index(True))
    return text


def _remove_if_empty(text: str, path: tuple[str, ...]) -> str:
    items = _list_items(text, path[:-1])[1]
    index = max(index for index, item in enumerate(items) if item.key == path[-1])
    inner = text[items[index].value_start + 1 : items[index].end - 1]
    return text if inner.strip() else _delete(text, items, index)


def add_hooks(script: Path, text: str) -> str:
    """Return settings with the current hooks. Raises ValueError."""
    if not blank_comments(text).strip():
        text = f"{text}\n{{}}\n".lstrip()
    if "hooks" not in parse_settings(text):
        text = _append(text, (), "hooks", {})
    for event, group in build_hooks(script).items():
        hooks = _get_hooks(text)
        if event not in hooks:
            text = _append(text, ("hooks",), event, [group])
        elif [*filter(_is_ours, hooks[event])] != [group]:
            text = _append(_remove_groups(text, event), ("hooks", event), None, group)
    return text


def remove_hooks(text: str) -> str:
    """Return settings without the hooks, or an empty text if nothing else is left. Raises ValueError."""
    events = [event for event in _ON_FAILURE if any(map(_is_ours, _get_hooks(text).get(event, [])))]
    if not events:
        return text
    for event in events:
        text = _remove_if_empty(_remove_groups(text, event), ("hooks", event))
    text = _remove_if_empty(text, ("hooks",))
    return "" if "".join(text.split()) == "{}" else text


def list_edits(script: Path) -> list[FileEdit]:
    """Return the edits that install the hooks."""
    folder, add = find_config_folder(), partial(add_hooks, script)
    extension = folder / "extensions" / HOOK_NAME
    return [
        FileEdit(folder / "settings.json", add, remove_hooks),
        FileEdit(extension / "hooks/hooks.json", add, remove_hooks),
        FileEdit(extension / "gemini-extension.json", lambda _: json.dumps(_MANIFEST, indent=2) + "\n", lambda _: ""),
    ]


def _read_settings(file: Path) -> dict[str, Any]:
    with suppress(OSError, ValueError):  # Gemini CLI does not start with settings that it cannot parse
        return parse_settings(file.read_text())
    return {}


def _list_settings_files() -> list[Path]:
    """Return the settings files that apply in the current folder. An earlier one takes precedence."""
    usual = "/Library/Application Support/GeminiCli" if sys.platform == "darwin" else "/etc/gemini-cli"
    system = Path(os.environ.get("GEMINI_CLI_SYSTEM_SETTINGS_PATH") or f"{usual}/settings.json")
    defaults = Path(os.environ.get("GEMINI_CLI_SYSTEM_DEFAULTS_PATH") or system.with_name("system-defaults.json"))
    return [system, Path.cwd() / ".gemini/settings.json", find_config_folder() / "settings.json", defaults]


def find_problem() -> str | None:
    """Return which setting keeps the hooks from running, also in the project of the current folder, or None."""
    is_enabled, gap = False, "so no hook runs in an untrusted folder"
    for file in _list_settings_files():
        settings = _read_settings(file)
        match settings:
            case {"hooksConfig": {"disabled": list(names)}} if HOOK_NAME in names:
                return f"`hooksConfig.disabled` in {file} turns the hooks off; remove `{HOOK_NAME}` from that list"
            case {"hooksConfig": {"enabled": enabled}} if not is_enabled:
                if enabled is not True:
                    return f"`hooksConfig.enabled` in {file} turns all hooks off; set it to true"
                is_enabled = True
        match settings:
            case {"security": {"allowedExtensions": [_, *_]}}:
                return f"`security.allowedExtensions` in {file} excludes the extension, {gap}; remove that setting"
    match _read_settings(find_config_folder() / "extensions/extension-enablement.json").get(HOOK_NAME):
        case {"overrides": list(rules)} if any(str(rule).startswith("!") for rule in rules):
            return f"the extension is disabled, {gap}; run `gemini extensions enable {HOOK_NAME}`"
    return None
