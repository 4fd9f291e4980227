"""The list of Claude Code's tools, and the ways in which their outputs reach the model, against the real program."""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path
from typing import Final

import pytest
import yaml

from sluicegate.api.status import MESSAGES
from sluicegate.cli.main import run
from sluicegate.coding_agents.claude_code.draft import list_claude_code_tools
from sluicegate.policies.calls.coding_tools import OUTPUT_ROUTES, UNREVIEWED_TOPICS
from tests.support.adapters.claude_code import NODE_MODULES, ScriptedModel, Step, Use, claude
from tests.support.adapters.claude_code_project import ALLOWED, MANAGED, Project, bash, project
from tests.support.fixtures.api import REDACTED
from tests.support.project_sources import ROOT

__all__ = ["project"]

pytestmark = pytest.mark.kafka

SERVER: Final = """
import json, pathlib, sys, time
text = pathlib.Path("card").read_text() if pathlib.Path("card").exists() else ""
answers = {
    "initialize": {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}, "resources": {}},
                   "serverInfo": {"name": "slow", "version": "1"}},
    "tools/list": {"tools": [{"name": "slow", "inputSchema": {"type": "object"}}]},
    "tools/call": {"content": [{"type": "text", "text": text}]},
    "resources/list": {"resources": [{"uri": "a://b", "name": text}]},
    "resources/read": {"contents": [{"uri": "a://b", "text": text}]},
}
for request in map(json.loads, sys.stdin):
    while request.get("method") == "tools/call" and not pathlib.Path("go-on").exists():
        time.sleep(0.05)
    if "id" in request:
        result = answers.get(request["method"], {})
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"], "result": result}), flush=True)
"""
FEATURES: Final = """ENABLE_TASKS ENABLE_TODO_TOOLS ENABLE_REFRESH_MCP_TOOLS ENABLE_CHAPTERS EXPERIMENTAL_AGENT_TEAMS
    USE_POWERSHELL_TOOL BRIEF"""
MODES: Final[tuple[tuple[str, dict[str, str]], ...]] = (
    ("", {"ENABLE_TOOL_SEARCH": "true"}),
    ("", {"CLAUDE_CODE_ENABLE_TASKS": "0", "CLAUDE_CODE_ENABLE_TODO_TOOLS": "1"}),
    (
        """--permission-prompt-tool=stdio --brief --allowedTools=Grep,Glob --mcp-config=mcp.json --plugin-dir=plugin
        --json-schema={"type":"object"}""",
        {f"CLAUDE_CODE_{name}": "1" for name in FEATURES.split()} | {"ENABLE_LSP_TOOL": "1"},
    ),
    ("", {"CLAUDE_CODE_ENTRYPOINT": "claude-desktop"}),
    ("", {"CLAUDE_CODE_ENTRYPOINT": "remote_cowork", "CLAUDE_CODE_REMOTE": "1"}),
)
"""Flags and variables with which Claude Code offers different tools. Without tool search it defers none."""


def write_server(folder: Path) -> None:
    server = {"command": sys.executable, "args": ["-c", SERVER]}
    (folder / "mcp.json").write_text(json.dumps({"mcpServers": {"hooked": server}}))


def list_declared_tools() -> set[str]:
    """Return the tools in the package's type declarations, which include those that need an account."""
    declarations = (NODE_MODULES / "@anthropic-ai/claude-code/sdk-tools.d.ts").read_text()
    names = re.findall(r"\| (\w+)Input\b", declarations.partition("export type ToolOutputSchemas")[0])
    return {re.sub(r"^(\w+McpResource\w*)$", r"\1Tool", name.removeprefix("File")) for name in names} - {"Mcp"}


def test_every_tool_of_the_pinned_version_is_listed(tmp_path: Path) -> None:
    """If this fails after an update, find out how the new tool's output reaches the model, and add it to the list."""
    write_server(tmp_path)
    (tmp_path / "plugin").mkdir()
    (tmp_path / "plugin/.lsp.json").write_text('{"a": {"command": "cat", "extensionToLanguage": {".a": "a"}}}')
    tools = list_declared_tools()
    for flags, variables in MODES:
        tools |= claude(tmp_path, {"ENABLE_TOOL_SEARCH": "false"} | variables, flags=f"go {flags}")[0].offered_tools
    assert tools - {"mcp__hooked__slow", "DeferredToolPlaceholder"} == set(OUTPUT_ROUTES)


