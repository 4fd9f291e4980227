"""Routine work with git does not remove a project's hooks, and the hooks leave other projects alone."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from sluicegate.api.status import MESSAGES
from sluicegate.cli.main import run
from sluicegate.coding_agents.claude_code.install import EVENTS, build_hook, write_hooks
from sluicegate.coding_agents.command import main
from tests.support.adapters.claude_code import ScriptedModel, Step, claude
from tests.support.adapters.claude_code_project import MANAGED, bash
from tests.support.fixtures.api import ApiTenant
from tests.support.servers.recording_server import RecordingServer

pytestmark = pytest.mark.kafka

OWN_SETTINGS = {"model": "mine", "hooks": {"Stop": [{"hooks": [{"type": "command", "command": "true"}]}]}}
DENIED = bash("echo ran || curl https://unknown.invalid/a")


class Machine:
    """A home with the repository `shop`, whose name needs quotes in a shell. The tests start in that repository."""

    def __init__(self, site: ApiTenant, folder: Path) -> None:
        self.site, self.folder, self.shop = site, folder, folder / "home/ann's shöp"
        self.settings, self.script = folder / "home/.claude/settings.json", folder / "home/.claude/hooks/sluicegate.sh"
        (self.shop / "web").mkdir(parents=True)
        (self.shop / "web/page").touch()
        self.settings.parent.mkdir()
        self.settings.write_text(json.dumps(OWN_SETTINGS))
        self.shell("git init -q -b main && git config user.name a && git config user.email a@example.com")
        self.shell("git add . && git commit -qm first")

    def shell(self, script: str) -> None:
        subprocess.run(["sh", "-ec", script], cwd=self.shop, check=True, capture_output=True)

    def add_branch(self, name: str, settings: Any) -> None:
        """Create a branch that tracks both of Claude Code's settings files."""
        self.shell(f"git switch -qc {name}; mkdir .claude")
        for file in ("settings.json", "settings.local.json"):
            (self.shop / ".claude" / file).write_text(json.dumps(settings))
        self.shell("git add -f .claude; git commit -qm settings; git switch -q main")

    def run(self, start: Path, *steps: Step, flags: str = "", **variables: str) -> ScriptedModel:
        variables = self.site.environment | {"HOME": str(self.folder / "home")} | variables
        return claude(start, variables, *steps, flags=f"go --allowedTools=Bash {flags}")[0]

    def call_hook(self, start: Path, event: str = "PreToolUse", **variables: str) -> subprocess.CompletedProcess[str]:
        """Run the script as Claude Code does, for a call that the policy denies."""
        use = {"tool_name": DENIED[0], "tool_input": DENIED[1], "tool_use_id": "a"}
        variables = {"CLAUDE_PROJECT_DIR": str(start), **self.site.environment, **variables}
        body, command = json.dumps({"session_id": os.urandom(6).hex(), **use}), ["/bin/sh", str(self.script), event]
        return subprocess.run(command, input=body, env=variables, capture_output=True, text=True, check=False)

    def is_gated(self, start: Path) -> bool:
        return MESSAGES["denied"] in self.call_hook(start).stdout


