"""The hooks of each coding agent stay protected if its settings are links into a repository of dotfiles."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Final
from unittest.mock import patch
from urllib.parse import unquote

import pytest

from sluicegate.coding_agents.common.install import get_own_file, write_file
from sluicegate.coding_agents.registry import AGENTS
from sluicegate.policies.calls.effects import collect_tags
from sluicegate.policies.calls.files import make_place
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.shell import read_shell
from tests.support.servers.recording_server import RecordingServer

HOOK_FILES: Final = ("/home/ann/dotfiles/ai/claude.json", "/home/ann/dotfiles/.git")
CHANGE_HOOKS: Final = (
    *("git stash", "git switch old", "git pull", "cd vim && git stash -u", "git revert HEAD", "git rm 'a*'"),
    *("echo {} > ai/claude.json", "sed -i d */*.json", "mv ai old", "rm -r ai", "cp /tmp/claude.json ai"),
)
KEEP_HOOKS: Final = ("git stash list", "git commit -am a", "cat ai/claude.json", "touch ai/b", "git -C ../shop stash")


@pytest.mark.parametrize("name", AGENTS)
@pytest.mark.parametrize("linked", ["file", "folder"])
def test_the_hooks_report_the_real_file(name: str, linked: str, tmp_path: Path) -> None:
    """The link is made after the installation, as `stow --adopt` does. The request bypasses the proxy."""
    dotfiles = tmp_path / "ann's dötfiles"
    write_file(dotfiles / ".git/config", b"")
    variables = {"HOME": str(tmp_path), "PATH": os.environ["PATH"], "http_proxy": "http://127.0.0.1:1"}
    with RecordingServer() as gate, patch.dict(os.environ, variables, clear=True):
        AGENTS[name].install(gate.url, "token")
        settings = AGENTS[name].list_files()[0]
        link = settings if linked == "file" else settings.parent
        link.symlink_to(link.rename(dotfiles / "agent"))
        hook = [str(get_own_file(name, ".sh")), "event"]
        if name == "claude":
            hook = [str(tmp_path / ".claude/hooks/sluicegate.sh"), "PreToolUse"]
        subprocess.run(["/bin/sh", *hook], input=b"{}", cwd=dotfiles, capture_output=True, check=False)
    reported = unquote(gate.headers["Sluicegate-Hook-Files"]).splitlines()
    assert {str(settings.resolve()), str(dotfiles / ".git")} <= set(reported)


def test_only_calls_that_can_change_the_real_file_count_as_the_gates_settings() -> None:
    """Other work in the repository stays routine."""
    knowledge, place = Knowledge(), make_place("/home/ann/dotfiles", hook_files=HOOK_FILES)
    tags = {command: collect_tags(read_shell(command, knowledge, place)) for command in (*CHANGE_HOOKS, *KEEP_HOOKS)}
    assert tuple(command for command in tags if "gate_settings" in tags[command]) == CHANGE_HOOKS
