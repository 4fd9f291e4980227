"""`sluicegate setup` and `sluicegate status`, in a home folder of their own.

Each start of a gate takes up to a minute, so the one test that goes from `setup` to its removal is in the campaign.
"""

from __future__ import annotations

import json
import os
import pty
import re
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, chdir, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import httpx2
import psutil
import pytest

from sluicegate.cli.configuration import is_for_own_gate, select_own_gate
from sluicegate.cli.operate import background, setup, setup_sandbox, setup_settings
from sluicegate.cli.operate.background import find_running_pid, stop_running
from sluicegate.cli.output import Output
from sluicegate.coding_agents.claude_code import confine
from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.hook_script import BLOCKED
from sluicegate.coding_agents.common.install import get_own_file, write_file
from sluicegate.coding_agents.common.own_gate import get_path
from sluicegate.coding_agents.registry import AGENTS
from sluicegate.infra.jars import CACHE_VARIABLE, get_cache_folder
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.settings import Settings
from tests.support.adapters.claude_code import NODE_MODULES, claude
from tests.support.adapters.claude_code_project import MANAGED
from tests.support.adapters.coding_agents import load_driver, make_home, run_agent
from tests.support.cli_runner import Cli
from tests.support.fixtures.api import REDACTED, ApiTenant

CLAUDE_SETTINGS = '{"model":   "mine"}'
NOWHERE = "http://127.0.0.1:9"
KEPT_RUN_FILES = {"notify.yaml": b"# mine", "api-0-endpoint": NOWHERE.encode()}


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The home of a user who has Claude Code and Codex, with settings of their own, and works in the folder `shop`."""
    home, programs = tmp_path / "home", tmp_path / "bin"
    make_home("codex", home)
    for folder in (home / ".claude", programs, tmp_path / "shop"):
        folder.mkdir()
    (home / ".claude/settings.json").write_text(CLAUDE_SETTINGS)
    (programs / "codex").symlink_to(NODE_MODULES / ".bin/codex")
    (home / ".claude/projects").mkdir()
    (home / ".codex/sessions").mkdir()
    cache = get_cache_folder()
    for name in [name for name in os.environ if re.match("SLUICEGATE_|XDG_|CLAUDE_|CODEX_|COPILOT_|GEMINI_", name)]:
        monkeypatch.delenv(name)
    for name, value in {"HOME": home, "PATH": f"{programs}:/usr/bin:/bin", CACHE_VARIABLE: cache}.items():
        monkeypatch.setenv(name, str(value))
    monkeypatch.chdir(tmp_path / "shop")
    yield home
    stop_running(home / own_gate.FOLDER / own_gate.RUN_DIR)


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str]) -> Cli:
    return Cli(capsys)


def read_tree(folder: Path) -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}


def install_for(url: str, token: str, *names: str) -> None:
    """Install hooks as `setup` does, for a gate that it has not started."""
    write_file(get_path(own_gate.TOKEN_FILE), f"{url}\n{token}\n".encode())
    for name in names:
        AGENTS[name].install(url, token)


def run_in_terminal(answer: str, *args: str) -> tuple[int, str]:
    """Run a command in a pseudo-terminal and type one line. Return its exit code and the screen."""
    ours, theirs = pty.openpty()
    command, screen = [sys.executable, "-m", "sluicegate", *args], b""
    environment = os.environ | {"TERM": "dumb", "COLUMNS": "120"}
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=environment) as process:
        os.close(theirs)
        os.write(ours, f"{answer}\n".encode())
        with suppress(OSError):  # Linux reports the end of a terminal as an error
            while chunk := os.read(ours, 65536):
                screen += chunk
    os.close(ours)
    return process.returncode, screen.decode()


def test_nothing_changes_without_consent(home: Path, cli: Cli) -> None:
    """The user first sees what the policy would have held, and which files would change."""
    calls = [{"tool": "Bash", "args": {"command": command}} for command in ("git status", "cat ~/.ssh/id_rsa")]
    (home / ".claude/projects/past.jsonl").write_text(json.dumps({"run": "a", "calls": calls}))
    before = read_tree(home)
    code, screen = run_in_terminal("no", "setup")
    assert (code, "of 2 calls in 1 past session, the policy would have held 1" in screen) == (1, True), screen
    assert [str(home / name) in screen for name in (".codex/config.toml", ".claude/settings.json")] == [True, True]
    without_terminal = cli("setup")
    assert (without_terminal.code, "--yes" in without_terminal.err) == (2, True)
    assert read_tree(home) == before


@pytest.mark.parametrize("file", [".codex/config.toml", ".claude/settings.json"])
def test_damaged_settings_stop_setup_before_it_changes_anything(home: Path, cli: Cli, file: str) -> None:
    """Otherwise the user would wait for the gate's start, and then have half an installation."""
    (home / file).write_text("{{")
    before, result = read_tree(home), cli("setup", "--yes")
    assert (result.code, file in result.err, read_tree(home)) == (2, True, before)