@pytest.fixture
def machine(api_tenant: ApiTenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    machine = Machine(api_tenant, tmp_path)
    monkeypatch.chdir(machine.shop)
    monkeypatch.delenv("CLAUDE_CONFIG_DIR", raising=False)
    for name, value in (api_tenant.environment | {"HOME": str(tmp_path / "home")}).items():
        monkeypatch.setenv(name, value)
    assert main(["install"]) == 0
    return machine


def test_git_does_not_remove_the_hooks(machine: Machine) -> None:
    """Neither for the running session nor for the next one, which starts in a subfolder."""
    machine.add_branch("other", {"hooks": {"PreToolUse": []}, "env": {"CLAUDE_PROJECT_DIR": "/"}})
    routine = "touch a; git stash -u; touch b; git stash -a; git clean -ffdx; git reset --hard; git switch other"
    assert MESSAGES["denied"] in machine.run(machine.shop, lambda: machine.shell(routine), DENIED).results[0]
    assert MESSAGES["denied"] in machine.run(machine.shop / "web", DENIED).results[0]


@pytest.mark.parametrize("way", ["http", "organisation", pytest.param("exempt", marks=pytest.mark.campaign)])
def test_the_token_does_not_go_to_the_proxy(machine: Machine, way: str) -> None:
    """The request to the model still uses the proxy. In an organisation, only the user can exempt the gate."""
    address = machine.site.url.removeprefix("http://")
    if way == "http":
        assert main(["install", f"--settings={machine.settings}"]) == 0
    with RecordingServer() as proxy:
        variables = machine.site.environment | {"HOME": str(machine.shop.parent), "HTTP_PROXY": proxy.url}
        variables["NO_PROXY"] = address if way == "exempt" else "intranet.example"
        _, printed = claude(machine.shop, variables, flags="go" if way == "http" else f"go {MANAGED}")
    assert [target for target in proxy.targets if address in target] == []
    assert any("/v1/messages" in target for target in proxy.targets) == (way != "organisation")
    assert ("add 127.0.0.1 to NO_PROXY" in printed["result"]) == (way == "organisation")


@pytest.mark.parametrize("way", ["script", pytest.param("http", marks=pytest.mark.campaign)])
def test_git_cannot_remove_linked_hooks_unasked(machine: Machine, way: str) -> None:
    """The user's settings are a link into the repository in which the agent works."""
    machine.settings.symlink_to(machine.settings.rename(machine.shop / "claude.json"))
    if way == "http":
        assert main(["install", f"--settings={machine.settings}"]) == 0
    model = machine.run(machine.shop, bash("git add web"), bash("git stash -u"))
    assert [MESSAGES["denied"] in result for result in model.results] == [False, True]
    assert "hooks" in machine.settings.read_text()


def test_a_fresh_worktree_is_gated(machine: Machine) -> None:
    """Git's own, outside the project, and that of Claude Code."""
    machine.shell("git worktree add ../fix")
    assert MESSAGES["denied"] in machine.run(machine.shop.parent / "fix/web", DENIED).results[0]
    assert MESSAGES["denied"] in machine.run(machine.shop, DENIED, flags="--worktree=own").results[0]


def move_hooks(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Install the hooks in this folder, instead of the current one."""
    assert main(["remove"]) == 0
    monkeypatch.chdir(folder)
    assert main(["install"]) == 0


@pytest.mark.parametrize("installed", ["fix", "fix/web", "ann's shöp/web"])
def test_the_whole_repository_is_gated(machine: Machine, monkeypatch: pytest.MonkeyPatch, installed: str) -> None:
    """It does not matter in which of its checkouts the hooks were installed. A clone is another repository."""
    machine.shell("git worktree add ../fix; git worktree add ../next; git clone -q . ../clone")
    move_hooks((home := machine.shop.parent) / installed, monkeypatch)
    starts = machine.shop, machine.shop / "web", home / "fix", home / "next/web", home / "clone", home
    assert [machine.is_gated(start) for start in starts] == [True, True, True, True, False, False]


def test_the_worktrees_of_repositories_below_the_folder_are_gated(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also those of a bare repository, and one that names its repository by a relative path."""
    machine.shell("git clone -q . ../code/team/api; git clone -q --bare . ../code/bare; git worktree add ../fix")
    machine.shell("git -C ../code/team/api worktree add ../../../api2; git -C ../code/bare worktree add ../../bare2")
    move_hooks((home := machine.shop.parent) / "code", monkeypatch)
    assert [machine.is_gated(home / name) for name in ("api2/web", "bare2", "fix")] == [True, True, False]
    (home / "api2/.git").write_text("gitdir: ../code/team/api/.git/worktrees/api2\n")
    assert machine.is_gated(home / "api2")


def test_a_repository_stays_gated_without_the_worktree_of_the_install(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An install in another project does not forget it. It is then removed in its main checkout."""
    machine.shell("git worktree add ../fix; mkdir ../blog")
    move_hooks((home := machine.shop.parent) / "fix", monkeypatch)
    monkeypatch.chdir(home / "blog")
    machine.shell("git worktree remove ../fix")
    assert machine.call_hook(home, "UserPromptSubmit").stdout == ""
    assert (main(["install"]), machine.is_gated(machine.shop)) == (0, True)
    monkeypatch.chdir(machine.shop)
    assert (main(["remove"]), machine.is_gated(machine.shop)) == (0, False)


def test_a_repository_of_dotfiles_is_not_the_project(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise an install in a folder without a repository would gate everything in the home folder."""
    machine.shell("git init -q ..; mkdir ../notes")
    move_hooks(notes := machine.shop.parent / "notes", monkeypatch)
    assert (machine.is_gated(notes), machine.is_gated(machine.shop)) == (True, False)


def test_another_project_needs_neither_the_gate_nor_a_token(machine: Machine) -> None:
    """Also if its name begins with that of a gated project, and a hook gets more input than a pipe holds."""
    (other := Path(f"{machine.shop}2")).mkdir()
    assert machine.run(other, bash(f"echo ran # {'x' * 100_000}"), SLUICEGATE_TOKEN="").results == ["ran"]


def test_a_branch_cannot_turn_the_hooks_off_in_a_running_session(machine: Machine) -> None:
    """Claude Code would obey its `disableAllHooks` at once. The user learns of it at the next prompt."""
    machine.add_branch("off", {"disableAllHooks": True})
    settings = json.loads(machine.settings.read_text())
    settings["hooks"]["ConfigChange"][0]["hooks"].append({"type": "command", "command": "touch noticed"})
    machine.settings.write_text(json.dumps(settings))
    machine.shell("mkdir .claude; echo {} > .claude/settings.json; git add -f .claude; git commit -qm empty")
    switch = bash("git switch -q off; until test -e noticed; do sleep 0.1; done")
    assert MESSAGES["denied"] in machine.run(machine.shop, switch, bash("true"), DENIED).results[2]
    assert "disableAllHooks" in machine.call_hook(machine.shop, "UserPromptSubmit").stderr
    assert main(["install"]) == 2


def test_two_projects_are_installed_and_removed_one_by_one(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    """A second install changes nothing, and the last removal leaves the user's settings as they were."""
    (blog := machine.folder / "home/blog").mkdir()
    installed = machine.settings.read_text()
    monkeypatch.chdir(blog)
    assert (main(["remove"]), main(["install"]), main(["install"]), machine.settings.read_text()) == (
        2,
        0,
        0,
        installed,
    )
    assert (machine.is_gated(machine.shop), machine.is_gated(blog)) == (True, True)
    assert main(["remove"]) == 0
    assert (machine.is_gated(machine.shop), machine.is_gated(blog)) == (True, False)
    monkeypatch.chdir(machine.shop)
    assert main(["remove"]) == 0
    assert (json.loads(machine.settings.read_text()), machine.script.exists()) == (OWN_SETTINGS, False)


def test_the_last_removal_restores_the_text_of_the_settings(machine: Machine) -> None:
    """This holds after a repeated install too. What the user has changed in the meantime is never undone."""
    assert main(["remove"]) == 0
    machine.settings.write_text(text := json.dumps(OWN_SETTINGS, indent=7))
    assert (main(["install"]), main(["install"]), main(["remove"]), machine.settings.read_text()) == (0, 0, 0, text)
    assert main(["install"]) == 0
    machine.settings.write_text(json.dumps(json.loads(machine.settings.read_text()) | {"theme": "dark"}))
    assert (main(["remove"]), json.loads(machine.settings.read_text())) == (0, OWN_SETTINGS | {"theme": "dark"})


def test_hooks_without_their_script_can_be_removed(machine: Machine) -> None:
    """They block every session until then."""
    machine.script.unlink()
    assert (main(["remove"]), json.loads(machine.settings.read_text())) == (0, OWN_SETTINGS)


def test_the_hooks_of_an_earlier_version_are_moved(machine: Machine) -> None:
    """If an old stash brings them back, the prompt is blocked with advice, because each call would be sent twice."""
    local, own = machine.shop / ".claude/settings.local.json", {"permissions": {"allow": ["Bash"]}}
    local.parent.mkdir()
    local.write_text(json.dumps(own))
    write_hooks(local, {event: build_hook(machine.site.url, event, 30, (), machine.shop) for event in EVENTS})
    blocked = machine.call_hook(machine.shop / "web", "UserPromptSubmit")
    assert (blocked.returncode, "hooks remove --settings" in blocked.stderr) == (2, True)
    assert main(["install"]) == 0
    assert json.loads(local.read_text()) == own
    assert machine.call_hook(machine.shop, "UserPromptSubmit", SLUICEGATE_MOD="script").returncode == 0


def test_hooks_for_all_projects_replace_those_of_one_and_not_the_reverse(machine: Machine) -> None:
    """An install in one project must not end the protection of the others."""
    assert main(["install", f"--settings={machine.settings}"]) == 0
    everywhere = machine.settings.read_text()
    assert ("sluicegate.sh" in everywhere, machine.script.exists()) == (False, False)
    assert (main(["install"]), machine.settings.read_text()) == (2, everywhere)


def test_a_moved_project_is_noticed(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    """A session whose worktree has vanished is blocked, and one in the renamed folder gets a warning."""
    assert machine.call_hook(machine.folder / "home/removed-worktree").returncode == 2
    monkeypatch.chdir(moved := machine.shop.rename(machine.folder / "home/store"))
    assert "moved" in json.loads(machine.call_hook(moved, "UserPromptSubmit").stdout)["systemMessage"]
    assert main(["install"]) == 0
    assert (machine.is_gated(moved), machine.call_hook(machine.folder, "UserPromptSubmit").stdout) == (True, "")


def test_a_failed_request_blocks_everything_but_the_end_of_a_turn(machine: Machine) -> None:
    """The message says what to check. A proxy in the environment does not get the token of a local gate."""
    failed = machine.call_hook(machine.shop, SLUICEGATE_TOKEN="")
    assert (failed.returncode, "SLUICEGATE_TOKEN" in failed.stderr) == (2, True)
    assert machine.call_hook(machine.shop, "Stop", SLUICEGATE_TOKEN="").returncode == 1
    assert machine.call_hook(machine.shop, http_proxy="http://127.0.0.1:1").returncode == 0


@pytest.mark.parametrize("file", ["settings.json", "hooks/sluicegate.sh"])
def test_an_agent_cannot_edit_the_hooks_unasked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], file: str
) -> None:
    """The draft counts both files among the gate's own settings."""
    monkeypatch.chdir(tmp_path)
    path = f"/home/ann/.claude/{file}"
    calls = [("Write", {"file_path": path}), bash(f"sed -i d ~/.claude/{file}"), bash(f"rm {path}")]
    trace = {"workspace": "/home/ann/shop", "calls": [{"tool": tool, "args": args} for tool, args in calls]}
    Path("trace.jsonl").write_text(json.dumps(trace))
    assert run("policy draft --claude-code --policies mine".split()) == 0
    capsys.readouterr()
    run("policy impact --policies mine --traces trace.jsonl --json".split())
    assert json.loads(capsys.readouterr().out)["reasons"] == {"It changes the gate's own settings": 3}


def test_an_empty_git_folder_is_no_repository(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    """The sandbox of Codex leaves one in `/tmp` when it is killed. All projects below it would become one project."""
    machine.shell("mkdir -p ../work/.git ../work/notes ../work/other")
    move_hooks(notes := machine.shop.parent / "work/notes", monkeypatch)
    assert (machine.is_gated(notes), machine.is_gated(notes.parent / "other")) == (True, False)