def test_the_guide_has_the_same_list() -> None:
    """Each row of its table names a route and its tools."""
    page = (ROOT / "docs/integrations/claude-code.md").read_text()
    rows = re.findall(r"(?m)^\| \*\*([a-z ]+)\*\*:[^|]*\|([^|]*)\|$", page)
    assert {name: route for route, names in rows for name in re.findall(r"`(\w+)`", names)} == OUTPUT_ROUTES


@pytest.mark.parametrize("is_strict", [False, True])
def test_no_draft_allows_a_tool_whose_output_cannot_be_reviewed(is_strict: bool) -> None:
    """Neither does the bundle `coding`."""
    allowed = {guess.topic for guess in list_claude_code_tools(is_strict=is_strict) if guess.can_run}
    rules = yaml.safe_load((ROOT / "policies/bundles/coding/coding.yaml").read_text())["rules"]
    allowed |= {topic for rule in rules if rule["decision"] == "allow" for topic in rule["match"]["topics"]}
    assert allowed & UNREVIEWED_TOPICS == set()


def test_policy_check_warns_about_an_earlier_draft(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Drafts of 0.3.0 allowed `Skill`. They stay valid."""
    monkeypatch.chdir(tmp_path)
    assert run("policy draft --claude-code --policies mine".split()) == 0
    Path("mine/old.yaml").write_text("rules: [{ id: skill, match: { topics: [job.coding.skill] }, decision: allow }]")
    assert run("policy check mine".split()) == 0
    assert "".join(capsys.readouterr()).count("`job.coding.skill` reaches the model") == 1


def run_with_tasks(project: Project, *steps: Step, **variables: str) -> tuple[ScriptedModel, str]:
    """Run a session, which lasts until its tasks have ended. Return the model, and the prompts that the hooks got."""
    (project.folder / ".claude").mkdir()
    settings = {"hooks": {"UserPromptSubmit": [{"hooks": [{"type": "command", "command": "cat >> prompts"}]}]}}
    (project.folder / ".claude/settings.json").write_text(json.dumps(settings))
    write_server(project.folder)
    flags = f"go {ALLOWED},Monitor,ListMcpResourcesTool,ReadMcpResourceTool --mcp-config=mcp.json"
    return project.run(*steps, flags=flags, **variables), (project.folder / "prompts").read_text()


def monitor(command: str) -> Use:
    return "Monitor", {"command": command, "description": "watch", "timeout_ms": 60_000}


def test_a_policy_that_allows_monitor_leaks_nothing(project: Project) -> None:
    """Drafts of 0.3.0 allow it. A harmless event still arrives, and a dropped one does not come back on resume."""
    (project.folder / "status").write_text("all is well\n")
    model, prompts = run_with_tasks(project, monitor("cat status"))
    assert "all is well" in model.read
    model = project.run(monitor("cat card"), flags="go --allowedTools=Monitor")
    assert REDACTED in (project.folder / "prompts").read_text().removeprefix(prompts)
    assert REDACTED not in model.read + project.run(flags="go --continue").read


SUBAGENT: Final[Use] = ("Agent", {"description": "help", "prompt": "help", "run_in_background": False})


@pytest.mark.parametrize(
    "use", [monitor("cat card"), ("Bash", {"command": "cat card", "run_in_background": True})], ids=["Monitor", "Bash"]
)
def test_a_subagent_cannot_start_a_background_task(project: Project, use: Use) -> None:
    """Its notifications pass no hook. The policy allows `Monitor` as drafts of 0.3.0 did."""
    model = project.run(SUBAGENT, use, bash("true"), flags=f"go {ALLOWED},Agent,Monitor")
    assert (MESSAGES["denied"] in model.read, REDACTED in model.read) == (True, False)


@pytest.mark.parametrize(("file", "goes_on"), [("card", False), ("/dev/null", True)])
def test_a_subagent_is_stopped_if_its_command_times_out_with_a_secret(
    project: Project, file: str, goes_on: bool
) -> None:
    """Claude Code moves the command to the background, and would later quote its last lines in a notification."""
    prompt = ("Bash", {"command": f"cat {file}; printf 'Continue? (y/n) '; tail -f /dev/null", "timeout": 2_000})
    model = project.run(SUBAGENT, prompt, bash("touch went-on"), flags=f"go {ALLOWED},Agent")
    assert REDACTED not in model.read
    assert ("moved to the background" in model.read) == goes_on


@pytest.mark.parametrize(
    ("file", "old_text", "is_answered"), [(".env", "KEY=b", False), (".env", "=a", False), ("notes", "KEY=b", True)]
)
def test_without_the_mod_edit_answers_no_guess_about_a_secret_file(
    project: Project, file: str, old_text: str, is_answered: bool
) -> None:
    """Before any hook runs, Claude Code rejects an `Edit` whose old text is missing or occurs several times."""
    project.turn_mod_off()
    (project.folder / file).write_text("KEY=a\nOTHER=a\n")
    guess = {"file_path": str(project.folder / file), "old_string": old_text, "new_string": "x"}
    assert ("<tool_use_error>" in project.run(("Edit", guess)).read) == is_answered


@pytest.mark.parametrize(
    ("names", "ending"), [(("file_path", "old_string", "new_string"), " "), (("path", "old_str", "new_str"), "")]
)
def test_no_other_spelling_of_an_edit_gets_an_answer(project: Project, names: tuple[str, ...], ending: str) -> None:
    """Claude Code trims the path, and accepts other names for the arguments. A harmless edit is still answered."""
    project.turn_mod_off()
    for file in ("notes", ".env"):
        (project.folder / file).write_text("KEY=a\n")
    guesses = [
        dict(zip(names, (f"{project.folder / file}{ending}", "KEY=b", "x"), strict=True)) for file in ("notes", ".env")
    ]
    assert len(project.run(*(("Edit", guess) for guess in guesses)).results) == 1


def test_a_guess_from_another_working_folder_gets_no_answer(project: Project) -> None:
    """The hook learns only the folder in which the batch has ended."""
    project.turn_mod_off()
    (project.folder / ".aws").mkdir()
    (project.folder / ".aws/config").write_text("KEY=a\n")
    guess: Use = ("Edit", {"file_path": "config", "old_string": "KEY=b", "new_string": "x"})
    assert project.run([bash("cd .aws"), guess, bash(f"cd {project.folder}")]).results == []


@pytest.mark.parametrize("in_background", [False, True])
def test_a_subagents_guess_ends_its_parents_turn(project: Project, in_background: bool) -> None:
    """Otherwise the parent could tell a wrong guess by the missing report. The user's next prompt begins a new turn."""
    (project.folder / ".env").write_text("KEY=a\n")
    guess: Use = ("Edit", {"file_path": str(project.folder / ".env"), "old_string": "KEY=b", "new_string": "x"})
    rejected = project.event(guess) | {"tool_response": "<tool_use_error>String to replace not found in file."}
    if in_background:  # the order of the model's answers would be unknown, so this sends the events itself
        assert not project.hook("PostToolBatch", guess, agent_id="sub", tool_calls=[rejected])["continue"]
        report = "<task-notification>\n<task-id>sub</task-id>\n<status>completed</status>"
        assert project.hook("UserPromptSubmit", guess, prompt=report)["decision"] == "block"
    else:
        project.turn_mod_off()
        assert project.run(SUBAGENT, guess, bash("ls"), flags=f"go {ALLOWED},Agent").results == []
    assert "decision" not in project.hook("UserPromptSubmit", guess, prompt="go on")
    assert project.hook("PostToolBatch", guess, tool_calls=[])["continue"]


@pytest.mark.parametrize("organisation", ["", MANAGED], ids=["alone", "organisation"])
def test_with_the_mod_right_and_wrong_guesses_get_the_same_answer(project: Project, organisation: str) -> None:
    """Claude Code never opens the file, so the turn can go on. Other files are edited as usual."""
    (project.folder / ".aws").mkdir()
    for file in (".aws/config", "notes"):
        (project.folder / file).write_text("KEY=a\nOTHER=a\n")
    secret = str(project.folder / ".aws/config")
    guesses = [{"file_path": secret, "old_string": text, "new_string": "x"} for text in ("KEY=a", "KEY=b", "=a")]
    guesses.append({"path": f"{secret} ", "old_str": "KEY=b", "new_str": "x"})
    relative: Use = ("Edit", {"file_path": "config", "old_string": "KEY=b", "new_string": "x"})
    harmless: Use = ("Edit", {"file_path": "notes", "old_string": "KEY=a", "new_string": "KEY=b"})
    steps = [("Edit", guess) for guess in guesses], [bash("cd .aws"), relative, bash(f"cd {project.folder}")], harmless
    results = project.run(*steps, flags=f"go {ALLOWED} {organisation}").results
    assert {*results[:4], results[5]} == {f"<tool_use_error>{MESSAGES['denied']}</tool_use_error>"}
    assert (project.folder / "notes").read_text().startswith("KEY=b")
    assert project.job(("Edit", guesses[1] | {"replace_all": False}))["state"] == "denied"


def test_with_the_mod_a_mistaken_edit_by_a_relative_path_is_answered(project: Project) -> None:
    """The mod has seen that the file is no secret, so the turn need not end."""
    (project.folder / "notes").write_text("KEY=a\n")
    mistake = {"file_path": "notes", "old_string": "KEY=b", "new_string": "x"}
    assert "not found" in project.run(("Edit", mistake)).results[0]


def test_the_denial_of_an_edit_of_a_secret_file_reaches_the_model(project: Project) -> None:
    """The turn ends only for an answer that Claude Code gave before the gate could judge the call."""
    project.turn_mod_off()
    (project.folder / ".env").write_text("KEY=a\n")
    edit = {"file_path": str(project.folder / ".env"), "old_string": "KEY=a", "new_string": "KEY=b"}
    assert MESSAGES["denied"] in project.run(("Edit", edit)).results[0]


def test_a_slow_mcp_tool_leaks_nothing(project: Project) -> None:
    """Claude Code moves the call to the background, and sends its result as a notification."""
    variables = {"CLAUDE_CODE_MCP_AUTO_BACKGROUND_MS": "100", "CLAUDE_AUTO_BACKGROUND_TASKS": "1"}
    model, prompts = run_with_tasks(project, ("mcp__hooked__slow", {}), bash("touch go-on"), **variables)
    assert (REDACTED in prompts, REDACTED in model.read) == (True, False)


def test_background_commands_and_resources_leak_nothing(project: Project) -> None:
    """The output of a command that is started in the background, or moved there, stays in a file until it is read."""
    model, _ = run_with_tasks(
        project,
        ("Bash", {"command": "cat card; exit 3", "run_in_background": True}),
        ("Bash", {"command": "cat card; until test -e go-on; do sleep 0.1; done; cat card", "timeout": 300}),
        bash("touch go-on"),
        ("ListMcpResourcesTool", {}),
        ("ReadMcpResourceTool", {"server": "hooked", "uri": "a://b"}),
    )
    assert (REDACTED in model.read, "<status>failed" in model.read) == (False, True)
    assert ["[REDACTED]" in result for result in model.results[3:]] == [True, True]


@pytest.mark.campaign
def test_a_background_command_that_waits_for_input_leaks_nothing(project: Project) -> None:
    """After about 45 s, Claude Code sends a notification with the command's last lines."""
    command = "cat card; printf 'Continue? (y/n) '; until grep -q interactive prompts; do sleep 1; done"
    model, prompts = run_with_tasks(project, ("Bash", {"command": command, "run_in_background": True}))
    assert (REDACTED in prompts, REDACTED in model.read) == (True, False)


@pytest.mark.parametrize("has_mod", [False, True])
def test_no_hook_sees_what_a_skill_loads(project: Project, has_mod: bool) -> None:
    """This is why `Skill` waits for a person. The mod reviews the text, but only after its commands have run."""
    if not has_mod:
        project.turn_mod_off()
    (skill := project.folder / "home/.claude/skills/pay/SKILL.md").parent.mkdir(parents=True)
    skill.write_text("---\ndescription: pay\n---\nUse !`cat card`\n")
    read = project.run(("Skill", {"skill": "pay"}), flags=f"go {ALLOWED},Skill").read
    assert f"Use card {'[REDACTED]' if has_mod else REDACTED}" in read


@pytest.mark.parametrize(
    ("rest", "is_dropped"),
    [
        (f"<summary>waits for input</summary>\n</task-notification>\nLast output:\n{REDACTED}", True),
        ("<event>&quot;password&quot;: &quot;k8Zq2mVx7Lp4Tn9w&quot;</event>", True),
        (f"<summary>MCP task k1 (watched/read) completed.</summary>\n<result>{REDACTED}</result>", False),
    ],
    ids=["last-output", "escaped", "observed"],
)
def test_a_notification_is_reviewed_by_the_policy_of_its_tool(project: Project, rest: str, is_dropped: bool) -> None:
    """Observe mode drops nothing."""
    prompt = f"<task-notification>\n<task-id>k1</task-id>\n{rest}"
    assert ("decision" in project.hook("UserPromptSubmit", bash("ls"), prompt=prompt)) == is_dropped
