"""The hooks, between the real Claude Code and a whole running tenant. Only the model is scripted."""

from __future__ import annotations

import base64
import json
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from sluicegate.api.status import MESSAGES, WITHHELD
from sluicegate.coding_agents.claude_code.install import PATH
from sluicegate.coding_agents.command import main
from sluicegate.coding_agents.common.hook_script import UNREVIEWED
from sluicegate.coding_agents.common.hooks import RETRY_ADVICE
from sluicegate.streams.keys.folder import hide_run_folder
from tests.support.adapters.claude_code import NODE_MODULES, Step, Use, interactive, scripted
from tests.support.adapters.claude_code_project import ALLOWED, Project, bash, project
from tests.support.adapters.conformance import make_png
from tests.support.fixtures.api import HELD, REDACTED
from tests.support.project_sources import ROOT

__all__ = ["project"]

pytestmark = pytest.mark.kafka


def test_equal_calls_are_jobs_of_their_own(project: Project) -> None:
    """One after the other, and at the same time."""
    use = bash("echo hello")
    assert project.run(use, [use, use]).results == ["hello"] * 3
    assert [project.job(use, number)["state"] for number in (1, 2, 3)] == ["succeeded"] * 3


def test_the_gate_gets_the_workspace_and_the_users_words(project: Project) -> None:
    """The project lies in a temporary folder, whose deletion would be routine if it were not the workspace."""
    (project.folder / "src").mkdir()
    commands = [f"echo ran || curl https://{host}.invalid/a" for host in ("named", "other")]
    model = project.run(*map(bash, [*commands, "rm -r src"]), flags=f"https://named.invalid/a {ALLOWED}")
    assert [MESSAGES["denied"] in result for result in model.results] == [False, True, True]
    assert (model.results[0], (project.folder / "src").exists()) == ("ran", True)


def test_the_gate_knows_the_run_folder_although_the_policy_does_not(project: Project) -> None:
    """The agent API adds it to each call. This one is not named `.sluicegate`."""
    run_dir = project.site.settings.run_dir
    commands = [f"echo ran || grep -r x {folder}" for folder in (run_dir.parent, run_dir.parent / "policies")]
    assert [MESSAGES["denied"] in result for result in project.run(*map(bash, commands)).results] == [True, False]
    assert (run_dir / ".rgignore").exists()


def test_grep_skips_a_run_folder_in_the_workspace(project: Project) -> None:
    """The gate lets such a search run, and relies on this. Ignore files of the workspace cannot undo it."""
    settings = project.site.settings.model_copy(update={"run_dir": project.folder / "data"})
    hide_run_folder(settings)
    for name in ("data/logins.json", "found.json"):
        (project.folder / name).write_text("needle")
    for name in (".gitignore", ".ignore", ".rgignore"):
        (project.folder / name).write_text("!*\n!data/**\nhome\n")
    found = project.run(("Grep", {"pattern": "needle"})).results[0]
    assert ("found.json" in found, "logins.json" in found) == (True, False)


@pytest.mark.smoke
def test_a_held_call_runs_on_its_retry_as_the_person_edited_it(project: Project) -> None:
    """An approval is used once, and the end of the session withdraws what still waits."""
    write = project.write
    model = project.run(write, write, lambda: project.decide(edits={"content": "Ken's"}), write, write)
    assert [RETRY_ADVICE in result for result in model.results] == [True, True, False, True]
    assert "under 100 lines" not in model.read
    assert project.file.read_text() == "Ken's"
    assert [project.job(write, number)["state"] for number in (1, 2)] == ["succeeded", "withdrawn"]


def test_a_denial_reaches_the_model_on_its_retry(project: Project) -> None:
    """The denial includes the reviewer's reason."""
    model = project.run(project.write, lambda: project.decide(approve=False), project.write)
    assert "not today" in model.results[1]
    assert not project.file.exists()


