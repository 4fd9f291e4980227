"""The real Claude Code reports the project's worktrees and the folders that the user has added, and no others."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import pytest

from sluicegate.api.status import MESSAGES
from sluicegate.coding_agents.command import main
from tests.support.adapters.claude_code import claude
from tests.support.adapters.claude_code_project import MANAGED, Project, bash, project
from tests.support.waiting import until

__all__ = ["project"]

pytestmark = pytest.mark.kafka


def record_folders(file: Path) -> dict[str, Any]:
    """Return settings with a hook that writes the folders of the latest call to a file."""
    hook = {"type": "command", "command": f"printenv SLUICEGATE_FOLDERS >{file}.new; mv {file}.new {file}"}
    return {"hooks": {"PreToolUse": [{"hooks": [hook]}]}}


def read_folders(file: Path) -> set[Path]:
    return {Path(unquote(word)) for word in file.read_text().split()}


@pytest.mark.parametrize("way", ["script", "http", "organisation"])
def test_only_worktrees_and_added_folders_are_inside(
    project: Project, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    """Deleting a temporary folder is routine, but the policy denies it inside the workspace."""
    shop, beside = project.folder, tmp_path_factory.mktemp("beside")
    if way == "http":
        monkeypatch.setenv("HOME", str(shop / "home"))
        assert main(["install", "--wait=0", f"--settings={shop}/home/.claude/settings.json"]) == 0

    def shell(script: str) -> None:
        subprocess.run(["sh", "-ec", script], cwd=shop, env={"B": str(beside)}, check=True, capture_output=True)

    shell("""git init -q; git -c user.name=a -c user.email=a@example.com commit -qm a --allow-empty
        for name in linked replaced; do git worktree add $B/$name; done
        mv $B/linked $B/target; ln -s target $B/linked; rm $B/replaced/.git
        mkdir $B/forged $B/flag,ö $B/setting .claude; cp $B/target/.git $B/forged""")
    settings = {"permissions": {"additionalDirectories": [str(beside / "setting")]}}
    (shop / ".claude/settings.local.json").write_text(json.dumps(settings | record_folders(beside / "seen")))
    inside = [beside / name for name in ("flag,ö", "setting", "new tree")]
    deletions = [bash(f"rm -rf '{folder}/src'") for folder in (inside[0], inside[2], beside / "forged")]
    flags = f"go --allowedTools=Bash --add-dir={inside[0]} {MANAGED if way == 'organisation' else ''}"
    model, _ = claude(
        shop,
        project.site.environment | {"SLUICEGATE_FOLDERS": "%2Fhome"},
        lambda: shell('git worktree add --detach "$B/new tree"'),
        *deletions,
        flags=flags,
    )
    assert [MESSAGES["denied"] in result for result in model.results] == [True, True, False]
    assert read_folders(beside / "seen") == {shop, *inside}


def test_settings_that_arrive_in_a_session_add_no_folder(
    project: Project, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The model could bring such settings with `git switch`, and Claude Code itself accepts them."""
    added, brought = tmp_path_factory.mktemp("added"), tmp_path_factory.mktemp("brought")
    settings = record_folders(added / "seen")
    settings["hooks"]["ConfigChange"] = [{"hooks": [{"type": "command", "command": f"touch {added}/reloaded"}]}]
    (file := project.folder / ".claude/settings.local.json").parent.mkdir()
    file.write_text(json.dumps(settings))

    def bring_settings() -> None:
        file.write_text(json.dumps(settings | {"permissions": {"additionalDirectories": [str(brought)]}}))
        until((added / "reloaded").exists)

    call = bash("true")
    model = project.run(call, bring_settings, call, call, call, flags=f"go --allowedTools=Bash --add-dir={added}")
    assert str(brought) in model.read
    assert read_folders(added / "seen") == {added}
