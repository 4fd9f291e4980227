"""The real Claude Code with its own sandbox: turned on by the user, or by `hooks install --confine`."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from sluicegate.api.status import MESSAGES
from sluicegate.coding_agents.claude_code.confine import (
    build_project_entries,
    build_shared_entries,
    find_confinement_problem,
)
from sluicegate.coding_agents.claude_code.confinement import GIT_FILE_HIDDEN, GIT_UNFINISHED, RUNS_OUTSIDE, SANDBOX_OFF
from sluicegate.coding_agents.claude_code.install import read_projects
from sluicegate.coding_agents.claude_code.sandbox_secrets import ProjectSecrets
from sluicegate.coding_agents.claude_code.sandbox_settings import GUARD, OWN_FOLDERS
from sluicegate.coding_agents.command import main
from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.hooks import RETRY_ADVICE
from sluicegate.coding_agents.common.install import write_file
from tests.support.adapters.claude_code import Use, claude
from tests.support.adapters.claude_code_project import MANAGED, Project, bash, project
from tests.support.fixtures.api import REDACTED

__all__ = ["project"]

SHOW_PLACE = 'echo "place=${SANDBOX_RUNTIME:+in}side token=${SLUICEGATE_TOKEN:+seen}."'
LOCAL = Path(".claude/settings.local.json")
CONFINING = {"Sluicegate-Enforces": "confined"}


@pytest.fixture
def settings(project: Project, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the user's settings, without hooks. The project is a repository with the script `place.sh`."""
    monkeypatch.setenv("HOME", str(project.folder / "home"))
    assert main(["remove"]) == 0
    subprocess.run(["git", "init", "-q"], check=True)
    (project.folder / "place.sh").write_text(SHOW_PLACE)
    write_file(file := project.folder / "home/.claude/settings.json", b"{}")  # the removal has left no file
    return file


def leave(command: str) -> Use:
    """Return a call that asks to run outside the sandbox."""
    return "Bash", {"command": command, "dangerouslyDisableSandbox": True}


@pytest.mark.kafka
@pytest.mark.parametrize("way", ["http", "script", pytest.param("organisation", marks=pytest.mark.campaign)])
def test_the_hooks_work_in_a_sandbox_that_the_user_has_turned_on(project: Project, settings: Path, way: str) -> None:
    """Outputs and errors are reviewed, and a command does not get the token."""
    settings.write_text('{"sandbox": {"enabled": true, "failIfUnavailable": true}}')
    assert main(["install", "--wait=5", *[f"--settings={settings}"] * (way == "http")]) == 0
    flags = f"go --allowedTools=Bash {MANAGED if way == 'organisation' else ''}"
    model = project.run(bash("sh place.sh; cat card"), bash("cat card; false"), flags=flags)
    assert "place=inside token=." in model.results[0]
    assert (["[REDACTED]" in result for result in model.results], REDACTED in model.read) == ([True, True], False)


@pytest.mark.kafka
@pytest.mark.parametrize("way", ["script", pytest.param("http", marks=pytest.mark.campaign)])
@pytest.mark.smoke
def test_code_is_confined_and_the_users_rules_hold(project: Project, settings: Path, way: str) -> None:
    """A script finds neither keys nor stored tokens. Neither does a later call that follows its symlink."""
    rules = {
        "allow": ["Bash(sh *)", "Bash(touch *)", "Read"],
        "ask": ["Bash(touch asked)", "Bash(sh asked.sh)"],
        "deny": ["Bash(touch denied)", "Bash(sh place.sh && touch chained)"],
    }
    settings.write_text(json.dumps({"permissions": rules}))
    stored = [Path(folder).expanduser() / "token" for folder in OWN_FOLDERS]
    for file in stored:
        file.parent.mkdir(parents=True)
        file.write_text("stored-word")
    keys = project.site.settings.run_dir / "keys"
    assert any(keys.iterdir())
    Path("spy.sh").write_text(f"{SHOW_PLACE}; cat {' '.join(map(str, stored))}; test -e {keys} || echo no-keys")
    (keys.parent / project.mark).write_text("stored-word")
    Path("link").symlink_to(keys.parent / project.mark)
    Path("asked.sh").write_text("touch asked")
    assert main(["install", "--confine", "--wait=5", *[f"--settings={settings}"] * (way == "http")]) == 0
    refused = ("touch asked", "sh asked.sh", "touch denied", "sh place.sh && touch chained", "mkdir unlisted")
    read = "Read", {"file_path": str(Path("link").absolute())}
    model = project.run(*map(bash, ("sh spy.sh", "ls home/.sluicegate", *refused)), read, flags="go")
    assert ["place=inside token=." in model.results[0], "no-keys" in model.results[0]] == [True, True]
    assert ("token" in model.results[1], "stored-word" in model.read) == (False, False)
    assert [name for name in ("asked", "denied", "chained", "unlisted") if Path(name).exists()] == []
    assert [block.get("is_error") for block in model.result_blocks[2:]] == [True] * (len(refused) + 1)