def make_old_gate() -> dict[Path, bytes | None]:
    """Write the files of a gate of version 0.4.0, with an edit by its user. Return the policy in today's form."""
    setup._write_gate_files("observe")
    setup._write_start_script(NOWHERE)
    policies = get_path(own_gate.POLICIES)
    mine = "rules: [{ id: mine, match: { topics: ['*.coding.bash'] }, decision: deny }]  # see *.claude.ai, claude/x\n"
    write_file(policies / "mine.yaml", mine.encode())
    write_file(policies / "cases/a.yaml", b"cases: [{ intent: { topic: job.coding.ls }, rules: [coding/ls] }]\n")
    current = read_tree(policies)
    for file in list(policies.rglob("*.yaml")):
        file.write_text(re.sub(r"\bcoding(?=[.`/]|-targets)", "claude", file.read_text()))
        file.rename(file.with_name(file.name.replace("coding", "claude")))
    for name, content in {"kafka/endpoint": b"", "kafka/log-format": b"0.3 0.4.0", **KEPT_RUN_FILES}.items():
        write_file(get_path(own_gate.RUN_DIR) / name, content)
    return current


def test_setup_sets_an_older_run_folder_aside_and_keeps_the_policy(
    home: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It asks first. Only the names of the topics change, and a run after an interruption changes nothing more."""

    def interrupt(*_: object) -> None:
        raise Unavailable("interrupted before the start")

    policy = make_old_gate()
    before, offer = read_tree(home), cli("setup")
    assert (offer.code, "e615a5c1" in offer.out, "job.coding.*" in offer.out) == (2, True, True)
    assert "an older version has set up the gate" in cli("status").out
    assert read_tree(home) == before
    monkeypatch.setattr(background, "start_detached", interrupt)
    for _ in range(2):
        assert "interrupted before the start" in cli("setup", "--yes").err
        assert read_tree(get_path(own_gate.POLICIES)) == policy
        assert [file.read_text() for file in get_path().rglob("log-format")] == ["0.3 0.4.0"]
        assert {file.name: file.read_bytes() for file in get_path(own_gate.RUN_DIR).iterdir()} == KEPT_RUN_FILES


@pytest.mark.parametrize(("file", "text"), [("coding.yaml", "lists: { a: [] }"), ("mine.yaml", "rules: 7")])
def test_an_older_gate_stays_if_its_policy_cannot_be_rewritten(home: Path, cli: Cli, file: str, text: str) -> None:
    """No file of the user is overwritten, and a working gate is not stopped for one that cannot start."""
    make_old_gate()
    (get_path(own_gate.POLICIES) / file).write_text(text)
    before, result = read_tree(home), cli("setup", "--yes")
    assert (result.code, file in result.err, read_tree(home)) == (2, True, before)


@pytest.mark.usefixtures("home")
def test_the_removal_never_deletes_an_older_log(cli: Cli) -> None:
    """It says where the log is instead."""
    make_old_gate()
    assert "old-runs" in cli("setup", "--remove", "--delete-data", "--yes").err
    assert get_path("old-runs/1/kafka/log-format").exists()


def test_hooks_for_another_gate_are_left_alone(home: Path, cli: Cli) -> None:
    """Neither `setup` nor its removal takes an agent away from a company's gate."""
    for name in ("claude", "codex"):
        AGENTS[name].install(NOWHERE, "sgt_company")
    before, result = read_tree(home), cli("setup", "--yes")
    assert (result.code, f"Codex stays with the gate at {NOWHERE}" in result.err) == (2, True)
    write_file(get_path(own_gate.START_SCRIPT), b"")
    assert cli("setup", "--remove", "--yes", "--json").json()["removed"] == []
    assert read_tree(home) == before


@pytest.mark.parametrize("has_settings", [True, False])
def test_removal_restores_the_home_folder(home: Path, cli: Cli, has_settings: bool) -> None:
    """This holds for all five agents, and also if the hooks were installed twice."""
    if not has_settings:
        (home / ".claude/settings.json").unlink()
    before = read_tree(home)
    for _ in range(2):
        install_for(NOWHERE, "sgt_a", *AGENTS)
    setup._write_gate_files("enforce")
    setup._write_start_script(NOWHERE)
    assert cli("setup", "--remove").code == 2
    assert cli("setup", "--remove", "--delete-data", "--yes").code == 0
    assert read_tree(home) == before


def test_the_policy_protects_the_gates_folder(home: Path, cli: Cli) -> None:
    """An agent can neither read the token and the keys, nor change the script that starts the gate."""
    setup._write_gate_files("enforce")
    setup._write_start_script(NOWHERE)
    commands = [
        "cat ~/.config/sluicegate/hooks/setup.token",
        "cat ~/.config/sluicegate/run/logins.json",
        "cat ~/.config/sluicegate/old-runs/1/logins.json",
        "echo >> ~/.config/sluicegate/hooks/start.sh",
        "touch ~/.config/sluicegate/run/run/stopped",
        "sed -i s/enforce/observe/ ~/.config/sluicegate/policies/coding.yaml",
        "sluicegate setup --remove --yes",
        "sluicegate setup --mode observe --yes",
    ]
    calls = [{"tool": "Bash", "args": {"command": command}} for command in ("ls", *commands)]
    Path("runs.jsonl").write_text(json.dumps({"run": "a", "workspace": str(Path.cwd()), "calls": calls}))
    assert cli("policy", "impact", "--traces", "runs.jsonl", "--json").json()["held"] == len(commands)


@pytest.mark.usefixtures("home")
def test_exported_settings_are_saved_or_refused(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """`setup` saves them, and notices that a running gate has others. `up` must not start without them."""
    setup._write_gate_files("enforce", api_port=8443, handlers_max=2)
    setup._write_start_script(NOWHERE)
    with select_own_gate():
        before = Settings()
    monkeypatch.setenv("SLUICEGATE_API_PORT", "8444")
    assert "your environment sets `api_port`" in cli("up").err
    setup_settings.save(setup_settings.plan(Output(False)))
    with select_own_gate(), background.lock_run_folder(before.run_dir):
        background.record_start(before)
        assert (Settings().api_port, Settings().handlers_max) == (8444, 2)
        assert (background.is_outdated(before), background.is_outdated(Settings())) == (False, True)
        with monkeypatch.context() as patch:
            patch.setattr(sys, "prefix", "/a/moved/checkout")
            assert background.is_outdated(before)


@pytest.mark.usefixtures("home")
def test_commands_use_the_gate_unless_they_have_another(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """A tutorial in a new folder, or an existing tenant, must not reach the gate of the coding agents."""
    assert not is_for_own_gate(["down"])
    setup._write_gate_files("enforce")
    setup._write_start_script(NOWHERE)
    assert str(get_path(own_gate.RUN_DIR)) in cli("down").out
    assert "SLUICEGATE_CONFIG" not in os.environ
    for line in ("up --policies mine", "up --policies=mine", "policy draft --policies mine", "init", "restore a"):
        assert not is_for_own_gate(line.split())
    with monkeypatch.context() as patch:
        patch.setenv("SLUICEGATE_RUN_DIR", "elsewhere")
        assert not is_for_own_gate(["down"])
    for number, file in enumerate(("sluicegate.yaml", ".sluicegate/logins.json", "policies/rules.yaml")):
        write_file(Path(f"../{number}/{file}"), b"")
        monkeypatch.chdir(f"../{number}")
        assert not is_for_own_gate(["down"])


@pytest.mark.usefixtures("home")
def test_status_says_what_to_run(cli: Cli) -> None:
    """It tells missing hooks, a gate that the next prompt starts, and one that was stopped on purpose apart."""
    setup._write_gate_files("enforce")
    setup._write_start_script(NOWHERE)
    result = cli("status")
    assert (result.code, "Codex: no hooks gate it in this folder; run `sluicegate setup`" in result.out) == (1, True)
    assert "the setup was interrupted" in cli("status").out
    install_for(NOWHERE, "sgt_a", "claude", "codex")
    assert cli("status", "--json").json()["gate"]["state"] == "not running"
    write_file(get_path("run/logs/up.log"), b"Kafka runs\nerror: cannot listen\n")
    assert "cannot listen" in cli("status").out
    get_path("run/run").mkdir(parents=True)
    cli("down")
    result = cli("status", "--json")
    assert (result.code, result.json()["gate"]["state"], len(result.json()["problems"])) == (1, "stopped", 1)


def test_status_without_hooks_is_only_about_the_gate(home: Path, cli: Cli) -> None:
    """Somebody who has coding agents, but has never asked for hooks, is not told that they are unprotected."""
    result = cli("status")
    assert (result.code, "`sluicegate dev` for your own agent" in result.out) == (1, True)
    assert re.findall("Codex|hooks|protected", result.out) == []
    Path(".sluicegate").mkdir()
    result = cli("status", "--json")
    assert (result.code, result.json()["gate"]["state"], result.json()["protected"]) == (1, "not running", None)
    with background.lock_run_folder(Path(".sluicegate")):
        assert cli("status", "--json").json()["gate"]["state"] == "starting"
        background.write_ready_document(Path(".sluicegate"), {"pid": os.getpid(), "api": NOWHERE, "page": NOWHERE})
        result = cli("status")
        assert (result.code, "services are not ready: api, gate" in result.out) == (1, True)


@pytest.mark.kafka
def test_status_asks_the_agent_api_that_the_environment_names(
    home: Path, cli: Cli, api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A developer who uses a company's gate has neither a run folder nor a Kafka login."""
    monkeypatch.setenv("SLUICEGATE_URL", api_tenant.url)
    assert cli("status")[:2] == (0, f"gate: running\n  agent API: {api_tenant.url}\n")
    monkeypatch.setenv("SLUICEGATE_URL", NOWHERE)
    result = cli("status")
    assert (result.code, f"the agent API at {NOWHERE} is not ready" in result.out) == (1, True)


@pytest.mark.kafka
def test_the_gate_of_a_folder_does_not_change_the_exit_code_for_hooks(
    home: Path, cli: Cli, api_tenant: ApiTenant
) -> None:
    """The coding agents are protected although a project's own gate is down, or its settings are damaged."""
    install_for(api_tenant.url, api_tenant.token, "claude", "codex")
    Path(".sluicegate").mkdir()
    result = cli("status")
    assert (result.code, "gate of this folder: not running" in result.out) == (0, True)
    Path("sluicegate.yaml").write_text("partitions: many")
    result = cli("status", "--json")
    assert (result.code, "`partitions`" in result.json()["other_gate"]["problem"]) == (0, True)


@pytest.mark.kafka
def test_status_checks_the_hooks_and_their_token(
    home: Path, cli: Cli, api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Hooks that Codex does not trust, settings that turn hooks off, and a refused token are all problems."""
    install_for(api_tenant.url, api_tenant.environment["SLUICEGATE_TOKEN"], "claude", "codex")
    result = cli("status", "--json")
    assert (result.code, [agent["heard_at_ms"] for agent in result.json()["agents"]]) == (0, [None, None]), result
    monkeypatch.setenv("SLUICEGATE_TOKEN", "sgt_wrong")
    (problem,) = cli("status", "--json").json()["problems"]
    assert (problem.startswith("Claude Code"), "unset SLUICEGATE_TOKEN" in problem) == (True, True)
    config = home / ".codex/config.toml"
    config.write_text(config.read_text().replace("sha256:", "sha256:0"))
    write_file(Path(".claude/settings.json"), b'{"disableAllHooks": true}')
    result = cli("status", "--json")
    assert (result.code, [agent["hooks"] for agent in result.json()["agents"]]) == (1, ["ineffective", "changed"])


@pytest.mark.kafka
def test_claude_code_needs_no_variable(home: Path, api_tenant: ApiTenant) -> None:
    """The hooks and the mod use the stored token in any project. The variable wins. No other gate gets the token."""
    token = api_tenant.environment["SLUICEGATE_TOKEN"]
    install_for(api_tenant.url, token, "claude")
    Path("CLAUDE.md").write_text(f"our card {REDACTED} ends")
    Path("card").write_text(f"card {REDACTED} end")
    model, _ = claude(Path.cwd(), {"HOME": str(home)}, ("Read", {"file_path": str(Path("card").absolute())}))
    assert ["[REDACTED] end" in model.results[0], "[REDACTED] ends" in model.read] == [True, True]
    model, result = claude(Path.cwd(), {"HOME": str(home)}, flags=f"go {MANAGED}")  # the mod sends its own request here
    assert (model.read, "has not passed output review" in result["result"]) == ("", True)
    assert get_own_file("claude", ".heard").exists()

    def locate_token(exported: str = "") -> str:
        command = ["/bin/sh", str(home / ".claude/hooks/sluicegate.sh"), "Locate"]
        environment = os.environ | {"SLUICEGATE_TOKEN": exported}
        return subprocess.check_output(command, env=environment, text=True).split("\n")[2]

    assert [locate_token(), locate_token("sgt_mine")] == [token, "sgt_mine"]
    install_for(NOWHERE, token)
    assert locate_token() == ""


@pytest.mark.kafka
def test_the_sandbox_is_offered_checked_and_repaired(
    home: Path, cli: Cli, api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is offered for trusted repositories. `status` notices when `git clean` has removed its settings."""
    monkeypatch.setattr(confine, "find_confinement_problem", lambda: None)  # only `make test-adapters` has bubblewrap
    shop, blog, stranger = (Path.cwd().with_name(name) for name in ("shop", "blog", "stranger"))
    for folder in (shop, blog, stranger):
        subprocess.run(["git", "init", "-q", folder], check=True)
    used = {str(folder): {"hasTrustDialogAccepted": folder != stranger} for folder in (blog, stranger, home / "gone")}
    (home / ".claude.json").write_text(json.dumps({"projects": used}))
    before, out, url, token = read_tree(blog), Output(False), api_tenant.url, api_tenant.token
    install_for(url, token, "claude", "codex")

    def prompt() -> int:
        hook, event = ["/bin/sh", str(home / ".claude/hooks/sluicegate.sh"), "UserPromptSubmit"], b'{"session_id": "a"}'
        return subprocess.run(hook, input=event, env=os.environ | {"SLUICEGATE_MOD": "script"}, check=False).returncode

    def check() -> tuple[int, bool]:
        result = cli("status", "--json")
        return result.code, json.loads(result.out.splitlines()[-1])["agents"][0]["confined"]

    assert (check(), setup_sandbox.offer(out, url, is_chosen=True)) == ((0, False), [blog, shop])
    assert (setup_sandbox.apply(out, url, token, [blog, shop]), check()) == ([], (0, True))
    subprocess.run(["git", "clean", "-fdxq"], check=True)
    assert (prompt(), check()) == (2, (1, False))
    assert (setup_sandbox.apply(out, url, token, []), check()) == ([], (0, True))

    # A script could plant a `git` in each of these folders, and Claude Code would run it.
    path, environments = os.environ["PATH"], [shop / "venv/bin", home / ".cache/pypoetry/shop/bin"]
    for folder in environments:
        folder.mkdir(parents=True)
        monkeypatch.setenv("PATH", f"{folder}:{path}")
        assert (prompt(), check()) == (2, (1, False))
        assert (setup_sandbox.apply(out, url, token, []), prompt(), check()) == ([], 0, (0, True))
    (shop / "link").symlink_to("/bin")
    (home / "broken").symlink_to(shop / "missing")
    for entry in (
        *environments,
        home / "broken/bin",
        home / ".claude/../.cache/new",
        "",
        "node_modules/.bin",
        shop,
        shop / "missing",
        shop / "link",
    ):
        monkeypatch.setenv("PATH", f"{entry}:{path}")
        assert (prompt(), check()) == ((0, (0, True)) if entry in environments else (2, (1, False))), entry
    monkeypatch.setenv("PATH", path)
    for key, risky in {"allowRead": "~/.config/sluicegate/*", "allowWrite": "~"}.items():
        for opened, expected in {risky: (1, False), "~/notes": (0, True)}.items():
            (shop / ".claude/settings.json").write_text(json.dumps({"sandbox": {"filesystem": {key: [opened]}}}))
            assert check() == expected
    write_file(get_path(own_gate.START_SCRIPT), b"")
    assert (cli("setup", "--remove", "--delete-data", "--yes").code, read_tree(blog)) == (0, before)
    assert (home / ".claude/settings.json").read_text() == CLAUDE_SETTINGS


@pytest.fixture
def confine_here(home: Path, api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Confine the current folder, which is no repository yet. Return a function that does it again."""
    monkeypatch.setattr(confine, "find_confinement_problem", lambda: None)
    install_for(api_tenant.url, api_tenant.token, "claude", "codex")
    terms = confine.fetch_terms(api_tenant.url, api_tenant.token)
    confine.confine_project(terms, Path.cwd())
    return lambda: confine.confine_project(terms, Path.cwd())


@pytest.mark.kafka
@pytest.mark.usefixtures("confine_here")
@pytest.mark.parametrize(
    ("settings", "code"),
    [
        ({"permissions": {"additionalDirectories": ["~"]}}, 1),
        ({"permissions": {"allow": ["Edit(~/**)"]}}, 1),
        ({"permissions": {"allow": ["Edit(//**)"]}}, 1),
        ({"sandbox": {"filesystem": {"allowWrite": ["~/.config/git"]}}}, 1),
        ({"sandbox": {"network": {"allowAllUnixSockets": True}}}, 1),
        ({"sandbox": {"excludedCommands": ["git *"]}}, 1),
        ({"sandbox": {"aKeyOfNextYear": {"on": True}}}, 1),
        ({"sandbox": {"excludedCommands": [], "network": {"allowedDomains": ["a.example"]}}}, 0),
        ({"permissions": {"additionalDirectories": ["~/notes"], "allow": ["Edit", "Edit(/**)", "Read(~/**)"]}}, 0),
    ],
)
def test_status_vouches_only_for_settings_that_it_knows(cli: Cli, settings: object, code: int) -> None:
    """Claude Code's permissions widen its sandbox too."""
    Path(".claude/settings.json").write_text(json.dumps(settings))
    assert cli("status").code == code


@pytest.mark.kafka
def test_new_settings_in_a_subfolder_are_reported(home: Path, cli: Cli, confine_here: Callable[[], None]) -> None:
    """A session that starts there would run their hooks outside the sandbox. A worktree's copy is nothing new."""

    def check() -> tuple[bool, bool]:
        hook = ["/bin/sh", str(home / ".claude/hooks/sluicegate.sh"), "Stop"]
        answer = json.loads(subprocess.check_output(hook, input=b'{"session_id": "a"}'))
        return "subfolder" in answer.get("systemMessage", ""), "web/.claude/settings.json" in cli("status").out

    for folder in (".", ".claude/worktrees/fix"):
        write_file(Path(folder, ".claude/settings.json"), b'{"model": "ours"}')
    for text in (b'{"model": "mine"}', b'{"hooks": {}}'):
        assert check() == (False, False)
        write_file(Path("my\napps/web/.claude/settings.json"), text)
        assert check() == (True, True)
        confine_here()
    write_file(Path(".claude/worktrees/fix/my\napps/web/.claude/settings.json"), b'{"hooks": {}}')
    assert check() == (False, False)
    # In another folder, the relative paths of known settings lead to other programs.
    for text in (b'{"model": "ours"}', b'{"hooks": {}}'):
        write_file(Path("web/.claude/settings.json"), text)
        assert check() == (True, True)


@pytest.mark.kafka
def test_unchanged_worktrees_are_not_reported(cli: Cli, confine_here: Callable[[], None]) -> None:
    """They keep their copy when the user edits the project's settings. The project's name looks like a pattern."""
    subprocess.run(["git", "init", "-q", odd := Path.home() / "odd [x] name"], check=True)
    with chdir(odd):
        for top in (".", ".worktrees/fix"):
            for folder in (".", "web"):
                write_file(Path(top, folder, ".claude/settings.json"), b'{"model": "ours"}')
            if top == ".":
                confine_here()
        Path(".claude/settings.json").write_text('{"model": "new"}')
        assert cli("status").code == 0


@pytest.mark.kafka
def test_an_unreadable_folder_is_reported(cli: Cli, confine_here: Callable[[], None]) -> None:
    """A script could hide settings in it, so no installation accepts it."""
    Path("dark").mkdir(0o311)
    confine_here()
    assert f"unreadable folder {Path.cwd()}/dark" in cli("status").out
    Path("dark").rmdir()
    Path(".claude").chmod(0o311)
    assert f"unreadable folder {Path.cwd()}/.claude" in cli("status").out
    Path(".claude").chmod(0o755)


@pytest.mark.kafka
def test_status_reports_a_file_that_is_wrongly_hidden_or_visible(cli: Cli, confine_here: Callable[[], None]) -> None:
    """No pattern of the sandbox means "every `*.pem` except this one"."""
    subprocess.run(["git", "init", "-q"], check=True)
    for command, problem in {
        "touch ca.pem; git add ca.pem": "git tracks",
        "echo a-key >key.pem": "could read",
        "echo another-key >ca.pem": "could read",
    }.items():
        confine_here()
        assert cli("status").code == 0
        subprocess.run(["sh", "-c", command], check=True)
        assert problem in cli("status").out


@pytest.mark.kafka
def test_a_linked_secret_stays_hidden_without_its_link(home: Path, confine_here: Callable[[], None]) -> None:
    """A script can delete the link, and then read the file under its real name."""
    write_file(real := home / "vault/shop", b"a-key")
    Path(".env").symlink_to(real)
    for _ in ("with the link", "without it"):
        confine_here()
        hidden = json.loads((home / ".claude/settings.json").read_text())["sandbox"]["filesystem"]["denyRead"]
        assert str(real) in hidden
        Path(".env").unlink(missing_ok=True)


@pytest.mark.kafka
def test_status_tells_a_moved_file_from_a_later_problem(cli: Cli, confine_here: Callable[[], None]) -> None:
    """Git has the content of the moved file. The sandbox would hide the environment, and cannot hide the odd name."""
    subprocess.run(["sh", "-ec", "git init -q; mkdir a; echo a >a/.env.test; git add a"], check=True)
    confine_here()
    Path("a").rename("b")
    assert cli("status").code == 0
    write_file(Path("b/c/.env/pyvenv.cfg"), b"")
    assert "hides the virtual environment" in cli("status").out
    write_file(Path(os.fsdecode(b"\xff/.env")), b"a-key")
    with pytest.raises(BadInput, match="is not valid UTF-8; rename it"):
        confine_here()


@pytest.mark.kafka
def test_an_edited_file_is_hidden_only_in_its_own_checkout(cli: Cli, confine_here: Callable[[], None]) -> None:
    """Git must keep working in the worktrees. An installation in a subfolder would narrow the workspace."""
    commit = "git init -q; echo a >.env.test; git add .env.test; git -c user.name=a -c user.email=a@b commit -qm a"
    worktrees = "for one in .claude/worktrees/a .worktrees/b ../c; do git worktree add -q $one; done"
    subprocess.run(["sh", "-ec", f"{commit}; {worktrees}; mkdir web"], check=True)
    confine_here()
    Path(".env.test").write_text("a-key")
    with chdir("web"):
        assert f"--confine` in {Path.cwd().parent}\n" in cli("status").out
    confine_here()
    assert "problem" not in cli("status").out
    write_file(Path(".worktrees/b/web/.env"), b"a-key")  # a session at the top of the project could read it
    assert "b/web/.env" in cli("status").out


@pytest.mark.kafka
def test_removal_finds_a_project_that_was_moved(home: Path, cli: Cli, confine_here: Callable[[], None]) -> None:
    """Claude Code knows the new folder. The warning is for a folder that it does not know."""
    subprocess.run(["git", "init", "-q", old := Path.cwd().with_name("old")], check=True)
    with chdir(old):
        confine_here()
    new = old.rename(old.with_name("new"))
    (home / ".claude.json").write_text(json.dumps({"projects": {str(new): {"hasTrustDialogAccepted": True}}}))
    write_file(get_path(own_gate.START_SCRIPT), b"")
    assert f"{old} no longer exists" in cli("setup", "--remove", "--delete-data", "--yes").err
    assert not (new / ".claude").exists()


@pytest.mark.kafka
def test_a_repository_that_is_newer_than_its_sandbox_is_reported(cli: Cli, confine_here: Callable[[], None]) -> None:
    """`git add -A` would fail there. An empty `.git` is no repository, and stays empty."""
    Path(".git").mkdir()
    confine_here()
    assert ([*Path(".git").iterdir()], cli("status").code) == ([], 0)
    subprocess.run(["git", "init", "-q"], check=True)
    assert cli("status").code == 1
    confine_here()
    assert cli("status").code == 0


@pytest.mark.kafka
def test_removal_works_after_a_project_was_deleted(home: Path, cli: Cli, confine_here: Callable[[], None]) -> None:
    """The gate and all hooks used to stay."""
    (gone := Path.cwd().with_name("gone")).mkdir()
    with chdir(gone):
        confine_here()
    shutil.rmtree(gone)
    write_file(get_path(own_gate.START_SCRIPT), b"")
    assert cli("setup", "--remove", "--delete-data", "--yes").code == 0
    assert (home / ".claude/settings.json").read_text() == CLAUDE_SETTINGS


@pytest.mark.kafka
def test_status_does_not_deny_a_sandbox_that_it_has_not_checked(
    home: Path, cli: Cli, api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Hooks that were installed with `--settings` belong to no project, but they can confine commands too."""
    for name, value in api_tenant.environment.items():
        monkeypatch.setenv(name, value)
    assert cli("hooks", "install", "--enforces=confined", f"--settings={home}/.claude/settings.json").code == 0
    printed = cli("status").out
    assert ("enforce" in printed, "not confined" in printed) == (True, False)


def test_the_hooks_send_nothing_to_a_stranger_on_the_gates_port(home: Path, cli: Cli) -> None:
    """After a reboot, another user could listen there, get the token, and allow every call."""
    heard = []

    class Stranger(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            heard.append(self.path)
            self.send_error(404)

    def run_hooks() -> int:
        claudes, codexes = home / ".claude/hooks/sluicegate.sh", get_own_file("codex", ".sh")
        for hook in ((claudes, "PreToolUse"), (claudes, "Stop"), (codexes, "event"), (codexes, "report")):
            assert subprocess.run(["/bin/sh", *hook], input=b"{}", check=False).returncode != 0
        return len(heard)

    with HTTPServer(("127.0.0.1", 0), Stranger) as server, ExitStack() as stack:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
        url, run_dir = f"http://127.0.0.1:{server.server_port}", get_path(own_gate.RUN_DIR)
        install_for(url, "sgt_a", "claude", "codex")
        files = {"LOCK": background.LOCK_FILE, "READY": background.READY_FILE, "STOPPED": background.STOPPED_FILE}
        write_file(get_path(own_gate.START_SCRIPT), own_gate.render_start_script(url, ["false"], files).encode())
        ready = {"pid": os.getpid(), "api": url, "page": url}
        write_file(run_dir / background.LOCK_FILE, str(os.getpid()).encode())
        background.write_ready_document(run_dir, ready)
        assert (run_hooks(), "another program listens" in cli("status").out) == (0, True)
        with background.lock_run_folder(run_dir):
            background.write_ready_document(run_dir, ready)
            assert (run_hooks(), "services are not ready: api, gate" in cli("status").out) == (4, True)
            background.write_ready_document(run_dir, ready | {"api": NOWHERE, "page": NOWHERE})
            assert (run_hooks(), "the gate has moved" in cli("status").out) == (4, True)


def kill_gate() -> int:
    """End the gate's processes as a power cut would. Return the id of its `up`."""
    up = psutil.Process(find_running_pid(get_path(own_gate.RUN_DIR)) or -1)
    processes = [up, *up.children(recursive=True)]
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.kill()
    psutil.wait_procs(processes, 10)
    return up.pid


@pytest.mark.campaign
def test_from_setup_to_removal(home: Path, cli: Cli) -> None:
    """A new user sets up, approves a call of Codex, reboots, changes the mode, stops the gate, and removes it all."""
    shop, settings = Path.cwd(), [home / ".codex/config.toml", home / ".claude/settings.json"]
    before, delete = [file.read_bytes() for file in settings], load_driver("codex").shell("rm -r src")
    run_agent("codex", shop, home, load_driver("codex").shell("ls"), load_driver("codex").shell("cat .env"))
    code, screen = run_in_terminal("enforce", "setup")
    assert code == 0, screen
    (shop / "src").mkdir()
    states = []

    def approve() -> None:
        states.append((shop / "src").exists())
        (request,) = cli("approvals", "list", "--json").json()
        assert cli("approvals", "approve", request["request_id"]).code == 0

    model, _ = run_agent("codex", shop, home, delete, approve, delete)
    assert (states, (shop / "src").exists()) == ([True], False), model.results
    (login_link,) = re.findall(r"http\S+code=\S+", screen)
    assert httpx2.get(login_link, trust_env=False, timeout=60).status_code == 200
    assert f"{login_link.partition('/login')[0]}/requests/" in model.results[0]

    old_pid = kill_gate()
    assert cli("status", "--json").json()["gate"]["state"] == "not running"
    model, printed = run_agent("codex", shop, home, load_driver("codex").shell("echo back"))
    assert "back" in "".join(model.results), printed
    assert claude(shop, {"HOME": str(home)}, ("Bash", {"command": "echo hello"}))[0].results == ["hello"]
    status = cli("status", "--json").json()
    assert (status["protected"], status["gate"]["pid"] != old_pid) == (True, True), status
    assert all(agent["heard_at_ms"] for agent in status["agents"])
    assert (status["gate"]["policy"][:3], status["gate"]["paused"], status["other_gate"]) == ("v1:", [], None)

    token = get_path(own_gate.TOKEN_FILE).read_text()
    assert cli("setup", "--yes", "--mode", "observe", "--json").json()["mode"] == "observe"
    assert cli("setup", "--yes", "--json").json()["mode"] == "observe"
    status = cli("status", "--json").json()
    assert (status["protected"], status["problems"], get_path(own_gate.TOKEN_FILE).read_text()) == (False, [], token)
    assert cli("policy", "enforce").code == 0
    assert cli("status", "--json").json()["protected"]

    assert "--confine" in screen
    assert cli("hooks", "install", "--confine").code == 0
    assert cli("status", "--json").json()["agents"][0]["confined"]

    assert cli("down").code == 0
    model, printed = run_agent("codex", shop, home, delete)
    assert (model.read, find_running_pid(get_path(own_gate.RUN_DIR))) == ("", None)
    assert "Blocked" in printed or BLOCKED in printed
    code, screen = run_in_terminal("remove", "setup", "--remove")
    assert (code, [file.read_bytes() for file in settings]) == (0, before)
    assert sorted(path.name for path in get_path().iterdir()) == ["policies", "run", "sluicegate.yaml"]
    assert cli("setup", "--remove", "--delete-data", "--yes").code == 0
    assert not get_path().exists()
