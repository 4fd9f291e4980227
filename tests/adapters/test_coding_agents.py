"""The same scenes for each coding agent that has command hooks: the real program and a whole running tenant.

Only the model is scripted. A start of these programs takes seconds, so each test plays several calls in one session.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from sluicegate.api.status import MESSAGES, WITHHELD
from sluicegate.coding_agents.codex.install import NOISY_SHELL
from sluicegate.coding_agents.command import main
from sluicegate.coding_agents.common.hook_script import BLOCKED, UNREVIEWED
from sluicegate.coding_agents.common.hooks import RETRY_ADVICE
from sluicegate.coding_agents.common.install import get_own_file
from sluicegate.coding_agents.registry import COMMAND_HOOK_AGENTS
from sluicegate.coding_agents.trace_files import TraceReader, list_histories
from tests.support.adapters.coding_agents import run_agent
from tests.support.adapters.hook_events import list_outcomes
from tests.support.adapters.machine import Machine
from tests.support.fixtures.api import HELD, REDACTED, ApiTenant

pytestmark = pytest.mark.kafka


@pytest.fixture(params=COMMAND_HOOK_AGENTS)
def machine(
    request: pytest.FixtureRequest, api_tenant: ApiTenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Machine:
    machine = Machine(request.param, api_tenant, tmp_path)
    for name, value in (api_tenant.environment | {"HOME": str(machine.home)}).items():
        monkeypatch.setenv(name, value)
    assert main(["install", machine.name, "--wait=1"]) == 0
    return machine


@contextmanager
def open_silent_port(*, accepts: bool) -> Iterator[str]:
    """Yield the URL of a gate that hangs, or of one that is down."""
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if accepts:
            server.listen(64)
        yield f"http://127.0.0.1:{server.getsockname()[1]}"


@pytest.mark.smoke
def test_calls_are_judged_and_outputs_are_reviewed(machine: Machine) -> None:
    """The project lies in a temporary folder, whose deletion would be routine if it were not the workspace."""
    driver, project = machine.driver, machine.project
    (project / "secrets.json").write_text("old\n")
    fetches = [driver.shell(f"echo ran || curl https://{host}.invalid/a") for host in ("named", "other")]
    outputs = [driver.shell(command) for command in ("cat card", "cat key", "cat card; exit 3")]
    edits = [driver.edit(project / name, "old", "new") for name in ("a.txt", "secrets.json")]
    model = machine.run(*fetches, driver.shell("rm -r src"), *outputs, *edits, prompt="Read https://named.invalid/a")
    assert [MESSAGES["denied"] in result for result in model.results] == [False, True, True, *[False] * 4, True]
    assert ["[REDACTED] end" in model.results[3], WITHHELD in model.results[4]] == [True, True]
    assert [REDACTED in model.read, HELD in model.read] == [False, False]
    assert [(project / name).read_text() for name in ("a.txt", "secrets.json")] == ["new\n", "old\n"]
    assert ((project / "src").exists(), "ran" in model.results[0]) == (True, True)
    assert list_outcomes(machine.site) == ["succeeded", "succeeded", "failed", "succeeded"]  # one output is held

    (run,) = TraceReader(*list_histories())
    assert (run.workspace, run.prompts) == (str(project), ["Read https://named.invalid/a"])
    assert [call.tool for call in run.calls] == [*["Bash"] * 6, "Edit", "Edit"]
    assert [run.calls[number].has_failed for number in (0, 5)] == [False, True]
    assert (run.calls[2].arguments["command"], run.calls[2].cwd) == ("rm -r src", str(project))


@pytest.mark.smoke
def test_a_held_call_runs_once_after_its_approval(machine: Machine) -> None:
    """The message links to the request. An identical call afterwards is a new job, and its denial reaches the model."""
    file = machine.project / machine.mark
    write, existed = machine.driver.write(file, "text"), []

    def decide(*, approve: bool) -> None:
        existed.append(file.exists())
        file.unlink(missing_ok=True)
        machine.decide(approve=approve)

    model = machine.run(write, lambda: decide(approve=True), write, write, lambda: decide(approve=False), write)
    assert [RETRY_ADVICE in result for result in model.results] == [True, False, True, False]
    assert (existed, file.exists(), "not today" in model.results[3]) == ([False, True], False, True)
    assert f"{machine.site.tenant.ready['page']}/requests/request-" in model.results[0]


@pytest.mark.parametrize("hangs", [False, pytest.param(True, marks=pytest.mark.campaign)], ids=["down", "hangs"])
def test_nothing_runs_and_no_output_passes_without_the_gate(machine: Machine, hangs: bool) -> None:
    """The gate is lost while the first command runs."""
    with open_silent_port(accepts=hangs) as url:
        model = machine.run(machine.driver.shell(machine.break_gate(url)), machine.driver.shell("touch ran"))
    assert [UNREVIEWED in model.results[0], BLOCKED in model.results[1]] == [True, True]
    assert (REDACTED in model.read, (machine.project / "ran").exists()) == (False, False)


@pytest.mark.campaign
@pytest.mark.parametrize("damage", ["deleted", "killed", "empty"])
def test_nothing_runs_if_the_script_is_damaged(machine: Machine, damage: str) -> None:
    """The user is told who has blocked the session."""
    script = get_own_file(machine.name, ".sh")
    script.write_text("kill -9 $$" if damage == "killed" else "")
    if damage == "deleted":
        script.unlink()
    model = machine.run(machine.driver.shell("touch ran"))
    assert (BLOCKED in machine.printed + model.read, (machine.project / "ran").exists()) == (True, False)


@pytest.mark.campaign
def test_a_shell_that_prints_text_at_its_start_hides_no_answer(machine: Machine) -> None:
    """The text would come before the hook's JSON. Codex has no way to silence the shell, so its hook blocks."""
    (machine.home / ".bashrc").write_text("echo Welcome\n")
    exported = {"BASH_ENV": str(machine.home / ".bashrc"), "SHLVL": "1"}  # as in a terminal
    steps = machine.driver.shell("rm -r src"), machine.driver.shell("cat card")
    model, _ = run_agent(machine.name, machine.project, machine.home, *steps, exported=exported)
    assert ((machine.project / "src").exists(), REDACTED in model.read) == (True, False)
    blocked = NOISY_SHELL.removesuffix(".")  # Codex drops a final full stop
    denied, redacted = [blocked] * 2 if machine.name == "codex" else [MESSAGES["denied"], "[REDACTED] end"]
    assert [denied in model.results[0], redacted in model.results[1]] == [True, True]


def test_the_removal_restores_the_users_settings(machine: Machine) -> None:
    """An installation can be repeated, and only the user can read the stored token."""
    assert main(["install", machine.name]) == 0
    agent = COMMAND_HOOK_AGENTS[machine.name]
    assert (agent.is_complete(), agent.find_problem()) == (True, None)
    with_token = [file for file in machine.home.rglob("*") if file.is_file() and machine.site.token in file.read_text()]
    assert [file.stat().st_mode & 0o777 for file in with_token] == [0o600]
    assert (main(["remove", machine.name]), agent.is_complete()) == (0, False)
    files = {
        str(file.relative_to(machine.home)): file.read_text() for file in machine.home.rglob("*") if file.is_file()
    }
    assert files == machine.driver.settings