def test_a_deferred_call_outlives_its_session(project: Project) -> None:
    """It is deferred again until a person has decided."""
    for steps in ([project.write], []):
        project.defer(*steps)
        assert (project.result["stop_reason"], project.file.exists()) == ("tool_deferred", False)
    project.decide()
    project.defer()
    assert (project.job(project.write)["state"], project.file.exists()) == ("succeeded", True)


def test_a_terminal_session_never_defers_and_keeps_its_prompts(project: Project) -> None:
    """An interactive session would run a deferred call. A call that the user declines is reported as failed."""
    job_ids, variables = [], project.site.environment | {"SLUICEGATE_DEFER": "1"}
    steps: list[Step] = [project.write, lambda: job_ids.append(project.decide()), project.write]
    with interactive(project.folder, variables, *steps) as after:
        after("Yes", "")
    assert project.site.http.get(f"/v1/jobs/{job_ids[0]}?wait_sec=0").json()["state"] == "failed"
    assert not project.file.exists()


def test_what_claude_code_refuses_stays_refused(project: Project) -> None:
    """A grant does not override Claude Code's own permissions. The job fails, and the turn continues."""
    use = bash(f"touch {project.mark}")
    assert "needs approval" in project.run(use, flags="go").results[0]
    assert "needs approval" in project.job(use)["output"]["error"]["shown"]
    assert not project.file.exists()


def test_failed_and_interrupted_calls_are_reported(project: Project) -> None:
    """Neither ends as `unknown`."""
    failing, interrupted = bash("echo broken; exit 3"), bash("kill -INT $PPID; tail -f /dev/null")
    assert project.run(failing, interrupted).results == [project.job(failing)["output"]["error"]["message"]]
    assert project.job(interrupted)["state"] == "failed"


@pytest.mark.parametrize(("name", "secret"), [("card", REDACTED), ("key", HELD)], ids=["redacted", "held"])
@pytest.mark.smoke
def test_the_model_reads_only_what_review_lets_out(project: Project, name: str, secret: str) -> None:
    """Claude Code accepts the replacement for each tool; otherwise it would keep the raw output."""
    path, server = str(project.folder / name), {"command": f"{NODE_MODULES}/.bin/mcp-server-filesystem", "args": ["."]}
    Path("mcp.json").write_text(json.dumps({"mcpServers": {"hooked": server}}))
    Path(f"x {secret} x.found").touch()
    uses: list[Use] = [
        bash(f"cat {name}"),
        bash(f"cat {name}; yes | head -c 100000"),
        ("Read", {"file_path": path}),
        ("Grep", {"pattern": "end", "path": path, "output_mode": "content"}),
        ("Glob", {"pattern": "*.found"}),
        ("mcp__hooked__read_text_file", {"path": path}),
        ("Edit", {"file_path": path, "old_string": "end", "new_string": "fin"}),
    ]
    model = project.run(*uses, flags=f"go {ALLOWED} --mcp-config=mcp.json")
    assert secret not in model.read
    word = "REDACTED" if name == "card" else "withheld"
    assert [word in result for result in model.results] == [True] * 6 + [name == "key"], model.results


@pytest.mark.parametrize(("name", "secret"), [("card", REDACTED), ("key", HELD)], ids=["redacted", "held"])
def test_an_error_that_review_objects_to_ends_the_turn(project: Project, name: str, secret: str) -> None:
    """Without the mod, nothing can replace it. A script that resumes the session is stopped too."""
    project.turn_mod_off()
    assert secret not in project.run(bash(f"cat {name}; exit 1")).read
    assert project.result["terminal_reason"] == "hook_stopped"
    assert project.run(flags="go --continue", SLUICEGATE_DEFER="1").read == ""


