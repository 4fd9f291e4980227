"""Put the hooks into Codex's `config.toml`, together with the record that the user trusts them.

Codex silently skips a hook unless the table `hooks.state` has the hook's hash, under a key that names its position:

    [[hooks.PreToolUse]]  # added by Sluicegate
    hooks = [{ type = "command", command = "...", timeout = 600, onFailure = "block" }]

    [hooks.state."/home/ann/.codex/config.toml:pre_tool_use:0:0"]  # added by Sluicegate
    trusted_hash = "sha256:..."

This module edits the text one table at a time, and parses the result to check it. It recognises its tables by their
content, because Codex and the user may add other tables between them. tomlkit would reorder such a file, and would
delete the user's comments after one of our tables. It therefore only rewrites inline values, to which no table can be
added.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shlex
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from sluicegate.coding_agents.codex.events import EXIT_CODE
from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.agent import FileEdit
from sluicegate.coding_agents.common.hook_script import AGENT_TIMEOUT_SEC, BLOCKED, UNREVIEWED, WAITING, build_command
from sluicegate.coding_agents.common.install import get_own_file

SYSTEM_FOLDER = Path("/etc/codex")
NOISY_SHELL: Final = (
    "Sluicegate blocked this, because your shell prints text when it starts, which hides the answer of the gate "
    "from Codex. Remove that output from ~/.zshenv or from the file that BASH_ENV names."
)
# There is no hook for `Stop`, because commands and subagents keep running after a turn has ended.
_EVENTS: Final = {
    "UserPromptSubmit": "user_prompt_submit",
    "PreToolUse": "pre_tool_use",
    "PermissionRequest": "permission_request",
    "PostToolUse": "post_tool_use",
    "SessionEnd": "session_end",
}
_SESSION_END_TIMEOUT_SEC: Final = 3
"""The longest timeout that Codex allows for this event."""
_MARK: Final = "  # added by Sluicegate"
_NO_TERMINAL: Final = f"unified_exec_tty = false{_MARK}: no hook sees what the model types into a terminal"
_TABLE_START: Final = re.compile(r"^(?=[ \t]*\[)(?![ \t]*\[\[hooks\.\w+\.hooks\]\])", re.MULTILINE)
_FEATURES: Final = re.compile(r"^[ \t]*\[[ \t]*features[ \t]*\].*\n", re.MULTILINE)
_UNEDITABLE: Final = "Sluicegate can only edit hooks that are written as tables, such as `[[hooks.PreToolUse]]`"
_TRANSCRIPT_TAIL_BYTES: Final = 4_000_000
_ADD_EXIT_CODE: Final = rf"""PATH=/usr/bin:/bin:$PATH; export LC_ALL=C; body=$(cat); code=
case $body in *'"transcript_path":"'*'"tool_name":"Bash"'*'"tool_use_id":"'*)
  file=${{body#*'"transcript_path":"'}}; file=${{file%%\"*}}; id=${{body##*'"tool_use_id":"'}}; id=${{id%%\"*}}
  [ -f "$file" ] && for pause in 0.05 0.25 0; do
    code=$(tail -c {_TRANSCRIPT_TAIL_BYTES} "$file" | grep -F '"item":{{"type":"CommandExecution","id":"'"$id"'"' |
      grep -oE '"exit_code":-?[0-9]+') && break
    sleep $pause
  done
esac
printf '{{"{EXIT_CODE}":"%s",%s' "${{code##*:}}" "${{body#?}}" """
"""Copies an event, and adds the command's exit code, which only the transcript has.

The hook must read that file, because the gate may be on another machine. Codex writes it in the background, so the line
can be late. A command's output cannot pass for a field, because its quotation marks are escaped.
"""
_TELL_CODEX_EXEC: Final = (
    "{ /bin/grep -qzxE 'exec|e|review' /proc/$PPID/cmdline && "
    f"printf '%79s\\n%s\\n' '' {shlex.quote(BLOCKED)} >>/proc/$PPID/fd/2; }} 2>/dev/null"
)
"""`codex exec` prints no part of a hook's answer, so this writes to its standard error, which works only on Linux.

If that is a file, Codex's next line overwrites the start of our text. The text therefore begins with a line of spaces.
"""


class _Hook(NamedTuple):
    """One of our hooks in the settings. ``group`` is its entry in the event's list, and ``position`` the index."""

    event: str
    position: int
    group: dict[str, Any]


def find_home() -> Path:
    """Return Codex's folder, spelled as in the keys of `hooks.state`. Codex resolves symlinks only in `CODEX_HOME`."""
    return Path(folder).resolve() if (folder := os.environ.get("CODEX_HOME")) else Path.home() / ".codex"


def list_edits(script: Path) -> list[FileEdit]:
    """Return the edit of `config.toml`."""
    file = find_home() / "config.toml"
    return [FileEdit(file, partial(_add, file, script), partial(_remove, file, script))]


def build_handler(script: Path, event: str) -> dict[str, Any]:
    """Return the settings of the hook for one event."""
    if event == "SessionEnd":
        return {"type": "command", "command": build_command(script, event, {}), "timeout": _SESSION_END_TIMEOUT_SEC}
    on_failure = {"decision": "block", "reason": UNREVIEWED} if event == "PostToolUse" else None
    # Codex runs the command in the user's shell, which is `$0`. It takes an answer that follows other text as consent.
    is_heard = """[ "$answer" = '{}' ] || [ -z "$("$0" -c : </dev/null)" ]"""
    command = f"{build_command(script, event, on_failure)}; {is_heard} || {{ echo '{NOISY_SHELL}' >&2; exit 2; }}"
    if event == "PostToolUse":
        command = f"({_ADD_EXIT_CODE}) | ({command})"
    elif event == "UserPromptSubmit":
        command = f"({command}) || {{ {_TELL_CODEX_EXEC}; exit 2; }}"
    status = {"statusMessage": WAITING} if event in ("PreToolUse", "PermissionRequest") else {}
    return {"type": "command", "command": command, "timeout": AGENT_TIMEOUT_SEC, "onFailure": "block", **status}


def _hash_hook(event: str, group: dict[str, Any]) -> str:
    """Return the hash that Codex computes for a group with one hook: that of its settings as canonical JSON."""
    identity = group | {"event_name": _EVENTS[event], "hooks": [{"async": False} | group["hooks"][0]]}
    text = json.dumps(identity, sort_keys=True, separators=(",", ":"), ensure_ascii=False, default=str)
    return f"sha256:{hashlib.sha256(text.encode()).hexdigest()}"


def _build_key(file: Path, event: str, position: int, handler: int = 0) -> str:
    return f"{file}:{_EVENTS[event]}:{position}:{handler}"


def _quote(value: str | int) -> str:
    return json.dumps(value, ensure_ascii=False)  # JSON's escapes are valid in TOML


def _get_table(settings: dict[str, Any], *keys: str) -> dict[str, Any]:
    for key in keys:
        if not isinstance(settings := settings.get(key, {}), dict):
            raise ValueError(f"`{key}` is not a table")  # noqa: TRY004  # `FileEdit` promises ValueError
    return settings


def _get_groups(settings: dict[str, Any], event: str) -> list[Any]:
    if not isinstance(groups := _get_table(settings, "hooks").get(event, []), list):
        raise ValueError(f"`hooks.{event}` is not a list")  # noqa: TRY004  # as above
    return groups


def _find_hooks(settings: dict[str, Any], script: Path) -> Iterator[_Hook]:
    for event in _EVENTS:
        for position, group in enumerate(_get_groups(settings, event)):
            match group:
                case {"hooks": [{"command": str(command)}]} if f"/bin/sh {shlex.quote(str(script))} " in command:
                    yield _Hook(event, position, group)


def _is_active(settings: dict[str, Any], file: Path, hook: _Hook) -> bool:
    state = _get_table(settings, "hooks", "state", _build_key(file, hook.event, hook.position))
    return state.get("trusted_hash") == _hash_hook(hook.event, hook.group) and state.get("enabled") is not False


def _has_current_hooks(settings: dict[str, Any], file: Path, script: Path) -> bool:
    hooks = list(_find_hooks(settings, script))
    expected = [(event, {"hooks": [build_handler(script, event)]}) for event in _EVENTS]
    is_current = [(hook.event, hook.group) for hook in hooks] == expected
    return is_current and all(_is_active(settings, file, hook) for hook in hooks)


def _parse_table(table: str) -> dict[str, Any]:
    with suppress(ValueError):  # the text was cut inside a value that has several lines
        return tomllib.loads(table)
    return {}


def _drop_tables(text: str, script: Path, keys: set[str]) -> str:
    """Return the text without our hooks and without some entries of `hooks.state`. The user's comments stay."""
    kept = ""
    for table in _TABLE_START.split(text):
        settings = _parse_table(table)
        is_ours = any(_find_hooks(settings, script)) or not keys.isdisjoint(_get_table(settings, "hooks", "state"))
        is_ours |= table.startswith(f"[features]{_MARK}") and settings == {"features": {}}
        if is_ours and table.lstrip().startswith(("[[hooks.", "[hooks.state.", "[features]")):
            kept = kept[:-1] if kept.endswith("\n\n") or kept == "\n" else kept
            kept += "".join(line for line in table.splitlines(keepends=True) if line.strip()[:1] in ("", "#"))
        else:
            kept += table
    return kept


def _omit_hooks(settings: dict[str, Any]) -> dict[str, Any]:
    """Return the settings that no edit may change."""
    features = {key: value for key, value in _get_table(settings, "features").items() if key != "unified_exec_tty"}
    return settings | {"hooks": None, "features": features}


def _remove(file: Path, script: Path, text: str) -> str:
    settings = tomllib.loads(text)
    hooks = list(_find_hooks(settings, script))
    hashes, state = [_hash_hook(hook.event, hook.group) for hook in hooks], _get_table(settings, "hooks", "state")
    keys = {key for key in state if _get_table(state, key).get("trusted_hash") in hashes}
    keys |= {_build_key(file, hook.event, hook.position) for hook in hooks}
    text = re.sub(rf"(?m)^(features\.)?{re.escape(_NO_TERMINAL)}\r?\n", "", text)
    text = _drop_tables(text, script, keys)
    # The user's later hooks move up, and Codex would skip them if their trust stayed at the old position.
    for hook in reversed(hooks):
        for position in range(hook.position + 1, len(_get_groups(settings, hook.event))):
            old, new = (_quote(_build_key(file, hook.event, one))[:-2] for one in (position, position - 1))
            text = text.replace(old, new)
    result = tomllib.loads(text)
    if any(_find_hooks(result, script)) or _omit_hooks(result) != _omit_hooks(settings):
        raise ValueError(_UNEDITABLE)
    return text


def _turn_off_terminals(text: str) -> str:
    """Keep the model from opening a terminal, unless the user has made a choice. Other commands have no input."""
    settings = tomllib.loads(text)
    if "unified_exec_tty" in _get_table(settings, "features"):
        return text
    for candidate in (
        _FEATURES.sub(lambda header: f"{header[0]}{_NO_TERMINAL}\n", text, count=1),
        f"{text}\n[features]{_MARK}\n{_NO_TERMINAL}\n",
        f"features.{_NO_TERMINAL}\n{text}",
    ):
        result = _parse_table(candidate)
        if "unified_exec_tty" in _get_table(result, "features") and _omit_hooks(result) == _omit_hooks(settings):
            return candidate
    raise ValueError("Sluicegate can only edit `features` if it is written as the table `[features]`")


def _append_hooks(file: Path, script: Path, text: str) -> str:
    settings = tomllib.loads(text)
    keys = {event: _build_key(file, event, len(_get_groups(settings, event))) for event in _EVENTS}
    text = _drop_tables(text, script, set(keys.values()))  # a deleted hook may have left its state behind
    for event, key in keys.items():
        handler = build_handler(script, event)
        fields = ", ".join(f"{name} = {_quote(value)}" for name, value in handler.items())
        text += f"\n[[hooks.{event}]]{_MARK}\nhooks = [{{ {fields} }}]\n"
        text += f'\n[hooks.state.{_quote(key)}]{_MARK}\ntrusted_hash = "{_hash_hook(event, {"hooks": [handler]})}"\n'
    if not _has_current_hooks(_parse_table(text), file, script):
        raise ValueError(_UNEDITABLE)
    return text


def _add_tables(file: Path, script: Path, text: str) -> str:
    settings = tomllib.loads(text)
    is_current = _has_current_hooks(settings, file, script)
    if is_current and "unified_exec_tty" in _get_table(settings, "features"):
        return text
    text += "\n" if text and not text.endswith("\n") else ""
    if is_current:
        return _turn_off_terminals(text)
    return _append_hooks(file, script, _turn_off_terminals(_remove(file, script, text)))


def _expand_inline_value(text: str, keys: tuple[str, ...]) -> str:
    """Rewrite a setting such as `features = { plugins = false }` as tables at the end of the text."""
    import tomlkit  # few files need it, and every process of the gate loads this module
    from tomlkit.items import Array, InlineTable

    document = tomlkit.parse(text)
    parent = _get_table(document, *keys[:-1])
    value = parent.get(keys[-1])
    if not isinstance(value, Array | InlineTable):
        return text
    del parent[keys[-1]]
    if not value:
        return document.as_string()
    tables: Any = value.unwrap()
    for key in reversed(keys):
        tables = {key: tables}
    expanded = f"{document.as_string()}\n{tomlkit.dumps(tables)}"
    if _parse_table(expanded) != tomllib.loads(text):
        raise ValueError(f"Sluicegate can only edit `{'.'.join(keys)}` if it is written as a table")
    return expanded


def _add(file: Path, script: Path, text: str) -> str:
    with suppress(ValueError):  # unless an inline value is the reason, the error is raised again below
        return _add_tables(file, script, text)
    tomllib.loads(text)  # tomlkit reports some invalid files with other errors than ValueError
    for keys in (("features",), ("hooks",), *(("hooks", name) for name in (*_EVENTS, "state"))):
        text = _expand_inline_value(text, keys)
    return _add_tables(file, script, text)


def _are_keys_readable() -> bool:
    """Return whether the user has a gate of their own, and no administrator has hidden its keys from the sandbox."""
    file = SYSTEM_FOLDER / "requirements.toml"
    required = tomllib.loads(file.read_text(encoding="utf-8")) if file.exists() else {}
    hidden = [
        Path(name).expanduser() for name in _get_table(required, "permissions", "filesystem").get("deny_read", ())
    ]
    return own_gate.is_set_up() and not any(map(own_gate.get_path(own_gate.RUN_DIR).is_relative_to, hidden))


def _find_problem_in(file: Path, user_file: Path) -> str | None:
    settings = tomllib.loads(file.read_text(encoding="utf-8"))
    for name in ("hooks", "codex_hooks"):
        if _get_table(settings, "features").get(name) is False:
            return f"`features.{name} = false` in {file} turns off all hooks of Codex; remove that setting"
    if file.name == "requirements.toml" and settings.get("allow_managed_hooks_only") is True:
        return f"`allow_managed_hooks_only` in {file} turns off your hooks; ask your administrator to install them"
    if _get_table(settings, "sandbox_workspace_write").get("network_access") is True and _are_keys_readable():
        return (
            f"with `network_access = true` in {file}, a script in Codex's sandbox can approve its own requests; remove "
            "that setting, or hide the gate's keys as docs/integrations/codex.md describes"
        )
    hooks = _find_hooks(settings, get_own_file("codex", ".sh")) if file == user_file else ()
    if skipped := ", ".join(hook.event for hook in hooks if not _is_active(settings, file, hook)):
        return f"Codex skips hooks that are not trusted or not enabled: {skipped}; run `sluicegate hooks install codex`"
    return None


def find_problem() -> str | None:
    """Return what makes the hooks ineffective in the current folder or with one of the user's profiles, or None."""
    home, here = find_home(), Path.cwd()
    user_file = home / "config.toml"
    for file in (
        user_file,
        *sorted(home.glob("*.config.toml")),
        *(SYSTEM_FOLDER / name for name in ("requirements.toml", "managed_config.toml", "config.toml")),
        *(folder / ".codex/config.toml" for folder in (here, *here.parents)),
    ):
        try:
            if (problem := _find_problem_in(file, user_file)) is not None:
                return problem
        except (FileNotFoundError, NotADirectoryError):
            continue
        except (OSError, ValueError) as error:
            return f"{file} cannot be read ({error}); correct it"
    return None