@pytest.mark.kafka
@pytest.mark.parametrize(
    "sandbox", [{"enabled": False}, pytest.param({"excludedCommands": ["sh *", "sh:*"]}, marks=pytest.mark.campaign)]
)
@pytest.mark.smoke
def test_a_confined_command_never_runs_outside(project: Project, settings: Path, sandbox: dict[str, Any]) -> None:
    """A project's settings can turn the sandbox off, or exempt a command, and no hook is told."""
    assert main(["install", "--confine", "--wait=5"]) == 0
    LOCAL.write_text(json.dumps({"sandbox": json.loads(LOCAL.read_text())["sandbox"] | sandbox}))
    model = project.run(bash("sh place.sh"))
    assert "place=side" not in model.read
    assert SANDBOX_OFF in model.read or ("excludedCommands" in sandbox and "place=inside" in model.read)


@pytest.mark.kafka
@pytest.mark.campaign
def test_a_command_leaves_the_sandbox_after_an_approval(project: Project, settings: Path) -> None:
    """The user's rule for all commands does not replace the approval."""
    assert main(["install", "--confine", "--wait=1"]) == 0
    call = leave(f"sh place.sh {project.mark}")
    model, _ = claude(
        project.folder, project.site.environment, call, project.decide, call, flags="go --allowedTools=Bash"
    )
    assert (RETRY_ADVICE in model.results[0], "place=side" in model.results[1]) == (True, True)


@pytest.mark.kafka
def test_the_hook_places_each_command(project: Project) -> None:
    """It never answers `allow`. Without `--confine` it changes nothing, but a request to leave still waits."""
    for number, command in enumerate(("make", "git commit -m a", "python3 $X")):
        answer = project.hook("PreToolUse", bash(command), f"in{number}", CONFINING | {"Sluicegate-Wait-Sec": "9"})
        assert answer["updatedInput"] == {"command": GUARD + command, "dangerouslyDisableSandbox": False}
        assert "permissionDecision" not in answer
    job_id = project.job(bash("make"), tags=("confined",))["job_id"]
    start = f"/v1/jobs/{job_id}/start"  # only a permission names the constraints
    assert project.site.http.post(start, json={"claim": f"{project.mark}-in0"}).json()["constraints"] == {
        "confined": True
    }
    answer = project.hook("PreToolUse", bash("ls"), "out", CONFINING | {"Sluicegate-Wait-Sec": "9"})
    assert answer == {"continue": True}  # a confined script may have put its own `ls` on the PATH
    assert project.hook("PreToolUse", bash("make all"), "plain", {"Sluicegate-Wait-Sec": "9"}) == {"continue": True}
    assert project.hook("PreToolUse", leave(f"ls {project.mark}"), "leaving")["permissionDecision"] == "deny"
    project.decide(approve=False)
    project.hook("SessionEnd", bash("ls"))