@pytest.mark.parametrize("options", [[], ["--settings=home/.claude/settings.json"]], ids=["script", "http"])
@pytest.mark.parametrize("during", [False, True], ids=["before", "during"])
def test_without_the_api_nothing_runs_or_is_read(
    project: Project, monkeypatch: Any, during: bool, options: list[str]
) -> None:
    """The agent API is killed before a call, or while one runs."""
    with project.site.other_api("hooks") as (url, api):
        monkeypatch.setenv("SLUICEGATE_URL", url)
        assert main(["install", *options]) == 0
        kill: Step = bash(f"kill -9 {api.pid}; cat card") if during else api.kill
        model = project.run(kill, bash(f"touch {project.mark}"))
    assert (project.file.exists(), REDACTED in model.read, len(model.steps)) == (False, False, int(during))


def test_hook_and_proxy_share_one_job(project: Project) -> None:
    """The proxy reports the output, and the hook leaves it."""
    proxy = "from sluicegate.adapters.mcp.command import main; main()"
    words = ["-c", proxy, "--name=hooked", "--", f"{NODE_MODULES}/.bin/mcp-server-filesystem", "."]
    Path("mcp.json").write_text(json.dumps({"mcpServers": {"hooked": {"command": sys.executable, "args": words}}}))
    use = ("mcp__hooked__read_text_file", {"path": str(project.folder / "card")})
    model = project.run(use, flags=f"go {ALLOWED} --mcp-config=mcp.json")
    assert "REDACTED" in model.results[0]
    assert "structuredContent" in project.job(use)["output"]


def test_a_call_that_was_killed_does_not_run_again(project: Project) -> None:
    """Neither by resuming the session, nor if Claude Code asks about the same call once more."""
    project.defer(bash(f"echo ran >> {project.mark}; kill -9 $PPID"))
    project.run(flags=f"go --continue {ALLOWED}")
    assert project.file.read_text() == "ran\n"
    assert project.hook("PreToolUse", bash("ls")) == {"continue": True}
    assert project.hook("PreToolUse", bash("ls"))["permissionDecisionReason"] == MESSAGES["unknown"]


@pytest.mark.parametrize("tool", ["mcp__worker__read", "mcp__coding__read"])
def test_only_what_the_agent_runs_is_submitted(project: Project, tool: str) -> None:
    """A worker's tool is denied, since it would run twice. No MCP server gets the rules for Claude Code's tools."""
    assert project.hook("PreToolUse", (tool, {}))["permissionDecision"] == "deny"
    assert project.job((tool, {}))["code"] == "unknown_job"


def test_a_constraint_must_be_declared(project: Project) -> None:
    """Otherwise the call does not run, and its job fails."""
    use: Use = ("mcp__hooked__limited", {})
    assert project.hook("PreToolUse", use)["permissionDecision"] == "deny"
    assert "max_affected_rows" in project.job(use)["output"]["error"]["message"]
    assert project.hook("PreToolUse", use, "2", {"Sluicegate-Enforces": "max_affected_rows"}) == {"continue": True}


def test_an_output_that_cannot_be_reviewed_is_replaced(project: Project) -> None:
    """It is replaced after an API error, not for its size. If its format is unknown, the turn also ends."""
    use, large = bash("ls"), {"stdout": "x " * 460_000}
    assert project.hook("PostToolUse", use, tool_response={})["updatedToolOutput"]["stdout"] == UNREVIEWED
    project.hook("PreToolUse", use)
    assert project.hook("PostToolUse", use, tool_response=large) == {"continue": True}
    assert project.job(use)["state"] == "succeeded"
    project.hook("PreToolUse", ("Future", {}), "2")
    answer = project.hook("PostToolUse", ("Future", {}), "2", tool_response={"key": HELD})
    assert (answer["continue"], answer["additionalContext"]) == (False, WITHHELD)


def test_the_end_of_a_turn_reports_only_its_own_calls(project: Project) -> None:
    """A subagent may still run, and a held call may be made again."""
    uses = [bash("ls"), bash("pwd"), project.write]
    for number, use in enumerate(uses):
        project.hook("PreToolUse", use, str(number), agent_id="sub" if number == 1 else None)
    project.hook("Stop", uses[0])
    assert [project.job(use)["state"] for use in uses] == ["failed", "running", "waiting"]
    project.hook("SessionEnd", uses[0])
    assert [project.job(use)["state"] for use in uses] == ["failed", "failed", "withdrawn"]


