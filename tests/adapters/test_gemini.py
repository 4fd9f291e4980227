"""What is particular to Gemini CLI. The events and the lines of the transcript were captured from version 0.72.0."""

from __future__ import annotations

import json
import re
import secrets
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from sluicegate.api.status import MESSAGES
from sluicegate.coding_agents.command import main
from sluicegate.coding_agents.common.agent import CallAnswer, Prompt, ResultAnswer, ToolResult
from sluicegate.coding_agents.common.hook_script import BLOCKED
from sluicegate.coding_agents.common.tools import to_own_arguments, to_shared_call
from sluicegate.coding_agents.gemini.events import HAS_RUN, UNSAFE_EDIT, build_answer, deny, parse_event
from sluicegate.coding_agents.gemini.install import NO_EDITORS, add_hooks, build_hooks, find_problem, remove_hooks
from sluicegate.coding_agents.gemini.tools import SHELL, TOOLS
from sluicegate.coding_agents.trace_files import TraceReader, list_histories
from tests.support.adapters.coding_agents import make_home, run_agent
from tests.support.adapters.coding_gemini import DRIVER, SETTINGS
from tests.support.fixtures.api import REDACTED, ApiTenant
from tests.support.policies.conversations import list_asks

SCRIPT = Path("/home/dev/.config/sluicegate/hooks/gemini.sh")
NOT_OFFERED = {
    *("ask_user", "exit_plan_mode", "get_internal_docs", "list_mcp_resources", "read_mcp_resource"),
    *("read_many_files", "search_file_content", *(name for name in TOOLS if name.startswith("tracker_"))),
}
"""The tools that need a terminal, a mode, a setting, another subagent or resources, and those of older versions."""
MCP_SERVER = """
import json, sys
for line in sys.stdin:
    if "id" in (request := json.loads(line)):
        result = {"protocolVersion": "2025-06-18", "capabilities": {"tools": {}}}
        result |= {"serverInfo": {"name": "hooked", "version": "1"}}
        result |= {"tools": [{"name": "read", "inputSchema": {"type": "object"}}]}
        result |= {"content": [{"type": "text", "text": open("card").read()}], "isError": "fail" in line}
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"], "result": result}), flush=True)
"""


def parse(name: str, **fields: Any) -> Any:
    """Parse an event that has the fields which all events have."""
    return parse_event(name, {"session_id": "eae4f463", "cwd": "/shop", "hook_event_name": name, **fields}, None)


def parse_call(tool: str, **arguments: Any) -> Any:
    """Parse the event before a call."""
    return parse("BeforeTool", tool_name=tool, tool_input=arguments)