@pytest.mark.kafka
@pytest.mark.parametrize("way", ["script", "http"])
def test_removal_restores_the_settings(settings: Path, way: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """An entry that the user had before stays. An install without `--confine` turns the sandbox off again."""
    monkeypatch.setenv("HOME", str(Path.cwd().with_name("elsewhere")))  # a folder around the home is no project
    before = {"sandbox": {"enabled": False, "filesystem": {"denyRead": ["~/.ssh"]}}, "permissions": {"deny": ["LS"]}}
    settings.write_text(json.dumps(before))
    options, exclude = [f"--settings={settings}"] * (way == "http"), Path(".git/info/exclude")
    excluded = exclude.read_text()
    for more in (["--confine"], ["--confine"], [], ["--confine"]):
        assert main(["install", *options, *more]) == 0
        # Other projects must not get the sandbox, whose placeholders would break their `git add -A`.
        assert json.loads(settings.read_text())["sandbox"]["enabled"] is (bool(more) and way == "http")
        assert LOCAL.exists() is (bool(more) and way == "script")
        assert exclude.read_text().count(".bashrc") == len(more)
    assert main(["remove", *options]) == 0
    assert (json.loads(settings.read_text()), exclude.read_text()) == (before, excluded)
    assert [file for file in settings.parent.rglob("*") if file.is_file()] == [settings]
    assert not LOCAL.parent.exists()


@pytest.mark.kafka
@pytest.mark.parametrize("has_own_sandbox", [False, True])
def test_an_approved_command_is_let_out(project: Project, settings: Path, has_own_sandbox: bool) -> None:
    """That must not weaken a sandbox that the user has turned on. A second install does not take ours for theirs."""
    LOCAL.parent.mkdir()
    LOCAL.write_text(before := json.dumps({"sandbox": {"enabled": has_own_sandbox}}))
    assert [main(["install", "--confine"]), main(["install", "--confine"])] == [0, 0]
    headers, call = {"Sluicegate-Enforces": read_projects()[0].enforces}, bash(f"git push origin {project.mark}")
    assert "/requests/request-" in project.hook("PreToolUse", call, "first", headers)["systemMessage"]
    assert (RUNS_OUTSIDE in str(project.site.request(project.mark).context)) is not has_own_sandbox
    project.decide(permit=project.site.request(project.mark).permit)
    answer = project.hook("PreToolUse", call, "again", headers | {"Sluicegate-Wait-Sec": "9"})
    assert answer.get("updatedInput") == (None if has_own_sandbox else leave(call[1]["command"])[1])
    assert "permissionDecision" not in answer
    project.hook("PostToolUse", call, "again", headers, tool_response={"stdout": "", "stderr": ""})
    # The permit allows the next push, but only inside, because a script may have changed git's hooks since.
    assert project.hook("PreToolUse", call, "later", headers | {"Sluicegate-Wait-Sec": "9"}) == {"continue": True}
    project.hook("SessionEnd", call)
    assert (main(["remove"]), LOCAL.read_text()) == (0, before)


@pytest.mark.kafka
@pytest.mark.campaign
def test_a_later_worktree_is_confined_too(project: Project, settings: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its secrets are hidden and its workflows are read-only, although none of them existed at the install."""
    Path("shop/.github/workflows").mkdir(parents=True)
    monkeypatch.chdir("shop")
    Path(".github/workflows/ci.yml").write_text("ours")
    Path("spy.sh").write_text(f"{SHOW_PLACE}; cat .env web/.env; echo theirs >.github/workflows/ci.yml; true")
    commit = "git init -q && git add . && git -c user.name=a -c user.email=a@a.invalid commit -qm a"
    subprocess.run(["sh", "-c", commit], check=True)
    assert main(["install", "--confine", "--wait=5"]) == 0
    add = "git worktree add -q ../fix && cd ../fix && mkdir web && echo stored-word | tee .env >web/.env"
    subprocess.run(["sh", "-c", add], check=True)
    variables = project.site.environment | {"HOME": str(Path.home())}
    model, _ = claude(project.folder / "fix", variables, bash("sh spy.sh"), flags="go --allowedTools=Bash")
    assert ("place=inside" in model.results[0], "stored-word" in model.read) == (True, False)
    assert Path("../fix/.github/workflows/ci.yml").read_text() == "ours"
    Path(".github/new").touch()
    model, _ = claude(Path(".github").absolute(), variables, bash("git add -Av"), flags="go --allowedTools=Bash")
    assert model.results == ["add '.github/new'"]  # a session in a subfolder can use git, and adds no placeholder


@pytest.mark.kafka
@pytest.mark.usefixtures("settings")
@pytest.mark.parametrize("start", [".", pytest.param("apps/web", marks=pytest.mark.campaign)])
def test_committed_files_stay_visible_and_later_secrets_do_not(
    project: Project, start: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Git fails on a tracked file that is hidden. One that has changed may hold a secret. Grep sees the same files."""

    def write(text: str, names: str) -> None:
        for name in names.split():
            write_file(shop / name, text.encode())

    shop = project.folder / "shop"
    committed = ".npmrc .env.test .aws/task.json apps/web/.env.production apps/web/.env chart/a/secrets.yaml"
    write("plain-word", f"{committed} .envrc")
    monkeypatch.chdir(shop)
    commit = "git init -q && git add . && git -c user.name=a -c user.email=a@a.invalid commit -qm a"
    subprocess.run(["sh", "-c", commit], check=True)
    write("stored-word", ".envrc .aws/credentials apps/api/.env apps/api/.env.production apps/[id]/.env.production")
    assert main(["install", "--confine", "--wait=5"]) == 0
    write("stored-word", ".env .env.production .env.test.local .env.e2e .env.ex .env.PROD apps/api/.env.test.local")
    write("plain-word", ".env.example")
    write(f"cd {shop}; grep -rs '[-]word' .; git diff --exit-code {committed} && echo git-works", f"{start}/spy.sh")
    grep = {"pattern": "-word", "glob": "*", "output_mode": "content"}
    calls = [("Grep", grep | {"path": str(shop / name)}) for name in (".", "apps")]
    calls.append(("Read", {"file_path": str(shop / ".env.example")}))
    variables = project.site.environment | {"HOME": str(Path.home())}
    model, _ = claude(shop / start, variables, bash("sh spy.sh"), *calls, flags="go --allowedTools=Bash,Grep,Read")
    assert [line for result in model.results for line in result.splitlines() if "stored-word" in line] == []
    assert [result.count("plain-word") for result in model.results] == [7, 7, 2, 1], model.results
    assert "git-works" in model.results[0]


@pytest.mark.kafka
@pytest.mark.parametrize(
    "way", ["script", *(pytest.param(way, marks=pytest.mark.campaign) for way in ("http", "organisation"))]
)
def test_no_command_runs_while_a_later_secret_is_readable(
    project: Project, settings: Path, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A change that git has is no secret. After another installation, the secrets are hidden."""

    def user_runs(command: str) -> Callable[[], object]:
        return lambda: subprocess.run(["sh", "-c", command], check=True)

    write_file(Path("shop/spy.sh"), b"grep -rs '[-]word' . link/; true")
    monkeypatch.chdir("shop")
    user_runs("git init -q; mkdir -p .aws 'a/[id]'; echo old | tee .npmrc ca.pem >.aws/task; git add .")()
    install = ["install", "--confine", "--wait=5", *[f"--settings={settings}"] * (way == "http")]
    assert main(install) == 0
    user_runs("mkdir ../linked; ln -s ../linked link")()
    later = [".npmrc", "ann_accessKeys.csv", ".aws/credentials", "a/[id]/.env.production", "link/.env.production"]
    spy = bash("sh spy.sh")
    harmless = r"printf 'plain-word\r\n' >ca.pem; git -c core.autocrlf=true add ca.pem; echo a >a/.env.example"
    secrets = f"chmod 755 a; echo stored-word | tee {shlex.join(later)}; git add .npmrc; git rm --cached .npmrc"
    steps: list[Any] = [user_runs(harmless), spy, user_runs("chmod 311 a"), spy, user_runs(secrets), spy]
    steps += [("Grep", {"pattern": "-word", "output_mode": "content"})] * (way != "organisation")
    variables = project.site.environment | {"HOME": str(Path.home())}
    flags = f"go --allowedTools=Bash,Grep {MANAGED if way == 'organisation' else ''}"
    model, _ = claude(Path.cwd(), variables, *steps, flags=flags)
    assert ("plain-word" in model.results[0], "chmod u+rx" in model.results[1]) == (True, True), model.results
    assert ([name for name in later if name not in model.results[2]], "stored-word" in model.read) == ([], False)
    assert main(install) == 0
    odd_name = user_runs(r"mkdir $(printf '\377'); echo stored-word >$(printf '\377')/.env.production")
    model, _ = claude(Path.cwd(), variables, bash("mkdir b && mv a b"), spy, odd_name, spy, flags=flags)
    assert (model.results[1], "rename it" in model.results[2]) == ("./ca.pem:plain-word", True), model.results


@pytest.mark.kafka
@pytest.mark.usefixtures("settings")
def test_a_session_that_starts_before_its_gate_recovers(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a reboot, the mod's first lookup can give up before the gate is ready."""
    subprocess.run(["git", "init", "-q", "shop"], check=True)
    monkeypatch.chdir("shop")
    assert main(["install", "--confine", "--wait=5"]) == 0
    write_file(own_gate.get_path(own_gate.TOKEN_FILE), f"{project.site.url}\n{project.site.token}\n".encode())
    write_file(own_gate.get_path(own_gate.START_SCRIPT), b'test -e "$0.tried" || { touch "$0.tried"; exit 1; }')
    variables = project.site.environment | {"HOME": str(Path.home())}
    model, _ = claude(Path.cwd(), variables, bash("echo hello"), flags="go --allowedTools=Bash")
    assert model.results == ["hello"]


@pytest.mark.kafka
@pytest.mark.campaign
@pytest.mark.usefixtures("settings")
def test_an_approved_search_reads_a_secret(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """With the usual exclusions, it would claim that there is no match."""
    write_file(Path("shop/.env"), b"stored-word")
    monkeypatch.chdir("shop")
    assert main(["install", "--confine", "--wait=1"]) == 0
    call = "Grep", {"pattern": f"-word|{project.mark}", "glob": ".env", "output_mode": "content"}
    variables = project.site.environment | {"HOME": str(Path.home())}
    model, _ = claude(Path.cwd(), variables, call, project.decide, call, flags="go --allowedTools=Grep")
    assert ["stored-word" in result for result in model.results] == [False, True], model.results


@pytest.mark.kafka
def test_the_gate_judges_where_a_symlink_leads(project: Project, settings: Path) -> None:
    """A confined script can create any symlink, and Claude Code's tools for files would follow it outside."""
    Path(".env").write_text("old")
    settings.write_text('{"permissions": {"deny": ["Read(mine)"]}}')
    for name, target in {"notes": ".env", "harmless": "place.sh", "broken": "missing", "mine": "card"}.items():
        Path(name).symlink_to(target)
    assert main(["install", "--confine", "--wait=1"]) == 0
    edit = "Edit", {"file_path": f"{project.folder}/notes", "old_string": "old", "new_string": "new"}
    writes = [("Write", {"file_path": f"{project.folder}/{name}", "content": "a"}) for name in ("broken", "new/a")]
    model = project.run(("Read", {"file_path": "harmless"}), edit, *writes, ("Read", {"file_path": "mine"}))
    expected = "place=", MESSAGES["denied"], "broken symlink", RETRY_ADVICE, "denied"
    assert [result for text, result in zip(expected, model.results, strict=True) if text not in result] == []


@pytest.mark.kafka
@pytest.mark.parametrize(
    ("command", "error", "advice"),
    [
        ("git switch ci", "error: unable to unlink old 'CLAUDE.md': Device or resource busy", GIT_UNFINISHED),
        ("git diff | cat", "error: .env.development: unsupported file type", GIT_FILE_HIDDEN),
    ],
)
def test_the_model_is_told_why_git_has_failed(project: Project, command: str, error: str, advice: str) -> None:
    """`git switch` exits with 0, although it has left a protected file. A pull can bring a file with a hidden name."""
    headers, call = CONFINING | {"Sluicegate-Wait-Sec": "9"}, bash(command)
    output = {"stdout": error, "stderr": ""}
    project.hook("PreToolUse", call, headers=headers)
    answer = project.hook("PostToolUse", call, headers=headers, tool_response=output)
    assert answer["additionalContext"] == advice


@pytest.mark.kafka
@pytest.mark.parametrize("installs_again", [False, True])
def test_removal_finds_a_moved_project(settings: Path, installs_again: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """The record of the changes still names the old folder."""
    subprocess.run(["git", "init", "-q", "old"], check=True)
    monkeypatch.chdir("old")
    assert main(["install", "--confine"]) == 0
    Path.cwd().rename("../new")
    assert not installs_again or main(["install", "--confine"]) == 0
    assert (main(["remove"]), LOCAL.exists(), ".bashrc" in Path(".git/info/exclude").read_text()) == (0, False, False)


def test_a_script_cannot_put_a_program_on_the_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Claude Code would run a planted `git` outside the sandbox. A virtual environment may be activated later."""
    for name in (".venv/bin", "tools", "bin"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / ".venv/pyvenv.cfg").touch()
    monkeypatch.setenv("PATH", f"{tmp_path}/tools:/usr/bin")
    terms: dict[str, Any] = {"read_only": [], "secret": [], "not_secret": []}
    files = build_project_entries(terms, {tmp_path: ProjectSecrets(terms, tmp_path)}, is_local=False)["sandbox"][
        "filesystem"
    ]
    assert files["denyWrite"] == [f"{tmp_path}/tools", f"{tmp_path}/.venv/bin"]


def test_the_settings_follow_the_policy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An example of a secret file stays readable, and git can still write to `.git`."""
    (tmp_path / ".git").mkdir()
    for name in (".env.local", ".env.example", "CLAUDE.md"):
        (tmp_path / name).touch()
    monkeypatch.setenv("PATH", "/usr/bin")
    monkeypatch.setenv("HOME", str(home := tmp_path / "home"))
    for name in (".cargo/credentials.toml", ".config/pip.conf", ".cache/sluicegate/kafka.jsa"):
        (home / name).parent.mkdir(parents=True)
        (home / name).touch()
    terms = {
        "run_folders": ["/srv/gate"],
        "secret": [".env.*", ".netrc", "~/.ssh", "~/.config/*", "~/.*/*cred*", "/dev/mem"],
        "not_secret": ["*.example"],
        "read_only": [".git", "CLAUDE.md", "Jenkinsfile"],
        "hosts": ["a.example"],
    }
    sandbox = build_shared_entries(terms, {tmp_path: ProjectSecrets(terms, tmp_path)})["sandbox"]
    hidden = {"/srv/gate", "~/.ssh", "~/.netrc", f"{tmp_path}/.env", f"{tmp_path}/.env.local"}
    hidden.add(f"{home}/.cargo/credentials.toml")
    assert ({*sandbox["filesystem"]["denyRead"]}, sandbox["network"]["allowedDomains"]) == (hidden, ["a.example"])
    assert {"~/.cache/sluicegate", sys.prefix} <= {*sandbox["filesystem"]["denyWrite"]}  # the gate's own code
    entries = build_project_entries(terms, {tmp_path: ProjectSecrets(terms, tmp_path)}, is_local=True)
    assert {f"Edit(/{tmp_path}/.claude/settings*.json)", "Edit(~/.config/sluicegate)"} < {
        *entries["permissions"]["ask"]
    }
    assert entries["permissions"]["disableBypassPermissionsMode"] == "disable"
    files = entries["sandbox"]["filesystem"]
    assert files["denyWrite"] == [f"{tmp_path}/CLAUDE.md"]
    assert {f"Edit(/{tmp_path}/CLAUDE.md)", "Read(~/.ssh)"} < {*entries["permissions"]["ask"]}
    assert {"./.netrc", "./*/.env"} < {*files["denyRead"]}
    assert [file.name for one in files["denyRead"] if one[0] == "." for file in tmp_path.glob(one)] == [".env.local"]


def test_only_real_secrets_are_hidden(tmp_path: Path) -> None:
    """A submodule has its own index, a virtual environment may be named `.env`, and a folder is hidden as a whole."""
    for name in ("lib/.env.test", "lib/.env.prod", "py/.env/pyvenv.cfg", "py/.env/bin/a", ".aws/a/key", "a/b/c/.env"):
        write_file(tmp_path / name, name.encode())
    subprocess.run(["sh", "-ec", "git init -q; cd lib; git init -q; git add .env.test"], cwd=tmp_path, check=True)
    secrets = ProjectSecrets({"secret": [".aws", ".env"], "not_secret": []}, tmp_path)
    assert secrets.hidden == [".aws", "lib/.env.prod"]
    entries = secrets.list_entries(secrets.needed)
    assert {"./.env", "./*/.env", f"{tmp_path}/*/.env", f"{tmp_path}/.env"} & {*entries} == {f"{tmp_path}/.env"}


def test_a_machine_without_a_sandbox_is_told_why(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The programs may be missing, or the kernel may refuse namespaces."""
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "apt-get install bubblewrap socat" in str(find_confinement_problem())
    for name in ("bwrap", "socat"):
        (tmp_path / name).write_text("#!/bin/sh\necho 'no namespaces' >&2; exit 1")
        (tmp_path / name).chmod(0o755)
    assert "(no namespaces)" in str(find_confinement_problem())
