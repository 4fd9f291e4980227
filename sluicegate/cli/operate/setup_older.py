"""The part of `sluicegate setup` that replaces a gate of version 0.4.0.

This version cannot read that gate's log, so its run folder is moved to `old-runs`. The user's policy stays, but gets
the new names of the coding agents' topics. Each step can be repeated after an interruption.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Mapping
from typing import Final

from sluicegate.cli.operate import background
from sluicegate.cli.output import Output
from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.own_gate import get_path
from sluicegate.files.atomic import make_folder, sync_path, write_atomically
from sluicegate.schemas.errors import BadInput

_COPIED_FILES: Final = ("notify.yaml", "api-0-endpoint", "web-endpoint")
"""The new run folder gets the user's notifications, and the addresses that confined projects and bookmarks name."""
_NEW_FILES: Final = {"claude-targets.yaml": "coding-targets.yaml", "claude.yaml": "coding.yaml"}
_OLD_NAME: Final = re.compile(
    r"""
    (?<=\bjob\.)claude(?=[.*])                 # a topic
    | (?<=\*\.)claude(?=[.*])(?!\.(ai|com)\b)  # a pattern for topics, but not for hosts
    | \bclaude(?=-targets\b)                   # the drafted list of hosts
    | (?<=of\ `)claude(?=`) | (?<=enforce\ )claude(?=`)  # the draft's comments
    """,
    re.VERBOSE,
)
_OLD_LAYER: Final = re.compile(r"""(?:(?<=[\["'])|(?<=[-,\[] ))claude(?=/)""")
"""The beginning of an item such as `claude/bash`, with which a test case names the rule that should decide."""


def has_old_run_folder() -> bool:
    """Return whether the gate's run folder has the format of version 0.4.0. Raises OSError."""
    from sluicegate.streams.contract.log_format import has_previous_format

    return has_previous_format(get_path(own_gate.RUN_DIR))


def plan_policy() -> dict[str, str]:
    """Return the new text of each policy file that must change, by its new name. This writes nothing.

    Raises:
        BadInput: A new file name is taken.
        PolicyFaults: The result would be invalid, so the new gate could not start.
    """
    from sluicegate.policies.snapshot.load import parse_bundle, read_folder

    folder = get_path(own_gate.POLICIES)
    has_old_rules_file = (folder / "claude.yaml").exists() and not (folder / "coding.yaml").exists()
    if not has_old_rules_file and not has_old_run_folder():
        return {}
    old = read_folder(folder)
    for old_name, name in _NEW_FILES.items():
        if old_name in old and name in old:
            raise BadInput(f"`{folder / old_name}` must become `{name}`; first give your own `{name}` another name")
    new = {_NEW_FILES.get(name, name): _OLD_NAME.sub("coding", text) for name, text in old.items()}
    parse_bundle(new)
    for file in folder.glob("cases/*.y*ml"):
        name = f"cases/{file.name}"
        old[name] = file.read_text(encoding="utf-8", errors="replace")
        new[name] = _OLD_LAYER.sub("coding", _OLD_NAME.sub("coding", old[name]))
    return {name: text for name, text in new.items() if text != old.get(name)}


def announce(out: Output, *, renames_topics: bool) -> None:
    """Say what will happen to an older gate, before the user agrees."""
    from sluicegate.streams.contract.log_format import PREVIOUS_READER

    if has_old_run_folder():
        out.say(f"\nthis version cannot read your gate's log; {PREVIOUS_READER} still can")
        out.say(f"setup will stop that gate, move its run folder to {get_path(own_gate.OLD_RUNS)}, and start a new log")
        out.say("calls that wait will not run, and permits end")
        out.say("your policy folder is kept; if you have changed the policy in the web UI, download it there first")
    if renames_topics:
        out.say("setup will rename job.claude.* to job.coding.* in your policy, and claude.yaml to coding.yaml")


def write_policy(texts: Mapping[str, str]) -> None:
    """Apply the result of `plan_policy`. Raises BadInput or OSError."""
    from sluicegate.admin.policy_folder import write_texts

    folder = get_path(own_gate.POLICIES)
    old_names = {name: old for old, name in _NEW_FILES.items() if name in texts and (folder / old).exists()}
    write_texts(folder, {old_names.get(name, name): text for name, text in texts.items()})
    # The files are renamed last, because the old name tells the next run that this one was interrupted.
    for name, old in old_names.items():
        (folder / old).rename(folder / name)


def set_run_folder_aside(out: Output) -> None:
    """If the run folder has the older format, stop its gate and move the folder. Raises Unavailable or OSError."""
    if not has_old_run_folder():
        return
    run_dir, old_runs = get_path(own_gate.RUN_DIR), get_path(own_gate.OLD_RUNS)
    background.stop_running(run_dir)
    make_folder(old_runs)
    target = next(path for number in itertools.count(1) if not (path := old_runs / str(number)).exists())
    run_dir.rename(target)
    sync_path(old_runs)
    out.say(f"moved the old run folder to {target}")
    make_folder(run_dir)
    for name in _COPIED_FILES:
        if (target / name).exists():
            write_atomically(run_dir / name, (target / name).read_bytes())