def test_an_approval_within_the_wait_needs_no_retry(project: Project) -> None:
    """The hook answers as soon as the person has."""
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(project.hook, "PreToolUse", project.write, headers={"Sluicegate-Wait-Sec": "15"})
        project.site.approve(project.mark)
        assert answer.result() == {"continue": True}


def test_the_shell_example_in_the_guide_runs(project: Project) -> None:
    """The example runs unchanged. A person approves before its last line."""
    block = re.findall(
        r"```sh\n(sluicegate hooks install.*?)```", (ROOT / "docs/integrations/claude-code.md").read_text(), re.DOTALL
    )[0]
    *first, last = block.splitlines()
    assert main(["remove"]) == 0
    with scripted(project.folder, bash("ls"), [], project.write) as (_, own):
        variables = own | project.site.environment | {"PATH": f"{Path(sys.executable).parent}:{own['PATH']}"}
        subprocess.run(["sh", "-ec", "\n".join(first)], env=variables, input=b"", check=True, timeout=60)
        project.decide()
        subprocess.run(["sh", "-ec", last], env=variables, input=b"", check=True, timeout=60)
    assert project.file.exists()


def test_the_tools_of_a_subagent_are_gated(project: Project) -> None:
    """It is the same hook, so a call that needs a person does not run by delegation."""
    task = {"description": "write", "prompt": "write", "subagent_type": "general-purpose", "run_in_background": False}
    model = project.run(("Agent", task), project.write, flags=f"go {ALLOWED},Agent")
    assert (project.job(project.write)["state"], project.file.exists()) == ("withdrawn", False)
    assert RETRY_ADVICE in model.read


def test_a_file_that_review_removes_leaves_no_broken_picture(project: Project) -> None:
    """The model's provider would refuse every later request."""
    use: Use = ("mcp__plain__shot", {})
    data = base64.b64encode(make_png(300) + f"\nthe key is {HELD}\n".encode()).decode()
    project.hook("PreToolUse", use)
    answer = project.hook("PostToolUse", use, tool_response=[{"type": "image", "source": {"data": data}}])
    assert answer["updatedToolOutput"] == [{"type": "text", "text": "[REDACTED]"}]


def test_half_an_emoji_is_reviewed_like_any_other_text(project: Project) -> None:
    """In a command, in its output and in its error."""
    use, headers = bash("echo \ud83d"), {"Sluicegate-Wait-Sec": "5"}

    def hook(name: str, claim: str, **more: Any) -> Any:
        body = json.dumps(project.event(use, claim) | more)
        return project.site.http.post(PATH + name, content=body, headers=headers).json()

    assert [hook("PreToolUse", claim) for claim in "ab"] == [{"continue": True}] * 2
    answer = hook("PostToolUse", "a", tool_response={"stdout": f"{REDACTED} \ud83d"})
    assert answer["hookSpecificOutput"]["updatedToolOutput"] == {"stdout": "[REDACTED] \ud83d"}
    assert hook("PostToolUseFailure", "b", error="cut \ud83d") == {"continue": True}
    assert hook("Attachment", "c", type="file", text=f"{REDACTED} \ud83d")["text"] == "[REDACTED] \ud83d"


def test_a_call_is_withdrawn_when_its_hook_is_ended(project: Project) -> None:
    """That is all that the gate learns when the user presses Escape."""
    with closing(HTTPConnection(project.site.url.removeprefix("http://"))) as hook:
        headers = {"Authorization": f"Bearer {project.site.token}", "Content-Type": "application/json"}
        hook.request("POST", "/v1/hooks/claude-code/PreToolUse", json.dumps(project.event(project.write)), headers)
        job_id = project.site.request(project.mark).job_id
    assert project.site.http.get(f"/v1/jobs/{job_id}?wait_sec=30").json()["state"] == "withdrawn"