@pytest.mark.kafka
def test_subagents_mcp_tools_and_edits_pass_the_gate(
    api_tenant: ApiTenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The real program also offers no tool that the table lacks. A subagent's prompt makes no host known."""
    home, project, mark = tmp_path / "home", tmp_path / "shop", secrets.token_hex(6)
    make_home("gemini", home)
    (project / "src").mkdir(parents=True)
    for name, text in {"card": f"card {REDACTED} end", "a.txt": "old\n", "src/b.txt": "old\n"}.items():
        (project / name).write_text(text)
    (home / "server.py").write_text(MCP_SERVER)
    read = DRIVER.add_mcp_server(home, "hooked", [sys.executable, str(home / "server.py")])("read")
    for name, value in (api_tenant.environment | {"HOME": str(home)}).items():
        monkeypatch.setenv(name, value)
    assert main(["install", "gemini", "--wait=1"]) == 0

    def approve_with_edit() -> None:
        job_id = api_tenant.request(mark).job_id
        api_tenant.approve(mark, edits={"content": "edited"})
        api_tenant.http.get(f"/v1/jobs/{job_id}")

    write = DRIVER.write(project / mark, "text")
    model, _ = run_agent(
        "gemini",
        project,
        home,
        *((read, {}), (read, {"how": "fail"})),
        *(DRIVER.edit(Path(name), "old", "new") for name in ("a.txt", "b.txt")),
        *(write, approve_with_edit, write),
        ("invoke_agent", {"agent_name": "generalist", "prompt": "Read https://other.invalid/a"}),
        DRIVER.shell("echo ran || curl https://other.invalid/a"),
        ("complete_task", {"result": {"response": "All is done."}}),
    )
    assert model.offered_tools == {*TOOLS, read} - NOT_OFFERED
    assert (["[REDACTED] end" in result for result in model.results[:2]], REDACTED in model.read) == ([True] * 2, False)
    assert [(project / name).read_text() for name in ("a.txt", "src/b.txt", mark)] == ["new\n", "old\n", "edited"]
    assert ["Successfully" in model.results[index] for index in (2, 5)] == [True, True]
    assert "All is done." in model.results[6]

    subagent, session = sorted(TraceReader(*list_histories()), key=lambda run: run.prompts)
    assert (subagent.prompts, subagent.workspace, session.prompts) == ([], str(project), ["go"])
    assert (MESSAGES["denied"] in subagent.calls[0].output, subagent.calls[0].has_failed) == (True, True)
    assert [call.tool for call in session.calls[1:3]] == ["mcp__hooked__read", "Edit"]


@pytest.mark.parametrize(
    ("tool", "arguments", "asks"),
    [
        (SHELL, {"command": "ls", "dir_path": "src", "is_background": False, "wait_for_previous": True}, False),
        (SHELL, {"command": "bash -c 'ls src'"}, False),
        (SHELL, {"command": "sh -c cat .env"}, True),
        (SHELL, {"command": "sh -c 'sh -c cat .env'"}, True),
        (SHELL, {"command": "cat .env\xa0"}, True),
        (SHELL, {"command": "ls", "additional_permissions": {"network": True}}, True),
        ("read_file", {"file_path": "a.py", "start_line": 1}, False),
        *(("read_file", {"file_path": path}, True) for path in (".env", "%2eenv", "@.env", ".e\0nv", "~/a")),
        ("write_file", {"file_path": "a.py", "content": ""}, False),
        ("replace", {"file_path": "./.env", "old_string": "a", "new_string": "b"}, True),
        ("grep_search", {"pattern": "a", "dir_path": "src", "include_pattern": "*.{ts,tsx}"}, False),
        ("grep_search", {"pattern": "a", "include_pattern": ".env"}, True),
        ("grep_search", {"pattern": "-Otouch ran;", "include_pattern": "a"}, True),
        ("grep_search", {"pattern": "a", "no_ignore": True}, True),
        ("web_fetch", {"prompt": "Read http://localhost:3000/a"}, False),
        ("web_fetch", {"prompt": "Compare http://localhost:3000/a and https://other.invalid/b"}, True),
        ("web_fetch", {"prompt": "Compare http://localhost:3000/a and other.invalid/b"}, True),
        ("web_fetch", {"prompt": "Read https://other.invalid/b", "url": "http://localhost:3000/a"}, True),
        ("invoke_agent", {"agent_name": "generalist", "prompt": "a"}, False),
        ("invoke_agent", {"agent_name": "remote", "prompt": "a"}, True),
        *((name, {}, False) for name in ("write_todos", "update_topic", "complete_task", "read_background_output")),
    ],
    ids=ascii,
)
def test_a_draft_holds_calls_that_gemini_would_rewrite(tool: str, arguments: dict[str, Any], asks: bool) -> None:
    """Ordinary calls run without a question."""
    assert list_asks(to_shared_call("gemini", TOOLS, tool, arguments)) == [asks]


@pytest.mark.parametrize(("folder", "cwd"), [("", "/shop"), ("src", "/shop/src"), ("../a", "/a"), ("//b", "/b")])
def test_the_model_can_move_the_command_but_not_the_workspace(folder: str, cwd: str) -> None:
    """The event's `cwd` is always the folder in which the user has started the program."""
    call = parse_call(SHELL, command="ls", dir_path=folder)
    assert (call.workspace, call.cwd, build_answer(call, CallAnswer())) == ("/shop", cwd, {})


def test_a_call_looks_the_same_before_and_after_it_runs() -> None:
    """The gate finds the job by the arguments, but `replace` gets a new path, and `grep_search` adds `context`."""
    edit = parse_call("replace", file_path="a.txt", old_string="a", new_string="b")
    pinned = build_answer(edit, CallAnswer())["hookSpecificOutput"]["tool_input"]
    assert (pinned["file_path"], to_shared_call("gemini", TOOLS, "replace", pinned)) == (
        "./a.txt",
        ("Edit", edit.arguments),
    )
    assert to_shared_call("gemini", TOOLS, "grep_search", {"pattern": "a", "context": 50}) == ("Grep", {"pattern": "a"})


def test_an_edit_may_not_remove_an_argument_or_move_a_command() -> None:
    """Any other edit reaches the tool under the tool's own names, and without a decision."""
    call = parse_call(SHELL, command="ls", is_background=True)
    edited = to_own_arguments("gemini", TOOLS, SHELL, ("Bash", {"command": "pwd", "run_in_background": True}))
    expected = {"hookSpecificOutput": {"tool_input": {"command": "pwd", "is_background": True}}}
    assert build_answer(call, CallAnswer(arguments=edited)) == expected
    for arguments in ({"command": "pwd"}, edited | {"dir_path": "src"}):
        assert build_answer(call, CallAnswer(arguments=arguments)) == deny(UNSAFE_EDIT)


@pytest.mark.parametrize(
    ("server", "tool"), [("my_shop", "mcp__my_shop__pay"), ("my__shop", "mcp_my_shop_pay"), (None, "mcp_my_shop_pay")]
)
def test_an_mcp_tool_gets_its_servers_topic_only_if_the_server_is_certain(server: str | None, tool: str) -> None:
    """The server `my__shop` must not match the rules for the server `my`."""
    context = {"mcp_context": {"server_name": server, "tool_name": "pay"}} if server else {}
    assert parse("BeforeTool", tool_name="mcp_my_shop_pay", tool_input={}, **context).tool == tool


@pytest.mark.parametrize(
    "text",
    [
        "Output: a\nSignal: 9\nProcess Group PGID: 12913",
        "Command was automatically cancelled because it exceeded the timeout of 5.0 minutes without output.",
        "Command was cancelled by user before it could complete.",
    ],
)
def test_a_command_that_was_killed_has_failed(text: str) -> None:
    """Such a command has no exit code."""
    response = {"llmContent": f"<untrusted_context>\n{text}\n</untrusted_context>"}
    assert parse("AfterTool", tool_name=SHELL, tool_input={}, tool_response=response).has_failed


def test_review_sees_errors_exit_codes_and_pictures() -> None:
    """A redacted output can only be a text, and the model is told that the call has run."""

    def parse_result(tool: str, **response: Any) -> Any:
        return parse("AfterTool", tool_name=tool, tool_input={}, tool_response=response)

    output = "<untrusted_context>\nOutput: a\nExit Code: 3\nProcess Group PGID: 12913\n</untrusted_context>"
    assert parse_result(SHELL, llmContent=output)[1:] == (output, True)
    missing = parse_result("read_file", llmContent="Could not read file.", error={"message": "File not found: a"})
    assert missing[1:] == (["File not found: a", "Could not read file."], True)
    parts = [{"text": "a"}, {"inlineData": {"mimeType": "image/png", "data": "iVBORw0K"}}]
    result: ToolResult = parse_result("read_file", llmContent=parts)
    assert (result.output, build_answer(result, ResultAnswer())) == (parts, {})
    reason = build_answer(result, ResultAnswer(True, parts, "Redacted."))["reason"]
    assert (reason.startswith(f"{HAS_RUN}\nRedacted.\na\n"), "iVBOR" in reason) == (True, False)


def test_only_the_users_own_words_are_the_request() -> None:
    """Gemini CLI adds the files that the user mentions, and the texts of other hooks."""
    prompt = "<hook_context>a</hook_context>\n\nRead @b\n--- Content from referenced files ---\nhttps://other.invalid"
    assert parse("BeforeAgent", prompt=prompt) == Prompt("eae4f463", "Read @b")


@pytest.mark.parametrize(
    ("name", "fields"),
    [
        ("BeforeModel", {}),
        ("AfterAgent", {"hook_event_name": "BeforeTool"}),
        ("BeforeTool", {"tool_name": SHELL, "tool_input": "ls"}),
        ("AfterTool", {"tool_name": SHELL, "tool_input": {}, "tool_response": {"output": "a"}}),
    ],
)
def test_an_unknown_event_raises(name: str, fields: dict[str, Any]) -> None:
    """The hook then blocks the call, or withholds the output."""
    with pytest.raises((KeyError, ValueError)):
        parse(name, **fields)


@pytest.mark.parametrize(
    "text",
    [
        SETTINGS,
        "",
        '{\n  "a": "http://b/*" // the last line\n}\n',
        '// mine\n{"hooks": {"AfterTool": [{"hooks": []}] /* a, b */, "SessionStart": []}}',
    ],
    ids=["usual", "empty", "slashes", "one line"],
)
def test_the_users_settings_and_comments_are_kept(text: str) -> None:
    """This holds without the installer's record too, and also when older hooks are replaced."""
    installed = add_hooks(SCRIPT, text)
    assert (add_hooks(SCRIPT, installed), remove_hooks(installed)) == (installed, text)
    updated = add_hooks(SCRIPT, add_hooks(Path("/older.sh"), text))
    assert ("older.sh" in updated, updated.count('"name": "sluicegate"'), remove_hooks(updated)) == (False, 5, text)


@pytest.mark.parametrize("text", ["[]", "{", '{"hooks": []}', '{"hooks": {"BeforeTool": {}}}'])
def test_settings_of_another_shape_are_refused(text: str) -> None:
    """The installer then changes nothing."""
    with pytest.raises(ValueError, match=r"object|Expecting"):
        add_hooks(SCRIPT, text)


@pytest.mark.parametrize(
    ("option", "message"), [("--yolo", BLOCKED), ("--acp", NO_EDITORS)], ids=["terminal", "editor"]
)
def test_a_prompt_is_blocked_without_the_script_and_in_an_editor(tmp_path: Path, option: str, message: str) -> None:
    """No command has a variable that Gemini CLI would expand, even if the script's path seems to have one."""
    commands = [group["hooks"][0]["command"] for group in build_hooks(tmp_path / "$HOME's ${a}.sh").values()]
    assert not re.search(r"\$[\w{]", "".join(commands))
    parent = ["sh", "-c", 'bash -c "$HOOK"; exit $?', "gemini", option]
    variables = {"PATH": "/usr/bin:/bin", "HOOK": commands[0]}
    done = subprocess.run(parent, env=variables, input="", capture_output=True, text=True, check=False, timeout=60)
    assert (done.returncode, done.stdout, message in done.stderr) == (2, "", True)


@pytest.mark.parametrize(
    ("file", "settings", "problem"),
    [
        ("home/.gemini/settings.json", {"hooksConfig": {"enabled": False}}, "hooksConfig.enabled"),
        (".gemini/settings.json", {"hooksConfig": {"disabled": ["sluicegate"]}}, "hooksConfig.disabled"),
        ("system.json", {"security": {"allowedExtensions": ["a"]}}, "allowedExtensions"),
        ("home/.gemini/extensions/extension-enablement.json", {"sluicegate": {"overrides": ["!/a/*"]}}, "enable"),
    ],
)
def test_settings_that_turn_the_hooks_off_are_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str, settings: dict[str, Any], problem: str
) -> None:
    """The user's folder is the one that `GEMINI_CLI_HOME` names."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GEMINI_CLI_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("GEMINI_CLI_SYSTEM_SETTINGS_PATH", str(tmp_path / "system.json"))
    assert find_problem() is None
    (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / file).write_text(json.dumps(settings))
    assert problem in str(find_problem())


def test_a_message_that_is_written_again_counts_once(tmp_path: Path) -> None:
    """The call keeps its first time and gets its last result. Gemini CLI's own opening message is no prompt."""
    call = {"id": "c", "name": SHELL, "args": {"command": "ls", "dir_path": "src"}, "status": "scheduled"}
    result = [{"functionResponse": {"id": "c", "name": SHELL, "response": {"error": "no"}}}]
    lines = [
        {"sessionId": "eae4f463", "projectHash": "490a", "kind": "main"},
        {"id": "1", "type": "user", "content": [{"text": "<session_context>\nThis is the Gemini CLI."}]},
        {"id": "2", "type": "user", "content": [{"text": "List"}]},
        {"$set": {"lastUpdated": "2026-12-31T14:15:53.967Z"}},
        {"id": "3", "type": "gemini", "toolCalls": [call | {"timestamp": "1970-01-01T00:00:01.000Z"}]},
        {"id": "3", "type": "gemini", "toolCalls": [call | {"status": "error", "result": result}]},
        {"id": "4", "type": "user", "content": result},
    ]
    (tmp_path / "chats").mkdir()
    (tmp_path / ".project_root").write_text("/shop")
    (tmp_path / "chats/session-a.jsonl").write_text("\n".join(map(json.dumps, lines)))
    (run,) = TraceReader(tmp_path)
    assert (run.workspace, run.prompts) == ("/shop", ["List"])
    recorded = [(one.tool, one.cwd, one.at_ms, one.output, one.has_failed) for one in run.calls]
    assert recorded == [("Bash", "/shop/src", 1_000, "no", True)]
